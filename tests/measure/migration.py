"""Measures `chronik migrate` of a release binary from Kafka to one node, and prints the figures of docs/performance.md.

Run it on a quiet machine after `cargo xtask setup`, with kcat and the Python of the client tests:
    target/clients/venv/bin/python tests/measure/migration.py target/release/chronik [catch-up] [lag] [many]
"""

import json
import os
import subprocess
import sys
import tempfile
import threading
import time
from statistics import median

from confluent_kafka import Consumer, Producer, TopicPartition
from confluent_kafka.admin import AdminClient
from harness import CHRONIK, KAFKA, TARGET, chronik, create, kafka, pick

VALUE = b"x" * 1000
RECORDS, PARTITIONS, PAIRS = pick(1_000_000, 5_000), 4, pick(5, 1)
LAG_RATE, LAG_SECONDS = pick(20_000, 1_000), pick(20, 1)


def command(binary: str, *words: str) -> list[str]:
    return [binary, "migrate", *words, "--from", KAFKA, "--bootstrap", CHRONIK, "--json", "--quiet"]


def timed(words: list[str]) -> tuple[float, float, dict]:
    """The seconds, the peak memory in MiB and the result of a command."""
    began = time.monotonic()
    process = subprocess.Popen(words, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL)
    output = process.stdout.read()
    _, status, usage = os.wait4(process.pid, 0)
    assert status == 0, (words, output)
    return time.monotonic() - began, usage.ru_maxrss / 1024, json.loads(output)


def fill(topic: str, partitions: int, records: int) -> None:
    create(KAFKA, topic, partitions)
    producer = Producer({"bootstrap.servers": KAFKA, "enable.idempotence": True, "batch.size": 65_536})
    while len(producer.list_topics(topic, 60).topics[topic].partitions) < partitions:
        time.sleep(1)
    for number in range(records):
        producer.produce(topic, VALUE, partition=number % partitions)
        if number % 50_000 == 0:
            producer.flush()
    assert producer.flush(300) == 0


def delete(topic: str) -> None:
    admin = AdminClient({"bootstrap.servers": CHRONIK})
    admin.delete_topics([topic])[topic].result()


def plain_copy(topic: str) -> float:
    """The seconds that kcat needs to consume the topic and produce it again, with idempotence."""
    create(CHRONIK, "plain", PARTITIONS)
    # With a full queue, librdkafka would pause for a second.
    queue = f"-X queued.min.messages={2 * RECORDS} -X queued.max.messages.kbytes={2 * RECORDS}"
    consume = f"kcat -C -b {KAFKA} -t {topic} -o beginning -c {RECORDS} -q {queue}"
    produce = f"kcat -P -b {CHRONIK} -t plain -X enable.idempotence=true"
    began = time.monotonic()
    subprocess.run(f"{consume} | {produce}", shell=True, check=True)
    seconds = time.monotonic() - began
    reader = Consumer({"bootstrap.servers": CHRONIK, "group.id": "unused"})
    ends = [reader.get_watermark_offsets(TopicPartition("plain", it))[1] for it in range(PARTITIONS)]
    reader.close()
    assert sum(ends) == RECORDS, ends
    delete("plain")
    return seconds


def catch_up(binary: str) -> None:
    fill("backlog", PARTITIONS, RECORDS)
    pairs = []
    for _ in range(1 + PAIRS):
        seconds, memory, _ = timed(command(binary, "copy", "backlog", "--once"))
        verifying, _, verified = timed(command(binary, "verify", "backlog"))
        assert verified["topics"][0]["records"] == RECORDS
        delete("backlog")
        pairs.append((seconds, plain_copy("backlog"), verifying, memory))
    ours, plain, verifying, memory = zip(*pairs[1:], strict=True)
    ratios = sorted(theirs / own for own, theirs in zip(ours, plain, strict=True))
    speeds = [f"{RECORDS * len(VALUE) / 1e6 / median(times):.0f} MB/s" for times in (ours, plain, verifying)]
    print(f"catch-up: {speeds[0]} against {speeds[1]}, ratio {median(ratios):.2f}", end=" ")
    print(f"({ratios[0]:.2f} to {ratios[-1]:.2f}), {max(memory):.0f} MiB; verify {speeds[2]}", flush=True)


def lag(binary: str) -> None:
    """From a record's creation until a consumer of the copy has it."""
    create(KAFKA, "live", PARTITIONS)
    timed(command(binary, "copy", "live", "--once"))
    copy = subprocess.Popen(command(binary, "copy", "live"), stdout=subprocess.DEVNULL)

    def produce() -> None:
        producer, began = Producer({"bootstrap.servers": KAFKA, "enable.idempotence": True}), time.monotonic()
        for number in range(LAG_RATE * LAG_SECONDS):
            producer.produce("live", VALUE, partition=number % PARTITIONS)
            if number % 200 == 0:
                producer.poll(0)
                time.sleep(max(0, began + number / LAG_RATE - time.monotonic()))
        producer.flush()

    reader = Consumer({"bootstrap.servers": CHRONIK, "group.id": "unused", "fetch.wait.max.ms": 50})
    reader.assign([TopicPartition("live", it, 0) for it in range(PARTITIONS)])
    threading.Thread(target=produce, daemon=True).start()
    delays = []
    while len(delays) < LAG_RATE * LAG_SECONDS:
        messages, now = reader.consume(5_000, 0.02), time.time() * 1000
        delays += [now - message.timestamp()[1] for message in messages]
    copy.terminate()
    delays.sort()
    print(f"lag at 20 MB/s: p50 {median(delays):.0f} ms, p99 {delays[len(delays) * 99 // 100]:.0f} ms,", end=" ")
    print(f"most {delays[-1]:.0f} ms", flush=True)


def many(binary: str) -> None:
    fill("thousand", 1_000, 100_000)
    timed(command(binary, "copy", "thousand", "--once"))
    print(f"promoting 1,000 partitions: {timed(command(binary, 'promote', 'thousand'))[0]:.1f} s", flush=True)
    fill("ten-thousand", 10_000, 500_000)
    for step in [["copy", "--once"], ["copy", "--once"], ["verify"], ["promote"]]:
        seconds, memory, _ = timed(command(binary, *step, "ten-thousand"))
        print(f"10,000 partitions, {step[0]}: {seconds:.1f} s, {memory:.0f} MiB", flush=True)


def main() -> None:
    parts = {"catch-up": catch_up, "lag": lag, "many": many}
    binary = sys.argv[1]
    with tempfile.TemporaryDirectory(dir=TARGET) as folder, kafka(folder), chronik(binary, folder, CHRONIK):
        for name in sys.argv[2:] or parts:
            parts[name](binary)


if __name__ == "__main__":
    main()
