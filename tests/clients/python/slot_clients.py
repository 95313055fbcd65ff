"""Cluster clients follow a ring with `--placement slots` through a join, a leave, a failover and a return, without a periodic refresh.

The cases build on each other. Each client counts up 5,000 keys without end; after each change, its requests must reach their owners again.
"""

import contextlib
import itertools
import os
import socket
import subprocess
import threading
import time
from pathlib import Path

import glide_sync
import redis
from application import APP_PORT, PATIENCE_S, becomes
from cases import case, run, same
from servers import Server

COMMAND = os.environ["COMMAND"]
BENCHMARK = Path(os.environ["SERVERS"], "valkey-server/bin/valkey-benchmark")
NODES = {}
CHILDREN = []
DONE = dict.fromkeys(["redis-py", "glide", "ioredis"], 0)
FAILED = dict.fromkeys(DONE, 0)


def operate(*words):
    subprocess.run([COMMAND.split()[0], "ring", *words, "--node", f"127.0.0.1:{APP_PORT}"], check=True, stdout=subprocess.DEVNULL)


def start(port):
    join = f"--join 127.0.0.1:{APP_PORT}" if NODES else ""
    NODES[port] = Server(f"{COMMAND} --placement slots --redundancy 2 {join}", port)
    becomes(masters, set(NODES))
    operate("wait", "settled", str(PATIENCE_S))


def masters():
    return {master[1] for _, _, master in redis.Redis("127.0.0.1", APP_PORT).execute_command("CLUSTER", "SLOTS")}


def forwarded_count():
    count = 0
    for port in NODES:
        with socket.create_connection(("127.0.0.1", port)) as connection:
            connection.sendall(b"stats peers\r\nquit\r\n")
            count += sum(int(line.split()[2]) for line in connection.makefile() if "commands_forwarded" in line)
    return count


def count_up(name, client):
    for number in itertools.count():
        time.sleep(0.001)
        try:
            client.incr(f"{name}:{number % 5000}")
        except (redis.RedisError, redis.exceptions.RedisClusterException, glide_sync.GlideError):
            FAILED[name] += 1
        DONE[name] += 1


def count_up_in_node():
    CHILDREN.append(subprocess.Popen(["node", Path(__file__).parents[1] / "node/slots.js"], stdout=subprocess.PIPE, text=True))
    for line in CHILDREN[-1].stdout:
        DONE["ioredis"], FAILED["ioredis"] = map(int, line.split())


def expect_direct_requests():
    """Waits for 300 requests of each client, of which none is forwarded and none fails."""

    def detours():
        before, forwarded, failed = dict(DONE), forwarded_count(), sum(FAILED.values())
        becomes(lambda: [name for name in DONE if DONE[name] < before[name] + 300], [])
        return forwarded_count() - forwarded + sum(FAILED.values()) - failed

    becomes(masters, set(NODES))
    becomes(detours, 0)


@contextlib.contextmanager
def plain_client():
    """A plain client that was connected before a change gets no redirect after it."""
    client = redis.Redis("127.0.0.1", APP_PORT, single_connection_client=True)
    client.mset({f"plain:{number}": number for number in range(300)})
    yield
    same([int(client.get(f"plain:{number}")) for number in range(300)], list(range(300)))


@case
def a_ring_of_three_starts():
    for port in range(APP_PORT, APP_PORT + 3):
        start(port)
    # A node notices cluster clients once its slots have been the same for two seconds.
    time.sleep(3)


if BENCHMARK.exists():

    @case
    def valkey_benchmark_reaches_the_owners():
        before = forwarded_count()
        words = [BENCHMARK, "--cluster", "-p", str(APP_PORT), "-t", "set,get,hset", "-n", "3000", "-r", "1000", "-c", "6", "-q"]
        done = subprocess.run(words, capture_output=True, text=True, timeout=PATIENCE_S, check=True)
        same((done.stdout.count("requests per second"), "rror" in done.stdout + done.stderr), (3, False))
        same(forwarded_count(), before)


@case
def clients_reach_the_owners():
    settings = glide_sync.GlideClusterClientConfiguration(
        [glide_sync.NodeAddress("127.0.0.1", APP_PORT)], request_timeout=5000, periodic_checks=glide_sync.PeriodicChecksStatus.DISABLED
    )
    clients = {"redis-py": redis.RedisCluster("127.0.0.1", APP_PORT), "glide": glide_sync.GlideClusterClient.create(settings)}
    for name, client in clients.items():
        threading.Thread(target=count_up, args=(name, client), daemon=True).start()
    threading.Thread(target=count_up_in_node, daemon=True).start()
    expect_direct_requests()


@case
def clients_learn_of_a_join():
    with plain_client():
        start(APP_PORT + 3)
        expect_direct_requests()
    same(FAILED, dict.fromkeys(FAILED, 0))


@case
def clients_learn_of_a_leave():
    with plain_client():
        operate("leave", f"127.0.0.1:{APP_PORT + 1}")
        NODES.pop(APP_PORT + 1).process.wait(PATIENCE_S)
        expect_direct_requests()


@case
def clients_learn_of_a_failover_and_of_the_return():
    with plain_client():
        NODES.pop(APP_PORT + 2).process.kill()
        expect_direct_requests()
        start(APP_PORT + 2)
        expect_direct_requests()


if __name__ == "__main__":
    try:
        run()
    finally:
        for process in [*CHILDREN, *(node.process for node in NODES.values())]:
            process.kill()
    # Glide's threads would outlive the interpreter's own end.
    os._exit(0)
