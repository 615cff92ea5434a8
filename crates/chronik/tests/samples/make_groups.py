"""Makes the stored sample of a release's groups and schemas: make_groups.py CHRONIK OUT.tar.gz

A node with schemas of each format and a topic that validates them is restarted once, and killed while a classic, a
consumer, a share and a Streams group have members. `expected.json` has what its commands printed.
Run it with the Python of target/clients/venv, after `cargo xtask setup`.
"""

import contextlib
import json
import os
import re
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from pathlib import Path

from confluent_kafka import AcknowledgeType, Consumer, ShareConsumer

CHRONIK, OUT = Path(sys.argv[1]).resolve(), Path(sys.argv[2]).resolve()
REPOSITORY = Path(__file__).resolve().parents[4]
HOUR_MS = 3_600_000
# tests/e2e/sample.rs starts the node with this file too. The members must outlast that test.
SETTINGS = """
log.retention.ms = -1
offsets.retention.minutes = 2147483647
offsets.topic.num.partitions = 1
transaction.state.log.num.partitions = 1
group.initial.rebalance.delay.ms = 0
chronik.journal.file.bytes = 4194304
""" + "".join(
    f"group.{kind}.max.session.timeout.ms = {HOUR_MS}\ngroup.{kind}.session.timeout.ms = {HOUR_MS}\n"
    for kind in ["consumer", "share", "streams"]
)
ID = {"name": "id", "type": "long"}
SCHEMAS = {
    "order-1.avsc": json.dumps({"type": "record", "name": "Order", "fields": [ID]}),
    "order-2.avsc": json.dumps(
        {"type": "record", "name": "Order", "fields": [ID, {"name": "note", "type": "string", "default": ""}]}
    ),
    "money.proto": 'syntax = "proto3"; package shop; message Money { int64 cents = 1; }',
    "payment.proto": 'syntax = "proto3"; package shop; import "money.proto";'
    " message Payment { map<string, string> labels = 1; message Refund { Money sum = 1; } Money sum = 2; }",
    "click.json": json.dumps({"type": "object", "properties": {"page": {"type": "string"}}}),
    "other.avsc": '"string"',
    "gone.avsc": '"bytes"',
}


def run(line: str, stdin: str = "") -> str:
    return subprocess.run([CHRONIK, *line.split()], input=stdin, stdout=subprocess.PIPE, text=True, check=True).stdout


def printed(line: str) -> list:
    return [json.loads(text) for text in run(f"{line} --json").splitlines()]


def wait_until(condition: Callable[[], object]) -> None:
    deadline = time.monotonic() + 120
    while not condition():
        assert time.monotonic() < deadline
        time.sleep(0.1)


@contextlib.contextmanager
def node() -> Iterator[subprocess.Popen]:
    words = "start --config chronik.toml --data-dir data --listen 127.0.0.1:0 --http 127.0.0.1:0 --registry 127.0.0.1:0"
    with open("node.log", "w") as log, subprocess.Popen([CHRONIK, *words.split()], stderr=log) as process:
        try:
            wait_until(lambda: 'event="ready"' in Path("node.log").read_text())
            text = Path("node.log").read_text()
            os.environ["CHRONIK_BOOTSTRAP"] = re.search(r'kafka="?([\d.:]+)', text)[1]
            os.environ["CHRONIK_REGISTRY_URL"] = "http://" + re.search(r'registry="?([\d.:]+)', text)[1]
            yield process
        finally:
            process.kill()


def client(group: str) -> dict:
    return {"bootstrap.servers": os.environ["CHRONIK_BOOTSTRAP"], "group.id": group, "log_level": 0}


def before_the_restart() -> None:
    for name, text in SCHEMAS.items():
        Path(name).write_text(text)
    run("schema register orders-value order-1.avsc")
    run("schema register money money.proto")
    run("schema register payments-value payment.proto --reference money.proto=money")
    run("schema register clicks-value click.json")
    run("schema register :.eu:names other.avsc")
    run("schema compatibility orders-value --set FULL_TRANSITIVE")
    run("schema mode money --set READONLY")
    run("topic create orders -c confluent.value.schema.validation=true -c chronik.schema.payload.validation=true")
    run("produce orders --encode", '{"id": 1}\n{"id": 2}\n')
    run("produce payments --encode", '{"labels": {"a": "b"}, "sum": {"cents": 250}}\n')
    run("produce payments --encode --value-message shop.Payment.Refund", '{"sum": {"cents": 50}}\n')
    run("produce clicks --encode", '{"page": "home"}\n')
    run("topic create dlq.jobs -c errors.deadletterqueue.group.enable=true")
    run("produce jobs", "".join(f"job-{number}\n" for number in range(6)))
    dead_letters = "errors.deadletterqueue.topic.name=dlq.jobs errors.deadletterqueue.copy.record.enable=true"
    run(f"config set --group share share.auto.offset.reset=earliest {dead_letters}")
    consume = [CHRONIK, "consume", "jobs", "--share-group", "share", "--count", "1"]
    subprocess.run(consume, stdout=subprocess.DEVNULL, check=True)
    run("topic create words --partitions 2")
    run("topic create counts --partitions 2")
    run("produce words", "a\nb\na\n")
    run("config set --group streams streams.num.standby.replicas=1")


