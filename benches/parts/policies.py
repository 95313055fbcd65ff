#!/usr/bin/env python3
"""Does each eviction policy miss as rarely as the server that it replaces?

    benches/parts/policies.py target/release/pbcache memcached valkey-server

The default policy stands beside memcached, and the others beside Valkey with the same policy. The limits of the peer and of the node
with one core are chosen so that their full processes are as large as pbcache's with eight cores. All servers of a workload get the
same requests in turn, which takes long enough for Valkey's clock of uses, in seconds. Values have 1,000 bytes.

Unit: misses per read, after the memory was written once. Prints a Markdown table, in about three minutes.
Would change our mind: more than 1.05 times the peer's misses.
"""

import argparse
import random
import socket
import sys
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from functools import partial
from pathlib import Path
from typing import NamedTuple

from other_clients import CPUS, Layout, Server, program_path, serve

MEMORY_MB = 64
VALUE = b"v" * 1000
# About as many items as fit.
FITS = (MEMORY_MB << 20) // 1100
BATCH = 200
HOUR_S = 3600
POLICIES = ["default", "allkeys-lru", "volatile-lru", "volatile-ttl"]


class Step(NamedTuple):
    """Writes, and then reads."""

    writes: list[int]
    reads: list[int]
    stores_misses: bool = False
    renews: bool = False


class Workload(NamedTuple):
    name: str
    step: Callable[[random.Random, int], Step]
    steps_count: int
    life_s: Callable[[int], int] = lambda _: HOUR_S
    tag: bytes = b""


def batch(first: int) -> list[int]:
    return list(range(first, first + BATCH))


def zipf(rng: random.Random) -> list[int]:
    return [int((10.0 * FITS) ** rng.random()) for _ in range(BATCH)]


