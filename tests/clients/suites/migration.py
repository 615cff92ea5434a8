"""`chronik migrate` from Apache Kafka, or from a Chronik node, to three nodes, while processes are killed."""

import copy
import json
import os
import subprocess
import threading
import time
from collections.abc import Callable
from contextlib import ExitStack

from confluent_kafka import Consumer, ConsumerGroupTopicPartitions, KafkaError, KafkaException, Producer, TopicPartition
from confluent_kafka.admin import ConfigResource
from harness import CODECS, INSTALLED, RECORDS, Context, Started, eventually, test
from records import START_MS, Record, sample

from suites import confluent
from suites.mirror_maker import reserve_port, serving, start_kafka, write_properties
from suites.registry import chronik

SOURCE_SETTINGS = {
    "log.retention.hours": -1,
    "log.cleaner.backoff.ms": 100,
    "transaction.state.log.replication.factor": 1,
    "transaction.state.log.min.isr": 1,
    "transaction.state.log.num.partitions": 1,
}
ELECTION_ERRORS = [
    KafkaError.OFFSET_NOT_AVAILABLE,
    KafkaError.LEADER_NOT_AVAILABLE,
    KafkaError.NOT_LEADER_FOR_PARTITION,
]
KAFKAS = ["kafka", "kafka-3.9", "kafka-2.8"]
LIVE_PARTITIONS = 3
WAIT_SECONDS = 60


class Nodes:
    """Chronik nodes of the test's own, which it can kill and start again."""

    def __init__(
        self,
        context: Context,
        ports: ExitStack,
        count: int,
        settings: dict[str, object],
        *wrapper: str,
        flags: Callable[[int, str], list[str]] = lambda *_: [],
    ):
        """`flags` gives a node's own flags for its id and its listener."""
        ids = range(1, count + 1)
        address = lambda: f"127.0.0.1:{ports.enter_context(reserve_port()).getsockname()[1]}"  # noqa: E731
        listeners, voters = {id: address() for id in ids}, ",".join(f"{id}@{address()}" for id in ids)
        shared = ["--voters", voters, "--http", "127.0.0.1:0", "--config", write_properties(context, settings)]
        self.commands = {
            id: [*wrapper, context.chronik, "start", "--node-id", str(id), "--listen", listeners[id], *shared]
            + [*flags(id, listeners[id]), "--data-dir", context.path("data")]
            for id in ids
        }
        self.context = copy.copy(context)
        self.context.bootstrap = ",".join(listeners.values())
        self.running: dict[int, Started] = {}
        self.start(*ids)

    def start(self, *ids: int) -> None:
        self.running |= {id: Started(self.context, self.commands[id]) for id in ids}
        for node in (self.running[id] for id in ids):
            eventually("the node is ready", lambda node=node: 'event="ready"' in node.complained(), WAIT_SECONDS)

    def kill(self, id: int) -> None:
        self.running[id].program.kill()
        self.running[id].program.wait()


def transact(context: Context, topic: str, outcomes: list[bool], id: str = "app") -> None:
    """One transaction of three records for each outcome; True commits it."""
    producer = Producer({"bootstrap.servers": context.bootstrap, "transactional.id": id, "compression.type": "lz4"})
    producer.init_transactions(WAIT_SECONDS)
    for number, commits in enumerate(outcomes):
        producer.begin_transaction()
        for part in range(3):
            producer.produce(topic, f"{'committed' if commits else 'aborted'} {number}.{part}", partition=0)
        assert producer.flush(WAIT_SECONDS) == 0
        (producer.commit_transaction if commits else producer.abort_transaction)(WAIT_SECONDS)


def trim(context: Context, topic: str, partition: int, offset: int) -> None:
    client = confluent.admin(context)
    for deleted in client.delete_records([TopicPartition(topic, partition, offset)]).values():
        deleted.result(20)


