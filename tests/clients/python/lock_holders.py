"""Holders of redis-py's Lock, until they are killed. `locks.py` starts them and explains their lines.

    lock_holders.py LEASE_MS PORT ...

Most tenures are short. Some outlast an election, some are extended beyond their first lease, and some are never released.
"""

import os
import random
import sys
import threading
import time

import redis
from redis.backoff import NoBackoff
from redis.retry import Retry

LEASE_S = int(sys.argv[1]) / 1000
LEASE_NS = int(sys.argv[1]) * 1_000_000
CLIENTS = [redis.Redis("127.0.0.1", int(port), db=2, socket_timeout=2, retry=Retry(NoBackoff(), 1)) for port in sys.argv[2:]]
HOLDERS_COUNT, LOCKS_COUNT = 6, 4


def say(*words):
    os.write(1, (" ".join(map(str, words)) + "\n").encode())


def hold_once():
    name, plan = f"redis-py:{random.randrange(LOCKS_COUNT)}", random.random()
    lock, lease_end = random.choice(CLIENTS).lock(name, timeout=LEASE_S, sleep=0.05, blocking_timeout=0.2), time.monotonic_ns() + LEASE_NS
    if not lock.acquire():
        return
    since = time.monotonic_ns()
    if plan < 0.02:
        say("held", name, since, lease_end, lease_end)
        return
    try:
        time.sleep(LEASE_S / 2 if plan < 0.15 else 0.02)
        if plan < 0.05:
            asked = time.monotonic_ns()
            if lock.reacquire() and time.monotonic_ns() < lease_end:
                lease_end = asked + LEASE_NS
                say("extended")
                time.sleep(LEASE_S * 0.75)
    finally:
        say("held", name, since, time.monotonic_ns(), lease_end)
    lock.release()
    say("released")


def hold():
    while True:
        try:
            hold_once()
        except redis.RedisError as error:
            say("error", f"{type(error).__name__}: {error}")
        time.sleep(random.uniform(0.01, 0.1))


if __name__ == "__main__":
    for _ in range(HOLDERS_COUNT):
        threading.Thread(target=hold).start()
