"""Idempotent producers that outlive their topic, as in tests that delete and create it again."""

from pathlib import Path

from confluent_kafka import Producer
from harness import RECORDS, Context, eventually, test

from suites import confluent
from suites.registry import chronik

NEEDS = [*RECORDS, "InitProducerId", "DeleteTopics"]


# `registry` leaves out Kafka, which loses records here before 4.5 (KAFKA-15591).
@test("java.recreated_topic", NEEDS, ["java", "javac"], seconds_max=240, registry=True)
def java(context: Context) -> None:
    topic, source = context.topic("recreated"), Path(__file__).parents[1] / "Recreate.java"
    context.run([*context.java_machine(), str(source), context.bootstrap, topic], seconds_max=200)
    values = [int(record.value) for record in confluent.consume(context, topic)[1]]
    assert values == list(range(0, 120, 6)), values


@test("confluent.recreated_topic", NEEDS, alone=True, registry=True)
def librdkafka(context: Context) -> None:
    """It continues its sequence numbers, and OUT_OF_ORDER_SEQUENCE_NUMBER would be fatal to it."""
    topic, results = context.topic("recreated"), []
    producer = Producer({"bootstrap.servers": context.bootstrap, "enable.idempotence": True})
    for _ in range(2):
        chronik(context, "topic", "create", topic)
        producer.produce(topic, b"v", on_delivery=lambda error, record: results.append(error or record.offset()))
        eventually("the delivery", lambda: producer.flush(1) == 0)
        chronik(context, "topic", "delete", topic)
    assert results == [0, 0], results
