"""Measures the group protocols of a release binary beside Kafka, and prints the figures of docs/performance.md.

Run it on a quiet machine after `cargo xtask setup`, with the Python of the client tests:
    target/clients/venv/bin/python tests/measure/groups.py target/release/chronik [share] [rebalance] [failover]
"""

import heapq
import os
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from statistics import median

import wire
from confluent_kafka import Producer
from harness import CHRONIK, HERE, KAFKA, TARGET, chronik, create, kafka, pick, wait_healthy

RECORDS, SHARE_MEMBERS, WARM_UP, ROUNDS = pick(2_000_000, 5_000), pick(16, 2), pick(3, 0), pick(3, 1)
MEMBERS, PARTITIONS = pick(1_000, 5), pick(10_000, 20)
# The pause of clients between two attempts to find a coordinator.
BACKOFF = 0.1


def share(pids: dict[str, int]) -> None:
    for address in pids:
        create(address, "jobs", 1)
        producer = Producer({"bootstrap.servers": address, "enable.idempotence": True, "batch.size": 16_384})
        for offset in range(RECORDS):
            producer.produce("jobs", b"%010d" % offset + b"x" * 90)
            if offset % 50_000 == 0:
                producer.flush()
        producer.flush()
    command = ["java", "-cp", f"{TARGET}/clients/java-4.4/libs/*", "-Dorg.slf4j.simpleLogger.defaultLogLevel=error",
               str(HERE / "ShareDrain.java"), "jobs", str(RECORDS), str(SHARE_MEMBERS), str(WARM_UP + ROUNDS),
               *(f"{address}={pid}" for address, pid in pids.items())]
    lines = subprocess.run(command, check=True, stdout=subprocess.PIPE, text=True).stdout.splitlines()
    for address, name in ((CHRONIK, "Chronik"), (KAFKA, "Kafka")):
        passes = [line.split()[1:] for line in lines if line.startswith(address)]
        rates = [round(RECORDS / float(seconds)) for seconds, _, _ in passes]
        cpu = [round(int(ticks) / os.sysconf("SC_CLK_TCK") / RECORDS * 1e6, 3) for _, ticks, _ in passes]
        print(f"share, {name}: {median(rates[WARM_UP:])} records/s {rates}, {median(cpu[WARM_UP:])} µs of CPU per "
              f"record {cpu}, {sum(int(duplicates) for _, _, duplicates in passes)} duplicates", flush=True)


class ConsumerGroup:
    """Members that heartbeat at the coordinator's interval, and confirm a new assignment at once."""

    def __init__(self, address: str) -> None:
        while wire.find_coordinator(address, "large") is None:
            time.sleep(BACKOFF)
        self.connection = wire.Connection(address)
        self.epochs: dict[str, int] = {}
        self.owned: dict[str, set[int]] = {}
        self.due: list[tuple[float, str]] = []
        self.topic_id = b""
        self.revoked: set[tuple[str, int]] = set()

    def add(self, member: str, at: float) -> None:
        self.epochs[member], self.owned[member] = 0, set()
        heapq.heappush(self.due, (at, member))

    def heartbeat(self) -> None:
        at, member = heapq.heappop(self.due)
        time.sleep(max(0.0, at - time.monotonic()))
        owned = self.owned[member]
        topics = [self.topic_id + wire.array(map(wire.int32, owned)) + wire.NO_TAGS] if owned else []
        response = wire.consumer_heartbeat(self.connection, "large", member, self.epochs[member], "wide",
                                           wire.array(topics))
        error, epoch, pause = wire.heartbeat_head(response)
        if error:
            if self.epochs[member]:
                raise RuntimeError(f"a heartbeat failed with error {error}")
            pause = BACKOFF
        else:
            self.epochs[member] = epoch
        if not error and response.number(1) > 0:
            assigned = set()
            for _ in range(response.length()):
                self.topic_id = response.take(16)
                assigned |= {response.number(4) for _ in range(response.length())}
            self.revoked |= {(member, partition) for partition in owned - assigned}
            self.owned[member], pause = assigned, pause if assigned == owned else 0
        heapq.heappush(self.due, (time.monotonic() + pause, member))

    def settle(self) -> None:
        sizes = self.owned.values()
        while len(set(self.epochs.values())) > 1 or not all(sizes) or sum(map(len, sizes)) != PARTITIONS:
            self.heartbeat()

    def run_for(self, seconds: float) -> None:
        end = time.monotonic() + seconds
        while time.monotonic() < end:
            self.heartbeat()


