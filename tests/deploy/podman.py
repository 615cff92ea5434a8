"""Podman with Docker's API, for Docker Compose and Testcontainers."""

import os
import resource
import subprocess
import threading
import time
from pathlib import Path

import images
import sandbox
from support import Case, daemon, needs, run, scratch, succeeds, until

SOCKET = "/run/podman.sock"


def start() -> None:
    needs("podman", "runc", "iptables", "docker-compose")
    files = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    config = f"""
        [containers]
        log_driver = "k8s-file"
        default_ulimits = ["nofile={files}:{files}", "nproc=4096:4096"]
        [engine]
        cgroup_manager = "cgroupfs"
        events_logger = "file"
        runtime = "runc"
        lock_type = "file"
        [network]
        network_backend = "netavark"
    """
    Path("/etc/containers").mkdir(exist_ok=True)
    sandbox.replace("/etc/containers/containers.conf", config)
    storage = f'[storage]\ndriver = "overlay"\ngraphroot = "{scratch()}"\nrunroot = "/run/containers/storage"\n'
    sandbox.replace("/etc/containers/storage.conf", storage)
    for archive in images.ours():
        run("podman", "load", "--input", archive)
    daemon("podman", "system", "service", "--time=0", f"unix://{SOCKET}")
    os.environ["DOCKER_HOST"] = f"unix://{SOCKET}"
    until("Podman serves its API", lambda: succeeds("podman", "--url", f"unix://{SOCKET}", "version"))
    threading.Thread(target=check_health, daemon=True).start()


def check_health() -> None:
    """Podman leaves the timers of health checks to systemd."""
    while True:
        listed = subprocess.run(["podman", "ps", "-q", "--filter=health=starting"], capture_output=True, check=False)
        for container in listed.stdout.decode().split():
            succeeds("podman", "healthcheck", "run", container)
        time.sleep(1)


class Compose:
    """A project that is up until the end of the test."""

    def __init__(self, case: Case, file: Path, **variables: str) -> None:
        self.file, self.env = file, os.environ | variables
        case.addCleanup(self.run, "down", "--volumes", "--timeout=10")
        self.up()

    def run(self, *args: str, stdin: str = "") -> str:
        return run("docker-compose", "--file", self.file, *args, env=self.env, input=stdin)

    def up(self) -> None:
        self.run("up", "--wait", "--pull=never")

    def chronik(self, service: str, *args: str, stdin: str = "") -> str:
        container = self.run("ps", "--quiet", service).strip()
        return run("podman", "exec", "--interactive", container, "chronik", *args, input=stdin)
