"""Runs helm with a kubeconfig and a home of the test's own."""

import json
import os
import re
import textwrap
from pathlib import Path
from typing import Any

from support import ROOT, Case, needs, run, scratch

CHART = ROOT / "deploy/helm/chronik"
# A chart that makes helm convert its own output to JSON.
TO_JSON = """{{- $items := list }}
{{- range splitList "\\n---\\n" (.Files.Get "rendered.yaml") }}{{ $items = append $items (fromYaml .) }}{{ end }}
{{ toJson (dict "items" $items) }}"""


class Helm:
    def __init__(self, case: Case, namespace: str = "prod") -> None:
        needs("helm")
        self.namespace = namespace
        self.dir = case.dir / "helm"
        self.dir.mkdir()
        # It names no cluster until a test writes it.
        self.kubeconfig = self.dir / "kubeconfig"
        self.kubeconfig.touch(0o600)

    def run(self, *args: object, values: str | None = None) -> str:
        if values is not None:
            (self.dir / "values.yaml").write_text(textwrap.dedent(values))
            args = (*args, "--values", self.dir / "values.yaml")
        env = {"PATH": os.environ["PATH"], "HOME": str(self.dir)}
        return run("helm", "--kubeconfig", self.kubeconfig, "--namespace", self.namespace, *args, env=env, timeout=360)

    def render(
        self, *args: str, values: str = "", kind: str | None = None, is_bare: bool = False
    ) -> list[dict[str, Any]]:
        """The objects of the release `log`. Unless it `is_bare`, the chart generates no keys or passwords."""
        converter = self.dir / "converter"
        (converter / "templates").mkdir(parents=True, exist_ok=True)
        (converter / "Chart.yaml").write_text("{apiVersion: v2, name: converter, version: 1.0.0}")
        (converter / "templates/items.yaml").write_text(TO_JSON)
        off = [] if is_bare else ["--set=tls.enabled=false", "--set=auth.enabled=false"]
        (converter / "rendered.yaml").write_text(self.run("template", "log", CHART, *off, *args, values=values))
        items = json.loads(self.run("template", converter).strip().splitlines()[-1])["items"]
        return [item for item in items if item and kind in (None, item["kind"])]


def certificates(chronik: Path, *hosts: str) -> dict[str, str]:
    """The keys of a Secret as cert-manager writes it."""
    pki = scratch() / "pki"
    run(chronik, "tls", "init", "--dir", pki, "--host", ",".join(hosts))
    pem = next(pki.glob("node-*.pem")).read_text()
    blocks = re.findall(r"(?s)-----BEGIN .*?-----END [^-]*-----\n", pem)
    return {
        "ca.crt": (pki / "ca.pem").read_text(),
        "tls.crt": "".join(block for block in blocks if "BEGIN CERTIFICATE" in block),
        "tls.key": "".join(block for block in blocks if "PRIVATE KEY" in block),
    }
