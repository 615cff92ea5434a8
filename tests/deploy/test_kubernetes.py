"""The Helm chart on a real kubelet."""

import base64
import json
import re
import ssl
import urllib.request
from functools import partial
from typing import Any

import ports
from control_plane import HOST
from helm import CHART, certificates
from kubelet import NODE
from release import VALUES, Load, Release
from support import ROOT, run, succeeds, until, version

RELEASE_0_1_0 = "58fd2c22"
PASSWORDS = {"admin": "the admin's password", "billing": "another password", "prometheus": "a third password"}
RECORDS = "".join(f"{number}\n" for number in range(100))
# Below the outage that the stop of a second pod causes, and far above an election.
PAUSE_MAX = 20


class Kubernetes(Release):
    def check_records(self) -> None:
        consumed = self.chronik("consume", "orders", "--from-beginning", "-e")
        self.assertEqual(sorted(consumed.split()), sorted(RECORDS.split()))

    def create_certificates(self) -> None:
        tls = certificates(self.binary, f"*.{self.domain}", self.service, HOST)
        self.api.create(f"{self.core}/secrets", "tls", stringData=tls)
        (self.dir / "ca.crt").write_text(tls["ca.crt"])

    def test_under_load_it_upgrades_scales_loses_a_pod_and_a_volume_and_restores(self) -> None:
        self.dns.keep_seconds = 30
        shared = {"accessModes": ["ReadWriteMany"], "storageClassName": "fixed"}
        shared["resources"] = {"requests": {"storage": "1Gi"}}
        self.api.create(f"{self.core}/persistentvolumeclaims", "store", spec=shared)
        self.install(
            {
                "config": {"chronik.remote.upload.interval.ms": 2000},
                "journal": {"enabled": True},
                "backup": {"url": "file:///mnt/store", "verify": {"schedule": "0 3 29 2 *"}},
                "extraVolumes": [{"name": "store", "persistentVolumeClaim": {"claimName": "store"}}],
                "extraVolumeMounts": [{"name": "store", "mountPath": "/mnt/store"}],
            }
        )
        self.wait_until_healthy(3)
        self.assertTrue(list(self.volumes.path(self.claims()["journal-log-chronik-0"]).glob("journal-*/*")))
        self.chronik("produce", "orders", stdin=RECORDS)
        load = Load(self)

        self.upgrade("config.num.partitions=2", f"image.tag={version()}-shell")
        self.wait_until_healthy(3)
        self.upgrade("replicas=4")
        self.wait_until_healthy(4)
        self.chronik("cluster", "rebalance", "--wait")
        self.upgrade("replicas=3")
        self.wait_until_healthy(3)

        self.crash(1)
        self.wait_until_healthy(3)
        for claim in ["data-log-chronik-2", "journal-log-chronik-2"]:
            self.kubectl("delete", "pvc", claim, "--wait=false")
        lost = self.claims()["data-log-chronik-2"]["metadata"]["uid"]
        self.replace(2)
        self.wait_until_healthy(3)
        self.assertNotEqual(self.claims()["data-log-chronik-2"]["metadata"]["uid"], lost)

        self.in_pod("remote", "status", "--wait", "1m")
        self.chronik("topic", "delete", "orders")
        until("the deletion is stored", lambda: "deleted" in self.in_pod("remote", "list"))
        self.in_pod("remote", "restore", "orders")
        self.check_records()
        self.kubectl("create", "job", "verify", "--from=cronjob/log-chronik-verify")
        until("the backup is checked", lambda: "no object is missing" in self.logs("job/verify", "verify"))
        load.finish(PAUSE_MAX)

    def test_no_mistake_in_an_upgrade_interrupts_writes(self) -> None:
        self.install({})
        self.wait_until_healthy(3)
        load = Load(self)
        mistake = "config.log.retention.hour=24"
        self.assertRegex(self.refusal(mistake), "did you mean log.retention.hours")
        self.assertIn("num.partitions", self.refusal("extraEnv.CHRONIK_NUM_PARTITIONS=many"))
        self.api.create(f"{self.core}/secrets", "other", stringData={"secret": "another secret of the test"})
        self.assertIn("another cluster secret", self.refusal("clusterSecret.existingSecret=other"))

        self.upgrade(mistake, "checkSettings=false")
        until("the last pod fails", lambda: self.container(2).get("restartCount"))
        self.upgrade("config.log.retention.day=1")
        until("the last pod fails anew", lambda: "log.retention.day" in self.logs("log-chronik-2"))
        load.finish(PAUSE_MAX)
        # This interrupts writes, because the last pod is down too.
        self.crash(0)
        self.chronik("produce", "pulse", stdin="hello\n")
        self.helm.run("rollback", "log", "1")
        self.wait_until_healthy(3)

        secret = self.api.get(f"{self.core}/secrets/log-chronik-cluster")["data"]
        self.api.create(f"{self.core}/secrets", "same", data=secret)
        self.upgrade("clusterSecret.existingSecret=same", "config.num.partitions=2")
        self.assertEqual(self.api.get(f"{self.core}/secrets/log-chronik-cluster")["data"], secret)
        self.wait_until_healthy(3)
        (in_use,) = (it["configMap"]["name"] for it in self.pod(0)["spec"]["volumes"] if it["name"] == "config")
        self.helm.run("rollback", "log", "1")
        self.assertIn(in_use, self.config_maps())
        self.wait_until_healthy(3)

        self.chronik("topic", "delete", "pulse")
        load = Load(self)
        volume = self.volumes.path(self.claims()["data-log-chronik-0"])
        volume.rename(volume.with_suffix(".away"))
        self.replace(0)
        refusal = self.refusal("config.num.partitions=3")
        self.assertIn("while log-chronik-0 is not ready", refusal)
        (override,) = re.findall(r"--set (skipChecksInRevision=\d+)", refusal)
        dry_run = ["upgrade", "log", CHART, "--reuse-values", "--dry-run=server", "--set=config.num.partitions=3"]
        self.helm.run(*dry_run, "--set", override)
        # An upgrade that restarts nothing is allowed, and the override does not outlast it.
        self.upgrade(override)
        self.assertIn("is not ready", self.refusal("config.num.partitions=3"))
        volume.with_suffix(".away").rename(volume)
        self.wait_until_healthy(3)
        load.finish(PAUSE_MAX)
        self.upgrade()
        self.assertEqual(len(self.config_maps()), 1)

    def config_maps(self) -> set[str]:
        found = self.selected("configmaps", {"app.kubernetes.io/instance": "log"})
        return {item["metadata"]["name"] for item in found if "helm.sh/hook" not in item["metadata"]["annotations"]}

    def test_a_running_release_gets_tls_and_a_journal_in_the_steps_that_the_refusals_name(self) -> None:
        self.install({"topics": ["orders:3"]})
        self.wait_until_healthy(3)
        self.chronik("produce", "orders", stdin=RECORDS)
        self.create_certificates()
        self.assertIn("accept, then connect, then require", self.refusal("tls.existingSecret=tls"))
        self.upgrade("tls.existingSecret=tls", "config.chronik.internal.tls=accept")
        self.assertIn("which has off", self.refusal("config.chronik.internal.tls=connect"))
        self.login = ["--tls-ca", self.dir / "ca.crt"]
        self.wait_until_healthy(3)
        load = Load(self)

        (command,) = re.findall("run `kubectl (.*)`", self.refusal("journal.enabled=true"))
        self.kubectl(*command.split())
        self.upgrade("journal.enabled=true", "config.chronik.internal.tls=connect")
        for ordinal in range(3):
            self.replace(ordinal, grace_seconds=100)
            until(f"pod {ordinal} is ready", lambda ordinal=ordinal: self.container(ordinal).get("ready"))
        self.wait_until_healthy(3)
        self.assertIn("kubectl patch pvc", self.refusal("journal.size=20Gi"))
        self.assertIn("journal_moved", self.logs("log-chronik-0"))

        (setting,) = re.findall(r"--set (config.chronik.journal.dir=/[^,]*)", self.refusal("journal.enabled=false"))
        self.upgrade(setting, "config.chronik.internal.tls=require")
        self.wait_until_healthy(3)
        self.assertEqual(list(self.volumes.path(self.claims()["journal-log-chronik-0"]).glob("journal-*/*")), [])
        self.kubectl(*command.split())
        self.upgrade("journal.enabled=false", "config.chronik.journal.dir=null")
        self.wait_until_healthy(3)
        load.finish(PAUSE_MAX)
        self.check_records()
        self.assertIn("connect, then accept, then off", self.refusal("config.chronik.internal.tls=off"))

    def test_a_release_of_0_1_0_upgrades_grows_its_volumes_and_scales_both_ways(self) -> None:
        archive = self.dir / "old.tar"
        run("git", "-c", "safe.directory=*", "-C", ROOT, "archive", "-o", archive, RELEASE_0_1_0, "deploy/helm")
        run("tar", "-xf", archive, "-C", self.dir)
        values = {"config": {"num.partitions": 4, "log.retention.ms": 604800000}, "topics": ["orders"]}
        self.install(values | {"image": {"tag": version()}}, chart=self.dir / "deploy/helm/chronik")
        self.wait_until_healthy(3)
        self.chronik("produce", "orders", stdin=RECORDS)
        secret = self.api.get(f"{self.core}/secrets/log-chronik-cluster")["data"]
        shared = self.api.get(f"{self.core}/configmaps/log-chronik")["data"]

        # The reused values have none of the defaults that later charts added.
        added = "rack.enabled=true,external.enabled=true,external.type=NodePort,external.allowWithoutAuth=true"
        self.kubectl("label", "--overwrite", "node", NODE, "topology.kubernetes.io/zone=zone-a")
        self.upgrade("config.num.partitions=6", "persistence.size=50Gi", added)
        self.assertEqual(self.api.get(f"{self.core}/configmaps/log-chronik")["data"], shared)
        self.wait_until_healthy(3)
        self.assertEqual(self.api.get(f"{self.core}/secrets/log-chronik-cluster")["data"], secret)
        until("the claims have grown", lambda: self.claim_sizes() == 3 * ["50Gi"])
        self.assertIn("cannot shrink", self.refusal("persistence.size=10Gi"))

        self.upgrade("replicas=5")
        self.wait_until_healthy(5)
        # The sixth pod never starts, as in a Kubernetes cluster that is full.
        self.kubectl("patch", "quota", "quota", "--patch", json.dumps({"spec": {"hard": {"limits.cpu": "11"}}}))
        self.upgrade("replicas=6")
        until("the new claims have grown", lambda: self.claim_sizes() == 6 * ["50Gi"])
        self.chronik("topic", "create", "wide", "--replication-factor", "4")
        self.chronik("cluster", "reassign", "orders", "--replicas", "4,3,0", "--wait")
        self.assertRegex(self.refusal("replicas=3"), "no node was removed.*more replicas: wide")
        self.chronik("cluster", "status", "--wait-healthy", "1m", "--nodes", "5")

        self.chronik("topic", "delete", "wide")
        self.upgrade("replicas=3")
        self.wait_until_healthy(3)
        self.check_records()

        self.assertIn(f"kubectl delete pvc -n {self.namespace} data-log-chronik-3", self.refusal("replicas=4"))
        self.kubectl("delete", "pvc", "data-log-chronik-3")
        self.assertIn("stay larger than persistence.size", self.upgrade("replicas=4", "persistence.size=30Gi"))
        self.wait_until_healthy(4)

    def test_one_pod_grows_to_three_voters_and_shrinks_again(self) -> None:
        def wait_for_voters(count: int) -> None:
            self.wait_until_healthy(count)
            status = partial(self.chronik, "cluster", "status", "--json")
            until(f"{count} nodes vote", lambda: json.loads(status())["metadata"]["voters"] == count)
            self.assertEqual(self.chronik("consume", "greetings", "--last", "1"), "hello\n")

        # The hook of the last pod would wait in vain for a safe moment. The image does not know this user.
        assigned = {"runAsUser": 1000650000, "runAsGroup": 0, "fsGroup": 1000650000}
        self.install({"replicas": 1, "preStopWaitSeconds": 0, "openShift": True, "podSecurityContext": assigned})
        self.wait_until_healthy(1)
        self.chronik("produce", "greetings", stdin="hello\n")
        self.upgrade("replicas=3")
        wait_for_voters(3)
        # The topic has grown with the cluster.
        self.chronik("topic", "alter", "greetings", "--replication-factor=1", "--wait")
        # Without the StatefulSet, the pods tell which nodes must be removed.
        self.kubectl("delete", "statefulset", "log-chronik", "--cascade=orphan")
        self.upgrade("replicas=1")
        wait_for_voters(1)
        self.kubectl("delete", "pvc", "data-log-chronik-1", "data-log-chronik-2")
        self.upgrade("replicas=3")
        wait_for_voters(3)

    def test_a_secured_release_has_users_racks_external_addresses_and_commands_in_its_pods(self) -> None:
        self.define("monitoring.coreos.com", "ServiceMonitor")
        self.create_certificates()
        self.api.create(f"{self.core}/secrets", "passwords", stringData=PASSWORDS)
        for name, password in PASSWORDS.items():
            (self.dir / name).write_text(password)
        ca = ["--tls-ca", self.dir / "ca.crt"]
        self.login = [*ca, "--sasl-username=admin", "--sasl-password-file", self.dir / "admin"]
        self.kubectl("label", "--overwrite", "node", NODE, "topology.kubernetes.io/zone=zone-a")
        # Nothing listens there.
        keys = {"AWS_ENDPOINT_URL": "http://127.0.0.1:9", "AWS_ACCESS_KEY_ID": "a", "AWS_SECRET_ACCESS_KEY": "b"}
        self.api.create(f"{self.core}/secrets", "keys", stringData=keys)
        self.install(
            {
                "topics": ["orders:3"],
                "tls": {"existingSecret": "tls"},
                "auth": {"existingSecret": "passwords"},
                "backup": {"url": "s3://backups/chronik", "existingSecret": "keys"},
                "rack": {"enabled": True},
                "external": {"enabled": True, "type": "NodePort", "firstNodePort": 31090},
                "serviceMonitor": {"enabled": True, "user": "prometheus", "labels": {"release": 1}},
            }
        )
        self.wait_for_pods(3)
        until("the backup fails", lambda: not succeeds(*self.command("cluster", "status")))
        user = "auth.users[0].name=billing,auth.users[0].acls[0]"
        self.assertIn("--topics", self.refusal(user + "={--producer,--topics,orders}"))
        self.upgrade(user + "={--producer,--consumer,--topic,orders,--group,20000000}")

        self.assertIn("zone-a", self.chronik("config", "describe", "--broker", "2"))
        self.assertNotIn("serviceaccount", json.dumps(self.pod(0)["spec"]["containers"]))
        outside = ["-b", f"{HOST}:31091", *ca]
        self.assertFalse(succeeds(self.binary, "topic", "list", *outside))
        outside += ["--sasl-username", "billing", "--sasl-password-file", self.dir / "billing"]
        for partition in "012":
            run(self.binary, "produce", "orders", "-p", partition, *outside, input=f"{partition}\n")
        in_group = ["-g", "20000000", "--commit"]
        consumed = run(self.binary, "consume", "orders", *in_group, "--from-beginning", "-e", *outside)
        self.assertEqual(sorted(consumed.split()), ["0", "1", "2"])
        self.assertIn("chronik_active_controller", self.scrape())

        shared = {"accessModes": ["ReadWriteMany"], "storageClassName": "fixed"}
        shared["resources"] = {"requests": {"storage": "1Gi"}}
        self.api.create(f"{self.core}/persistentvolumeclaims", "store", spec=shared)
        self.upgrade(
            "backup.url=file:///mnt/store,config.chronik.remote.upload.interval.ms=2000,replicas=4",
            "extraVolumes[0].name=store,extraVolumes[0].persistentVolumeClaim.claimName=store",
            "extraVolumeMounts[0].name=store,extraVolumeMounts[0].mountPath=/mnt/store",
        )
        self.wait_until_healthy(4)
        self.in_pod("cluster", "upgrade", ordinal=3)
        self.in_pod("cluster", "status")
        self.in_pod("remote", "status", "--wait", "1m")
        self.in_pod("topic", "delete", "orders")
        until("the deletion is stored", lambda: "deleted" in self.in_pod("remote", "list"))
        self.in_pod("remote", "restore", "orders")
        self.assertEqual(sorted(self.in_pod("consume", "orders", "--from-beginning").split()), ["0", "1", "2"])
        # The admin's login stays with the release's own address.
        with self.assertRaisesRegex(AssertionError, "--tls"):
            self.in_pod("topic", "list", "-b", "127.0.0.1:9092")
        self.upgrade("replicas=3")
        self.wait_until_healthy(3)
        self.assertEqual(self.api.get(f"{self.core}/services/log-chronik-3-external"), {})

    def test_a_bare_install_is_closed_and_keeps_its_keys(self) -> None:
        def secret(name: str) -> dict[str, str]:
            data = self.api.get(f"{self.core}/secrets/log-chronik-generated-{name}").get("data", {})
            return {key: base64.b64decode(value).decode() for key, value in data.items()}

        def log_in(user: str) -> None:
            (self.dir / "ca.crt").write_text(secret("tls")["ca.crt"])
            (self.dir / "password").write_text(secret("users")[user])
            password = f"--sasl-password-file={self.dir / 'password'}"
            self.login = [f"--tls-ca={self.dir / 'ca.crt'}", f"--sasl-username={user}", password]

        bare = json.dumps(VALUES | {"schemaRegistry": {"enabled": True}, "preStopWaitSeconds": 0})
        self.helm.run("install", "log", CHART, values=bare)
        log_in("admin")
        self.wait_until_healthy(3)
        self.assertIn("\nno findings", self.in_pod("security", "check"))
        self.chronik("produce", ports.TOPIC, stdin=ports.RECORD)
        listening = ports.listening(run("pgrep", "--oldest", "--exact", "chronik").strip())
        self.assertEqual(listening, {8081, 9080, 9092, 9192})
        self.assertEqual(ports.exposing(self.pod(0)["status"]["podIP"], listening), set())

        before = (secret("tls"), secret("users")["admin"])
        self.upgrade("auth.users[0].name=shop,auth.users[0].acls[0]={--producer,--topic,greetings}")
        self.helm.run("uninstall", "log", "--wait")
        until("the pods are gone", lambda: not self.api.get(f"{self.core}/pods")["items"])
        self.helm.run("install", "log", CHART, values=bare)
        self.assertEqual((secret("tls"), secret("users")["admin"]), before)
        self.wait_until_healthy(3)
        log_in("shop")
        self.chronik("produce", ports.TOPIC, stdin="from the shop")

    def test_an_open_release_stays_open_in_an_upgrade_without_its_values_and_can_be_closed(self) -> None:
        self.install({"replicas": 1})
        self.helm.run("upgrade", "log", CHART, values=json.dumps(VALUES | {"replicas": 1}))
        self.wait_until_healthy(1)
        self.upgrade("tls.enabled=true", "auth.enabled=true")
        self.wait_for_pods(1)
        self.assertIn("\nno findings", self.in_pod("security", "check"))

    def test_an_acl_that_leaves_the_applied_file_is_removed(self) -> None:
        self.api.create(f"{self.core}/secrets", "passwords", stringData={"admin": "the admin's", "shop": "the shop's"})
        self.api.create(f"{self.core}/configmaps", "schemas", data={"no.avsc": '"string"'})
        text = "topics: {no: {partitions: %d}}\nschemas: {no-value: {file: no.avsc}}\n"
        text += "users:\n  shop:\n    password: {env: SHOP_PASSWORD}\n    acls: [%s]"
        files = {"file": text % (1, "{topic: no, allow: read}"), "existingConfigMap": "schemas"}
        features = {"auth": {"existingSecret": "passwords"}, "schemaRegistry": {"enabled": True}}
        self.install({"replicas": 1, "voters": 1, "apply": files} | features)
        self.assertIn("shop", self.in_pod("user", "list"))
        self.assertRegex(self.in_pod("acl", "list"), "no +LITERAL +User:shop")
        self.assertIn("keys of no move", self.refusal("apply.file=" + text % (2, "")))
        self.upgrade("apply.file=" + text % (2, ""), "apply.confirmInRevision=3")
        self.assertIn("no ACLs", self.in_pod("acl", "list"))

    def test_a_pod_waits_for_its_label_and_its_load_balancer_and_keeps_its_data_when_stopped(self) -> None:
        flags = [
            "--set=persistence.storageClass=fixed,rack.label=rack",
            "--set=podAnnotations.prometheus.io/port=9080,nodeSelector.example.com/fast=true",
            "--set=extraEnv[0].name=CHRONIK_NUM_PARTITIONS,extraEnv[0].value=2",
            "--set=extraEnv[1].name=CHRONIK_CLUSTER_SECRET,extraEnv[1].value=1234567890123456789",
            "--set=tolerations[0].key=kafka,tolerations[0].value=true,image.pullSecrets={registry}",
        ]
        self.kubectl("label", "node", NODE, "example.com/fast=true")
        external = {"enabled": True, "allowWithoutAuth": True, "annotations": {"name": "$(POD_NAME).example"}}
        self.install({"replicas": 1, "rack": {"enabled": True}, "external": external}, *flags)
        self.assertEqual(
            self.stateful_set()["spec"]["template"]["metadata"]["annotations"]["prometheus.io/port"], "9080"
        )
        configure = partial(self.logs, "log-chronik-0", "configure")
        until("the label is missed", lambda: "has no label rack" in configure())
        self.kubectl("label", "node", NODE, "rack=1")
        until("the address is missed", lambda: "waiting for the address" in configure())
        service = f"{self.core}/services/log-chronik-0-external"
        self.assertEqual(self.api.get(service)["metadata"]["annotations"]["name"], "log-chronik-0.example")
        # kube-proxy forwards it.
        self.api.set_status(service, loadBalancer={"ingress": [{"ip": "10.96.0.2"}]})
        self.wait_until_healthy(1)
        run(self.binary, "produce", "greetings", "-p1", "-b", "10.96.0.2:9094", input="hello\n")

        # Pods that were admitted with a fixed user keep it on OpenShift, also through a stop.
        self.define("security.openshift.io", "SecurityContextConstraint")
        self.addCleanup(self.kubectl, "delete", "crd", "securitycontextconstraints.security.openshift.io")
        (job,) = re.findall(r"job/\S+", self.upgrade("persistence.size=1Ti"))
        until("the Job gives the reason", lambda: "must have allowVolumeExpansion" in self.logs(job, "grow"))
        self.assertIn("kubectl patch pvc", self.upgrade("persistence.growClaims=false"))
        self.upgrade("replicas=0")
        self.wait_for_pods(0)
        until("the Job is gone", lambda: not self.kubectl("get", "jobs"))
        self.upgrade("replicas=1")
        self.assertEqual(self.stateful_set()["spec"]["template"]["spec"]["securityContext"]["runAsUser"], 65532)
        self.wait_until_healthy(1)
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
        return list(self.api.get(f"{self.core}/{resource}?labelSelector={selector}")["items"])

    def scrape(self) -> str:
        """Reads the metrics of the last pod with what the ServiceMonitor gives to Prometheus."""
        monitor = json.loads(self.kubectl("get", "servicemonitor/log-chronik", "--output=json"))["spec"]
        (service,), (endpoint,) = self.selected("services", monitor["selector"]["matchLabels"]), monitor["endpoints"]
        (port,) = (port["targetPort"] for port in service["spec"]["ports"] if port["name"] == endpoint["port"])

        def secret(reference: dict[str, str]) -> str:
            data = self.api.get(f"{self.core}/secrets/{reference['name']}")["data"]
            return base64.b64decode(data[reference["key"]]).decode()

        class NamedServer(ssl.SSLContext):
            def wrap_socket(self, sock: Any, **_: Any) -> ssl.SSLSocket:
                return super().wrap_socket(sock, server_hostname=endpoint["tlsConfig"]["serverName"])

        context = NamedServer(ssl.PROTOCOL_TLS_CLIENT)
        context.load_verify_locations(cadata=secret(endpoint["tlsConfig"]["ca"]["secret"]))
        login = f"{secret(endpoint['basicAuth']['username'])}:{secret(endpoint['basicAuth']['password'])}"
        url = f"{endpoint['scheme']}://{self.pod(2)['status']['podIP']}:{port}{endpoint['path']}"
        request = urllib.request.Request(url, headers={"Authorization": b"Basic " + base64.b64encode(login.encode())})
        with urllib.request.urlopen(request, context=context) as response:
            return str(response.read().decode())
