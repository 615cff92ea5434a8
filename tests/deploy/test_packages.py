"""The tarball, the Debian package and the image: their contents, and a node from the tarball."""

import os
import shutil
import subprocess

import images
from support import DIST, TIMEOUT, Case, artifact, needs, run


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
        self.assertEqual((images.unpack(artifact("*.oci.tar")) / "usr" / path).read_text(), notices)
        self.assertRegex(notices, r"(?m)^tokio \S+: MIT$")
        for text in ["Tokio Contributors", "For Zstandard software", "GNU LESSER GENERAL PUBLIC LICENSE"]:
            self.assertIn(text, notices)
        self.assertNotIn("proptest", notices)
        busybox = images.unpack(artifact("*.oci-shell.tar")) / "usr/share/doc/busybox"
        self.assertIn("GNU GENERAL PUBLIC LICENSE", (busybox / "GPL-2").read_text())
        self.assertIn("apt-get source busybox=", (busybox / "SOURCE").read_text())

    def test_all_packages_have_the_same_stripped_binary(self) -> None:
        needs("dpkg-deb", "readelf")
        run("dpkg-deb", "--extract", artifact("*.deb"), self.dir / "deb")
        chronik = self.unpack_tarball() / "bin/chronik"
        self.assertNotIn(".symtab", run("readelf", "--sections", chronik))
        for root in [self.dir / "deb", *map(images.unpack, images.ours())]:
            run("cmp", chronik, root / "usr/bin/chronik")

    def test_a_backtrace_names_functions_once_the_symbols_are_beside_the_binary(self) -> None:
        chronik = self.unpack_tarball() / "bin/chronik"

        def backtrace() -> str:
            # Tokio panics on this number of threads.
            env = os.environ | {"RUST_BACKTRACE": "1", "TOKIO_WORKER_THREADS": "0", "TMPDIR": str(self.dir)}
            done = subprocess.run([chronik, "start", "--dev"], env=env, capture_output=True, text=True, timeout=TIMEOUT)
            self.assertIn("stack backtrace:", done.stderr)
            return done.stderr

        self.assertNotIn("chronik::main", backtrace())
        shutil.copy(artifact("*.debug"), chronik.parent)
        self.assertIn("chronik::main", backtrace())
