"""Measures what work on many partitions costs a quiet producer, and prints the figures of docs/performance.md.

Run it on a quiet machine, with the Python of the client tests. It makes a network namespace of its own.
    target/clients/venv/bin/python tests/measure/grown.py target/release/chronik [PART...] [--beside BINARY]
"""

import tempfile
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

from confluent_kafka import Consumer, Producer
from confluent_kafka.admin import AdminClient, NewTopic
from harness import TARGET, anonymous_mib, create, pick, run, timed
from nodes import ADDRESS, Cluster, Figures, QuietProducer, librdkafka, main, use_loopback

TOPIC_PARTITIONS = pick(1_000, 10)


@contextmanager
def cluster(binary: str, size: int = 3) -> Iterator[Cluster]:
    use_loopback()
    with tempfile.TemporaryDirectory(dir=TARGET) as folder, ExitStack() as running:
        yield Cluster(binary, folder, False, running, size)


def admin() -> AdminClient:
    return AdminClient({"bootstrap.servers": ADDRESS, "log_level": 0})


def grow(nodes: Cluster, topic_count: int, has_records: bool) -> list[str]:
    """Creates topics with three replicas. A partition gets its directory with its first record."""
    topics = [f"wide-{number}" for number in range(topic_count)]
    for topic in topics:
        create(ADDRESS, topic, TOPIC_PARTITIONS, 3)
    for topic in topics if has_records else []:
        producer = Producer({"bootstrap.servers": ADDRESS, "log_level": 0})
        for partition in range(TOPIC_PARTITIONS):
            producer.produce(topic, b"x", partition=partition)
        assert producer.flush(120) == 0
    create(ADDRESS, "live", 6, 3)
    nodes.wait_healthy()
    time.sleep(pick(2, 0))
    return topics


def deletion(binary: str, topic_count: int) -> Figures:
    with cluster(binary) as nodes:
        topics, client = grow(nodes, topic_count, has_records=True), admin()
        run(binary, ADDRESS, "config set --cluster chronik.trash.ms=0 --yes")
        with QuietProducer("live") as quiet:
            began = time.monotonic()
            for deleted in client.delete_topics(topics, operation_timeout=60).values():
                deleted.result()
            while any(Path(nodes.folder).glob("*/wide-*")):
                assert time.monotonic() < began + 300, "the directories are not removed"
                time.sleep(1)
            seconds = time.monotonic() - began
    return {"pause ms": quiet.millis(100), "seconds until the files are gone": seconds}


def maintenance(binary: str) -> Figures:
    figures = {}
    with cluster(binary) as nodes:
        grow(nodes, 30, has_records=False)
        with QuietProducer("live") as quiet:
            for id in nodes.ids:
                figures[f"seconds for node {id}"], _ = timed(binary, ADDRESS, f"cluster maintenance {id} on")
                run(binary, ADDRESS, f"cluster maintenance {id} off")
                time.sleep(pick(2, 0))
        figures["MiB"] = max(anonymous_mib(node.pid) for node in nodes.nodes)
    return figures | {"pause ms": quiet.millis(100)}


def add_node(nodes: Cluster) -> None:
    nodes.nodes.append(nodes.start(len(nodes.nodes) + 1))
    while len(admin().list_topics("live", 60).brokers) < len(nodes.nodes):
        time.sleep(0.1)


def rebalance(binary: str) -> Figures:
    with cluster(binary) as nodes:
        grow(nodes, 27, has_records=False)
        add_node(nodes)
        with QuietProducer("live") as quiet:
            seconds, _ = timed(binary, ADDRESS, "cluster rebalance --wait")
    return {"seconds": seconds, "p99 ms": quiet.millis(99), "pause ms": quiet.millis(100)}


def moves(binary: str) -> Figures:
    """A fourth node gets three quarters of the partitions of a topic, at 20 MB/s."""
    with cluster(binary) as nodes:
        create(ADDRESS, "bulk", TOPIC_PARTITIONS, 3)
        librdkafka("produce", records := pick(300_000, 1_000), "--partitions", str(TOPIC_PARTITIONS))
        rate = "chronik.moves.bytes.per.second=20000000"
        run(binary, ADDRESS, f"config set --cluster {rate}")
        create(ADDRESS, "live", TOPIC_PARTITIONS, 3)
        add_node(nodes)
        with QuietProducer("live") as quiet:
            time.sleep(pick(8, 1))
            before = quiet.millis(99)
            quiet.latencies.clear()
            seconds, _ = timed(binary, ADDRESS, "cluster rebalance --wait")
        librdkafka("consume", records)
    return {"seconds": seconds, "p99 ms before": before, "p99 ms": quiet.millis(99), "pause ms": quiet.millis(100)}


def at_rest(binary: str) -> Figures:
    """What periodic tasks cost for each partition."""
    figures = {}
    for topic_count in [1, 10]:
        with cluster(binary) as nodes:
            grow(nodes, topic_count, has_records=True)
            with nodes.count_cores() as cores:
                time.sleep(pick(30, 1))
            figures[f"millicores for {topic_count * TOPIC_PARTITIONS} partitions"] = 1000 * cores["cores"]
    return figures


def classic_group(binary: str) -> Figures:
    """Until 24 members, which subscribe to 1,000 topics, all have partitions."""
    with cluster(binary):
        topics = [f"company.department.service.events.version-1.{number:04}" for number in range(TOPIC_PARTITIONS)]
        client = admin()
        for created in client.create_topics([NewTopic(topic, 1, 3) for topic in topics]).values():
            created.result()
        settings = {"bootstrap.servers": ADDRESS, "group.id": "large", "log_level": 0}
        settings |= {"partition.assignment.strategy": "roundrobin"}
        members, began = [Consumer(settings) for _ in range(pick(24, 2))], time.monotonic()
        for member in members:
            member.subscribe(topics)
        while not all([member.poll(0.01) is None and member.assignment() for member in members]):
            assert time.monotonic() < began + 60, "the group does not settle"
        seconds = time.monotonic() - began
        for member in members:
            member.close()
    return {"seconds": seconds}


if __name__ == "__main__":
    parts = {"delete-10": lambda binary: deletion(binary, 10), "delete-30": lambda binary: deletion(binary, 30)}
    parts |= {"maintenance": maintenance, "rebalance": rebalance, "moves": moves, "at-rest": at_rest}
    main(parts | {"classic-group": classic_group}, "--map-root-user")
