"""Topics as Iceberg tables: DuckDB and PyIceberg read exactly what a `read_committed` consumer reads."""

import datetime
import decimal
import fcntl
import hashlib
import io
import json
import signal
import struct
import subprocess
import sys
import threading
import time
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path

import fastavro
from confluent_kafka import KafkaException, Producer
from confluent_kafka import schema_registry as sr
from confluent_kafka.admin import NewTopic
from far_store import HANG, REFUSE
from harness import RECORDS, Context, Started, eventually, test
from records import Record
from serializers import connect

from suites import confluent, stores
from suites.migration import WAIT_SECONDS, Nodes, read, trim
from suites.registry import chronik

CLIENTS = Path(__file__).parents[1]
ENGINES = ["duckdb", "pyiceberg"]
PARTITIONS = 3
SOLE = {"alone": True, "registry": True}
EPOCH = datetime.datetime(1970, 1, 1, tzinfo=datetime.UTC)
Row = dict[str, object]


def record_type(name: str, **fields: object) -> dict:
    return {"type": "record", "name": name, "fields": [{"name": key, "type": of} for key, of in fields.items()]}


def order_type(price: object, **more: object) -> dict:
    item = record_type("Item", sku="string", **more)
    at = {"type": "long", "logicalType": "timestamp-micros"}
    tags = ["null", {"type": "map", "values": "double"}]
    return record_type("Order", id="long", at=at, price=price, items={"type": "array", "items": item}, tags=tags)


DECIMAL = {"type": "bytes", "logicalType": "decimal", "precision": 9, "scale": 2}
DATE = {"type": "int", "logicalType": "date"}
# The second adds a nested field, and the third changes a type.
SCHEMAS = [order_type(DECIMAL), order_type(DECIMAL, day=DATE), order_type("string", day=DATE)]


def reader_python() -> str:
    pins = CLIENTS / "table-readers.txt"
    folder = stores.TOOLS / f"table-readers-{hashlib.sha256(pins.read_bytes()).hexdigest()[:8]}"
    with pins.open() as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not (folder / "complete").exists():
            subprocess.run([sys.executable, "-m", "venv", "--clear", folder], check=True)
            subprocess.run([folder / "bin/pip", "install", "-q", "--no-deps", "-r", pins], check=True)
            (folder / "complete").touch()
    return str(folder / "bin/python")


