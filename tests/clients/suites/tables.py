"""Topics as Iceberg tables: four engines read exactly what a `read_committed` consumer reads."""

import base64
import datetime
import decimal
import io
import json
import os
import re
import signal
import struct
import threading
import time
from contextlib import ExitStack
from pathlib import Path

import fastavro
from confluent_kafka import KafkaException, Producer
from confluent_kafka import schema_registry as sr
from confluent_kafka.admin import NewTopic
from far_store import REFUSE
from harness import RECORDS, Context, Started, eventually, test
from records import Record
from serializers import connect

from suites import confluent, stores
from suites.lake import CLIENTS, ENGINES, FAST, GATE_ENGINES, READER, Lake, Row, reader_programs
from suites.migration import WAIT_SECONDS, read
from suites.registry import chronik

PARTITIONS = 3
SOLE = {"alone": True, "registry": True}
EPOCH = datetime.datetime(1970, 1, 1, tzinfo=datetime.UTC)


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


class Load(threading.Thread):
    """Transactions of which each third aborts. Each tenth record is cut off."""

    def __init__(self, context: Context, topic: str, ids: list[int]):
        super().__init__(daemon=True)
        config = {"bootstrap.servers": context.bootstrap, "transactional.id": topic, "log_level": 0}
        # By default it waits a minute for a paused coordinator.
        config |= {"socket.timeout.ms": 5000, "socket.connection.setup.timeout.ms": 3000}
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

    row = dict.fromkeys(["kafka_key_bytes", "kafka_value", "kafka_value_bytes", "kafka_note", "kafka_schema_guid"])
    row |= dict.fromkeys(["id", "at", "price", "items", "tags", "price_string"])
    row |= {
        "kafka_partition": partition,
        "kafka_offset": offset,
        "kafka_timestamp": (EPOCH + datetime.timedelta(milliseconds=record.timestamp)).isoformat(),
        "kafka_headers": [header(*pair) for pair in record.headers],
        "kafka_key": record.key and record.key.decode(),
        "kafka_error": len(record.value) == 7,
        "kafka_tombstone": False,
        "kafka_schema_id": struct.unpack_from(">bi", record.value)[1],
        "kafka_type": None if len(record.value) == 7 else "Order",
    }
    if row["kafka_error"]:
        return row | {"kafka_value_bytes": record.value.hex()}
    version = ids.index(struct.unpack_from(">bi", record.value)[1])
    order = fastavro.schemaless_reader(io.BytesIO(record.value[5:]), SCHEMAS[version])
    items = [{"sku": item["sku"], "day": item["day"].isoformat() if version else None} for item in order["items"]]
    row |= {"id": order["id"], "at": order["at"].isoformat(), "items": items, "tags": order["tags"]}
    return row | {"price_string" if version == 2 else "price": str(order["price"])}


def as_read_by(engine: str, row: Row) -> Row:
    """ClickHouse has no null list or map, and PyIceberg 0.12 reads a null list of structs as an empty one."""
    lists = {"items": row["items"] or []} if engine in ["pyiceberg", "clickhouse"] else {}
    return row | lists | ({"tags": row["tags"] or {}} if engine == "clickhouse" else {})


# The store, and the engines that read it.
FORMS = {"minio": ("minio", GATE_ENGINES), "directory": ("directory", GATE_ENGINES), "all_engines": ("minio", ENGINES)}


