#!/usr/bin/env python3
"""What does a ring of three nodes cost beside a standalone node with as many cores, and beside three memcached behind twemproxy?

loadgen sends all requests to one node, with 16 in flight on each connection, 100,000 keys and values of 100 bytes. With `--clients`, it
also spreads them over all nodes, as a Redis cluster client does, and sends each to the owner of its key. The systems of a row
take turns for rounds of 1 s, on CPUs as in `other_clients.py`: all processes of a system share those of one server.

Unit: the CPU time of all processes of a system per request, and their submissions to io_uring. Prints a Markdown table in two minutes.
Would change our mind: a ring with one copy that costs more than the proxy, or more than 0.25 submissions for a get.
"""

import argparse
import json
import re
import socket
import statistics
import subprocess
import sys
import tempfile
import time
from contextlib import ExitStack
from pathlib import Path
from typing import NamedTuple

from other_clients import Client, Layout, Server, listens, pinned, program_path

NODES_COUNT = 3
WARM_UP_S = 0.01
IDLE_S = 3
MIXES = {"90 % gets": "get:90,set:10", "gets": "get:1", "sets": "set:1"}
PROXY_POOL = "pool:\n  listen: 127.0.0.1:{port}\n  hash: fnv1a_64\n  distribution: ketama\n  servers:\n"


class Cost(NamedTuple):
    cpu_ns: float
    submissions: float


class System(NamedTuple):
    name: str
    servers: list[Server]
    targets_count: int = 1
    """Clients talk to so many of the servers."""
    routing: str = ""
    """The option by which loadgen chooses among them."""

    def spent(self) -> Cost:
        return Cost(sum(server.cpu_ns() for server in self.servers), sum(submissions_count(server) for server in self.servers))


class Bench(NamedTuple):
    options: argparse.Namespace
    layout: Layout
    stack: ExitStack

    def start(self, port: int, *command: str) -> Server:
        line = [*pinned(self.layout.server_cpus), *command]
        process = self.stack.enter_context(subprocess.Popen(line, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL))
        self.stack.callback(process.kill)
        deadline = time.monotonic() + 10
        while not listens(port):
            if process.poll() is not None or time.monotonic() > deadline:
                sys.exit(f"{command[0]} does not listen: try `{' '.join(line)}`")
            time.sleep(0.05)
        return Server(command[0], process.pid, port)

    def node(self, program: str, port: int, *more: str) -> Server:
        return self.start(port, program, *f"-l 127.0.0.1 -p {port} -t {self.options.cores} -m 1024 --admin_port 0".split(), *more)

    def ring(self, name: str, program: str, copies: int) -> System:
        ports = free_ports(NODES_COUNT)
        members = [f"--ringnode=127.0.0.1:{port}" for port in ports]
        servers = [self.node(program, port, f"--redundancy={copies}", *members) for port in ports]
        for server in servers:
            wait_until_settled(server)
        return System(name, servers)

    def proxy(self) -> System:
        port, statistics_port, *ports = free_ports(2 + NODES_COUNT)
        line = f"-l 127.0.0.1 -t {self.options.cores} -m 1024 -u nobody -p"
        servers = [self.start(backend, self.options.memcached, *line.split(), str(backend)) for backend in ports]
        pool = Path(self.stack.enter_context(tempfile.TemporaryDirectory())) / "pool.yml"
        pool.write_text(PROXY_POOL.format(port=port) + "".join(f"   - 127.0.0.1:{backend}:1\n" for backend in ports))
        own = f"-a 127.0.0.1 -s {statistics_port} -o /dev/stderr"
        proxy = self.start(port, self.options.twemproxy, "-c", str(pool), *own.split())
        return System("twemproxy", [proxy, *servers])

    def load(self, system: System, arguments: str) -> float:
        """Runs loadgen, and returns the number of its requests."""
        with tempfile.NamedTemporaryFile() as report:
            spread = f"--threads {self.layout.client_threads} --connections {self.layout.connections}"
            targets = " ".join(f"--target 127.0.0.1:{server.port}" for server in system.servers[:system.targets_count])
            fixed = f"run {targets} {system.routing} --shared --depth {self.options.depth} --warm_up {WARM_UP_S}"
            Client(self.options.loadgen, self.layout).run(f"{fixed} {spread} {arguments}", "--json", report.name)
            totals = json.loads(Path(report.name).read_text())["totals"]
        if totals["refusals"]:
            sys.exit(f"{system.name} has refused requests: {totals['refusal_sample']}")
        return float(totals["requests"] * (1 + WARM_UP_S / totals["seconds"]))

    def cost(self, system: System, mix: str) -> Cost:
        before = system.spent()
        requests = self.load(system, f"--no_load --duration 1 --ratio {mix}")
        return Cost(*((after - earlier) / requests for after, earlier in zip(system.spent(), before)))


