"""The tarball, the Debian package and the image: each is installed, and stores a record."""

import os
import shlex
import shutil
import socket
import subprocess
from pathlib import Path

from engine import Container, Engine
from support import DIST, TIMEOUT, Case, artifact, run


class Packages(Case):
    def test_the_checksums_cover_every_package(self) -> None:
        checked = run("sha256sum", "--check", "--strict", "SHA256SUMS", cwd=DIST)
        names = [line.removesuffix(": OK") for line in checked.splitlines()]
        self.assertEqual(sorted(names), sorted(path.name for path in DIST.glob("chronik*")))

    def test_the_tarball_runs_a_development_node(self) -> None:
        prefix = self.unpack_tarball()
        chronik = prefix / "bin/chronik"
        node = self.spawn(chronik, "start", "--dev", stdout=subprocess.PIPE, stderr=subprocess.DEVNULL)
        self.round_trip(chronik)
        self.stop(node)
        self.assertIn("Kafka  127.0.0.1:9092", node.communicate()[0])
        self.assertIn("dry\\-run", run("gzip", "-dc", prefix / "share/man/man1/chronik-topic-trim.1.gz"))
        script = prefix / "share/bash-completion/completions/chronik"
        complete = f"source {script}; COMP_WORDS=(chronik hea); COMP_CWORD=1; _chronik chronik hea; echo $COMPREPLY"
        self.assertEqual(run("bash", "-c", complete), "health\n")

    def test_the_tarball_and_the_image_have_the_licences_of_the_linked_code(self) -> None:
        path = "share/doc/chronik/THIRD-PARTY-NOTICES"
        notices = (self.unpack_tarball() / path).read_text()
        self.assertEqual((Engine(self).root / "usr" / path).read_text(), notices)
        self.assertRegex(notices, r"(?m)^tokio \S+: MIT$")
        for text in ["Tokio Contributors", "For Zstandard software", "GNU LESSER GENERAL PUBLIC LICENSE"]:
            self.assertIn(text, notices)
        self.assertNotIn("proptest", notices)

    def test_all_packages_have_the_same_stripped_binary(self) -> None:
        self.needs("dpkg-deb", "readelf")
        run("dpkg-deb", "--extract", artifact("*.deb"), self.dir / "deb")
        chronik = self.unpack_tarball() / "bin/chronik"
        self.assertNotIn(".symtab", run("readelf", "--sections", chronik))
        for root in [self.dir / "deb", Engine(self).root]:
            run("cmp", chronik, root / "usr/bin/chronik")

    def test_a_backtrace_names_functions_once_the_symbols_are_beside_the_binary(self) -> None:
        chronik = self.unpack_tarball() / "bin/chronik"

        def backtrace() -> str:
            # No thread can have a stack of this size, so the runtime panics when it starts its first.
            env = os.environ | {"RUST_BACKTRACE": "1", "RUST_MIN_STACK": str(1 << 60), "TMPDIR": str(self.dir)}
            done = subprocess.run([chronik, "start", "--dev"], env=env, capture_output=True, text=True, timeout=TIMEOUT)
            self.assertIn("stack backtrace:", done.stderr)
            return done.stderr

        self.assertNotIn("chronik::main", backtrace())
        shutil.copy(artifact("*.debug"), chronik.parent)
        self.assertIn("chronik::main", backtrace())

    def test_the_debian_package_runs_its_unit_and_keeps_the_data_when_purged(self) -> None:
        self.needs("dpkg", "systemd-analyze", "setpriv")
        for name in ["etc", "usr", "var"]:
            upper, work = self.dir / name / "upper", self.dir / name / "work"
            upper.mkdir(parents=True)
            work.mkdir()
            options = f"lowerdir=/{name},upperdir={upper},workdir={work}"
            run("mount", "-t", "overlay", "-o", options, "none", f"/{name}")
            self.addCleanup(run, "umount", "--lazy", f"/{name}")
        self.assertIn("systemctl enable --now chronik", run("dpkg", "--no-triggers", "--install", artifact("*.deb")))
        path = Path("/usr/lib/systemd/system/chronik.service")
        # A key in the wrong section is only a warning.
        verified = subprocess.run(["systemd-analyze", "verify", "--man=no", path], capture_output=True, text=True)
        self.assertEqual((verified.returncode, path.name in verified.stderr), (0, False), verified.stderr)
        unit = dict(line.split("=", 1) for line in path.read_text().splitlines() if "=" in line)
        self.assertEqual((unit["StartLimitIntervalSec"], unit["RestartSec"]), ("0", "2s"))
        # Without a limit on starts, only the exit code keeps a wrong configuration from being tried forever.
        wrong = subprocess.run([*shlex.split(unit["ExecStart"]), "--set", "num.partitions=x"], capture_output=True)
        self.assertIn(str(wrong.returncode), unit["RestartPreventExitStatus"].split())
        with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as manager:
            manager.bind("\0chronik-notify")
            manager.settimeout(TIMEOUT)
            user = ["setpriv", "--reuid", unit["User"], "--regid", unit["User"], "--clear-groups"]
            env = {"NOTIFY_SOCKET": "@chronik-notify", "PATH": "/usr/bin"}
            node = self.spawn(*user, *shlex.split(unit["ExecStart"]), env=env, cwd="/", stderr=subprocess.DEVNULL)
            self.assertEqual(manager.recv(64), b"READY=1")
            self.round_trip("/usr/bin/chronik")
            self.stop(node)
        config = Path("/etc/chronik/chronik.toml")
        modes = ["stat", "-c", "%a %U:%G", config, "/var/lib/chronik"]
        private = "640 root:chronik\n750 chronik:chronik\n"
        self.assertEqual(run(*modes), private)
        config.write_text(config.read_text() + "num.partitions = 3\n")
        self.assertIn("systemctl restart chronik", run("dpkg", "--no-triggers", "--install", artifact("*.deb")))
        self.assertIn("num.partitions", config.read_text())
        self.assertEqual(run(*modes), private)
        run("dpkg", "--no-triggers", "--purge", "chronik")
        self.assertFalse(config.exists() or Path("/usr/bin/chronik").exists())
        self.assertTrue(Path("/var/lib/chronik/meta.properties").exists())

    def test_the_image_runs_without_root_and_takes_its_address_after_the_start(self) -> None:
        engine = Engine(self)
        (volume,) = engine.config["Volumes"]
        # An engine fills a new volume from the image, with its owner.
        run("cp", "-a", engine.root / volume.lstrip("/"), self.dir / "volume")
        container = Container("f3a91c", mounts={volume: self.dir / "volume"})
        engine.attach(container)
        node = engine.start(container)
        engine.chronik(container, "health", "--wait", "1m")
        self.assertTrue(engine.succeeds(container, engine.config["Healthcheck"]["Test"][1:]))
        self.assertIn("Uid:\t65532", Path(f"/proc/{node.pid}/status").read_text())
        self.assertRegex(Path(f"/proc/{node.pid}/mounts").read_text(), r"(?m)^\S+ / \S+ ro,")
        # A test harness learns the published port only now.
        engine.publish("127.0.0.1", 32768, container, 9092)
        chronik, bootstrap = self.unpack_tarball() / "bin/chronik", ["-b", "127.0.0.1:32768"]
        engine.chronik(container, "config", "set", "--broker", "1", "advertised.listeners=127.0.0.1:32768")
        run(chronik, "produce", "greetings", *bootstrap, input="hello\n")
        self.assertEqual(run(chronik, "consume", "greetings", "--last", "1", *bootstrap), "hello\n")
        self.stop(node)
