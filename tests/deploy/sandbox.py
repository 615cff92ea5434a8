"""Namespaces and cgroups in which Podman, systemd and a kubelet run without changing the machine.

The network has no route to anything outside. Absent: memory limits under cgroup v2.
"""

import contextlib
import os
import shutil
import subprocess
import tempfile
import time
from pathlib import Path

from support import ROOT, SCRATCH, run

NAMESPACES = "unshare --net --mount --pid --uts --ipc --cgroup --fork --kill-child --mount-proc".split()
CGROUPS = Path("/sys/fs/cgroup")
# A kubelet writes these, and no namespace has its own.
SYSCTLS = [
    "vm/overcommit_memory",
    "vm/panic_on_oom",
    "kernel/panic",
    "kernel/panic_on_oops",
    "kernel/keys/root_maxkeys",
    "kernel/keys/root_maxbytes",
]


def hierarchies() -> dict[str, Path]:
    """The mounted cgroup hierarchies, by their controllers as /proc/self/cgroup lists them; none for version 2."""
    names = [line.split(":")[1] for line in Path("/proc/self/cgroup").read_text().splitlines()]
    found = {}
    for line in Path("/proc/self/mounts").read_text().splitlines():
        _, path, kind, options = line.split()[:4]
        for name in names:
            is_version_1 = kind == "cgroup" and set(name.split(",")) <= set(options.split(","))
            if path.startswith(str(CGROUPS)) and (is_version_1 if name else kind == "cgroup2"):
                found[name] = Path(path)
    return found


def call(command: list[str]) -> int:
    """Runs a command in a new sandbox, which it sets up with `enter`. Raises OSError if the machine refuses."""
    with contextlib.ExitStack() as cleanup:
        scratch = Path(tempfile.mkdtemp(prefix="deploy-", dir=ROOT / "target"))
        scratch.chmod(0o755)
        cleanup.callback(shutil.rmtree, scratch)
        own = dict(line.split(":", 2)[1:] for line in Path("/proc/self/cgroup").read_text().splitlines())
        groups = [path / own[name].lstrip("/") / scratch.name for name, path in hierarchies().items()]
        for group in groups:
            group.mkdir()
            cleanup.callback(remove_cgroup, group)
            for name in ["cpuset.cpus", "cpuset.mems"]:
                if (group / name).exists():
                    (group / name).write_text((group.parent / name).read_text())
        tried = subprocess.run([*NAMESPACES, "true"], capture_output=True, text=True, check=False)
        if tried.returncode != 0:
            raise OSError(tried.stderr.strip())

        def join() -> None:
            for group in groups:
                (group / "cgroup.procs").write_text("0")

        return subprocess.call([*NAMESPACES, *command], preexec_fn=join, env=os.environ | {SCRATCH: str(scratch)})


def remove_cgroup(group: Path) -> None:
    """Waits for the kernel to end the last processes of the PID namespace."""
    deadline = time.monotonic() + 30
    while group.exists():
        assert time.monotonic() < deadline, f"{group} is still in use"
        for path, _, _ in os.walk(group, topdown=False):
            with contextlib.suppress(OSError):
                os.rmdir(path)
        time.sleep(0.1)


def enter() -> None:
    """Sets the namespaces up, and returns in a child. The first process stays to collect orphans."""
    assert os.getpid() == 1, "this is not a sandbox"
    scratch = Path(os.environ[SCRATCH])
    run("ip", "link", "set", "lo", "up")
    run("mount", "-t", "tmpfs", "none", "/run")
    for name in ["etc", "var"]:
        overlay(Path("/", name), scratch / name, Path("/", name))
    mounted = hierarchies()
    run("mount", "-t", "sysfs", "none", "/sys")
    run("mount", "-t", "tmpfs", "-o", "mode=755", "none", CGROUPS)
    for name, path in mounted.items():
        path.mkdir(exist_ok=True)
        options = f"none,{name}" if name.startswith("name=") else name
        run("mount", *(["-t", "cgroup", "-o", options] if name else ["-t", "cgroup2"]), "none", path)
    for name in SYSCTLS:
        run("mount", "--bind", shutil.copyfile(f"/proc/sys/{name}", f"/run/{Path(name).name}"), f"/proc/sys/{name}")
    run("mount", "--make-rshared", "/")
    replace("/etc/hosts", "127.0.0.1 localhost\n::1 localhost\n")
    replace("/etc/resolv.conf", "")
    run("hostname", "localhost")
    if child := os.fork():
        while (ended := os.wait())[0] != child:
            pass
        os._exit(os.waitstatus_to_exitcode(ended[1]))


def overlay(lower: Path, changes: Path, at: Path) -> None:
    for path in [changes / "upper", changes / "work", at]:
        path.mkdir(parents=True, exist_ok=True)
    run("mount", "-t", "overlay", "-o", f"lowerdir={lower},upperdir={changes}/upper,workdir={changes}/work", "none", at)


def replace(path: str, text: str) -> None:
    """Writes a file of /etc. It may be a symbolic link to a file of the machine."""
    Path(path).unlink(missing_ok=True)
    Path(path).write_text(text)
