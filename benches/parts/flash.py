#!/usr/bin/env python3
"""What does the flash tier keep and cost, beside memcached with extstore and the same memory?

    benches/parts/flash.py PBCACHE LOADGEN MEMCACHED [--folder DIR] [--only kept,cold,hot,latency,writes,kill]

Servers run on the first CPU with one worker, and the load has the last CPU. Keys have 16 bytes and values 4 KiB, over the text protocol.
Servers take turns; a ratio is the median of the rounds' ratios. CPU time is that of all threads of the process.
extstore reads through the page cache, which lends it memory. So it is also measured while its file's pages are dropped every 20 ms;
the dropping is not charged to it. Takes about six minutes on a disk that writes 200 MB/s, and 18 GB of disk for `kill`.
Would change our mind: a figure beyond the goal beside it.
"""

import argparse
import getpass
import json
import mmap
import os
import random
import socket
import subprocess
import tempfile
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from statistics import median
from typing import Any

CPUS = sorted(os.sched_getaffinity(0))
VALUE_BYTES = 4096
MB = 1 << 20
DROPPED = "extstore without page cache"

Figures = dict[str, float]


class Server:
    def __init__(self, bench: "Bench", words: list[str], file: Path) -> None:
        with socket.create_server(("127.0.0.1", 0)) as probe:
            self.port = probe.getsockname()[1]
        self.words = ["taskset", "-c", str(CPUS[0]), *words, "-l", "127.0.0.1", "-t", "1", "-p", str(self.port)]
        self.bench, self.file = bench, file
        self.start()

    def start(self) -> None:
        """Returns when it answers."""
        self.process = self.bench.stack.enter_context(subprocess.Popen(self.words, stdout=subprocess.DEVNULL))
        self.bench.stack.callback(self.process.kill)
        while self.process.poll() is None:
            try:
                if self.ask("version").startswith("VERSION"):
                    return
            except ConnectionError:
                pass
            time.sleep(0.005)
        raise SystemExit(f"did not start: {' '.join(self.words)}")

    def ask(self, line: str) -> str:
        """The reply, which is one line or statistics."""
        with socket.create_connection(("127.0.0.1", self.port), timeout=60) as client, client.makefile() as replies:
            client.sendall(line.encode() + b"\r\n")
            lines = [replies.readline()]
            while lines[-1].startswith("STAT "):
                lines.append(replies.readline())
            return "".join(lines)

    def stats(self) -> dict[str, int]:
        lines = (line.split() for line in self.ask("stats").splitlines())
        return {words[1]: int(words[2]) for words in lines if len(words) == 3 and words[2].isdigit()}

    def load(self, options: str, seconds: float) -> Any:
        """loadgen's report. Each run has another seed, or it would ask for the keys that the last one has made hot."""
        with tempfile.NamedTemporaryFile() as report:
            fixed = (f"run --target 127.0.0.1:{self.port} --shared --misses allowed --client_cpus {CPUS[-1]} --warm_up 0.001 --timeout 30 "
                     f"--value_size {VALUE_BYTES} --seed {self.bench.random.randrange(1 << 32)}")
            words = [self.bench.options.loadgen, *fixed.split(), *options.split(), f"--duration={seconds}", "--json", report.name]
            ran = subprocess.run(words, check=False, capture_output=True, text=True)
            if ran.returncode:
                raise SystemExit(ran.stdout + ran.stderr)
            return json.loads(Path(report.name).read_text())

    def fill(self, keys: int, options: str = "") -> None:
        """Stores each key once, at full speed."""
        self.load(f"--keys {keys} --ratio get:1 --connections 4 --depth 16 {options}", 0.01)

    def fill_gently(self, keys: int) -> None:
        """Stores the keys at a rate that extstore's flusher can follow, and again more slowly if some are missing."""
        options = f"--no_load --keys {keys} --ratio set:1 --distribution sequential --connections 1 --arrival constant"
        for rate in (self.bench.options.fill_rate / divisor for divisor in (1, 2, 4)):
            if self.stats()["curr_items"] < keys:
                self.load(f"{options} --rate {rate}", 1.02 * keys / rate)

    def gets(self, options: str) -> Any:
        return self.load(f"--no_load --ratio get:1 {options}", self.bench.options.seconds)

    def cpu_ns_per_hit(self, options: str) -> float:
        clock = ~self.process.pid << 3 | 2  # clock_getcpuclockid(3)
        hits, before = self.stats()["get_hits"], time.clock_gettime_ns(clock)
        self.gets(options)
        return (time.clock_gettime_ns(clock) - before) / (self.stats()["get_hits"] - hits)

    def median_us(self, options: str) -> float:
        return float(self.gets(f"--connections 1 {options}")["all"]["quantiles"]["p50"])


