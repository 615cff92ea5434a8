"""Paths, processes and waiting, for all tests of this directory."""

import os
import shutil
import subprocess
import tempfile
import time
import unittest
from collections.abc import Callable
from pathlib import Path
from typing import Any

ROOT = Path(__file__).resolve().parents[2]
DIST = ROOT / "target/dist"
IN_CI = os.environ.get("CI") == "true"
TIMEOUT = 120


def run(*words: object, **options: Any) -> str:
    """Runs a command that must succeed, and returns its standard output."""
    options = {"timeout": TIMEOUT, "input": "", **options}
    done = subprocess.run([str(word) for word in words], capture_output=True, text=True, check=False, **options)
    assert done.returncode == 0, f"{words} exited with {done.returncode}:\n{done.stdout}{done.stderr}"
    return str(done.stdout)


def until(what: str, check: Callable[[], object]) -> None:
    deadline = time.monotonic() + TIMEOUT
    while not check():
        assert time.monotonic() < deadline, f"timed out waiting until {what}"
        time.sleep(0.2)


def artifact(pattern: str) -> Path:
    found = list(DIST.glob(pattern))
    assert len(found) == 1, f"expected one {pattern} in {DIST}; run `cargo xtask dist`"
    return found[0]


def version() -> str:
    return artifact("*.tar.gz").name.removeprefix("chronik-").partition("-linux-")[0]


class Case(unittest.TestCase):
    """A test with a directory of its own."""

    def setUp(self) -> None:
        self.dir = Path(tempfile.mkdtemp(prefix="deploy-", dir=ROOT / "target"))
        self.dir.chmod(0o755)
        self.addCleanup(shutil.rmtree, self.dir)

    def needs(self, *programs: str) -> None:
        for program in programs:
            if not shutil.which(program):
                self.assertFalse(IN_CI, f"{program} is not installed")
                self.skipTest(f"{program} is not installed")

    def spawn(self, *words: object, **options: Any) -> "subprocess.Popen[str]":
        """Starts a process that ends with the test."""
        process = subprocess.Popen([str(word) for word in words], text=True, **options)
        self.addCleanup(process.__exit__, None, None, None)
        self.addCleanup(process.kill)
        return process

    def unpack_tarball(self) -> Path:
        """Installs the tarball as docs/install.md does, and returns the prefix."""
        prefix = self.dir / "local"
        prefix.mkdir()
        run("tar", "-xf", artifact("*.tar.gz"), "-C", prefix, "--strip-components=1", "--no-overwrite-dir")
        return prefix

    def round_trip(self, chronik: object) -> None:
        """Produces a record to the node on the default ports, and reads it back."""
        run(chronik, "health", "--wait", "1m")
        run(chronik, "produce", "greetings", input="hello\n")
        self.assertEqual(run(chronik, "consume", "greetings", "--last", "1"), "hello\n")

    def stop(self, process: "subprocess.Popen[str]") -> None:
        process.terminate()
        self.assertEqual(process.wait(TIMEOUT), 0)
