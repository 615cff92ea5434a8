"""The Helm chart on a real API server, in a namespace with the restricted pod security level and a ResourceQuota."""

import base64
import json
import ssl
import urllib.request
from functools import partial
from pathlib import Path
from typing import Any

import pods
from control_plane import PROD, ControlPlane
from engine import Container, Engine
from helm import CHART, Helm, certificates
from kubelet import NODES, TOKEN, Kubelet
from support import ROOT, Case, run, until

RELEASE_0_1_0 = "58fd2c22"
DOMAIN = "log-chronik-headless.prod.svc.cluster.local"
STATEFUL_SET = "apis/apps/v1/namespaces/prod/statefulsets/log-chronik"
JOBS = "apis/batch/v1/namespaces/prod/jobs"
QUOTA = {"requests.cpu": "8", "requests.memory": "8Gi", "limits.cpu": "16", "limits.memory": "8Gi"}
# The quota needs a limit on CPU, which the chart leaves to the user.
VALUES = {"resources": {"limits": {"cpu": 2}}, "persistence": {"storageClass": "growing"}}
PASSWORDS = {"admin": "the admin's password", "billing": "another password", "prometheus": "a third password"}


class Kubernetes(Case):
    def setUp(self) -> None:
        super().setUp()
        self.helm = Helm(self)
        self.api = api = ControlPlane(self, self.helm.kubeconfig)
        api.create("api/v1/namespaces", "prod", {"pod-security.kubernetes.io/enforce": "restricted"})
        api.create(f"{PROD}/resourcequotas", "quota", spec={"hard": QUOTA})
        for name in ["growing", "fixed"]:
            fields = {"provisioner": "example.com/none", "allowVolumeExpansion": name == "growing"}
            api.create("apis/storage.k8s.io/v1/storageclasses", name, **fields)
        until("the quota is counted", lambda: api.get(f"{PROD}/resourcequotas/quota")["status"].get("used"))
        until("the namespace has its CA", lambda: api.get(f"{PROD}/configmaps/kube-root-ca.crt"))
        self.engine = Engine(self)
        self.kubelet = Kubelet(api, self.engine)
        self.client = Container("client")
        self.engine.attach(self.client)
        self.login: list[str] = []

    def install(self, values: dict[str, Any], *flags: str, chart: Path = CHART) -> None:
        self.helm.run("install", "log", chart, *flags, values=json.dumps(VALUES | values))

    def upgrade(self, *pairs: str) -> str:
        return self.helm.run("upgrade", "log", CHART, "--reuse-values", *(f"--set={pair}" for pair in pairs))

    def wait_for_pods(self, count: int) -> None:
        def is_rolled_out() -> bool:
            self.assertEqual(self.kubelet.errors, [])
            found = self.api.get(STATEFUL_SET)
            counts = {found["status"].get(name, 0) for name in ["replicas", "readyReplicas", "updatedReplicas"]}
            return found["status"].get("observedGeneration") == found["metadata"]["generation"] and counts == {count}

        until(f"{count} pods are up to date and ready", is_rolled_out)

    def chronik(self, *args: str, stdin: str = "") -> str:
        return self.engine.chronik(self.client, *args, *self.login, "-b", f"log-chronik-0.{DOMAIN}:9092", stdin=stdin)

    def claim_sizes(self) -> list[str]:
        claims = self.api.get(f"{PROD}/persistentvolumeclaims")["items"]
        return [claim["spec"]["resources"]["requests"]["storage"] for claim in claims]

    def log_of(self, job: str) -> str:
        return "".join(log for pod, log in list(self.kubelet.logs.items()) if pod.startswith(f"log-chronik-{job}-"))

    def test_a_release_of_0_1_0_upgrades_grows_its_volumes_and_scales_both_ways(self) -> None:
        archive = self.dir / "old.tar"
        run("git", "-c", "safe.directory=*", "-C", ROOT, "archive", "-o", archive, RELEASE_0_1_0, "deploy/helm")
        run("tar", "-xf", archive, "-C", self.dir)
        values = {"config": {"num.partitions": 4, "log.retention.ms": 604800000}, "topics": ["orders"]}
        self.install(values, chart=self.dir / "deploy/helm/chronik")
        self.wait_for_pods(3)
        records = "".join(f"{number}\n" for number in range(100))
        self.chronik("produce", "orders", stdin=records)
        secret = self.api.get(f"{PROD}/secrets/log-chronik-cluster")["data"]

        # The reused values have none of the defaults that later charts added.
        added = "rack.enabled=true,external.enabled=true,external.type=NodePort,external.allowWithoutAuth=true"
        self.upgrade("config.num.partitions=6", "persistence.size=50Gi", added)
        self.wait_for_pods(3)
        self.assertEqual(self.api.get(f"{PROD}/secrets/log-chronik-cluster")["data"], secret)
        until("the claims have grown", lambda: self.claim_sizes() == 3 * ["50Gi"])
        with self.assertRaisesRegex(AssertionError, "cannot shrink"):
            self.upgrade("persistence.size=10Gi")

        # The sixth pod never starts, as in a Kubernetes cluster that is full.
        self.kubelet.unschedulable.add("log-chronik-5")
        self.upgrade("replicas=6")
        self.chronik("cluster", "status", "--wait-healthy", "90s", "--nodes", "5")
        until("the new claims have grown", lambda: self.claim_sizes() == 6 * ["50Gi"])
        self.chronik("topic", "create", "wide", "--replication-factor", "4")
        self.chronik("cluster", "reassign", "orders", "--replicas", "4,3,0", "--wait")
        with self.assertRaisesRegex(AssertionError, "pre-upgrade hooks failed"):
            self.upgrade("replicas=3")
        self.assertRegex(self.log_of("scale-down"), "no node was removed.*more replicas: wide")
        self.assertEqual(self.api.get(STATEFUL_SET)["spec"]["replicas"], 6)
        self.chronik("cluster", "status", "--wait-healthy", "1m", "--nodes", "5")

        self.chronik("topic", "delete", "wide")
        self.upgrade("replicas=3")
        self.wait_for_pods(3)
        self.chronik("cluster", "status", "--wait-healthy", "90s", "--nodes", "3")
        consumed = self.chronik("consume", "orders", "--from-beginning", "-e")
        self.assertEqual(sorted(consumed.split()), sorted(records.split()))

        with self.assertRaisesRegex(AssertionError, "kubectl delete pvc -n prod data-log-chronik-3"):
            self.upgrade("replicas=4")
        self.api.send("DELETE", f"{PROD}/persistentvolumeclaims/data-log-chronik-3")
        until("the claim is gone", lambda: len(self.claim_sizes()) == 5)
        self.assertIn("stay larger than persistence.size", self.upgrade("replicas=4", "persistence.size=30Gi"))
        self.chronik("cluster", "status", "--wait-healthy", "90s", "--nodes", "4")

    def test_one_pod_grows_to_three_voters_and_shrinks_again(self) -> None:
        def wait_for_voters(count: int) -> None:
            self.wait_for_pods(count)
            self.chronik("cluster", "status", "--wait-healthy", "90s", "--nodes", str(count))
            status = partial(self.chronik, "cluster", "status", "--json")
            until(f"{count} nodes vote", lambda: json.loads(status())["metadata"]["voters"] == count)
            self.assertEqual(self.chronik("consume", "greetings", "--last", "1"), "hello\n")

        # The hook of the last pod would wait in vain for a safe moment.
        self.install({"replicas": 1, "preStopWaitSeconds": 0})
        self.wait_for_pods(1)
        self.chronik("produce", "greetings", stdin="hello\n")
        self.upgrade("replicas=3")
        wait_for_voters(3)
        self.upgrade("replicas=1")
        wait_for_voters(1)
        for ordinal in [1, 2]:
            self.api.send("DELETE", f"{PROD}/persistentvolumeclaims/data-log-chronik-{ordinal}")
        until("the claims are gone", lambda: len(self.claim_sizes()) == 1)
        self.upgrade("replicas=3")
        wait_for_voters(3)

    def test_a_secured_cluster_has_racks_external_addresses_and_a_service_monitor(self) -> None:
        self.define("monitoring.coreos.com", "ServiceMonitor")
        tls = certificates(self.engine, f"*.{DOMAIN}", *NODES.values())
        self.api.create(f"{PROD}/secrets", "tls", stringData=tls)
        self.api.create(f"{PROD}/secrets", "passwords", stringData=PASSWORDS)
        files = self.engine.volume("client", PASSWORDS | {"ca.crt": tls["ca.crt"]})
        self.client.mounts["/login"] = files
        self.login = ["--tls-ca=/login/ca.crt", "--sasl-username=admin", "--sasl-password-file=/login/admin"]
        user = {"name": "billing", "acls": [["--producer", "--consumer", "--topic", "orders", "--group", 20000000]]}
        self.install(
            {
                "topics": ["orders:3"],
                "tls": {"existingSecret": "tls"},
                "auth": {"existingSecret": "passwords", "users": [user]},
                "rack": {"enabled": True},
                "external": {"enabled": True, "type": "NodePort", "firstNodePort": 31090},
                "serviceMonitor": {"enabled": True, "user": "prometheus", "labels": {"release": 1}},
            }
        )
        self.wait_for_pods(3)
        for ordinal, host in enumerate(NODES.values()):
            self.assertIn(f"zone-{ordinal}", self.chronik("config", "describe", "--broker", str(ordinal)))
            self.assertNotIn(TOKEN, self.kubelet.running[f"log-chronik-{ordinal}"].mounts)
            self.forward(ordinal, host, "nodePort")

        # This client cannot resolve the names of pods.
        outside = [self.unpack_tarball() / "bin/chronik"]
        login = ["-b", f"{NODES['worker-1']}:31091", "--tls-ca", files / "ca.crt"]
        with self.assertRaises(AssertionError):
            run(*outside, "topic", "list", *login)
        login += ["--sasl-username", "billing", "--sasl-password-file", files / "billing"]
        for partition in "012":
            run(*outside, "produce", "orders", "-p", partition, *login, input=f"{partition}\n")
        consumed = run(*outside, "consume", "orders", "-g", "20000000", "--from-beginning", "-e", *login)
        self.assertEqual(sorted(consumed.split()), ["0", "1", "2"])
        self.assertIn("chronik_active_controller", self.scrape())

        # The Jobs log in, before and after the change.
        self.upgrade("replicas=4")
        self.chronik("cluster", "status", "--wait-healthy", "90s", "--nodes", "4")
        self.upgrade("replicas=3")
        self.assertIn("node 3 is removed", self.log_of("scale-down"))
        self.assertEqual(self.api.get(f"{PROD}/services/log-chronik-3-external"), {})

    def test_a_pod_waits_for_its_label_and_its_load_balancer_and_keeps_its_data_when_stopped(self) -> None:
        flags = [
            "--set=persistence.storageClass=fixed,image.tag=20270101,rack.label=rack",
            "--set=podAnnotations.prometheus.io/port=9080,nodeSelector.example.com/fast=true",
            "--set=extraEnv[0].name=CHRONIK_NUM_PARTITIONS,extraEnv[0].value=2",
            "--set=extraEnv[1].name=CHRONIK_CLUSTER_SECRET,extraEnv[1].value=1234567890123456789",
            "--set=tolerations[0].key=kafka,tolerations[0].value=true,image.pullSecrets={registry}",
        ]
        external = {"enabled": True, "allowWithoutAuth": True, "annotations": {"name": "$(POD_NAME).example"}}
        self.install({"replicas": 1, "rack": {"enabled": True}, "external": external}, *flags)
        template = self.api.get(STATEFUL_SET)["spec"]["template"]
        self.assertEqual(template["metadata"]["annotations"]["prometheus.io/port"], "9080")
        self.assertEqual(template["spec"]["nodeSelector"], {"example.com/fast": "true"})
        until("the label is missed", lambda: "has no label rack" in self.kubelet.logs.get("log-chronik-0", ""))
        self.api.send("PATCH", "api/v1/nodes/worker-0", {"metadata": {"labels": {"rack": "1"}}})
        log = self.dir.parent / "deploy-log-chronik-0.log"
        until("the address is missed", lambda: "waiting for the address" in log.read_text())
        service = f"{PROD}/services/log-chronik-0-external"
        self.assertEqual(self.api.get(service)["metadata"]["annotations"]["name"], "log-chronik-0.example")
        self.api.set_status(service, loadBalancer={"ingress": [{"hostname": "localhost"}]})
        self.wait_for_pods(1)
        self.forward(0, "127.0.0.1", "port")
        outside = self.unpack_tarball() / "bin/chronik"
        run(outside, "produce", "greetings", "-p1", "-b", "localhost:9094", input="hello\n")

        # Pods that were admitted with a fixed user keep it on OpenShift, also through a stop.
        self.define("security.openshift.io", "SecurityContextConstraint")
        self.assertIn("A Job grows the volumes", self.upgrade("persistence.size=1Ti"))
        until("the Job gives the reason", lambda: "must have allowVolumeExpansion" in self.log_of("grow"))
        self.assertIn("kubectl patch pvc", self.upgrade("persistence.growClaims=false"))
        self.upgrade("replicas=0")
        self.wait_for_pods(0)
        until("the Job is gone", lambda: not self.api.get(JOBS)["items"])
        self.upgrade("replicas=1")
        self.assertEqual(self.api.get(STATEFUL_SET)["spec"]["template"]["spec"]["securityContext"]["runAsUser"], 65532)
        self.wait_for_pods(1)
        self.assertEqual(self.chronik("consume", "greetings", "--last", "1"), "hello\n")

    def define(self, group: str, kind: str) -> None:
        """Defines a custom resource that takes any fields."""
        schema = {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}}
        plural, versions = f"{kind.lower()}s", [{"name": "v1", "served": True, "storage": True, "schema": schema}]
        spec = {"group": group, "scope": "Namespaced", "names": {"kind": kind, "plural": plural}, "versions": versions}
        self.api.create("apis/apiextensions.k8s.io/v1/customresourcedefinitions", f"{plural}.{group}", spec=spec)
        until(f"{kind} is served", lambda: self.api.get(f"apis/{group}/v1"))

    def selected(self, resource: str, labels: dict[str, str]) -> list[Any]:
        selector = ",".join(f"{name}={value}" for name, value in labels.items())
        return list(self.api.get(f"{PROD}/{resource}?labelSelector={selector}")["items"])

    def forward(self, ordinal: int, host: str, field: str) -> None:
        """Does for the external Service of a pod what kube-proxy or a load balancer would."""
        service = self.api.get(f"{PROD}/services/log-chronik-{ordinal}-external")["spec"]
        (pod,), (port,) = self.selected("pods", service["selector"]), service["ports"]
        target = pods.port(pod["spec"]["containers"][0], port["targetPort"])
        self.engine.publish(host, port[field], self.kubelet.running[pod["metadata"]["name"]], target)

    def scrape(self) -> str:
        """Reads the metrics of the last pod with what the ServiceMonitor gives to Prometheus."""
        monitor = self.api.get("apis/monitoring.coreos.com/v1/namespaces/prod/servicemonitors/log-chronik")["spec"]
        (service,), (endpoint,) = self.selected("services", monitor["selector"]["matchLabels"]), monitor["endpoints"]
        (port,) = (port["targetPort"] for port in service["spec"]["ports"] if port["name"] == endpoint["port"])

        def secret(reference: dict[str, str]) -> str:
            return self.kubelet.read("secret", reference["name"])[reference["key"]]

        class NamedServer(ssl.SSLContext):
            def wrap_socket(self, sock: Any, **_: Any) -> ssl.SSLSocket:
                return super().wrap_socket(sock, server_hostname=endpoint["tlsConfig"]["serverName"])

        context = NamedServer(ssl.PROTOCOL_TLS_CLIENT)
        context.load_verify_locations(cadata=secret(endpoint["tlsConfig"]["ca"]["secret"]))
        login = f"{secret(endpoint['basicAuth']['username'])}:{secret(endpoint['basicAuth']['password'])}"
        url = f"{endpoint['scheme']}://{self.kubelet.running['log-chronik-2'].address}:{port}{endpoint['path']}"
        request = urllib.request.Request(url, headers={"Authorization": b"Basic " + base64.b64encode(login.encode())})
        with urllib.request.urlopen(request, context=context) as response:
            return str(response.read().decode())
