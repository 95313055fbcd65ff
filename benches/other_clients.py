#!/usr/bin/env python3
"""Do load generators of other projects see the same lead as loadgen?

memcaslap asks pbcache and memcached; valkey-benchmark asks pbcache and Valkey. Each server has one core on the first CPU, the client
runs on the last, and the two servers of a row take turns. 50 connections, keys of 16 bytes, values of 100 bytes.
memcaslap cannot pipeline, so its second row has 16 keys in each get and counts keys. It reads keys that it has stored in the same round.

Unit: the server's CPU time per request, from /proc. Prints a Markdown table, in about a minute.
Would change our mind about loadgen: a ratio that is a quarter below that of `loadgen table`.
"""

import argparse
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
# Sizes of keys and values, then the shares of set (0) and get (1).
MEMCASLAP_LOAD = "key\n16 16 1\nvalue\n100 100 1\ncmd\n0 0.1\n1 0.9\n"


class Server(NamedTuple):
    name: str
    pid: int
    port: int

    def cpu_ns(self) -> int:
        return sum(int(path.read_text().split()[0]) for path in Path(f"/proc/{self.pid}/task").glob("*/schedstat"))


@contextmanager
def serve(name: str, *command: str) -> Iterator[Server]:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        port = listener.getsockname()[1]
    line = ["taskset", "--cpu-list", str(CPUS[0]), *command, "--port", str(port)]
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


def run_client(program: str, *arguments: str) -> str:
    line = ["taskset", "--cpu-list", str(CPUS[-1]), program, *arguments]
    done = subprocess.run(line, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, errors="replace", timeout=120, check=False)
    if done.returncode != 0 or "_ERROR" in done.stdout:
        sys.exit(f"{program} failed: {done.stdout[:500]}")
    return done.stdout


def memcaslap(program: str, keys_per_get: int, count: int, server: Server) -> int:
    with tempfile.NamedTemporaryFile("w") as load:
        load.write(MEMCASLAP_LOAD)
        load.flush()
        options = f"--servers=127.0.0.1:{server.port} --threads=1 --concurrency=50 --win_size=2k --division={keys_per_get}"
        text = run_client(program, *options.split(), f"--execute_number={count}", f"--cfg_cmd={load.name}")
    counts = {name: int(number) for name, number in re.findall(r"^(\w+): (\d+)$", text, re.MULTILINE)}
    if not counts.get("cmd_get") or counts.get("get_misses") != 0:
        sys.exit(f"{server.name} did not serve every get of memcaslap: {counts}")
    return counts["cmd_get"] + counts["cmd_set"]


def valkey_benchmark(program: str, command: str, depth: int, count: int, server: Server) -> int:
    run_client(program, *f"-h 127.0.0.1 -p {server.port} -c 50 -d 100 -r {KEYS} -t {command} -P {depth} -n {count} -q".split())
    return count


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
    options = parser.parse_args()
    common = "-l 127.0.0.1 -t 1 -m 1024".split()
    node = partial(serve, "pbcache", options.pbcache, *common, "--admin_port", "0", "--disable_tuning_hint")

    print("| client and load | pbcache | peer | peer ÷ pbcache (least–greatest) |\n|---|---|---|---|")
    with node() as pbcache, serve("memcached", options.memcached, *common, "-u", "nobody") as peer:
        for name, keys, count in ("1 in flight", 1, 50_000), ("16 keys in a get, per key", 16, 160_000):
            print_row(f"memcaslap, 90 % gets, {name}", partial(memcaslap, options.memcaslap, keys, count), pbcache, peer, options.rounds)
    with node() as pbcache, serve("Valkey", options.valkey, "--bind", "127.0.0.1", "--save", "") as peer:
        for server in pbcache, peer:
            # Seven random draws per key leave 0.1 % of the keys out.
            valkey_benchmark(options.valkey_benchmark, "SET", 100, 7 * KEYS, server)
        for command in "GET", "SET":
            for depth, count in (1, 50_000), (16, 320_000):
                load = partial(valkey_benchmark, options.valkey_benchmark, command, depth, count)
                print_row(f"valkey-benchmark, {command}, {depth} in flight", load, pbcache, peer, options.rounds)


if __name__ == "__main__":
    main()
