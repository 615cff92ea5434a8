"""Share groups of KIP-932 through librdkafka, the Java client and franz-go.

The Java and Go programs are steered as in steered.py, with these commands:

    join         member, group, topic, count: the records that it asks for in one fetch
    poll         member -> [[offset, delivery count, value], ...]
    acknowledge  member, types: "accept", "release", "reject" or "renew" for each record of the last poll;
                 waits for the broker
    leave        member
"""

import collections
import os
import time
from typing import NamedTuple

import harness
import steered
from confluent_kafka import AcknowledgeType, KafkaException, Producer, ShareConsumer, TopicPartition
from confluent_kafka.admin import NewPartitions, NewTopic
from harness import RECORDS, eventually, test
from records import START_MS, Record

from suites import confluent

NEEDS = [
    *RECORDS,
    "DescribeConfigs",
    "IncrementalAlterConfigs",
    "ShareGroupHeartbeat",
    "ShareFetch",
    "ShareAcknowledge",
]
FRANZ = os.path.join(harness.INSTALLED, "go", "franzshare")
JAVA = os.path.join(os.path.dirname(os.path.dirname(os.path.abspath(__file__))), "java", "ShareMembers.java")
RECORDS_PER_FETCH = 5
LOCK_SECONDS = 3
# Offset, delivery count and reason.
DEAD_LETTERS = [(1, 1, "Offset rejected by client."), (2, 2, "Offset delivery count exceeded the threshold.")]


class Delivery(NamedTuple):
    offset: int
    count: int


class Librdkafka:
    """librdkafka's share consumer behind the interface of `steered.Steered`."""

    def __init__(self, context):
        self.context, self.consumers, self.held = context, {}, {}

    def ask(self, do, **words):
        return getattr(self, do)(**words)

    def join(self, member, group, topic, count):
        self.consumers[member] = ShareConsumer(
            {
                "bootstrap.servers": self.context.bootstrap,
                "group.id": group,
                "share.acknowledgement.mode": "explicit",
                "max.poll.records": count,
                "fetch.wait.max.ms": 100,
                "log_level": 3,
            }
        )
        self.consumers[member].subscribe([topic])

    def poll(self, member):
        self.held[member] = list(self.consumers[member].poll(0.1))
        for message in self.held[member]:
            if message.error():
                raise KafkaException(message.error())
        return [(message.offset(), message.delivery_count(), message.value().decode()) for message in self.held[member]]

    def acknowledge(self, member, types):
        for message, kind in zip(self.held[member], types, strict=True):
            self.consumers[member].acknowledge(message, AcknowledgeType[kind.upper()])
        for failure in self.consumers[member].commit_sync(20).values():
            if failure:
                raise KafkaException(failure)

    def leave(self, member):
        self.consumers.pop(member).close()


def java(context):
    return steered.Steered(context, [*context.java_machine(), JAVA])


def franz(context):
    return steered.Steered(context, [FRANZ])


def value_at(offset):
    return f"record {offset}"


