"""The Helm chart without an API server: values arrive as typed."""

import tomllib
from typing import Any

from helm import CHART, Helm
from support import Case, run


class Values(Case):
    def setUp(self) -> None:
        super().setUp()
        self.helm = Helm(self)

    def settings(self, *args: str, values: str = "") -> dict[str, Any]:
        """The rendered settings, once a node has accepted them."""
        (text,) = (item["data"]["chronik.toml"] for item in self.helm.render(*args, values=values, kind="ConfigMap"))
        file = self.dir / "chronik.toml"
        file.write_text(text)
        if not (self.dir / "local").exists():
            self.unpack_tarball()
        flags = ["--node-id-from-hostname=false", "--node-id=0"]
        secret = "CHRONIK_CLUSTER_SECRET=a secret of the test"
        run("env", secret, self.dir / "local/bin/chronik", "config", "check", file, *flags)
        return tomllib.loads(text)

    def test_settings_from_the_command_line_arrive_as_typed(self) -> None:
        expected = {
            "num.partitions=6": 6,
            "log.retention.ms=604800000": 604800000,
            "log.retention.bytes=9007199254740993": 9007199254740993,
            "log.cleaner.min.cleanable.ratio=0.3": "0.3",
            "auto.create.topics.enable=false": False,
            "broker.rack=007": "007",
            "chronik.console.hosts={a.example,7}": ["a.example", "7"],
            "super.users={User:a,User:b}": "User:a;User:b",
        }
        flags = [f"--set=config.{pair}" for pair in expected]
        settings = self.settings(*flags, values="config: {num.partitions: 3}")
        self.assertEqual({pair: settings[pair.partition("=")[0]] for pair in expected}, expected)

    def test_single_sign_on_gets_its_settings_and_its_secret(self) -> None:
        values = """
            auth: {existingSecret: users}
            oidc: {issuer: "https://id.example", clientId: 123, existingSecret: sso, consoleUrl: "https://k.example"}
        """
        secret = self.dir / "client-secret"
        elsewhere = f"--set=config.chronik.oidc.client.secret.file={secret}"
        with self.assertRaisesRegex(AssertionError, "No such file"):
            self.settings(elsewhere, values=values)
        secret.write_text("secret")
        admin = f"--set=config.chronik.admin.password.file={secret}"
        settings = self.settings(elsewhere, admin, "--set=oidc.nameClaim=email", values=values)
        self.assertEqual([settings[f"chronik.oidc.{name}"] for name in ["client.id", "name.claim"]], ["123", "email"])
        items = {item["kind"]: item for item in self.helm.render(values=values)}
        pod = items["StatefulSet"]["spec"]["template"]["spec"]
        (mount,) = (mount for mount in pod["containers"][0]["volumeMounts"] if mount["name"] == "oidc")
        self.assertIn(f'"{mount["mountPath"]}/client-secret"', items["ConfigMap"]["data"]["chronik.toml"])
        self.assertIn({"name": "oidc", "secret": {"secretName": "sso", "defaultMode": 0o440}}, pod["volumes"])
        with self.assertRaisesRegex(AssertionError, "oidc.issuer needs"):
            self.helm.render("--set=auth.existingSecret=", values=values)

    def test_the_urls_of_alerts_come_from_a_secret(self):
        values = "alerts: {existingSecret: hooks, format: ntfy}"
        items = {item["kind"]: item for item in self.helm.render(values=values)}
        variables = items["StatefulSet"]["spec"]["template"]["spec"]["containers"][0]["env"]
        source = {"secretKeyRef": {"name": "hooks", "key": "url"}}
        self.assertIn({"name": "CHRONIK_ALERTS_URL", "valueFrom": source}, variables)
        self.assertEqual(self.settings(values=values)["chronik.alerts.format"], "ntfy")

    def test_a_backup_gets_its_url_its_secret_and_its_identity(self) -> None:
        values = """
            backup:
              url: s3://backups/chronik
              existingSecret: keys
              serviceAccountAnnotations: {eks.amazonaws.com/role-arn: role}
              podLabels: {azure.workload.identity/use: true}
        """
        self.assertEqual(self.settings(values=values)["chronik.remote.url"], "s3://backups/chronik")
        items = {item["kind"]: item for item in self.helm.render(values=values)}
        account, pod = items["ServiceAccount"]["metadata"], items["StatefulSet"]["spec"]["template"]
        self.assertEqual(account["annotations"], {"eks.amazonaws.com/role-arn": "role"})
        self.assertEqual(pod["spec"]["serviceAccountName"], account["name"])
        self.assertEqual(pod["spec"]["containers"][0]["envFrom"], [{"secretRef": {"name": "keys"}}])
        self.assertEqual(pod["metadata"]["labels"]["azure.workload.identity/use"], "true")

    def test_a_cron_job_verifies_the_backup_with_the_nodes_credentials(self) -> None:
        values = """
            extraEnv: {HTTPS_PROXY: "http://proxy:3128"}
            backup:
              url: s3://backups/chronik
              existingSecret: keys
              instanceCredentials: true
              serviceAccountAnnotations: {eks.amazonaws.com/role-arn: role}
        """
        self.assertNotIn("CronJob", [item["kind"] for item in self.helm.render(values=values)])
        values += '      verify: {schedule: "0 3 * * 0", args: [--rate, 50MB]}'
        items = {item["kind"]: item for item in self.helm.render(values=values)}
        job = items["CronJob"]["spec"]
        self.assertEqual((job["schedule"], job["concurrencyPolicy"]), ("0 3 * * 0", "Forbid"))
        pod = job["jobTemplate"]["spec"]["template"]
        container = pod["spec"]["containers"][0]
        words = "backup verify --quiet --from s3://backups/chronik --instance-credentials --rate 50MB"
        self.assertEqual(container["args"], words.split())
        self.assertEqual(container["envFrom"], [{"secretRef": {"name": "keys"}}])
        self.assertEqual(container["env"], [{"name": "HTTPS_PROXY", "value": "http://proxy:3128"}])
        self.assertEqual(pod["spec"]["serviceAccountName"], items["ServiceAccount"]["metadata"]["name"])
        selector = items["StatefulSet"]["spec"]["selector"]["matchLabels"]
        self.assertFalse(selector.items() <= pod["metadata"]["labels"].items())

    def test_a_standby_copies_with_both_logins_and_is_no_node(self) -> None:
        self.assertNotIn("Deployment", [item["kind"] for item in self.helm.render()])
        values = """
            auth: {existingSecret: users}
            migrate:
              from: [kafka1:9092, kafka2:9092]
              args: [--match, "orders.*", --rate, 50000000]
              existingSecret: kafka
        """
        items = {item["kind"]: item for item in self.helm.render(values=values)}
        pod = items["Deployment"]["spec"]["template"]
        args = " ".join(pod["spec"]["containers"][0]["args"])
        for part in [
            "migrate copy",
            "--from kafka1:9092,kafka2:9092",
            "--sasl-username admin",
            "--source-config /etc/chronik-source/client.properties",
            "--match orders.* --rate 50000000",
        ]:
            self.assertIn(part, args)
        self.assertEqual([it["secret"]["secretName"] for it in pod["spec"]["volumes"]], ["users", "kafka"])
        nodes = items["StatefulSet"]["spec"]["selector"]["matchLabels"]
        self.assertFalse(nodes.items() <= pod["metadata"]["labels"].items())

    def test_settings_from_a_file_arrive_as_typed(self) -> None:
        values = """
            topics: [2024, orders: 6, "audit:1:3"]
            config:
              log:
                retention.bytes: 107374182400
                cleaner: {max.compaction.lag.ms: 9223372036854775807, min.cleanable.ratio: 0.25}
              log.retention.ms: -1
              message.max.bytes: null
              chronik.console.mode: off
              broker.rack: 'a "b" <c> \\ é'
              max.connections.per.ip.overrides: {10.0.0.1: 1000000}
        """
        expected = {
            "chronik.create.topics": "2024,orders:6,audit:1:3",
            "log.retention.bytes": 107374182400,
            "log.cleaner.max.compaction.lag.ms": 2**63 - 1,
            "log.cleaner.min.cleanable.ratio": 0.25,
            "log.retention.ms": -1,
            "message.max.bytes": None,
            "chronik.console.mode": "off",
            "broker.rack": 'a "b" <c> \\ é',
            "max.connections.per.ip.overrides": ["10.0.0.1:1000000"],
        }
        settings = self.settings(values=values)
        self.assertEqual({name: settings.get(name) for name in expected}, expected)

    def test_numbers_and_maps_become_strings_where_kubernetes_needs_them(self) -> None:
        values = """
            image: {tag: 20270101}
            persistence: {size: 21474836480}
            affinity: {nodeAffinity: {terms: [{weight: 1, key: 2, values: [true, 30000000]}]}}
        """
        (rendered,) = self.helm.render("--set=extraEnv.RUST_BACKTRACE=1", values=values, kind="StatefulSet")
        pod, (claim,) = rendered["spec"]["template"]["spec"], rendered["spec"]["volumeClaimTemplates"]
        self.assertEqual(pod["containers"][0]["image"], "localhost/chronik:20270101")
        self.assertIn({"name": "RUST_BACKTRACE", "value": "1"}, pod["containers"][0]["env"])
        term = {"weight": 1, "key": "2", "values": ["true", "30000000"]}
        self.assertEqual(pod["affinity"], {"nodeAffinity": {"terms": [term]}})
        self.assertEqual(claim["spec"]["resources"]["requests"]["storage"], "21474836480")

    def test_a_likely_mistake_is_refused_with_its_remedy(self) -> None:
        for values, remedy in {
            "external: {enabled: true}": "set auth.enabled=true",
            "external: {enabled: true, allowWithoutAuth: true, type: Ingress}": "LoadBalancer or NodePort",
            "{serviceMonitor: {enabled: true}, auth: {existingSecret: a}}": "set serviceMonitor.user",
            "{rack: {enabled: true}, config: {broker.rack: a}}": "remove one of them",
            "auth: {users: [name: a]}": "needs auth.enabled=true",
            "persistence: {size: 20GB}": "as 20Gi",
            "persistence: {size: 1Gi, initialSize: 2G}": "cannot shrink",
            "config: {ssl.key.password: 12345678901234567890}": "put it in quotes",
            "backup: {url: 'file:///mnt/backup'}": "extraVolumes",
            "config: {log.dirs: /tmp/kafka-logs}": "outlasts a pod",
            "{config: {log.dirs: /a/b}, extraVolumes: [{name: a, emptyDir: {}}], "
            "extraVolumeMounts: [{name: a, mountPath: /a}]}": "outlasts a pod",
            "extraVolumes: [name: tls]": "another name",
            "replicas: three": "whole number",
        }.items():
            with self.subTest(values), self.assertRaisesRegex(AssertionError, remedy):
                self.helm.render(values=values)

    def test_a_new_release_generates_its_keys_unless_they_could_not_work(self) -> None:
        secrets = self.helm.render(values="serviceMonitor: {enabled: true}", kind="Secret", is_bare=True)
        keys = {item["metadata"]["name"].removeprefix("log-chronik-"): sorted(item["data"]) for item in secrets}
        self.assertEqual(keys["generated-users"], ["admin", "prometheus"])
        self.assertEqual(keys["generated-tls"], ["ca.crt", "tls.crt", "tls.key"])
        named = self.helm.render(values="external: {enabled: true, host: $(POD_NAME).example}", is_bare=True)
        self.assertIn("log-chronik-2.example", str([item["metadata"] for item in named]))
        for values, remedy in {
            "external: {enabled: true}": "set external.host",
            "clusterSecret: {existingSecret: a}": "a tool that only renders the chart",
        }.items():
            with self.subTest(values), self.assertRaisesRegex(AssertionError, remedy):
                self.helm.render(values=values, is_bare=True)

    def test_openshift_assigns_the_user_of_every_pod(self) -> None:
        values = "{auth: {existingSecret: a, users: [name: b]}, persistence: {size: 2Gi, initialSize: 1Gi}}"
        detected = "--api-versions=security.openshift.io/v1"
        for flags, has_user in [
            ([], True),
            ([detected], False),
            (["--set=openShift=true"], False),
            ([detected, "--set=openShift=false"], True),
        ]:
            items = [item for item in self.helm.render(*flags, values=values) if "template" in item.get("spec", {})]
            self.assertEqual(sorted(item["kind"] for item in items), ["Job", "Job", "StatefulSet"])
            for item in items:
                context = item["spec"]["template"]["spec"]["securityContext"]
                self.assertEqual({name in context for name in ["runAsUser", "runAsGroup", "fsGroup"]}, {has_user})
                self.assertTrue(context["runAsNonRoot"])

    def test_the_chart_passes_the_linter_and_selectors_find_only_the_nodes(self) -> None:
        values = "{auth: {existingSecret: a, users: [name: b]}, journal: {enabled: true}}"
        self.helm.run("lint", "--strict", CHART, values=values)
        specs = [(item["kind"], item.get("spec", {})) for item in self.helm.render("--is-upgrade", values=values)]
        pods = [(kind, spec["template"]["metadata"]["labels"]) for kind, spec in specs if "template" in spec]
        self.assertEqual(sorted(kind for kind, _ in pods), ["Job", "Job", "StatefulSet"])
        for selector in (spec["selector"] for _, spec in specs if "selector" in spec):
            wanted = selector.get("matchLabels", selector).items()
            self.assertEqual([kind for kind, labels in pods if wanted <= labels.items()], ["StatefulSet"])
