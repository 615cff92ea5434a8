"""MirrorMaker 2 between the broker under test and an Apache Kafka of the test's own, in both directions at once."""

import copy
import os
import socket
import uuid
from pathlib import Path

from confluent_kafka import ConsumerGroupTopicPartitions, TopicPartition
from confluent_kafka.admin import ConfigResource
from harness import INSTALLED, RECORDS, Context, Started, advertised, eventually, test
from records import same, sample

from suites import confluent

LIBS = os.path.join(INSTALLED, "connect-4.3", "libs")
NEEDS = [*RECORDS, "JoinGroup", "OffsetCommit", "DescribeConfigs", "IncrementalAlterConfigs", "ListGroups"]
PARTITIONS = 2
RETENTION_MS = "604800001"
WAIT_SECONDS = 150


def write_properties(context: Context, properties: dict[str, object]) -> str:
    path = context.path("properties")
    Path(path).write_text("".join(f"{name}={value}\n" for name, value in properties.items()))
    return path


def reserve_port() -> socket.socket:
    """While the socket is open, the system gives its port to no other test. Java can still listen on it."""
    reserved = socket.socket()
    reserved.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    reserved.bind(("127.0.0.1", 0))
    return reserved


def start_kafka(
    context: Context, settings: dict[str, object] | None = None, more_listeners: str = "", advertised_as: str = ""
) -> Context:
    """Starts one node, which ends with the test. Returns a context whose broker is that node."""
    with reserve_port() as first, reserve_port() as second:
        broker, controller = (f"127.0.0.1:{port.getsockname()[1]}" for port in [first, second])
        properties = {
            "process.roles": "broker,controller",
            "node.id": 1,
            "listeners": f"PLAINTEXT://{broker},CONTROLLER://{controller}{more_listeners}",
            "controller.listener.names": "CONTROLLER",
            "controller.quorum.bootstrap.servers": controller,
            "log.dirs": context.path("kafka"),
            "offsets.topic.replication.factor": 1,
            "offsets.topic.num.partitions": 1,
            "group.initial.rebalance.delay.ms": 0,
            "log.cleaner.dedupe.buffer.size": 4 << 20,
            **({"advertised.listeners": f"PLAINTEXT://{broker},{advertised_as}"} if advertised_as else {}),
            **(settings or {}),
        }
        file = write_properties(context, properties)
        context.java("kafka.tools.StorageTool", "format", "--standalone", "-t", "bWlycm9yLW1ha2VyLTIwMA", "-c", file)
        return serving(context, Started(context, [*context.java_machine(), "kafka.Kafka", file]), broker)


def serving(context: Context, node: Started, broker: str) -> Context:
    """Waits for a Kafka. Returns a context whose broker is that node, with its process as `node`."""

    def is_serving() -> bool:
        assert node.program.poll() is None, node.complained()[-4000:]
        try:
            return bool(advertised(broker))
        except OSError:
            return False

    eventually("Kafka serves clients", is_serving, WAIT_SECONDS)
    kafka = copy.copy(context)
    kafka.bootstrap, kafka.node = broker, node
    return kafka


class Flow:
    """A topic and a consumer group of one cluster, which MirrorMaker copies to the other."""

    def __init__(self, alias: str, source: Context, target: Context, seed: int) -> None:
        self.source, self.target = source, target
        self.topic = confluent.create_topic(source, "mirror", PARTITIONS, {"retention.ms": RETENTION_MS})
        self.remote = f"{alias}.{self.topic}"
        self.group = source.topic("mirror-group")
        self.records = [sample(100, seed + partition) for partition in range(PARTITIONS)]
        # The offsets of the copy differ from those of the source, so that a group's offset needs translating.
        confluent.produce(source, self.topic, sample(7))
        client = confluent.admin(source)
        for deleted in client.delete_records([TopicPartition(self.topic, 0, 7)]).values():
            deleted.result(20)
        self.produce(slice(0, 50))
        self.commit(7 + 50)

    def produce(self, part: slice) -> None:
        for partition, records in enumerate(self.records):
            confluent.produce(self.source, self.topic, records[part], partition, **{"compression.type": "zstd"})

    def commit(self, offset: int) -> None:
        consumer = confluent.consumer(self.source, **{"group.id": self.group})
        consumer.commit(offsets=[TopicPartition(self.topic, 0, offset)], asynchronous=False)
        consumer.close()

    def has_copied(self, count: int) -> bool:
        topic = confluent.admin(self.target).list_topics(timeout=20).topics.get(self.remote)
        if topic is None or not confluent.led(self.target, self.remote, PARTITIONS):
            return False
        copies = [confluent.consume(self.target, self.remote, partition)[1] for partition in range(PARTITIONS)]
        if any(len(read) < count for read in copies):
            return False
        for written, read in zip(self.records, copies, strict=True):
            same(written[:count], read)
        return True

    def has_translated(self, offset: int) -> bool:
        client = confluent.admin(self.target)
        listed = client.list_consumer_group_offsets([ConsumerGroupTopicPartitions(self.group)])[self.group].result(20)
        return [(it.topic, it.partition, it.offset) for it in listed.topic_partitions] == [(self.remote, 0, offset)]

    def has_retention(self, value: str) -> bool:
        client, resource = confluent.admin(self.target), ConfigResource("topic", self.remote)
        return client.describe_configs([resource])[resource].result(20)["retention.ms"].value == value


