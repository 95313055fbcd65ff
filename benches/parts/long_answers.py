#!/usr/bin/env python3
"""What do eight readers of a hash of 50 MB cost a ring of two nodes, and another client?

    benches/parts/long_answers.py PROGRAM

Tells the answers that were whole, the rise of each node's peak resident memory, and the misses and latencies of a client that reads a short
value of the same core meanwhile. Would change our mind: a wrong answer, a miss, or more than a few MB.
"""

import atexit
import socket
import subprocess
import sys
import time
from concurrent.futures import ProcessPoolExecutor
from pathlib import Path

HOSTS, PORT, FIELDS, READERS = ["127.0.0.1", "127.0.0.2"], 24310, 500_000, 8


def start(host: str) -> int:
    ring = [f"--ringnode={member}:{PORT}" for member in HOSTS]
    words = [sys.argv[1], "--cores=1", "--memory_size=1000", f"--ip={host}", f"--port={PORT}", "--admin_port=0", *ring]
    node = subprocess.Popen(words, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL)
    atexit.register(node.kill)
    assert node.stdout and node.stdout.readline()
    return node.pid


def connect(host: str) -> socket.socket:
    return socket.create_connection((host, PORT), timeout=30)


def ask(client: socket.socket, line: str) -> bytes:
    client.sendall(line.encode() + b"\r\n")
    return client.recv(4096)


def peak_mb(pid: int) -> int:
    return int(Path(f"/proc/{pid}/status").read_text().split("VmHWM:")[1].split()[0]) // 1000


def is_whole(host: str) -> bool:
    client = connect(host)
    client.sendall(b"HGETALL big\r\nQUIT\r\n")
    return sum(map(len, iter(lambda: client.recv(1 << 18), b""))) > FIELDS * 100


def main() -> None:
    pids = {host: start(host) for host in HOSTS}
    ask(connect(HOSTS[0]), "stats handoff wait 10")
    is_first = f"served_by {HOSTS[0]}".encode() in ask(connect(HOSTS[0]), "stats where big")
    owner, other = HOSTS if is_first else HOSTS[::-1]
    client = connect(owner)
    ask(client, "SET {big}short x")
    for first in range(0, FIELDS, 100):
        ask(client, "HSET big " + " ".join(f"f{field:07} {'v' * 92}" for field in range(first, first + 100)))
    before = {host: peak_mb(pid) for host, pid in pids.items()}
    for name, host in [("owner", owner), ("other node", other)]:
        with ProcessPoolExecutor(READERS) as pool:
            readers = [pool.submit(is_whole, host) for _ in range(READERS)]
            client, waits, misses, begun = connect(other), [], 0, time.monotonic()
            while not all(reader.done() for reader in readers):
                sent = time.monotonic()
                misses += ask(client, "GET {big}short") != b"$1\r\nx\r\n"
                waits.append(1000 * (time.monotonic() - sent))
        waits.sort()
        grown = [peak_mb(pids[node]) - before[node] for node in (owner, other)]
        print(f"at the {name}: {sum(reader.result() for reader in readers)} of {READERS} whole in {time.monotonic() - begun:.1f} s;",
              f"peak memory +{grown[0]} MB at the owner, +{grown[1]} MB at the other;",
              f"{misses} of {len(waits)} GETs missed, median {waits[len(waits) // 2]:.1f} ms, worst {waits[-1]:.0f} ms")
        time.sleep(2)


if __name__ == "__main__":
    main()
