"""Runs the unpacked image as a container engine would, without one.

A container has its own host name, network namespace and address, the image's user and variables, and a read-only
root. Names resolve through a DNS server here, and only while their container has an address.
Absent: cgroups, seccomp, capabilities and a PID namespace per container.
"""

import hashlib
import ipaddress
import itertools
import json
import os
import socket
import socketserver
import struct
import subprocess
import sys
import threading
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from support import Case, artifact, run

GATEWAY = ipaddress.IPv4Address("10.77.0.1")
# Among those that the OCI runtime specification requires.
DEVICES = ["/dev/null", "/dev/random", "/dev/urandom"]
NUMBERS = itertools.count(1)


@dataclass
class Container:
    hostname: str
    args: list[str] | None = None
    env: dict[str, str] = field(default_factory=dict)
    # Host directories by their path in the container.
    mounts: dict[str, Path] = field(default_factory=dict)
    # Empty for the network of the test itself.
    namespace: str = ""
    address: str = ""
    # UID:GID; by default those of the image.
    user: str = ""


class Engine:
    def __init__(self, case: Case) -> None:
        case.needs("ip")
        self.case = case
        self.root = case.dir / "root"
        self.config = unpack_image(case.dir / "oci", self.root)
        self.names: dict[str, str] = {}
        self.hosts = itertools.count(1)
        (self.root / "etc/resolv.conf").write_text(f"nameserver {GATEWAY}\n")
        (self.root / "etc/hosts").write_text("127.0.0.1 localhost\n")
        (self.root / "proc").mkdir()
        (self.root / "dev").mkdir()
        for device in DEVICES:
            (self.root / device.lstrip("/")).touch()
        run("ip", "link", "add", "bridge0", "address", "02:00:00:00:00:01", "type", "bridge")
        case.addCleanup(run, "ip", "link", "delete", "bridge0")
        run("ip", "address", "add", f"{GATEWAY}/24", "dev", "bridge0")
        run("ip", "link", "set", "bridge0", "up")
        self.serve(socketserver.UDPServer((str(GATEWAY), 53), lambda request, peer, _: self.resolve(*request, peer)))

    def serve(self, server: socketserver.BaseServer) -> None:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        self.case.addCleanup(server.server_close)
        self.case.addCleanup(server.shutdown)

    def resolve(self, query: bytes, server: socket.socket, peer: tuple[str, int]) -> None:
        labels, end = [], 12
        while query[end]:
            labels.append(query[end + 1 : end + 1 + query[end]].decode())
            end += 1 + query[end]
        address, record = self.names.get(".".join(labels)), b""
        if address and query[end + 1 : end + 3] == b"\0\1":
            record = struct.pack("!HHHIH", 0xC00C, 1, 1, 0, 4) + socket.inet_aton(address)
        # The flags end in NXDOMAIN for an unknown name.
        header = struct.pack("!HHHHH", 0x8180 if address else 0x8183, 1, bool(record), 0, 0)
        server.sendto(query[:2] + header + query[12 : end + 5] + record, peer)

    def volume(self, name: str, files: dict[str, str] | None = None, owner: str = "") -> Path:
        """A directory of the owner or of the image's user, which keeps its content across restarts."""
        path = self.case.dir / "volumes" / name
        path.mkdir(parents=True, exist_ok=True)
        for file, text in (files or {}).items():
            (path / file).write_text(text)
        run("chown", "-R", owner or self.config["User"], path)
        return path

    def attach(self, container: Container, name: str | None = None) -> None:
        """Gives the container a new network namespace and a new address."""
        number = next(NUMBERS)
        container.namespace, container.address = f"c{number}", str(GATEWAY + next(self.hosts))
        inside = ["ip", "-n", container.namespace]
        run("ip", "netns", "add", container.namespace)
        run("ip", "link", "add", f"v{number}", "type", "veth", "peer", "eth0", "netns", container.namespace)
        run("ip", "link", "set", f"v{number}", "master", "bridge0", "up")
        run(*inside, "address", "add", f"{container.address}/24", "dev", "eth0")
        run(*inside, "link", "set", "eth0", "up")
        run(*inside, "link", "set", "lo", "up")
        self.names[name or container.hostname] = container.address

    def command(self, container: Container, argv: list[str] | None = None) -> list[str]:
        """A command that runs `argv` in the container, or else its entry point."""
        env = dict(variable.split("=", 1) for variable in self.config["Env"]) | container.env
        for path in container.mounts:
            (self.root / path.lstrip("/")).mkdir(parents=True, exist_ok=True)
        spec = {
            "root": str(self.root),
            "hostname": container.hostname,
            "mounts": {path: str(source) for path, source in container.mounts.items()},
            "user": container.user or self.config["User"],
            "cwd": self.config["WorkingDir"],
            "argv": argv or self.config["Entrypoint"] + (container.args or self.config["Cmd"]),
            "env": env,
        }
        network = ["ip", "netns", "exec", container.namespace] if container.namespace else []
        return [*network, "unshare", "--mount", "--uts", sys.executable, "-B", __file__, json.dumps(spec)]

    def start(self, container: Container) -> "subprocess.Popen[str]":
        with (self.case.dir.parent / f"deploy-{container.hostname}.log").open("w") as log:
            return self.case.spawn(*self.command(container), stdout=log, stderr=log)

    def succeeds(self, container: Container, argv: list[str]) -> bool:
        return subprocess.run(self.command(container, argv), capture_output=True, check=False).returncode == 0

    def chronik(self, container: Container, *args: str, stdin: str = "") -> str:
        return run(*self.command(container, [*self.config["Entrypoint"], *args]), input=stdin)

    def publish(self, host: str, port: int, container: Container, target: int) -> None:
        """Forwards a port of the host to the container."""

        def pump(source: socket.socket, sink: socket.socket) -> None:
            try:
                while data := source.recv(65536):
                    sink.sendall(data)
                sink.shutdown(socket.SHUT_WR)
            except OSError:
                pass

        def forward(client: socket.socket, *_: object) -> None:
            with socket.create_connection((container.address, target)) as node:
                threading.Thread(target=pump, args=(client, node), daemon=True).start()
                pump(node, client)

        self.serve(Forwarder((host, port), forward))


