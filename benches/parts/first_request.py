#!/usr/bin/env python3
"""Does an idle node answer its first request as soon as an idle redis-server does?

A client stays silent for half a second, so that all cores sleep without their tick. Then it sends a GET, or an MSET whose keys lie
on all cores. The servers take turns.

Unit: microseconds from the request to its reply. Prints a Markdown table, in about 40 seconds.
Would change our mind: a median above 2 ms.
"""

import argparse
import socket
import statistics
import sys
import time
from typing import NamedTuple

from other_clients import Layout, program_path, serve

SILENCE_S = 0.5


class Request(NamedTuple):
    name: str
    words: list[str]
    reply: bytes


REQUESTS = [
    Request("GET", ["GET", "absent"], b"$-1\r\n"),
    Request("MSET of 32 keys", ["MSET", *(word for number in range(32) for word in (f"key:{number}", "value"))], b"+OK\r\n"),
]


def latency_us(connection: socket.socket, request: Request) -> float:
    encoded = f"*{len(request.words)}\r\n" + "".join(f"${len(word)}\r\n{word}\r\n" for word in request.words)
    time.sleep(SILENCE_S)
    start = time.perf_counter()
    connection.sendall(encoded.encode())
    reply = connection.recv(4096)
    elapsed_s = time.perf_counter() - start
    if reply != request.reply:
        sys.exit(f"{request.name} was answered with {reply!r}")
    return elapsed_s * 1e6


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("pbcache", type=program_path)
    parser.add_argument("redis", type=program_path)
    parser.add_argument("--rounds", type=int, choices=range(1, 100), default=21, metavar="COUNT", help="default: 21")
    parser.add_argument("--cores", type=int, choices=range(1, 129), default=4, metavar="COUNT", help="of pbcache; default: 4")
    options = parser.parse_args()
    layout = Layout.of(options.cores)
    arguments = f"--ip 127.0.0.1 --cores {options.cores} --admin_port 0 --disable_tuning_hint".split()
    with (
        serve(layout, "pbcache", options.pbcache, *arguments) as ours,
        serve(layout, "Redis", options.redis, "--bind", "127.0.0.1", "--save", "") as theirs,
        socket.create_connection(("127.0.0.1", ours.port), timeout=10) as to_ours,
        socket.create_connection(("127.0.0.1", theirs.port), timeout=10) as to_theirs,
    ):
        print("| first request: median (least–greatest) | pbcache | Redis |\n|---|---|---|")
        for request in REQUESTS:
            rounds = [[latency_us(connection, request) for connection in (to_ours, to_theirs)] for _ in range(options.rounds)]
            cells = [f"{statistics.median(times):,.0f} µs ({min(times):,.0f}–{max(times):,.0f})" for times in zip(*rounds)]
            print(f"| {request.name} | {' | '.join(cells)} |", flush=True)


if __name__ == "__main__":
    main()
