"""Hosts in network namespaces of their own, which the `ssh` and `scp` of a test reach.

Each host resolves its own name to 127.0.1.1, as Debian does. Absent: a real sshd, and `sudo` does nothing.
"""

import shlex
import shutil
import subprocess
from pathlib import Path

import sandbox
import tools
from support import TIMEOUT, Case, artifact, log_file, run, succeeds, until

NAMES = ["kafka-1", "kafka-2", "kafka-3", "kafka-4"]
ADMIN_ADDRESS = "10.78.0.100"
ENVIRONMENT = "env -i HOME=/root PATH=/usr/local/bin:/usr/sbin:/usr/bin sh -ec".split()

SSH = """#!/bin/sh
host=$1 && shift
exec "$(dirname "$0")/enter-$host" "cd; $*"
"""
SCP = """#!/bin/sh
tar -C "$(dirname "$2")" -c "$(basename "$2")" | ssh "${3%:}" tar -x
"""
# Stands in for systemd on a host that has none. It starts the node with the command that `node install` prints.
SYSTEMCTL = """#!/bin/sh
if [ -e /run/node.pid ]; then
    kill $(cat /run/node.pid)
    while kill -0 $(cat /run/node.pid) 2>/dev/null; do sleep 0.1; done
fi
set -a && . /etc/chronik/environment
setsid runuser -u chronik -- chronik start --config /etc/chronik/chronik.toml >>/var/log/chronik 2>&1 </dev/null &
until pgrep -P $! >/run/node.pid; do sleep 0.1; done
"""
SUDO_WITHOUT_SYSTEMD = """#!/bin/sh -e
"$@"
[ "$2 $3" != "node install" ] || [ -e /run/node.pid ] || systemctl restart chronik
"""


def address(name: str) -> str:
    return f"10.78.0.{NAMES.index(name) + 1}"


def hosts_file(own: str | None) -> str:
    lines = [f"{'127.0.1.1' if name == own else address(name)} {name}\n" for name in NAMES]
    return "127.0.0.1 localhost\n" + "".join(lines)


def script(path: Path, text: str) -> None:
    path.write_text(text)
    path.chmod(0o755)


class Hosts(Case):
    """Four hosts with Chronik installed and not started. The test itself is the administrator's machine."""

    def setUp(self) -> None:
        super().setUp()
        self.bin = self.unpack_tarball() / "bin"
        script(self.bin / "ssh", SSH)
        script(self.bin / "scp", SCP)
        sandbox.replace("/etc/hosts", hosts_file(None))
        run("ip", "link", "add", "hosts", "type", "bridge")
        self.addCleanup(run, "ip", "link", "delete", "hosts")
        run("ip", "address", "add", f"{ADMIN_ADDRESS}/24", "dev", "hosts")
        run("ip", "link", "set", "hosts", "up")
        for name in NAMES:
            run("ip", "netns", "add", name)
            self.addCleanup(run, "ip", "netns", "delete", name)
            run("ip", "link", "add", name, "master", "hosts", "up", "type", "veth", "peer", "eth0", "netns", name)
            self.addCleanup(run, "ip", "link", "delete", name)
            run("ip", "-n", name, "address", "add", f"{address(name)}/24", "dev", "eth0")
            for device in ["lo", "eth0"]:
                run("ip", "-n", name, "link", "set", device, "up")
            enter = shlex.join([*self.boot(name), *ENVIRONMENT])
            script(self.bin / f"enter-{name}", f'#!/bin/sh\nexec {enter} "$@"\n')
            self.write(name, "/etc/hosts", hosts_file(name))
            self.install(name)

    def boot(self, name: str) -> list[str]:
        """Starts a host, and returns the words that run a command on it."""
        raise NotImplementedError

    def install(self, name: str) -> None:
        raise NotImplementedError

    def on(self, name: str, commands: str) -> str:
        return run(self.bin / "ssh", name, commands)

    def write(self, name: str, path: str, text: str) -> None:
        run(self.bin / "ssh", name, f"rm -f {path}; cat >{path}; chmod 755 {path}", input=text)

    def start(self, name: str, *words: object) -> "subprocess.Popen[str]":
        with log_file(name).open("w") as log:
            return self.spawn(*words, stdin=subprocess.DEVNULL, stdout=log, stderr=log)


def first_child(process: "subprocess.Popen[str]") -> str:
    return ["0", *Path(f"/proc/{process.pid}/task/{process.pid}/children").read_text().split()][-1]


class PlainHosts(Hosts):
    """Hosts without systemd and without the user chronik. They have only the binary."""

    def boot(self, name: str) -> list[str]:
        root = self.dir / name
        sandbox.overlay(tools.DEBIAN, self.dir / f"{name}-changes", root)
        shutil.copy(self.bin / "chronik", root / "usr/local/bin")
        run("mount", "--rbind", "/dev", root / "dev")
        isolated = f"nsenter --net=/run/netns/{name} unshare --pid --mount --fork --kill-child --mount-proc".split()
        # A shell that waits collects the orphans.
        process = self.start(name, *isolated, f"--root={root}", "sh", "-c", "sleep infinity & wait")
        until("the host is up", lambda: succeeds("nsenter", "-a", "-r", "-t", first_child(process), "pgrep", "sleep"))
        return ["nsenter", "--all", "--root", "--wd", f"--target={first_child(process)}"]

    def install(self, name: str) -> None:
        self.write(name, "/usr/local/bin/systemctl", SYSTEMCTL)
        self.write(name, "/usr/local/bin/sudo", SUDO_WITHOUT_SYSTEMD)


class SystemdHosts(Hosts):
    """Hosts that systemd has booted. The first three have the Debian package, and the fourth has only the binary."""

    def boot(self, name: str) -> list[str]:
        root = self.dir / name
        sandbox.overlay(tools.DEBIAN, self.dir / f"{name}-changes", root)
        shutil.copy(artifact("*.deb"), root / "opt/chronik.deb")
        shutil.copy(self.bin / "chronik", root / "opt")
        # Each systemd needs a cgroup of its own.
        group = sandbox.CGROUPS / f"{self.dir.name}-{name}"
        group.mkdir()
        flags = "--boot --register=no --keep-unit --console=passive --resolv-conf=off --timezone=off --link-journal=no"
        nspawn = f"systemd-nspawn --directory={root} --network-namespace-path=/run/netns/{name} {flags}"
        machine = self.start(name, "sh", "-c", f"echo 0 >{group}/cgroup.procs && exec {nspawn}")
        self.addCleanup(machine.wait, TIMEOUT)
        self.addCleanup(machine.terminate)

        def enter() -> list[str]:
            assert machine.poll() is None, log_file(name).read_text()
            return ["nsenter", "--all", "--root", "--wd", f"--target={first_child(machine)}"]

        is_up = 'test "$(cat /proc/1/comm)" = systemd && systemctl is-system-running'
        until("the boot has finished", lambda: succeeds(*enter(), *ENVIRONMENT, is_up))
        return enter()

    def install(self, name: str) -> None:
        self.write(name, "/usr/local/bin/sudo", '#!/bin/sh\nexec "$@"\n')
        self.on(name, "cp /opt/chronik /usr/local/bin" if name == NAMES[-1] else "dpkg -i /opt/chronik.deb")