def fill(source: Context) -> dict[str, str]:
    """Creates the topics that do not change during the copy; returns their names."""
    topics = {name: confluent.create_topic(source, name, 2) for name in ["compressed", "aborted", "trimmed"]}
    for seed, codec in enumerate(CODECS):
        config = {"compression.type": codec, "enable.idempotence": True}
        confluent.produce(source, topics["compressed"], sample(60, seed), **config)
    transact(source, topics["aborted"], [True, False, True, False])
    for partition, offset in [(0, 37), (1, 100)]:
        confluent.produce(source, topics["trimmed"], sample(100), partition)
        trim(source, topics["trimmed"], partition, offset)

    config = {"cleanup.policy": "compact", "segment.ms": "100", "min.cleanable.dirty.ratio": "0.01"}
    compacted = topics["compacted"] = confluent.create_topic(source, "compacted", 1, config)
    for round in range(5):
        values = {key: None if key == round else b"%d" % round for key in range(round, 20)}
        records = [Record(b"%d" % key, value, [], START_MS + round * 1000) for key, value in values.items()]
        confluent.produce(source, compacted, records, **{"compression.type": "zstd"})
    eventually("the source has compacted", lambda: len(read(source, compacted, 0)) < 50, WAIT_SECONDS)
    return topics


def read(context: Context, topic: str, partition: int, isolation: str = "read_committed") -> list[tuple[int, Record]]:
    config = {"isolation.level": isolation, "check.crcs": True}
    return list(zip(*confluent.consume(context, topic, partition, -2, WAIT_SECONDS, **config), strict=True))


def bounds(context: Context, topic: str, partition: int) -> tuple[int, int]:
    """Waits for a new leader to learn its high watermark (KIP-207), which librdkafka leaves to its caller."""
    reader = confluent.consumer(context)

    def known() -> tuple[int, int] | None:
        try:
            return reader.get_watermark_offsets(TopicPartition(topic, partition), WAIT_SECONDS)
        except KafkaException as error:
            if error.args[0].code() not in ELECTION_ERRORS:
                raise
            return None

    try:
        return eventually("the leader knows its high watermark", known, WAIT_SECONDS)
    finally:
        reader.close()


class Load(threading.Thread):
    """Writes to the source until it is stopped."""

    def __init__(self, source: Context, topic: str):
        super().__init__(daemon=True)
        self.source, self.topic, self.stops = source, topic, threading.Event()
        self.start()

    def run(self) -> None:
        producer = Producer({"bootstrap.servers": self.source.bootstrap, "enable.idempotence": True})
        number = 0
        while not self.stops.wait(0.002):
            producer.produce(self.topic, b"%d" % number, partition=number % LIVE_PARTITIONS)
            producer.poll(0)
            number += 1
        producer.flush(WAIT_SECONDS)


def java_reads(context: Context, topic: str, count: int) -> list[str]:
    """The offsets of the next records of a Java consumer's group, which commits them."""
    properties = ["--formatter-property", "print.offset=true", "--formatter-property", "print.value=false"]
    words = ["--bootstrap-server", context.bootstrap, "--topic", topic, "--group", "java", "--from-beginning"]
    out = context.java("consumer.ConsoleConsumer", *words, "--max-messages", str(count), *properties)
    return [line for line in out.decode().split() if line.startswith("Offset:")]


def librdkafka_reads(context: Context, topic: str, count: int) -> list[int]:
    """The same for librdkafka, which commits with a leader epoch and with metadata."""
    config = {"group.id": "librdkafka", "auto.offset.reset": "earliest", "enable.auto.commit": False}
    consumer = Consumer({"bootstrap.servers": context.bootstrap, **config})
    consumer.subscribe([topic])
    messages = consumer.consume(count, WAIT_SECONDS)
    last = messages[-1]
    position = TopicPartition(topic, 0, last.offset() + 1, "its metadata", last.leader_epoch())
    consumer.commit(offsets=[position], asynchronous=False)
    consumer.close()
    return [message.offset() for message in messages]


def assert_same(source: Context, target: Context, topics: dict[str, str]) -> None:
    for name, topic in topics.items():
        for partition in range({"live": LIVE_PARTITIONS, "compacted": 1}.get(name, 2)):
            assert bounds(source, topic, partition) == bounds(target, topic, partition), (name, partition)
            for isolation in ["read_committed", "read_uncommitted"][: 1 + (name == "aborted")]:
                sides = [read(side, topic, partition, isolation) for side in [source, target]]
                if name == "compacted":
                    sides = [{record.key: (offset, record) for offset, record in side} for side in sides]
                assert sides[0] == sides[1], (name, partition, isolation)


