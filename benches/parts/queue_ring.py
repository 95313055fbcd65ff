#!/usr/bin/env python3
"""How many BullMQ jobs a second does a ring of `--use queue` do, beside Valkey with `appendfsync always` and two replicas?

    benches/parts/queue_ring.py target/release/pbcache valkey-server

One process has 32 workers, and shares all CPUs with the three servers. It connects to Valkey's primary, and to each of the ring's
nodes in turn. The ring answers when two nodes have synced a write, and Valkey when its primary has. Each round starts all servers anew.

Units: as in `jobs.py`. Prints a Markdown row, in about two minutes. Would change our mind: less than 0.7 of Valkey's jobs a second.
"""

import argparse
import socket
import subprocess
import sys
import time
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path
from tempfile import TemporaryDirectory

from jobs import HEAD, PROGRAMS, ROOT, Figures, Framework, installed, print_row, run_jobs
from other_clients import CPUS, Layout, Server, program_path, serve

BULLMQ = Framework("BullMQ, 32 workers", 8000, ["env", "WORKERS=32", "node", PROGRAMS / "bullmq.js"])
SERVERS_COUNT = 3
UNPINNED = Layout(CPUS, CPUS, 1, 1)


def start_ring(stack: ExitStack, program: str) -> list[Server]:
    nodes: list[Server] = []
    for _ in range(SERVERS_COUNT):
        folder = stack.enter_context(TemporaryDirectory())
        options = f"--use queue --ip 127.0.0.1 --cores 1 --admin_port 0 --disable_tuning_hint --data_dir {folder}".split()
        join = ["--join", f"127.0.0.1:{nodes[0].port}"] if nodes else []
        nodes.append(stack.enter_context(serve(UNPINNED, "pbcache", program, *options, *join)))
    # Without the pause, the first node alone would count as settled.
    time.sleep(2)
    subprocess.run([program, "ring", "wait", "settled", "--node", f"127.0.0.1:{nodes[0].port}"], stdout=subprocess.DEVNULL, timeout=60, check=True)
    return nodes


def start_valkey(stack: ExitStack, program: str) -> list[Server]:
    servers: list[Server] = []
    for _ in range(SERVERS_COUNT):
        folder = stack.enter_context(TemporaryDirectory())
        options = ["--bind", "127.0.0.1", "--save", "", "--dir", folder, *"--appendonly yes --appendfsync always --repl-diskless-sync-delay 0".split()]
        primary = ["--replicaof", "127.0.0.1", str(servers[0].port)] if servers else []
        servers.append(stack.enter_context(serve(UNPINNED, "Valkey", program, *options, *primary)))
    await_replicas(servers[0])
    return servers


def await_replicas(primary: Server) -> None:
    with socket.create_connection(("127.0.0.1", primary.port), timeout=40) as connection, connection.makefile("rb") as replies:
        connection.sendall(b"SET ready 1\r\nWAIT %d 30000\r\n" % (SERVERS_COUNT - 1))
        if [replies.readline(), replies.readline()] != [b"+OK\r\n", b":%d\r\n" % (SERVERS_COUNT - 1)]:
            sys.exit("Valkey's replicas do not follow their primary")


def measure(start: Callable[[ExitStack, str], list[Server]], program: str, entry_index: int, packages: Path) -> Figures:
    with ExitStack() as stack:
        servers = start(stack, program)
        return run_jobs(BULLMQ, [servers.pop(entry_index), *servers], CPUS, packages)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("pbcache", type=program_path)
    parser.add_argument("valkey", type=program_path)
    parser.add_argument("--rounds", type=int, choices=range(1, 100), default=6, metavar="COUNT", help="default: 6")
    parser.add_argument("--packages", type=Path, default=ROOT / "target/clients", metavar="FOLDER", help="default: target/clients")
    options = parser.parse_args()
    packages = installed(options.packages)
    ours: list[Figures] = []
    theirs: list[Figures] = []
    for number in range(options.rounds):
        for is_ours in number % 2 == 0, number % 2 == 1:
            if is_ours:
                ours.append(measure(start_ring, options.pbcache, number % SERVERS_COUNT, packages))
            else:
                theirs.append(measure(start_valkey, options.valkey, 0, packages))
    print(HEAD)
    print_row(BULLMQ.name, ours, theirs)


if __name__ == "__main__":
    main()
