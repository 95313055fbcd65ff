"""The life of a release under load: no acknowledged item may be lost, and no read may be stale. `chart.py` runs it in namespaces.

    chart_play.py volumes|memory
"""

import random
import socket
import sys
import tempfile
import threading
import time
from pathlib import Path

from chart_cluster import DNS_DELAY_S, PATIENCE_S, Cluster, render, until

KEYS_COUNT = 2000
VALUES = {
    "memorySize": "32Mi",
    # The machine is as busy as a throttled pod.
    "failureTimeoutMs": 2000,
    "stop": {"drainSeconds": 1, "settleSeconds": PATIENCE_S},
    # So slow that the load meets every transfer.
    "extraArgs": ["--handoff_rate=1000", "--admin_port=0", "--disable_tuning_hint", "-v"],
}


class Client:
    def __init__(self, address):
        with socket.create_connection(address, timeout=PATIENCE_S) as connection:
            connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            self.stream = connection.makefile("rwb")

    def send(self, text):
        self.stream.write(text.encode())
        self.stream.flush()

    def line(self):
        line = self.stream.readline().decode().strip()
        if not line or line.startswith("SERVER_ERROR"):
            raise ConnectionError(line)
        return line

    def set(self, keys, version):
        self.send("".join(f"set k{key} 0 0 8\r\n{version:08}\r\n" for key in keys))
        assert all(self.line() == "STORED" for _ in keys)

    def get(self, keys):
        self.send(f"get {' '.join(f'k{key}' for key in keys)}\r\n")
        return {int(head.split()[1][1:]): int(self.line()) for head in iter(self.line, "END")}