class Bench:
    def __init__(self, options: argparse.Namespace, stack: ExitStack) -> None:
        self.options, self.stack, self.random = options, stack, random.Random(1)

    def folder(self) -> Path:
        return Path(self.stack.enter_context(tempfile.TemporaryDirectory(dir=self.options.folder)))

    def node(self, file_mb: int, *words: str) -> Server:
        """A `file_mb` of 0 gives a node without a tier."""
        file = self.folder() / "flash"
        tier = [f"--flash={file}:{file_mb}m"] if file_mb else []
        return Server(self, [self.options.pbcache, "--admin_port=0", f"-m{self.options.memory_mb}", *tier, *words], file)

    def extstore(self, file_mb: int, settings: str = "") -> Server:
        file = self.folder() / "extstore"
        words = ["-u", getpass.getuser(), "-m", str(self.options.memory_mb), "-o", f"ext_path={file}:{file_mb}m{settings}"]
        return Server(self, [self.options.memcached, *words], file)

    def pair(self) -> dict[str, Server]:
        return {"pbcache": self.node(self.options.file_mb), "extstore": self.extstore(self.options.file_mb)}

    def rounds(self, measure: Callable[[], Figures]) -> list[Figures]:
        return [measure() for _ in range(self.options.rounds)]


@contextmanager
def pages_dropped(file: Path) -> Iterator[None]:
    """Keeps a file out of the page cache."""
    stop = threading.Event()
    with file.open("rb") as opened:

        def drop() -> None:
            while not stop.wait(0.02):
                os.posix_fadvise(opened.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)

        os.fdatasync(opened)
        os.posix_fadvise(opened.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)
        thread = threading.Thread(target=drop)
        thread.start()
        try:
            yield
        finally:
            stop.set()
            thread.join()


def in_turns(servers: dict[str, Server], measure: Callable[[Server], float]) -> Figures:
    """One round: each server, and then extstore without its page cache, which is filled again afterwards."""
    figures, extstore = {name: measure(server) for name, server in servers.items()}, servers["extstore"]
    with pages_dropped(extstore.file):
        figures[DROPPED] = measure(extstore)
    with extstore.file.open("rb") as file:
        while file.read(4 * MB):
            pass
    return figures


def middle(rounds: list[Figures], name: str) -> float:
    return median(figures[name] for figures in rounds)


def compare(what: str, rounds: list[Figures], one: str, other: str, goal: str) -> None:
    ratios = [figures[one] / figures[other] for figures in rounds]
    sides = ", ".join(f"{name} {middle(rounds, name):,.0f}" for name in (one, other))
    print(f"{what}: {sides}: {median(ratios):.2f} x ({min(ratios):.2f} to {max(ratios):.2f}); goal {goal}", flush=True)


def print_shares(servers: dict[str, Server]) -> None:
    """A server that misses, or hits memory more often, has had less work."""
    for name, server in servers.items():
        stats = server.stats()
        print(f"  {name}: {stats['evictions']:,} evictions, {stats['get_hits'] / stats['cmd_get']:.1%} hits,",
              f"{stats['get_extstore'] / stats['get_hits']:.1%} of them cold")


def kept(bench: Bench) -> None:
    items = bench.options.items
    for name, server in {**bench.pair(), "pbcache without flash": bench.node(0)}.items():
        server.fill(items)
        print(f"items kept of {items:,} in {bench.options.memory_mb} MB, {name}: {server.stats()['curr_items']:,}; goal all", flush=True)


