"""A real etcd, kube-apiserver and kube-controller-manager on loopback, with RBAC and the default admission plugins.

Absent: a scheduler, kube-proxy, and the controllers of volumes and load balancers. `kubelet.py` and the tests stand in.
"""

import json
import secrets
import ssl
import subprocess
import urllib.error
import urllib.request
from pathlib import Path
from typing import Any

from support import Case, run, until

HOST, PORT = "127.0.0.1", "6443"
CONTROLLERS = "statefulset,job,resourcequota,serviceaccount,garbagecollector,pvc-protection,root-ca-cert-publisher"
PROD = "api/v1/namespaces/prod"


class ControlPlane:
    def __init__(self, case: Case, kubeconfig: Path) -> None:
        case.needs("etcd", "kube-apiserver", "kube-controller-manager", "openssl")
        self.case, self.dir = case, case.dir / "control-plane"
        self.dir.mkdir(0o700)
        self.token = secrets.token_hex()
        key, cert, tokens = self.dir / "key.pem", self.dir / "cert.pem", self.dir / "tokens.csv"
        tokens.write_text(f"{self.token},admin,admin,system:masters\n")
        subject = ["-subj", "/CN=test", "-addext", f"subjectAltName=IP:{HOST}"]
        run("openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", "-keyout", key, "-out", cert, *subject)
        self.tls = ssl.create_default_context(cafile=cert)
        cluster = {"server": f"https://{HOST}:{PORT}", "certificate-authority": str(cert)}
        config = {
            "clusters": [{"name": "test", "cluster": cluster}],
            "users": [{"name": "test", "user": {"token": self.token}}],
            "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test"}}],
            "current-context": "test",
        }
        kubeconfig.write_text(json.dumps({"apiVersion": "v1", "kind": "Config"} | config))
        etcd = f"http://{HOST}:2379"
        self.start(
            "etcd",
            f"--data-dir={self.dir / 'etcd'}",
            f"--listen-client-urls={etcd}",
            f"--advertise-client-urls={etcd}",
            f"--listen-peer-urls=http://{HOST}:2380",
            "--unsafe-no-fsync",
        )
        server = self.start(
            "kube-apiserver",
            f"--etcd-servers={etcd}",
            f"--bind-address={HOST}",
            f"--advertise-address={HOST}",
            f"--secure-port={PORT}",
            # A loopback address cannot be an endpoint of the Service `kubernetes`.
            "--endpoint-reconciler-type=none",
            f"--tls-cert-file={cert}",
            f"--tls-private-key-file={key}",
            f"--token-auth-file={tokens}",
            "--authorization-mode=RBAC",
            "--service-account-issuer=test",
            f"--service-account-key-file={key}",
            f"--service-account-signing-key-file={key}",
            "--service-cluster-ip-range=10.96.0.0/24",
        )

        def is_ready() -> bool:
            assert server.poll() is None, "kube-apiserver exited; see target/deploy-kube-apiserver.log"
            try:
                return self.send("GET", "readyz") == b"ok"
            except OSError:
                return False

        until("the API server is ready", is_ready)
        flags = [f"--controllers={CONTROLLERS}", f"--root-ca-file={cert}", "--leader-elect=false", "--secure-port=0"]
        self.start("kube-controller-manager", f"--kubeconfig={kubeconfig}", *flags)

    def start(self, program: str, *flags: str) -> "subprocess.Popen[str]":
        with (self.case.dir.parent / f"deploy-{program}.log").open("w") as log:
            return self.case.spawn(program, *flags, stdout=log, stderr=log, cwd=self.dir)

    def send(self, method: str, path: str, body: object = None) -> bytes:
        headers = {
            "Authorization": f"Bearer {self.token}",
            "Content-Type": "application/merge-patch+json" if method == "PATCH" else "application/json",
        }
        data = None if body is None else json.dumps(body).encode()
        request = urllib.request.Request(f"https://{HOST}:{PORT}/{path}", data, headers, method=method)
        try:
            with urllib.request.urlopen(request, timeout=60, context=self.tls) as response:
                return bytes(response.read())
        except urllib.error.HTTPError as error:
            with error:
                refusal = FileNotFoundError if error.code == 404 else OSError
                raise refusal(f"{method} {path}: {error.read().decode()}") from None

    def get(self, path: str) -> Any:
        """The object, or an empty one if there is none."""
        try:
            return json.loads(self.send("GET", path))
        except FileNotFoundError:
            return {}

    def create(self, path: str, name: str, labels: dict[str, str] | None = None, **fields: object) -> Any:
        return json.loads(self.send("POST", path, {"metadata": {"name": name, "labels": labels}, **fields}))

    def set_status(self, path: str, **status: object) -> None:
        self.send("PATCH", f"{path}/status", {"status": status})