class Load(threading.Thread):
    """Writes and reads through the Service. A key must have its last acknowledged version, or a later one whose write has failed."""

    def __init__(self, cluster):
        super().__init__(daemon=True)
        self.cluster, self.lock, self.fault = cluster, threading.Lock(), None
        self.versions = {key: [0] for key in range(KEYS_COUNT)}
        self.writes_count = self.errors_count = 0
        Client(cluster.endpoints()[0]).set(self.versions, 0)
        self.start()

    def check(self, client, keys):
        found = client.get(keys)
        wrong = {key: (found.get(key), self.versions[key]) for key in keys if found.get(key) not in self.versions[key]}
        assert not wrong, f"{len(wrong)} of {len(keys)} keys are lost or stale, as (found, expected): {list(wrong.items())[:5]}"

    def step(self, client):
        # Half of the keys are never written again, so that no write hides their loss.
        keys, version = random.sample(range(KEYS_COUNT // 2), 10), self.writes_count + self.errors_count + 1
        for key in keys:
            self.versions[key].append(version)
        client.set(keys, version)
        self.versions.update((key, [version]) for key in keys)
        self.writes_count += len(keys)
        self.check(client, [*keys, *random.sample(range(KEYS_COUNT), 20)])

    def run(self):
        while not self.fault:
            try:
                with self.lock:
                    for client in map(Client, self.cluster.endpoints()):
                        for _ in range(8):
                            self.step(client)
            except OSError as error:
                print(f"a request has failed: {error!r}")
                self.errors_count += 1
            except Exception as fault:  # noqa: BLE001 - the main thread reports it
                self.fault = fault
            time.sleep(0.1)

    def check_all(self):
        """Checks every key, once the load has written again."""
        before = self.writes_count
        until(lambda: self.fault or self.writes_count > before, "the load writes")
        assert not self.fault, repr(self.fault)
        with self.lock:
            self.check(Client(random.choice(self.cluster.endpoints())), list(self.versions))


def settled_ring(cluster):
    """Waits until all pods are the owners of one settled ring. Returns its id."""
    names = sorted(pod.name for pod in cluster.pods.values())

    def is_settled():
        status = cluster.status(0)
        members = [node for node in status.get("nodes", []) if node["state"] != "left"]
        return status.get("settled") and sorted(node["id"] for node in members if node["state"] == "normal") == names

    until(is_settled, f"{names} are settled")
    return cluster.status(0)["ring"]


def install(cluster, values):
    cluster.apply(render(values))
    begun = time.monotonic()
    # The last pod is scheduled late.
    for ordinal in [0, 1]:
        cluster.create(ordinal)
        until(lambda pod=cluster.pods[ordinal]: pod.passes("livenessProbe"), "a waiting pod is alive")
    time.sleep(DNS_DELAY_S + 2)
    assert not cluster.endpoints(), "two of three pods have founded a ring"
    if values["persistence"]["enabled"]:
        return cluster.reconcile()
    # The node at an address that leaves the name may just have founded a ring. A busy machine only makes the wait longer.
    cluster.lose(1)
    cluster.reconcile()
    assert time.monotonic() - begun > 15, "a lost address was forgotten at once"


def scale_up(cluster, values, replicas):
    before = [pod.process for pod in cluster.pods.values()]
    cluster.upgrade({**values, "replicas": replicas})
    assert all(process.poll() is None for process in before), "scaling has restarted a pod"
    settled_ring(cluster)
    assert all(node["items"] > KEYS_COUNT / 10 for node in cluster.status(0)["nodes"] if node["state"] == "normal")


def scale_down(cluster, values):
    objects = render({**values, "replicas": 3})
    assert cluster.run_hooks(objects), "the hook has failed"
    # A container that crashes before its pod is deleted stays out too.
    cluster.pods[4].kill()
    cluster.pods[4].start()
    for pod in [cluster.pods[3], cluster.pods[4]]:
        until(lambda pod=pod: pod.passes("livenessProbe") and not pod.is_ready(), f"{pod.name} is alive and not ready")
    cluster.apply(objects)
    cluster.reconcile()


def lose_pod(cluster):
    cluster.lose(0, with_volume=True)
    cluster.reconcile()


def restart_all(cluster, load):
    """All pods fail at once, and one loses its volume. Without volumes, the items are lost and a new ring is founded."""
    with load.lock:
        for ordinal in list(cluster.pods):
            cluster.lose(ordinal, with_volume=ordinal == 0)
        cluster.reconcile()
        return settled_ring(cluster)


def play(cluster, has_volumes):
    # `always`: no acknowledged write is lost when all pods are killed.
    values = {**VALUES, "persistence": {"enabled": has_volumes, "durability": "always"}, "zones": {"separateReplicas": has_volumes}}
    updated = {**values, "podAnnotations": {"revision": "2"}}
    install(cluster, values)
    ring, load = settled_ring(cluster), Load(cluster)
    for name, step in [
        ("rolling update", lambda: cluster.upgrade(updated)),
        ("scale up by two", lambda: scale_up(cluster, updated, 5)),
        ("lost pod", lambda: lose_pod(cluster)),
        ("scale down by two", lambda: scale_down(cluster, updated)),
        ("scale up with an old name", lambda: scale_up(cluster, updated, 4)),
    ]:
        begun = time.monotonic()
        step()
        assert settled_ring(cluster) == ring, f"{name}: another ring"
        load.check_all()
        print(f"{name}: {time.monotonic() - begun:.0f} s; {load.writes_count} writes and {load.errors_count} errors so far")
    if has_volumes:
        assert [node["zone"] for node in cluster.status(0)["nodes"]][:3] == ["zone-0", "zone-1", "zone-2"]
    assert (restart_all(cluster, load) == ring) == has_volumes
    if has_volumes:
        load.check_all()


def main():
    with tempfile.TemporaryDirectory(prefix="pbcache-chart-") as folder:
        cluster = Cluster(Path(folder))
        try:
            play(cluster, sys.argv[1] == "volumes")
        except BaseException:
            print(cluster.logs())
            raise
        finally:
            for pod in list(cluster.pods.values()):
                pod.kill()


if __name__ == "__main__":
    main()
