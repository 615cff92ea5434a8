"""librdkafka in the chaos run: an idempotent producer and group members, otherwise with default settings.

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


def start(work: Callable[[], None]) -> None:
    def run() -> None:
        try:
            work()
        except Exception as error:
            fail(repr(error))

    threading.Thread(target=run, daemon=True).start()


def deliver(producer: Producer) -> None:
    while True:
        producer.poll(1)


def consume(config: dict[str, object], member: str, topics: list[str], leaving: threading.Event) -> None:
    def on_assign(_: Consumer, partitions: list[TopicPartition]) -> None:
        for partition in partitions:
            report("assigned", member, partition.topic, partition.partition)

    consumer = Consumer({**config, "auto.offset.reset": "earliest"})
    consumer.subscribe(topics, on_assign=on_assign)
    while not leaving.is_set():
        message = consumer.poll(0.2)
        if message is None:
            continue
        if message.error():
            on_error(message.error())
            continue
        value = base64.b64encode(message.value()).decode()
        report("read", member, message.topic(), message.partition(), message.offset(), value)
    consumer.close()
    report("left", member)


def main(bootstrap: str) -> None:
    config = {"bootstrap.servers": bootstrap, "error_cb": on_error}
    producer = Producer({**config, "enable.idempotence": True})
    start(partial(deliver, producer))
    leaving: dict[str, threading.Event] = {}
    for line in sys.stdin:
        match line.split():
            case ["send", record_id, topic, partition, value]:
                callback = partial(on_delivery, record_id)
                producer.produce(topic, base64.b64decode(value), partition=int(partition), on_delivery=callback)
            case ["join", member, group, *topics]:
                leaving[member] = threading.Event()
                start(partial(consume, {**config, "group.id": group}, member, topics, leaving[member]))
            case ["leave", member]:
                leaving.pop(member).set()
            case ["recreated", topic]:
                # If the producer saw the topic missing, it rejects records until its next metadata refresh.
                producer.list_topics(topic)
            case _:
                fail(f"unknown command {line}")


if __name__ == "__main__":
    try:
        main(sys.argv[1])
    except Exception as error:
        fail(repr(error))
    os._exit(0)