def start_zookeeper_kafka(context: Context, version: str) -> Context:
    java = context.java_machine(libs=os.path.join(INSTALLED, f"zookeeper-kafka-{version}", "libs"))
    with reserve_port() as first, reserve_port() as second:
        broker, port = f"127.0.0.1:{first.getsockname()[1]}", second.getsockname()[1]
        zookeeper = {"dataDir": context.path("zookeeper"), "clientPort": port, "clientPortAddress": "127.0.0.1"}
        file = write_properties(context, zookeeper | {"admin.enableServer": "false"})
        Started(context, [*java, "org.apache.zookeeper.server.ZooKeeperServerMain", file])
        properties = {
            "broker.id": 1,
            "listeners": f"PLAINTEXT://{broker}",
            "log.dirs": context.path("kafka"),
            "zookeeper.connect": f"127.0.0.1:{port}",
            "zookeeper.connection.timeout.ms": WAIT_SECONDS * 1000,
            "offsets.topic.replication.factor": 1,
            "offsets.topic.num.partitions": 1,
            "group.initial.rebalance.delay.ms": 0,
            "log.cleaner.dedupe.buffer.size": 4 << 20,
        }
        file = write_properties(context, properties | SOURCE_SETTINGS)
        return serving(context, Started(context, [*java, "kafka.Kafka", file]), broker)


@test("migration.old_formats", RECORDS, ["java"], 120, alone=True, registry=True, long=True)
def old_formats(context: Context) -> None:
    source = start_zookeeper_kafka(context, "2.8")
    old = confluent.create_topic(source, "old", 1, {"message.format.version": "0.10.2"})
    producer = Producer({"bootstrap.servers": source.bootstrap})
    for topic in [old, confluent.create_topic(source, "new")]:
        producer.produce(topic, b"value")
    assert producer.flush(WAIT_SECONDS) == 0
    words = [context.chronik, "migrate", "plan", "--json", "--from", source.bootstrap, "-b", context.bootstrap]
    planned = subprocess.run(words, stdout=subprocess.PIPE, check=False)
    blockers = [it for it in json.loads(planned.stdout)["findings"] if it["blocker"]]
    assert planned.returncode == 1 and [it["names"] for it in blockers] == [[old]], blockers
    assert "message format 0 or 1" in blockers[0]["text"]


@test("migration.forced", RECORDS, ["java"], 180, alone=True, registry=True, long=True)
def forced(target: Context) -> None:
    """Kafka is killed within a transaction."""
    source = start_kafka(target, SOURCE_SETTINGS)
    topic = confluent.create_topic(source, "forced")
    transact(source, topic, [True])
    producer = Producer({"bootstrap.servers": source.bootstrap, "transactional.id": "killed"})
    producer.init_transactions(WAIT_SECONDS)
    producer.begin_transaction()
    producer.produce(topic, b"open")
    assert producer.flush(WAIT_SECONDS) == 0
    confluent.produce(source, topic, [Record(None, b"behind it", [], int(time.time() * 1000))])
    addresses = ["--from", source.bootstrap, "-b", target.bootstrap]
    copying = Started(target, [target.chronik, "migrate", "copy", topic, *addresses])
    eventually("the copy catches up", lambda: "caught up" in copying.complained(), WAIT_SECONDS)
    source.node.program.kill()
    assert len(read(target, topic, 0)) == 3

    chronik(target, "migrate", "promote", topic, "--force", "--yes")
    transact(target, topic, [True])
    values = [record.value.decode() for _, record in read(target, topic, 0)]
    committed = [f"committed 0.{part}" for part in range(3)]
    assert values == [*committed, "behind it", *committed], values
    assert copying.program.wait(WAIT_SECONDS) == 0, copying.complained()


@test("migration.moves", RECORDS, ["java"], 300, ["chronik", *KAFKAS], alone=True, registry=True, long=KAFKAS)
def moves(context: Context, origin: str) -> None:
    with ExitStack() as ports:
        settings = {"group.initial.rebalance.delay.ms": 0}
        if origin == "kafka":
            source = start_kafka(context, SOURCE_SETTINGS)
        elif origin in KAFKAS:
            source = start_zookeeper_kafka(context, origin.removeprefix("kafka-"))
        else:
            source = Nodes(context, ports, 1, settings | SOURCE_SETTINGS).context
        move(source, Nodes(context, ports, 3, settings))


