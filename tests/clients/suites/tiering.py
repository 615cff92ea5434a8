"""Tiered storage: its settings and ListOffsets beside Kafka's, and three nodes that hold more than their disks."""

import json
import os
import shutil
import subprocess
import threading
import time
from contextlib import ExitStack
from pathlib import Path

from confluent_kafka import KafkaError, KafkaException, Producer, ShareConsumer, TopicPartition
from confluent_kafka.admin import AlterConfigOpType, ConfigEntry, ConfigResource, NewTopic
from far_store import HANG
from harness import RECORDS, Context, eventually, test
from records import Record

from suites import confluent, stores
from suites.migration import WAIT_SECONDS, Nodes, read, trim
from suites.mirror_maker import start_kafka
from suites.registry import chronik

PARTITIONS, VALUE_BYTES, PER_TRANSACTION = 3, 20_000, 30
DISK_BYTES = 96 << 20
TIERED = {"remote.storage.enable": "true", "segment.bytes": str(1 << 20), "local.retention.bytes": str(1 << 20)}
CLIENT = {"reconnect.backoff.max.ms": 200, "log_level": 0}

# Each with a part of its refusal.
REFUSED = [
    ({"cleanup.policy": "compact"}, "only supports topics with cleanup.policy=delete or cleanup.policy being an empty"),
    ({"retention.bytes": "0"}, "local.retention.bytes: Value must not be more than retention.bytes property value: 0"),
    ({"local.retention.ms": "-1"}, "Value must not be -1 as retention.ms value is set as 604800000."),
    ({"remote.log.copy.disable": "true"}, "`local.retention.bytes` and `retention.bytes` must be set to the identical"),
    ({"remote.storage.enable": "false"}, "It is invalid to disable remote storage without deleting remote data."),
]


def tiering_kafka(context: Context) -> Context:
    """Kafka with the storage plugin of its own tests."""
    jar, plugin = stores.TOOLS / "kafka-storage-4.4.0-test-fixtures.jar", "remote.log.storage.manager.class"
    artifact = "-Dartifact=org.apache.kafka:kafka-storage:4.4.0:jar:test-fixtures"
    fetch = ["mvn", "-q", "dependency:copy", artifact, f"-DoutputDirectory={stores.TOOLS}"]
    folder, metadata = context.path("remote"), "rlmm.config.remote.log.metadata.topic"
    os.mkdir(folder)
    settings = {
        "remote.log.storage.system.enable": "true",
        f"{plugin}.path": stores.installed(jar, fetch),
        f"{plugin}.name": "org.apache.kafka.server.log.remote.storage.LocalTieredStorage",
        "rsm.config.dir": folder,
        "remote.log.metadata.manager.listener.name": "PLAINTEXT",
        "log.initial.task.delay.ms": 0,
        "remote.log.manager.task.interval.ms": 500,
        "log.retention.check.interval.ms": 500,
    }
    ones = {f"{metadata}.{name}": 1 for name in ["replication.factor", "min.isr", "num.partitions"]}
    return start_kafka(context, settings | ones)


def alter(context: Context, topic: str, changes: dict[str, str]) -> str:
    """The refusal, if there is one."""
    entries = [ConfigEntry(name, it, incremental_operation=AlterConfigOpType.SET) for name, it in changes.items()]
    resource, client = ConfigResource("topic", topic, incremental_configs=entries), confluent.admin(context)
    error = client.incremental_alter_configs([resource])[resource].exception(WAIT_SECONDS)
    assert error is None or error.args[0].code() == KafkaError.INVALID_CONFIG, error
    return error.args[0].str() if error else ""


def listed(context: Context, topic: str, when: object) -> int | None:
    words = ["--bootstrap-server", context.bootstrap, "--topic", topic, "--time", str(when)]
    line = context.java("GetOffsetShell", *words).decode().strip()
    return int(line.rpartition(":")[2]) if line else None


