#!/usr/bin/env python3
"""Stands in for pbcache or Valkey in `cores.rs`, and writes down what it is asked.

Speaks get, set and `stats shards` of memcached's text protocol. Files in the folder $WITNESS: `starts` has a line with the arguments of
each start; `*.requests` has a line `CORE VERB KEY` for each key of one connection, with `-` as the core of the common port.
With $NAP it sleeps so many seconds before it answers a get.
"""

import argparse
import os
import socket
import sys
import tempfile
import threading
import time
from contextlib import suppress
from pathlib import Path

ITEMS: dict[bytes, bytes] = {}


def converse(connection: socket.socket, core: bytes, shards: bytes) -> None:
    connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    log, _ = tempfile.mkstemp(".requests", dir=os.environ["WITNESS"])
    with connection, connection.makefile("rb") as lines, suppress(ConnectionError):
        while line := lines.readline():
            match line.split():
                case [b"get", *keys]:
                    os.write(log, b"".join(b"%s get %s\n" % (core, key) for key in keys))
                    values = (b"VALUE %s 0 %d\r\n%s" % (key, len(ITEMS[key]) - 2, ITEMS[key]) for key in keys)
                    answer = b"".join(values) + b"END\r\n"
                    if nap := os.environ.get("NAP"):
                        time.sleep(float(nap))
                case [b"set", key, _, _, size]:
                    os.write(log, b"%s set %s\n" % (core, key))
                    ITEMS[key] = lines.read(int(size) + 2)
                    answer = b"STORED\r\n"
                case [b"stats", b"shards"]:
                    answer = shards
                case _:
                    answer = b"ERROR\r\n"
            connection.sendall(answer)
    os.close(log)


def accept(listener: socket.socket, core: bytes, shards: bytes) -> None:
    while True:
        threading.Thread(target=converse, args=(listener.accept()[0], core, shards)).start()


def main() -> None:
    parser = argparse.ArgumentParser()
    parser.add_argument("--version", action="version", version="witness 1")
    parser.add_argument("--port", "-p", type=int)
    parser.add_argument("--cores", "-t", type=int, default=1)
    parser.add_argument("--shard_ports", type=int)
    options, _ = parser.parse_known_args()
    with Path(os.environ["WITNESS"], "starts").open("a") as starts:
        print(*sys.argv[1:], file=starts)
    ports = [options.shard_ports + core if options.shard_ports else options.port for core in range(options.cores)]
    shards = b"STAT cores %d\r\nSTAT buckets 1024\r\n" % options.cores
    shards += b"".join(b"STAT %d:port %d\r\n" % pair for pair in enumerate(ports)) + b"END\r\n"
    for core, port in enumerate(ports if options.shard_ports else []):
        threading.Thread(target=accept, args=(socket.create_server(("127.0.0.1", port)), b"%d" % core, shards)).start()
    accept(socket.create_server(("127.0.0.1", options.port)), b"-", shards)


if __name__ == "__main__":
    main()
