"""A deleted topic comes back under running clients."""

import itertools
import logging
import shutil
import threading
from collections import Counter
from collections.abc import Callable
from contextlib import ExitStack, suppress
from pathlib import Path

from confluent_kafka import Consumer, KafkaException, Producer, TopicPartition
from harness import RECORDS, Context, Started, eventually, log, test

from suites import confluent
from suites.migration import Nodes
from suites.registry import chronik
from suites.tiering_faults import OWN_NODES

TOPIC = "orders"
SILENT = logging.Logger("clients", logging.CRITICAL + 1)
# The group protocol, and whether the producers create the deleted topic again, as they do by default.
CASES = {"recreated": ("classic", True), "recreated_kip848": ("consumer", True), "missing": ("classic", False)}
Events = list[tuple[str, str]]


def run_librdkafka(context: Context, stack: ExitStack, protocol: str) -> Events:
    """Does what Shop.java does, in two threads."""
    events: Events = []
    stopped = threading.Event()
    config = {"bootstrap.servers": context.bootstrap, "logger": SILENT}

    def produce() -> None:
        producer = Producer(config | {"enable.idempotence": True, "partitioner": "murmur2_random"})

        def report(error, record) -> None:
            events.append(("failed" if error else "acknowledged", record.value().decode()))

        for number in itertools.takewhile(lambda _: not stopped.wait(0.05), itertools.count()):
            with suppress(KafkaException):
                producer.produce(TOPIC, f"librdkafka-{number}", f"key-{number % 20}", on_delivery=report)
            producer.poll(0)

    def consume() -> None:
        own = {"group.id": "librdkafka", "group.protocol": protocol, "enable.auto.commit": False}
        consumer = Consumer(config | own | {"auto.offset.reset": "earliest"})
        consumer.subscribe([TOPIC])
        while not stopped.is_set():
            with suppress(KafkaException):
                records = [record for record in consumer.consume(500, 0.2) if not record.error()]
                events.extend(("processed", record.value().decode()) for record in records)
                ends = {record.partition(): record.offset() + 1 for record in records}
                offsets = [TopicPartition(TOPIC, *end) for end in ends.items()]
                if offsets and not any(it.error for it in consumer.commit(offsets=offsets, asynchronous=False)):
                    events.extend(("finished", record.value().decode()) for record in records)

    stack.callback(stopped.set)
    for work in [produce, consume]:
        threading.Thread(target=work, daemon=True).start()
    return events


def values(events: Events, kind: str) -> set[str]:
    return {value for event, value in list(events) if event == kind}


def repeated(events: Events) -> list[str]:
    finished, again = set(), []
    for event, value in list(events):
        if event == "finished":
            finished.add(value)
        elif event == "processed" and value in finished:
            again.append(value)
    return again


@test("undo.under_running_clients", RECORDS, ["java", "javac"], 400, each=list(CASES), **OWN_NODES)
def under_running_clients(context: Context, case: str) -> None:
    """Kafka's admin client deletes the topic, a node is replaced, and one command undoes the deletion."""
    protocol, is_recreated = CASES[case]
    with ExitStack() as stack:
        nodes = Nodes(context, stack, 3, {} if is_recreated else {"auto.create.topics.enable": "false"})
        context = nodes.context
        healthy = ["cluster", "status", "--wait-healthy", "90s", "--nodes", "3"]
        chronik(context, *healthy)
        chronik(context, "topic", "create", TOPIC, "--partitions", "6")
        source = Path(__file__).parents[1] / "java" / "Shop.java"
        java = Started(context, [*context.java_machine(), str(source), context.bootstrap, TOPIC, "java", protocol])
        rd = run_librdkafka(context, stack, protocol)
        apps: dict[str, Callable[[], Events]] = {
            "java": lambda: [tuple(line.split()) for line in java.said().split("\n")[:-1]],
            "librdkafka": lambda: rd,
        }

        def until_more(kind: str, names: list[str]) -> None:
            for name in names:
                wanted = len(values(apps[name](), kind)) + 40
                eventually(f"{name}: more {kind}", lambda n=name, w=wanted: len(values(apps[n](), kind)) > w, 100)

        until_more("finished", list(apps))
        context.java("TopicCommand", "--bootstrap-server", context.bootstrap, "--delete", "--topic", TOPIC)
        if is_recreated:
            until_more("acknowledged", ["java"])
        nodes.kill(2)
        shutil.rmtree(nodes.commands[2][-1])
        nodes.start(2)
        chronik(context, *healthy)

        log(chronik(context, "undo", "topic", TOPIC))
        until_more("acknowledged", list(apps))
        acknowledged = set().union(*(values(events(), "acknowledged") for events in apps.values()))
        for name, events in apps.items():
            with suppress(AssertionError):
                eventually("all records", lambda events=events: acknowledged <= values(events(), "processed"), 60)
            assert not (skipped := acknowledged - values(events(), "processed")), (name, sorted(skipped))
            assert not repeated(events()), (name, repeated(events()))
            log(name, Counter(event for event, _ in events()))
        java.program.kill()
    stored = Counter(record.value.decode() for id in range(6) for record in confluent.consume(context, TOPIC, id)[1])
    assert not (wrong := {value: stored[value] for value in acknowledged if stored[value] != 1}), wrong
