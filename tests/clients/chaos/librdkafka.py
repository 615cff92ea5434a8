"""librdkafka in the chaos run: idempotent producers and group members, otherwise with default settings.

The commands and events are described in crates/chronik-accept/src/chaos/client.rs.
"""
import base64
import os
import sys
import threading
from collections.abc import Callable
from functools import partial

from confluent_kafka import Consumer, KafkaError, Message, Producer, TopicPartition

OUTPUT = threading.Lock()

# A consumer is deadlocked after this many checks, a second apart, without statistics.
SILENT_CHECKS_MAX = 20


def report(*words: object) -> None:
    with OUTPUT:
        print(*words, flush=True)


def fail(cause: object) -> None:
    report("fatal", cause)
    os._exit(1)


def on_error(error: KafkaError) -> None:
    """librdkafka recovers by itself from every error that it does not mark as fatal."""
    if error.fatal():
        fail(error)
    print(error, file=sys.stderr)


def on_delivery(record_id: str, error: KafkaError | None, message: Message) -> None:
    if error:
        fail(f"a record for {message.topic()}-{message.partition()} was not delivered: {error}")
    offset = message.offset()
    report("acked", record_id, -1 if offset is None else offset)


def start(work: Callable[[], None]) -> threading.Thread:
    def run() -> None:
        try:
            work()
        except Exception as error:
            fail(repr(error))

    thread = threading.Thread(target=run, daemon=True)
    thread.start()
    return thread


class PolledProducer:
    """An idempotent producer, and the thread that serves its callbacks until it is retired."""

    def __init__(self, config: dict[str, object]) -> None:
        self.producer = Producer({**config, "enable.idempotence": True})
        self.is_retired = False
        start(self.deliver)

    def deliver(self) -> None:
        while not self.is_retired:
            self.producer.poll(1)

    def send(self, record_id: str, topic: str, partition: int, value: bytes) -> None:
        self.producer.produce(topic, value, partition=partition, on_delivery=partial(on_delivery, record_id))


class WatchedConsumer:
    """A consumer on its own thread, with a watchdog for librdkafka's main thread.

    A consumer of librdkafka 2.16 can deadlock for good when it drops a broker while an OffsetForLeaderEpoch
    request to that broker is pending: https://github.com/confluentinc/librdkafka/issues/5476. It does so with
    Apache Kafka too. The main thread emits statistics whatever the brokers do, so their absence distinguishes
    that deadlock from a consumer that waits for a broker.
    """

    def __init__(self, config: dict[str, object], member: str) -> None:
        self.member = member
        self.silent_checks = 0
        self.is_abandoned = False
        watchdog = {"statistics.interval.ms": 1000, "stats_cb": self.on_statistics}
        self.consumer = Consumer({**config, **watchdog, "auto.offset.reset": "earliest"})

    def run(self, topics: list[str], leaving: threading.Event) -> bool:
        """Consumes until the member leaves and returns True, or until it deadlocks and returns False."""
        thread = start(partial(self.consume, topics, leaving))
        # Counts checks instead of time, so that a pause of the whole process is not taken for a deadlock.
        while self.silent_checks < SILENT_CHECKS_MAX:
            self.silent_checks += 1
            thread.join(1)
            if not thread.is_alive():
                return True
        self.is_abandoned = True
        return False

    def consume(self, topics: list[str], leaving: threading.Event) -> None:
        self.consumer.subscribe(topics, on_assign=self.on_assign)
        while not leaving.is_set():
            message = self.consumer.poll(0.2)
            if message is None:
                continue
            if message.error():
                on_error(message.error())
                continue
            value = base64.b64encode(message.value()).decode()
            report("read", self.member, message.topic(), message.partition(), message.offset(), value)
        self.consumer.close()

    def on_assign(self, _: Consumer, partitions: list[TopicPartition]) -> None:
        for partition in partitions:
            report("assigned", self.member, partition.topic, partition.partition)

    def on_statistics(self, _: str) -> None:
        if self.is_abandoned:
            fail(f"member {self.member} was replaced as deadlocked, but its main thread is running")
        self.silent_checks = 0


def run_member(config: dict[str, object], member: str, topics: list[str], leaving: threading.Event) -> None:
    """Replaces a deadlocked consumer, which cannot be closed, as a restart of the application would."""
    while not leaving.is_set() and not WatchedConsumer(config, member).run(topics, leaving):
        report("deadlocked", member)
    report("left", member)


def main(bootstrap: str) -> None:
    config = {"bootstrap.servers": bootstrap, "error_cb": on_error}
    first_producer = PolledProducer(config)
    recreated: dict[str, PolledProducer] = {}
    leaving: dict[str, threading.Event] = {}
    for line in sys.stdin:
        match line.split():
            case ["send", record_id, topic, partition, value]:
                recreated.get(topic, first_producer).send(record_id, topic, int(partition), base64.b64decode(value))
            case ["join", member, protocol, group, *topics]:
                leaving[member] = threading.Event()
                member_config = {**config, "group.id": group, "group.protocol": protocol}
                start(partial(run_member, member_config, member, topics, leaving[member]))
            case ["leave", member]:
                leaving.pop(member).set()
            case ["recreated", topic]:
                # A producer keeps the deleted topic's leader epochs, and ignores the new topic's leaders as
                # outdated, with Apache Kafka too. So the topic gets a new producer; nothing is in flight.
                if topic in recreated:
                    recreated[topic].is_retired = True
                recreated[topic] = PolledProducer(config)
            case _:
                fail(f"unknown command {line}")


if __name__ == "__main__":
    try:
        main(sys.argv[1])
    except Exception as error:
        fail(repr(error))
    os._exit(0)
