"""Three nodes are backed up under load while leaders are killed, and then lost; docs/backup.md restores them."""

import json
import os
import re
import shutil
import threading
import time
from collections import defaultdict
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path

from confluent_kafka import Consumer, ConsumerGroupTopicPartitions, KafkaException, Producer, TopicPartition
from confluent_kafka.admin import NewTopic
from harness import RECORDS, Context, eventually, test

from suites import confluent, stores
from suites.migration import WAIT_SECONDS, Nodes, bounds, read
from suites.mirror_maker import write_properties
from suites.registry import chronik

GUIDE = Path(__file__).parents[3] / "docs" / "backup.md"
PARTITIONS, KEYS = 3, 40
# Each takes about five seconds.
KILLS = int(os.environ.get("LEADER_KILLS", "8"))
COMPACTED = {
    "cleanup.policy": "compact",
    "segment.ms": "200",
    "min.cleanable.dirty.ratio": "0.01",
    "delete.retention.ms": "100",
}
STORES = {"directory": stores.directory, "minio": stores.minio, "azurite": stores.azurite}
CLIENT = {"reconnect.backoff.max.ms": 200, "log_level": 0}


class Load:
    """Two transactional producers on `orders`, updates and tombstones on `state`, and a group that reads `orders`."""

    def __init__(self, context: Context):
        self.config = {"bootstrap.servers": context.bootstrap, **CLIENT}
        self.stops, self.failures = threading.Event(), []
        self.updates: dict[int, tuple[bytes, bytes | None]] = {}
        self.commits = 0
        work = [lambda: self.transact("a"), lambda: self.transact("b"), self.update, self.consume]
        self.threads = [threading.Thread(target=self.guarded, args=[it], daemon=True) for it in work]
        for thread in self.threads:
            thread.start()

    def guarded(self, work: Callable[[], None]) -> None:
        try:
            work()
        except Exception as error:
            self.failures.append(error)

    def stop(self) -> None:
        self.stops.set()
        for thread in self.threads:
            thread.join()
        assert not self.failures, self.failures

    def transact(self, id: str) -> None:
        producer, number = Producer(self.config | {"transactional.id": id}), 0
        producer.init_transactions(WAIT_SECONDS)
        while not self.stops.wait(0.02):
            number += 1
            commits = number % 3 > 0
            producer.begin_transaction()
            try:
                for partition in range(PARTITIONS):
                    producer.produce("orders", f"{'kept' if commits else 'aborted'} {id} {number}", partition=partition)
                producer.flush(WAIT_SECONDS)
                (producer.commit_transaction if commits else producer.abort_transaction)(WAIT_SECONDS)
            except KafkaException as error:
                if not error.args[0].txn_requires_abort():
                    raise
                producer.abort_transaction(WAIT_SECONDS)

    def update(self) -> None:
        def delivered(error: object, message: object) -> None:
            assert error is None, error
            # librdkafka has no offset for a batch that only the response to a later one has confirmed.
            assert message.offset() in (None, len(self.updates)), message.offset()
            self.updates[len(self.updates)] = (message.key(), message.value())

        producer, number = Producer(self.config | {"enable.idempotence": True}), 0
        while not self.stops.wait(0.01):
            # The keys move on, so that a deleted key is not written again.
            key, is_last = number // 10 + number % KEYS, number % KEYS < 4
            value = None if is_last else b"%d" % number
            producer.produce("state", value, b"%d" % key, on_delivery=delivered)
            producer.poll(0)
            number += 1
        assert producer.flush(WAIT_SECONDS) == 0

    def consume(self) -> None:
        consumer = Consumer(self.config | {"group.id": "billing", "auto.commit.interval.ms": 100})
        consumer.assign([TopicPartition("orders", partition, 0) for partition in range(PARTITIONS)])
        while not self.stops.is_set():
            self.commits += len(consumer.consume(100, 0.1))
        consumer.close()

    def goes_on(self) -> None:
        goals = (self.commits + 30, len(self.updates) + 50)
        has_reached = lambda: self.commits > goals[0] and len(self.updates) > goals[1]  # noqa: E731
        eventually("the load goes on", lambda: self.failures or has_reached(), WAIT_SECONDS)


