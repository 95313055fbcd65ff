#!/usr/bin/env python3
"""Does a worker of BullMQ, Celery, Sidekiq or rq do as many jobs a second with pbcache as with redis-server?

A framework queues jobs that add a number, then its worker does them one at a time. The server runs on the first CPU and the framework
on the last. Each round starts both servers anew, and they take turns in going first. `tests/run clients` installs the frameworks,
and `tests/clients/speed/` has their programs.

Units: jobs a second from the first job to the last; the server's CPU time for queueing and doing a job. Prints a Markdown table,
in about two minutes. Would change our mind: fewer jobs a second than with redis-server in every round.
"""

import argparse
import os
import statistics
import subprocess
import sys
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import NamedTuple

from other_clients import CPUS, Layout, Server, pinned, program_path, serve

ROOT = Path(__file__).resolve().parents[2]
PROGRAMS = ROOT / "tests/clients/speed"
HEAD = "| jobs a second | pbcache | Redis | pbcache ÷ Redis (least–greatest) | pbcache's CPU a job | Redis's |\n|---|---|---|---|---|---|"


class Framework(NamedTuple):
    name: str
    jobs: int
    command: list[str | Path]


class Figures(NamedTuple):
    jobs_per_second: float
    cpu_us: float


def frameworks(packages: Path) -> list[Framework]:
    python = packages / "venv/bin/python"
    return [
        Framework("BullMQ", 3000, ["node", PROGRAMS / "bullmq.js"]),
        Framework("BullMQ, eight workers", 6000, ["env", "WORKERS=8", "node", PROGRAMS / "bullmq.js"]),
        Framework("Celery", 700, [python, PROGRAMS / "python.py", "celery"]),
        Framework("Sidekiq", 8000, ["sidekiq", "--concurrency", "1", "--require", PROGRAMS / "sidekiq.rb"]),
        Framework("rq", 500, [python, PROGRAMS / "python.py", "rq"]),
    ]


def installed(packages: Path) -> Path:
    if not (packages / "installed.json").exists():
        sys.exit(f"{packages} lacks the frameworks: run `tests/run clients` once, or give --packages")
    return packages.resolve()


def measure(framework: Framework, server_command: list[str], packages: Path) -> Figures:
    with TemporaryDirectory() as folder, serve(Layout.of(1), server_command[0], *(word.format(folder) for word in server_command)) as server:
        return run_jobs(framework, [server], CPUS[-1:], packages)


def run_jobs(framework: Framework, servers: list[Server], cpus: list[int], packages: Path) -> Figures:
    """Runs the framework on these CPUs, at the first server. The CPU time is that of all servers."""
    jobs, line = framework.jobs, [*pinned(cpus), *framework.command]
    settings = {"PORT": str(servers[0].port), "JOBS": str(jobs), "NODE_PATH": str(packages / "npm/node_modules")}
    before_ns = sum(server.cpu_ns() for server in servers)
    done = subprocess.run(line, env=os.environ | settings, capture_output=True, text=True, timeout=120, check=False)
    cpu_ns = sum(server.cpu_ns() for server in servers) - before_ns
    words = done.stdout.split()
    if words[-1:] != [str(jobs * (jobs + 1) // 2)]:
        sys.exit(f"{framework.name} did not do each job once with {servers[0].name}: {done.stdout[-500:]}{done.stderr[-500:]}")
    return Figures((jobs - 1) / float(words[-2]), cpu_ns / jobs / 1000)


def print_row(name: str, ours: list[Figures], theirs: list[Figures]) -> None:
    ratios = [own.jobs_per_second / other.jobs_per_second for own, other in zip(ours, theirs)]
    own, other = (Figures(*map(statistics.median, zip(*rounds))) for rounds in (ours, theirs))
    ratio = f"{statistics.median(ratios):.2f} ({min(ratios):.2f}–{max(ratios):.2f})"
    rates = f"{own.jobs_per_second:,.0f} | {other.jobs_per_second:,.0f}"
    print(f"| {name} | {rates} | {ratio} | {own.cpu_us:,.0f} µs | {other.cpu_us:,.0f} µs |", flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("pbcache", type=program_path)
    parser.add_argument("redis", type=program_path)
    parser.add_argument("--rounds", type=int, choices=range(1, 100), default=5, metavar="COUNT", help="default: 5")
    parser.add_argument("--cores", type=int, choices=range(1, 129), default=1, metavar="COUNT", help="of pbcache; default: 1")
    parser.add_argument("--log", action="store_true", help="both servers keep a log, and sync it every second")
    parser.add_argument("--only", metavar="FRAMEWORK", help="default: all")
    parser.add_argument("--packages", type=Path, default=ROOT / "target/clients", metavar="FOLDER", help="default: target/clients")
    options = parser.parse_args()
    packages = installed(options.packages)
    chosen = [framework for framework in frameworks(packages) if options.only in (None, framework.name)]
    if not chosen:
        parser.error(f"--only takes one of {', '.join(framework.name for framework in frameworks(packages))}")
    servers = [
        [options.pbcache, *f"--ip 127.0.0.1 --cores {options.cores} --memory_size 256 --admin_port 0 --disable_tuning_hint".split()],
        [options.redis, "--bind", "127.0.0.1", "--save", ""],
    ]
    if options.log:
        servers[0] += ["--data_dir", "{}", "--durability", "everysec"]
        servers[1] += ["--dir", "{}", "--appendonly", "yes"]

    print(HEAD)
    for framework in chosen:
        figures: tuple[list[Figures], list[Figures]] = [], []
        for number in range(options.rounds):
            for side in number % 2, 1 - number % 2:
                figures[side].append(measure(framework, servers[side], packages))
        print_row(framework.name, *figures)


if __name__ == "__main__":
    main()
