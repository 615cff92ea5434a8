"""Measures three nodes at a distance, and beside other builds. It prints the figures of docs/performance.md.

Run it on a quiet machine, with the Python of the client tests. It makes a network namespace of its own.
    target/clients/venv/bin/python tests/measure/replication.py target/release/chronik [PART...] [--beside BINARY]
"""

import os
import tempfile
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from functools import cache
from pathlib import Path

from confluent_kafka import KafkaError, Message, Producer
from delay_line import DelayLine
from harness import TARGET, create, pick
from nodes import ADDRESS, LOADS, Cluster, Figures, librdkafka, main

RECORDS = pick(500_000, 5_000)
SEND_BUFFER = Path("/proc/sys/net/ipv4/tcp_wmem")
delay_line = cache(DelayLine)


@contextmanager
def cluster(binary: str, is_far: bool = False, size: int = 3) -> Iterator[Cluster]:
    delay_line().round_trip_ms.value = 0
    with tempfile.TemporaryDirectory(dir=TARGET) as folder, ExitStack() as running:
        yield Cluster(binary, folder, is_far, running, size)


def steady(binary: str, size: int = 3) -> Figures:
    with cluster(binary, size=size) as nodes:
        runs = {name: nodes.steady(*load) for name, load in LOADS.items()}
    return {f"{name}, {figure}": value for name in runs for figure, value in runs[name].items()}


def bulk(binary: str) -> Figures:
    with cluster(binary) as nodes:
        create(ADDRESS, "bulk", 16, 3)
        cpu, written = nodes.cpu(), librdkafka("produce", RECORDS, "--partitions", "16", "--idempotent", "true")
        cpu = nodes.cpu() - cpu
        librdkafka("consume", RECORDS)
    return {"MB/s": written["mb_per_s"], "CPU-s/GB": cpu / written["bytes"] * 1e9}


def latency(binary: str) -> Figures:
    p90 = []
    with cluster(binary, is_far=True) as nodes:
        for round_trip in [0, 20]:
            delay_line().round_trip_ms.value = round_trip
            p90.append(nodes.steady(12, "producers=20 rate=200 members=2 linger.ms=0")["p90 ms"])
    return {"p90 ms at 0 ms": p90[0], "p90 ms at 20 ms": p90[1], "round trips": (p90[1] - p90[0]) / 20}


def return_after_absence(nodes: Cluster) -> tuple[float, float]:
    """The MB/s at which node 3 catches up, and the p90 of writes to another topic meanwhile, in ms."""
    producer, latencies = Producer({"bootstrap.servers": ADDRESS, "linger.ms": 0, "log_level": 0}), list[float]()
    producer.list_topics("live")

    def delivered(error: KafkaError | None, record: Message) -> None:
        assert error is None, error
        latencies.append(record.latency() or 0)

    nodes.nodes[2], total, deadline = nodes.start(3), nodes.stored(1, "bulk"), time.monotonic() + 120
    while not nodes.stored(3, "bulk") and time.monotonic() < deadline:
        time.sleep(0.01)
    began = time.monotonic()
    while not latencies or nodes.stored(3, "bulk") < total:
        assert time.monotonic() < deadline, "node 3 does not catch up"
        producer.produce("live", b"x", on_delivery=delivered)
        # A record's latency ends when its report is polled.
        due = time.monotonic() + 0.05
        while (left := due - time.monotonic()) > 0.001:
            producer.poll(left)
    seconds = time.monotonic() - began
    assert producer.flush(60) == 0
    return total / 1e6 / seconds, 1000 * sorted(latencies)[len(latencies) * 9 // 10]


def catch_up(binary: str) -> Figures:
    figures = {}
    # Linux lets a send buffer grow to 4 MiB by default.
    for round_trip, mib in [(0, 4), (80, 4), (80, 32)]:
        SEND_BUFFER.write_text(f"4096 16384 {mib << 20}")
        with cluster(binary, is_far=True) as nodes:
            for topic in ["bulk", "live"]:
                create(ADDRESS, topic, 12, 3)
            nodes.nodes[2].terminate()
            nodes.nodes[2].wait()
            librdkafka("produce", 2 * RECORDS, "--partitions", "12", "--batch-bytes", "262144")
            os.sync()
            delay_line().round_trip_ms.value = round_trip
            name = f"{round_trip} ms, {mib} MiB"
            figures[f"{name}, MB/s"], figures[f"{name}, p90 ms of other writes"] = return_after_absence(nodes)
            figures[f"{name}, to 0 ms"] = figures[f"{name}, MB/s"] / figures["0 ms, 4 MiB, MB/s"]
            nodes.wait_healthy()
            librdkafka("consume", 2 * RECORDS)
    return figures


if __name__ == "__main__":
    parts = {"steady": steady, "bulk": bulk, "latency": latency, "catch-up": catch_up}
    main(parts | {"one-node": lambda binary: steady(binary, size=1)}, "--map-root-user")
