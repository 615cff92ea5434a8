"""Measures Iceberg tables on MinIO with 50 ms added to each request, and prints the figures of docs/performance.md.

Run it on a quiet machine, with the Python of the client tests, after they have installed MinIO:
    target/clients/venv/bin/python tests/measure/tables.py target/release/chronik [backfill many latency commits month]
"""

import decimal
import io
import json
import random
import struct
import sys
import tempfile
import time
import uuid
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from pathlib import Path

import fastavro
from confluent_kafka import Producer
from confluent_kafka import schema_registry as sr
from harness import CHRONIK, TARGET, anonymous_mib, chronik, cpu_seconds, create, pick, run, spread, until
from tiering import start_store

REGISTRY = "127.0.0.1:19705"
SAMPLES, ROUNDS, PAIRS, TABLES, COMMITS = pick(200_000, 1_000), pick(3, 1), 9, 100, 10_000
ITEM = {"type": "record", "name": "Item", "fields": [{"name": "sku", "type": "string"}, {"name": "n", "type": "int"}]}
FIELDS = {
    "id": "long",
    "at": {"type": "long", "logicalType": "timestamp-millis"},
    "customer": "string",
    "email": ["null", "string"],
    "price": {"type": "bytes", "logicalType": "decimal", "precision": 9, "scale": 2},
    "ratio": "double",
    "state": {"type": "enum", "name": "State", "symbols": ["NEW", "PAID"]},
    "note": "string",
    "items": {"type": "array", "items": ITEM},
}
ORDER = {"type": "record", "name": "Order", "fields": [{"name": name, "type": of} for name, of in FIELDS.items()]}


class Node:
    def __init__(self, binary: str, pid: int):
        self.binary, self.pid = binary, pid
        self.producer = Producer({"bootstrap.servers": CHRONIK, "linger.ms": 50, "queue.buffering.max.messages": 0})

    def run(self, line: str) -> dict:
        return run(self.binary, CHRONIK, line)

    def fill(self, topic: str, values: list[bytes], times: int = 1) -> None:
        for _ in range(times):
            for value in values:
                self.producer.produce(topic, value)
            assert self.producer.flush(60) == 0

    def turn(self, topic: str, mode: str) -> None:
        self.run(f"topic alter {topic} --config chronik.table={mode}")

    def rows(self) -> list[int | None]:
        return [table["rows"] for table in self.run("table status")["tables"]]

    def anonymous_mib(self) -> float:
        return anonymous_mib(self.pid)

    def peak_until(self, rows: list[int]) -> float:
        peak = 0.0
        while self.rows() != rows:
            for _ in range(50):
                peak = max(peak, self.anonymous_mib())
                time.sleep(0.01)
        return peak


@contextmanager
def started(binary: str, folder: str, url: str | None = None) -> Iterator[Node]:
    """It keeps the topics of the former start, and has a new store."""
    flags = ["--set", f"chronik.table.url={url or f's3://backups/{uuid.uuid4()}'}"]
    with chronik(binary, folder, CHRONIK, *flags, "--set", f"chronik.registry.listener={REGISTRY}") as process:
        until(lambda: run(binary, CHRONIK, "cluster status"))
        yield Node(binary, process.pid)


def orders() -> list[bytes]:
    """Of about 200 bytes."""
    schema = sr.Schema(json.dumps(ORDER), "AVRO")
    id = sr.SchemaRegistryClient({"url": f"http://{REGISTRY}"}).register_schema("orders-value", schema)
    parsed, values = fastavro.parse_schema(ORDER), []
    for number in range(SAMPLES):
        order = {"id": number, "at": 1_798_000_000_000 + number, "customer": str(uuid.uuid4()), "state": "NEW"}
        order |= {"email": f"u{random.randrange(10**6)}@example.com", "note": random.randbytes(38).hex()}
        order |= {"price": decimal.Decimal(random.randrange(10**5)).scaleb(-2), "ratio": random.random()}
        order["items"] = [{"sku": f"sku-{random.randrange(10**5):06}", "n": 2} for _ in range(3)]
        fastavro.schemaless_writer(out := io.BytesIO(), parsed, order)
        values.append(struct.pack(">bi", 0, id) + out.getvalue())
    return values


def prepare(binary: str, folder: str, topics: list[str], count: int, times: int) -> list[bytes]:
    with started(binary, folder) as node:
        values = orders()[:count]
        for topic in topics:
            create(CHRONIK, topic, 4)
            node.fill(topic, values, times)
    return values


def backfill(binary: str, folder: str) -> None:
    values, rates, peaks = prepare(binary, folder, ["orders"], SAMPLES, 10), [], []
    for _ in range(ROUNDS):
        with started(binary, folder) as node:
            cpu, memory = cpu_seconds(node.pid), node.anonymous_mib()
            node.turn("orders", "append")
            peaks.append(node.peak_until([10 * SAMPLES]) - memory)
            rates.append(10 * sum(map(len, values)) / 1e6 / (cpu_seconds(node.pid) - cpu))
            node.turn("orders", "off")
    print(f"backfill of {sum(map(len, values)) / SAMPLES:.0f}-byte records, MB per CPU second: {spread(rates)}")
    print(f"its peak memory, MiB: {spread(peaks)}", flush=True)


