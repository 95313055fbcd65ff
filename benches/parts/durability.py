#!/usr/bin/env python3
"""What does the disk cost, beside a node without one and beside redis-server on the same disk?

    benches/parts/durability.py PBCACHE LOADGEN REDIS_SERVER [--before OLDER_PBCACHE] [--folder DIR] [--only cpu,always,space,restart]

Servers have one core on the first CPU, and the load has the last CPU. Keys have 16 bytes and values 100, over RESP and 50 connections.
Servers take turns; a ratio is the median of the rounds' ratios. CPU time is that of all threads of the process, the io_uring's workers
included. Redis never rewrites its log here, while pbcache cleans its own. Takes under three minutes, 2 GB of memory and 2 GB of disk.
Would change our mind: a figure beyond the goal beside it.
"""

import argparse
import json
import mmap
import os
import signal
import socket
import subprocess
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path
from statistics import median
from typing import Any

CPUS = sorted(os.sched_getaffinity(0))
ITEM_BYTES = 116


class Server:
    def __init__(self, bench: "Bench", words: list[str]) -> None:
        with socket.create_server(("127.0.0.1", 0)) as probe:
            self.port = probe.getsockname()[1]
        self.bench, self.words = bench, ["taskset", "-c", str(CPUS[0]), *words, "--port", str(self.port)]
        self.start()

    def start(self) -> float:
        """Returns the seconds until it answers."""
        begun = time.monotonic()
        self.process = self.bench.stack.enter_context(subprocess.Popen(self.words, stdout=subprocess.DEVNULL))
        self.bench.stack.callback(self.process.kill)
        while self.process.poll() is None:
            try:
                self.ask("PING")
                return time.monotonic() - begun
            except ConnectionError:
                time.sleep(0.005)
        raise SystemExit(f"did not start: {' '.join(self.words)}")

    def stop(self, how: signal.Signals) -> float:
        """Returns the seconds until it has ended."""
        begun = time.monotonic()
        self.process.send_signal(how)
        self.process.wait()
        return time.monotonic() - begun

    def ask(self, line: str) -> str:
        with socket.create_connection(("127.0.0.1", self.port), timeout=60) as client:
            client.sendall(line.encode() + b"\r\n")
            return client.recv(1 << 16).decode()

    def storage(self, name: str) -> int:
        """A figure of `stats storage`."""
        return int(self.ask("stats storage").split(f"STAT {name} ")[1].split()[0])

    def written_bytes(self) -> int:
        """As the kernel counts them, with the zeros of new files."""
        return int(Path(f"/proc/{self.process.pid}/io").read_text().split("\nwrite_bytes:")[1].split()[0])

    def wake_ups(self) -> int:
        statuses = Path(f"/proc/{self.process.pid}/task").glob("*/status")
        texts = [text for text in map(Path.read_text, statuses) if "iou-wrk" not in text]
        return sum(int(text.split("\nvoluntary_ctxt_switches:")[1].split()[0]) for text in texts)

    def load(self, options: str, seconds: float) -> Any:
        """loadgen's report."""
        with tempfile.NamedTemporaryFile() as report:
            fixed = f"run --target 127.0.0.1:{self.port} --protocol resp --shared --client_cpus {CPUS[-1]} --warm_up 0.001 --timeout 30"
            words = [self.bench.options.loadgen, *fixed.split(), *options.split(), f"--duration={seconds}", "--json", report.name]
            ran = subprocess.run(words, check=False, capture_output=True, text=True)
            if ran.returncode:
                raise SystemExit(ran.stdout + ran.stderr)
            return json.loads(Path(report.name).read_text())

    def fill(self, keys: int) -> None:
        self.load(f"--keys {keys} --ratio get:1 --depth 100", 0.05)

    def sets(self, options: str, seconds: float) -> Any:
        totals = self.load(f"--no_load --ratio set:1 {options}", seconds)["totals"]
        assert totals["refusals"] == 0, totals["refusal_sample"]
        return totals

    def cpu_ns_per_set(self, depth: int) -> float:
        clock = ~self.process.pid << 3 | 2  # clock_getcpuclockid(3)
        before = time.clock_gettime_ns(clock)
        requests: int = self.sets(f"--depth {depth}", self.bench.options.seconds)["requests"]
        return (time.clock_gettime_ns(clock) - before) / requests