def cold(bench: Bench) -> None:
    servers, items = bench.pair(), bench.options.items
    for server in servers.values():
        server.fill_gently(items)

    def measure(what: str, options: str) -> None:
        rounds = bench.rounds(lambda: in_turns(servers, lambda server: server.cpu_ns_per_hit(f"--keys {items} {options}")))
        for other in ("extstore", DROPPED):
            compare(f"CPU per hit, {what}, ns", rounds, "pbcache", other, "at most 1")

    measure("50 keys a get", "--multi_get 50 --connections 4")
    measure("single gets", "--connections 50")
    print_shares(servers)


def hot(bench: Bench) -> None:
    """The node with a tier has cold values too, as it would in use. The hot keys are others, and their values have 100 bytes.

    The other node gets as many keys, with short values: a smaller index would fit the processor's caches better.
    """
    servers, keys = {"flash": bench.node(bench.options.file_mb), "none": bench.node(0)}, bench.options.items // 10
    short = "--key_size 20 --value_size 100"
    servers["flash"].fill(bench.options.items)
    servers["none"].fill(bench.options.items, "--value_size 20")
    for server in servers.values():
        server.fill(keys, short)

    def measure(depth: int) -> None:
        options = f"--keys {keys} {short} --depth {depth}"
        rounds = bench.rounds(lambda: {name: server.cpu_ns_per_hit(options) for name, server in servers.items()})
        compare(f"CPU per get from memory at depth {depth}, ns", rounds, "flash", "none", "at most 1.02")

    measure(1)
    measure(100)


def direct_read_us(file: Path, bench: Bench) -> float:
    """The median of random direct reads of one block."""
    block, times, end = mmap.mmap(-1, VALUE_BYTES), [], time.monotonic() + bench.options.seconds
    blocks = file.stat().st_size // VALUE_BYTES
    with open(os.open(file, os.O_RDONLY | os.O_DIRECT), "rb", buffering=0) as opened:
        while time.monotonic() < end:
            offset, begun = bench.random.randrange(blocks) * VALUE_BYTES, time.perf_counter_ns()
            os.preadv(opened.fileno(), [block], offset)
            times.append((time.perf_counter_ns() - begun) / 1000)
    return median(times)


def latency(bench: Bench) -> None:
    servers, items, probe = bench.pair(), bench.options.items, bench.folder() / "probe"
    # A file of its own: a block of the tier that was never written is read without the disk.
    with probe.open("wb") as file:
        file.writelines(os.urandom(VALUE_BYTES) for _ in range(items))
        file.flush()
        os.fdatasync(file)
    for server in servers.values():
        server.fill_gently(items)
    plain = bench.node(0)
    plain.fill(100)
    rounds = bench.rounds(lambda: {
        **in_turns(servers, lambda server: server.median_us(f"--keys {items}")),
        "memory": plain.median_us("--keys 100"),
        "device": direct_read_us(probe, bench),
    })
    print("median of a cold get, us:", ", ".join(f"{name} {middle(rounds, name):.0f}" for name in [*servers, DROPPED]))
    beyond = median(figures["pbcache"] - figures["memory"] - figures["device"] for figures in rounds)
    print(f"the device's own read: {middle(rounds, 'device'):.0f} us; a get from memory: {middle(rounds, 'memory'):.0f} us;",
          f"a cold get takes {beyond:.0f} us more than both together; goal at most 30")
    print_shares(servers)


def amplification(server: Server, options: str, file_mb: int) -> float:
    """Bytes written per byte spilled while the file is written twice over, after as much to warm up."""

    def spilled(stats: dict[str, int]) -> int:
        return (stats["extstore_objects_written"] - stats["extstore_compact_rescues"]) * VALUE_BYTES

    marks = [server.stats()]
    for _ in range(2):
        stats = marks[-1]
        while spilled(stats) - spilled(marks[-1]) < 2 * file_mb * MB:
            server.load(f"--no_load --connections 4 --depth 16 {options}", 1)
            before, stats = stats, server.stats()
            if stats["cmd_set"] - before["cmd_set"] > 4 * stats["limit_maxbytes"] // VALUE_BYTES and spilled(stats) == spilled(before):
                raise SystemExit(f"spills nothing: {' '.join(server.words)}")
        marks.append(stats)
    return (marks[2]["extstore_bytes_written"] - marks[1]["extstore_bytes_written"]) / (spilled(marks[2]) - spilled(marks[1]))


