"""Measures three nodes at a distance, and beside other builds. It prints the figures of docs/performance.md.

Run it on a quiet machine, with the Python of the client tests. It makes a network namespace of its own.
    target/clients/venv/bin/python tests/measure/replication.py target/release/chronik [PART...] [--beside BINARY]
"""

import argparse
import json
import os
import subprocess
import sys
import tempfile
import time
import uuid
from collections import defaultdict
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from functools import cache, partial
from pathlib import Path

from backup import cpu_seconds, run, spread
from confluent_kafka import KafkaError, Message, Producer
from delay_line import FAR, NEAR, DelayLine
from groups import HERE, TARGET, chronik, create
from scale import pick

ADDRESS, SECONDS, RECORDS = f"{NEAR}:9001", pick(6, 1), pick(500_000, 5_000)
SEND_BUFFER = Path("/proc/sys/net/ipv4/tcp_wmem")
# Partitions, and the words for Steady.java.
LOADS = {
    "services": (100, "producers=20 rate=300 members=4"),
    "stream": (48, "producers=2 rate=2000 members=2"),
    "no-linger": (12, "producers=4 rate=100 members=2 linger.ms=0"),
}
Figures = dict[str, float]
delay_line = cache(DelayLine)


class Cluster:
    def __init__(self, binary: str, folder: str, is_far: bool, running: ExitStack, size: int):
        self.binary, self.folder, self.running, self.ids = binary, folder, running, range(1, size + 1)
        self.advertise = FAR if is_far else NEAR
        self.nodes = [self.start(id) for id in self.ids]
        self.wait_healthy()

    def start(self, id: int) -> subprocess.Popen[bytes]:
        voters = ",".join(f"{voter}@{self.advertise}:910{voter}" for voter in self.ids)
        flags = f"--node-id {id} --voters {voters} --internal-listen {NEAR}:910{id} "
        flags += f"--internal-advertise {self.advertise}:910{id} --set group.initial.rebalance.delay.ms=300"
        flags += " --set chronik.quorum.round.trip.max.ms=150" if self.advertise == FAR else ""
        return self.running.enter_context(chronik(self.binary, self.folder, f"{NEAR}:900{id}", *flags.split()))

    def wait_healthy(self) -> None:
        run(self.binary, ADDRESS, "cluster status --wait-healthy 60s")

    def cpu(self) -> float:
        return sum(cpu_seconds(node.pid) for node in self.nodes)

    def stored(self, id: int, topic: str) -> int:
        return sum(file.stat().st_size for file in Path(self.folder).glob(f"*:900{id}/{topic}-*/*.log"))

    def steady(self, partitions: int, load: str) -> Figures:
        create(ADDRESS, topic := uuid.uuid4().hex, partitions, len(self.ids))
        java = clients()
        assert java.stdin and java.stdout
        words = f"bootstrap.servers={ADDRESS} topic={topic} seconds={SECONDS} bytes=1000 keyed=1 groups=1"
        print(words, load, file=java.stdin, flush=True)
        assert java.stdout.readline() == "begin\n"
        began, cpu = time.monotonic(), self.cpu()
        assert java.stdout.readline() == "end\n"
        cores = (self.cpu() - cpu) / (time.monotonic() - began)
        latency = dict(json.loads(java.stdout.readline())["latency_ms"])
        return {"cores": cores, "p50 ms": latency[50], "p90 ms": latency[90]}


@contextmanager
def cluster(binary: str, is_far: bool = False, size: int = 3) -> Iterator[Cluster]:
    delay_line().round_trip_ms.value = 0
    with tempfile.TemporaryDirectory(dir=TARGET) as folder, ExitStack() as running:
        yield Cluster(binary, folder, is_far, running, size)


@cache
def clients() -> subprocess.Popen[str]:
    """One JVM for all runs, which ends with its input. With only its quick compiler it is soon warm."""
    command = ["java", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-cp", f"{TARGET}/clients/java-4.4/libs/*"]
    command += ["-Dorg.slf4j.simpleLogger.defaultLogLevel=error", str(HERE / "Steady.java")]
    return subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)


def librdkafka(verb: str, records: int, *flags: str) -> dict:
    command = [f"{TARGET}/clients/rdkafka/release/rdkafka-clients", verb, "--bootstrap", ADDRESS, "--topic", "bulk"]
    return json.loads(subprocess.check_output([*command, "--records", str(records), *flags]))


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


def compare(name: str, measure: Callable[[str], Figures], binaries: list[str], rounds: int) -> None:
    runs: dict[str, dict[str, list[float]]] = defaultdict(lambda: defaultdict(list))
    for round in range(rounds):
        for binary in binaries[:: -1 if round % 2 else 1]:
            for figure, value in measure(binary).items():
                runs[figure][binary].append(value)
    for figure, values in runs.items():
        line = f"{name}, {figure}: {spread(values[binaries[0]])}"
        for other in binaries[1:]:
            ratios = [ours / theirs for ours, theirs in zip(values[binaries[0]], values[other], strict=True)]
            line += f"; {Path(other).name} {spread(values[other])}, ratio {spread(ratios)}"
        print(line, flush=True)


def main() -> None:
    parts: dict[str, Callable[[str], Figures]] = {"steady": steady, "one-node": partial(steady, size=1)}
    parts |= {"bulk": bulk, "latency": latency, "catch-up": catch_up}
    parser = argparse.ArgumentParser()
    parser.add_argument("binary")
    parser.add_argument("parts", nargs="*", help=", ".join(parts))
    parser.add_argument("--beside", action="append", default=[], metavar="BINARY")
    parser.add_argument("--rounds", type=int, default=pick(5, 1))
    parser.add_argument("--own-network", action="store_true", help=argparse.SUPPRESS)
    args = parser.parse_args()
    if not args.own_network:
        os.execvp("unshare", ["unshare", "--net", "--map-root-user", sys.executable, *sys.argv, "--own-network"])
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    os.environ["CHRONIK_CLUSTER_SECRET"] = uuid.uuid4().hex
    for name in args.parts or parts:
        compare(name, parts[name], [args.binary, *args.beside], args.rounds)


if __name__ == "__main__":
    main()
