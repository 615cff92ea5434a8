"""The runbook of docs/migration.md, as written, with a Streams application that moves from Kafka and back."""

import collections
import copy
import os
import re
import secrets
import shlex
import subprocess
import threading
from contextlib import ExitStack
from pathlib import Path

from confluent_kafka import Producer, TopicPartition
from harness import RECORDS, Context, Started, die_with_parent, eventually, test

from suites import confluent
from suites.migration import SOURCE_SETTINGS, WAIT_SECONDS, bounds, read
from suites.mirror_maker import reserve_port, start_kafka, write_properties
from suites.registry import chronik
from suites.streams_groups import LIBS, WORDS, word_counter

GUIDE = Path(__file__).parents[3] / "docs" / "migration.md"
APPLICATION, PARTITIONS = "billing", 2
SCRAM = "org.apache.kafka.common.security.scram.ScramLoginModule"
STREAMS_GROUP = {"streams.initial.rebalance.delay.ms": 0}


class Operator:
    """A shell that gets the runbook's blocks one by one."""

    def __init__(self, context: Context, folder: Path, replacements: dict[str, str]):
        runbook = GUIDE.read_text().split("\n## Runbook")[1].split("\n## ")[0]
        for old, new in replacements.items():
            runbook = runbook.replace(old, new)
        self.blocks = re.findall(r"```sh\n(.*?)```", runbook, re.DOTALL)
        self.properties = re.findall(r"```properties\n(.*?)```", runbook, re.DOTALL)
        acls = shlex.join([*context.java_machine(), "org.apache.kafka.tools.AclCommand"])
        self.log = folder / "shell.log"
        self.shell = subprocess.Popen(
            ["bash", "-e"],
            stdin=subprocess.PIPE,
            stdout=self.log.open("w"),
            stderr=subprocess.STDOUT,
            cwd=folder,
            env={"HOME": str(folder), "PATH": f"{os.path.dirname(context.chronik)}:{os.environ['PATH']}"},
            text=True,
            preexec_fn=die_with_parent,
        )
        self.type(f"trap 'kill $(jobs -p)' EXIT\nkafka-acls.sh() {{ {acls} \"$@\"; }}\n")

    def type(self, lines: str) -> str:
        """Returns what the commands printed."""
        before, mark = len(self.log.read_text()), secrets.token_hex()
        self.shell.stdin.write(f"{{\n{lines}}} </dev/null\necho {mark}\n")
        self.shell.stdin.flush()

        def is_done() -> bool:
            assert self.shell.poll() is None, self.log.read_text()
            return mark in self.log.read_text()

        eventually(f"the shell finishes {lines}", is_done, 2 * WAIT_SECONDS)
        return self.log.read_text()[before:]

    def step(self, command: str) -> str:
        """Runs the next block, which has this command."""
        assert command in self.blocks[0], self.blocks[0]
        return self.type(self.blocks.pop(0))


class Words(threading.Thread):
    """Writes every word again and again, until it is stopped."""

    def __init__(self, context: Context, topic: str):
        super().__init__(daemon=True)
        self.context, self.topic, self.stops, self.rounds = context, topic, threading.Event(), 0
        self.start()

    def run(self) -> None:
        producer = Producer({"bootstrap.servers": self.context.bootstrap, "enable.idempotence": True})
        while not self.stops.wait(0.1):
            for word in WORDS:
                producer.produce(self.topic, word.encode(), partition=self.rounds % PARTITIONS)
            self.rounds += 1
        assert producer.flush(WAIT_SECONDS) == 0

    def stop(self) -> int:
        self.stops.set()
        self.join()
        return self.rounds


def counts(context: Context, topic: str) -> dict[str, list[int]]:
    found = collections.defaultdict(list)
    for partition in range(PARTITIONS):
        for _, record in read(context, topic, partition):
            found[record.key.decode()].append(int(record.value))
    return found


def lag(context: Context, topic: str) -> int:
    consumer = confluent.consumer(context, **{"group.id": APPLICATION})
    positions = consumer.committed([TopicPartition(topic, it) for it in range(PARTITIONS)], WAIT_SECONDS)
    total = sum(consumer.get_watermark_offsets(it, WAIT_SECONDS)[1] - it.offset for it in positions)
    consumer.close()
    return total


def start_clusters(context: Context, ports: ExitStack, folder: Path) -> tuple[Context, Context, list[str]]:
    """Returns Kafka and Chronik by plaintext listeners that allow everything, and the secured addresses."""
    kafka_port, port, open_port = (ports.enter_context(reserve_port()).getsockname()[1] for _ in range(3))
    settings = {
        "ssl.keystore.type": "PEM",
        "sasl.enabled.mechanisms": "SCRAM-SHA-512",
        "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        "super.users": "User:ANONYMOUS;User:admin",
        **SOURCE_SETTINGS,
    }
    keystores = {}
    for name in ["kafka", "chronik"]:
        context.run([context.chronik, "tls", "init", "--dir", str(folder / name)])
        (folder / name / "ca.pem").rename(folder / f"{name}-ca.pem")
        keystores[name] = {"ssl.keystore.location": folder / name / "node-localhost.pem"}
    kafka_only = {
        "listener.name.sasl_ssl.scram-sha-512.sasl.jaas.config": f"{SCRAM} required;",
        "listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,SASL_SSL:SASL_SSL",
    }
    secured = [f"localhost:{kafka_port}", f"localhost:{port}"]
    kafka = start_kafka(context, settings | keystores["kafka"] | kafka_only, f",SASL_SSL://{secured[0]}")
    target = copy.copy(context)
    target.bootstrap = f"127.0.0.1:{open_port}"
    file = write_properties(context, settings | keystores["chronik"])
    listeners = ["--listen", f"PLAINTEXT://{target.bootstrap},SASL_SSL://{secured[1]}", "--http", "127.0.0.1:0"]
    node = Started(
        context, [context.chronik, "start", *listeners, "--config", file, "--data-dir", str(folder / "data")]
    )
    eventually("the node is ready", lambda: 'event="ready"' in node.complained(), WAIT_SECONDS)
    return kafka, target, secured