def free_ports(count: int) -> list[int]:
    with ExitStack() as stack:
        return [stack.enter_context(socket.create_server(("127.0.0.1", 0))).getsockname()[1] for _ in range(count)]


def wait_until_settled(server: Server) -> None:
    for _ in range(30):
        with socket.create_connection(("127.0.0.1", server.port), timeout=10) as client:
            client.sendall(b"stats handoff wait 1\r\nquit\r\n")
            if "settled yes" in client.makefile().read():
                return
    sys.exit(f"the ring of port {server.port} does not settle: start its nodes by hand, and read their logs")


def submissions_count(server: Server) -> int:
    """The sum of `SqHead` over the io_urings of a process. One may have several descriptors."""
    heads: dict[str, int] = {}
    for path in Path(f"/proc/{server.pid}/fdinfo").iterdir():
        try:
            found = re.search(r"^ino:\s*(\d+).*^SqHead:\s*(\d+)", path.read_text(), re.MULTILINE | re.DOTALL)
        except OSError:
            continue  # closed meanwhile
        if found:
            heads[found[1]] = int(found[2])
    return sum(heads.values())


def print_rows(bench: Bench, load: str, systems: list[System]) -> None:
    rounds = [[bench.cost(system, MIXES[load]) for system in systems] for _ in range(bench.options.rounds)]
    for index, system in enumerate(systems):
        cpu_ns, submissions = (statistics.median(figures) for figures in zip(*(costs[index] for costs in rounds)))
        ratios = [costs[index].cpu_ns / costs[0].cpu_ns for costs in rounds]
        ratio = f"{statistics.median(ratios):.2f} ({min(ratios):.2f}–{max(ratios):.2f})"
        print(f"| {load} | {system.name} | {cpu_ns:,.0f} ns | {ratio} | {submissions:.3f} |", flush=True)


def print_idle(rings: list[System]) -> None:
    time.sleep(IDLE_S)  # until the leases have ended
    before = [ring.spent() for ring in rings]
    time.sleep(IDLE_S)
    for ring, earlier in zip(rings, before):
        cpu_ns, submissions = ((after - start) / IDLE_S / NODES_COUNT for after, start in zip(ring.spent(), earlier))
        descriptors = max(len(list(Path(f"/proc/{server.pid}/fd").iterdir())) for server in ring.servers)
        print(f"An idle node, {ring.name}: {cpu_ns / 1e7:.2f} % of a CPU, {submissions:.0f} submissions a second, {descriptors} descriptors")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("pbcache", type=program_path)
    parser.add_argument("loadgen", type=program_path)
    parser.add_argument("--before", type=program_path, metavar="PROGRAM", help="an older pbcache, whose rings run too")
    parser.add_argument("--twemproxy", type=program_path, metavar="PROGRAM", help="nutcracker; without it, no proxy runs")
    parser.add_argument("--clients", action="store_true", help="more rows: clients of all nodes, without and with the placement")
    parser.add_argument("--memcached", default="memcached", metavar="PROGRAM", help="behind the proxy; default: memcached")
    parser.add_argument("--loads", nargs="+", choices=MIXES, default=list(MIXES), metavar="LOAD", help="'90 %% gets', gets or sets")
    parser.add_argument("--rounds", type=int, choices=range(1, 100), default=5, metavar="COUNT", help="default: 5")
    parser.add_argument("--cores", type=int, choices=range(1, 129), default=1, metavar="COUNT", help="of each node; default: 1")
    parser.add_argument("--depth", type=int, choices=range(1, 1001), default=16, metavar="COUNT", help="in flight; default: 16")
    options = parser.parse_args()
    with ExitStack() as stack:
        bench = Bench(options, Layout.of(options.cores), stack)
        rings = []
        for name, copies in ("one copy", 1), ("two copies", 2):
            rings.append(bench.ring(name, options.pbcache, copies))
            rings += [bench.ring(f"{name}, before", options.before, copies)] if options.before else []
        systems = [System("standalone", [bench.node(options.pbcache, free_ports(1)[0])]), *rings]
        for way, routing in [("all nodes", ""), ("owners", "--ring_aware")] if options.clients else []:
            systems += [System(f"{ring.name}, {way}", ring.servers, NODES_COUNT, routing) for ring in rings]
        systems += [bench.proxy()] if options.twemproxy else []
        for system in systems:
            bench.load(system, "--duration 0.2")
        print("| load | system | CPU time | ÷ standalone (least–greatest) | submissions a request |\n|---|---|---|---|---|")
        for load in options.loads:
            print_rows(bench, load, systems)
        print_idle(rings)


if __name__ == "__main__":
    main()