def start_mirror_maker(context: Context, clusters: dict[str, Context], flows: list[Flow]) -> Started:
    one, other = clusters
    properties: dict[str, object] = {
        "clusters": f"{one},{other}",
        f"{one}->{other}.enabled": "true",
        f"{other}->{one}.enabled": "true",
        "topics": ",".join(flow.topic for flow in flows),
        "groups": ",".join(flow.group for flow in flows),
        "emit.heartbeats.enabled": "false",
        # Kafka has no authorizer here.
        "sync.topic.acls.enabled": "false",
        "sync.group.offsets.enabled": "true",
        # Translates every offset exactly.
        "offset.lag.max": 0,
        "offset.flush.interval.ms": 1000,
        "offset.storage.partitions": 1,
        "status.storage.partitions": 1,
        "plugin.discovery": "service_load",
    }
    properties |= {f"{alias}.bootstrap.servers": cluster.bootstrap for alias, cluster in clusters.items()}
    for task in ["emit.checkpoints", "sync.group.offsets", "sync.topic.configs", "refresh.groups"]:
        properties[f"{task}.interval.seconds"] = 1
    for topic in ["checkpoints.topic", "offset-syncs.topic", "offset.storage", "status.storage", "config.storage"]:
        properties[f"{topic}.replication.factor"] = 1
    properties["replication.factor"] = 1
    main = "org.apache.kafka.connect.mirror.MirrorMaker"
    return Started(context, [*context.java_machine("-Xmx512m", libs=LIBS), main, write_properties(context, properties)])


@test("mirror_maker.both_ways", NEEDS, ["java"], 300, installed=LIBS, alone=True, undisturbed=True, long=True)
def both_ways(context: Context) -> None:
    # The aliases are part of the names of MirrorMaker's own topics, which an earlier run may have left.
    tested, reference = (f"{name}{uuid.uuid4().hex[:8]}" for name in ["tested", "kafka"])
    kafka = start_kafka(context)
    flows = [Flow(tested, context, kafka, seed=1), Flow(reference, kafka, context, seed=11)]
    mirror = start_mirror_maker(context, {tested: context, reference: kafka}, flows)
    try:
        for flow in flows:
            eventually(f"{flow.remote} has the old records", lambda flow=flow: flow.has_copied(50), WAIT_SECONDS)
            assert flow.has_retention(RETENTION_MS), f"{flow.remote} was created without the topic's configuration"
        for flow in flows:
            flow.produce(slice(50, 100))
            flow.commit(7 + 100)
            confluent.set_config(flow.source, "topic", flow.topic, "retention.ms", "604800002")
        for flow in flows:
            eventually(f"{flow.remote} has the new records", lambda flow=flow: flow.has_copied(100), 60)
            eventually(f"{flow.remote} has the new retention", lambda flow=flow: flow.has_retention("604800002"), 60)
            eventually(f"{flow.group} has its offset in {flow.remote}", lambda flow=flow: flow.has_translated(100), 60)
    except AssertionError as failure:
        raise AssertionError(f"{failure}\nMirrorMaker's log ends with:\n{mirror.complained()[-4000:]}") from failure
