"""Runs the pods of the namespace `prod` on the engine, and reports their status to the API server.

Pod N runs on the Kubernetes node N modulo 3, and claims are bound at once. A container that mounts a service account's
token runs in the test's own network, because the API server listens on loopback only.
Absent: images, liveness probes, resource limits and grace periods.
"""

import base64
import contextlib
import subprocess
import threading
import traceback

import pods
from control_plane import HOST, PORT, PROD, ControlPlane
from engine import Container, Engine
from pods import Object
from support import TIMEOUT

NODES = {f"worker-{number}": f"127.0.0.{number + 10}" for number in range(3)}
TOKEN = "/var/run/secrets/kubernetes.io/serviceaccount"
POLL = 0.5


class Kubelet:
    def __init__(self, api: ControlPlane, engine: Engine) -> None:
        self.api, self.engine = api, engine
        # By pod name: the container of each running node, and what the latest step of any pod printed.
        self.running: dict[str, Container] = {}
        self.logs: dict[str, str] = {}
        # Pods that find no Kubernetes node.
        self.unschedulable: set[str] = set()
        self.errors: list[str] = []
        self.workers: dict[str, tuple[threading.Thread, threading.Event]] = {}
        self.stopped = threading.Event()
        for number, name in enumerate(NODES):
            api.create("api/v1/nodes", name, {"topology.kubernetes.io/zone": f"zone-{number}"})
        self.watcher = self.in_thread(self.watch)
        engine.case.addCleanup(self.stop)

    def in_thread(self, work, *args: object) -> threading.Thread:
        def report() -> None:
            try:
                work(*args)
            except Exception:
                self.errors.append(traceback.format_exc())

        thread = threading.Thread(target=report, daemon=True)
        thread.start()
        return thread

    def stop(self) -> None:
        self.stopped.set()
        self.watcher.join()
        for _, deleted in self.workers.values():
            deleted.set()
        for thread, _ in self.workers.values():
            thread.join()
        assert not self.errors, "\n".join(self.errors)

    def watch(self) -> None:
        while not self.stopped.wait(POLL):
            for claim in self.api.get(f"{PROD}/persistentvolumeclaims")["items"]:
                if claim["status"]["phase"] == "Pending":
                    path = f"{PROD}/persistentvolumeclaims/{claim['metadata']['name']}"
                    self.api.set_status(path, phase="Bound", capacity=claim["spec"]["resources"]["requests"])
            for pod in self.api.get(f"{PROD}/pods")["items"]:
                uid = pod["metadata"]["uid"]
                if uid not in self.workers and pod["metadata"]["name"] not in self.unschedulable:
                    deleted = threading.Event()
                    self.workers[uid] = (self.in_thread(self.run_pod, pod, deleted), deleted)
                if uid in self.workers and "deletionTimestamp" in pod["metadata"]:
                    self.workers[uid][1].set()

    def run_pod(self, pod: Object, deleted: threading.Event) -> None:
        name, labels = pod["metadata"]["name"], pod["metadata"]["labels"]
        path, node = f"{PROD}/pods/{name}", f"worker-{int(labels.get('apps.kubernetes.io/pod-index', 0)) % 3}"
        try:
            self.api.create(f"{path}/binding", name, target={"kind": "Node", "name": node})
        except FileNotFoundError:
            # The API server deletes a pod without a Kubernetes node at once.
            return
        pod["spec"]["nodeName"], pod["status"]["hostIP"] = node, NODES[node]
        network = Container(name)
        dns_name = f"{name}.{pod['spec'].get('subdomain')}.prod.svc.cluster.local"
        self.engine.attach(network, dns_name)
        is_job = "batch.kubernetes.io/job-name" in labels
        steps = pod["spec"].get("initContainers", []) + (pod["spec"]["containers"] if is_job else [])
        is_done = all(self.run_step(pod, step, network, deleted) for step in steps)
        if is_job:
            self.api.set_status(path, phase="Succeeded" if is_done else "Failed")
        elif is_done:
            self.run_node(pod, network, deleted)
        del self.engine.names[dns_name]
        deleted.wait()
        if not self.stopped.is_set():
            # The API server deletes a pod that has ended by itself.
            with contextlib.suppress(FileNotFoundError):
                self.api.send("DELETE", path, {"gracePeriodSeconds": 0})

    def container(self, pod: Object, spec: Object, network: Container) -> Container:
        container = pods.container(self.engine, pod, spec, self.read)
        if TOKEN in container.mounts:
            container.env |= {"KUBERNETES_SERVICE_HOST": HOST, "KUBERNETES_SERVICE_PORT": PORT}
        else:
            container.namespace, container.address = network.namespace, network.address
        return container

    def run_step(self, pod: Object, spec: Object, network: Container, deleted: threading.Event) -> bool:
        """Runs a container to its end, and again after a failure if the pod asks for that."""
        name = pod["metadata"]["name"]
        while not deleted.is_set():
            try:
                container = self.container(pod, spec, network)
            except FileNotFoundError:
                # Helm may delete a Job's service account before its pod.
                deleted.wait(POLL)
                continue
            process = self.engine.start(container)
            while process.poll() is None:
                if deleted.wait(0.05):
                    process.kill()
            self.logs[name] = (self.engine.case.dir.parent / f"deploy-{name}.log").read_text()
            if process.returncode == 0 or pod["spec"]["restartPolicy"] == "Never":
                return process.returncode == 0
            deleted.wait(1)
        return False

    def run_node(self, pod: Object, network: Container, deleted: threading.Event) -> None:
        name, (spec,) = pod["metadata"]["name"], pod["spec"]["containers"]
        container = self.running[name] = self.container(pod, spec, network)
        process, has_started, was_ready = self.engine.start(container), False, None
        while not deleted.wait(POLL):
            if process.poll() is not None:
                process, has_started = self.engine.start(container), False
            has_started = has_started or pods.probe(container, spec, "startupProbe")
            is_ready = has_started and pods.probe(container, spec, "readinessProbe")
            if is_ready != was_ready:
                condition = {"type": "Ready", "status": str(is_ready), "lastTransitionTime": "2000-01-01T00:00:00Z"}
                self.api.set_status(f"{PROD}/pods/{name}", phase="Running", conditions=[condition])
            was_ready = is_ready
        if self.stopped.is_set():
            process.kill()
        elif was_ready and "lifecycle" in spec:
            self.engine.succeeds(container, spec["lifecycle"]["preStop"]["exec"]["command"])
        process.terminate()
        with contextlib.suppress(subprocess.TimeoutExpired):
            process.wait(TIMEOUT)
        assert process.poll() is not None, f"{name} ignores SIGTERM"
        del self.running[name]

    def read(self, kind: str, name: str) -> dict[str, str]:
        if kind == "serviceAccountToken":
            return dict(self.api.create(f"{PROD}/serviceaccounts/{name}/token", name, spec={})["status"])
        found = self.api.get(f"{PROD}/{kind.lower()}s/{name}")
        if kind == "secret":
            return {key: base64.b64decode(value).decode() for key, value in found["data"].items()}
        return dict(found["data" if kind == "configMap" else "metadata"])
