"""The programs of docs/connect.md work as written, with another address, topic and group."""

import re
import sys
from pathlib import Path

from harness import INSTALLED, Context, Started, eventually, test

from suites import confluent
from suites.confluent_groups import GROUPS
from suites.kafkajs import MODULES

CLIENTS = Path(__file__).parents[1]
GUIDE = CLIENTS.parents[1] / "docs" / "connect.md"


def save(context: Context, language: str, name: str) -> str:
    [source] = re.findall(rf"```{language}\n(.*?)```", GUIDE.read_text(), re.DOTALL)
    topic = confluent.create_topic(context, "connect-guide")
    source = source.replace("127.0.0.1:9092", context.bootstrap.split(",")[0]).replace('"orders"', f'"{topic}"')
    path = Path(context.path("program")) / name
    path.parent.mkdir()
    path.write_text(source.replace('"hello-', f'"{topic}-'))
    return str(path)


def expect(context: Context, command: list[str], line: str) -> None:
    started = Started(context, command)
    has_printed = lambda: line in started.said().splitlines()  # noqa: E731
    eventually("the record is printed", lambda: has_printed() or started.program.poll() is not None, 90)
    assert has_printed(), started.complained()


@test("connect_guide.python", GROUPS, seconds_max=120)
def python(context: Context) -> None:
    expect(context, [sys.executable, save(context, "python", "hello.py")], "hello from Python")


@test("connect_guide.java", GROUPS, ["java", "javac"], seconds_max=120)
def java(context: Context) -> None:
    expect(context, [*context.java_machine(), save(context, "java", "Hello.java")], "hello from Java")


@test("connect_guide.go", GROUPS, ["go"], seconds_max=420, installed=f"{INSTALLED}/go/franz")
def go(context: Context) -> None:
    program, source = context.path("hello"), save(context, "go", "hello.go")
    context.run(["go", "-C", str(CLIENTS / "go"), "build", "-buildvcs=false", "-o", program, source], seconds_max=300)
    expect(context, [program], "hello from Go")


@test("connect_guide.javascript", GROUPS, ["node"], seconds_max=120, installed=MODULES)
def javascript(context: Context) -> None:
    expect(context, ["env", f"NODE_PATH={MODULES}", "node", save(context, "js", "hello.js")], "hello from JavaScript")
