"""A release of the chart on the cluster, in a namespace with the restricted pod security level and a ResourceQuota."""

import itertools
import json
import shutil
import subprocess
import threading
import time
import unittest
from functools import cache
from pathlib import Path
from typing import Any

import kubelet
from addons import Dns, Volumes
from control_plane import ControlPlane
from helm import CHART, Helm
from support import TIMEOUT, Case, log_file, needs, run, succeeds, until

QUOTA = {"requests.cpu": "8", "requests.memory": "8Gi", "limits.cpu": "16", "limits.memory": "8Gi"}
# The quota needs a limit on CPU, which the chart leaves to the user. All pods share one machine.
VALUES = {
    "resources": {"requests": {"cpu": "100m"}, "limits": {"cpu": 2}},
    "persistence": {"storageClass": "growing"},
}
OPEN = {"tls": {"enabled": False}, "auth": {"enabled": False}}
ROLLOUT_SECONDS = 400
NUMBERS = itertools.count(1)


@cache
def cluster() -> tuple[ControlPlane, Dns, Volumes]:
    needs("kubectl")
    kubelet.create_bridge()
    api = ControlPlane()
    kubelet.start(api)
    return api, Dns(api), Volumes(api)


class Release(Case):
    def setUp(self) -> None:
        super().setUp()
        self.api, self.dns, self.volumes = api, *_ = cluster()
        self.dns.keep_seconds = 1
        self.namespace = f"prod{next(NUMBERS)}"
        self.core = f"api/v1/namespaces/{self.namespace}"
        self.domain = f"log-chronik-headless.{self.namespace}.svc.cluster.local"
        self.service = f"log-chronik.{self.namespace}.svc.cluster.local"
        self.helm = Helm(self, self.namespace)
        shutil.copy(api.kubeconfig, self.helm.kubeconfig)
        api.create("api/v1/namespaces", self.namespace, {"pod-security.kubernetes.io/enforce": "restricted"})
        self.addCleanup(self.remove)
        api.create(f"{self.core}/resourcequotas", "quota", spec={"hard": QUOTA})
        until("the quota is counted", lambda: api.get(f"{self.core}/resourcequotas/quota")["status"].get("used"))
        until("the namespace has its account", lambda: api.get(f"{self.core}/serviceaccounts/default"))
        self.binary = self.unpack_tarball() / "bin/chronik"
        self.login: list[object] = []

    def remove(self) -> None:
        with log_file(self.id().rpartition(".")[2]).open("w") as log:
            log.write(self.kubectl("get", "pods,jobs,pvc,events"))
            for pod in self.api.get(f"{self.core}/pods")["items"]:
                log.write(f"--- {pod['metadata']['name']}\n{self.logs(pod['metadata']['name'])}")
        self.kubectl("delete", "statefulsets,jobs,services", "--all", "--cascade=orphan")
        self.kubectl("delete", "pods", "--all", "--grace-period=1")

    def kubectl(self, *args: object) -> str:
        return run(
            "kubectl", "--kubeconfig", self.api.kubeconfig, "-n", self.namespace, f"--cache-dir={self.dir}", *args
        )

    def logs(self, name: str, container: str = "chronik") -> str:
        """Nothing, while the container has not started."""
        try:
            return self.kubectl("logs", name, f"--container={container}")
        except AssertionError:
            return ""

    def install(self, values: dict[str, Any], *flags: str, chart: Path = CHART) -> None:
        self.helm.run("install", "log", chart, *flags, values=json.dumps(VALUES | OPEN | values))

    def upgrade(self, *pairs: str) -> str:
        return self.helm.run("upgrade", "log", CHART, "--reuse-values", *(f"--set={pair}" for pair in pairs))

    def refusal(self, *pairs: str) -> str:
        """The message of an upgrade that must fail, and must leave the pods' specification as it is."""
        before = self.stateful_set()["spec"]
        with self.assertRaises(AssertionError) as refused:
            self.upgrade(*pairs)
        self.assertEqual(self.stateful_set()["spec"], before)
        return str(refused.exception).partition(" exited with ")[2]

    def stateful_set(self) -> Any:
        return self.api.get(f"apis/apps/v1/namespaces/{self.namespace}/statefulsets/log-chronik")

    def pod(self, ordinal: int) -> Any:
        return self.api.get(f"{self.core}/pods/log-chronik-{ordinal}")

    def container(self, ordinal: int) -> Any:
        """Its status; empty while there is none."""
        return self.pod(ordinal).get("status", {}).get("containerStatuses", [{}])[0]

    def wait_for_pods(self, count: int) -> None:
        def is_rolled_out() -> bool:
            found = self.stateful_set()
            counts = {found["status"].get(name, 0) for name in ["replicas", "readyReplicas", "updatedReplicas"]}
            is_current = found["status"].get("observedGeneration") == found["metadata"]["generation"]
            pods = (self.pod(ordinal).get("metadata", {}) for ordinal in range(count))
            return is_current and counts == {count} and not any("deletionTimestamp" in pod for pod in pods)

        until(f"{count} pods are up to date and ready", is_rolled_out, ROLLOUT_SECONDS)

    def wait_until_healthy(self, count: int) -> None:
        self.wait_for_pods(count)
        self.chronik("cluster", "status", "--wait-healthy", "100s", "--nodes", str(count))

    def crash(self, ordinal: int) -> None:
        """Kills the process, and waits until the kubelet's next one is ready."""
        before = self.container(ordinal)
        run(*kubelet.CTR, "task", "kill", "--signal=9", before["containerID"].partition("://")[2])

        def is_back() -> bool:
            now = self.container(ordinal)
            return now["restartCount"] > before["restartCount"] and now["ready"]

        until(f"pod {ordinal} is back", is_back)

    def replace(self, ordinal: int, grace_seconds: int = 1) -> None:
        """Deletes the pod, and waits until its successor exists."""
        self.kubectl("delete", "pod", f"log-chronik-{ordinal}", f"--grace-period={grace_seconds}")
        until(f"pod {ordinal} exists again", lambda: self.pod(ordinal))

    def command(self, *args: object) -> list[object]:
        """A command of a client in the Kubernetes network."""
        return [self.binary, *args, *self.login, "-b", f"{self.service}:9092"]

    def chronik(self, *args: str, stdin: str = "") -> str:
        return run(*self.command(*args), input=stdin)

    def in_pod(self, *args: str, ordinal: int = 0) -> str:
        return self.kubectl("exec", f"log-chronik-{ordinal}", "-c", "chronik", "--", "chronik", *args)

    def claims(self) -> dict[str, Any]:
        return {
            claim["metadata"]["name"]: claim for claim in self.api.get(f"{self.core}/persistentvolumeclaims")["items"]
        }

    def claim_sizes(self) -> list[str]:
        return [claim["spec"]["resources"]["requests"]["storage"] for claim in self.claims().values()]


