"""segmentio/kafka-go: a client that keeps to old versions of the protocol."""
import os

from kafka import KafkaAdminClient, TopicPartition

import harness
from records import Record
from scenarios import register
from steered import Steered
from suites import confluent

PROGRAM = os.path.join(harness.INSTALLED, "go", "kafkago")


def seen(record):
    """Its reader shows what is empty as null."""
    headers = [(name, value or None) for name, value in record.headers]
    return record._replace(key=record.key or None, value=record.value or None, headers=headers)


# Its writer has no idempotence, its reader no pause; its groups take no instance, and give back everything in a rebalance.
WITHOUT = ["idempotent", "pause", "group_static_member", "group_cooperative"]

register("kafka_go", lambda context: Steered(context, [PROGRAM]), PROGRAM, without=WITHOUT, seen=seen)


# Beside its reassignments, kafka-reassign-partitions lists them and clears no throttle.
@harness.test("kafka_go.compacted_after_leader_changes", [*harness.RECORDS, "AlterPartitionReassignments"],
              installed=PROGRAM, alone=False, seconds_max=120, undisturbed=True)
def compacted_after_leader_changes(context: harness.Context) -> None:
    """Compaction removes every record of three leader epochs. The reader panics on two empty batches in a row."""
    config = {"cleanup.policy": "compact", "segment.ms": "1", "min.cleanable.dirty.ratio": "0"}
    topic = confluent.create_topic(context, "kafka-go-compacted", config=config)
    admin = KafkaAdminClient(bootstrap_servers=context.bootstrap)
    brokers = sorted(confluent.admin(context).list_topics(topic, timeout=10).brokers)
    confluent.produce(context, topic, [Record(b"first", b"", [], None)])
    for number in range(4):
        other = next(broker for broker in brokers if broker != confluent.leader(context, topic, 0))
        admin.alter_partition_reassignments({TopicPartition(topic, 0): [other]})
        harness.eventually("the leader has changed", lambda other=other: confluent.leader(context, topic, 0) == other)
        confluent.produce(context, topic, [Record(b"key", b"%d" % number, [], None)])
    # Closes the segment.
    confluent.produce(context, topic, [Record(b"last", b"", [], None)])
    harness.eventually("the log is compacted", lambda: confluent.consume(context, topic)[0] == [0, 4, 5], 60)
    assert Steered(context, [PROGRAM]).consume(topic, 3)[0] == [0, 4, 5]
