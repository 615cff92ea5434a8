"""Installs below target/ what the tests need besides Debian's packages. It runs before the sandbox, with a network."""

import shutil
import sys
from collections.abc import Callable
from pathlib import Path

from support import ROOT, run

HERE = ROOT / "tests/deploy"
TOOLS = ROOT / "target/tools"
CONDA, DEBIAN = TOOLS / "deploy", TOOLS / "debian"
VENV, JARS = TOOLS / "testcontainers-python", TOOLS / "testcontainers-java"
COPY_DEPENDENCIES = "org.apache.maven.plugins:maven-dependency-plugin:3.8.1:copy-dependencies"


def conda(pins: Path) -> None:
    create = ["micromamba", "create", "--yes", "--quiet", "--root-prefix", TOOLS / "mamba", "--prefix", CONDA]
    run(*create, "--override-channels", "--channel", "conda-forge", "--file", pins, timeout=900)


def debian(pins: Path) -> None:
    packages = ",".join(pins.read_text().split())
    # Its mounts end with it, also after a failure.
    private = ["unshare", "--mount", "--pid", "--fork"]
    run(*private, "debootstrap", "--variant=minbase", f"--include={packages}", "bookworm", DEBIAN, timeout=900)


def venv(pins: Path) -> None:
    run(sys.executable, "-m", "venv", VENV)
    run(VENV / "bin/pip", "install", "--quiet", "--requirement", pins, timeout=900)


def jars(pins: Path) -> None:
    run("mvn", "--batch-mode", "--quiet", "--file", pins, COPY_DEPENDENCIES, f"-DoutputDirectory={JARS}", timeout=900)


# The directory, the file that pins its content, the program that fills it, and how.
PARTS: list[tuple[Path, str, str, Callable[[Path], None]]] = [
    (CONDA, "conda-packages.txt", "micromamba", conda),
    (DEBIAN, "debian-packages.txt", "debootstrap", debian),
    (VENV, "testcontainers/requirements.txt", sys.executable, venv),
    (JARS, "testcontainers/pom.xml", "mvn", jars),
]


def install() -> None:
    for directory, name, program, fill in PARTS:
        pins = HERE / name
        stamp = directory / pins.name
        if stamp.exists() and stamp.read_text() == pins.read_text():
            continue
        if not shutil.which(program):
            print(f"{program} is not installed, so neither is {name}")
            continue
        shutil.rmtree(directory, ignore_errors=True)
        fill(pins)
        shutil.copy(pins, stamp)
