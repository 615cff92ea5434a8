"""Consumer groups of KIP-848 through librdkafka, the Java client and franz-go, and the migration of live groups."""

import os
import re

import harness
import steered
from confluent_kafka import Consumer, ConsumerGroupState, ConsumerGroupType, KafkaException, Producer, TopicPartition
from harness import eventually, test

from suites import confluent
from suites.confluent_groups import ADMIN
from suites.java_groups import STEERED
from suites.java_tools import tool

NEEDS = [*ADMIN, "IncrementalAlterConfigs", "ConsumerGroupHeartbeat"]
FRANZ = os.path.join(harness.INSTALLED, "go", "franzgroups")
JAVA_4_4 = os.path.join(harness.INSTALLED, "java-4.4", "libs")
PARTITIONS = 4


class Librdkafka:
    """A consumer with the methods of `steered.Member`. It commits when it revokes partitions or closes."""

    def __init__(self, context, group, topic, strategy, **config):
        self.partitions, self.received, self.revocations = set(), [], 0
        if strategy == "consumer":
            config["group.protocol"] = "consumer"
        else:
            config.update({"partition.assignment.strategy": strategy, "heartbeat.interval.ms": 300})
        self.consumer = Consumer(
            {
                "bootstrap.servers": context.bootstrap,
                "group.id": group,
                "auto.offset.reset": "earliest",
                "fetch.wait.max.ms": 100,
                **config,
            }
        )
        self.consumer.subscribe([topic], on_assign=self.assigned, on_revoke=self.revoked, on_lost=self.lost)

    def assigned(self, _consumer, partitions):
        self.partitions |= {p.partition for p in partitions}

    def revoked(self, consumer, partitions):
        self.revocations += 1
        self.partitions -= {p.partition for p in partitions}
        if read := [p for p in consumer.position(partitions) if p.offset >= 0]:
            consumer.commit(offsets=read, asynchronous=False)

    def lost(self, _consumer, partitions):
        raise AssertionError(f"the member lost {partitions}")

    def receive(self):
        while (message := self.consumer.poll(0.02)) is not None:
            if message.error():
                raise KafkaException(message.error())
            self.received.append((message.partition(), message.offset(), None))
        return self.received

    def owned(self):
        return self.partitions

    def leave(self):
        self.consumer.close()


def java(context, group, topic, strategy):
    # The classes of the program's JSON library are among Kafka's jars.
    machine = context.java_machine(libs=f"{JAVA_4_4}/*:{context.kafka_libs}")
    return steered.Member(steered.Steered(context, [*machine, STEERED]), "", group, topic, strategy=strategy)


def franz(context, group, topic, strategy):
    return steered.Member(steered.Steered(context, [FRANZ]), "", group, topic, strategy=strategy)


class Group:
    """A group with its topic, which gets new records whenever the members have settled."""

    def __init__(self, context, client=Librdkafka):
        self.context, self.client, self.admin = context, client, confluent.admin(context)
        self.topic, self.name = confluent.create_topic(context, "consumer-protocol", PARTITIONS), context.topic("group")
        confluent.set_config(context, "group", self.name, "consumer.heartbeat.interval.ms", "200")
        confluent.set_config(context, "group", self.name, "consumer.assignment.interval.ms", "0")
        self.producer = Producer({"bootstrap.servers": context.bootstrap})
        self.members, self.gone, self.written = [], [], 0

    def join(self, strategy="consumer", **config):
        self.members.append(self.client(self.context, self.name, self.topic, strategy, **config))
        return self.members[-1]

    def leave(self, member):
        member.leave()
        self.members.remove(member)
        self.gone.append(member)

    def describe(self):
        return self.admin.describe_consumer_groups([self.name])[self.name].result(20)

    def read(self):
        received = [*(member.receive() for member in self.members), *(member.received for member in self.gone)]
        return sorted((partition, offset) for records in received for partition, offset, _ in records)

    def settle(self, group_type=ConsumerGroupType.CONSUMER):
        """The members share the partitions evenly, and have read every record exactly once."""

        def is_settled():
            self.read()
            shares = [member.owned() for member in self.members]
            if sorted(p for share in shares for p in share) != list(range(PARTITIONS)):
                return False
            described = self.describe()
            return min(map(len, shares)) == PARTITIONS // len(shares) and (described.state, described.type) == (
                ConsumerGroupState.STABLE,
                group_type,
            )

        eventually(f"{len(self.members)} members share the partitions in a group of {group_type}", is_settled, 60)
        for partition in range(PARTITIONS):
            self.producer.produce(self.topic, b"record", partition=partition)
        assert self.producer.flush(20) == 0
        self.written += 1
        expected = [(partition, offset) for partition in range(PARTITIONS) for offset in range(self.written)]
        eventually("every record is read", lambda: set(self.read()) == set(expected), 30)
        assert self.read() == expected, f"records were read twice: {self.read()}"


