"""Caches and locks in Python: redis-py, aiocache, cashews, dogpile.cache, walrus and pottery.

Every lock is taken for an hour: one that is not released stops its case.
"""

import asyncio
import time

import aiocache
import aiocache.lock
import cashews
import dogpile.cache
import pottery
import redis
import walrus
from application import APP_PORT, HOUR_S, PATIENCE_S, URLS, WORKER_PORT, async_case, at_once
from cases import case, run, same

CLIENTS = client, _ = [redis.Redis.from_url(url) for url in URLS]
PORTS = [APP_PORT, WORKER_PORT]


def step(name):
    """Counts by reading and writing, which loses counts without a lock."""
    count = int(client.get(name) or 0)
    time.sleep(0.002)
    client.set(name, count + 1)


def counts_under(name, lock):
    """Threads count under `lock(0)` and `lock(1)`."""

    def locked(number):
        with lock(number % 2):
            step(name)

    at_once(locked, 8)
    same(client.get(name), b"8")


async def tasks_count_under(name, lock):
    async def locked(number):
        async with lock(number % 2):
            await asyncio.to_thread(step, name)

    await asyncio.gather(*map(locked, range(8)))
    same(client.get(name), b"8")


@case
def the_lock_of_redis_py_lets_one_in():
    counts_under("py:count", lambda side: CLIENTS[side].lock("py:lock", HOUR_S, sleep=0.01, blocking_timeout=PATIENCE_S))


@case
def the_lock_of_redis_py_is_extended_by_its_owner_alone():
    lock = client.lock("py:extended", HOUR_S)
    same((lock.acquire(), lock.extend(2 * HOUR_S), client.ttl("py:extended") > 2 * HOUR_S), (True, True, True))
    client.set("py:extended", "another owner")
    try:
        lock.release()
    except redis.exceptions.LockNotOwnedError:
        return same(client.get("py:extended"), b"another owner")
    raise AssertionError("the lock of another was released")


def aiocaches(namespace):
    return [aiocache.RedisCache(port=port, namespace=namespace) for port in PORTS]


@async_case
async def aiocache_keeps_values():
    one, two = aiocaches("aio")
    await one.multi_set([("a", [1]), ("b", {"c": 2})], ttl=HOUR_S)
    same((await two.multi_get(["a", "b", "z"]), await two.increment("n", 5)), ([[1], {"c": 2}, None], 5))
    await two.clear("aio")
    same(await one.get("a"), None)


@async_case
async def aiocache_locks():
    one, two = aiocaches("aiolock")
    async with aiocache.lock.RedLock(one, "key", HOUR_S):
        same(await two.exists("key-lock"), True)
    same(await two.exists("key-lock"), False)
    await one.set("key", 1)
    async with aiocache.lock.OptimisticLock(one, "key") as lock:
        await lock.cas(2)
    try:
        async with aiocache.lock.OptimisticLock(one, "key") as lock:
            await two.set("key", 3)
            await lock.cas(4)
    except aiocache.lock.OptimisticLockError:
        return same(await one.get("key"), 3)
    raise AssertionError("a changed value was replaced")


def cashews_caches():
    caches = [cashews.Cache(), cashews.Cache()]
    for cache, url in zip(caches, URLS):
        cache.setup(url, socket_timeout=PATIENCE_S, wait_for_connection_timeout=PATIENCE_S)
    return caches


@async_case
async def cashews_forgets_by_tags():
    one, two = cashews_caches()
    await one.set("cashews:a", [1], expire=HOUR_S, tags=["red"])
    await one.set("cashews:b", [2], expire=HOUR_S, tags=["blue"])
    same(await two.get("cashews:a"), [1])
    await two.delete_tags("red")
    same(await one.get_many("cashews:a", "cashews:b"), (None, [2]))


@async_case
async def cashews_locks():
    caches = cashews_caches()
    await tasks_count_under("cashews:count", lambda side: caches[side].lock("cashews:lock", HOUR_S, check_interval=0.01))


@async_case
async def cashews_limits():
    async def admitted():
        return True

    for kind in ("rate_limit", "slice_rate_limit"):
        limited = [getattr(cache, kind)(3, HOUR_S, key=kind, action=lambda: False)(admitted) for cache in cashews_caches()]
        same([await limited[number % 2]() for number in range(5)], [True, True, True, False, False])


def regions():
    arguments = {"distributed_lock": True, "thread_local_lock": False, "lock_timeout": HOUR_S, "lock_sleep": 0.01}
    return [dogpile.cache.make_region().configure("dogpile.cache.redis", arguments={"url": url, **arguments}) for url in URLS]


@case
def dogpile_keeps_values():
    one, two = regions()
    one.set_multi({"dogpile:a": [1], "dogpile:b": [2]})
    two.delete("dogpile:b")
    same(two.get_multi(["dogpile:a", "dogpile:b"]), [[1], dogpile.cache.api.NO_VALUE])


@case
def dogpile_computes_a_value_once():
    both = regions()

    def compute():
        time.sleep(0.05)
        return client.incr("dogpile:computed")

    same(at_once(lambda number: both[number % 2].get_or_create("dogpile:page", compute), 8), [1] * 8)
    same(client.exists("_lockdogpile:page"), 0)


WALRUSES = [walrus.Database(port=port, host="127.0.0.1") for port in PORTS]


@case
def walrus_finds_models():
    class Person(walrus.Model):
        __database__ = WALRUSES[0]
        name = walrus.TextField(primary_key=True)
        age = walrus.IntegerField(index=True)

    for name, age in [("ann", 41), ("bob", 7), ("cy", 30)]:
        Person.create(name=name, age=age)
    same([person.name for person in Person.query(Person.age > 10, order_by=Person.age)], ["cy", "ann"])


@case
def walrus_locks():
    counts_under("walrus:count", lambda side: WALRUSES[side].lock("walrus:lock", ttl=1000 * HOUR_S))


@case
def walrus_has_arrays_and_limits():
    array = WALRUSES[0].Array("walrus:array")
    array.extend(["a", "b", "c"])
    same((array.pop(0), list(WALRUSES[1].Array("walrus:array"))), (b"a", [b"b", b"c"]))
    same([WALRUSES[number % 2].rate_limit("walrus", 2, HOUR_S).limit("me") for number in range(4)], [False, False, True, True])


@case
def pottery_has_containers():
    pottery.RedisDict({"a": [1], "b": 2}, redis=client, key="potted:dict")
    pottery.RedisDeque([1, 2, 3], redis=client, key="potted:deque").rotate(1)
    same(dict(pottery.RedisDict(redis=CLIENTS[1], key="potted:dict")), {"a": [1], "b": 2})
    same(list(pottery.RedisDeque(redis=CLIENTS[1], key="potted:deque")), [3, 1, 2])


@case
def pottery_locks_and_counts():
    def lock(side):
        return pottery.Redlock(key="pottery", masters={CLIENTS[side]}, auto_release_time=HOUR_S, context_manager_timeout=PATIENCE_S)

    counts_under("pottery:count", lock)
    same([next(pottery.NextID(key="pottery", masters={CLIENTS[number % 2]})) for number in range(3)], [1, 2, 3])


if __name__ == "__main__":
    run()
