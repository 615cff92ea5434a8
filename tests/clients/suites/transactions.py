"""Transactions with six client libraries. Each is a program that `steered.py` drives, with these commands:

    open        producer, id, timeout_ms: a transactional producer
    begin, commit, abort    producer
    send        producer, topic, partitions, value: one record for each of the first partitions; waits for them
    read        topic, partition, offset, count, committed -> [[offset, value], ...]
    transform   id, timeout_ms, group, topic, output, count, committed -> values: a new member and a new producer copy
                records and add the offset to the transaction, which commits or aborts
"""
import os
from collections.abc import Callable
from functools import partial
from sys import executable
from typing import NamedTuple

from confluent_kafka import (
    ConsumerGroupTopicPartitions,
    IsolationLevel,
    KafkaError,
    KafkaException,
    Producer,
    TopicPartition,
)
from confluent_kafka.admin import OffsetSpec
from harness import INSTALLED, RECORDS, Context, eventually, test
from records import Record
from steered import Steered

from suites import confluent

NEEDS = [*RECORDS, "InitProducerId", "AddPartitionsToTxn", "EndTxn", "TxnOffsetCommit", "JoinGroup"]
SOURCES = os.path.dirname(os.path.dirname(os.path.abspath(__file__)))
TIMEOUT_MS = 60_000


class Errors(NamedTuple):
    """What a library's errors contain."""
    fenced: str
    # For a commit after the transaction's timeout.
    expired: str
    invalid_timeout: str = "INVALID_TRANSACTION_TIMEOUT"


class Library(NamedTuple):
    start: Callable[[Context], Steered]
    installed: str | None
    programs: list[str]
    errors: Errors


def java(version: str, expired: str) -> Library:
    libs = os.path.join(INSTALLED, f"java-{version}", "libs")
    source = os.path.join(SOURCES, "java", "Transactions.java")
    return Library(lambda context: Steered(context, [*context.java_machine(libs=libs), source]), libs,
                   ["java", "javac"], Errors("ProducerFencedException", expired, "larger than the maximum"))


def go(mode: str, errors: Errors) -> Library:
    program = os.path.join(INSTALLED, "go", "transactions")
    return Library(partial(Steered, command=[program, mode]), program, [], errors)


MODULES = os.path.join(INSTALLED, "kafkajs", "node_modules")
LIBRARIES = {
    "confluent": Library(partial(Steered, command=[executable, os.path.join(SOURCES, "librdkafka", "transactions.py")]),
                         None, [], Errors("_FENCED", "_FENCED")),
    "java_3_9": java("3.9", expired="ProducerFencedException"),
    "java_4_4": java("4.4", expired="InvalidTxnStateException"),
    "franz": go("franz", Errors("PRODUCER_FENCED", "INVALID_TXN_STATE")),
    # sarama has no name for PRODUCER_FENCED.
    "sarama": go("sarama", Errors("code = 90", "code = 90", "larger than the maximum")),
    "kafkajs": Library(partial(Steered, command=["node", os.path.join(SOURCES, "kafkajs", "transactions.js")],
                               environment={"NODE_PATH": MODULES}),
                       MODULES, ["node"], Errors("INVALID_PRODUCER_EPOCH", "INVALID_PRODUCER_EPOCH")),
}

# The gate has time for one library of each protocol.
IN_GATE = {(name, case) for name in ["confluent", "franz"] for case in ["isolation", "offsets", "fencing"]}

Scenario = Callable[[Context, Library], None]


def scenario(run: Scenario) -> Scenario:
    for name, library in LIBRARIES.items():
        register = test(f"transactions.{name}.{run.__name__}", NEEDS, library.programs, seconds_max=120,
                        installed=library.installed, long=(name, run.__name__) not in IN_GATE)
        register(partial(run, library=library))
    return run


