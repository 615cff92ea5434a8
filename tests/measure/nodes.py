"""A cluster in a network namespace of its own, its clients, and the comparison of several builds on it."""

import argparse
import json
import os
import subprocess
import sys
import threading
import time
import uuid
from collections import defaultdict
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from functools import cache
from pathlib import Path

from confluent_kafka import OFFSET_BEGINNING, Consumer, KafkaError, Message, Producer, TopicPartition
from delay_line import FAR, NEAR
from harness import HERE, TARGET, chronik, cpu_seconds, create, pick, spread, wait_healthy

ADDRESS, SECONDS = f"{NEAR}:9001", pick(6, 1)
# Partitions, and the words for Steady.java.
LOADS = {
    "services": (100, "producers=20 rate=300 members=4"),
    "stream": (48, "producers=2 rate=2000 members=2"),
    "no-linger": (12, "producers=4 rate=100 members=2 linger.ms=0"),
}
Figures = dict[str, float]


def kernel_worker_seconds() -> dict[str, float]:
    """The CPU time of each of the kernel's worker threads, which complete asynchronous I/O."""
    seconds = {}
    for pid in Path("/proc/2/task/2/children").read_text().split() if Path("/proc/2").exists() else []:
        with suppress(OSError):
            seconds[pid] = int(Path(f"/proc/{pid}/schedstat").read_text().split()[0]) / 1e9
    return seconds


class Cluster:
    def __init__(self, binary: str, folder: str, is_far: bool, running: ExitStack, size: int):
        self.binary, self.folder, self.running, self.ids = binary, folder, running, range(1, size + 1)
        self.advertise = FAR if is_far else NEAR
        self.voters = self.ids[:3]
        self.nodes = [self.start(id) for id in self.ids]
        self.wait_healthy()

    def start(self, id: int) -> subprocess.Popen[bytes]:
        voters = ",".join(f"{voter}@{self.advertise}:910{voter}" for voter in self.voters)
        quorum = f"--voters {voters}" if id in self.voters else f"--join {self.advertise}:9101"
        flags = f"--node-id {id} {quorum} --internal-listen {NEAR}:910{id} "
        flags += f"--internal-advertise {self.advertise}:910{id} --set group.initial.rebalance.delay.ms=300"
        flags += " --set chronik.quorum.round.trip.max.ms=150" if self.advertise == FAR else ""
        return self.running.enter_context(chronik(self.binary, self.folder, f"{NEAR}:900{id}", *flags.split()))

    def wait_healthy(self) -> None:
        wait_healthy(self.binary, ADDRESS)

    def cpu(self) -> float:
        return sum(cpu_seconds(node.pid) for node in self.nodes)

    @contextmanager
    def count_cores(self) -> Iterator[Figures]:
        """The figures are filled in when the block ends."""
        figures: Figures = {}
        began, cpu, workers = time.monotonic(), self.cpu(), kernel_worker_seconds()
        yield figures
        seconds, cpu = time.monotonic() - began, self.cpu() - cpu
        in_workers = sum(spent - workers.get(pid, 0) for pid, spent in kernel_worker_seconds().items())
        figures |= {"cores": cpu / seconds, "cores with kernel workers": (cpu + in_workers) / seconds}

    def stored(self, id: int, topic: str) -> int:
        return sum(file.stat().st_size for file in Path(self.folder).glob(f"*:900{id}/{topic}-*/*.log"))

    def steady(self, partitions: int, load: str) -> Figures:
        create(ADDRESS, topic := uuid.uuid4().hex, partitions, len(self.voters))
        java = clients()
        assert java.stdin and java.stdout
        words = f"bootstrap.servers={ADDRESS} topic={topic} seconds={SECONDS} bytes=1000 keyed=1 groups=1"
        print(words, load, file=java.stdin, flush=True)
        assert java.stdout.readline() == "begin\n"
        with self.count_cores() as figures:
            assert java.stdout.readline() == "end\n"
        latency = dict(json.loads(java.stdout.readline())["latency_ms"])
        return figures | {"p50 ms": latency[50], "p90 ms": latency[90], "p99 ms": latency[99]}


