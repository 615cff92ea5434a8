"""Streams groups of KIP-1071 through a Kafka Streams application."""

import collections
import os
import re

import harness
from confluent_kafka import KafkaException, Producer, TopicPartition
from harness import RECORDS, eventually, test

from suites import confluent

NEEDS = [*RECORDS, "DescribeConfigs", "IncrementalAlterConfigs", "TxnOffsetCommit", "StreamsGroupHeartbeat"]
LIBS = os.path.join(harness.INSTALLED, "java-4.4", "libs")
SOURCE = os.path.join(os.path.dirname(os.path.dirname(os.path.abspath(__file__))), "java", "WordCounter.java")
PARTITIONS = 2
WORDS = [f"word-{number}" for number in range(10)]


def word_counter(context, *flags):
    """The command of the application, without its arguments."""
    return [*context.java_machine(f"-Djava.io.tmpdir={context.work}", *flags, libs=LIBS), SOURCE]


class Application:
    """The topics of the word counter, and what went through them."""

    def __init__(self, context, partitions=PARTITIONS, **settings):
        self.context, self.name = context, context.topic("streams")
        self.partitions = partitions
        self.input, self.output = (confluent.create_topic(context, name, partitions) for name in ["words", "counts"])
        confluent.configure_group(
            context,
            self.name,
            {
                "streams.num.standby.replicas": 1,
                "streams.heartbeat.interval.ms": 200,
                "streams.initial.rebalance.delay.ms": 0,
                "streams.assignment.interval.ms": 0,
                **settings,
            },
        )
        self.producer = Producer({"bootstrap.servers": context.bootstrap, "enable.idempotence": True})
        self.reader = confluent.consumer(
            context, **{"isolation.level": "read_committed", "enable.partition.eof": False}
        )
        self.reader.assign([TopicPartition(self.output, partition, 0) for partition in range(partitions)])
        self.rounds, self.counts = 0, collections.defaultdict(list)

    def start(self, *flags):
        arguments = [self.name, self.input, self.output, "--bootstrap-server", self.context.bootstrap]
        return harness.Started(self.context, [*word_counter(self.context, *flags), *arguments])

    def write(self, rounds):
        """Writes every word so many times."""
        for number in range(rounds):
            for word in WORDS:
                self.producer.produce(self.input, word.encode(), partition=number % self.partitions)
        assert self.producer.flush(20) == 0
        self.rounds += rounds

    def assert_counted(self):
        """The counts of every word rise from 1 to the number of rounds, without a gap or a repetition."""

        def has_all():
            for message in self.reader.consume(1000, 0.2):
                if message.error():
                    raise KafkaException(message.error())
                self.counts[message.key().decode()].append(int(message.value()))
            return all(len(self.counts[word]) >= self.rounds for word in WORDS)

        eventually(f"every word is counted {self.rounds} times", has_all, 90)
        assert self.counts == {word: list(range(1, self.rounds + 1)) for word in WORDS}, dict(self.counts)


def wait_for_tasks(instance, tasks):
    def has_them():
        assert instance.program.poll() is None, instance.complained()[-4000:]
        return instance.said().endswith(f"{tasks}\n")

    try:
        eventually(tasks, has_them, 90)
    except AssertionError as failure:
        raise AssertionError(f"{failure}\n{instance.said()}{instance.complained()[-4000:]}") from None


@test("streams_groups.java.exactly_once", NEEDS, ["java", "javac"], seconds_max=400, installed=LIBS, long=True)
def exactly_once(context):
    """Each of two partitions has a task that repartitions and one that counts; only the second has a standby."""
    application = Application(context)
    first = application.start()
    application.write(50)
    wait_for_tasks(first, "active 4 standby 0")
    application.assert_counted()
    topics = confluent.admin(context).list_topics(timeout=10).topics
    internal = {name: len(topic.partitions) for name, topic in topics.items() if name.startswith(application.name)}
    assert internal == {f"{application.name}-{end}": PARTITIONS for end in ["words-repartition", "counts-changelog"]}, (
        internal
    )

    second = application.start()
    eventually("the second instance runs", lambda: application.write(1) or second.said() or second.program.poll(), 90)
    for instance in (first, second):
        wait_for_tasks(instance, "active 2 standby 1")
    application.assert_counted()

    application.write(200)
    first.program.terminate()
    application.write(200)
    first.program.wait(60)
    wait_for_tasks(second, "active 4 standby 0")
    application.write(50)
    application.assert_counted()
    second.program.terminate()
    second.program.wait(60)


@test("streams_groups.java.restart", NEEDS, ["java", "javac"], seconds_max=500, installed=LIBS, long=True)
def restart(context):
    """Three instances with RocksDB stores are stopped and started, and each gets the tasks whose state it has."""
    settings = {"streams.num.standby.replicas": 0, "streams.initial.rebalance.delay.ms": 20_000}
    application = Application(context, 12, **settings)
    folders = [context.path(f"state-{number}") for number in range(3)]

    def run():
        instances = [application.start(f"-Dstate={folder}") for folder in folders]
        application.write(24)
        for instance in instances:
            wait_for_tasks(instance, "active 8 standby 0")
        application.assert_counted()
        # The tasks of the second subtopology have the store.
        stateful = [re.findall(r"\b1_\d+", instance.said().splitlines()[-1]) for instance in instances]
        # No instance may take over the tasks of another one that stops a moment earlier.
        confluent.configure_group(context, application.name, {"streams.assignment.interval.ms": 15_000})
        for instance in instances:
            instance.program.terminate()
        for instance in instances:
            instance.program.wait(60)
        return stateful

    before = run()
    assert [len(tasks) for tasks in before] == [4, 4, 4], before
    # An assignor that ignores the state passes one restart in six by chance.
    for _ in range(2):
        assert (after := run()) == before, (before, after)
