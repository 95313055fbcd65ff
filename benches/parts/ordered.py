#!/usr/bin/env python3
"""What does a write in strict order cost, beside etcd and beside Redis with WAIT?

    benches/parts/ordered.py PBCACHE LOADGEN ETCD REDIS_SERVER [--folder DIR] [--only etcd,redis,thread]

Each system has three nodes on this machine, which share its CPUs with the client. Keys have 16 bytes and values 100.

    etcd     both sync a log in the same folder; clients are spread over the nodes
    redis    neither has a disk; Redis has two replicas, and all clients send SET and WAIT 1 0 to its primary
    thread   pipelined writes without a disk, per CPU second of the threads named pbcache-ordered

The client of all systems is `loadgen puts`: one thread, a connection for each client, gRPC for etcd. Its CPU time is shown too.
Systems take turns in short rounds, because the speed of a shared machine drifts; a figure is the median of the rounds. Takes about four minutes.
Would change our mind: a figure beyond the goal beside it.
"""

import argparse
import json
import os
import re
import resource
import socket
import subprocess
import tempfile
import time
import urllib.request
from collections.abc import Callable
from contextlib import ExitStack, suppress
from pathlib import Path
from statistics import median

Figures = dict[str, float]
NODES = range(3)
GROUPS_COUNT = 64
PATIENCE_S = 60


def ask(port: int, line: str, end: str) -> str:
    with socket.create_connection(("127.0.0.1", port), timeout=PATIENCE_S) as client:
        client.sendall(line.encode() + b"\r\n")
        text = ""
        while not text.endswith(end) and (piece := client.recv(1 << 16)):
            text += piece.decode()
        return text


def fetch(port: int, path: str) -> str:
    with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(f"http://127.0.0.1:{port}{path}", timeout=PATIENCE_S) as page:
        return str(page.read().decode())


class System:
    """Three servers, which end with the stack. `to` is their name for loadgen."""

    def __init__(self, options: argparse.Namespace, stack: ExitStack, to: str, first_port: int) -> None:
        self.options, self.stack, self.to = options, stack, to
        self.ports = self.targets = [first_port + node for node in NODES]
        self.folder = Path(stack.enter_context(tempfile.TemporaryDirectory(dir=options.folder)))
        self.processes: list[subprocess.Popen[bytes]] = []

    def start(self, lines: list[list[str]], is_ready: Callable[[int], bool]) -> "System":
        with (self.folder / "log").open("w") as log:
            for words in lines:
                self.processes.append(self.stack.enter_context(subprocess.Popen(words, stdout=log, stderr=log)))
                self.stack.callback(self.processes[-1].kill)
        deadline = time.monotonic() + PATIENCE_S
        while time.monotonic() < deadline and all(process.poll() is None for process in self.processes):
            with suppress(OSError):
                if all(map(is_ready, self.ports)):
                    return self
            time.sleep(0.1)
        raise SystemExit(f"{(self.folder / 'log').read_text()[-2000:]}\ndid not become ready: {' '.join(lines[0])}")

    def cpu_seconds(self) -> float:
        return sum(time.clock_gettime(~process.pid << 3 | 2) for process in self.processes)  # clock_getcpuclockid(3)

    def tasks(self) -> list[Path]:
        return [task for process in self.processes for task in Path(f"/proc/{process.pid}/task").iterdir()]

    def thread_seconds(self) -> list[float]:
        """Of each node's ordered thread."""
        seconds = []
        for task in self.tasks():
            with suppress(OSError):  # workers come and go
                if (task / "comm").read_text() == "pbcache-ordered\n":
                    seconds.append(int((task / "schedstat").read_text().split()[0]) / 1e9)
        return seconds

    def load(self, seconds: float, *words: str) -> Figures:
        def client_seconds() -> float:
            usage = resource.getrusage(resource.RUSAGE_CHILDREN)
            return usage.ru_utime + usage.ru_stime

        targets = ",".join(f"127.0.0.1:{port}" for port in self.targets)
        line = [self.options.loadgen, "puts", "--to", self.to, "--target", targets, f"--duration_ms={seconds * 1000:.0f}", *words]
        servers, client, threads = self.cpu_seconds(), client_seconds(), self.thread_seconds()
        ran = subprocess.run(line, check=False, capture_output=True, text=True)
        if ran.returncode:
            raise SystemExit(f"{' '.join(line)}: {ran.stderr}")
        figures: Figures = json.loads(ran.stdout)
        writes = figures["writes"]
        if threads := [after - before for before, after in zip(threads, self.thread_seconds(), strict=True)]:
            figures |= {"by_busiest": writes / max(threads), "by_all": writes / sum(threads)}
        return figures | {
            "rate": writes / figures["seconds"],
            "servers_us": (self.cpu_seconds() - servers) * 1e6 / writes,
            "client_us": (client_seconds() - client) * 1e6 / writes,
        }


