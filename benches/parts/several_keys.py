#!/usr/bin/env python3
"""What do commands on the keys of several cores cost beside redis-server?

valkey-benchmark 9 sends MSET and MGET of 10 keys, and transactions of 5 writes. The keys are drawn from 100,000, and values have 100 bytes.
The two servers take turns, on CPUs as in `other_clients.py`.

Unit: the server's CPU time per command or transaction. Prints a Markdown table, in about two minutes.
Would change our mind about the one order of all cores: a row in which Redis is cheaper.
"""

import argparse
from functools import partial

from other_clients import KEYS, Client, Layout, Server, load_for_a_round, print_row, program_path, serve

KEY = "key:__rand_int__"
PAIR = f"{KEY} {'v' * 100}"
LOADS = {
    "MSET of 10 keys": "MSET" + f" {PAIR}" * 10,
    "MGET of 10 keys": "MGET" + f" {KEY}" * 10,
    "MULTI of 5 SETs": "MULTI ;" + f" SET {PAIR} ;" * 5 + " EXEC",
    "MULTI of 5 other writes": f"MULTI ; INCR n{KEY} ; HSET h{KEY} f 1 ; SADD s{KEY} m ; ZADD z{KEY} 1 m ; SETEX e{KEY} 999 v ; EXEC",
}


def send(client: Client, commands: str, depth: int, count: int, server: Server) -> int:
    # valkey-benchmark counts each command of a sequence.
    requests_count = count * len(commands.split(";"))
    client.run(f"-h 127.0.0.1 -p {server.port} -c {client.layout.connections} -r {KEYS} -P {depth} -n {requests_count} -q -- {commands}")
    return count


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("pbcache", type=program_path)
    parser.add_argument("redis", type=program_path)
    parser.add_argument("--valkey_benchmark", type=program_path, default="valkey-benchmark", metavar="PROGRAM")
    parser.add_argument("--rounds", type=int, choices=range(1, 100), default=5, metavar="COUNT", help="default: 5")
    parser.add_argument("--cores", type=int, choices=range(1, 129), default=2, metavar="COUNT", help="of pbcache; default: 2")
    options = parser.parse_args()
    layout = Layout.of(options.cores)
    client = Client(options.valkey_benchmark, layout)
    node = [options.pbcache, *f"-l 127.0.0.1 -t {options.cores} -m 1024 --admin_port 0 --disable_tuning_hint".split()]
    redis = [options.redis, "--bind", "127.0.0.1", "--save", ""]

    print("| load | pbcache | peer | peer ÷ pbcache (least–greatest) |\n|---|---|---|---|")
    with serve(layout, "pbcache", *node) as pbcache, serve(layout, "Redis", *redis) as peer:
        for name, commands in LOADS.items():
            for depth in 16, 1:
                timed = load_for_a_round(partial(send, client, commands, depth), 4 * depth * layout.connections, pbcache, peer)
                print_row(f"{name}, {depth} in flight", timed, pbcache, peer, options.rounds)


if __name__ == "__main__":
    main()