class Bench:
    def __init__(self, options: argparse.Namespace, stack: ExitStack) -> None:
        self.options, self.stack = options, stack

    def folder(self) -> Path:
        return Path(self.stack.enter_context(tempfile.TemporaryDirectory(dir=self.options.folder)))

    def node(self, *words: str, megabytes: int = 256, program: str = "") -> Server:
        fixed = ["--ip=127.0.0.1", "--admin_port=0", "--cores=1", f"--memory_size={megabytes}"]
        return Server(self, [program or self.options.pbcache, *fixed, *words])

    def durable(self, mode: str, folder: Path, megabytes: int = 256) -> Server:
        return self.node(f"--durability={mode}", f"--data_dir={folder}", megabytes=megabytes)

    def redis(self, mode: str) -> Server:
        fixed = ["--bind", "127.0.0.1", "--save", "", "--appendonly", "yes", "--auto-aof-rewrite-percentage", "0"]
        return Server(self, [self.options.redis, *fixed, "--appendfsync", mode, "--dir", str(self.folder())])


def compare(what: str, rounds: list[dict[str, float]], one: str, other: str, goal: str) -> None:
    ratios = [figures[one] / figures[other] for figures in rounds]
    sides = ", ".join(f"{name} {median(figures[name] for figures in rounds):,.0f}" for name in (one, other))
    print(f"{what}: {sides}: {median(ratios):.2f} x ({min(ratios):.2f} to {max(ratios):.2f}); goal {goal}", flush=True)


def cpu(bench: Bench) -> None:
    servers = {"none": bench.node(), "everysec": bench.durable("everysec", bench.folder()), "redis": bench.redis("everysec")}
    if bench.options.before:
        servers["before"] = bench.node(program=bench.options.before)
    for server in servers.values():
        server.sets("--depth 100", 1)
    for depth, beside_none, beside_redis in [(1, 1.03, 0.33), (100, 1.25, 0.2)]:
        rounds = [{name: server.cpu_ns_per_set(depth) for name, server in servers.items()} for _ in range(bench.options.rounds)]
        what = f"CPU per SET at depth {depth}, ns"
        if bench.options.before:
            compare(what, rounds, "none", "before", "1.00")
        compare(what, rounds, "everysec", "none", f"at most {beside_none}")
        compare(what, rounds, "everysec", "redis", f"at most {beside_redis}")
    time.sleep(3)
    before = {name: (servers[name].written_bytes(), servers[name].wake_ups()) for name in ("none", "everysec")}
    time.sleep(3)
    for name, (written, wake_ups) in before.items():
        print(f"3 s idle, {name}: {servers[name].written_bytes() - written} bytes written, {servers[name].wake_ups() - wake_ups} wake-ups")


def sync_seconds(folder: Path) -> float:
    """Mean time of a synced direct write over blocks that were written before: the cheapest that a log can be."""
    block, count = mmap.mmap(-1, 8192), 300
    with open(os.open(folder / "probe", os.O_CREAT | os.O_WRONLY | os.O_DIRECT | os.O_DSYNC), "wb", buffering=0) as file:
        file.write(mmap.mmap(-1, count * len(block)))
        file.seek(0)
        begun = time.monotonic()
        file.writelines(block for _ in range(count))
        return (time.monotonic() - begun) / count