def move(source: Context, nodes: Nodes) -> None:
    target, topics = nodes.context, fill(source)
    live = topics["live"] = confluent.create_topic(source, "live", LIVE_PARTITIONS)
    assert java_reads(source, topics["compressed"], 10)[-1] == "Offset:9"
    assert librdkafka_reads(source, topics["trimmed"], 10)[-1] == 46
    options = ["--all", "--from", source.bootstrap]
    command = [target.chronik, "migrate", "copy", *options, "--bootstrap", target.bootstrap]

    def copies_more() -> None:
        for partition in range(LIVE_PARTITIONS):
            goal = bounds(source, live, partition)[1] + 20
            eventually("it follows", lambda p=partition, goal=goal: bounds(target, live, p)[1] > goal, WAIT_SECONDS)

    planned = json.loads(chronik(target, "migrate", "plan", *options, "--json"))
    assert {it["topic"] for it in planned["topics"] if it["bytes"] is not None} == set(topics.values()), planned
    load, copying = Load(source, live), Started(target, command)
    eventually("the topics are created", lambda: "created" in copying.complained(), WAIT_SECONDS)
    eventually("the copy has leaders", lambda: confluent.led(target, live, LIVE_PARTITIONS))
    copies_more()
    eventually("the offsets follow", lambda: "librdkafka" in chronik(target, "group", "list"), WAIT_SECONDS)
    copying.program.kill()
    copying = Started(target, command)
    copies_more()
    leader = confluent.leader(target, live, 0)
    nodes.kill(leader)
    copies_more()
    nodes.start(leader)

    # This producer has its id before the promotion, and so perhaps one of the source's.
    results = []
    early = Producer({"bootstrap.servers": target.bootstrap, "enable.idempotence": True})
    deliver = {"partition": 0, "on_delivery": lambda error, message: results.append(error or message.offset())}
    early.produce(topics["compressed"], b"refused", **deliver)
    assert early.flush(WAIT_SECONDS) == 0 and results.pop().code() == KafkaError.POLICY_VIOLATION

    promoting = Started(target, [target.chronik, "migrate", "promote", *options, "--json", "-b", target.bootstrap])
    eventually("the promotion waits", lambda: f"the producers of {live}" in promoting.complained(), WAIT_SECONDS)
    load.stops.set()
    load.join()
    assert promoting.program.wait(WAIT_SECONDS) == 0, promoting.complained()
    assert json.loads(promoting.said())["groups"] == ["java", "librdkafka"]
    assert copying.program.wait(WAIT_SECONDS) == 0, copying.complained()
    assert_same(source, target, topics)

    client, resource = confluent.admin(target), ConfigResource("topic", live)
    assert client.describe_configs([resource])[resource].result(20)["retention.ms"].value == "-1"
    listed = client.list_consumer_group_offsets([ConsumerGroupTopicPartitions("librdkafka")])["librdkafka"]
    assert [(it.offset, it.metadata) for it in listed.result(20).topic_partitions] == [(47, "its metadata")]
    assert java_reads(target, topics["compressed"], 1) == ["Offset:10"]
    assert librdkafka_reads(target, topics["trimmed"], 1) == [47]

    for number in range(100):
        early.produce(topics["compressed"], b"%d" % number, timestamp=int(time.time() * 1000), **deliver)
    assert early.flush(WAIT_SECONDS) == 0 and results == list(range(300, 400)), results
    transact(target, topics["aborted"], [False, True])
    nodes.kill(confluent.leader(target, topics["compressed"], 0))
    written = [record.value for _, record in read(target, topics["compressed"], 0)[300:]]
    assert written == [b"%d" % n for n in range(100)]
    committed = [record.value.decode() for _, record in read(target, topics["aborted"], 0)]
    assert committed == [f"committed {number}.{part}" for number in [0, 2, 1] for part in range(3)]
    assert json.loads(chronik(target, "migrate", "verify", *options, "--json"))["equal"]

    assert json.loads(chronik(target, "migrate", "back", *options, "--json"))["records"] == 103
    for topic in [topics["compressed"], topics["aborted"]]:
        here, there = ([record for _, record in read(side, topic, 0)] for side in [target, source])
        assert here == there, topic
    assert librdkafka_reads(source, topics["trimmed"], 1) == [48]