@test("tables.exactly_once", RECORDS, seconds_max=900, each=list(FORMS), long=["directory", "all_engines"], **SOLE)
def exactly_once(context: Context, form: str) -> None:
    """The leader that writes the table is killed, and the next one paused. MinIO refuses, and then stops."""
    kind, engines = FORMS[form]
    with ExitStack() as cleanup:
        lake = Lake(context, cleanup, kind, 3, {"transaction.state.log.num.partitions": 1}, engines)
        nodes, cluster, store, topic = lake.nodes, lake.context, lake.store, context.topic("table")
        admin, registry = confluent.admin(cluster), connect(cluster)
        admin.create_topics([NewTopic(topic, PARTITIONS, 3)])[topic].result(WAIT_SECONDS)
        eventually("the topic is led", lambda: confluent.led(cluster, topic, PARTITIONS))
        registry.set_compatibility(f"{topic}-value", "NONE")
        ids = [registry.register_schema(f"{topic}-value", sr.Schema(json.dumps(one), "AVRO")) for one in SCHEMAS]
        load = Load(cluster, topic, ids)
        load.goes_on()
        lake.configure(topic, FAST)

        def advances(without: int | None = None) -> int:
            """Returns the writer."""
            load.goes_on()
            rows = eventually("the table has rows", lambda: lake.status(topic, without)["rows"], WAIT_SECONDS)
            has_grown = lambda: (now := lake.status(topic, without))["rows"] and now["rows"] > rows and now["writer"]  # noqa: E731
            return eventually("the table grows", has_grown, WAIT_SECONDS)

        nodes.kill(killed := advances())
        load.version = 1
        assert advances(killed) != killed
        nodes.start(killed)
        if store:
            store.fault = lambda _: REFUSE
            eventually("the status names the store", lambda: "403" in str(lake.status(topic)["error"]), WAIT_SECONDS)
            store.fault = lambda _: None
            advances()
            store.process.send_signal(signal.SIGSTOP)
            load.goes_on()
        eventually("all replicas are in sync", lake.is_in_sync, WAIT_SECONDS)
        paused = lake.status(topic)["writer"]
        nodes.running[paused].program.send_signal(signal.SIGSTOP)
        load.version = 2
        load.goes_on()
        if store:
            # The requests of the paused writer now arrive late.
            store.process.send_signal(signal.SIGCONT)
        assert advances(paused) != paused
        nodes.running[paused].program.send_signal(signal.SIGCONT)
        advances()
        load.stops.set()
        load.join()
        assert load.has_ended

        records = [(partition, *one) for partition in range(PARTITIONS) for one in read(cluster, topic, partition)]
        expected = [expected_row(ids, *record) for record in records]
        final = {"rows": len(expected), "bad_rows": sum(row["kafka_error"] for row in expected), "gaps": []}
        assert final["bad_rows"] > 0 and final.items() <= lake.catch_up(topic).items()
        if store:
            is_idle = lambda: time.monotonic() - store.requests[-1].time > 6  # noqa: E731
            eventually("an idle table makes no request", is_idle, WAIT_SECONDS)
        else:
            lists = lambda: list(Path(lake.url.removeprefix("file://"), topic).glob("manifests/*-list.avro"))  # noqa: E731
            eventually("the history is swept", lambda: len(lists()) == 1, WAIT_SECONDS)
        for engine in engines:
            rows = lake.rows(engine, topic, by_path=engine in GATE_ENGINES)
            wanted = [as_read_by(engine, row) for row in expected]
            differing = next((pair for pair in zip(rows, wanted, strict=False) if pair[0] != pair[1]), None)
            assert (differing, len(rows)) == (None, len(expected)), (engine, differing, len(rows), len(expected))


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


READERS = {"short": GATE_ENGINES, "long": [engine for engine in ENGINES if engine not in GATE_ENGINES]}


@test("tables.types", RECORDS, seconds_max=900, each=list(READERS), long=["long"], **SOLE)
def types(context: Context, form: str) -> None:
    """Protobuf and JSON Schema values become typed columns, read through the catalog. An empty topic has a table."""
    with ExitStack() as cleanup:
        lake = Lake(context, cleanup, "minio" if form == "long" else "directory", engines=READERS[form])
        empty, *topics = (lake.create("with.dots") for _ in range(len(TYPED) + 1))
        for topic, ((text, kind), value, _) in zip(topics, TYPED, strict=True):
            chronik(lake.context, "schema", "register", f"{topic}-value", "-", "--type", kind, stdin=text)
            chronik(lake.context, "produce", topic, "--encode", stdin=json.dumps(value))
        assert [lake.catch_up(topic)["rows"] for topic in [empty, *topics]] == [0, 1, 1]
        for engine in READERS[form]:
            assert lake.rows(engine, empty) == []
            for topic, (_, _, expected) in zip(topics, TYPED, strict=True):
                (row,) = lake.rows(engine, topic)
                typed = {name: value for name, value in row.items() if not name.startswith("kafka_")}
                if engine == "clickhouse" and "größe" in typed:
                    # It has no timestamp without a time zone.
                    typed["größe"]["seen"] = typed["größe"]["seen"].removesuffix("+00:00")
                assert (row["kafka_error"], row["kafka_value_bytes"], typed) == (False, None, expected), (engine, row)