def start_pbcache(options: argparse.Namespace, stack: ExitStack, has_disks: bool) -> System:
    system = System(options, stack, "ordered", options.port)
    fixed = "--ip=127.0.0.1 --admin_port=0 --cores=1 --database=2=ordered --ordered_memory=256m"
    words = [options.pbcache, *fixed.split(), *(f"--ringnode=127.0.0.1:{port}" for port in system.ports)]
    lines = [[*words, f"--port={port}", *([f"--data_dir={system.folder / str(port)}"] if has_disks else [])] for port in system.ports]
    system.start(lines, lambda port: f"groups_settled {GROUPS_COUNT}" in ask(port, "stats ordered", "END\r\n"))
    # Each node takes the machine for its own, and has pinned its core to the first CPU. The other systems pin nothing.
    for task in system.tasks():
        with suppress(OSError):  # workers come and go
            os.sched_setaffinity(int(task.name), os.sched_getaffinity(0))
    return system


def start_etcd(options: argparse.Namespace, stack: ExitStack) -> System:
    system = System(options, stack, "etcd", options.port + 3)
    peers = {port: f"http://127.0.0.1:{port + 3}" for port in system.ports}
    members = ",".join(f"{port}={url}" for port, url in peers.items())
    lines = [
        [options.etcd, f"--name={port}", f"--data-dir={system.folder / str(port)}", f"--initial-cluster={members}",
         f"--listen-peer-urls={url}", f"--initial-advertise-peer-urls={url}",
         f"--listen-client-urls=http://127.0.0.1:{port}", f"--advertise-client-urls=http://127.0.0.1:{port}"]
        for port, url in peers.items()
    ]
    return system.start(lines, lambda port: '"true"' in fetch(port, "/health"))


def start_redis(options: argparse.Namespace, stack: ExitStack) -> System:
    system = System(options, stack, "redis", options.port + 9)
    primary, *replicas = system.ports
    system.targets = [primary]
    words = [options.redis, "--bind", "127.0.0.1", "--save", "", "--repl-diskless-sync-delay", "0", "--dir", str(system.folder)]
    lines = [[*words, "--port", str(primary)]]
    lines += [[*words, "--port", str(port), "--dbfilename", f"{port}.rdb", "--replicaof", "127.0.0.1", str(primary)] for port in replicas]
    return system.start(lines, lambda _: ask(primary, "INFO replication", "\r\n\r\n").count("state=online") == len(replicas))


def medians(rounds: list[Figures]) -> Figures:
    return {name: median(figures[name] for figures in rounds) for name in rounds[0]}