class Forwarder(socketserver.ThreadingTCPServer):
    allow_reuse_address = True
    daemon_threads = True


def unpack_image(layout: Path, root: Path) -> dict[str, Any]:
    """Verifies every digest of the archive, unpacks its layers, and returns the image's run-time configuration."""

    def blob(descriptor: dict[str, Any]) -> Path:
        path: Path = layout / "blobs" / descriptor["digest"].replace(":", "/")
        data = path.read_bytes()
        assert (f"sha256:{hashlib.sha256(data).hexdigest()}", len(data)) == (descriptor["digest"], descriptor["size"])
        return path

    layout.mkdir()
    root.mkdir()
    run("tar", "-xf", artifact("*.oci.tar"), "-C", layout)
    (descriptor,) = json.loads((layout / "index.json").read_text())["manifests"]
    manifest = json.loads(blob(descriptor).read_text())
    image = json.loads(blob(manifest["config"]).read_text())
    for layer, diff_id in zip(manifest["layers"], image["rootfs"]["diff_ids"], strict=True):
        plain = subprocess.check_output(["gzip", "-dc", blob(layer)])
        assert f"sha256:{hashlib.sha256(plain).hexdigest()}" == diff_id
        subprocess.run(["tar", "-x", "--numeric-owner", "-C", root], input=plain, check=True)
    config: dict[str, Any] = image["config"]
    return config


def enter(spec: dict[str, Any]) -> None:
    """Becomes the container's process. The caller has made the namespaces."""
    root = spec["root"]
    socket.sethostname(spec["hostname"])
    for mount in [["--bind", "-o", "ro", root, root], ["-t", "proc", "proc", f"{root}/proc"]]:
        run("mount", *mount)
    for path, source in (spec["mounts"] | {device: device for device in DEVICES}).items():
        run("mount", "--bind", "-o", "rw", source, root + path)
    os.chroot(root)
    os.chdir(spec["cwd"])
    user, group = map(int, spec["user"].split(":"))
    os.setgroups([])
    os.setgid(group)
    os.setuid(user)
    os.execve(spec["argv"][0], spec["argv"], spec["env"])


if __name__ == "__main__":
    enter(json.loads(sys.argv[1]))