@cache
def clients() -> subprocess.Popen[str]:
    """One JVM for all runs, which ends with its input. With only its quick compiler it is soon warm."""
    command = ["java", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-cp", f"{TARGET}/clients/java-4.4/libs/*"]
    command += ["-Dorg.slf4j.simpleLogger.defaultLogLevel=error", str(HERE / "Steady.java")]
    return subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)


def librdkafka(verb: str, records: int, *flags: str) -> dict:
    command = [f"{TARGET}/clients/rdkafka/release/rdkafka-clients", verb, "--bootstrap", ADDRESS, "--topic", "bulk"]
    return json.loads(subprocess.check_output([*command, "--records", str(records), *flags]))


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


class QuietProducer:
    """Writes 100 records a second to the partitions of a topic in turn, and reads them back at the end."""

    def __init__(self, topic: str, acks: str = "all"):
        settings = {"bootstrap.servers": ADDRESS, "linger.ms": 0, "log_level": 0}
        settings |= {"acks": acks, "enable.idempotence": acks == "all"}
        self.topic, self.producer = topic, Producer(settings)
        self.partitions = list(self.producer.list_topics(topic, 60).topics[topic].partitions)
        self.latencies, self.sent, self.is_over = list[float](), 0, False
        self.thread = threading.Thread(target=self.write)

    def __enter__(self) -> "QuietProducer":
        for _ in self.partitions:
            self.send()
        assert self.producer.flush(60) == 0
        self.latencies.clear()
        self.thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self.is_over = True
        self.thread.join()
        assert self.producer.flush(120) == 0
        self.read_back()

    def send(self) -> None:
        partition = self.partitions[self.sent % len(self.partitions)]
        self.producer.produce(self.topic, b"%d" % self.sent, partition=partition, on_delivery=self.on_delivery)
        self.sent += 1

    def on_delivery(self, error: KafkaError | None, record: Message) -> None:
        if error is None:
            self.latencies.append(record.latency() or 0)

    def write(self) -> None:
        while not self.is_over:
            self.send()
            # A record's latency ends when its report is polled.
            due = time.monotonic() + 0.01
            while (left := due - time.monotonic()) > 0.001:
                self.producer.poll(left)

    def read_back(self) -> None:
        settings = {"bootstrap.servers": ADDRESS, "group.id": "unused", "enable.auto.commit": False, "log_level": 0}
        consumer = Consumer(settings)
        consumer.assign([TopicPartition(self.topic, partition, OFFSET_BEGINNING) for partition in self.partitions])
        missing, deadline = {b"%d" % number for number in range(self.sent)}, time.monotonic() + 60
        while missing:
            assert time.monotonic() < deadline, f"{len(missing)} records of {self.topic} are missing"
            missing -= {record.value() for record in consumer.consume(10_000, 0.1)}
        consumer.close()

    def millis(self, percentile: float) -> float:
        return 1000 * sorted(self.latencies)[int((len(self.latencies) - 1) * percentile / 100)]


def main(parts: dict[str, Callable[[str], Figures]], *unshare_flags: str) -> None:
    parser = argparse.ArgumentParser()
    parser.add_argument("binary")
    parser.add_argument("parts", nargs="*", help=", ".join(parts))
    parser.add_argument("--beside", action="append", default=[], metavar="BINARY")
    parser.add_argument("--rounds", type=int, default=pick(5, 1))
    parser.add_argument("--own-network", action="store_true", help=argparse.SUPPRESS)
    args = parser.parse_args()
    if not args.own_network:
        os.execvp("unshare", ["unshare", "--net", *unshare_flags, sys.executable, *sys.argv, "--own-network"])
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    os.environ["CHRONIK_CLUSTER_SECRET"] = uuid.uuid4().hex
    for name in args.parts or parts:
        compare(name, parts[name], [args.binary, *args.beside], args.rounds)


@cache
def use_loopback() -> None:
    """Gives the nodes their address, for scripts that need no delay line."""
    subprocess.run(["ip", "address", "add", f"{NEAR}/32", "dev", "lo"], check=True)
