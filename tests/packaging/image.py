#!/usr/bin/env python3
"""Tests packaging/Containerfile and packaging/compose.yaml without a container engine: see image_engine.py. Needs root.

    tests/packaging/image.py PROGRAM outline|node|redis|ring

It runs with a network and processes of its own, so it may use any port, and all containers end with it.
"""

import json
import os
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
import urllib.request
from pathlib import Path

import yaml
from image_engine import Container, Image, Limits, Volume, stages_of

ROOT = Path(__file__).resolve().parents[2]
COMPOSE_FILE = ROOT / "packaging/compose.yaml"
STAGES = stages_of(ROOT / "packaging/Containerfile")
ENTRY_POINT = "packaging/docker-entrypoint.sh"
PRIVATE, PUBLIC = "172.18.0.3", "192.0.2.3"
NAMESPACES = ["unshare", "--net", "--pid", "--fork", "--kill-child", "--mount-proc"]
READY = ["pbcache", "health", "--ready"]
KEYS = [f"key{number}" for number in range(300)]


def ask(address, request):
    with socket.create_connection((address, 11211), timeout=30) as connection:
        connection.sendall(f"{request}quit\r\n".encode())
        return connection.makefile(newline="").read()


def write_keys(address, value):
    assert ask(address, "".join(f"set {key} 0 0 {len(value)}\r\n{value}\r\n" for key in KEYS)) == "STORED\r\n" * len(KEYS)


def check_keys(address, value):
    for key, reply in zip(KEYS, ask(address, "".join(f"get {key}\r\n" for key in KEYS)).split("END\r\n")[:-1], strict=True):
        assert reply == f"VALUE {key} 0 {len(value)}\r\n{value}\r\n", f"{key} at {address}: {reply!r}"


def get(url, headers=None):
    with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(urllib.request.Request(url, headers=headers or {})) as reply:
        return reply.read().decode()


def build(program, folder):
    results = {
        ("build", "/source/target/release/pbcache"): program,
        ("build", "/source/LICENSE"): ROOT / "LICENSE",
        (None, ENTRY_POINT): ROOT / ENTRY_POINT,
    }
    assert {stage for stage, _ in results} <= {None, *(stage.name for stage in STAGES)}
    assert f"!/{ENTRY_POINT}" in (ROOT / ".dockerignore").read_text().splitlines()
    return Image(STAGES, folder / "root", results)


def outline(_program, folder):
    """The layer of the dependencies: cargo resolves the same crates from the outline, and a change of the sources leaves it alone."""
    ignored = [ROOT / line.lstrip("/") for line in (ROOT / ".dockerignore").read_text().splitlines() if line.startswith("/")]
    source, result = folder / "source", folder / "outline"
    shutil.copytree(ROOT, source, symlinks=True, ignore=lambda at, names: [name for name in names if Path(at, name) in ignored])
    (script,) = STAGES[0].arguments_of("RUN")

    def make():
        shutil.rmtree(result, ignore_errors=True)
        subprocess.run(["sh", "-c", script], cwd=source, check=True)
        return {path: path.read_bytes() for path in result.rglob("*") if path.is_file()}

    def crates(at):
        tree = [os.environ.get("CARGO", "cargo"), "tree", "--locked", "--offline", "--edges", "normal,build", "--format", "{p} {f}"]
        return subprocess.check_output(tree, cwd=at, text=True).replace(str(at), "")

    before = make()
    assert crates(result) == crates(source)
    for name in ["src/lib.rs", "src/new.rs", "README.md"]:
        (source / name).write_text("changed")
    assert make() == before