def last_values(records: list[tuple[bytes, bytes | None]]) -> dict[bytes, bytes]:
    return {key: value for key, value in dict(records).items() if value is not None}


def committed(context: Context) -> dict[int, int]:
    client = confluent.admin(context)
    listed = client.list_consumer_group_offsets([ConsumerGroupTopicPartitions("billing")])["billing"]
    return {it.partition: it.offset for it in listed.result(WAIT_SECONDS).topic_partitions}


@test("backup.restores", RECORDS, [], 600, list(STORES), alone=True, registry=True, long=["minio", "azurite"])
def restores(context: Context, kind: str) -> None:
    page = GUIDE.read_text().partition("## Turning it on")[2]
    try_store, wait, verify, restore, drill, salvage, _ = re.findall(r"```sh\n(.*?)```", page, re.DOTALL)
    name, example = re.search(r'```toml\n(.*) = "(.*)"', page).groups()
    settings = {
        "log.cleaner.backoff.ms": 100,
        "offsets.topic.num.partitions": 3,
        "transaction.state.log.num.partitions": 3,
        "group.initial.rebalance.delay.ms": 0,
    }

    def follow(script: str, bootstrap: str = "") -> str:
        script = re.sub(r"(chronik1|new1):9092", bootstrap, script).replace(example, url)
        script = re.sub(r"^chronik ", f"{context.chronik} ", script, flags=re.MULTILINE)
        return context.run([*env, "bash", "-ec", script], seconds_max=WAIT_SECONDS).decode()

    with ExitStack() as ports:
        url, variables = STORES[kind](context, ports)
        env = ["env", *(f"{variable}={value}" for variable, value in variables.items())]
        assert follow(try_store).count(" ok") == 4
        backed_up = settings | {name: url, "chronik.remote.upload.interval.ms": 1000}
        old = Nodes(context, ports, 3, backed_up, *env)
        source, admin = old.context, confluent.admin(old.context)
        topics = [NewTopic("orders", PARTITIONS, 3), NewTopic("state", 1, 3, config=COMPACTED)]
        for created in admin.create_topics(topics).values():
            created.result(WAIT_SECONDS)
        load = Load(source)
        for topic in ["orders", "state"]:
            load.goes_on()
            leader = confluent.leader(source, topic, 0)
            old.kill(leader)
            load.goes_on()
            old.start(leader)
        load.goes_on()
        saved = [bounds(source, "orders", partition)[1] for partition in range(PARTITIONS)], len(load.updates)
        assert "the same store on all nodes" in follow(wait, source.bootstrap)
        assert "restored 1 topic" in follow(drill, source.bootstrap)
        load.goes_on()

        # The old nodes start once more without the store, only to say what they had.
        for id, command in old.commands.items():
            old.kill(id)
            command[command.index("--config") + 1] = write_properties(context, settings)
        old.start(*old.commands)
        load.stop()
        original = [read(source, "orders", partition) for partition in range(PARTITIONS)]
        positions = committed(source)
        for id, command in old.commands.items():
            old.kill(id)
            shutil.rmtree(command[-1])

        new = Nodes(context, ports, 3, backed_up, *env)
        assert "no object is missing or corrupt" in follow(verify)
        assert "restored" in follow(restore, new.context.bootstrap)
        assert "already restored" in follow(salvage, new.context.bootstrap)
        check(new.context, load, original, positions, saved)