class Writer:
    """A transactional producer in a client program, for the first partitions of one topic."""

    def __init__(self, client: Steered, topic: str, partitions: int = 1, name: str = "first",
                 timeout_ms: int = TIMEOUT_MS) -> None:
        self.client, self.name = client, name
        self.send = partial(client.ask, "send", producer=name, topic=topic, partitions=partitions)
        client.ask("open", producer=name, id=topic, timeout_ms=timeout_ms)

    def begin(self, value: str) -> None:
        self.client.ask("begin", producer=self.name)
        self.send(value=value)

    def end(self, how: str) -> None:
        self.client.ask(how, producer=self.name)

    def commit_error(self) -> str:
        return self.client.call("commit", producer=self.name).get("error", "the commit succeeded")


def read(client: Steered, topic: str, count: int, committed: bool, partition: int = 0,
         offset: int = 0) -> dict[int, str]:
    return dict(client.ask("read", topic=topic, partition=partition, offset=offset, count=count, committed=committed))


def ends(context: Context, topic: str, partitions: int, committed: bool) -> set[int]:
    """The distinct last stable offsets, or high watermarks, of the partitions."""
    admin = confluent.admin(context)
    level = IsolationLevel.READ_COMMITTED if committed else IsolationLevel.READ_UNCOMMITTED
    latest = {TopicPartition(topic, partition): OffsetSpec.latest() for partition in range(partitions)}
    return {found.result(20).offset for found in admin.list_offsets(latest, isolation_level=level).values()}


def wait_stable(context: Context, topic: str, partitions: int, offset: int) -> None:
    eventually(f"the last stable offset is {offset}", lambda: ends(context, topic, partitions, True) == {offset}, 40)


def produce_plain(context: Context, topic: str, values: list[str], partition: int = 0) -> None:
    confluent.produce(context, topic, [Record(None, value.encode(), [], None) for value in values], partition)


def stored(context: Context, topic: str) -> list[str]:
    """The committed values of the first partition, up to its last stable offset."""
    records = confluent.consume(context, topic, **{"isolation.level": "read_committed"})[1]
    return [record.value.decode() for record in records]


@scenario
def isolation(context: Context, library: Library) -> None:
    topic, client = confluent.create_topic(context, "isolation", 2), library.start(context)
    writer = Writer(client, topic, 2)
    writer.begin("committed")
    writer.end("commit")
    writer.begin("aborted")
    writer.send(value="also aborted")
    writer.end("abort")
    writer.begin("open")
    for partition in range(2):
        produce_plain(context, topic, ["plain"], partition)
    # A marker takes one offset. The open transaction also holds back the plain record after it.
    assert (ends(context, topic, 2, True), ends(context, topic, 2, False)) == ({5}, {7})
    assert stored(context, topic) == ["committed"]
    everything = {0: "committed", 2: "aborted", 3: "also aborted", 5: "open", 6: "plain"}
    assert read(client, topic, 5, committed=False) == everything
    writer.end("commit")
    assert read(client, topic, 3, committed=True) == {0: "committed", 5: "open", 6: "plain"}
    # This read begins inside the aborted transaction.
    assert read(client, topic, 2, committed=True, partition=1, offset=3) == {5: "open", 6: "plain"}
    wait_stable(context, topic, 2, 8)


@scenario
def offsets(context: Context, library: Library) -> None:
    topic, output = confluent.create_topic(context, "input"), confluent.create_topic(context, "output")
    produce_plain(context, topic, list("abcd"))
    transform = partial(library.start(context).ask, "transform", id=output, timeout_ms=TIMEOUT_MS, group=topic,
                        topic=topic, output=output, count=2)
    assert transform(committed=True) == ["a", "b"]
    wait_group_offset(context, topic, 2)
    assert transform(committed=False) == ["c", "d"]
    assert transform(committed=True) == ["c", "d"]
    wait_group_offset(context, topic, 4)
    wait_stable(context, output, 1, 9)
    assert stored(context, output) == list("abcd")


