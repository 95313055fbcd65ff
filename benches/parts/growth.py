#!/usr/bin/env python3
"""Does a command get dearer with the size of its key or of its database, where Redis's does not?

Both servers have a log. Each holds one key of every type with `--size` elements, beside ten times as many other keys; then the same
at ten times the size. One client repeats each case, one request at a time. A case undoes its own writes.

Unit: the server's CPU time at the large size over that at the small one. Prints the cases that grow by over half with pbcache
alone, and the commands on keys that have no case. Takes about two minutes. Would change our mind: any such case.
"""

import argparse
import socket
import sys
import tempfile
import time
from collections.abc import Callable
from typing import NamedTuple

from other_clients import Layout, Server, program_path, serve

# The keys: `s` string, `p` HyperLogLog, `h` hash, `x` hash whose fields expire, `l` list, `e` set, `z` sorted set, `w` one with equal
# scores, `g` places, `t` stream with pending entries in the group `g`. Keys with `2` are short. `M` is an element from the middle,
# and `DUMPED` the dump of a short string.
CASES = """
APPEND s x | BITCOUNT s 0 9 | BITFIELD s INCRBY u8 80 1 | BITFIELD_RO s GET u8 80 | BITPOS s 1 | BITOP AND o s2 s2 | GETBIT s 9
SETBIT s 9 1 | GETRANGE s 0 9 | SUBSTR s 0 9 | SETRANGE s 9 abc | STRLEN s | GET s | GETEX s EX 9000 | DIGEST s | LCS s2 s2
SET o v | SET s v NX | SETNX s v | MSETNX s v o v | MSETEX 1 s v NX | SETEX o 900 v | PSETEX o 900000 v | GETSET o v
SET o v; GETDEL o | SET o v; DELEX o IFEQ v | SET o v; DELIFEQ o v | MSET o v o2 v | MGET o o2
INCR n | DECR n | INCRBY n 2 | DECRBY n 2 | INCREX n | INCRBYFLOAT f 0.5
PFADD p a | PFCOUNT p | PFCOUNT p p2 | PFMERGE p p2
EXISTS ? | TOUCH ? | TYPE ? | TTL ? | PTTL ? | EXPIRETIME ? | PEXPIRETIME ? | OBJECT ENCODING ? | MEMORY USAGE ?
EXPIRE ? 9000; PERSIST ? | PEXPIRE ? 9000000 | EXPIREAT ? 4000000000 | PEXPIREAT ? 4000000000001
RENAME ? r; RENAME r ? | RENAMENX ? r; RENAMENX r ? | MOVE ? 1; SELECT 1; MOVE ? 0; SELECT 0 | WATCH ?; UNWATCH | COPY ? s2
SET o v; DEL o | SET o v; UNLINK o | DUMP s2 | SORT l2 ALPHA | SORT_RO l2 ALPHA
DBSIZE | RANDOMKEY | SCAN 0 | INFO keyspace | SWAPDB 0 2; SWAPDB 0 2 | SELECT 3; SET o v; FLUSHDB; SELECT 0
SELECT 3; SET o v; KEYS *; RANDOMKEY; SCAN 0; DBSIZE; SELECT 0
HSET h M v | HMSET h M v | HSETNX h M v | HGET h M | HMGET h M a | HEXISTS h M | HSTRLEN h M | HLEN h | HSET h a v; HDEL h a
HINCRBY h n 1 | HINCRBYFLOAT h f 0.5 | HRANDFIELD h | HRANDFIELD h 3 | HRANDFIELD h -3 | HSCAN h 0 | HGETALL h | HKEYS h | HVALS h
HSET h a v; HGETDEL h FIELDS 1 a | HEXPIRE h 9000 FIELDS 1 M; HPERSIST h FIELDS 1 M
HGET x M | HLEN x | HSET x a v; HDEL x a | HRANDFIELD x | HSCAN x 0 | HGETEX x EX 9000 FIELDS 1 M | HSETEX x EX 9000 FIELDS 1 M v
HEXPIRE x 9000 FIELDS 1 M | HPEXPIRE x 9000000 FIELDS 1 M | HEXPIREAT x 4000000000 FIELDS 1 M | HPEXPIREAT x 4000000000000 FIELDS 1 M
HTTL x FIELDS 1 M | HPTTL x FIELDS 1 M | HEXPIRETIME x FIELDS 1 M | HPEXPIRETIME x FIELDS 1 M
LPUSH l a; LPOP l | RPUSH l a; RPOP l | LPUSHX l a; BLPOP l 1 | RPUSHX l a; BRPOP l 1 | LLEN l | LINDEX l 1 | LINDEX l -2 | LSET l 1 e1
LRANGE l 0 9 | LRANGE l -9 -1 | LPUSH l a; LTRIM l 1 -1 | LPOS l e3 | LINSERT l BEFORE e3 a; LREM l 1 a | RPUSH l a; LREM l -1 a
LPUSH l a; LMPOP 1 l LEFT | LPUSH l a; BLMPOP 1 1 l LEFT | RPOPLPUSH l l2; LMOVE l2 l LEFT RIGHT
BRPOPLPUSH l l2 1; BLMOVE l2 l LEFT RIGHT 1
SADD e a; SREM e a | SCARD e | SISMEMBER e M | SMISMEMBER e M a | SRANDMEMBER e | SRANDMEMBER e 3 | SSCAN e 0 | SMEMBERS e | SPOP e
SMOVE e e2 M; SMOVE e2 e M | SINTER e e2 | SINTERCARD 2 e e2 | SINTERCARD 1 e LIMIT 3 | SINTERSTORE o e e2 | SDIFF e2 e
SDIFFSTORE o e2 e | SUNION e2 e2 | SUNIONSTORE o e2 e2
ZADD z 5.5 a; ZREM z a | ZINCRBY z 0 M | ZSCORE z M | ZMSCORE z M a | ZCARD z | ZCOUNT z 9 +inf | ZRANK z M | ZREVRANK z M
ZRANGE z 0 9 | ZREVRANGE z 0 9 | ZRANGEBYSCORE z 9 +inf LIMIT 0 3 | ZREVRANGEBYSCORE z +inf 9 LIMIT 0 3 | ZRANGESTORE o z 0 3
ZRANGEBYLEX w [M + LIMIT 0 3 | ZREVRANGEBYLEX w [M - LIMIT 0 3 | ZLEXCOUNT w [M + | ZRANK w M | ZADD w 0 a; ZREMRANGEBYLEX w [a [a
ZADD z -1 a; ZPOPMIN z | ZADD z 1e9 a; ZPOPMAX z | ZADD z -1 a; BZPOPMIN z 1 | ZADD z 1e9 a; BZPOPMAX z 1
ZADD z -1 a; ZMPOP 1 z MIN | ZADD z -1 a; BZMPOP 1 1 z MIN | ZADD z -1 a; ZREMRANGEBYRANK z 0 0 | ZADD z -1 a; ZREMRANGEBYSCORE z -1 -1
ZRANDMEMBER z | ZRANDMEMBER z 3 | ZSCAN z 0 | ZINTER 2 z z2 | ZINTERCARD 2 z z2 | ZINTERCARD 1 z LIMIT 3 | ZINTERSTORE o 2 z z2
ZDIFF 2 z2 z | ZDIFFSTORE o 2 z2 z | ZUNION 2 z2 z2 | ZUNIONSTORE o 2 z2 z2
GEOADD g 1 1 a; ZREM g a | GEODIST g e1 M | GEOHASH g M | GEOPOS g M | GEORADIUS g 9 9 1 m | GEORADIUS_RO g 9 9 1 m
GEORADIUSBYMEMBER g M 1 m | GEORADIUSBYMEMBER_RO g M 1 m | GEOSEARCH g FROMMEMBER M BYRADIUS 1 m
GEOSEARCHSTORE o g FROMMEMBER M BYRADIUS 1 m
XLEN t | XRANGE t 500 + COUNT 3 | XREVRANGE t + - COUNT 3 | XREAD COUNT 3 STREAMS t 500 | XINFO STREAM t | XINFO GROUPS t
XINFO CONSUMERS t g | XPENDING t g | XPENDING t g - + 3 | XPENDING t g - + 3 idle | XCLAIM t g c 0 500 | XAUTOCLAIM t g c 0 500 COUNT 3
XREADGROUP GROUP g c COUNT 3 STREAMS t 0 | XREADGROUP GROUP g idle COUNT 3 STREAMS t 0 | XGROUP CREATE t new 0; XGROUP DESTROY t new
XGROUP CREATECONSUMER t g new; XGROUP DELCONSUMER t g new | XCLAIM t g c 0 400 FORCE; XACK t g 400 | XNACK t g SILENT IDS 1 300
XDEL t 200 | XDELEX t IDS 1 201 | XACKDEL t g IDS 1 202 | XTRIM t MINID 1 | XSETID t 9000000 | XADD t * f v
XADD t * f v; XREADGROUP GROUP g c COUNT 1 STREAMS t > | XCFGSET t IDMP-MAXSIZE 9 | XIDMPRECORD t producer message 600
RESTORE o 0 DUMPED REPLACE | SET {r}a v; RECORD DEL r | CONFLICT GET h | FUNCTION FLUSH | LOLWUT
EVAL return(redis.call('hlen',KEYS[1])) 1 h | EVAL_RO return(redis.call('llen',KEYS[1])+redis.call('hlen',KEYS[2])) 2 l h
EVAL return(redis.call('hset','h','a',1)+redis.call('sadd','e','a')) 0 | WATCH h; MULTI; HSET h a v; SADD e a; EXEC
"""
ANY_KEYS = "s h x l e z t".split()
CASE_S = 0.08
GROWTH_MAX = 1.5