def always(bench: Bench) -> None:
    servers, seconds = {"always": bench.durable("always", bench.folder()), "redis": bench.redis("always")}, bench.options.seconds
    rounds = [{name: server.sets("", seconds)["rate"] for name, server in servers.items()} for _ in range(bench.options.rounds)]
    compare("SETs per second", rounds, "always", "redis", "at least 2")
    syncs = servers["always"].storage("syncs")
    requests = servers["always"].sets("", seconds)["requests"]
    print(f"SETs in one sync, of 50 clients: {requests / (servers['always'].storage('syncs') - syncs):.1f}")
    sync = sync_seconds(bench.folder())
    print(f"one synced write: {sync * 1e6:,.0f} us, which allows 50 clients at most {50 / sync:,.0f} SETs per second")
    # Writers have keys of their own. A node without a disk is read at the same time: a stall that both have is the machine's.
    gets, sets = "--no_load --keys 10000 --ratio get:1 --connections 8 --rate 5000", "--key_size 20 --connections 8 --rate 2000"
    control = bench.node()
    control.fill(10_000)

    def p99(server: Server) -> float:
        return float(server.load(gets, seconds)["all"]["quantiles"]["p99"])

    for name, server in {**servers, "none": bench.node()}.items():
        server.fill(10_000)
        rounds = []
        for _ in range(bench.options.rounds):
            with ThreadPoolExecutor() as pool:
                alone, _ = pool.map(p99, [server, control])
                writers = pool.submit(server.sets, sets, seconds + 0.3)
                time.sleep(0.1)
                beside, of_control = pool.map(p99, [server, control])
                writers.result()
            rounds.append({"beside writers": beside, "alone": alone, "control": of_control})
        compare(f"GET p99 of {name}, us", rounds, "beside writers", "alone", "at most 1.2")
        compare(f"GET p99 of {name}, us", rounds, "beside writers", "control", "at most 1.2")


def space(bench: Bench) -> None:
    folder, keys = bench.folder(), bench.options.items // 10
    server, zipf = bench.durable("everysec", folder), f"--keys {keys} --distribution zipf --depth 16"
    server.fill(keys)
    server.sets(zipf, 5)
    before = server.written_bytes()
    requests = server.sets(zipf, 8)["requests"]
    written, used = server.written_bytes() - before, sum(file.stat().st_size for file in folder.rglob("*"))
    print(f"{requests:,} SETs on {keys:,} keys under zipf, per byte of keys and values:",
          f"{used / keys / ITEM_BYTES:.2f} on disk (goal 2.3), {written / requests / ITEM_BYTES:.2f} written (goal 1.7)")


def read_speed(folder: Path) -> float:
    """Bytes per second of direct reads of 4 MiB."""
    total, begun, buffer = 0, time.monotonic(), mmap.mmap(-1, 4 << 20)
    for path in folder.iterdir():
        with open(os.open(path, os.O_RDONLY | os.O_DIRECT), "rb", buffering=0) as file:
            while count := file.readinto(buffer):
                total += count
    return total / (time.monotonic() - begun)


def restart(bench: Bench) -> None:
    items, megabytes = bench.options.items, 64 + bench.options.items // 5000
    with tempfile.TemporaryDirectory(dir=bench.options.folder) as folder:
        server = bench.durable("everysec", Path(folder), megabytes)
        server.fill(items)
        server.ask("WAITAOF 1 0 0")
        server.stop(signal.SIGKILL)
        seconds = server.start()
        assert server.ask("DBSIZE") == f":{items}\r\n"
        speed = server.storage("recovered_bytes") / seconds
        server.stop(signal.SIGKILL)
        print(f"recovery of {items:,} items: {seconds:.2f} s, {items / seconds / 1e6:.2f} million a second (goal 3),",
              f"{speed / 1e6:.0f} MB/s, {speed / read_speed(Path(folder) / 'log'):.0%} of the disk's read speed (or 70%)")
    with tempfile.TemporaryDirectory(dir="/dev/shm") as folder:
        server = bench.node(f"--memory_file={folder}/memory", megabytes=megabytes)
        server.fill(items)
        print(f"-e on tmpfs, {items:,} items: stop {server.stop(signal.SIGUSR1):.2f} s (goal 1), start {server.start():.2f} s (goal 2)")
        assert server.ask("DBSIZE") == f":{items}\r\n"


def main() -> None:
    parts = {part.__name__: part for part in (cpu, always, space, restart)}
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    for program in ("pbcache", "loadgen", "redis"):
        parser.add_argument(program)
    parser.add_argument("--before", help="an older pbcache, to compare --durability none with")
    parser.add_argument("--folder", default="/var/tmp", help="a folder on the disk to measure")
    parser.add_argument("--only", default=",".join(parts))
    parser.add_argument("--items", type=int, default=10_000_000, help="items of a restart")
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--seconds", type=float, default=1.5, help="length of one measurement")
    options = parser.parse_args()
    if not set(options.only.split(",")) <= set(parts):
        parser.error(f"--only takes {', '.join(parts)}")
    for name in options.only.split(","):
        with ExitStack() as stack:
            parts[name](Bench(options, stack))


if __name__ == "__main__":
    main()
