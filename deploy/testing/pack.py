"""Packs a binary of this machine's platform as a wheel and as an npm package, and prints their file names.

`cargo xtask dist` runs it. The same input gives the same bytes.
"""

import argparse
import base64
import gzip
import hashlib
import io
import json
import platform
import subprocess
import sys
import tarfile
import zipfile
from pathlib import Path

HERE = Path(__file__).resolve().parent
SUMMARY = "A Kafka-compatible broker with a schema registry, for tests"
ENTRY_POINTS = """\
[console_scripts]
chronik = chronik_testing:_run_command

[pytest11]
chronik_testing = chronik_testing.plugin
"""


def mode(path: str) -> int:
    return 0o755 if Path(path).name == "chronik" else 0o644


def platform_tags(is_static: bool) -> list[str]:
    machine = platform.machine()
    if sys.platform == "darwin":
        return [f"macosx_11_0_{machine}"]
    return [f"manylinux_2_17_{machine}", f"musllinux_1_1_{machine}"] if is_static else [f"linux_{machine}"]


def wheel(out: Path, version: str, common: dict[str, bytes], platforms: list[str]) -> str:
    # Python writes 1.0.0-rc.1 as 1.0.0rc1.
    release, _, suffix = version.partition("-")
    version = release + suffix.replace(".", "")
    info = f"chronik_testing-{version}.dist-info"
    sources = ["__init__.py", "plugin.py", "py.typed"]
    package = common | {name: (HERE / "python/chronik_testing" / name).read_bytes() for name in sources}
    files = {f"chronik_testing/{name}": content for name, content in package.items()}
    tags = "".join(f"Tag: py3-none-{tag}\n" for tag in platforms)
    files[f"{info}/WHEEL"] = f"Wheel-Version: 1.0\nGenerator: chronik\nRoot-Is-Purelib: false\n{tags}".encode()
    files[f"{info}/METADATA"] = (
        f"Metadata-Version: 2.1\nName: chronik-testing\nVersion: {version}\nSummary: {SUMMARY}\n"
        "License: Apache-2.0\nRequires-Python: >=3.9\nClassifier: Framework :: Pytest\n"
    ).encode()
    files[f"{info}/entry_points.txt"] = ENTRY_POINTS.encode()
    record = ""
    for path, content in files.items():
        digest = base64.urlsafe_b64encode(hashlib.sha256(content).digest()).rstrip(b"=").decode()
        record += f"{path},sha256={digest},{len(content)}\n"
    files[f"{info}/RECORD"] = f"{record}{info}/RECORD,,\n".encode()
    name = f"chronik_testing-{version}-py3-none-{'.'.join(platforms)}.whl"
    with zipfile.ZipFile(out / name, "w") as archive:
        for path, content in files.items():
            entry = zipfile.ZipInfo(path)
            entry.external_attr = (0o100000 | mode(path)) << 16
            archive.writestr(entry, content, zipfile.ZIP_DEFLATED)
    return name


def npm_package(out: Path, version: str, common: dict[str, bytes]) -> str:
    cpu = {"x86_64": "x64", "aarch64": "arm64", "arm64": "arm64"}[platform.machine()]
    manifest = {
        "name": "chronik-testing",
        "version": version,
        "description": SUMMARY,
        "license": "Apache-2.0",
        "private": True,
        "main": "main.js",
        "types": "index.d.ts",
        "bin": {"chronik": "chronik"},
        "os": [sys.platform],
        "cpu": [cpu],
        "engines": {"node": ">=18"},
    }
    files = common | {name: (HERE / "npm" / name).read_bytes() for name in ["main.js", "index.d.ts"]}
    files["package.json"] = json.dumps(manifest, indent=2).encode()
    name = f"chronik-testing-{version}-{sys.platform}-{cpu}.tgz"
    with gzip.GzipFile(out / name, "wb", 6, mtime=0) as zipped, tarfile.open(fileobj=zipped, mode="w") as archive:
        for path, content in files.items():
            entry = tarfile.TarInfo(f"package/{path}")
            entry.size, entry.mode = len(content), mode(path)
            archive.addfile(entry, io.BytesIO(content))
    return name


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary", type=Path)
    parser.add_argument("out", type=Path, help="the directory for the packages")
    parser.add_argument("--static", action="store_true", help="the binary needs no C library")
    parser.add_argument("--notices", type=Path, help="the licences of the linked libraries")
    args = parser.parse_args()
    version = subprocess.check_output([args.binary.resolve(), "--version"], text=True).split()[1]
    common = {"chronik": args.binary.read_bytes(), "LICENSE": (HERE.parents[1] / "LICENSE").read_bytes()}
    if args.notices:
        common["THIRD-PARTY-NOTICES"] = args.notices.read_bytes()
    args.out.mkdir(parents=True, exist_ok=True)
    print(wheel(args.out, version, common, platform_tags(args.static)))
    print(npm_package(args.out, version, common))


if __name__ == "__main__":
    main()