def many(binary: str, folder: str) -> None:
    """A backfill of 10 MB for each table, and then a record for each in every second."""
    topics, count, interval = [f"t{number:03}" for number in range(TABLES)], 50_000, 5
    values = prepare(binary, folder, topics, count, 1)
    with started(binary, folder) as node:
        memory = node.anonymous_mib()
        for topic in topics:
            node.run(f"topic alter {topic} --config chronik.table.interval.ms={interval}s")
            node.turn(topic, "append")
        peak, sent, delays = node.peak_until([count] * TABLES), [], []
        while len(sent) < 90:
            if not sent or time.monotonic() > sent[-1] + 1:
                for topic in topics:
                    node.producer.produce(topic, values[0])
                node.producer.flush(60)
                sent.append(time.monotonic())
            delays += [time.monotonic() - at for at in sent[min(node.rows()) - count :][:1]]
            peak = max(peak, node.anonymous_mib())
            time.sleep(0.1)
        print(f"{TABLES} tables: peak memory {peak - memory:.0f} MiB")
        print(f"their oldest invisible record at an interval of {interval} s: {max(delays):.1f} s", flush=True)


def latency(binary: str, folder: str) -> None:
    prepare(binary, folder, ["orders"], SAMPLES, 10)
    load = "bench produce --rate 5000 --duration 8s --warmup 1s --partitions 4 --quiet"
    p99: dict[bool, list[float]] = {False: [], True: []}
    for pair in range(PAIRS):
        for is_on in [pair % 2 == 0, pair % 2 == 1]:
            with started(binary, folder) as node:
                node.turn("orders", "append" if is_on else "off")
                p99[is_on].append(node.run(load)["produce"]["latency_ms"]["p99"])
                assert not is_on or node.rows() != [10 * SAMPLES], "the backfill has ended early"
                node.turn("orders", "off")
    ratios = [on / off for off, on in zip(p99[False], p99[True], strict=True)]
    print(f"producers' p99 in ms, alone: {spread(p99[False])}; in a backfill: {spread(p99[True])}; {spread(ratios)}")


def commits(binary: str, folder: str) -> None:
    """In a directory, because the bucket would take an hour."""
    table = Path(folder, "lake/orders")
    with started(binary, folder, f"file://{table.parent}") as node:
        settings = ["chronik.table=append", "chronik.table.interval.ms=100", "chronik.table.history.ms=1000"]
        node.run(f"topic create orders --config {' --config '.join(settings)}")
        sent, hint = 0, table / "metadata/version-hint.text"
        # Every eighth version or fewer is a merge or an expiry.
        while not hint.exists() or int(hint.read_text()) < COMMITS * 1.2:
            node.fill("orders", [random.randbytes(100)] * 3)
            sent += 3
            time.sleep(0.04)
        assert node.run("table status --wait 1m")["tables"][0]["rows"] == sent
        time.sleep(15)
        counts = {name: len(list((table / name).iterdir())) for name in ["data", "manifests", "metadata"]}
        print(f"files after {hint.read_text()} versions: {counts}")


def file_times(table: Path) -> list[range]:
    """The milliseconds of `kafka_timestamp` that each file of the current snapshot spans."""

    def entries(url: str) -> list:
        return list(fastavro.reader(io.BytesIO(Path(url.removeprefix("file://")).read_bytes())))

    def millis(bounds: list[dict]) -> int:
        return next(int.from_bytes(bound["value"], "little") for bound in bounds if bound["key"] == 3) // 1000

    version = (table / "metadata/version-hint.text").read_text()
    snapshot = json.loads((table / f"metadata/v{version}.metadata.json").read_text())["snapshots"][-1]
    listed = [entry for one in entries(snapshot["manifest-list"]) for entry in entries(one["manifest_path"])]
    files = [entry["data_file"] for entry in listed if entry["status"] != 2]
    return [range(millis(file["lower_bounds"]), millis(file["upper_bounds"]) + 1) for file in files]


def month(binary: str, folder: str, partitions: int = 12) -> None:
    """A backfill of 30 days, and then the erasure of a key that every file has, beside another table."""
    count, hour, first = 1_200_000, 3_600_000, int(time.time() - 31 * 86_400) * 1000
    with started(binary, folder, f"file://{folder}/lake") as node:
        node.run(f"topic create month -p {partitions} -c retention.ms=-1")
        for number in range(count):
            value, at = random.randbytes(250), first + number * 720 * hour // count
            node.producer.produce("month", value, f"user-{number % 5_000}", timestamp=at)
            node.producer.poll(0)
        assert node.producer.flush(60) == 0
        began = time.monotonic()
        node.turn("month", "append")
        node.peak_until([count])
        files = file_times(Path(folder, "lake/month"))
        hours = range(first, first + 720 * hour, hour)
        opened = [sum(file.start < at + hour and at < file.stop for file in files) for at in hours]
        print(f"an hour is in {spread(opened)} of {len(files)} files, after {time.monotonic() - began:.1f} s")
        node.run("topic create other -p 1 -c chronik.table=append -c chronik.table.interval.ms=100")
        began, delays = time.monotonic(), list[float]()
        with ThreadPoolExecutor() as pool:
            erasure = pool.submit(node.run, "table erase month --quiet --key user-7")
            while not erasure.done():
                node.fill("other", [b"value"])
                sent = time.monotonic()
                while node.rows()[1] != len(delays) + 1:
                    time.sleep(0.02)
                delays.append(time.monotonic() - sent)
        assert erasure.result()["rows"] == count // 5_000 == count - (node.rows()[0] or 0)
        print(f"erased in {time.monotonic() - began:.1f} s; another table's longest delay: {max(delays):.2f} s")


def main() -> None:
    binary, parts = sys.argv[1], {part.__name__: part for part in [backfill, many, latency, commits, month]}
    with tempfile.TemporaryDirectory(dir=TARGET) as store, ExitStack() as running:
        start_store(store, running)
        for name in sys.argv[2:] or parts:
            with tempfile.TemporaryDirectory(dir=TARGET) as folder:
                parts[name](binary, folder)


if __name__ == "__main__":
    main()
