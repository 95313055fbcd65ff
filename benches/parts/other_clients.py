#!/usr/bin/env python3
"""Do load generators of other projects see the same lead as loadgen?

memcaslap asks pbcache and memcached; valkey-benchmark asks pbcache and Valkey. Each server has --cores threads (Valkey: io-threads), and
the two servers of a row take turns. Server and client have CPUs of their own if that leaves the client one for every two cores; otherwise
they share all CPUs. 50 connections for every eight cores, keys of 16 bytes, values of 100 bytes.
memcaslap cannot pipeline, so its second row has 16 keys in each get and counts keys. It reads keys that it has stored in the same round.

Unit: the server's CPU time per request, from /proc. Prints a Markdown table, in about two minutes.
Would change our mind about loadgen: a ratio that is a quarter below that of `loadgen table`.
"""

import argparse
import math
import os
import re
import shutil
import socket
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from typing import NamedTuple

CPUS = sorted(os.sched_getaffinity(0))
KEYS = 100_000
ROUND_S = 1.5
# Sizes of keys and values, then the shares of set (0) and get (1).
MEMCASLAP_LOAD = "key\n16 16 1\nvalue\n100 100 1\ncmd\n0 0.1\n1 0.9\n"


class Layout(NamedTuple):
    """As in `loadgen table`."""

    server_cpus: list[int]
    client_cpus: list[int]
    client_threads: int
    connections: int

    @classmethod
    def of(cls, cores: int) -> "Layout":
        connections = 50 * math.ceil(cores / 8)
        cpus = sorted(CPUS, key=is_second_thread)
        if len(cpus) < cores + math.ceil(cores / 2):
            server_cpus, client_cpus, threads = cpus, cpus, max(len(cpus) // 2, 1)
        else:
            server_cpus, client_cpus = cpus[:cores], cpus[cores : 2 * cores]
            threads = len(client_cpus)
        # memcaslap wants as many connections in each thread.
        return cls(server_cpus, client_cpus, threads, connections - connections % threads)


class Client(NamedTuple):
    program: str
    layout: Layout

    def run(self, arguments: str, *more: str) -> str:
        line = [*pinned(self.layout.client_cpus), self.program, *arguments.split(), *more]
        try:
            done = subprocess.run(line, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, errors="replace", timeout=120, check=False)
        except subprocess.TimeoutExpired as error:
            sys.exit(f"`{' '.join(line)}` did not end in {error.timeout:.0f} s: try fewer --cores")
        if done.returncode != 0 or "_ERROR" in done.stdout:
            sys.exit(f"{self.program} failed: {done.stdout[:500]}")
        return done.stdout


class Server(NamedTuple):
    name: str
    pid: int
    port: int

    def cpu_ns(self) -> int:
        return sum(int(path.read_text().split()[0]) for path in Path(f"/proc/{self.pid}/task").glob("*/schedstat"))


def is_second_thread(cpu: int) -> bool:
    siblings = Path(f"/sys/devices/system/cpu/cpu{cpu}/topology/thread_siblings_list")
    return siblings.exists() and re.split(r"\D", siblings.read_text())[0] != str(cpu)


def pinned(cpus: list[int]) -> list[str]:
    return ["taskset", "--cpu-list", ",".join(map(str, cpus))]


@contextmanager
def serve(layout: Layout, name: str, *command: str) -> Iterator[Server]:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        port = listener.getsockname()[1]
    line = [*pinned(layout.server_cpus), *command, "--port", str(port)]
    with subprocess.Popen(line, stdout=subprocess.DEVNULL) as process:
        try:
            deadline = time.monotonic() + 10
            while not listens(port):
                if process.poll() is not None or time.monotonic() > deadline:
                    sys.exit(f"{name} does not listen: try `{' '.join(line)}`")
                time.sleep(0.05)
            yield Server(name, process.pid, port)
        finally:
            process.kill()


def listens(port: int) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0


def memcaslap(client: Client, keys_per_get: int, count: int, server: Server) -> int:
    with tempfile.NamedTemporaryFile("w") as load:
        load.write(MEMCASLAP_LOAD)
        load.flush()
        spread = f"--threads={client.layout.client_threads} --concurrency={client.layout.connections}"
        options = f"--servers=127.0.0.1:{server.port} {spread} --win_size=2k --division={keys_per_get} --execute_number={count}"
        text = client.run(options, f"--cfg_cmd={load.name}")
    counts = {name: int(number) for name, number in re.findall(r"^(\w+): (\d+)$", text, re.MULTILINE)}
    if not counts.get("cmd_get") or counts.get("get_misses") != 0:
        sys.exit(f"{server.name} did not serve every get of memcaslap: {counts}")
    return counts["cmd_get"] + counts["cmd_set"]


def valkey_benchmark(client: Client, command: str, depth: int, count: int, server: Server) -> int:
    threads = f"--threads {client.layout.client_threads}" if client.layout.client_threads > 1 else ""
    spread = f"-c {client.layout.connections} {threads}"
    client.run(f"-h 127.0.0.1 -p {server.port} {spread} -d 100 -r {KEYS} -t {command} -P {depth} -n {count} -q")
    return count


def count_for_a_round(load: Callable[[int, Server], int], count: int, server: Server) -> int:
    """Requests that take `ROUND_S`. No fixed count would do: with more io-threads than CPUs, Valkey can be a hundred times slower."""
    while True:
        start = time.monotonic()
        load(count, server)
        elapsed_s = time.monotonic() - start
        if elapsed_s > ROUND_S / 3:
            return max(count, round(count * ROUND_S / elapsed_s))
        count *= 3


def load_for_a_round(load: Callable[[int, Server], int], count_min: int, *servers: Server) -> Callable[[Server], int]:
    counts = {server: count_for_a_round(load, count_min, server) for server in servers}
    return lambda server: load(counts[server], server)


def print_row(name: str, load: Callable[[Server], int], pbcache: Server, peer: Server, rounds: int) -> None:
    def cost_ns(server: Server) -> float:
        before = server.cpu_ns()
        requests = load(server)
        return (server.cpu_ns() - before) / requests

    pairs = [(cost_ns(pbcache), cost_ns(peer)) for _ in range(rounds)]
    own_ns, peer_ns = (statistics.median(costs) for costs in zip(*pairs))
    ratios = [other / own for own, other in pairs]
    ratio = f"{statistics.median(ratios):.2f} ({min(ratios):.2f}–{max(ratios):.2f})"
    print(f"| {name} | {own_ns:,.0f} ns | {peer.name} {peer_ns:,.0f} ns | {ratio} |", flush=True)


def program_path(name: str) -> str:
    if path := shutil.which(name):
        return path
    raise argparse.ArgumentTypeError(f"{name} is not a program: install it, or give its path")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    for name in "pbcache", "memcached", "valkey-server", "memcaslap", "valkey-benchmark":
        option = name.removesuffix("-server").replace("-", "_")
        parser.add_argument(f"--{option}", type=program_path, default=name, metavar="PROGRAM", help=f"default: {name}")
    parser.add_argument("--rounds", type=int, choices=range(1, 100), default=5, metavar="COUNT", help="default: 5")
    parser.add_argument("--cores", type=int, choices=range(1, 129), default=1, metavar="COUNT", help="threads of each server; default: 1")
    options = parser.parse_args()
    layout = Layout.of(options.cores)
    common = f"-l 127.0.0.1 -t {options.cores} -m {1024 if options.cores == 1 else 4096} -c 4096".split()
    node = partial(serve, layout, "pbcache", options.pbcache, *common, "--admin_port", "0", "--disable_tuning_hint")

    print(f"--cores {options.cores}: servers on CPUs {layout.server_cpus}, clients on {layout.client_cpus}", file=sys.stderr)
    print("| client and load | pbcache | peer | peer ÷ pbcache (least–greatest) |\n|---|---|---|---|")
    with node() as pbcache, serve(layout, "memcached", options.memcached, *common, "-u", "nobody") as peer:
        for name, keys, count in ("1 in flight", 1, 100_000), ("16 keys in a get, per key", 16, 480_000):
            load = partial(memcaslap, Client(options.memcaslap, layout), keys, count * layout.client_threads)
            print_row(f"memcaslap, 90 % gets, {name}", load, pbcache, peer, options.rounds)
    valkey = [options.valkey, "--bind", "127.0.0.1", "--save", "", "--io-threads", str(options.cores)]
    with node() as pbcache, serve(layout, "Valkey", *valkey) as peer:
        client = Client(options.valkey_benchmark, layout)
        for server in pbcache, peer:
            # Seven random draws per key leave 0.1 % of the keys out.
            valkey_benchmark(client, "SET", 100, 7 * KEYS, server)
        for command in "GET", "SET":
            for depth in 1, 16:
                benchmark = partial(valkey_benchmark, client, command, depth)
                timed = load_for_a_round(benchmark, 20 * depth * layout.connections, pbcache, peer)
                print_row(f"valkey-benchmark, {command}, {depth} in flight", timed, pbcache, peer, options.rounds)


if __name__ == "__main__":
    main()
