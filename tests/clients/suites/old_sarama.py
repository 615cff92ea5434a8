"""sarama before 1.45.1 leaves the max timestamp of a batch at -1. Everything that goes by time needs it filled in."""
import os
import time

from confluent_kafka import TopicPartition
from confluent_kafka.admin import OffsetSpec
from harness import CODECS, INSTALLED, RECORDS, Context, eventually, test
from records import START_MS, Record
from steered import Steered

from suites import confluent

PROGRAM = os.path.join(INSTALLED, "go", "oldsarama")


def soon_ms() -> int:
    """A time after the test's end. Only its timestamp keeps such a record young, as its arrival is past."""
    return int(time.time() * 1000) + 600_000


def produce(context: Context, topic: str, key: bytes, first_ms: int) -> None:
    """Ten batches of one record, a second apart, two with each codec."""
    client = Steered(context, [PROGRAM])
    for number, codec in enumerate(CODECS):
        times = [first_ms + (2 * number + n) * 1000 for n in range(2)]
        client.produce(topic, [Record(key, b"value", [], at) for at in times], codec=codec)


def offsets_of(context: Context, topic: str, *specs: OffsetSpec) -> list[int]:
    client, at = confluent.admin(context), TopicPartition(topic, 0)
    return [client.list_offsets({at: spec}, request_timeout=10)[at].result(10).offset for spec in specs]


@test("old_sarama.lookup_by_time", RECORDS, installed=PROGRAM)
def lookup_by_time(context: Context) -> None:
    topic = confluent.create_topic(context, "old-sarama-time")
    produce(context, topic, b"key", START_MS)
    specs = [OffsetSpec.for_timestamp(START_MS + n * 1000) for n in range(10)]
    found = offsets_of(context, topic, *specs, OffsetSpec.max_timestamp())
    assert found == [*range(10), 9], found


@test("old_sarama.retention", RECORDS, installed=PROGRAM, seconds_max=90)
def retention(context: Context) -> None:
    topic = confluent.create_topic(context, "old-sarama-retention", config={"segment.ms": "1"})
    produce(context, topic, b"key", START_MS)
    produce(context, topic, b"key", soon_ms())
    confluent.set_config(context, "topic", topic, "retention.ms", "1")
    eventually("only old records are deleted", lambda: offsets_of(context, topic, OffsetSpec.earliest()) == [10], 60)


@test("old_sarama.min_compaction_lag", [*RECORDS, "IncrementalAlterConfigs"], installed=PROGRAM, seconds_max=90)
def min_compaction_lag(context: Context) -> None:
    config = {"min.compaction.lag.ms": "1", "segment.ms": "1", "min.cleanable.dirty.ratio": "0"}
    topic = confluent.create_topic(context, "old-sarama-lag", config=config)
    produce(context, topic, b"old", START_MS)
    produce(context, topic, b"new", soon_ms())
    # Only now, so that the pass that compacts the old records also sees the new ones.
    confluent.set_config(context, "topic", topic, "cleanup.policy", "compact")

    def compacted() -> list[int] | None:
        offsets = confluent.consume(context, topic)[0]
        return offsets if offsets[0] == 9 else None

    offsets = eventually("the old records are compacted", compacted, 60)
    assert offsets == list(range(9, 20)), offsets