def compare(options: argparse.Namespace, systems: dict[str, System], goals: dict[int, str]) -> float:
    """Prints a table. Returns how many writes the peer, which is the second system, has acknowledged."""
    print("| clients | system | writes/s | p50, ms | p99, ms | servers' CPU a write, us | client's, us |\n|--:|---|--:|--:|--:|--:|--:|")
    _, peer_writes = (system.load(2 * options.seconds, "--connections=64")["writes"] for system in systems.values())
    verdicts = []
    for clients in (1, 64, 256):
        rounds = [[system.load(options.seconds, f"--connections={clients}") for system in systems.values()] for _ in range(options.rounds)]
        peer_writes += sum(theirs["writes"] for _, theirs in rounds)
        ours, theirs = (medians(list(side)) for side in zip(*rounds, strict=True))
        for name, row in zip(systems, (ours, theirs), strict=True):
            print(f"| {clients} | {name} | {row['rate']:,.0f} | {row['p50_us'] / 1e3:.2f} | {row['p99_us'] / 1e3:.2f} |",
                  f"{row['servers_us']:,.1f} | {row['client_us']:.1f} |", flush=True)
        ratios = [ours["rate"] / theirs["rate"] for ours, theirs in rounds]
        verdicts.append(f"{clients:3} clients: {median(ratios):.2f} x the writes ({min(ratios):.2f} to {max(ratios):.2f}), "
                        f"{ours['p50_us'] / theirs['p50_us']:.2f} x the p50, {ours['p99_us'] / theirs['p99_us']:.2f} x the p99; "
                        f"goal: {goals.get(clients, 'none')}")
    print("", *verdicts, "", sep="\n")
    return peer_writes


def etcd(options: argparse.Namespace, stack: ExitStack) -> None:
    ours, theirs = start_pbcache(options, stack, has_disks=True), start_etcd(options, stack)
    name = f"etcd {json.loads(fetch(theirs.ports[0], '/version'))['etcdserver']}"
    writes = compare(options, {"pbcache with --data_dir": ours, name: theirs}, {1: "at most 1 x the p50", 256: "5 x the writes"})
    # The client decodes little of gRPC, so etcd's own count must agree.
    pages = [fetch(port, "/metrics") for port in theirs.ports]
    counted = max(float(count) for page in pages for count in re.findall(r"^etcd_mvcc_put_total (\S+)", page, re.MULTILINE))
    if counted != writes:
        raise SystemExit(f"etcd has counted {counted:.0f} puts, and the client {writes}")


def redis(options: argparse.Namespace, stack: ExitStack) -> None:
    ours, theirs = start_pbcache(options, stack, has_disks=False), start_redis(options, stack)
    version = ask(theirs.ports[0], "INFO server", "\r\n\r\n").split("redis_version:")[1].split()[0]
    goals = dict.fromkeys((1, 64, 256), "more writes, a lower p99")
    compare(options, {"pbcache": ours, f"Redis {version} with WAIT 1": theirs}, goals)


def thread(options: argparse.Namespace, stack: ExitStack) -> None:
    system = start_pbcache(options, stack, has_disks=False)
    for name, more in {"spread keys": [], "keys of one tag": ["--one_tag"]}.items():
        words = ["--connections=12", "--depth=100", *more]
        system.load(options.seconds, *words)
        row = medians([system.load(options.seconds, *words) for _ in range(options.rounds)])
        # With one tag, one thread leads all writes. With spread keys each leads a third and follows the rest, and that work counts too.
        figure, whose = (row["by_busiest"], "the busiest thread") if more else (row["by_all"], "all three threads together")
        print(f"{name}, 12 clients with 100 in flight: {row['rate']:,.0f} writes/s, {row['servers_us']:.1f} us of the servers' CPU each;",
              f"{figure:,.0f} per CPU second of {whose}; goal: 200,000", flush=True)


def main() -> None:
    parts = {part.__name__: part for part in (etcd, redis, thread)}
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    for program in ("pbcache", "loadgen", "etcd", "redis"):
        parser.add_argument(program)
    parser.add_argument("--folder", default="/var/tmp", help="a folder on the disk to measure")
    parser.add_argument("--only", default=",".join(parts))
    parser.add_argument("--port", type=int, default=24700, help="the first of 12 free ports")
    parser.add_argument("--rounds", type=int, default=11)
    parser.add_argument("--seconds", type=float, default=1.0, help="length of one measurement")
    options = parser.parse_args()
    if not set(options.only.split(",")) <= set(parts):
        parser.error(f"--only takes {', '.join(parts)}")
    for name in options.only.split(","):
        with ExitStack() as stack:
            parts[name](options, stack)


if __name__ == "__main__":
    main()