def rebalance(address: str) -> str:
    create(address, "wide", PARTITIONS)
    group, times, paused = ConsumerGroup(address), [], 0
    for member in range(MEMBERS):
        group.add(f"member-{member}", time.monotonic() + member * 5 / MEMBERS)
    group.settle()
    for number in range(ROUNDS):
        group.run_for(6)
        group.settle()
        group.revoked.clear()
        start = time.monotonic()
        group.add(f"new-{number}", start)
        group.settle()
        times.append(round(time.monotonic() - start, 2))
        paused += sum(partition in group.owned[member] for member, partition in group.revoked)
    return f"stable after {median(times)} s {times}; {paused} partitions paused without moving"


def failover(binary: str, folder: str) -> None:
    addresses = [f"127.0.0.1:{19692 + 2 * index}" for index in range(3)]
    voters = ",".join(f"{index + 1}@127.0.0.1:{19693 + 2 * index}" for index in range(3))
    kinds: dict[str, Callable[[wire.Connection, int], wire.Reader]] = {
        "consumer": lambda to, epoch: wire.consumer_heartbeat(to, "consumer", "m", epoch, "t", wire.EMPTY),
        "share": lambda to, epoch: wire.share_heartbeat(to, "share", "m", epoch, "t"),
        "streams": lambda to, epoch: wire.streams_heartbeat(to, "streams", "m", epoch, "t"),
    }
    epochs = dict.fromkeys(kinds, 0)

    def heartbeat(kind: str, bootstrap: str) -> str:
        """Returns the coordinator once it has accepted a heartbeat in the member's epoch."""
        while True:
            try:
                if coordinator := wire.find_coordinator(bootstrap, kind):
                    error, epoch, _ = wire.heartbeat_head(kinds[kind](wire.Connection(coordinator), epochs[kind]))
                    if error == 0:
                        epochs[kind] = epoch
                        return coordinator
                    if error not in (14, 15, 16):
                        raise RuntimeError(f"a heartbeat of the {kind} group failed with error {error}")
            except OSError:
                pass
            time.sleep(BACKOFF)

    with ExitStack() as stack:
        def start(address: str) -> subprocess.Popen[bytes]:
            flags = ["--node-id", str(addresses.index(address) + 1), "--voters", voters]
            return stack.enter_context(chronik(binary, folder, address, *flags))

        nodes = {address: start(address) for address in addresses}
        wait_healthy(binary, addresses[0])
        create(addresses[0], "t", 3, 3)
        times: dict[str, list[float]] = {kind: [] for kind in kinds}
        for kind in list(kinds) * ROUNDS:
            killed = {each: heartbeat(each, addresses[0]) for each in kinds}[kind]
            nodes[killed].kill()
            begun = time.monotonic()
            heartbeat(kind, next(address for address in addresses if address != killed))
            times[kind].append(round(time.monotonic() - begun, 2))
            nodes[killed].wait()
            nodes[killed] = start(killed)
            wait_healthy(binary, addresses[0])
        print(f"failover, seconds from kill -9 to the next accepted heartbeat: {times}", flush=True)


def main() -> None:
    binary, parts = sys.argv[1], sys.argv[2:] or ["share", "rebalance", "failover"]
    with tempfile.TemporaryDirectory(dir=TARGET) as folder:
        if "share" in parts or "rebalance" in parts:
            with kafka(folder) as kafka_pid, chronik(binary, folder, CHRONIK) as node:
                if "share" in parts:
                    share({CHRONIK: node.pid, KAFKA: kafka_pid})
                if "rebalance" in parts:
                    # Both at once: the members mostly wait.
                    with ThreadPoolExecutor() as pool:
                        ours, theirs = pool.map(rebalance, (CHRONIK, KAFKA))
                    print(f"rebalance, Chronik: {ours}\nrebalance, Kafka: {theirs}", flush=True)
        if "failover" in parts:
            failover(binary, folder)


if __name__ == "__main__":
    main()
