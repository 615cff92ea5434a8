"""Measures share groups with key order, and `chronik topic copy`, and prints the figures of docs/performance.md.

Run it on a quiet machine, with kcat and the Python of the client tests. It makes a network namespace of its own.
    target/clients/venv/bin/python tests/measure/jobs.py target/release/chronik [PART...] [--beside BINARY]
"""

import json
import os
import random
import subprocess
import time
from collections import Counter

from backup import run
from confluent_kafka import Producer
from groups import HERE, TARGET, create
from grown import cluster
from nodes import ADDRESS, Figures, main
from scale import pick

KEYS, JOBS, MEMBERS = pick(1_000, 50), pick(60_000, 2_000), pick(32, 2)
WARM_UP_SECONDS, SECONDS = pick(12, 0), pick(8, 1)
ORDERED = "chronik.share.order=key"
# Without order, a member that takes Java's default of 500 records leaves most others idle.
FEW_RECORDS = ["max.poll.records=10", "share.acquire.mode=record_limit"]


def write_jobs(count: int) -> None:
    """Writes jobs of 200 bytes with random keys, in batches of 500."""
    create(ADDRESS, "jobs", 1, 3)
    producer = Producer({"bootstrap.servers": ADDRESS, "batch.num.messages": 500, "linger.ms": 200, "log_level": 0})
    numbers, keys = Counter[int](), random.Random(1)
    for index in range(count):
        key = keys.randrange(KEYS)
        producer.produce("jobs", b"%010d" % numbers[key] + b"x" * 190, b"%d" % key)
        numbers[key] += 1
        if index % 50_000 == 49_999:
            assert producer.flush(60) == 0
    assert producer.flush(60) == 0


def work(binary: str, group: str, settings: str | None, client: list[str], failing_key: str = "none") -> list[float]:
    """Runs a share group with these settings, or else a consumer group. Returns what Jobs.java prints."""
    if settings is not None:
        run(binary, ADDRESS, f"config set --group {group} share.auto.offset.reset=earliest {settings}")
    kind, warm_up = ("consumer", 0) if settings is None else ("share", WARM_UP_SECONDS)
    command = ["java", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-cp", f"{TARGET}/clients/java-4.4/libs/*"]
    command += ["-Dorg.slf4j.simpleLogger.defaultLogLevel=error", str(HERE / "Jobs.java"), ADDRESS, "jobs", group]
    command += [kind, str(MEMBERS), str(warm_up), str(SECONDS), failing_key, *client]
    rate, received, overtaken = map(float, subprocess.check_output(command, timeout=120).split())
    assert overtaken == 0 or ORDERED not in (settings or ""), f"{overtaken} jobs of {group} were out of order"
    return [rate, received]


def order(binary: str) -> Figures:
    with cluster(binary):
        write_jobs(JOBS)
        consumer, _ = work(binary, "consumer", None, [])
        unordered, _ = work(binary, "unordered", "", FEW_RECORDS)
        ordered, received = work(binary, "ordered", ORDERED, FEW_RECORDS)
        defaults, received_with_defaults = work(binary, "defaults", ORDERED, [])
        failing, _ = work(binary, "failing", f"{ORDERED} share.release.backoff.mode=exponential", FEW_RECORDS, "7")
    return {
        "jobs/s": ordered,
        "to a consumer group": ordered / consumer,
        "to a consumer group, with Java's defaults": defaults / consumer,
        "to the share group without order": ordered / unordered,
        "with a failing key, to without": failing / ordered,
        "bytes received per byte of jobs": received,
        "the same with Java's defaults": received_with_defaults,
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
    main({"order": order, "unordered": unordered, "copy": copy}, "--map-root-user")