@test("tiering.contract", RECORDS, ["java"], 400, ["chronik", "kafka"], alone=True, registry=True, long=True)
def contract(context: Context, kind: str) -> None:
    with ExitStack() as ports:
        url = stores.directory(context, ports)[0]
        settings = {"chronik.remote.url": url, "chronik.remote.upload.interval.ms": 500}
        broker = tiering_kafka(context) if kind == "kafka" else Nodes(context, ports, 1, settings).context
        topic = confluent.create_topic(broker, "tiered", 1, TIERED | {"local.retention.bytes": "1"})
        for changes, reason in REFUSED:
            refusal = alter(broker, topic, changes)
            assert reason in refusal, (changes, refusal)
        assert [listed(broker, topic, it) for it in [-2, -4, -5]] == [0, 0, None]

        # Two records do not fit into one segment.
        began = int(time.time() * 1000) - 60_000
        records = [Record(None, bytes([number]) * 600_000, [], began + 10 * number) for number in range(4)]
        for record in records:
            confluent.produce(broker, topic, [record])
        eventually("all but the last are evicted", lambda: listed(broker, topic, -4) == 3, 2 * WAIT_SECONDS)
        assert [record for _, record in read(broker, topic, 0)] == records
        times = [-1, -2, -3, began + 1, began + 30, began + 31]
        assert [listed(broker, topic, it) for it in times] == [4, 0, 3, 1, 3, None]
        # Kafka uploads only closed segments.
        assert [listed(broker, topic, it) for it in [-5, -6]] == ([2, 3] if kind == "kafka" else [3, None])

        trim(broker, topic, 0, 1)
        assert [listed(broker, topic, it) for it in [-2, -4]] == [1, 3]
        assert not alter(broker, topic, {"remote.storage.enable": "false", "remote.log.delete.on.disable": "true"})
        eventually("the evicted records are deleted", lambda: listed(broker, topic, -2) == 3, WAIT_SECONDS)