def share_and_take_over(group):
    first = group.join()
    group.settle()
    group.join()
    group.settle()
    group.leave(first)
    group.settle()


def migrate_and_back(group, classic):
    """Replaces the members one by one, as a rolling restart with another `group.protocol` does."""
    group.join(classic)
    group.join(classic)
    group.settle(ConsumerGroupType.CLASSIC)
    for strategy, last_type in [("consumer", ConsumerGroupType.CONSUMER), (classic, ConsumerGroupType.CLASSIC)]:
        for group_type in [ConsumerGroupType.CONSUMER, last_type]:
            group.join(strategy)
            group.settle()
            group.leave(group.members[0])
            group.settle(group_type)


@test("consumer_protocol.librdkafka", NEEDS)
def with_librdkafka(context):
    share_and_take_over(Group(context))


@test("consumer_protocol.franz", NEEDS, installed=FRANZ)
def with_franz(context):
    share_and_take_over(Group(context, franz))


@test("consumer_protocol.java", NEEDS, ["java", "javac"], seconds_max=180, installed=JAVA_4_4, long=True)
def with_java(context):
    share_and_take_over(Group(context, java))


@test("consumer_protocol.migration.librdkafka", NEEDS, seconds_max=180, each=["range", "cooperative-sticky"], long=True)
def migration_with_librdkafka(context, strategy):
    migrate_and_back(Group(context), strategy)


@test("consumer_protocol.migration.franz", NEEDS, seconds_max=180, installed=FRANZ, long=True)
def migration_with_franz(context):
    migrate_and_back(Group(context, franz), "classic")


@test("consumer_protocol.migration.java", NEEDS, ["java", "javac"], seconds_max=400, installed=JAVA_4_4, long=True)
def migration_with_java(context):
    migrate_and_back(Group(context, java), "classic")


@test("consumer_protocol.static_member", NEEDS, long=True)
def static_member(context):
    group = Group(context)
    staying, leaving = (group.join(**{"group.instance.id": name, "group.remote.assignor": "range"}) for name in "ab")
    group.settle()
    share, revocations = set(leaving.owned()), staying.revocations
    group.leave(leaving)
    again = group.join(**{"group.instance.id": "b", "group.remote.assignor": "range"})
    group.settle()
    assert (again.owned(), staying.revocations, group.describe().partition_assignor) == (share, revocations, "range")


@test("consumer_protocol.regex", NEEDS, long=True)
def regex(context):
    group = Group(context)
    member = Librdkafka(context, group.name, f"^{group.topic}(-[0-9]+)?", "consumer")
    group.members.append(member)
    group.settle()
    for created in group.admin.create_topics([confluent.NewTopic(f"{group.topic}-{end}", 1) for end in "1x"]).values():
        created.result(20)
    expected = {group.topic, f"{group.topic}-1"}
    eventually(
        "the new topic is assigned",
        lambda: group.read() and {p.topic for p in member.consumer.assignment()} == expected,
        40,
    )


@test("consumer_protocol.java.regex", NEEDS, ["java", "javac"], installed=JAVA_4_4, long=True)
def java_regex(context):
    """RE2 reads a hyphen after a class as a character."""
    group = Group(context)
    group.members.append(java(context, group.name, rf"^{group.topic[:-1]}[\w-.]", "consumer"))
    group.settle()


@test("consumer_protocol.transaction", [*NEEDS, "TxnOffsetCommit"], long=True)
def transaction(context):
    group = Group(context)
    member = group.join(**{"enable.auto.commit": False})
    group.settle()
    producer = Producer({"bootstrap.servers": context.bootstrap, "transactional.id": group.name})
    producer.init_transactions(20)
    producer.begin_transaction()
    producer.send_offsets_to_transaction(
        [TopicPartition(group.topic, 0, 1)], member.consumer.consumer_group_metadata(), 20
    )
    producer.commit_transaction(20)
    assert member.consumer.committed([TopicPartition(group.topic, 0)], timeout=20)[0].offset == 1


@test("consumer_protocol.kafka_tools", NEEDS, ["java"], seconds_max=180, long=True)
def kafka_tools(context):
    group = Group(context)
    member = group.join(**{"client.id": "shown"})
    group.settle()

    def command(*args):
        return tool(context, "consumer.group.ConsumerGroupCommand", *args)

    state = command("--describe", "--group", group.name, "--state", "--verbose")
    assert re.search(rf"{group.name}\s+\S+\s+\(\d+\)\s+uniform\s+Stable\s+2\s+2\s+1", state), state
    members = command("--describe", "--group", group.name, "--members", "--verbose")
    assert re.search(rf"/127.0.0.1\s+shown\s+4\s+2\s+{group.topic}:0,1,2,3\s+2\s+{group.topic}:0,1,2,3", members), (
        members
    )
    assert re.search(rf"{group.name}\s+Consumer\s+Stable", listed := command("--list", "--state", "--type")), listed
    group.leave(member)
    assert "successful" in command("--delete", "--group", group.name)