def node(program, folder):
    """`docker run pbcache`, then with variables, arguments and a volume, and with the command of a memcached."""
    image = build(program, folder)
    assert {"11211/tcp", "11211/udp", "11280/tcp"} <= set(image.ports)
    assert image.labels["org.opencontainers.image.licenses"] == "Apache-2.0"
    assert Container(image, image.health_check).wait() == 1, "healthy without a node"

    plain = Container(image, image.entrypoint)
    plain.wait_until_passes(image.health_check)
    plain.wait_until_passes(READY)
    assert "\nUid:\t65534\t65534\t" in Path(f"/proc/{plain.pid()}/status").read_text()
    assert "STAT pid 1\r\n" in ask("127.0.0.1", "stats\r\n")
    # Any address but 127.0.0.1 stands for the one that Docker publishes.
    write_keys("127.0.0.2", "plain")
    check_keys("127.0.0.2", "plain")
    with socket.socket() as outsider:
        assert outsider.connect_ex(("127.0.0.2", 11280)) != 0, "the admin listener is open without a token"
    assert plain.stop(signal.SIGTERM) == 0

    variables = {"PBCACHE_MEMORY_SIZE": "75%", "PBCACHE_DATA_DIR": "/var/lib/pbcache", "PBCACHE_PROBE_PORT": "11281"}
    # Without CA certificates, a node with this upstream does not start.
    command = [*image.entrypoint, "--durability", "everysec", "--upstream", "web:=https://localhost/"]
    for step in [write_keys, check_keys]:
        kept = Container(image, command, variables, [Volume(folder / "data", "/var/lib/pbcache")], Limits(memory_bytes=128 << 20))
        kept.wait_until_passes(READY)
        assert f"STAT limit_maxbytes {96 << 20}\r\n" in ask("127.0.0.1", "stats\r\n")
        assert "pbcache_ready 1" in get("http://127.0.0.2:11281/metrics")
        step("127.0.0.1", "kept")
        assert kept.stop(signal.SIGTERM) == 0

    memcached = Container(image, [*image.entrypoint, "sh", "-c", "exec memcached -m 64"])
    memcached.wait_until_passes(image.health_check)
    memcached.wait_until_passes(READY)
    assert f"STAT limit_maxbytes {64 << 20}\r\n" in ask("127.0.0.1", "stats\r\n")
    assert memcached.stop(signal.SIGTERM) == 0


def ask_redis(source, line):
    with socket.create_connection(("127.0.0.1", 6379), timeout=30, source_address=(source, 0)) as connection:
        connection.sendall(f"{line}\r\n".encode())
        return connection.makefile().readline().strip()


def redis_service(program, folder):
    """The command, the volume and the health checks of a Redis service."""
    image, volumes = build(program, folder), [Volume(folder / "redis", "/data")]
    for address in (PRIVATE, PUBLIC):
        subprocess.run(["ip", "address", "add", address, "dev", "lo"], check=True)
    volumes[0].folder.mkdir()
    log = volumes[0].folder / "appendonly.aof"
    log.write_bytes(written := b"*3\r\n$3\r\nSET\r\n$1\r\nn\r\n$2\r\n40\r\n")
    os.chown(volumes[0].folder, 999, 999)
    command = [*image.entrypoint, "redis-server", "--appendonly", "yes"]
    assert Container(image, command, {}, volumes).wait() == 2, "started on a volume that it cannot write"

    image.user = "999:999"
    for count in (41, 42):
        redis = Container(image, command, {}, volumes)
        redis.wait_until_passes(["redis-cli", "ping"])
        assert ask_redis(PRIVATE, "INCR n") == f":{count}"
        assert ask_redis(PUBLIC, "INCR n").startswith("-DENIED")
        assert redis.stop(signal.SIGTERM) == 0
    assert log.read_bytes() == written

    script = 'exec valkey-server --appendonly yes --requirepass "$VALKEYCLI_AUTH"'
    redis = Container(image, [*image.entrypoint, "/bin/sh", "-c", script], {"VALKEYCLI_AUTH": "pw"}, volumes)
    redis.wait_until_passes(image.health_check)
    assert redis.execute(["redis-cli", "-a", "pw", "ping"]).stdout == "PONG\n"
    assert redis.execute(["valkey-cli", "--raw", "incr", "n"]).stdout == "43\n"
    assert ask_redis(PUBLIC, "PING").startswith("-NOAUTH")
    os.kill(redis.pid(), signal.SIGSTOP)
    assert redis.execute(image.health_check).returncode == 1, "healthy though it is stopped"
    redis.stop(signal.SIGKILL)


