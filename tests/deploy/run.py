"""Tests the packages in target/dist and the files in deploy/. `cargo xtask dist --check` runs it.

It needs root. Each module but `test_cargo_install` runs in a sandbox of its own, so that it uses the documented ports
and paths, changes nothing on the machine, and leaves no process behind.
"""

import argparse
import os
import sys
import tempfile
import unittest

import sandbox
import support
import tools

MODULES = [
    "test_packages",
    "test_chart",
    "test_monitoring",
    "test_release",
    "test_podman",
    "test_systemd",
    "test_production",
    "test_kubernetes",
]


def run_tests(names: list[str]) -> bool:
    result = unittest.TextTestRunner(verbosity=2).run(unittest.defaultTestLoader.loadTestsFromNames(names))
    failed = len(result.failures) + len(result.errors)
    passed = max(result.testsRun - failed, 0)
    # `cargo xtask verify` counts lines of this form.
    print(f"test result: {'FAILED' if failed else 'ok'}. {passed} passed; {failed} failed; 0 ignored", flush=True)
    return not failed


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("names", nargs="*", default=MODULES, help="modules, classes or tests")
    parser.add_argument("--static", action="store_true", help="fail unless the packaged binary is static")
    parser.add_argument("--cargo-install", action="store_true", help="also test `cargo install` of the last commit")
    parser.add_argument("--install-tools", action="store_true", help="first install the pinned tools below target/")
    parser.add_argument("--isolated", action="store_true", help=argparse.SUPPRESS)
    args = parser.parse_args()
    if args.isolated:
        sandbox.enter()
        # No proxy is reachable from here.
        os.environ["no_proxy"] = os.environ["NO_PROXY"] = "*"
        os.environ["PATH"] = f"{tools.CONDA / 'bin'}:{os.environ['PATH']}"
        return 0 if run_tests(args.names) else 1
    results = []
    if args.cargo_install:
        with tempfile.TemporaryDirectory(prefix="deploy-", dir=support.ROOT / "target") as os.environ[support.SCRATCH]:
            results.append(run_tests(["test_cargo_install"]))
    if os.geteuid() != 0:
        print("the packages were not tested: that needs root")
        return 1
    if args.install_tools:
        tools.install()
    for name in args.names + (["test_static"] if args.static else []):
        try:
            results.append(sandbox.call([sys.executable, "-B", __file__, "--isolated", name]) == 0)
        except OSError as error:
            print(f"{name} did not run: this machine refuses namespaces or cgroups of its own: {error}")
            return 1
    return 0 if all(results) else 1


if __name__ == "__main__":
    sys.exit(main())
