"""Sentinel clients write to a ring of three while its master is killed, and while the next one drains and stops.

The cases build on each other. The nodes have a password, and the clients show none to the sentinels: the user for that is the manual's.
Each writer stores the keys NAME:0, NAME:1 and so on, and repeats a write until it is acknowledged.
"""

import os
import re
import signal
import subprocess
import threading
import time
from pathlib import Path

import redis
import redis.sentinel
from application import APP_PORT, WORKER_PORT, becomes
from cases import case, run, same

CLIENTS = Path(__file__).resolve().parents[1]
PASSWORD = "a-password-for-the-data"
NODES = {port: redis.Redis("127.0.0.1", port, password=PASSWORD, decode_responses=True) for port in range(APP_PORT, WORKER_PORT + 1)}
SENTINELS = [("127.0.0.1", int(f"2{port}")) for port in NODES]
ACKNOWLEDGED = dict.fromkeys(["redis-py-2", "redis-py-3", "ioredis", "node-redis"], 0)
SUBSCRIBERS = ["ioredis", "node-redis"]
CHILDREN = []


def write_in_python(protocol):
    name, options = f"redis-py-{protocol}", {"protocol": protocol, "socket_timeout": 5}
    sentinel = redis.sentinel.Sentinel(SENTINELS, sentinel_kwargs=options, password=PASSWORD, client_name=name, **options)
    client = sentinel.master_for("mymaster")
    while True:
        time.sleep(0.005)
        try:
            client.set(f"{name}:{ACKNOWLEDGED[name]}", ACKNOWLEDGED[name])
            ACKNOWLEDGED[name] += 1
        except redis.RedisError:
            pass


def write_in_node(name):
    words = ["node", CLIENTS / "node" / "sentinel.js", name, PASSWORD, *(str(port) for _, port in SENTINELS)]
    child = subprocess.Popen(words, stdout=subprocess.PIPE, text=True)
    CHILDREN.append(child)
    for line in child.stdout:
        ACKNOWLEDGED[name] = int(line)


def master():
    """The port that all living nodes name, once they agree."""
    def agree():
        named[:] = [node.execute_command("SENTINEL", "get-master-addr-by-name", "mymaster") for node in NODES.values()]
        return all(named) and all(address == named[0] for address in named) and int(named[0][1]) in NODES

    named = []
    becomes(agree, True)
    return int(named[0][1])


def expect_writes_at_master(names):
    node = NODES[master()]
    becomes(lambda: set(names) - {client["name"] for client in node.client_list() if client["cmd"] == "set"}, set())
    before = dict(ACKNOWLEDGED)
    becomes(lambda: [name for name in names if ACKNOWLEDGED[name] < before[name] + 50], [])


def take_master():
    """The process of the master, which counts as gone from here on."""
    return NODES.pop(master()).info("server")["process_id"]


@case
def clients_find_the_master_without_a_password():
    rules = re.search(r"^user sentinel (.*)$", (CLIENTS.parents[1] / "docs" / "sentinel.md").read_text(), re.MULTILINE)[1]
    first = redis.Redis("127.0.0.1", APP_PORT)
    first.execute_command("ACL", "SETUSER", "sentinel", *rules.split())
    first.config_set("requirepass", PASSWORD)
    for writer, argument in [(write_in_python, 2), (write_in_python, 3), *((write_in_node, name) for name in SUBSCRIBERS)]:
        threading.Thread(target=writer, args=[argument], daemon=True).start()
    expect_writes_at_master(ACKNOWLEDGED)


@case
def clients_leave_a_killed_master():
    os.kill(take_master(), signal.SIGKILL)
    expect_writes_at_master(ACKNOWLEDGED)


@case
def subscribers_leave_a_draining_master_and_the_others_follow_when_it_stops():
    process = take_master()
    os.kill(process, signal.SIGTERM)
    expect_writes_at_master(SUBSCRIBERS)
    # The second signal ends `--drain_delay`.
    os.kill(process, signal.SIGTERM)
    expect_writes_at_master(ACKNOWLEDGED)


@case
def no_acknowledged_write_is_lost():
    for name, count in dict(ACKNOWLEDGED).items():
        values = NODES[master()].mget([f"{name}:{number}" for number in range(count)])
        same([f"{name}:{number}" for number, value in enumerate(values) if value != str(number)], [])


if __name__ == "__main__":
    try:
        run()
    finally:
        for child in CHILDREN:
            child.kill()
        # With the suite's own signal, this spares the last node its `--drain_delay`.
        for node in NODES.values():
            os.kill(node.info("server")["process_id"], signal.SIGTERM)