class Project:
    """The services of the Compose file. Each start gets a new address on loopback, and a name resolves only while its service runs."""

    def __init__(self, image, folder):
        self.image, self.folder = image, folder
        self.services = yaml.safe_load(COMPOSE_FILE.read_text().replace("$$", "$"))["services"]
        self.containers, self.addresses, self.starts_count = {}, {}, 0

    def container(self, name, variables):
        service = self.services[name]
        volumes = [Volume(self.folder / volume, *rest) for volume, *rest in (text.split(":") for text in service["volumes"])]
        limits = Limits(service["cpus"], int(service["mem_limit"].removesuffix("m")) << 20) if "cpus" in service else None
        return Container(self.image, service.get("entrypoint", self.image.entrypoint), variables, volumes, limits)

    def start(self, name):
        for needed in self.services[name]["depends_on"]:
            assert self.container(needed, {}).wait() == 0
        self.starts_count += 1
        address = self.addresses[name] = f"127.0.1.{self.starts_count}"
        self.image.name_hosts(self.addresses)
        # In a network of its own, 0.0.0.0 would be this address.
        variables = {"PBCACHE_IP": "0.0.0.0", **self.services[name]["environment"]}
        self.containers[name] = self.container(name, {key: value.replace("0.0.0.0", address) for key, value in variables.items()})

    def stop(self, name, how):
        code = self.containers.pop(name).stop(how)
        del self.addresses[name]
        self.image.name_hosts(self.addresses)
        return code

    def wait_until_settled(self):
        for name, container in self.containers.items():
            kind, *check = self.services[name]["healthcheck"]["test"]
            assert kind == "CMD"
            container.wait_until_passes(check)
        waited = self.containers["node1"].execute(["pbcache", "ring", "wait", "settled", "60", "--node", "node1"])
        assert waited.returncode == 0, waited


def check_by_compose(services):
    """Compose accepts the file, and reads the same variables from it."""
    for compose in [["docker", "compose"], ["docker-compose"]]:
        if shutil.which(compose[0]) and b"Compose version" in subprocess.run([*compose, "version"], capture_output=True, check=False).stdout:
            read = json.loads(subprocess.check_output([*compose, "--file", COMPOSE_FILE, "config", "--format", "json"]))["services"]
            for name, service in services.items():
                assert read[name].get("environment") == service.get("environment"), name
            assert Path(read["secrets"]["build"]["context"], read["secrets"]["build"]["dockerfile"]).is_file()
            return print("Compose accepts the file")
    return print("Compose is not installed, so it has not checked the file")


def ring(program, folder):
    """`docker compose up`, the death and return of a node, then `down` and `up`."""
    project = Project(build(program, folder), folder)
    check_by_compose(project.services)
    names = [name for name in project.services if name != "secrets"]
    for name in names:
        project.start(name)
    project.wait_until_settled()
    write_keys(project.addresses["node1"], "first")
    token = project.containers["node1"].execute(["cat", "/run/secrets/admin_token"]).stdout.strip()
    shown = get(f"http://{project.addresses['node1']}:11280/api/v1/key?key={KEYS[0]}", {"Authorization": f"Bearer {token}"})
    assert "first" in shown, shown

    project.stop("node1", signal.SIGKILL)
    check_keys(project.addresses["node2"], "first")
    write_keys(project.addresses["node3"], "second")
    project.start("node1")
    project.wait_until_settled()
    check_keys(project.addresses["node1"], "second")

    for name in names:
        assert project.stop(name, signal.SIGTERM) == 0
    for name in reversed(names):
        project.start(name)
    project.wait_until_settled()
    for address in project.addresses.values():
        check_keys(address, "second")


def main():
    if os.getpid() != 1:
        os.execvp(NAMESPACES[0], [*NAMESPACES, sys.executable, "-B", *sys.argv])
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    os.umask(0o022)
    with tempfile.TemporaryDirectory(prefix="pbcache-image-", ignore_cleanup_errors=True) as folder:
        {"outline": outline, "node": node, "redis": redis_service, "ring": ring}[sys.argv[2]](Path(sys.argv[1]), Path(folder))


if __name__ == "__main__":
    main()
