#!/usr/bin/env python3
"""What grows with the number of nodes, and does a large ring keep its items through joins, a crash and a rolling restart?

A ring with two copies grows on loopback, one node at a time. At each doubling every node is asked for all keys, and the ring then rests.
At the end one node is killed and comes back, and all nodes restart one after the other, without a disk. All keys are read after each step.

Unit: descriptors, resident memory and idle cost of one node. Prints a Markdown table in a few minutes.
Would change our mind: a lost item, or a figure that more than doubles with the ring.
"""

import argparse
import signal
import socket
import subprocess
import sys
import tempfile
import time
from contextlib import ExitStack
from pathlib import Path

from other_clients import Server, listens, program_path
from ring_cost import IDLE_S, submissions_count

KEYS = [f"key{number}" for number in range(5000)]
KEYS_PER_REQUEST = 100
WAIT_S = 120
# Below the ephemeral ports, which the links would take from nodes that start later.
PORTS = range(21200, 21400)


class Ring:
    def __init__(self, options: argparse.Namespace, stack: ExitStack) -> None:
        self.options, self.stack = options, stack
        self.ports = [port for port in PORTS if not listens(port)][: options.nodes]
        self.folder = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        self.processes: dict[int, subprocess.Popen[bytes]] = {}

    def start(self, port: int) -> None:
        """Starts a new or a former member, and waits until the ring is settled."""
        own = f"-l 127.0.0.1 -p {port} -t {self.options.cores} -m 256 --admin_port 0 --redundancy 2"
        seeds = [f"--join=127.0.0.1:{seed}" for seed in self.processes if seed != port][:1]
        line = [self.options.pbcache, *own.split(), "--data_dir", str(self.folder / str(port)), *seeds]
        process = subprocess.Popen(line, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
        self.processes[port] = self.stack.enter_context(process)
        self.stack.callback(process.kill)
        deadline = time.monotonic() + WAIT_S
        while not listens(port):
            if process.poll() is not None or time.monotonic() > deadline:
                sys.exit(f"a node does not listen: try `{' '.join(line)}`")
            time.sleep(0.02)
        wait = [self.options.pbcache, "ring", "--node", f"127.0.0.1:{port}", "wait", "settled", str(WAIT_S)]
        waited = subprocess.run(wait, capture_output=True, text=True, check=False)
        if waited.returncode != 0:
            sys.exit(f"a ring of {len(self.processes)} nodes does not settle: {waited.stdout}{waited.stderr}")

    def stop(self, port: int, how: signal.Signals) -> None:
        self.processes[port].send_signal(how)
        self.processes[port].wait(WAIT_S)

    def servers(self) -> list[Server]:
        return [Server("pbcache", process.pid, port) for port, process in self.processes.items()]


def expect(port: int, request: str, answer: str) -> None:
    with socket.create_connection(("127.0.0.1", port), timeout=WAIT_S) as client:
        client.sendall(f"{request}quit\r\n".encode())
        if client.makefile(newline="").read() != answer:
            sys.exit(f"the node of port {port} has lost or refused an item")


def write_all(port: int) -> None:
    expect(port, "".join(f"set {key} 0 0 {len(key)}\r\n{key}\r\n" for key in KEYS), "STORED\r\n" * len(KEYS))


def read_all(port: int) -> None:
    for start in range(0, len(KEYS), KEYS_PER_REQUEST):
        keys = KEYS[start : start + KEYS_PER_REQUEST]
        expect(port, f"get {' '.join(keys)}\r\n", "".join(f"VALUE {key} 0 {len(key)}\r\n{key}\r\n" for key in keys) + "END\r\n")


def anonymous_mib(server: Server) -> float:
    return int(Path(f"/proc/{server.pid}/status").read_text().split("RssAnon:")[1].split()[0]) / 1024


def print_row(servers: list[Server], join_s: float) -> None:
    for server in servers:
        read_all(server.port)
        write_all(server.port)
    time.sleep(IDLE_S)  # until the leases have ended
    cpu_ns, submissions = -sum(server.cpu_ns() for server in servers), -sum(map(submissions_count, servers))
    time.sleep(IDLE_S)
    cpu_ns, submissions = cpu_ns + sum(server.cpu_ns() for server in servers), submissions + sum(map(submissions_count, servers))
    descriptors = max(len(list(Path(f"/proc/{server.pid}/fd").iterdir())) for server in servers)
    memory_mib, node_s = max(map(anonymous_mib, servers)), len(servers) * IDLE_S
    idle = f"{cpu_ns / node_s / 1e7:.2f} % | {submissions / node_s:.0f}"
    print(f"| {len(servers)} | {descriptors} | {memory_mib:.0f} MiB | {idle} | {join_s:.1f} s |", flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("pbcache", type=program_path)
    parser.add_argument("--nodes", type=int, choices=[4, 8, 16, 32, 64], default=32, help="default: 32")
    parser.add_argument("--cores", type=int, choices=range(1, 129), default=2, metavar="COUNT", help="of each node; default: 2")
    with ExitStack() as stack:
        ring = Ring(parser.parse_args(), stack)
        first, last = ring.ports[0], ring.ports[-1]
        ring.start(first)
        write_all(first)
        print("| nodes | descriptors | memory | idle CPU | idle submissions a second | the last join |\n|---|---|---|---|---|---|")
        for count, port in enumerate(ring.ports[1:], 2):
            began = time.monotonic()
            ring.start(port)
            if count >= 4 and count.bit_count() == 1:
                print_row(ring.servers(), time.monotonic() - began)
        ring.stop(last, signal.SIGKILL)
        read_all(first)
        ring.start(last)
        began = time.monotonic()
        for port in ring.ports:
            ring.stop(port, signal.SIGTERM)
            ring.start(port)
            read_all(port)
        print(f"No item is lost by a crash, nor by a rolling restart of {time.monotonic() - began:.0f} s.")


if __name__ == "__main__":
    main()