def read_later(_: random.Random, number: int) -> Step:
    return Step(batch(number * BATCH), [key for key in batch(number * BATCH - FITS // 4) if key >= 0 and key % 10 == 0])


def sessions(rng: random.Random, number: int) -> Step:
    ages = (int(rng.expovariate(4 / FITS)) for _ in range(BATCH))
    return Step(batch(number * BATCH), [number * BATCH - age for age in ages if age <= number * BATCH], renews=True)


def window(rng: random.Random, number: int) -> Step:
    return Step([], [number * BATCH // 3 + rng.randrange(FITS * 3 // 4) for _ in range(BATCH)], stores_misses=True)


def scans(rng: random.Random, number: int) -> Step:
    is_scanning = number * BATCH % (2 * FITS) > 3 * FITS // 2
    return Step([], batch(10 * FITS + number * BATCH) if is_scanning else zipf(rng), stores_misses=True)


def look_aside(rng: random.Random, _: int) -> Step:
    return Step([], zipf(rng), stores_misses=True)


LAP = FITS // BATCH
WORKLOADS = [
    Workload("written once, a tenth read later", read_later, 4 * LAP),
    Workload("sessions with sliding expiry", sessions, 4 * LAP),
    Workload("a moving window", window, 8 * LAP),
    Workload("zipf with scans", scans, 8 * LAP),
    Workload("zipf with mixed lives", look_aside, 12 * LAP, life_s=lambda key: (2, 60, HOUR_S)[key % 3]),
    Workload("zipf on one hash tag", look_aside, 12 * LAP, tag=b"{tag}"),
]


class Cache:
    """A client of one server, with its counts."""

    def __init__(self, server: Server, workload: Workload, speaks_redis: bool):
        self.server, self.workload, self.speaks_redis = server, workload, speaks_redis
        self.socket = socket.create_connection(("127.0.0.1", server.port), timeout=30)
        self.replies = self.socket.makefile("rb")
        self.written_count = self.reads_count = self.misses_count = 0

    def run(self, step: Step) -> None:
        self.write(step.writes)
        missed = self.read(step.reads, step.renews)
        if self.written_count > FITS:
            self.reads_count += len(step.reads)
            self.misses_count += len(missed)
        self.write(missed if step.stores_misses else [])

    def write(self, keys: list[int]) -> None:
        tag, life_s = self.workload.tag, self.workload.life_s
        form = b"SETEX %s%d %d " if self.speaks_redis else b"set %%s%%d 0 %%d %d\r\n" % len(VALUE)
        self.socket.sendall(b"".join(form % (tag, key, life_s(key)) + VALUE + b"\r\n" for key in keys))
        for _ in keys:
            if (reply := self.replies.readline()) not in (b"+OK\r\n", b"STORED\r\n"):
                sys.exit(f"{self.server.name} has refused a write: {reply!r}")
        self.written_count += len(keys)

    def read(self, keys: list[int], renews: bool) -> list[int]:
        """Returns the keys that are missing."""
        plain, renewing = (b"GET %s%d", b"GETEX %s%d EX 3600") if self.speaks_redis else (b"mg %s%d v", b"mg %s%d v T3600")
        self.socket.sendall(b"".join((renewing if renews else plain) % (self.workload.tag, key) + b"\r\n" for key in keys))
        return [key for key in keys if self.is_miss()]

    def is_miss(self) -> bool:
        if self.replies.readline() in (b"$-1\r\n", b"EN\r\n"):
            return True
        if self.replies.readline() != VALUE + b"\r\n":
            sys.exit(f"{self.server.name} has sent a wrong value")
        return False

    def resident_mb(self) -> float:
        return int(Path(f"/proc/{self.server.pid}/statm").read_text().split()[1]) / 256


class Programs(NamedTuple):
    pbcache: str
    memcached: str
    valkey: str

    def own(self, policy: str, cores: int, limit_mb: int) -> list[str]:
        chosen = [] if policy == "default" else ["--redis_config", f"maxmemory-policy={policy}"]
        return [self.pbcache, "-t", str(cores), "-m", str(limit_mb), "-l", "127.0.0.1", "--admin_port", "0", "--disable_tuning_hint", *chosen]

    def peer(self, policy: str, limit_mb: int) -> list[str]:
        if policy == "default":
            return [self.memcached, "-t", "1", "-m", str(limit_mb), "-l", "127.0.0.1", "-U", "0", "-u", "nobody"]
        return [self.valkey, "--bind", "127.0.0.1", "--save", "", "--maxmemory", f"{limit_mb}mb", "--maxmemory-policy", policy]


def start(stack: ExitStack, command: list[str], workload: Workload, policy: str) -> Cache:
    server = stack.enter_context(serve(Layout(CPUS, CPUS, 1, 1), Path(command[0]).name, *command))
    return Cache(server, workload, policy != "default")


def full_mb(command: list[str], policy: str) -> float:
    with ExitStack() as stack:
        cache = start(stack, command, WORKLOADS[0], policy)
        for number in range(2 * LAP):
            cache.write(batch(number * BATCH))
        return cache.resident_mb()


def limit_mb_for(wanted_mb: float, command: Callable[[int], list[str]], policy: str) -> int:
    """The limit at which a server's full process has the wanted size. The second step corrects for overhead that grows with the limit."""
    limit_mb = MEMORY_MB
    for _ in range(2):
        limit_mb += round(wanted_mb - full_mb(command(limit_mb), policy))
    return limit_mb


class Limits(NamedTuple):
    """In MB."""

    one_core: int
    peer: int


def limits_of(programs: Programs, policy: str) -> Limits:
    wanted_mb = full_mb(programs.own(policy, 8, MEMORY_MB), policy)
    return Limits(
        one_core=limit_mb_for(wanted_mb, partial(programs.own, policy, 1), policy),
        peer=limit_mb_for(wanted_mb, partial(programs.peer, policy), policy),
    )


def commands_of(programs: Programs, policy: str, limits: Limits) -> list[list[str]]:
    return [programs.own(policy, 1, limits.one_core), programs.own(policy, 8, MEMORY_MB), programs.peer(policy, limits.peer)]


def measure(programs: Programs, workload: Workload, limits: dict[str, Limits]) -> Iterator[str]:
    """The cells of a workload's row."""
    with ExitStack() as stack:
        groups = [[start(stack, command, workload, policy) for command in commands_of(programs, policy, limits[policy])] for policy in POLICIES]
        rng = random.Random(1)
        for number in range(workload.steps_count):
            step = workload.step(rng, number)
            for cache in (cache for group in groups for cache in group):
                cache.run(step)
        for one, eight, peer in ([cache.misses_count / max(cache.reads_count, 1) for cache in group] for group in groups):
            yield f"{one:.3f} / {eight:.3f}; {peer:.3f}"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    for name in Programs._fields:
        parser.add_argument(name, type=program_path)
    programs = Programs(**vars(parser.parse_args()))
    limits = {policy: limits_of(programs, policy) for policy in POLICIES}
    print(f"Misses of pbcache with 1 / 8 cores, and then of its peer. Eight cores have {MEMORY_MB} MB, and the others: {limits}\n")
    print(f"| workload | {' | '.join(POLICIES)} |\n|---{'|---' * len(POLICIES)}|")
    for workload in WORKLOADS:
        print(f"| {workload.name} | {' | '.join(measure(programs, workload, limits))} |", flush=True)


if __name__ == "__main__":
    main()
