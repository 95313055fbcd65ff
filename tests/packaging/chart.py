"""Tests of the Helm chart: its rendered objects, and their pods as real processes. `tests/scripts/chart` supplies helm and PBCACHE_BIN."""

import http.server
import json
import os
import shutil
import subprocess
import sys
import tempfile
import threading
import unittest
from pathlib import Path
from typing import ClassVar

from chart_cluster import CHART, NAMESPACE, helm, render

EVERYTHING = {
    "persistence": {"enabled": False},
    "secret": {"existing": "mine", "requirePassword": True},
    "serviceMonitor": {"enabled": True, "labels": {"release": "prometheus"}},
    "zones": {"separateReplicas": True},
    "incomingNetworks": ["100.64.0.0/10"],
    "extraArgs": ['--note=a: "b" #{{ c }}'],
    "podLabels": {"team": "1", "app.kubernetes.io/name": "other"},
    "tolerations": [{"operator": "Exists"}],
}
# The volume types of the Restricted standard.
VOLUMES = {"configMap", "csi", "downwardAPI", "emptyDir", "ephemeral", "persistentVolumeClaim", "projected", "secret"}


class ApiServer(http.server.BaseHTTPRequestHandler):
    """As much of Kubernetes's API as `lookup` needs to find one Secret."""

    DATA: ClassVar = {"ring-secret": "b25l", "admin-token": "dHdv", "password": "dGhyZWU="}
    ANSWERS: ClassVar = {
        "/version": {"major": "1", "minor": "34", "gitVersion": "v1.34.0"},
        "/api": {"versions": ["v1"]},
        "/apis": {"groups": []},
        "/api/v1": {"groupVersion": "v1", "resources": [{"name": "secrets", "kind": "Secret", "namespaced": True}]},
        f"/api/v1/namespaces/{NAMESPACE}/secrets/pbcache": {"apiVersion": "v1", "kind": "Secret", "data": DATA},
    }

    def do_GET(self):
        answer = self.ANSWERS.get(self.path.partition("?")[0])
        self.send_response(200 if answer else 404)
        self.send_header("Content-Type", "application/json")
        self.end_headers()
        self.wfile.write(json.dumps(answer).encode())

    def log_message(self, *_):
        pass