def check(target: Context, load: Load, original: list, positions: dict[int, int], saved: tuple[list[int], int]) -> None:
    restored, starts = [read(target, "orders", partition) for partition in range(PARTITIONS)], committed(target)
    for partition, records in enumerate(restored):
        assert records == original[partition][: len(records)], partition
        assert all(offset >= saved[0][partition] for offset, _ in original[partition][len(records) :]), partition
        assert records and all(record.value.startswith(b"kept") for _, record in records)
        assert 0 < starts[partition] <= min(positions[partition], bounds(target, "orders", partition)[1])

    end = bounds(target, "state", 0)[1]
    expected = last_values([update for offset, update in sorted(load.updates.items()) if offset < end])
    found = last_values([(record.key, record.value) for _, record in read(target, "state", 0)])
    assert found == expected and end >= saved[1]

    producer = Producer({"bootstrap.servers": target.bootstrap, "transactional.id": "a"})
    producer.init_transactions(WAIT_SECONDS)
    producer.begin_transaction()
    producer.produce("orders", "new", partition=0)
    producer.commit_transaction(WAIT_SECONDS)
    consumer = Consumer({"bootstrap.servers": target.bootstrap, "group.id": "billing", "auto.offset.reset": "error"})
    consumer.assign([TopicPartition("orders", 0)])
    values, deadline = [], time.monotonic() + WAIT_SECONDS
    while b"new" not in values and time.monotonic() < deadline:
        values += [message.value() for message in consumer.consume(100, 0.1)]
    consumer.close()
    assert values == [record.value for offset, record in restored[0] if offset >= starts[0]] + [b"new"]
    assert json.loads(chronik(target, "remote", "status", "--wait", "60s", "--json"))["healthy"]


@test("backup.sweeps", RECORDS, [], 700, ["minio"], alone=True, registry=True, long=["minio"])
def sweeps(context: Context, _: str) -> None:
    """After `LEADER_KILLS` kills and a sweep, the store has what the newest manifests name, and nothing else."""
    with ExitStack() as ports:
        url, variables = stores.minio(context, ports)
        env = ["env", *(f"{variable}={value}" for variable, value in variables.items())]
        settings = {
            "log.cleaner.backoff.ms": 100,
            "offsets.topic.num.partitions": 3,
            "transaction.state.log.num.partitions": 3,
            "chronik.remote.url": url,
            "chronik.remote.upload.interval.ms": 500,
            "chronik.remote.restore.window.ms": 5000,
        }
        nodes = Nodes(context, ports, 3, settings, *env)
        source, admin = nodes.context, confluent.admin(nodes.context)
        topics = [NewTopic("orders", PARTITIONS, 3), NewTopic("state", 1, 3, config=COMPACTED)]
        for created in admin.create_topics(topics).values():
            created.result(WAIT_SECONDS)
        load = Load(source)
        for kill in range(KILLS):
            leader = confluent.leader(source, *(("state", 0) if kill % 4 == 3 else ("orders", kill % 4)))
            nodes.kill(leader)
            nodes.start(leader)
            load.goes_on()
        load.stop()
        chronik(source, "remote", "status", "--wait", "60s")
        bucket = stores.Bucket(context, variables)
        eventually("no orphan is left", lambda: not orphans(bucket), WAIT_SECONDS)
        for topic, partitions in [("orders", PARTITIONS), ("state", 1)]:
            restore = ["remote", "restore", topic, "--as", "copy-" + topic, "--no-groups", "-b", source.bootstrap]
            context.run([*env, context.chronik, *restore], seconds_max=WAIT_SECONDS)
            for partition in range(partitions):
                copy, original = (read(source, name, partition) for name in ["copy-" + topic, topic])
                if topic == "state":
                    copy, original = (last_values([(it.key, it.value) for _, it in one]) for one in [copy, original])
                assert original and copy == original, (topic, partition)


def orphans(bucket: stores.Bucket) -> list[str]:
    """The keys of partitions whose random suffix neither the newest manifest nor one of its pages has."""
    partitions, found = defaultdict(list), []
    for key in bucket.keys():
        if "/topics/" in key:
            partitions[key.rsplit("/", 2)[0]].append(key)
    assert len(partitions) == PARTITIONS + 1
    for keys in partitions.values():
        newest = max(key for key in keys if "/manifests/" in key)
        names = manifest = bucket.get(newest)
        for page in (key for key in keys if "/pages/" in key and bytes.fromhex(key[-16:]) in manifest):
            names += bucket.get(page)
        found += [key for key in keys if key != newest and bytes.fromhex(key[-16:]) not in names]
    return found
