"""Clients that outlive their topic, as in tests that delete and create it again."""

from pathlib import Path

from confluent_kafka import KafkaException, Producer, TopicPartition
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


# `registry` leaves out Kafka, which accepts the commit.
@test("confluent.commit_for_a_deleted_topic", [*NEEDS, "OffsetCommit"], registry=True)
def late_commit(context: Context) -> None:
    """A consumer that has read the deleted topic neither commits its position for the new one, nor skips records."""

    def fill(count: int) -> None:
        chronik(context, "topic", "create", topic, "--partitions", "1")
        confluent.produce(context, topic, [confluent.Record(None, b"%d" % count, [], 1)] * count)

    def read(count: int) -> list[int]:
        offsets = []

        def has_all() -> bool:
            offsets.extend(it.offset() for it in reader.consume(200, 0.2) if not it.error())
            return len(offsets) >= count

        eventually(f"{count} records", has_all)
        return offsets

    topic = context.topic("recreated")
    fill(100)
    reader = confluent.consumer(context, **{"group.id": topic, "topic.metadata.refresh.interval.ms": 500})
    reader.assign([TopicPartition(topic, 0, 0)])
    read(100)
    reader.commit(asynchronous=False)
    position = reader.position([TopicPartition(topic, 0)])
    reader.unassign()
    chronik(context, "topic", "delete", topic)
    fill(150)
    try:
        reader.commit(offsets=position, asynchronous=False)
        raise AssertionError("the commit was accepted")
    except KafkaException as error:
        assert "Unknown topic or partition" in str(error), error
    reader.assign([TopicPartition(topic, 0, 0)])
    assert read(150) == list(range(150))
    reader.commit(asynchronous=False)
    assert reader.committed([TopicPartition(topic, 0)])[0].offset == 150
    reader.close()


@test("java.consumer_of_a_recreated_topic", [*NEEDS, "OffsetCommit"], ["java", "javac"], registry=True)
def java_consumer(context: Context) -> None:
    source = Path(__file__).parents[1] / "RecreateUnderConsumer.java"
    context.run([*context.java_machine(), str(source), context.bootstrap, context.topic("recreated")], seconds_max=100)