class Connection:
    def __init__(self, server: Server) -> None:
        self.socket = socket.create_connection(("127.0.0.1", server.port))
        self.replies = self.socket.makefile("rb")
        self.dump = b""

    def ask(self, commands: list[str]) -> list[bytes]:
        """Returns the lines of all replies, without those of lengths."""
        words = [[self.dump if word == b"DUMPED" else word for word in command.encode().split()] for command in commands]
        self.socket.sendall(b"".join(b"*%d\r\n" % len(each) + b"".join(b"$%d\r\n%s\r\n" % (len(w), w) for w in each) for each in words))
        lines, left = [], len(commands)
        while left > 0:
            line, left = self.replies.readline(), left - 1
            if line.startswith(b"*"):
                left += max(int(line[1:]), 0)
            elif line.startswith(b"$") and line != b"$-1\r\n":
                lines.append(b"$" + self.replies.read(int(line[1:]) + 2)[:-2])
            else:
                lines.append(line.rstrip())
        return lines


class Costs(NamedTuple):
    small_ns: float
    large_ns: float

    def growth(self) -> float:
        return self.large_ns / self.small_ns

    def text(self) -> str:
        return f"{self.small_ns / 1000:,.0f} µs, then {self.large_ns / 1000:,.0f} µs"


def cases() -> list[str]:
    patterns = [case.strip() for line in CASES.strip().splitlines() for case in line.split("|")]
    return [pattern.replace("?", key) for pattern in patterns for key in (ANY_KEYS if "?" in pattern else ["?"])]


