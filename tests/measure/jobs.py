"""Measures share groups and `chronik topic copy`, and prints the figures of docs/performance.md.

Run it on a quiet machine, with kcat and the Python of the client tests. It makes a network namespace of its own.
    target/clients/venv/bin/python tests/measure/jobs.py target/release/chronik [PART...] [--beside BINARY]
"""

import json
import os
import random
import subprocess
import time
from collections import Counter
from collections.abc import Iterable

from confluent_kafka import Producer
from grown import cluster
from harness import HERE, TARGET, anonymous_mib, create, pick, run
from nodes import ADDRESS, Figures, main

KEYS, JOBS, MEMBERS = pick(1_000, 50), pick(60_000, 2_000), pick(32, 2)
WARM_UP_SECONDS, SECONDS = pick(12, 0), pick(8, 1)
ORDERED = "chronik.share.order=key"
# Without order, a member that takes Java's default of 500 records leaves most others idle.
FEW_RECORDS = ["max.poll.records=10", "share.acquire.mode=record_limit"]


def random_keys(count: int, weights: list[float] | None = None) -> list[int]:
    return random.Random(1).choices(range(KEYS), weights, k=count)


def write_jobs(topic: str, keys: Iterable[int], batch: int = 500, codec: str = "none") -> None:
    """Writes jobs of 200 bytes to a new topic."""
    create(ADDRESS, topic, 1, 3)
    settings = {"batch.num.messages": batch, "batch.size": 3 << 20, "message.max.bytes": 3 << 20, "linger.ms": 200}
    producer = Producer({"bootstrap.servers": ADDRESS, "compression.type": codec, "log_level": 0, **settings})
    numbers = Counter[int]()
    for index, key in enumerate(keys):
        producer.produce(topic, b"%010d" % numbers[key] + b"x" * 190, b"%d" % key)
        numbers[key] += 1
        if index % 50_000 == 49_999:
            assert producer.flush(60) == 0
    assert producer.flush(60) == 0


