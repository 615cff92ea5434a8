"""Measures nodes on volumes that take 1 ms for a write, and prints the figures of docs/performance.md.

Run it as root on a quiet machine, with the Python of the client tests. It needs what `capped-volume` names.
    target/clients/venv/bin/python tests/measure/volume.py target/release/chronik [PART...] [--beside BINARY]
"""

import atexit
import os
import shutil
import subprocess
import tempfile
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from functools import cache
from pathlib import Path

from confluent_kafka.admin import AdminClient, NewTopic
from delay_line import NEAR
from harness import HERE, TARGET, create, pick, run
from nodes import ADDRESS, LOADS, SECONDS, Cluster, Figures, QuietProducer, librdkafka, main, use_loopback

BUSY_LOADS = {f"{rate} a second": (12, f"producers=20 rate={rate} members=2 linger.ms=0") for rate in [500, 1000]}
BACKLOG_RECORDS, BULK_RECORDS = pick(400_000, 5_000), pick(500_000, 5_000)


@cache
def volume(id: int, mib_per_second: int) -> Path:
    """Mounts a volume until the script ends."""
    path = Path(tempfile.mkdtemp(dir=TARGET))
    environment = os.environ | {"LATENCY_US": "1000", "DIRTY_MIB": "3000"}
    command = [HERE / "capped-volume", "up", path, str(mib_per_second), "3000", "10"]
    subprocess.run(command, check=True, env=environment, stdout=subprocess.DEVNULL)
    atexit.register(subprocess.run, [HERE / "capped-volume", "down", path])
    return path


@contextmanager
def cluster(binary: str, mib_per_second: tuple[int, ...] = (125, 125, 125)) -> Iterator[Cluster]:
    """Starts one node for each rate, on a volume with that cap."""
    use_loopback()
    with tempfile.TemporaryDirectory(dir=TARGET) as folder, ExitStack() as running:
        for id, rate in enumerate(mib_per_second, 1):
            (data := volume(id, rate) / "data").mkdir()
            running.callback(shutil.rmtree, data)
            Path(folder, f"{NEAR}:900{id}").symlink_to(data)
        yield Cluster(binary, folder, False, running, len(mib_per_second))


def settle(nodes: Cluster) -> None:
    """Makes the nodes prepare their journal files, which happens once and would disturb a short run."""
    create(ADDRESS, "first", 1, 3)
    with QuietProducer("first"):
        time.sleep(pick(2, 0))
    os.sync()
    deadline = time.monotonic() + 30
    while sum(file.stat().st_size >= 128 << 20 for file in Path(nodes.folder).glob("*/journal/*")) < pick(3, 0):
        assert time.monotonic() < deadline, "the nodes prepare no journal files"
        time.sleep(0.1)
    time.sleep(pick(3, 0))


def steady(binary: str, loads: dict[str, tuple[int, str]]) -> Figures:
    with cluster(binary) as nodes:
        settle(nodes)
        runs = {name: nodes.steady(*load) for name, load in loads.items()}
    return {f"{name}, {figure}": value for name in runs for figure, value in runs[name].items()}


def acks(binary: str) -> Figures:
    """The time until a quiet producer's record is acknowledged."""
    medians = {}
    with cluster(binary) as nodes:
        settle(nodes)
        for level in ["1", "all"]:
            create(ADDRESS, topic := f"acks-{level}", 12, 3)
            with QuietProducer(topic, level) as quiet:
                time.sleep(SECONDS / 2)
            medians[f"acks={level}, p50 ms"] = quiet.millis(50)
    return medians | {"acks=1 against all": medians["acks=1, p50 ms"] / medians["acks=all, p50 ms"]}


def idle(binary: str) -> Figures:
    with cluster(binary) as nodes:
        create(ADDRESS, "live", 12, 3)
        with QuietProducer("live"):
            pass
        time.sleep(pick(2, 0))
        with nodes.count_cores() as figures:
            time.sleep(SECONDS)
        create(ADDRESS, "failover", 12, 3)
        with QuietProducer("failover") as quiet:
            controller = run(binary, ADDRESS, "cluster status")["metadata"]["controller"]
            nodes.nodes[controller - 1].kill()
            time.sleep(2)
            nodes.nodes[controller - 1] = nodes.start(controller)
    return {f"milli{name}": 1000 * cores for name, cores in figures.items()} | {"failover ms": quiet.millis(100)}


def bulk(binary: str) -> Figures:
    figures = {}
    for name, flags in [("64 KiB", []), ("4 KiB", ["--batch-bytes", "4096"])]:
        records = BULK_RECORDS // (10 if flags else 1)
        with cluster(binary, (125,)) as nodes:
            create(ADDRESS, "bulk", 16, 1)
            cpu = nodes.cpu()
            written = librdkafka("produce", records, "--partitions", "16", "--idempotent", "true", *flags)
            figures[f"{name}, MB/s"] = written["mb_per_s"]
            figures[f"{name}, CPU-s/GB"] = (nodes.cpu() - cpu) / written["bytes"] * 1e9
            librdkafka("consume", records)
    return figures


def catch_up(binary: str) -> Figures:
    """Node 3 catches up on a slow volume. One topic has a replica there, and one has none."""
    with cluster(binary, (125, 125, 40)) as nodes:
        admin = AdminClient({"bootstrap.servers": ADDRESS, "log_level": 0})
        layouts = {"bulk": [[1, 2, 3], [2, 1, 3]] * 6, "with": [[1, 2, 3], [2, 1, 3]], "without": [[1, 2], [2, 1]]}
        topics = [NewTopic(name, len(layout), replica_assignment=layout) for name, layout in layouts.items()]
        for created in admin.create_topics(topics).values():
            created.result()
        settle(nodes)
        nodes.nodes[2].terminate()
        nodes.nodes[2].wait()
        librdkafka("produce", BACKLOG_RECORDS, "--partitions", "12", "--batch-bytes", "262144")
        os.sync()
        total, deadline = nodes.stored(1, "bulk"), time.monotonic() + 120
        with QuietProducer("with") as there, QuietProducer("without") as elsewhere:
            nodes.nodes[2], began = nodes.start(3), time.monotonic()
            while nodes.stored(3, "bulk") < total:
                assert time.monotonic() < deadline, "node 3 does not catch up"
                time.sleep(0.1)
            seconds = time.monotonic() - began
        nodes.wait_healthy()
        librdkafka("consume", BACKLOG_RECORDS)
    figures = {"MB/s": total / 1e6 / seconds, "p90 ms": there.millis(90), "p99 ms": there.millis(99)}
    return figures | {"p90 ms without a replica there": elsewhere.millis(90)}


if __name__ == "__main__":
    parts = {"steady": lambda binary: steady(binary, LOADS), "busy": lambda binary: steady(binary, BUSY_LOADS)}
    main(parts | {"acks": acks, "idle": idle, "bulk": bulk, "catch-up": catch_up})
