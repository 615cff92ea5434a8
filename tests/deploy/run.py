"""Tests the packages in target/dist and the files in deploy/. `cargo xtask dist --check` runs it.

It needs root. All tests but `cargo install` run in network, mount and PID namespaces of their own, so that they use
the documented ports and paths, change nothing on the machine, and leave no process behind.
"""

import argparse
import os
import shutil
import subprocess
import sys
import unittest

import support

MODULES = ["test_packages", "test_compose", "test_chart", "test_kubernetes", "test_monitoring", "test_release"]
PINS = support.ROOT / "tests/deploy/conda-packages.txt"
TOOLS = support.ROOT / "target/tools/deploy"


def install_tools() -> None:
    """Installs the pinned programs below target/, unless they are there."""
    stamp = TOOLS / PINS.name
    if stamp.exists() and stamp.read_text() == PINS.read_text():
        return
    if not shutil.which("micromamba"):
        print("micromamba is not installed, so the tests use the programs on PATH")
        return
    shutil.rmtree(TOOLS, ignore_errors=True)
    create = ["micromamba", "create", "--yes", "--quiet", "--root-prefix", TOOLS.with_name("mamba"), "--prefix", TOOLS]
    support.run(*create, "--override-channels", "--channel", "conda-forge", "--file", PINS, timeout=900)
    shutil.copy(PINS, stamp)


def run_tests(names: list[str]) -> bool:
    result = unittest.TextTestRunner(verbosity=2).run(unittest.defaultTestLoader.loadTestsFromNames(names))
    failed = len(result.failures) + len(result.errors)
    passed = max(result.testsRun - failed - len(result.skipped), 0)
    for test, reason in result.skipped:
        print(f"skipped suite {test.id()}: {reason}")
    # `cargo xtask verify` counts lines of this form.
    print(f"test result: {'FAILED' if failed else 'ok'}. {passed} passed; {failed} failed; 0 ignored", flush=True)
    return not failed


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("names", nargs="*", default=MODULES, help="modules, classes or tests")
    parser.add_argument("--static", action="store_true", help="fail unless the packaged binary is static")
    parser.add_argument("--cargo-install", action="store_true", help="also test `cargo install` of the last commit")
    parser.add_argument("--install-tools", action="store_true", help=f"first install {PINS.name} with micromamba")
    parser.add_argument("--isolated", action="store_true", help=argparse.SUPPRESS)
    args = parser.parse_args()
    if args.isolated:
        # No proxy is reachable from here.
        os.environ["no_proxy"] = os.environ["NO_PROXY"] = "*"
        os.environ["PATH"] = f"{TOOLS / 'bin'}:{os.environ['PATH']}"
        support.run("ip", "link", "set", "lo", "up")
        # For `ip netns`; it also hides the machine's systemd from the package's scripts.
        support.run("mount", "-t", "tmpfs", "none", "/run")
        return 0 if run_tests(args.names + (["test_static"] if args.static else [])) else 1
    is_installable = not args.cargo_install or run_tests(["test_cargo_install"])
    if os.geteuid() != 0:
        print("skipped suite deploy: it needs root")
        return 0 if is_installable and not support.IN_CI else 1
    if args.install_tools:
        install_tools()
    namespaces = ["unshare", "--net", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc"]
    code = subprocess.call([*namespaces, sys.executable, "-B", __file__, "--isolated", *sys.argv[1:]])
    return code if is_installable else 1


if __name__ == "__main__":
    sys.exit(main())