class Rendering(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.default, cls.everything = render({}), render(EVERYTHING)

    def test_lint_finds_nothing(self):
        self.assertNotIn("WARN", helm("lint", "--strict", CHART, "--set", "image=pbcache:test"))

    def test_all_pods_meet_the_restricted_standard(self):
        for objects in [self.default, self.everything]:
            for name in ["StatefulSet/pbcache", "Job/pbcache-shrink"]:
                pod = objects[name]["spec"]["template"]["spec"]
                self.assertFalse({"hostNetwork", "hostPID", "hostIPC", "initContainers"} & set(pod))
                self.assertIs(pod["enableServiceLinks"], False)
                self.assertTrue(all(set(volume) - {"name"} <= VOLUMES for volume in pod["volumes"]))
                context = pod["securityContext"]
                self.assertFalse({"sysctls", "seLinuxOptions", "appArmorProfile"} & set(context))
                self.assertTrue(context["runAsNonRoot"] and context["runAsUser"] > 0)
                self.assertEqual(context["seccompProfile"], {"type": "RuntimeDefault"})
                (container,) = pod["containers"]
                wanted = {"allowPrivilegeEscalation": False, "readOnlyRootFilesystem": True, "capabilities": {"drop": ["ALL"]}}
                self.assertEqual(container["securityContext"], wanted)
                self.assertFalse([port for port in container.get("ports", []) if "hostPort" in port])

    def test_selectors_find_the_nodes_and_not_the_job(self):
        objects = self.everything
        node, job = (objects[name]["spec"]["template"]["metadata"]["labels"] for name in ["StatefulSet/pbcache", "Job/pbcache-shrink"])
        for name in ["Service/pbcache", "Service/pbcache-ring", "StatefulSet/pbcache", "PodDisruptionBudget/pbcache"]:
            selector = objects[name]["spec"]["selector"]
            selector = selector.get("matchLabels", selector).items()
            self.assertTrue(selector <= node.items() and not selector <= job.items(), name)
        monitor = objects["ServiceMonitor/pbcache"]["spec"]
        services = [each for each in objects.values() if each["kind"] == "Service"]
        (scraped,) = [each for each in services if monitor["selector"]["matchLabels"].items() <= each["metadata"]["labels"].items()]
        self.assertIn(monitor["endpoints"][0]["port"], [port["name"] for port in scraped["spec"]["ports"]])
        self.assertNotIn("ServiceMonitor/pbcache", self.default)

    def test_values_reach_the_node_as_they_are(self):
        pod = self.everything["StatefulSet/pbcache"]["spec"]["template"]["spec"]
        wanted = {*EVERYTHING["extraArgs"], "--incoming_ip=127.0.0.1,100.64.0.0/10", "--requirepass_file=/etc/pbcache/secret/password"}
        self.assertLessEqual(wanted, set(pod["containers"][0]["args"]))
        self.assertEqual(pod["volumes"][0]["secret"]["secretName"], "mine")
        self.assertNotIn("Secret/pbcache", self.everything)

    def test_secrets_are_drawn_once_and_then_kept(self):
        drawn = [*self.default["Secret/pbcache"]["data"].values(), *render({})["Secret/pbcache"]["data"].values()]
        self.assertEqual(len(set(drawn)), 6)
        with http.server.ThreadingHTTPServer(("127.0.0.1", 0), ApiServer) as server, tempfile.TemporaryDirectory() as name:
            threading.Thread(target=server.serve_forever, daemon=True).start()
            cluster = {"name": "mock", "cluster": {"server": f"http://127.0.0.1:{server.server_port}"}}
            config = Path(name) / "config"
            config.write_text(json.dumps({"clusters": [cluster], "contexts": [{"name": "mock", "context": {"cluster": "mock"}}]}))
            # The mock knows no other kind of object.
            chart = shutil.copytree(CHART, Path(name) / "chart")
            for template in set(chart.glob("templates/*.yaml")) - {chart / "templates/secret.yaml"}:
                template.unlink()
            flags = ["--is-upgrade", "--dry-run=server", "--disable-openapi-validation"]
            objects = render({}, *flags, "--kubeconfig", config, "--kube-context", "mock", chart=chart)
            server.shutdown()
        self.assertEqual(objects["Secret/pbcache"]["data"], ApiServer.DATA)

    def test_wrong_values_are_refused(self):
        for values, part in [
            ({"image": ""}, "No image is published"),
            ({"replicas": 1}, "below redundancy"),
            ({"replicaCount": 5}, "replicaCount"),
            ({"failureTimeoutMs": 5000}, "failureTimeoutMs"),
            ({"resources": {"limits": None}}, "share of the memory limit"),
        ]:
            with self.subTest(values), self.assertRaisesRegex(ValueError, part):
                render(values)


class Life(unittest.TestCase):
    def test_no_acknowledged_item_is_lost(self):
        # The namespace of process ids ends every node with its play.
        unshare = ["unshare", "--map-root-user", "--mount", "--net", "--pid", "--mount-proc", "--kill-child"]
        trial = subprocess.run([*unshare, "true"], capture_output=True, text=True, check=False)
        if trial.returncode != 0:
            (self.fail if os.environ.get("CI") else self.skipTest)(f"no namespaces can be made: {trial.stderr}")
        command = [*unshare, sys.executable, "-B", Path(__file__).with_name("chart_play.py")]
        plays = {
            name: subprocess.Popen([*command, name], stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)
            for name in ["volumes", "memory"]
        }
        for name, play in plays.items():
            print(f"\n== {name}\n{play.communicate()[0]}", end="")
        self.assertEqual({name: play.returncode for name, play in plays.items()}, {"volumes": 0, "memory": 0})


if __name__ == "__main__":
    unittest.main()
