#!/usr/bin/env python3
"""Where is the resident memory of a node, and how many items does it hold for it, beside memcached?

    benches/parts/footprint.py --pbcache target/release/pbcache [--memcached memcached]

KiB by /proc/PID/smaps, with one core and `-m 100`: idle, with 100,000 items, and full; keys have 16 bytes. Then the growth for each further
core and for each idle connection, without the kernel's sockets. Pages of the program and of libraries are the page cache's, and shared.

Would change our mind: fewer than 1.3, 1.45 and 1.65 times memcached's items per byte at 100, 32 and 10 B, or the larger process at 100,000.
"""

import argparse
import re
import socket
import subprocess
import time
from collections import Counter
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

PARTS = ["program", "libraries", "relocated", "io_uring", "arena", "heap, stacks"]
# Name, stores, and bytes of a value.
LOADS = [
    ("idle", 0, 0),
    ("100,000 of 100 B", 100_000, 100),
    ("full, 100 B", 1_500_000, 100),
    ("full, 32 B", 2_500_000, 32),
    ("full, 10 B", 3_000_000, 10),
]
BATCH = 1000  # stores on their way at once
CONNECTIONS = 400


class Server:
    """A running server of the memcached protocol."""

    def __init__(self, pid: int, port: int):
        self.folder, self.port = Path(f"/proc/{pid}"), port

    def connect(self) -> socket.socket:
        """A connection that has been answered once."""
        for _ in range(100):
            try:
                connection = socket.create_connection(("127.0.0.1", self.port), timeout=30)
            except ConnectionRefusedError:
                time.sleep(0.1)
                continue
            ask(connection, b"get absent\r\n")
            return connection
        raise SystemExit("the server does not listen; start it by hand to see why.")

    def fill(self, count: int, value_bytes: int) -> int:
        """Stores items, and returns how many are held."""
        store = b"set %%016d 0 0 %d noreply\r\n%s\r\n" % (value_bytes, b"v" * value_bytes)
        with self.connect() as connection:
            for first in range(0, count, BATCH):
                ask(connection, b"".join(store % key for key in range(first, first + BATCH)) + b"get %016d\r\n" % first)
            return int(ask(connection, b"stats\r\n").split(b" curr_items ")[1].split()[0])

    def account(self) -> Counter[str]:
        """Resident KiB by part."""
        parts: Counter[str] = Counter()
        program = str((self.folder / "exe").readlink())
        for mapping in re.split(r"\n(?=[0-9a-f]+-)", (self.folder / "smaps").read_text()):
            name = "".join(mapping.splitlines()[0].split(maxsplit=5)[5:])
            kib = {field: int(number) for field, number in re.findall(r"(\w+): +(\d+) kB", mapping)}
            flags = set(mapping.split("VmFlags:")[1].split())
            if name.startswith("/"):
                parts["relocated"] += kib["Anonymous"]
                parts["program" if name == program else "libraries"] += kib["Rss"] - kib["Anonymous"]
            elif "io_uring" in name:
                parts["io_uring"] += kib["Rss"]
            else:
                # Only the arena maps without a reservation and with advice about huge pages.
                parts["arena" if "nr" in flags and flags & {"hg", "nh"} else "heap, stacks"] += kib["Rss"]
        return parts

    def private_kib(self) -> int:
        parts = self.account()
        return parts.total() - parts["program"] - parts["libraries"]


def ask(connection: socket.socket, request: bytes) -> bytes:
    connection.sendall(request)
    answer = b""
    while not answer.endswith(b"END\r\n"):
        piece = connection.recv(1 << 16)
        if not piece:
            raise SystemExit("the server has closed a connection; start it by hand to see why.")
        answer += piece
    return answer


@contextmanager
def running(command: list[str], cores: int = 1) -> Iterator[Server]:
    with socket.create_server(("127.0.0.1", 0)) as probe:
        port = probe.getsockname()[1]
    options = ["-l", "127.0.0.1", "-p", str(port), "-t", str(cores), "-m", "100"]
    with subprocess.Popen(command + options, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL) as process:
        try:
            server = Server(process.pid, port)
            server.connect().close()
            time.sleep(0.5)  # Other threads start after the first one listens.
            yield server
        finally:
            process.kill()


def print_growth(name: str, command: list[str]) -> None:
    with running(command) as one, running(command, cores=9) as nine, ExitStack() as connections:
        core_kib = (nine.private_kib() - one.private_kib()) / 8
        sizes = []
        for _ in range(2):  # The first round also touches the buffers of the core.
            for _ in range(CONNECTIONS):
                connections.enter_context(one.connect())
            sizes.append(one.private_kib())
    print(f"{name}: {core_kib:.0f} KiB an idle core, {(sizes[1] - sizes[0]) * 1024 / CONNECTIONS:.0f} B an idle connection")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--pbcache", required=True)
    parser.add_argument("--memcached")
    arguments = parser.parse_args()
    commands = {"pbcache": [arguments.pbcache, "--admin_port", "0"]}
    if arguments.memcached:
        commands["memcached"] = [arguments.memcached, "-u", "nobody"]
    print(f"{'KiB':28}" + "".join(f"{column:>13}" for column in [*PARTS, "all", "items"]))
    for load, count, value_bytes in LOADS:
        densities = []
        for name, command in commands.items():
            with running(command) as server:
                items, parts = server.fill(count, value_bytes), server.account()
            figures = [*(parts[part] for part in PARTS), parts.total(), items]
            print(f"{load:18}{name:10}" + "".join(f"{figure:13,}" for figure in figures), flush=True)
            densities.append(items / parts.total())
        if count and arguments.memcached:
            print(f"{'':18}{densities[0] / densities[1]:.3f} times memcached's items per byte")
    for name, command in commands.items():
        print_growth(name, command)


if __name__ == "__main__":
    main()
