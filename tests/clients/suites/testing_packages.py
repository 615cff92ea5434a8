"""The wheel and the npm package, installed from their files outside the checkout, with the tests of docs/testing.md.

They are packed around a script that runs the binary under test. TESTING_PACKAGES names a directory with built ones.
"""

import os
import re
import signal
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from harness import Context, eventually, test

from suites.confluent_groups import GROUPS
from suites.kafkajs import MODULES

ROOT = Path(__file__).parents[3]
SOLE = {"alone": True, "registry": True, "seconds_max": 180}
NODE_LOG = 'event="registered"'
PRODUCTION = """
topics: {orders: {replicas: 3, config: {min.insync.replicas: 2, chronik.table: append}}}
users: {shop: {password: {env: NOT_SET}, acls: [{topic: orders, allow: producer}]}}
schemas: {orders-value: {schema: '"string"'}}
"""


class Project:
    """A user's directory. Its nodes keep their data below `tmp`."""

    def __init__(self, context: Context, folder: Path):
        self.folder, self.packages = folder, Path(os.environ.get("TESTING_PACKAGES", folder))
        (folder / "tmp").mkdir()
        variables = {"TMPDIR": f"{folder}/tmp", "PYTHONPATH": f"{folder}/site", "KAFKA_NUM_PARTITIONS": "ignored"}
        self.options = {"cwd": folder, "env": os.environ | variables, "text": True, "stdout": subprocess.PIPE}
        self.save("cluster.yaml", PRODUCTION)
        if self.packages == folder:
            self.save("binary", f'#!/bin/sh\nexec "{context.chronik}" "$@"\n').chmod(0o755)
            self.run(sys.executable, ROOT / "deploy/testing/pack.py", "binary", ".")

    def save(self, name: str, text: str) -> Path:
        (self.folder / name).write_text(text)
        return self.folder / name

    def save_example(self, name: str, language: str) -> None:
        [source] = re.findall(rf"```{language}\n(.*?)```", (ROOT / "docs/testing.md").read_text(), re.DOTALL)
        self.save(name, source)

    def nodes(self) -> list[Path]:
        return list(self.folder.glob("tmp/chronik-*"))

    def run(self, *command: str | Path, code: int = 0) -> str:
        done = subprocess.run(command, stderr=subprocess.STDOUT, timeout=120, **self.options)
        assert done.returncode == code, done.stdout
        return done.stdout

    def kill_while_running(self, *command: str) -> None:
        """The command starts two nodes, prints their addresses, and reads its input."""
        assert not self.nodes()
        with subprocess.Popen(command, stdin=subprocess.PIPE, start_new_session=True, **self.options) as process:
            assert len(set(process.stdout.readline().split())) == len(self.nodes()) == 2
            os.killpg(process.pid, signal.SIGKILL)
        eventually("the nodes have stopped and deleted their data", lambda: not self.nodes(), 60)


@contextmanager
def new_project(context: Context) -> Iterator[Project]:
    with tempfile.TemporaryDirectory() as folder:
        yield Project(context, Path(folder))


@test("testing_packages.wheel", GROUPS, **SOLE)
def wheel(context: Context) -> None:
    with new_project(context) as project:
        project.run(sys.executable, "-mpip", "install", "--no-index", "--target=site", *project.packages.glob("*.whl"))
        assert project.run("site/bin/chronik", "--version").startswith("chronik ")
        project.save_example("test_orders.py", "python")
        project.save("test_more.py", """
import pytest
from confluent_kafka.schema_registry import Schema, SchemaRegistryClient

@pytest.mark.chronik(topics=["unused"])
def test_registry(chronik_session):
    registry = SchemaRegistryClient({"url": chronik_session.schema_registry_url})
    assert registry.register_schema("a", Schema('"string"')) == 1

@pytest.mark.chronik(apply="cluster.yaml", config={"delegation.token.secret.key": "a secret"})
def test_file(chronik):
    assert SchemaRegistryClient({"url": chronik.schema_registry_url}).get_subjects() == ["orders-value"]

def test_failure(chronik):
    assert False

@pytest.mark.chronik(config={"num.partitions": "many"})
def test_bad_setting(chronik):
    pass
""")
        said = project.run(sys.executable, "-mpytest", "--strict-markers", "--tb=short", "--ignore=site", code=1)
        for text in ["1 failed, 3 passed", "1 error", NODE_LOG, "exited with code 2", "num.partitions"]:
            assert text in said, said
        assert "has no effect on `chronik_session`" in said, said
        two = "a, b = Node(), Node(); print(a.bootstrap_servers, b.bootstrap_servers); input()"
        project.kill_while_running(sys.executable, "-uc", f"from chronik_testing import Node; {two}")


@test("testing_packages.npm", GROUPS, ["node", "npm"], installed=MODULES, **SOLE)
def npm(context: Context) -> None:
    with new_project(context) as project:
        project.save("package.json", "{}")
        project.run("npm", "install", "--offline", "--no-audit", "--cache=cache", *project.packages.glob("*.tgz"))
        (project.folder / "node_modules/kafkajs").symlink_to(f"{MODULES}/kafkajs")
        assert project.run("node_modules/.bin/chronik", "--version").startswith("chronik ")
        project.save_example("orders.test.mjs", "js")
        assert "pass 1" in project.run("node", "--test", "orders.test.mjs")

        def script(text: str) -> list[str]:
            return ["node", "--input-type=module", "-e", f"import {{start, withNode}} from 'chronik-testing'; {text}"]

        assert NODE_LOG in project.run(*script("await withNode({}, () => { throw Error() })"), code=1)
        assert "exited with code 2" in project.run(*script("await start({config: {'num.partitions': 'x'}})"), code=1)
        subjects = "async (node) => console.log(await (await fetch(`${node.schemaRegistryUrl}/subjects`)).text())"
        options = "{apply: 'cluster.yaml', config: {'delegation.token.secret.key': 'a secret'}}"
        assert "orders-value" in project.run(*script(f"await withNode({options}, {subjects})"))
        two = "console.log(...(await Promise.all([start(), start()])).map((node) => node.bootstrapServers));"
        project.kill_while_running(*script(f"{two} process.stdin.resume()"))
        project.run(*script("await start()"))
        eventually("a node that was not stopped ends with its program", lambda: not project.nodes(), 60)
