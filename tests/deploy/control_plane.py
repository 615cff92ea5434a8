"""Kubernetes' control plane on the pods' bridge, with RBAC and the default admission plugins and controllers."""

import json
import secrets
import ssl
import urllib.error
import urllib.request
from typing import Any

from support import daemon, needs, run, scratch, until

HOST, PORT = "10.77.0.1", "6443"
SERVICES = "10.96.0.0/24"


class ControlPlane:
    def __init__(self) -> None:
        needs("etcd", "kube-apiserver", "kube-controller-manager", "kube-scheduler", "openssl")
        self.dir = scratch()
        self.kubeconfig = self.dir / "kubeconfig"
        self.kubeconfig.touch(0o600)
        self.token = secrets.token_hex()
        key, cert, tokens = self.dir / "key.pem", self.dir / "cert.pem", self.dir / "tokens.csv"
        tokens.write_text(f"{self.token},admin,admin,system:masters\n")
        subject = ["-subj", "/CN=test", "-addext", f"subjectAltName=IP:{HOST},IP:10.96.0.1"]
        run("openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", "-keyout", key, "-out", cert, *subject)
        self.tls = ssl.create_default_context(cafile=cert)
        cluster = {"server": f"https://{HOST}:{PORT}", "certificate-authority": str(cert)}
        config = {
            "clusters": [{"name": "test", "cluster": cluster}],
            "users": [{"name": "test", "user": {"token": self.token}}],
            "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test"}}],
            "current-context": "test",
        }
        self.kubeconfig.write_text(json.dumps({"apiVersion": "v1", "kind": "Config"} | config))
        etcd = "http://127.0.0.1:2379"
        daemon(
            "etcd",
            f"--data-dir={self.dir / 'etcd'}",
            f"--listen-client-urls={etcd}",
            f"--advertise-client-urls={etcd}",
            "--listen-peer-urls=http://127.0.0.1:2380",
            "--unsafe-no-fsync",
        )
        server = daemon(
            "kube-apiserver",
            f"--etcd-servers={etcd}",
            f"--bind-address={HOST}",
            f"--advertise-address={HOST}",
            f"--secure-port={PORT}",
            "--kubelet-preferred-address-types=InternalIP",
            f"--tls-cert-file={cert}",
            f"--tls-private-key-file={key}",
            f"--token-auth-file={tokens}",
            "--authorization-mode=RBAC",
            "--service-account-issuer=test",
            f"--service-account-key-file={key}",
            f"--service-account-signing-key-file={key}",
            f"--service-cluster-ip-range={SERVICES}",
        )

        def is_ready() -> bool:
            assert server.poll() is None, "kube-apiserver exited; see target/deploy-kube-apiserver.log"
            try:
                return self.send("GET", "readyz") == b"ok"
            except OSError:
                return False

        until("the API server is ready", is_ready)
        flags = [f"--kubeconfig={self.kubeconfig}", "--leader-elect=false", "--secure-port=0"]
        daemon("kube-controller-manager", *flags, f"--root-ca-file={cert}", f"--flex-volume-plugin-dir={self.dir}/flex")
        daemon("kube-scheduler", *flags)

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
