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
# The variable with the directory that is deleted after the sandbox.
SCRATCH = "DEPLOY_SCRATCH"
TIMEOUT = 120


def run(*words: object, **options: Any) -> str:
    """Runs a command that must succeed, and returns its standard output."""
    options = {"timeout": TIMEOUT, "input": "", **options}
    done = subprocess.run([str(word) for word in words], capture_output=True, text=True, check=False, **options)
    assert done.returncode == 0, f"{words} exited with {done.returncode}:\n{done.stdout}{done.stderr}"
    return str(done.stdout)


def succeeds(*words: object, stdin: str = "") -> bool:
    command = [str(word) for word in words]
    done = subprocess.run(command, capture_output=True, input=stdin.encode(), timeout=TIMEOUT, check=False)
    return done.returncode == 0


def needs(*programs: str) -> None:
    missing = [program for program in programs if not shutil.which(program)]
    assert not missing, f"not installed: {', '.join(missing)}; see docs/contributing/releases.md"


def scratch() -> Path:
    """A new directory that lasts as long as the sandbox."""
    path = Path(tempfile.mkdtemp(prefix="", dir=os.environ[SCRATCH]))
    path.chmod(0o755)
    return path


def log_file(name: str) -> Path:
    return ROOT / f"target/deploy-{name}.log"


def daemon(program: str, *args: object) -> "subprocess.Popen[bytes]":
    """Starts a process that ends with the module's tests."""
    with log_file(program).open("w") as log:
        process = subprocess.Popen([program, *map(str, args)], stdin=subprocess.DEVNULL, stdout=log, stderr=log)
    unittest.addModuleCleanup(process.wait)
    unittest.addModuleCleanup(process.kill)
    return process


def until(what: str, check: Callable[[], object], seconds: float = TIMEOUT) -> None:
    deadline = time.monotonic() + seconds
    while not check():
        assert time.monotonic() < deadline, f"timed out waiting until {what}"
        time.sleep(0.5)


def artifact(pattern: str) -> Path:
    found = list(DIST.glob(pattern))
    assert len(found) == 1, f"expected one {pattern} in {DIST}; run `cargo xtask dist`"
    return found[0]


def version() -> str:
    return artifact("*.tar.gz").name.removeprefix("chronik-").partition("-linux-")[0]


class Case(unittest.TestCase):
    """A test with a directory of its own."""

    def setUp(self) -> None:
        self.dir = scratch()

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