def fill(connection: Connection, size: int) -> None:
    writes: list[Callable[[int], str]] = [
        lambda n: f"MSET {' '.join(f'other:{n}:{more} v' for more in range(10))}",
        lambda n: f"APPEND s {n:08}",
        lambda n: f"PFADD p e{n}",
        lambda n: f"HSET h e{n} v",
        lambda n: f"HSETEX x EX 9000 FIELDS 1 e{n} v",
        lambda n: f"RPUSH l e{n}",
        lambda n: f"SADD e e{n}",
        lambda n: f"ZADD z {n} e{n}",
        lambda n: f"ZADD w 0 e{n}",
        lambda n: f"GEOADD g {n % 317 / 10} {n // 317 / 10} e{n}",
        lambda n: f"XADD t {n + 1} f v",
    ]
    for first in range(0, size, 500):
        connection.ask([write(n) for n in range(first, min(first + 500, size)) for write in writes])
    connection.ask(["XGROUP CREATE t g 0", *["XREADGROUP GROUP g c COUNT 1000 STREAMS t >"] * (size // 1000)])
    connection.ask(["XGROUP CREATECONSUMER t g idle", "SET s2 abc", "PFADD p2 a", "RPUSH l2 a b", "SADD e2 e1 e2", "ZADD z2 1 e1 2 e2"])
    connection.dump = connection.ask(["DUMP s2"])[0][1:]


def cost_ns(server: Server, connection: Connection, commands: list[str]) -> float | None:
    """`None` if the server refuses a command."""
    if any(line.startswith(b"-") for line in connection.ask(["DEL o", *commands])):
        return None
    count, before_ns, end = 0, server.cpu_ns(), time.monotonic() + CASE_S
    # A few hundred pops leave a key nearly as large as it was.
    while count < 3 or (count < 300 and time.monotonic() < end):
        for command in commands:
            connection.ask([command])
        count += 1
    # A thread that has ended takes its time out of the sum.
    return max(server.cpu_ns() - before_ns, 0) / count


def measure(command: list[str], size: int, chosen: list[str]) -> dict[str, float | None]:
    with tempfile.TemporaryDirectory() as folder, serve(Layout.of(4), command[0], *(word.format(folder) for word in command)) as server:
        connection = Connection(server)
        fill(connection, size)
        time.sleep(3)
        middle = f"e{size // 2}"
        commands_of = {case: [f"{each} ".replace(" M ", f" {middle} ").replace("[M", f"[{middle}") for each in case.split(";")] for case in chosen}
        # The lesser of two passes leaves out the work that an earlier case has left for the log.
        passes = [{case: cost_ns(server, connection, commands_of[case]) for case in chosen} for _ in range(2)]
        return {case: min(filter(None, (costs[case] for costs in passes)), default=None) for case in chosen}


def uncovered(command: list[str]) -> list[str]:
    with tempfile.TemporaryDirectory() as folder, serve(Layout.of(4), command[0], *(word.format(folder) for word in command)) as server:
        lines = Connection(server).ask(["ACL CAT read", "ACL CAT write"])
    named = {each.split()[0].lower() for case in cases() for each in case.split(";")}
    return sorted({line[1:].decode().split("|")[0] for line in lines} - named)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("pbcache", type=program_path)
    parser.add_argument("redis", type=program_path)
    parser.add_argument("--size", type=int, default=10_000, metavar="COUNT", help="of the small keys, at least 1000; default: 10000")
    parser.add_argument("--only", default="", metavar="TEXT", help="the cases that contain this; default: all")
    options = parser.parse_args()
    chosen = [case for case in cases() if options.only in case]
    if not chosen or options.size < 1000:
        parser.error("--only must be a part of a case, and --size at least 1000")
    ours = [options.pbcache, *"-l 127.0.0.1 -t 4 -m 2048 -I 16m --admin_port 0 --disable_tuning_hint --data_dir {} --durability everysec".split()]
    theirs = [options.redis, *"--bind 127.0.0.1 --appendonly yes --dir {} --save".split(), ""]
    own_small, own_large, other_small, other_large = (
        measure(command, size, chosen) for command in (ours, theirs) for size in (options.size, 10 * options.size)
    )
    print("| case | pbcache | Redis |\n|---|---|---|")
    for case in chosen:
        small, large = own_small[case], own_large[case]
        if small is None or large is None:
            sys.exit(f"pbcache refuses `{case}`")
        own, other = Costs(small, large), Costs(other_small[case] or 1, other_large[case] or 1)
        if own.growth() > GROWTH_MAX >= other.growth():
            print(f"| `{case}` | {own.text()} | {other.text() if other_small[case] else 'lacks it'} |")
    print(f"\n{len(chosen)} cases. No case has {', '.join(uncovered(ours))}.")


if __name__ == "__main__":
    main()
