"""The Debian package on a Debian machine that systemd has booted."""

import shutil
import subprocess
import time
from pathlib import Path

import sandbox
import tools
from support import TIMEOUT, Case, artifact, log_file, needs, run, succeeds, until

CONFIG = "/etc/chronik/chronik.toml"


def setUpModule() -> None:
    needs("systemd-nspawn", "nsenter")
    assert tools.DEBIAN.exists(), "there is no Debian to boot; run this with --install-tools"
    run("umount", "--recursive", sandbox.CGROUPS)
    run("mount", "-t", "cgroup2", "none", sandbox.CGROUPS)


class Systemd(Case):
    def setUp(self) -> None:
        super().setUp()
        self.root = self.dir / "root"
        sandbox.overlay(tools.DEBIAN, self.dir / "changes", self.root)
        shutil.copy(artifact("*.deb"), self.root / "opt/chronik.deb")
        self.boot()
        self.addCleanup(self.power_off)
        self.assertIn("systemctl enable --now chronik", self.install())

    def boot(self) -> None:
        flags = "--boot --private-network --register=no --keep-unit --console=passive --resolv-conf=off --timezone=off"
        with log_file("systemd-nspawn").open("w") as log:
            words = ["systemd-nspawn", "--directory", self.root, *flags.split(), "--link-journal=no"]
            self.machine = self.spawn(*words, stdin=subprocess.DEVNULL, stdout=log, stderr=log)

        def is_up() -> bool:
            assert self.machine.poll() is None, log_file("systemd-nspawn").read_text()
            children = Path(f"/proc/{self.machine.pid}/task/{self.machine.pid}/children").read_text().split()
            self.enter = ["nsenter", "--all", "--root", "--wd", f"--target={children[-1] if children else 0}"]
            self.enter += ["env", "-i", "PATH=/usr/sbin:/usr/bin", "sh", "-ec"]
            return self.succeeds('test "$(cat /proc/1/comm)" = systemd && systemctl is-system-running')

        until("the boot has finished", is_up)

    def power_off(self) -> None:
        # It tells systemd to shut down.
        self.machine.terminate()
        self.machine.wait(TIMEOUT)

    def reboot(self) -> None:
        self.power_off()
        self.boot()

    def sh(self, script: str) -> str:
        return run(*self.enter, script)

    def succeeds(self, script: str) -> bool:
        return succeeds(*self.enter, script)

    def install(self) -> str:
        return self.sh("NEEDRESTART_MODE=a apt-get install --yes --reinstall /opt/chronik.deb 2>&1")

    def unit(self, name: str) -> str:
        return self.sh(f"systemctl show --value --property={name} chronik").strip()

    def start_with_a_record(self) -> None:
        self.sh("systemctl enable --now chronik; echo hello | chronik produce greetings")

    def check_record(self) -> None:
        self.assertEqual(self.sh("chronik consume greetings --last 1"), "hello\n")

    def test_a_record_outlasts_a_crash_a_reboot_a_removal_and_a_purge(self) -> None:
        self.assertEqual(self.unit("ActiveState"), "inactive")
        # A key in the wrong section is only a warning.
        self.assertEqual(self.sh("systemd-analyze verify --man=no chronik.service chronik-migrate.service 2>&1"), "")
        self.start_with_a_record()
        modes = self.sh(f"stat -c '%a %U:%G' {CONFIG} /var/lib/chronik")
        self.assertEqual(modes, "640 root:chronik\n750 chronik:chronik\n")
        self.sh("systemctl kill --signal=KILL chronik")
        until("systemd has restarted it", lambda: (self.unit("NRestarts"), self.unit("SubState")) == ("1", "running"))
        self.check_record()
        self.reboot()
        self.check_record()

        self.sh("apt-get remove --yes chronik")
        self.assertFalse(self.succeeds("pgrep -x chronik"))
        self.assertIn("The node is not running", self.install())
        self.reboot()
        self.check_record()

        self.sh("apt-get purge --yes chronik")
        self.assertEqual(self.sh("find /etc /usr -name '*chronik*'"), "")
        self.install()
        self.assertEqual(self.unit("UnitFileState"), "disabled")
        self.sh("systemctl start chronik")
        self.check_record()

    def test_an_upgrade_restarts_nothing_even_with_needrestart(self) -> None:
        self.start_with_a_record()
        self.sh(f"echo 'num.partitions = 3' >>{CONFIG}")
        process = self.unit("MainPID")
        self.assertIn("systemctl restart chronik", self.install())
        self.assertIn("chronik.service", self.sh("needrestart -l -r a 2>&1"))
        self.assertEqual(self.unit("MainPID"), process)
        self.assertIn("num.partitions", self.sh(f"cat {CONFIG}"))
        self.sh("systemctl restart chronik")
        self.check_record()

    def test_data_that_the_unit_would_delete_is_refused(self) -> None:
        self.sh("echo log.dirs=/tmp/kafka-logs >/opt/server.properties")
        imported = self.sh(f"chronik config import /opt/server.properties 2>&1 >{CONFIG}")
        for said in [imported, self.sh(f"chronik config check {CONFIG}"), self.install()]:
            self.assertIn("log.dirs: /tmp/kafka-logs is in /tmp, which the system empties", said)
        backup = 'log.dirs = "/var/lib/chronik"\nchronik.remote.url = "file:///var/tmp/backup"\n'
        for path, config in [("/tmp/kafka-logs", self.sh(f"cat {CONFIG}")), ("/var/tmp/backup", backup)]:
            (self.root / CONFIG.lstrip("/")).write_text(config)
            self.assertFalse(self.succeeds("systemctl start chronik"))
            self.assertEqual((self.unit("SubState"), self.unit("ExecMainStatus")), ("failed", "2"))
            until("the log has the reason", lambda path=path: f"deletes {path}" in self.sh("journalctl -u chronik"))

    def test_a_voter_without_its_quorum_lets_the_boot_finish_and_joins_later(self) -> None:
        voters = "1@127.0.0.1:9192,2@127.0.0.1:9193"
        self.sh(f"echo 'chronik.voters = \"{voters}\"' >>{CONFIG}; systemctl enable chronik")
        self.reboot()
        self.assertIn("Not ready", self.unit("StatusText"))
        self.assertFalse(self.succeeds("chronik health"))
        # The watchdog would end a node that is silent for this long.
        time.sleep(65)
        second = f"--node-id 2 --voters {voters} --listen 127.0.0.1:9093 --http 127.0.0.1:9081 --data-dir /opt/second"
        self.sh(f"systemd-run chronik start {second}; chronik health --wait 1m")
        until("the status is cleared", lambda: self.unit("StatusText") == "")
        self.assertEqual(self.unit("NRestarts"), "0")
