"""Clients in cluster mode, with three masters: each finds the others from one address, and gives every node a share of its requests.

Each client of another language stores KEYS keys under its name, reads each once, runs a script on it, and prints both results.
"""

import contextlib
import shutil
import subprocess
from pathlib import Path

import redis
import redis.asyncio
from application import APP_PORT, HOUR_S, PATIENCE_S, WORKER_PORT, async_case, becomes
from cases import case, run, same

KEYS = 150
NODES = [redis.Redis("127.0.0.1", port) for port in range(APP_PORT, WORKER_PORT + 1)]


def connect(**options):
    return redis.RedisCluster("127.0.0.1", APP_PORT, decode_responses=True, **options)


def gets():
    return [node.info("commandstats").get("cmdstat_get", {}).get("calls", 0) for node in NODES]


@contextlib.contextmanager
def spreading():
    """Each node must get about a third of the GETs. A node counts the commands of its own clients, and in a ring it may miss some."""
    before = gets()
    yield
    counts = [now - then for now, then in zip(gets(), before)]
    assert all(KEYS / 10 < count < KEYS / 2 for count in counts), counts


def foreign(interpreter, script, name):
    with spreading():
        words = [interpreter, Path(__file__).parents[1] / script, name, str(KEYS)]
        text = subprocess.run(words, stdout=subprocess.PIPE, text=True, timeout=2 * PATIENCE_S, check=True).stdout
        same(text.split(), [f"{number}/{number + 1}" for number in range(KEYS)])


@case
def redis_py_in_both_protocols():
    for protocol in (2, 3):
        cluster, names = connect(protocol=protocol), [f"py{protocol}:{number}" for number in range(KEYS)]
        cluster.mset_nonatomic({name: name for name in names})
        with spreading(), cluster.pipeline() as pipeline:
            for name in names:
                pipeline.get(name)
            same(pipeline.execute(), names)


@async_case
async def redis_py_with_asyncio():
    names = [f"async:{number}" for number in range(KEYS)]
    async with redis.asyncio.RedisCluster("127.0.0.1", APP_PORT, decode_responses=True) as cluster:
        await cluster.mset_nonatomic({name: name for name in names})
        with spreading():
            same([await cluster.get(name) for name in names], names)


@case
def redis_py_finds_each_key_once():
    cluster, names = connect(), sorted(f"found:{number}" for number in range(KEYS))
    cluster.flushall()
    cluster.mset_nonatomic(dict.fromkeys(names, 1))
    same(sorted(cluster.scan_iter(count=1000)), names)
    same(sorted(cluster.keys(target_nodes=cluster.PRIMARIES)), names)
    same(cluster.dbsize(target_nodes=cluster.PRIMARIES), KEYS)


@case
def redis_py_has_locks_and_transactions():
    cluster = connect()
    for tag in "abc":
        with cluster.lock(f"{{{tag}}}:lock", HOUR_S), cluster.pipeline(transaction=True) as pipeline:
            same(pipeline.incr(f"{{{tag}}}:count").rpush(f"{{{tag}}}:list", "x").execute(), [1, 1])
        same(cluster.exists(f"{{{tag}}}:lock"), 0)


@case
def redis_py_hears_channels_of_shards():
    def hear():
        if message := listener.get_sharded_message(timeout=0.01):
            heard.append(message["type"])
        return heard

    cluster, heard = connect(), []
    listener = cluster.pubsub()
    listener.ssubscribe(*"abc")
    becomes(hear, ["ssubscribe"] * 3)
    same([cluster.spublish(channel, "news") for channel in "abc"], [1, 1, 1])
    becomes(hear, ["ssubscribe"] * 3 + ["smessage"] * 3)


@case
def ioredis():
    foreign("node", "node/cluster.js", "ioredis")


@case
def node_redis():
    foreign("node", "node/cluster.js", "node-redis")


if shutil.which("dpkg-query"):

    @case
    def phpredis():
        foreign("php", "php/cluster.php", "phpredis")

    @case
    def predis():
        foreign("php", "php/cluster.php", "predis")

    @case
    def redis_rb():
        foreign("ruby", "ruby/cluster.rb", "redis-rb")


if __name__ == "__main__":
    run()
