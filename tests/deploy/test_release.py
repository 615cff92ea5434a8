"""The release workflow: its steps publish the image and the chart to a registry on loopback."""

import json
import os
import shutil
import ssl
import subprocess
import textwrap
import urllib.request
from typing import Any

import images
from helm import Helm
from support import ROOT, Case, artifact, needs, run, until, version

WORKFLOW = ROOT / ".github/workflows/release.yml"
REGISTRY = "127.0.0.1:5000"


def script(step: str) -> str:
    """The `run` block of the step whose name begins like this."""
    block = WORKFLOW.read_text().partition(f"- name: {step}")[2].partition("run: |\n")[2]
    assert block, f"the workflow has no step {step}"
    return textwrap.dedent(block.partition("\n      - ")[0])


class Release(Case):
    def test_the_workflows_pass_actionlint(self) -> None:
        needs("actionlint")
        run("actionlint", *WORKFLOW.parent.glob("*.yml"), cwd=ROOT)

    def test_the_published_chart_and_the_compose_files_name_the_published_image(self) -> None:
        needs("buildah", "docker-registry", "openssl")
        helm, key, cert = Helm(self), self.dir / "key.pem", self.dir / "cert.pem"
        subject = ["-subj", "/CN=test", "-addext", "subjectAltName=IP:127.0.0.1"]
        run("openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", "-keyout", key, "-out", cert, *subject)
        config = {
            "version": "0.1",
            "storage": {"inmemory": {}},
            "http": {"addr": REGISTRY, "tls": {"certificate": str(cert), "key": str(key)}},
        }
        (self.dir / "registry.yml").write_text(json.dumps(config))
        quiet = {"stdout": subprocess.DEVNULL, "stderr": subprocess.DEVNULL}
        self.spawn("docker-registry", "serve", self.dir / "registry.yml", **quiet)

        def get(path: str) -> Any:
            headers = {"Accept": "application/vnd.oci.image.index.v1+json"}
            request = urllib.request.Request(f"https://{REGISTRY}/v2/{path}", headers=headers)
            try:
                with urllib.request.urlopen(request, context=ssl.create_default_context(cafile=cert)) as response:
                    return json.load(response)
            except OSError:
                return None

        until("the registry responds", lambda: get("") is not None)
        shutil.copytree(ROOT / "deploy", self.dir / "deploy")
        (self.dir / "dist").mkdir()
        for archive in images.ours():
            shutil.copy(archive, self.dir / "dist")
        storage = self.dir / "storage.conf"
        storage.write_text(f'[storage]\ndriver = "vfs"\ngraphroot = "{self.dir}/graph"\nrunroot = "{self.dir}/run"\n')
        env = {
            "PATH": os.environ["PATH"],
            "HOME": str(self.dir),
            "KUBECONFIG": str(helm.kubeconfig),
            "SSL_CERT_FILE": str(cert),
            "CONTAINERS_STORAGE_CONF": str(storage),
            "REGISTRY": REGISTRY,
            "GITHUB_REPOSITORY": "Owner/Name",
            "GITHUB_REF_NAME": f"v{version()}",
            "GITHUB_ENV": str(self.dir / "variables"),
        }
        run("bash", "-ec", script("Name the image"), cwd=self.dir, env=env)
        env |= dict(line.split("=", 1) for line in (self.dir / "variables").read_text().splitlines())
        run("bash", "-ec", script("Publish the image"), cwd=self.dir, env=env)

        image = f"{REGISTRY}/owner/name:{version()}"
        (manifest,) = get(f"owner/name/manifests/{version()}")["manifests"]
        self.assertIn(f"-linux-{manifest['platform']['architecture']}.", artifact("*.oci.tar").name)
        self.assertNotEqual(get(f"owner/name/manifests/{version()}-shell")["manifests"], [manifest])
        chart = [f"oci://{REGISTRY}/owner/name/charts/chronik", "--version", version(), "--ca-file", cert]
        self.assertIn(f'image: "{image}"', helm.run("template", "log", *chart))
        for name in ["one-node", "three-nodes"]:
            self.assertIn(f":-{image}}}", (self.dir / f"dist/chronik-compose-{name}.yaml").read_text())
