"""librdkafka with transactions, driven by lines of JSON; suites/transactions.py describes the commands."""
import json
import sys
from contextlib import closing
from typing import Any

from confluent_kafka import Consumer, KafkaError, KafkaException, Message, Producer, TopicPartition

Words = dict[str, Any]

BOOTSTRAP = {"bootstrap.servers": sys.argv[1]}
PRODUCERS: dict[str, Producer] = {}


def open_producer(words: Words) -> Producer:
    producer = Producer({**BOOTSTRAP, "transactional.id": words["id"], "transaction.timeout.ms": words["timeout_ms"]})
    producer.init_transactions()
    return producer


def send(producer: Producer, topic: str, records: list[tuple[int, bytes]]) -> None:
    errors: list[KafkaError | None] = []
    # Otherwise the producer learns a new topic's leaders only with its next scan, up to a second later.
    producer.list_topics(topic)
    for partition, value in records:
        producer.produce(topic, value, partition=partition, on_delivery=lambda error, _: errors.append(error))
    producer.flush()
    for error in filter(None, errors):
        raise KafkaException(error)


def open_consumer(group: str, is_committed: bool) -> Consumer:
    level = "read_committed" if is_committed else "read_uncommitted"
    return Consumer({**BOOTSTRAP, "group.id": group, "isolation.level": level, "enable.auto.commit": False,
                     "auto.offset.reset": "earliest", "fetch.wait.max.ms": 100})


def poll(consumer: Consumer, count: int) -> list[Message]:
    messages = consumer.consume(count)
    for error in filter(None, (message.error() for message in messages)):
        raise KafkaException(error)
    return messages


def read(words: Words) -> list[tuple[int, str]]:
    with closing(open_consumer("unused", words["committed"])) as consumer:
        consumer.assign([TopicPartition(words["topic"], words["partition"], words["offset"])])
        return [(message.offset(), message.value().decode()) for message in poll(consumer, words["count"])]


def transform(words: Words) -> list[str]:
    producer = open_producer(words)
    with closing(open_consumer(words["group"], True)) as consumer:
        consumer.subscribe([words["topic"]])
        messages = poll(consumer, words["count"])
        producer.begin_transaction()
        send(producer, words["output"], [(0, message.value()) for message in messages])
        offsets = [TopicPartition(words["topic"], 0, messages[-1].offset() + 1)]
        producer.send_offsets_to_transaction(offsets, consumer.consumer_group_metadata())
        if words["committed"]:
            producer.commit_transaction()
        else:
            producer.abort_transaction()
        return [message.value().decode() for message in messages]


def execute(words: Words) -> object:
    match words["do"]:
        case "open":
            PRODUCERS[words["producer"]] = open_producer(words)
        case "begin":
            PRODUCERS[words["producer"]].begin_transaction()
        case "send":
            records = [(partition, words["value"].encode()) for partition in range(words["partitions"])]
            send(PRODUCERS[words["producer"]], words["topic"], records)
        case "commit":
            PRODUCERS[words["producer"]].commit_transaction()
        case "abort":
            PRODUCERS[words["producer"]].abort_transaction()
        case "read":
            return read(words)
        case "transform":
            return transform(words)
        case _:
            raise ValueError(f"unknown command {words}")
    return None


for line in sys.stdin:
    try:
        response = {"ok": execute(json.loads(line))}
    except (KafkaException, SystemError) as failure:
        # A fatal error during flush() surfaces as a SystemError whose cause is the KafkaException.
        response = {"error": str(failure.__cause__ or failure)}
    print(json.dumps(response), flush=True)