class Load(threading.Thread):
    """Transactions on `orders` at a steady rate, of which every fourth is aborted."""

    def __init__(self, context: Context, bytes_per_second: int):
        super().__init__(daemon=True)
        self.config = {"bootstrap.servers": context.bootstrap, "transactional.id": "load", **CLIENT}
        self.rate, self.bytes, self.stops = bytes_per_second, 0, threading.Event()
        self.committed: list[list[int]] = [[] for _ in range(PARTITIONS)]
        self.failure: Exception | None = None
        self.start()

    def run(self) -> None:
        try:
            producer, number = Producer(self.config), 0
            producer.init_transactions(WAIT_SECONDS)
            while not self.stops.wait(VALUE_BYTES * PER_TRANSACTION / self.rate):
                self.transact(producer, range(number, number + PER_TRANSACTION), number // PER_TRANSACTION % 4 > 0)
                number += PER_TRANSACTION
        except Exception as error:
            self.failure = error

    def transact(self, producer: Producer, numbers: range, commits: bool) -> None:
        producer.begin_transaction()
        try:
            for number in numbers:
                producer.produce("orders", (b"%d" % number).ljust(VALUE_BYTES), partition=number % PARTITIONS)
            producer.flush(WAIT_SECONDS)
            (producer.commit_transaction if commits else producer.abort_transaction)(WAIT_SECONDS)
        except KafkaException as error:
            if not error.args[0].txn_requires_abort():
                raise
            producer.abort_transaction(WAIT_SECONDS)
            return
        self.bytes += VALUE_BYTES * len(numbers)
        for number in numbers if commits else []:
            self.committed[number % PARTITIONS].append(number)

    def until(self, total: int) -> None:
        eventually("the load goes on", lambda: self.failure or self.bytes >= total, 600)
        assert not self.failure, self.failure


def partitions(context: Context) -> list[dict]:
    return json.loads(chronik(context, "topic", "describe", "orders", "--json"))[0]["partitions"]


def until_evicted(context: Context, offset: int) -> None:
    def is_so() -> bool:
        return all((it["local_start_offset"] or 0) > offset and len(it["isr"]) == 2 for it in partitions(context))

    eventually("the partitions are in sync, and have evicted", is_so, WAIT_SECONDS)


def read_committed(context: Context) -> list[list[int]]:
    """An offset that is out of range is an error."""
    reader = confluent.consumer(context, **CLIENT)
    reader.assign([TopicPartition("orders", partition, 0) for partition in range(PARTITIONS)])
    numbers: list[list[int]] = [[] for _ in range(PARTITIONS)]
    ended, deadline = set(), time.monotonic() + 300
    while len(ended) < PARTITIONS:
        assert time.monotonic() < deadline, [len(it) for it in numbers]
        for message in reader.consume(100, 0.1):
            if not message.error():
                numbers[message.partition()].append(int(message.value()))
            elif message.error().code() == KafkaError._PARTITION_EOF:
                ended.add(message.partition())
            else:
                raise KafkaException(message.error())
    reader.close()
    return numbers


def read_shared(context: Context, count: int) -> list[int]:
    settings = {"share.auto.offset.reset": "earliest", "share.isolation.level": "read_committed"}
    confluent.configure_group(context, "workers", settings | {"share.heartbeat.interval.ms": 500})
    reader = ShareConsumer({"bootstrap.servers": context.bootstrap, "group.id": "workers", "log_level": 0})
    reader.subscribe(["orders"])
    numbers: set[int] = set()

    def has_all() -> bool:
        while messages := list(reader.poll(0.5)):
            numbers.update(int(message.value()) for message in messages)
        return len(numbers) >= count

    eventually("the share consumer gets every record", has_all, 300)
    reader.close()
    return sorted(numbers)


class SmallNodes(Nodes):
    """Each has a tmpfs of `DISK_BYTES`, which needs root."""

    def __init__(self, context: Context, cleanup: ExitStack, *others: object):
        self.cleanup, self.mounted = cleanup, set[str]()
        super().__init__(context, cleanup, *others)

    def start(self, *ids: int) -> None:
        for path in {self.commands[id][-1] for id in ids} - self.mounted:
            os.mkdir(path)
            subprocess.run(["mount", "-t", "tmpfs", "-o", f"size={DISK_BYTES}", "tmpfs", path], check=True)
            self.cleanup.callback(subprocess.run, ["umount", "--lazy", path])
            self.mounted.add(path)
        super().start(*ids)


@test("tiering.outgrows", RECORDS, [], 1500, ["memory", "minio"], alone=True, registry=True, long=["minio"])
def outgrows(context: Context, kind: str) -> None:
    """With MinIO the topic grows to ten times all three disks, every disk is replaced, and the store stops."""
    is_long = kind == "minio"
    total = 30 * DISK_BYTES if is_long else 16 << 20
    with ExitStack() as cleanup:
        store, (url, variables) = stores.far_store(context, cleanup, kind)
        settings = {
            "offsets.topic.num.partitions": 1,
            "transaction.state.log.num.partitions": 1,
            "group.share.min.heartbeat.interval.ms": 500,
            "chronik.remote.url": url,
            "chronik.remote.upload.interval.ms": 10_000 if is_long else 1_000,
        }
        env = ["env", *(f"{variable}={value}" for variable, value in variables.items())]
        nodes = (SmallNodes if is_long else Nodes)(context, cleanup, 3, settings, *env)
        cluster, admin = nodes.context, confluent.admin(nodes.context)
        topic = NewTopic("orders", PARTITIONS, 2, config=TIERED | {"min.insync.replicas": "1"})
        admin.create_topics([topic])["orders"].result(WAIT_SECONDS)
        load = Load(cluster, 8_000_000)
        load.until(total // 2)
        until_evicted(cluster, 0)

        before = partitions(cluster)[0]
        other = ({1, 2, 3} - set(before["replicas"])).pop()
        replicas = f"{other},{before['replicas'][1]}"
        chronik(cluster, "cluster", "reassign", "orders", "--partition", "0", "--replicas", replicas)
        left = before["replicas"][0]
        eventually("it has moved", lambda: left not in partitions(cluster)[0]["replicas"], WAIT_SECONDS)
        segments = sorted(Path(nodes.commands[other][-1], "orders-0").glob("*.log"))
        assert int(segments[0].stem) >= before["local_start_offset"] > 0

        for id in [1, 2, 3] if is_long else [other]:
            until_evicted(cluster, 0)
            eventually("the node can stop", lambda id=id: can_restart(cluster, id), WAIT_SECONDS)
            nodes.kill(id)
            for entry in Path(nodes.commands[id][-1]).iterdir():
                shutil.rmtree(entry) if entry.is_dir() else entry.unlink()
            nodes.start(id)
        load.until(total)
        load.stops.set()
        load.join()
        assert not load.failure, load.failure
        until_evicted(cluster, before["local_start_offset"])

        if is_long:
            until = time.monotonic() + 30
            store.fault = lambda request: HANG if request.time < until else None
        assert read_committed(cluster) == load.committed
        expected = sorted(number for numbers in load.committed for number in numbers)
        assert read_shared(cluster, len(expected)) == expected
        stored = lambda: sum(it["remote_bytes"] or 0 for it in partitions(cluster))  # noqa: E731
        eventually("the leaders report what is stored", lambda: stored() >= total * 0.9, WAIT_SECONDS)
        assert [it["start_offset"] for it in partitions(cluster)] == [0] * PARTITIONS


def can_restart(context: Context, id: int) -> bool:
    command = [context.chronik, "cluster", "can-restart", str(id), "--bootstrap", context.bootstrap]
    return subprocess.run(command, capture_output=True).returncode == 0