class Load(threading.Thread):
    """Transactions of which each third aborts. Each tenth record is cut off."""

    def __init__(self, context: Context, topic: str, ids: list[int]):
        super().__init__(daemon=True)
        config = {"bootstrap.servers": context.bootstrap, "transactional.id": topic, "log_level": 0}
        self.producer = Producer(config | {"compression.type": "lz4", "topic.metadata.refresh.interval.ms": 1000})
        self.topic, self.ids, self.version, self.count = topic, ids, 0, 0
        self.stops, self.has_ended = threading.Event(), False
        self.start()

    def run(self) -> None:
        self.producer.init_transactions(WAIT_SECONDS)
        while not self.stops.wait(0.02):
            self.producer.begin_transaction()
            try:
                for number in range(self.count * 6, self.count * 6 + 6):
                    headers = [("text", "ü"), ("binary", b"\0"), ("none", None)][: number % 4]
                    key = f"key {number}" if number % 5 else None
                    self.producer.produce(self.topic, self.value(number), key, number % PARTITIONS, headers=headers)
                self.producer.flush(WAIT_SECONDS)
                end = self.producer.commit_transaction if self.count % 3 else self.producer.abort_transaction
                end(WAIT_SECONDS)
            except KafkaException as error:
                if not error.args[0].txn_requires_abort():
                    raise
                self.producer.abort_transaction(WAIT_SECONDS)
            self.count += 1
        self.has_ended = True

    def value(self, number: int) -> bytes:
        version, price, out = self.version, decimal.Decimal(number - 50).scaleb(-2), io.BytesIO()
        order = {
            "id": number,
            "at": EPOCH + datetime.timedelta(microseconds=number * 1_000_003),
            "price": str(price) if version == 2 else price,
            "items": [{"sku": f"s{at}", "day": datetime.date(2026, 1, 1 + at)} for at in range(number % 4)],
            "tags": [None, {}, {"map": 0.5}, {"a": 1.0, "b": -2.5}][number // 2 % 4],
        }
        fastavro.schemaless_writer(out, SCHEMAS[version], order)
        value = struct.pack(">bi", 0, self.ids[version]) + out.getvalue()
        return value[:7] if number % 10 == 7 else value

    def goes_on(self) -> None:
        goal = self.count + 15
        eventually("the load goes on", lambda: self.count >= goal, WAIT_SECONDS)


def expected_row(ids: list[int], partition: int, offset: int, record: Record) -> Row:
    def header(key: bytes | str, value: bytes | None) -> Row:
        is_text = value is not None and b"\0" not in value
        return {
            "key": key.decode() if isinstance(key, bytes) else key,
            "value": value.decode() if is_text else None,
            "value_bytes": value.hex() if value and not is_text else None,
        }

    row = dict.fromkeys(["kafka_key_bytes", "kafka_value", "kafka_value_bytes"])
    row |= dict.fromkeys(["id", "at", "price", "items", "tags", "price_string"])
    row |= {
        "kafka_partition": partition,
        "kafka_offset": offset,
        "kafka_timestamp": (EPOCH + datetime.timedelta(milliseconds=record.timestamp)).isoformat(),
        "kafka_headers": [header(*pair) for pair in record.headers],
        "kafka_key": record.key and record.key.decode(),
        "kafka_error": len(record.value) == 7,
    }
    if row["kafka_error"]:
        return row | {"kafka_value_bytes": record.value.hex()}
    version = ids.index(struct.unpack_from(">bi", record.value)[1])
    order = fastavro.schemaless_reader(io.BytesIO(record.value[5:]), SCHEMAS[version])
    items = [{"sku": item["sku"], "day": item["day"].isoformat() if version else None} for item in order["items"]]
    row |= {"id": order["id"], "at": order["at"].isoformat(), "items": items, "tags": order["tags"]}
    return row | {"price_string" if version == 2 else "price": str(order["price"])}


def table_rows(context: Context, env: list[str], engine: str, location: str) -> list[Row]:
    command = [*env, reader_python(), str(CLIENTS / "table_reader.py"), engine, location]
    rows = [json.loads(line) for line in context.run(command).splitlines()]
    rows = [row | {"kafka_error": row["kafka_error"] is not None} for row in rows]
    return sorted(rows, key=lambda row: (row["kafka_partition"], row["kafka_offset"]))


def start_writer(context: Context, env: list[str], url: str, *topics: str, retention_ms: int = -1) -> Started:
    """It commits five times a second, and keeps a second of history."""
    program = str(Path(context.chronik).parent / "examples" / "write_tables")
    times = ["200", "1000", str(retention_ms)]
    return Started(context, [*env, program, context.bootstrap, context.registry, url, *times, *topics])


def status(writer: Started, topic: str) -> dict:
    statuses = (json.loads(line) for line in reversed(writer.said().split("\n")[:-1]))
    return next((one for one in statuses if one["topic"] == topic), {"rows": None, "errors": []})


@test("tables.exactly_once", RECORDS, seconds_max=400, each=["minio", "directory"], long=["directory"], **SOLE)
def exactly_once(context: Context, kind: str) -> None:
    """Two writers serve one table while they and the leaders are killed and paused, and the store refuses."""
    reader_python()
    with ExitStack() as cleanup:
        if kind == "minio":
            store, (url, variables) = stores.far_store(context, cleanup, kind)
        else:
            store, (url, variables) = None, stores.directory(context, cleanup)
        env = ["env", *(f"{name}={value}" for name, value in variables.items())]
        nodes = Nodes(context, cleanup, 3, {"transaction.state.log.num.partitions": 1})
        cluster, topic, registry = nodes.context, context.topic("table"), connect(context)
        admin = confluent.admin(cluster)
        admin.create_topics([NewTopic(topic, PARTITIONS, 3)])[topic].result(WAIT_SECONDS)
        eventually("the topic is led", lambda: confluent.led(cluster, topic, PARTITIONS))
        registry.set_compatibility(f"{topic}-value", "NONE")
        ids = [registry.register_schema(f"{topic}-value", sr.Schema(json.dumps(one), "AVRO")) for one in SCHEMAS]
        load, writers = Load(cluster, topic, ids), [start_writer(cluster, env, url, topic) for _ in range(2)]

        def advances(writer: Started) -> None:
            load.goes_on()
            rows = status(writer, topic)["rows"] or 0
            eventually("the table grows", lambda: (status(writer, topic)["rows"] or 0) > rows, WAIT_SECONDS)

        def leader() -> int:
            return json.loads(chronik(cluster, "topic", "describe", topic, "--json"))[0]["partitions"][0]["leader"]

        eventually("a writer commits", lambda: any(status(one, topic)["rows"] for one in writers), WAIT_SECONDS)
        writers[0].program.send_signal(signal.SIGSTOP)
        nodes.kill(killed := leader())
        advances(writers[1])
        nodes.start(killed)
        load.version = 1
        writers[0].program.send_signal(signal.SIGCONT)
        load.goes_on()
        if store:
            store.fault = lambda _: REFUSE
            is_refused = lambda: "403" in str(status(writers[0], topic)["errors"])  # noqa: E731
            eventually("the status names the store", is_refused, WAIT_SECONDS)
            store.fault = lambda _: None
        writers[1].program.kill()
        paused = nodes.running[leader()].program
        paused.send_signal(signal.SIGSTOP)
        load.version = 2
        time.sleep(8)
        paused.send_signal(signal.SIGCONT)
        advances(writers[0])
        load.stops.set()
        load.join()
        assert load.has_ended

        records = [(partition, *one) for partition in range(PARTITIONS) for one in read(cluster, topic, partition)]
        expected = [expected_row(ids, *record) for record in records]
        counts = {"rows": len(expected), "bad_rows": sum(row["kafka_error"] for row in expected)}
        final = {"topic": topic, **counts, "lag": 0, "gaps": 0, "errors": []}
        eventually("the table has all rows", lambda: status(writers[0], topic) == final, WAIT_SECONDS)
        assert counts["bad_rows"] > 0
        if store:
            is_idle = lambda: time.monotonic() - store.requests[-1].time > 6  # noqa: E731
            eventually("an idle table makes no request", is_idle, WAIT_SECONDS)
        else:
            lists = lambda: list(Path(url.removeprefix("file://"), topic).glob("manifests/*-list.avro"))  # noqa: E731
            eventually("the history is swept", lambda: len(lists()) == 1, WAIT_SECONDS)
        for engine in ENGINES:
            rows = table_rows(context, env, engine, f"{url}/{topic}")
            # PyIceberg 0.12 reads a null list of structs as an empty one.
            wanted = [row | {"items": row["items"] or []} for row in expected] if engine == "pyiceberg" else expected
            differing = next((pair for pair in zip(rows, wanted, strict=False) if pair[0] != pair[1]), None)
            assert (differing, len(rows)) == (None, len(expected)), (engine, differing, len(rows), len(expected))


@test("tables.hanging_request", RECORDS, seconds_max=200, **SOLE)
def hanging_request(context: Context) -> None:
    """A table whose file is never stored delays no other table."""
    with ExitStack() as cleanup:
        store, (url, variables) = stores.far_store(context, cleanup, "minio")
        stuck, other = (confluent.create_topic(context, name, 50) for name in ["stuck", "other"])
        store.fault = lambda request: HANG if f"{stuck}/data/" in request.key else None
        producer = Producer({"bootstrap.servers": context.bootstrap})
        writer = start_writer(context, ["env", *(f"{name}={of}" for name, of in variables.items())], url, stuck, other)
        for topic in [stuck, other]:
            for partition in range(50):
                producer.produce(topic, b"value", partition=partition)
            assert producer.flush(WAIT_SECONDS) == 0
            eventually("a file is being stored", lambda: store.puts(f"{stuck}/data/"))
        eventually("the other table has its rows", lambda: status(writer, other)["rows"] == 50)
        assert not status(writer, stuck)["rows"]


PROTOBUF = """syntax = "proto3";
import "google/protobuf/timestamp.proto";
import "google/type/date.proto";
message Order {
  enum State { NEW = 0; PAID = 1; }
  message Line { string sku = 1; repeated double weights = 2; }
  uint64 big = 1;
  State state = 2;
  google.protobuf.Timestamp at = 3;
  google.type.Date day = 4;
  map<int32, Line> lines = 5;
  oneof paid { string card = 6; bool cash = 7; }
  bytes blob = 8;
  Order parent = 9;
}"""
JSON_SCHEMA = {
    "type": "object",
    "properties": {
        "Id": {"type": "integer"},
        "id": {"type": "number"},
        "_partition": {"type": "string", "format": "date-time"},
        "order no.": {"type": ["string", "integer"]},
        "größe": {"type": "object", "properties": {"seen": {"type": "integer", "title": "io.debezium.time.Timestamp"}}},
    },
}
# A schema with its type, a value, and its typed columns.
TYPED = [
    (
        (PROTOBUF, "protobuf"),
        {"big": 2**64 - 1, "state": "PAID", "at": "1969-12-31T23:59:59.5Z", "day": "2026-02-28"}
        | {"lines": {"7": {"sku": "a", "weights": [0.5]}}, "cash": True, "blob": "AP8="},
        {"big": str(2**64 - 1), "state": "PAID", "at": "1969-12-31T23:59:59.500000+00:00", "day": "2026-02-28"}
        | {"lines": {"7": {"sku": "a", "weights": [0.5]}}, "card": None, "cash": True, "blob": "00ff", "parent": None},
    ),
    (
        (json.dumps(JSON_SCHEMA), "json"),
        {"Id": 1, "id": 2, "_partition": "2026-01-01T02:00:00+02:00", "order no.": "x", "größe": {"seen": 1500}},
        {"Id": 1, "id_2": 2.0, "_partition_2": "2026-01-01T00:00:00+00:00", "order no_": '"x"'}
        | {"größe": {"seen": "1970-01-01T00:00:01.500000"}},
    ),
]


@test("tables.types", RECORDS, seconds_max=200, **SOLE)
def types(context: Context) -> None:
    """Protobuf and JSON Schema values become typed columns, read through the catalog. An empty topic has a table."""
    with ExitStack() as cleanup:
        url = stores.directory(context, cleanup)[0]
        empty, *topics = (confluent.create_topic(context, "with.dots", 1) for _ in range(len(TYPED) + 1))
        for topic, ((text, kind), value, _) in zip(topics, TYPED, strict=True):
            chronik(context, "schema", "register", f"{topic}-value", "-", "--type", kind, stdin=text)
            chronik(context, "produce", topic, "--encode", stdin=json.dumps(value))
        writer = start_writer(context, [], url, empty, *topics)
        rows = lambda: [status(writer, topic)["rows"] for topic in [empty, *topics]]  # noqa: E731
        eventually("the tables have their rows", lambda: rows() == [0, 1, 1])
        for engine in ENGINES:
            assert table_rows(context, [], engine, f"{url}/{empty}") == []
            for topic, (_, _, expected) in zip(topics, TYPED, strict=True):
                (row,) = table_rows(context, [], engine, f"{writer.complained().strip()}/{topic}")
                typed = {name: value for name, value in row.items() if not name.startswith("kafka_")}
                assert (row["kafka_error"], row["kafka_value_bytes"], typed) == (False, None, expected), (engine, row)


@test("tables.second_day", RECORDS, seconds_max=200, **SOLE)
def second_day(context: Context) -> None:
    """Rows expire, the log moves past a stopped writer, and then a new topic takes the name."""
    with ExitStack() as cleanup:
        url, day_ms, now_ms = stores.directory(context, cleanup)[0], 86_400_000, int(time.time() * 1000)
        topic = confluent.create_topic(context, "aging", 1)
        producer = Producer({"bootstrap.servers": context.bootstrap})

        def produce(*ages_days: int) -> None:
            for age in ages_days:
                producer.produce(topic, b"%d" % age, timestamp=now_ms - age * day_ms)
            assert producer.flush(WAIT_SECONDS) == 0

        def serve(is_done: Callable[[dict], bool], retention_ms: int = -1) -> None:
            writer = start_writer(context, [], url, topic, retention_ms=retention_ms)
            try:
                eventually("the status is as expected", lambda: is_done(status(writer, topic)), 30)
            finally:
                writer.program.kill()

        def offsets(engine: str) -> list[object]:
            return [row["kafka_offset"] for row in table_rows(context, [], engine, f"{url}/{topic}")]

        produce(5, 4)
        serve(lambda now: now["rows"] == 2)
        produce(1, 4, 0, 0, 0, 0)
        trim(context, topic, 0, 2)
        serve(lambda now: now["rows"] == 8 and now["gaps"] == 0)
        produce(0, 0, 0)
        trim(context, topic, 0, 10)
        serve(lambda now: now["rows"] == 6 and now["gaps"] == 1, 3 * day_ms)
        assert [offsets(engine) for engine in ENGINES] == [[2, 4, 5, 6, 7, 10]] * len(ENGINES)

        chronik(context, "topic", "delete", topic)
        chronik(context, "topic", "create", topic)
        serve(lambda now: "the table holds another topic of this name" in str(now["errors"]))
        assert len(offsets("duckdb")) == 6