@test("tables.secured", RECORDS, seconds_max=300, **SOLE)
def secured(context: Context) -> None:
    """The guide's DuckDB example works on a cluster from `cluster init --tables`."""
    section = (CLIENTS.parents[1] / "docs/tables.md").read_text().split("\n## ")[3]
    bundle, query = re.search(r"`(cat .*?)`.*```sql\n(.*?)```", section, re.DOTALL).groups()
    # A generated cluster has fixed ports, so it gets a loopback address of its own.
    host, folder = f"127.251.{os.getpid() // 250 % 250}.{os.getpid() % 250 + 1}", Path(context.path("secured"))
    folder.mkdir()
    env = ["env", "-C", str(folder), f"XDG_CONFIG_HOME={folder}", f"PATH={Path(context.chronik).parent}:/usr/bin:/bin"]
    with ExitStack() as cleanup:
        store, (url, variables) = stores.far_store(context, cleanup, "minio")
        (folder / "bucket.env").write_text("".join(f"{name}={value}\n" for name, value in variables.items()))
        (folder / "order.avsc").write_text(json.dumps(record_type("Order", customer="string", cents="long")))
        init = f"chronik cluster init --dir prod {host} --tables {url} --environment bucket.env"
        context.run([*env, "sh", "-c", init])
        start = f"set -a && . prod/{host}/environment && exec chronik start --config prod/{host}/chronik.toml"
        node = Started(context, [*env, "sh", "-c", start])
        cleanup.callback(node.program.kill)
        steps = f"""chronik cluster status --wait-healthy 60s
            chronik topic create orders --config chronik.table=append
            chronik schema register orders-value order.avsc
            echo '{{"customer": "Ada", "cents": 4711}}' | chronik produce orders --encode
            chronik table status --wait 1m
            chronik user create ada --role viewer --generate-password --output ada.password
            {bundle}"""
        context.run([*env, "sh", "-ec", steps], seconds_max=WAIT_SECONDS)
        minio = f"'us-east-1', ENDPOINT '{store.url.removeprefix('http://')}', USE_SSL false, URL_STYLE 'path'"
        filled = {"kafka-1": host, "ACCESS_KEY": stores.ACCOUNT, "SECRET_KEY": stores.SECRET, "'eu-central-1'": minio}
        filled |= {"USER:PASSWORD": f"ada:{(folder / 'ada.password').read_text().strip()}"}
        query = re.sub("|".join(filled), lambda found: filled[found[0]], query)
        reader = [str(reader_programs(False) / "python"), READER, "duckdb", "-"]
        printed = context.run([*env, "AWS_EC2_METADATA_DISABLED=true", *reader], query.encode()).decode()
        assert "('Ada', 4711)" in printed, printed


@test("tables.guide", RECORDS, seconds_max=900, each=list(READERS), long=["long"], **SOLE)
def guide(context: Context, form: str) -> None:
    """The queries of the guide work as they are written, with a login."""
    querying = (CLIENTS.parents[1] / "docs/tables.md").read_text().split("\n## ")[2]
    queries = dict(zip(ENGINES, re.findall(r"```\w+\n(.*?)```", querying, re.DOTALL), strict=True))
    with ExitStack() as cleanup:
        lake = Lake(context, cleanup, "minio", engines=READERS[form])
        chronik(lake.context, "topic", "create", "orders", "--config", "chronik.table=append")
        schema = json.dumps(record_type("Order", customer="string", cents="long"))
        chronik(lake.context, "schema", "register", "orders-value", "-", stdin=schema)
        lines = "".join(f'{{"customer": "Ada", "cents": {cents}}}\n' for cents in [4000, 711])
        chronik(lake.context, "produce", "orders", "--encode", stdin=lines)
        lake.catch_up("orders")
        lake.nodes.kill(1)
        lake.nodes.commands[1][:0] = ["env", "CHRONIK_ADMIN_PASSWORD=guide-password"]
        lake.nodes.commands[1] += ["--listen", "SASL_PLAINTEXT://127.0.0.1:0"]
        lake.nodes.start(1)
        filled = {
            "http://localhost:9080/iceberg": lake.catalog(),
            "s3://lake": lake.url,
            "https://s3.amazonaws.com/lake": f"{lake.store.url}/{stores.BUCKET}",
            "ACCESS_KEY": stores.ACCOUNT,
            "SECRET_KEY": stores.SECRET,
            "BASE64": base64.b64encode(b"admin:guide-password").decode(),
            "USER": "admin",
            "PASSWORD": "guide-password",
        }
        for engine in READERS[form]:
            query = re.sub("|".join(map(re.escape, filled)), lambda found: filled[found[0]], queries[engine])
            printed = lake.run_script(engine, query)
            assert len(re.findall(r"Ada\W.*4711", printed)) == max(query.count("SELECT"), 1), (engine, printed)
