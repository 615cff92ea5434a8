"""The Helm chart: pods start with the rendered arguments, variables, files and probes, and restart one by one."""

import base64
import json
import re
import ssl
import subprocess
import urllib.request
from functools import partial
from pathlib import Path
from typing import Any

from engine import Container, Engine
from support import ROOT, Case, run, until, version

CHART = ROOT / "deploy/helm/chronik"
DOMAIN = "log-chronik-headless.prod.svc.cluster.local"
# A chart that makes helm convert its own output to JSON.
TO_JSON = """{{- $items := list }}
{{- range splitList "\\n---\\n" (.Files.Get "rendered.yaml") }}{{ $items = append $items (fromYaml .) }}{{ end }}
{{ toJson (dict "items" $items) }}"""


class Chart(Case):
    def install(self, values: dict[str, Any]) -> None:
        self.needs("helm")
        file, converter = self.dir / "values.json", self.dir / "converter"
        file.write_text(json.dumps(values))
        run("helm", "lint", "--strict", CHART, "-f", file)
        (converter / "templates").mkdir(parents=True)
        (converter / "Chart.yaml").write_text("{apiVersion: v2, name: converter, version: 1.0.0}")
        (converter / "templates/items.yaml").write_text(TO_JSON)
        (converter / "rendered.yaml").write_text(run("helm", "template", "log", CHART, "-n", "prod", "-f", file))
        items = json.loads(run("helm", "template", converter).strip().splitlines()[-1])["items"]
        self.objects = {item["kind"]: item for item in items}
        self.files = {item["metadata"]["name"]: item["data"] for item in items if item["kind"] == "ConfigMap"}
        for secret in (item for item in items if item["kind"] == "Secret"):
            data = {key: base64.b64decode(value).decode() for key, value in secret["data"].items()}
            self.files[secret["metadata"]["name"]] = data
        self.pod = self.objects["StatefulSet"]["spec"]["template"]["spec"]
        (self.node,) = self.pod["containers"]
        self.assertEqual(self.node["image"], f"localhost/chronik:{version()}")
        # Every selector finds the nodes' pods, and none finds the Job's.
        labels = {
            kind: item["spec"]["template"]["metadata"]["labels"]
            for kind, item in self.objects.items()
            if kind in ("StatefulSet", "Job")
        }
        for selector in (item["spec"]["selector"] for item in items if "selector" in item.get("spec", {})):
            wanted = selector.get("matchLabels", selector).items()
            self.assertEqual([kind for kind, own in labels.items() if wanted <= own.items()], ["StatefulSet"])
        self.engine = Engine(self)
        self.running: dict[int, tuple[Container, subprocess.Popen[str]]] = {}

    def container(self, name: str, pod: dict[str, Any], spec: dict[str, Any]) -> Container:
        """Resolves variables and volumes as the kubelet does."""
        env: dict[str, str] = {}
        for variable in spec.get("env", []):
            source = variable.get("valueFrom", {})
            if reference := source.get("secretKeyRef"):
                env[variable["name"]] = self.files[reference["name"]][reference["key"]]
            elif source:
                env[variable["name"]] = {"metadata.name": name}[source["fieldRef"]["fieldPath"]]
            else:
                env[variable["name"]] = re.sub(r"\$\((\w+)\)", lambda found: env[found[1]], variable["value"])
        volumes: dict[str, dict[str, str]] = {"data": {}}
        for volume in pod["volumes"]:
            source = volume.get("secret") or volume["configMap"]
            files = self.files[source.get("secretName") or source["name"]]
            volumes[volume["name"]] = {item["path"]: files[item["key"]] for item in source.get("items", [])} or files
        mounts = {
            mount["mountPath"]: self.engine.volume(f"{name}-{mount['name']}", volumes[mount["name"]])
            for mount in spec["volumeMounts"]
        }
        container = Container(name, spec["args"], env, mounts)
        self.engine.attach(container, f"{name}.{DOMAIN}")
        return container

    def start(self, *ordinals: int) -> None:
        for ordinal in ordinals:
            container = self.container(f"log-chronik-{ordinal}", self.pod, self.node)
            self.running[ordinal] = (container, self.engine.start(container))
        for ordinal in ordinals:
            for probe in ["startupProbe", "readinessProbe", "livenessProbe"]:
                until(f"the {probe} of pod {ordinal} succeeds", partial(self.probe, ordinal, probe))

    def probe(self, ordinal: int, name: str) -> bool:
        (container, process), get = self.running[ordinal], self.node[name]["httpGet"]
        self.assertIsNone(process.poll(), f"pod {ordinal} exited; see target/deploy-{container.hostname}.log")
        (port,) = (port["containerPort"] for port in self.node["ports"] if port["name"] == get["port"])
        # The kubelet does not verify certificates either.
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
        url = f"{get['scheme'].lower()}://{container.address}:{port}{get['path']}"
        try:
            urllib.request.urlopen(url, timeout=10, context=context).close()
        except OSError:
            return False
        return True

    def test_one_pod_with_the_defaults_stores_a_record(self) -> None:
        self.install({"replicas": 1, "config": {"num.partitions": 2, "log.retention.ms": 86400000}})
        self.assertNotIn("lifecycle", self.node)
        self.start(0)
        container, _ = self.running[0]
        self.engine.chronik(container, "produce", "greetings", "-p", "1", stdin="hello\n")
        self.assertEqual(self.engine.chronik(container, "consume", "greetings", "--last", "1"), "hello\n")

    def test_a_secured_cluster_grows_and_restarts_without_refusing_a_write(self) -> None:
        user = {"name": "billing", "acls": [["--producer", "--consumer", "--topic", "orders", "--group", "billing"]]}
        auth = {"existingSecret": "passwords", "users": [user]}
        self.install(
            {"replicas": 4, "topics": ["orders:2", "wide:1:4"], "tls": {"existingSecret": "tls"}, "auth": auth}
        )
        self.files["tls"] = self.certificates()
        self.files["passwords"] = {"admin": "the admin's password", "billing": "another password"}
        self.start(0, 1, 2)
        job = self.objects["Job"]["spec"]["template"]["spec"]
        # The Job runs again at every upgrade.
        for step in 2 * (job["initContainers"] + job["containers"]):
            client = self.container("job", job, step)
            run(*self.engine.command(client))

        def chronik(user: str, *args: str, stdin: str = "") -> str:
            login = ["--sasl-username", user, "--sasl-password-file", f"/etc/chronik-users/{user}"]
            bootstrap = f"log-chronik-0.{DOMAIN}:9092,log-chronik-1.{DOMAIN}:9092"
            options = [*login, "--tls-ca", "/etc/chronik-tls/ca.crt", "-b", bootstrap]
            return self.engine.chronik(client, *args, *options, stdin=stdin)

        self.assertNotIn("wide", chronik("admin", "topic", "list"))
        self.start(3)
        until("the topic with four replicas exists", lambda: "wide" in chronik("admin", "topic", "list"))
        for ordinal in [3, 2, 1, 0]:
            container, process = self.running[ordinal]
            run(*self.engine.command(container, self.node["lifecycle"]["preStop"]["exec"]["command"]))
            self.stop(process)
            del self.engine.names[f"{container.hostname}.{DOMAIN}"]
            chronik("billing", "produce", "orders", stdin=f"{ordinal}\n")
            self.start(ordinal)
        chronik("admin", "cluster", "status", "--wait-healthy", "1m", "--nodes", "4")
        consumed = chronik("billing", "consume", "orders", "-g", "billing", "--from-beginning", "-e")
        self.assertEqual(sorted(consumed.split()), ["0", "1", "2", "3"])

    def certificates(self) -> dict[str, str]:
        """The keys of a Secret as cert-manager writes it."""
        pki: Path = self.dir / "pki"
        run(self.engine.root / "usr/bin/chronik", "tls", "init", "--dir", pki, "--host", f"*.{DOMAIN}")
        pem = next(pki.glob("node-*.pem")).read_text()
        blocks = re.findall(r"(?s)-----BEGIN .*?-----END [^-]*-----\n", pem)
        return {
            "ca.crt": (pki / "ca.pem").read_text(),
            "tls.crt": "".join(block for block in blocks if "BEGIN CERTIFICATE" in block),
            "tls.key": "".join(block for block in blocks if "PRIVATE KEY" in block),
        }