def work(
    binary: str,
    group: str,
    settings: str | None,
    client: list[str],
    failing_key: str = "none",
    topic: str = "jobs",
    **properties: int,
) -> list[float]:
    """Runs a share group with these settings, or else a consumer group. Returns what Jobs.java prints."""
    if settings is not None:
        run(binary, ADDRESS, f"config set --group {group} share.auto.offset.reset=earliest {settings}")
    kind, warm_up = ("consumer", 0) if settings is None else ("share", WARM_UP_SECONDS)
    load = [4, 0, 100] if properties else [MEMBERS, warm_up, SECONDS]
    command = ["java", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-cp", f"{TARGET}/clients/java-4.4/libs/*"]
    command += [f"-D{name}={value}" for name, value in properties.items()]
    command += ["-Dorg.slf4j.simpleLogger.defaultLogLevel=error", str(HERE / "Jobs.java"), ADDRESS, topic, group]
    command += [kind, *map(str, load), failing_key, *client]
    rate, received, overtaken, jobs = map(float, subprocess.check_output(command, timeout=150).split())
    assert overtaken == 0 or ORDERED not in (settings or ""), f"{overtaken} jobs of {group} were out of order"
    assert jobs >= properties.get("jobs", 0), f"{group} has finished only {jobs} jobs"
    return [rate, received, jobs]


def order(binary: str) -> Figures:
    with cluster(binary):
        write_jobs("jobs", random_keys(JOBS))
        consumer, *_ = work(binary, "consumer", None, [])
        unordered, *_ = work(binary, "unordered", "", FEW_RECORDS)
        ordered, received, _ = work(binary, "ordered", ORDERED, FEW_RECORDS)
        defaults, received_with_defaults, _ = work(binary, "defaults", ORDERED, [])
        failing, *_ = work(binary, "failing", f"{ORDERED} share.release.backoff.mode=exponential", FEW_RECORDS, "7")
    return {
        "jobs/s": ordered,
        "to a consumer group": ordered / consumer,
        "to a consumer group, with Java's defaults": defaults / consumer,
        "to the share group without order": ordered / unordered,
        "with a failing key, to without": failing / ordered,
        "bytes received per byte of jobs": received,
        "the same with Java's defaults": received_with_defaults,
    }


def stored(binary: str) -> Figures:
    """The growth of `__consumer_offsets` for each job, with key order. A poll of `single` has one job."""
    waiting = random_keys(JOBS)
    waiting[:3000:2] = [KEYS] * len(waiting[:3000:2])
    loads = {
        "even": random_keys(JOBS),
        "waiting": waiting,
        "single": random_keys(JOBS),
        "skewed": random_keys(JOBS, [1 / rank for rank in range(1, KEYS + 1)]),
    }
    figures = {}

    def size() -> int:
        partitions = run(binary, ADDRESS, "topic describe __consumer_offsets")[0]["partitions"]
        return sum(partition["size_bytes"] for partition in partitions)

    with cluster(binary):
        before = 0
        for name, keys in loads.items():
            write_jobs(name, keys)
            settings = f"{ORDERED} share.release.backoff.mode=exponential"
            client = [*FEW_RECORDS, "max.poll.records=1"] if name == "single" else FEW_RECORDS
            *_, jobs = work(binary, name, settings, client, str(KEYS), name)
            figures[f"bytes, {name}"] = (size() - before) / jobs
            before = size()
    pairs = [("waiting", "even"), ("skewed", "even"), ("skewed", "single")]
    return figures | {f"{a} to {b}": figures[f"bytes, {a}"] / figures[f"bytes, {b}"] for a, b in pairs}


def batches(binary: str) -> Figures:
    """The nodes' CPU time for each job, with key order and compressed batches."""
    count, micros = pick(100_000, 2_000), {}
    with cluster(binary) as nodes:
        for size in (100, 10_000):
            write_jobs(name := f"of-{size}", random_keys(count), size, "zstd")
            before = nodes.cpu()
            work(binary, name, ORDERED, FEW_RECORDS, topic=name, jobs=count)
            micros[size] = (nodes.cpu() - before) * 1e6 / count
    return {"µs in 100": micros[100], "µs in 10,000": micros[10_000], "ratio": micros[10_000] / micros[100]}


def failed(binary: str) -> Figures:
    """A group that has rejected every third job, beside one that has accepted all."""
    count, rates = pick(1_000_000, 1_000), Counter[str]()
    with cluster(binary) as nodes:

        def heap() -> float:
            return sum(anonymous_mib(node.pid) for node in nodes.nodes)

        def timed(line: str) -> float:
            began = time.monotonic()
            run(binary, ADDRESS, line)
            return time.monotonic() - began

        write_jobs("jobs", random_keys(8 * count), codec="lz4")
        work(binary, "clean", "", [], jobs=3 * count)
        before = heap()
        work(binary, "failing", "", [], jobs=3 * count, reject=3)
        grown = heap() - before
        for group in ["clean", "failing", "failing", "clean"]:
            rates[group] += work(binary, group, "", [], jobs=2 * count)[0]
        (partition,) = run(binary, ADDRESS, "group describe failing")["partitions"]
        assert partition["failed_jobs"] >= count, partition
        for node in nodes.nodes:
            node.kill()
            node.wait()
        began = time.monotonic()
        nodes.nodes = [nodes.start(id) for id in nodes.ids]
        nodes.wait_healthy()
        start = time.monotonic() - began
        load, retry = timed("group jobs failing --failed --count 1"), timed("group retry failing")
    return {
        "rate beside failed jobs, to without": rates["failing"] / rates["clean"],
        "MiB of all nodes for them": grown,
        "s until healthy after a kill": start,
        "s to load them then": load,
        "s to retry them": retry,
    }


def unordered(binary: str) -> Figures:
    """For a comparison with a build that has no key order."""
    with cluster(binary) as nodes:
        cpu = nodes.cpu()
        result = run(binary, ADDRESS, f"bench share --duration {pick(5, 1)}s")
        return {"records/s": result["consume"]["records_per_second"], "CPU seconds": nodes.cpu() - cpu}


def copy(binary: str) -> Figures:
    """Copies 1 GB within one node, with the command and with a pipe of two kcat processes."""
    records = pick(1_000_000, 2_000)
    with cluster(binary, 1):
        for topic in ["bulk", "copied", "piped"]:
            create(ADDRESS, topic, 4)
        producer = Producer({"bootstrap.servers": ADDRESS, "log_level": 0})
        for number in range(records):
            producer.produce("bulk", b"%01000d" % number, b"%d" % (number % KEYS))
            if number % 50_000 == 49_999:
                assert producer.flush(60) == 0
        assert producer.flush(60) == 0
        os.sync()
        began = time.monotonic()
        command = [binary, "topic", "copy", "bulk", "copied", "--quiet", "--json", "--bootstrap", ADDRESS]
        copying = subprocess.Popen(command, stdout=subprocess.PIPE)
        _, status, usage = os.wait4(copying.pid, 0)
        seconds = time.monotonic() - began
        assert status == 0 and copying.stdout and json.load(copying.stdout)["copied"] == records
        read_back = f"kcat -C -b {ADDRESS} -t copied -o beginning -e -q -f '%S\\n' | grep -c '^1000$'"
        assert int(subprocess.check_output(read_back, shell=True)) == records
        os.sync()
        # With a full queue, librdkafka would pause for a second.
        queue = f"-X queued.min.messages={2 * records} -X queued.max.messages.kbytes={2 * records}"
        consume = f"kcat -C -b {ADDRESS} -t bulk -o beginning -c {records} -q {queue}"
        began = time.monotonic()
        subprocess.run(f"{consume} | kcat -P -b {ADDRESS} -t piped -X enable.idempotence=true", shell=True, check=True)
        ratio = (time.monotonic() - began) / seconds
    return {"MB/s": records / 1e3 / seconds, "to the pipe": ratio, "MiB": usage.ru_maxrss / 1024}


if __name__ == "__main__":
    parts = [order, stored, batches, failed, unordered, copy]
    main({part.__name__: part for part in parts}, "--map-root-user")