def group_offset(context: Context, topic: str, require_stable: bool = False) -> int:
    """The offset of the topic's first partition in the group of the same name."""
    admin, request = confluent.admin(context), ConsumerGroupTopicPartitions(topic, [TopicPartition(topic, 0)])
    found = admin.list_consumer_group_offsets([request], require_stable=require_stable)[topic].result(20)
    return found.topic_partitions[0].offset


def wait_group_offset(context: Context, topic: str, offset: int) -> None:
    eventually(f"the group's offset is {offset}", lambda: group_offset(context, topic) == offset)


@scenario
def fencing(context: Context, library: Library) -> None:
    topic, client = confluent.create_topic(context, "fencing"), library.start(context)
    zombie = Writer(client, topic)
    zombie.begin("zombie")
    successor = Writer(client, topic, name="second")
    successor.begin("successor")
    error = zombie.commit_error()
    assert library.errors.fenced in error, error
    successor.end("commit")
    assert read(client, topic, 1, committed=True) == {2: "successor"}


@scenario
def timeout(context: Context, library: Library) -> None:
    topic, client = confluent.create_topic(context, "timeout"), library.start(context)
    writer = Writer(client, topic, timeout_ms=5000)
    writer.begin("late")
    wait_stable(context, topic, 1, 2)
    error = writer.commit_error()
    assert library.errors.expired in error, error
    produce_plain(context, topic, ["plain"])
    assert read(client, topic, 1, committed=True) == {2: "plain"}


@scenario
def timeout_above_maximum(context: Context, library: Library) -> None:
    client = library.start(context)
    response = client.call("open", producer="first", id=context.topic("maximum"), timeout_ms=900_001)
    # kafkajs requests its producer id with the first transaction.
    error = response.get("error") or client.call("begin", producer="first").get("error", "")
    assert library.errors.invalid_timeout in error, error


@test("transactions.thousand_partitions", NEEDS, seconds_max=240, installed=LIBRARIES["franz"].installed,
      undisturbed=True, long=True)
def thousand_partitions(context: Context) -> None:
    topic = confluent.create_topic(context, "thousand", 1000)
    for number, name in enumerate(["confluent", "franz"]):
        client, start = LIBRARIES[name].start(context), 4 * number
        writer = Writer(client, topic, 1000, timeout_ms=200_000)
        for how in ["abort", "commit"]:
            writer.begin(how)
            writer.end(how)
        wait_stable(context, topic, 1000, start + 4)
        for partition in [0, 500, 999]:
            assert read(client, topic, 1, True, partition, start) == {start + 2: "commit"}
    admin = confluent.admin(context)
    admin.delete_topics([topic])[topic].result(60)


@test("transactions.group_fencing", NEEDS, long=True)
def group_fencing(context: Context) -> None:
    """A consumer waits for pending offsets, and a member that has left cannot add offsets."""
    topic = confluent.create_topic(context, "group-fencing")
    produce_plain(context, topic, list("abc"))
    producer = Producer({"bootstrap.servers": context.bootstrap, "transactional.id": topic})
    producer.init_transactions(30)
    join = partial(confluent.consumer, context, **{"group.id": topic, "auto.offset.reset": "earliest"})
    first = join()
    first.subscribe([topic])
    assert first.poll(30).value() == b"a"
    membership = first.consumer_group_metadata()
    producer.begin_transaction()
    producer.send_offsets_to_transaction([TopicPartition(topic, 0, 2)], membership, 30)
    first.close()
    assert group_offset(context, topic) < 0
    second = join()
    second.subscribe([topic])
    eventually("the second member has the partition", lambda: second.poll(0.1) is None and second.assignment())
    assert second.poll(1) is None
    producer.commit_transaction(30)
    assert second.poll(30).value() == b"c"
    producer.begin_transaction()
    try:
        producer.send_offsets_to_transaction([TopicPartition(topic, 0, 3)], membership, 30)
        raise AssertionError("a member that has left added offsets")
    except KafkaException as failure:
        assert failure.args[0].code() == KafkaError.UNKNOWN_MEMBER_ID, failure
    producer.abort_transaction(30)
    assert group_offset(context, topic, require_stable=True) == 2