class Queue:
    """A share group on a topic of one partition."""

    def __init__(self, context, client, **settings):
        self.context, self.client = context, client
        self.topic, self.name = confluent.create_topic(context, "queue"), context.topic("share")
        defaults = {
            "share.auto.offset.reset": "earliest",
            "share.heartbeat.interval.ms": 200,
            "share.assignment.interval.ms": 0,
        }
        confluent.configure_group(context, self.name, {**defaults, **settings})
        self.members, self.joined, self.written = [], 0, 0

    def join(self):
        self.joined += 1
        self.members.append(f"{self.name}-{self.joined}")
        self.client.ask("join", member=self.members[-1], group=self.name, topic=self.topic, count=RECORDS_PER_FETCH)
        return self.members[-1]

    def leave(self, member):
        self.client.ask("leave", member=member)
        self.members.remove(member)

    def write(self, count):
        """Appends records in batches of the size of a fetch; their offsets."""
        offsets = list(range(self.written, self.written + count))
        records = [
            Record(f"key {n}".encode(), value_at(n).encode(), [("origin", b"test")], START_MS + n) for n in offsets
        ]
        assert (
            confluent.produce(self.context, self.topic, records, **{"batch.num.messages": RECORDS_PER_FETCH}) == offsets
        )
        self.written += count
        return offsets

    def poll(self, member):
        found = self.client.ask("poll", member=member)
        assert all(value == value_at(offset) for offset, _, value in found), found
        return [Delivery(offset, count) for offset, count, _ in found]

    def hold(self, member):
        """The next records of a member, not yet acknowledged."""
        return eventually("a member gets records", lambda: self.poll(member), 40)

    def acknowledge(self, member, types):
        self.client.ask("acknowledge", member=member, types=types)

    def work(self, count, verdict=lambda _: "accept"):
        """The members poll and acknowledge until they had `count` deliveries; these, sorted."""
        deliveries = []

        def is_done():
            for member in self.members:
                if polled := self.poll(member):
                    self.acknowledge(member, [verdict(delivery) for delivery in polled])
                    deliveries.extend(polled)
            return len(deliveries) >= count

        eventually(f"{count} deliveries", is_done, 40)
        return sorted(deliveries)

    def assert_drained(self):
        """A new member gets a new record and nothing else. Leaving has released whatever the others still held."""
        for member in list(self.members):
            self.leave(member)
        member, expected = self.join(), self.write(1)
        found = self.work(1)
        assert [delivery.offset for delivery in found] == expected, found
        self.leave(member)


def first_deliveries(offsets):
    return [Delivery(offset, 1) for offset in offsets]


def members_share_a_partition(context, client):
    queue = Queue(context, client)
    members, expected = [queue.join() for _ in range(3)], first_deliveries(queue.write(100))
    held = {member: queue.hold(member) for member in members}
    for member, deliveries in held.items():
        queue.acknowledge(member, ["accept"] * len(deliveries))
    found = [delivery for deliveries in held.values() for delivery in deliveries]
    found += queue.work(len(expected) - len(found))
    assert sorted(found) == expected, found
    queue.assert_drained()


def release_and_reject(context, client):
    queue = Queue(context, client, **{"share.delivery.count.limit": 3})
    queue.join()
    queue.write(4)
    # Offset 1 is released until it reaches the limit, and offset 3 only once.
    verdicts = {(0, 1): "accept", (2, 1): "reject", (3, 2): "accept"}
    found = queue.work(7, lambda delivery: verdicts.get(delivery, "release"))
    assert found == [(0, 1), (1, 1), (1, 2), (1, 3), (2, 1), (3, 1), (3, 2)], found
    queue.assert_drained()


def basics(context, client):
    members_share_a_partition(context, client)
    release_and_reject(context, client)


def lock_timeout(context, client):
    """The slow member is librdkafka's: one of franz-go fetches ahead, and would get the record again itself."""
    queue, slow = Queue(context, client, **{"share.record.lock.duration.ms": LOCK_SECONDS * 1000}), Librdkafka(context)
    queue.write(1)
    slow.join("slow", queue.name, queue.topic, RECORDS_PER_FETCH)
    assert (found := eventually("the first delivery", lambda: slow.poll("slow"), 40)) == [(0, 1, value_at(0))], found
    member = queue.join()
    assert (found := queue.hold(member)) == [(0, 2)], found
    try:
        slow.acknowledge("slow", ["reject"])
    except KafkaException as failure:
        assert "INVALID_RECORD_STATE" in str(failure), failure
    else:
        raise AssertionError("a member rejected a record that another member holds")
    queue.acknowledge(member, ["accept"])
    slow.leave("slow")
    queue.assert_drained()


def leaving_releases(context, client):
    queue = Queue(context, client, **{"share.record.lock.duration.ms": 60_000})
    leaving = queue.join()
    queue.write(1)
    assert (found := queue.hold(leaving)) == [(0, 1)], found
    queue.leave(leaving)
    queue.join()
    assert (found := queue.work(1)) == [(0, 2)], found
    queue.assert_drained()