def more_schemas() -> None:
    run("schema register orders-value order-2.avsc")
    run("produce orders --encode", '{"id": 3, "note": "new"}\n')
    run("schema delete orders-value --version 1 --yes")
    # It has the highest id, which must never be given out again.
    run("schema register gone gone.avsc")
    run("schema delete gone --permanent --yes")


def consumer(group: str, topic: str, settings: dict) -> Consumer:
    """A member that has committed the first two records."""
    member = Consumer(client(group) | {"auto.offset.reset": "earliest", "enable.auto.commit": False} | settings)
    member.subscribe([topic])
    member.commit(member.consume(2, 60)[1], asynchronous=False)
    return member


def share_consumer() -> ShareConsumer:
    """A member that has finished the jobs 2, 3 and 5, so that the state has gaps."""
    member = ShareConsumer(client("share") | {"share.acknowledgement.mode": "explicit", "max.poll.records": 5})
    member.subscribe(["jobs"])
    held = []
    wait_until(lambda: held.extend(member.poll(0.1)) or held)
    for message, kind in zip(held, ["RELEASE", "ACCEPT", "REJECT", "RELEASE", "ACCEPT"], strict=True):
        member.acknowledge(message, AcknowledgeType[kind])
    assert not any(member.commit_sync(20).values())
    # The rejected job counts as finished once its dead letter is written.
    wait_until(lambda: printed("group describe share")[0]["partitions"][0]["lag"] == 2)
    return member


@contextlib.contextmanager
def streams_application() -> Iterator[None]:
    java = ["java", "-Djava.io.tmpdir=.", "-cp", REPOSITORY / "target/clients/java-4.4/libs/*"]
    words = ["streams", "words", "counts", "--bootstrap-server", os.environ["CHRONIK_BOOTSTRAP"]]
    source = REPOSITORY / "tests/clients/java/WordCounter.java"
    with subprocess.Popen([*java, source, *words], stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL) as process:
        try:
            wait_until(lambda: len(printed("consume counts --from-beginning --isolation-level read_committed")) == 3)
            wait_until(lambda: printed("group describe streams")[0]["state"] == "Stable")
            yield
        finally:
            process.kill()


def expected_outputs() -> dict:
    lines = ["group list", "topic list", "config describe --topic orders"]
    lines += [f"group describe {group}" for group in ["classic", "consumer", "share", "streams"]]
    lines += [f"config describe --group {group}" for group in ["share", "streams"]]
    lines += ["schema list --deleted", "schema list orders-value --deleted", "schema get :.eu:names"]
    lines += [f"schema get --id {number}" for number in range(1, 6)]
    lines += ["schema compatibility orders-value", "schema mode money"]
    lines += [f"consume {topic} --from-beginning --decode" for topic in ["orders", "payments", "clicks", "dlq.jobs"]]
    outputs = {line: printed(line) for line in lines}
    for output in outputs.values():
        # The port is another one at each start.
        if isinstance(output[0], dict):
            output[0].pop("coordinator", None)
    return outputs


def main() -> None:
    Path("chronik.toml").write_text(SETTINGS)
    with node() as process:
        before_the_restart()
        process.terminate()
        assert process.wait() == 0
    with node() as process, streams_application():
        more_schemas()
        patient = {"session.timeout.ms": HOUR_MS // 2, "max.poll.interval.ms": HOUR_MS, "group.instance.id": "one"}
        members = [consumer("classic", "orders", patient), share_consumer()]
        members.append(consumer("consumer", "^ord.*", {"group.protocol": "consumer"}))
        Path("expected.json").write_text(json.dumps(expected_outputs(), indent=1))
        process.kill()
    subprocess.run(["tar", "--sparse", "-czf", OUT, "data", "chronik.toml", "expected.json"], check=True)


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as work, contextlib.chdir(work):
        os.environ["XDG_CONFIG_HOME"] = work
        main()