class Load:
    """`chronik verify` checks every record, while single writes to each partition measure interruptions."""

    def __init__(self, release: Release) -> None:
        self.case: unittest.TestCase = release
        release.chronik("topic", "create", "pulse", "-p", "3")
        words = release.command("verify", "--duration=1h", "--rate=50", "--producers=1", "--groups=1", "--quiet")
        self.verify = release.spawn(*words, stdout=subprocess.PIPE, stderr=subprocess.STDOUT)
        self.stopped, self.longest_pause = threading.Event(), 0.0
        release.addCleanup(self.stopped.set)
        self.thread = threading.Thread(target=self.write, args=[release.command("produce", "pulse", "--json")])
        self.thread.start()

    def write(self, command: list[object]) -> None:
        records = "".join(json.dumps({"partition": partition, "value": "v"}) + "\n" for partition in range(3))
        last = time.monotonic()
        while not self.stopped.wait(0.5):
            is_written = succeeds(*command, stdin=records)
            self.longest_pause = max(self.longest_pause, time.monotonic() - last)
            last = time.monotonic() if is_written else last

    def finish(self, pause_max: float) -> None:
        self.stopped.set()
        self.thread.join()
        self.verify.terminate()
        verdict = self.verify.communicate(timeout=TIMEOUT)[0]
        self.case.assertEqual(self.verify.returncode, 0, verdict)
        print(f"longest pause of writes: {self.longest_pause:.1f} s", flush=True)
        self.case.assertLess(self.longest_pause, pause_max)