def read_committed(context, client):
    queue = Queue(context, client, **{"share.isolation.level": "read_committed"})
    producer = Producer({"bootstrap.servers": context.bootstrap, "transactional.id": queue.name})
    producer.init_transactions(20)
    # Each transaction has two records and a marker.
    for first, end in [
        (0, producer.commit_transaction),
        (3, producer.abort_transaction),
        (6, producer.commit_transaction),
    ]:
        producer.begin_transaction()
        for offset in (first, first + 1):
            producer.produce(queue.topic, value_at(offset).encode())
        assert producer.flush(20) == 0
        end(20)
    queue.join()
    assert (found := queue.work(4)) == first_deliveries([0, 1, 6, 7]), found
    queue.written, reader = 9, confluent.consumer(context)
    eventually(
        "the last marker is written", lambda: reader.get_watermark_offsets(TopicPartition(queue.topic, 0), 10)[1] == 9
    )
    queue.assert_drained()


SCENARIOS = {scenario.__name__: scenario for scenario in [basics, lock_timeout, leaving_releases, read_committed]}
LONG = [name for name in SCENARIOS if name != "basics"]


@test("share_groups.librdkafka", NEEDS, seconds_max=120, each=SCENARIOS, long=LONG)
def with_librdkafka(context, scenario):
    SCENARIOS[scenario](context, Librdkafka(context))


@test("share_groups.franz", NEEDS, seconds_max=120, each=SCENARIOS, installed=FRANZ, long=LONG)
def with_franz(context, scenario):
    SCENARIOS[scenario](context, franz(context))


@test("share_groups.java", NEEDS, ["java", "javac"], seconds_max=180, each=SCENARIOS, long=LONG)
def with_java(context, scenario):
    SCENARIOS[scenario](context, java(context))


# `registry` leaves out Kafka, which has no back-off before 4.5.
@test("share_groups.java.outage", NEEDS, ["java", "javac"], 180, ["short", "20s"], long=["20s"], registry=True)
def outage(context, length):
    """The worker releases every job while a service downstream is away. The group has the default back-off."""
    queue = Queue(context, java(context))
    member, jobs, done = queue.join(), queue.write(40), []
    queue.acknowledge(member, ["release" for _ in queue.hold(member)])
    end = time.monotonic() + (20 if length == "20s" else 3)

    def work():
        if polled := queue.poll(member):
            is_back = time.monotonic() > end
            queue.acknowledge(member, ["accept" if is_back else "release"] * len(polled))
            done.extend(delivery.offset for delivery in polled if is_back)
        return len(done) >= len(jobs)

    eventually("all jobs are done", work, 90)
    assert sorted(done) == jobs, done


@test("share_groups.java.renew", NEEDS, ["java", "javac"], seconds_max=180, long=True)
def renew(context):
    queue = Queue(context, java(context), **{"share.record.lock.duration.ms": LOCK_SECONDS * 1000})
    member = queue.join()
    queue.write(1)
    assert (found := queue.hold(member)) == [(0, 1)], found
    end = time.monotonic() + 2 * LOCK_SECONDS
    while time.monotonic() < end:
        queue.acknowledge(member, ["renew"])
        # The client returns a renewed record from the next poll.
        assert (found := queue.hold(member)) == [(0, 1)], found
    queue.acknowledge(member, ["accept"])
    queue.assert_drained()


class Worker:
    """A member of librdkafka's that commits after each poll, on a topic of several partitions."""

    def __init__(self, context, group, topic):
        config = {"group.id": group, "share.acknowledgement.mode": "explicit", "fetch.wait.max.ms": 100}
        self.consumer = ShareConsumer({"bootstrap.servers": context.bootstrap, "log_level": 3, **config})
        self.consumer.subscribe([topic])
        self.accepted = collections.Counter()

    def work(self):
        """Polls once; the accepted records of each partition so far. The job `poison` always fails."""
        for message in self.consumer.poll(0.1):
            assert not message.error(), message.error()
            is_good = message.value() != b"poison"
            self.consumer.acknowledge(message, AcknowledgeType.ACCEPT if is_good else AcknowledgeType.RELEASE)
            self.accepted[message.partition()] += is_good
        self.consumer.commit_sync(20)
        return self.accepted


def send(producer, topic, partitions, value=b"job", each=1):
    for partition in partitions:
        for _ in range(each):
            producer.produce(topic, value, partition=partition)
    assert producer.flush(20) == 0


