"""Suites of frameworks on Redis. A case is one feature, judged by its results: many libraries swallow errors.

Every case must pass with redis-server, which proves the case, and with pbcache in each arrangement of its suite.
A suite finds its servers in APP_PORT and WORKER_PORT: in a ring, these are a balancer that spreads their connections over all nodes,
or for the suites of cluster and Sentinel clients the first and the last node.
"""

import contextlib
import secrets
import shutil
import subprocess
import tempfile
import time
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import NamedTuple

import certificates
from balancer import balancer
from packages import HERE, NODE_PATH, PYTHON, TARGET
from programs import lines, run
from servers import REDIS_PORT, Server

PORTS = [REDIS_PORT, REDIS_PORT + 1, REDIS_PORT + 2]
INTERPRETERS = {".py": str(PYTHON), ".js": "node", ".php": "php", ".rb": "ruby"}
PATIENCE_S = 60


# An arrangement starts servers by a command and further options, and gives the port of the workers.
@contextlib.contextmanager
def lone(command, options="", cores=1):
    with Server(f"{command} {options}", PORTS[0], cores=cores):
        yield PORTS[0]


@contextlib.contextmanager
def three(command, ports=PORTS):
    with contextlib.ExitStack() as servers:
        for port in ports:
            servers.enter_context(Server(command, port))
        yield


@contextlib.contextmanager
def ring(command, options="", redundancy=2, ports=PORTS):
    members = " ".join(f"--ringnode 127.0.0.1:{port}" for port in ports)
    with tempfile.NamedTemporaryFile("w") as file:
        print(secrets.token_hex(), file=file, flush=True)
        secret = f"--cluster_secret_file {file.name}"
        with three(f"{command} {options} --redundancy {redundancy} {members} {secret}", ports):
            for port in ports:
                line = f"{command.split()[0]} ring wait settled {PATIENCE_S} --node 127.0.0.1:{port} {secret}"
                subprocess.run(line.split(), check=True, stdout=subprocess.DEVNULL)
            yield ports[-1]


@contextlib.contextmanager
def balanced_ring(command, options=""):
    ports = [port + len(PORTS) for port in PORTS]
    with ring(command, f"{options} --redis_events ring", ports=ports), balancer([PORTS[0], PORTS[-1]], ports):
        yield PORTS[-1]


@contextlib.contextmanager
def no_server(_command, _options):
    """For a suite that starts its own nodes."""
    yield PORTS[-1]


@contextlib.contextmanager
def redis_cluster(command, options):
    def ask(port, *words):
        return subprocess.run(["redis-cli", "-p", str(port), "cluster", *map(str, words)], capture_output=True, text=True, check=False).stdout

    with three(f"{command} {options}"):
        for index, port in enumerate(PORTS):
            ask(port, "addslotsrange", 16384 * index // 3, 16384 * (index + 1) // 3 - 1)
            ask(port, "meet", "127.0.0.1", PORTS[index - 1])
        deadline = time.monotonic() + PATIENCE_S
        while time.monotonic() < deadline and not all("cluster_state:ok" in ask(port, "info") for port in PORTS):
            time.sleep(0.1)
        yield PORTS[-1]


LONE = {"1 core": lone, "4 cores": partial(lone, cores=4)}
ALL = LONE | {"a ring": balanced_ring}
# What the manual recommends for queues. Their suites use this database.
TOGETHER = {"a ring with a database for queues": lambda command, _: balanced_ring(command, "--database 1=together,keep")}
CLUSTERS = {"a ring": ring, "a ring with slots": lambda command, _: ring(command, "--placement slots")}


class Suite(NamedTuple):
    script: str
    arrangements: dict[str, Callable] = ALL
    # None for a suite whose cases Redis does not promise to pass.
    redis_arrangement: Callable | None = lone
    # FOLDER stands for a new folder with `users.acl` and certificates.
    options: str = ""
    redis_options: str = ""

    def ask(self, server, arrangement, command):
        script = HERE / self.script
        with tempfile.TemporaryDirectory() as folder:
            options = self.options if server == "pbcache" else self.redis_options
            if "FOLDER" in options:
                shutil.copy(HERE / "users.acl", folder)
                Path(folder, "users.acl").chmod(0o600)
                certificates.found_authority(folder)
                certificates.issue(folder, "first")
            with arrangement(command, options.replace("FOLDER", folder)) as worker_port:
                extra = {"SERVER": server, "APP_PORT": PORTS[0], "WORKER_PORT": worker_port, "FOLDER": folder, "NODE_PATH": NODE_PATH}
                extra |= {"PYTHONPATH": HERE, "COMMAND": command, "SERVERS": TARGET / "servers"}
                return lines(run([INTERPRETERS[script.suffix], str(script)], extra={name: str(value) for name, value in extra.items()}))


SUITES = {
    "bullmq": Suite("node/bullmq.js", ALL | TOGETHER),
    "node queues": Suite("node/queues.js"),
    "node web": Suite("node/web.js"),
    "celery": Suite("celery_jobs.py"),
    "rq": Suite("rq_jobs.py", ALL | TOGETHER),
    "python queues": Suite("python/python_queues.py"),
    "python caches": Suite("python/python_caches.py"),
    "python web": Suite("python/python_web.py"),
    "cluster": Suite(
        "python/cluster_clients.py", CLUSTERS, redis_cluster,
        "--redis_cluster even", "--cluster-enabled yes --cluster-config-file FOLDER/{port}.conf",
    ),
    "slots": Suite("python/slot_clients.py", {"a ring that changes": no_server}, None),
    # A failover of Redis may lose acknowledged writes.
    "sentinel": Suite(
        "python/sentinel_clients.py", {"a ring": partial(ring, redundancy=3)}, None,
        "--redis_sentinel mymaster --redis_sentinel_port 2{port} --drain_delay 120",
    ),
    "passwords": Suite("python/password_clients.py", options="--users_file FOLDER/users.acl", redis_options="--aclfile FOLDER/users.acl"),
    "tls": Suite(
        "python/tls_clients.py", LONE, lone, "--tls only --tls_cert FOLDER/server.pem --tls_key FOLDER/server.key",
        "--port 0 --tls-port {port} --tls-auth-clients no --tls-cert-file FOLDER/server.pem --tls-key-file FOLDER/server.key",
    ),
}
# Their libraries come as Debian's packages.
if shutil.which("dpkg-query"):
    SUITES |= {
        "laravel": Suite("php/laravel.php"),
        "symfony": Suite("php/symfony.php"),
        "rails": Suite("ruby/rails.rb"),
    }


def verdict(name, redis, pbcache):
    """The cases with redis-server, the cases with pbcache, and those that fail. A case passes only if it does in every arrangement."""
    suite = SUITES[name]
    theirs = suite.ask("redis", suite.redis_arrangement, redis) if suite.redis_arrangement else {}
    ours = {}
    for title, arrangement in suite.arrangements.items():
        for case, why in suite.ask("pbcache", arrangement, pbcache).items():
            ours[case] = ours.get(case, "") + (why and f"{why}(with {title})\n")
    failed = [f"{case} (fails with redis-server)" for case, why in theirs.items() if why]
    return theirs, ours, failed + [case for case, why in ours.items() if why]