@test("migration.runbook", RECORDS, ["java"], 420, installed=LIBS, alone=True, registry=True, long=True)
def runbook(context: Context) -> None:
    folder = Path(context.path("runbook"))
    folder.mkdir()
    with ExitStack() as ports:
        kafka, target, (kafka_address, address) = start_clusters(context, ports, folder)
    passwords = {name: secrets.token_hex() for name in ["admin", "migrate", "old", "billing"]}
    for name, password in passwords.items():
        (folder / f"{name}.secret").touch(0o600)
        (folder / f"{name}.secret").write_text(password)
    chronik(target, "user", "create", "admin", "--password-file", str(folder / "admin.secret"))
    for user, name in [("admin", "admin"), ("migrate", "migrate"), (APPLICATION, "old")]:
        mechanism = ["--mechanism", "SCRAM-SHA-512"]
        chronik(kafka, "user", "create", user, *mechanism, "--password-file", str(folder / f"{name}.secret"))
    words, output = (confluent.create_topic(kafka, name, PARTITIONS) for name in ["words", "counts"])
    principal = ["acl", "add", "--principal", f"User:{APPLICATION}"]
    chronik(kafka, *principal, "--consumer", "--topic", words, "--group", APPLICATION)
    chronik(kafka, *principal, "--operation", "write", "--topic", output)
    chronik(kafka, *principal, "--operation", "all", "--topic", APPLICATION, "--prefixed")
    chronik(kafka, *principal, "--operation", "all", "--transactional-id", APPLICATION, "--prefixed")
    chronik(kafka, "quota", "set", "--user", APPLICATION, "producer_byte_rate=7654321")
    for side in [kafka, target]:
        confluent.configure_group(side, APPLICATION, STREAMS_GROUP)

    # The test's own clients use an open listener of the target, which a copy refuses without this flag.
    replacements = {"migrate copy $kafka": "migrate copy $kafka --allow-open-target"}
    operator = Operator(context, folder, replacements | {"kafka1:9092": kafka_address, "chronik1:9092": address})
    of_migration, of_application = operator.properties

    def login(name: str, template: str, user: str, password: str, ca: str) -> str:
        text = re.sub(
            r'username="\w+" password="[^"]+"', f'username="{user}" password="{passwords[password]}"', template
        )
        (folder / name).touch(0o600)
        (folder / name).write_text(re.sub(r"\w+-ca\.pem", str(folder / f"{ca}-ca.pem"), text))
        return str(folder / name)

    login("kafka.properties", of_migration, "migrate", "migrate", "kafka")
    login("kafka-admin.properties", of_migration, "admin", "admin", "kafka")
    at_kafka = kafka_address, login("old.properties", of_application, APPLICATION, "old", "kafka")
    at_chronik = address, login("new.properties", of_application, APPLICATION, "billing", "chronik")
    rounds = 0

    def run(side: Context, place: tuple[str, str], state: str, meanwhile=lambda: None) -> None:
        """Runs the application under load, and stops it in the middle of its input."""
        nonlocal rounds

        def written() -> int:
            return sum(bounds(side, output, partition)[1] for partition in range(PARTITIONS))

        before = written()
        flags = [f"-Dlogin={place[1]}", f"-Dstate={folder / state}"]
        arguments = [APPLICATION, words, output, "--bootstrap-server", place[0]]
        application, load = Started(context, [*word_counter(context, *flags), *arguments]), Words(side, words)

        def counts_more() -> bool:
            assert application.program.poll() is None, application.complained()[-4000:]
            return written() > before + 10 * len(WORDS)

        eventually("the application counts", counts_more, 2 * WAIT_SECONDS)
        meanwhile()
        application.program.terminate()
        application.program.wait(WAIT_SECONDS)
        stopped = load.rounds
        eventually("the input goes on", lambda: load.rounds > stopped + 2)
        rounds += load.stop()
        assert lag(side, words) > 0

    def prepare() -> None:
        operator.step("kafka-acls.sh")
        planned = operator.step("migrate plan")
        assert "Blockers" not in planned and re.search(f"passwords.*{APPLICATION}", planned), planned
        assert "--acls" in planned and "--quotas" in planned and "not checked" not in planned, planned
        operator.step("migrate copy")
        assert "no difference" in operator.step("migrate verify")

    run(kafka, at_kafka, "state", prepare)
    assert "with the offsets of 1 group" in operator.step("migrate promote")
    operator.type("wait\n")
    assert "7654321" in chronik(target, "quota", "list", "--json")
    run(target, at_chronik, "state")
    assert "copied back" in operator.step("migrate back")
    assert not operator.blocks

    arguments = [APPLICATION, words, output, "--bootstrap-server", at_kafka[0]]
    Started(context, [*word_counter(context, f"-Dlogin={at_kafka[1]}", f"-Dstate={folder / 'new-state'}"), *arguments])
    eventually("all is counted", lambda: sum(map(len, counts(kafka, output).values())) >= rounds * len(WORDS), 120)
    assert counts(kafka, output) == {word: list(range(1, rounds + 1)) for word in WORDS}
    for word, found in counts(target, output).items():
        assert found == list(range(1, len(found) + 1)), word
