"""What a Kubernetes distribution adds: names for Services and pods, and volumes for claims."""

import contextlib
import socket
import socketserver
import struct
import threading
import time
from pathlib import Path

import sandbox
from control_plane import HOST, ControlPlane
from kubelet import NODE
from support import scratch

DOMAIN = ".svc.cluster.local"


class Dns:
    """Answers for IPv4 from Services and EndpointSlices. The test's own process uses it too."""

    def __init__(self, api: ControlPlane) -> None:
        self.api = api
        # CoreDNS keeps an answer for 30 seconds, also that a name does not exist.
        self.keep_seconds = 1
        self.cache: dict[str, tuple[float, list[str]]] = {}
        server = socketserver.ThreadingUDPServer((HOST, 53), lambda request, peer, _: self.answer(*request, peer))
        server.daemon_threads = True
        threading.Thread(target=server.serve_forever, daemon=True).start()
        sandbox.replace("/etc/resolv.conf", f"nameserver {HOST}\n")

    def answer(self, query: bytes, server: socket.socket, peer: tuple[str, int]) -> None:
        labels, end = [], 12
        while query[end]:
            labels.append(query[end + 1 : end + 1 + query[end]].decode())
            end += 1 + query[end]
        name = ".".join(labels)
        if time.monotonic() > self.cache.get(name, (0, []))[0]:
            self.cache[name] = (time.monotonic() + self.keep_seconds, self.look_up(name))
        addresses = self.cache[name][1]
        listed = addresses if query[end + 1 : end + 3] == b"\0\1" else []
        records = [struct.pack("!HHHIH", 0xC00C, 1, 1, 0, 4) + socket.inet_aton(address) for address in listed]
        # The flags end in NXDOMAIN for an unknown name.
        header = struct.pack("!HHHHH", 0x8180 if addresses else 0x8183, 1, len(records), 0, 0)
        server.sendto(query[:2] + header + query[12 : end + 5] + b"".join(records), peer)

    def look_up(self, name: str) -> list[str]:
        match name.removesuffix(DOMAIN).split(".") if name.endswith(DOMAIN) else []:
            case [service, namespace]:
                address = self.api.get(f"api/v1/namespaces/{namespace}/services/{service}").get("spec", {})
                return [it for it in address.get("clusterIPs", []) if it != "None"]
            case [pod, service, namespace]:
                slices = f"apis/discovery.k8s.io/v1/namespaces/{namespace}/endpointslices"
                found = self.api.get(f"{slices}?labelSelector=kubernetes.io/service-name={service}")["items"]
                endpoints = [endpoint for item in found for endpoint in item["endpoints"] or []]
                return [
                    it["addresses"][0] for it in endpoints if it.get("hostname") == pod and it["conditions"]["ready"]
                ]
        return []


class Volumes:
    """Gives each claim a local volume on a new directory of root."""

    def __init__(self, api: ControlPlane) -> None:
        self.api, self.dir = api, scratch()
        for name in ["growing", "fixed"]:
            fields = {"provisioner": "kubernetes.io/no-provisioner", "allowVolumeExpansion": name == "growing"}
            api.create("apis/storage.k8s.io/v1/storageclasses", name, **fields)
        threading.Thread(target=self.provision, daemon=True).start()

    def path(self, claim: dict) -> Path:
        return self.dir / claim["metadata"]["uid"]

    def provision(self) -> None:
        while True:
            time.sleep(0.5)
            # The API server ends before this thread.
            with contextlib.suppress(OSError):
                for claim in self.api.get("api/v1/persistentvolumeclaims")["items"]:
                    if claim["status"]["phase"] == "Pending" and not self.path(claim).exists():
                        self.create(claim)

    def create(self, claim: dict) -> None:
        self.path(claim).mkdir()
        node = {"key": "kubernetes.io/hostname", "operator": "In", "values": [NODE]}
        spec = {
            "local": {"path": str(self.path(claim))},
            "nodeAffinity": {"required": {"nodeSelectorTerms": [{"matchExpressions": [node]}]}},
            "claimRef": {key: claim["metadata"][key] for key in ["namespace", "name", "uid"]},
            "capacity": claim["spec"]["resources"]["requests"],
            "accessModes": claim["spec"]["accessModes"],
            "storageClassName": claim["spec"]["storageClassName"],
        }
        self.api.create("api/v1/persistentvolumes", claim["metadata"]["uid"], spec=spec)