@test("share_groups.added_partitions", [*NEEDS, "CreatePartitions"], seconds_max=120)
def added_partitions(context):
    """With the default share.auto.offset.reset=latest, and while no worker runs."""
    topic, group = confluent.create_topic(context, "growing"), context.topic("share")
    confluent.configure_group(context, group, {"share.heartbeat.interval.ms": 200})
    config = {"bootstrap.servers": context.bootstrap}
    worker, producer = Worker(context, group, topic), Producer(config)
    eventually("the group reads the topic", lambda: send(producer, topic, [0]) or worker.work()[0], 40)
    worker.consumer.close()
    admin = confluent.admin(context)
    admin.create_partitions([NewPartitions(topic, 4)])[topic].result(20)
    eventually(f"{topic} has leaders", lambda: confluent.led(context, topic, 4))
    send(Producer(config), topic, range(4), each=1000)
    worker = Worker(context, group, topic)
    eventually("all jobs are done", lambda: all(worker.work()[partition] >= 1000 for partition in range(4)), 60)
    assert [worker.accepted[partition] for partition in (1, 2, 3)] == [1000] * 3, worker.accepted
    worker.consumer.close()


@test("share_groups.failing_jobs", NEEDS, seconds_max=120, long=True)
def failing_jobs(context):
    """Each of two partitions has a job that always fails, and gets a new job before every poll."""
    topic, group = confluent.create_topic(context, "failing", 2), context.topic("share")
    confluent.configure_group(context, group, {"share.auto.offset.reset": "earliest"})
    worker, producer = Worker(context, group, topic), Producer({"bootstrap.servers": context.bootstrap})
    send(producer, topic, [0, 1])
    eventually("both partitions are read", lambda: all(worker.work()[partition] for partition in (0, 1)), 40)
    send(producer, topic, [0, 1], b"poison")
    for _ in range(200):
        send(producer, topic, [0, 1])
        worker.work()
    assert min(worker.accepted[partition] for partition in (0, 1)) >= 150, worker.accepted
    worker.consumer.close()


@test("share_groups.dead_letters", NEEDS, seconds_max=120, each=["coordinates", "copied"], long=True)
def dead_letters(context, kind):
    topic, admin = f"dlq.{context.topic('letters')}", confluent.admin(context)
    admin.create_topics([NewTopic(topic, 3, config={"errors.deadletterqueue.group.enable": "true"})])[topic].result(20)
    eventually(f"{topic} has leaders", lambda: confluent.led(context, topic, 3))
    queue = Queue(
        context,
        Librdkafka(context),
        **{
            "share.delivery.count.limit": 2,
            "errors.deadletterqueue.topic.name": topic,
            "errors.deadletterqueue.copy.record.enable": str(kind == "copied").lower(),
        },
    )
    queue.join()
    queue.write(3)
    began_ms = int(time.time() * 1000)
    found = queue.work(4, lambda delivery: ["accept", "reject", "release"][delivery.offset])
    assert found == [(0, 1), (1, 1), (2, 1), (2, 2)], found
    queue.assert_drained()
    reader, letters = confluent.consumer(context, **{"enable.partition.eof": False}), []
    reader.assign([TopicPartition(topic, partition, 0) for partition in range(3)])
    eventually("two dead letters", lambda: letters.extend(reader.consume(10, 0.2)) or len(letters) >= 2)
    for letter, (offset, count, reason) in zip(letters, DEAD_LETTERS, strict=True):
        fields = {
            "topic": queue.topic,
            "partition": 0,
            "offset": offset,
            "group": queue.name,
            "delivery.count": count,
            "message": reason,
        }
        # Chronik puts the headers of a copied record first; Kafka leaves them out.
        expected = [(f"__dlq.errors.{name}", str(value).encode()) for name, value in fields.items()]
        assert letter.headers()[-len(expected) :] == expected, letter.headers()
        copy = (f"key {offset}".encode(), value_at(offset).encode()) if kind == "copied" else (None, None)
        assert (letter.partition(), letter.key(), letter.value()) == (0, *copy), (
            letter.partition(),
            letter.key(),
            letter.value(),
        )
        assert letter.timestamp()[1] >= began_ms, letter.timestamp()