def writes(bench: Bench) -> None:
    file_mb = bench.options.wrap_mb
    blocks = file_mb * MB // VALUE_BYTES
    # Pages of 8 MB, because extstore's usual 64 MB would leave it only a few in this file.
    for name, server in {"pbcache": bench.node(file_mb), "extstore": bench.extstore(file_mb, ",ext_page_size=8")}.items():
        ratio = amplification(server, f"--keys {4 * blocks} --ratio get:1,set:1", file_mb)
        print(f"bytes written per byte spilled, a cache that wraps, {name}: {ratio:.2f}; goal at most 1.25", flush=True)
    # Memory holds the newest values, in about four fifths of its size.
    keys = int(0.7 * blocks + 0.8 * bench.options.memory_mb * MB / VALUE_BYTES)
    store = bench.node(file_mb, "--database=0=keep")
    store.fill(keys)
    ratio, stats = amplification(store, f"--keys {keys} --ratio set:1", file_mb), store.stats()
    assert stats["curr_items"] == keys, stats
    live = stats["extstore_bytes_used"] / stats["extstore_limit_maxbytes"]
    print(f"bytes written per byte spilled, keep at {live:.0%} live: {ratio:.2f}; goal at most 3 at 70%")


def kill(bench: Bench) -> None:
    records, memory_mb = bench.options.records, bench.options.records_memory_mb
    file_mb = 64 + int(records * VALUE_BYTES / MB / 0.75)
    server = bench.node(file_mb, f"-m{memory_mb}", "--database=0=keep", "--durability=everysec", f"--data_dir={bench.folder()}")
    print(f"storing {records:,} records", flush=True)
    server.fill(records)
    server.ask("WAITAOF 1 0 0")
    begun = time.monotonic()
    server.process.kill()
    server.process.wait()
    server.start()
    count, seconds = server.stats()["curr_items"], time.monotonic() - begun
    misses = server.gets(f"--keys {records}")["totals"]["misses"]
    assert (count, misses) == (records, 0), f"{count:,} records are there, and {misses:,} gets have missed"
    print(f"from kill -9 until {records:,} records on {memory_mb} MB are there: {seconds:.2f} s; goal at most 5")


def main() -> None:
    parts = {part.__name__: part for part in (kept, cold, hot, latency, writes, kill)}
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    for program in ("pbcache", "loadgen", "memcached"):
        parser.add_argument(program)
    parser.add_argument("--folder", default="/var/tmp", help="a folder on the disk to measure")
    parser.add_argument("--only", default=",".join(parts))
    parser.add_argument("--items", type=int, default=100_000)
    parser.add_argument("--memory_mb", type=int, default=64)
    parser.add_argument("--file_mb", type=int, default=1024)
    parser.add_argument("--fill_rate", type=int, default=20_000, help="sets a second before `cold` and `latency`")
    parser.add_argument("--wrap_mb", type=int, default=512, help="the file of `writes`; a store cannot fill 70 %% of less than 128")
    parser.add_argument("--records", type=int, default=3_000_000, help="records of `kill`")
    parser.add_argument("--records_memory_mb", type=int, default=256, help="memory of `kill`")
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--seconds", type=float, default=1.5, help="length of one measurement")
    options = parser.parse_args()
    if not set(options.only.split(",")) <= set(parts):
        parser.error(f"--only takes {', '.join(parts)}")
    os.environ.setdefault("RUST_LOG", "error")
    for name in options.only.split(","):
        with ExitStack() as stack:
            parts[name](Bench(options, stack))


if __name__ == "__main__":
    main()
