"""Iceberg tables beside requests that hang, and on their second day."""

import json
import os
import struct
import time
from contextlib import ExitStack

from confluent_kafka import Producer
from confluent_kafka import schema_registry as sr
from confluent_kafka.admin import NewTopic
from far_store import HANG, REFUSE, FarStore
from harness import RECORDS, Context, eventually, test
from serializers import connect

from suites import confluent
from suites.lake import APPEND, FAST, GATE_ENGINES, Lake
from suites.migration import WAIT_SECONDS, read, trim
from suites.registry import chronik
from suites.tables import SOLE, record_type

DAY_MS = 86_400_000


def produce(lake: Lake, topic: str, values: list[bytes], partitions: int = 1) -> None:
    producer = Producer({"bootstrap.servers": lake.context.bootstrap})
    for number, value in enumerate(values):
        producer.produce(topic, value, partition=number % partitions)
    assert producer.flush(WAIT_SECONDS) == 0


@test("tables.hanging_uploads", RECORDS, seconds_max=300, **SOLE)
def hanging_uploads(context: Context) -> None:
    """Large files that are never stored hold most of the memory, and delay no other table."""
    with ExitStack() as cleanup:
        lake = Lake(context, cleanup, "minio")
        lake.store.fault = lambda request: HANG if "-stuck-" in request.key and ".parquet" in request.key else None
        stuck = [lake.create("stuck", 1, {}) for _ in range(3)]
        for topic in stuck:
            produce(lake, topic, [os.urandom(500_000) for _ in range(70)])
            lake.configure(topic, APPEND)
            eventually("a file is being stored", lambda topic=topic: lake.store.puts(f"{topic}/data/"), WAIT_SECONDS)
        other = lake.create("other", 50)
        produce(lake, other, [b"value"] * 50, 50)
        assert lake.catch_up(other)["rows"] == 50
        uploads = [lake.store.puts(f"{topic}/data/") for topic in stuck]
        assert [len(puts) for puts in uploads] == [1, 1, 1], "none has timed out yet"
        assert uploads[0][0].size > 30 << 20 and sum(puts[0].size for puts in uploads) < 57 << 20, uploads


@test("tables.hanging_registry", RECORDS, seconds_max=200, undisturbed=True, **SOLE)
def hanging_registry(context: Context) -> None:
    """An external registry never answers for one schema. That delays only its table, and makes no bad row."""
    with ExitStack() as cleanup:
        proxy = FarStore(context.registry.removeprefix("http://"))
        cleanup.callback(proxy.close)
        lake = Lake(context, cleanup, "directory", settings={"chronik.console.registry.url": proxy.url})
        topics = stuck, other = lake.create("stuck", 1, FAST), lake.create("other")
        schema = lambda topic: sr.Schema(json.dumps(record_type(topic[-12:].rjust(13, "R"), n="long")), "AVRO")  # noqa: E731
        ids = {topic: connect(context).register_schema(f"{topic}-value", schema(topic)) for topic in topics}
        is_stuck = lambda request: request.key == f"ids/{ids[stuck]}"  # noqa: E731
        proxy.fault = lambda request: HANG if is_stuck(request) else None
        produce(lake, stuck, [b"without a schema", struct.pack(">bib", 0, ids[stuck], 2)])
        eventually("the schema is looked up", lambda: any(map(is_stuck, proxy.requests)))
        produce(lake, other, [struct.pack(">bib", 0, ids[other], 2)])
        assert lake.catch_up(other)["rows"] == 1
        assert lake.status(stuck)["error"] is None, "its lookup has not timed out yet"
        eventually("the status names the registry", lambda: "look up a schema" in str(lake.status(stuck)["error"]), 60)
        assert lake.status(stuck)["rows"] == 1
        proxy.fault = lambda _: None
        assert {"rows": 2, "bad_rows": 0}.items() <= lake.catch_up(stuck).items()


@test("tables.second_day", RECORDS, seconds_max=200, **SOLE)
def second_day(context: Context) -> None:
    """Rows expire, the log moves past a table that is off, and then a new topic takes the name."""
    with ExitStack() as cleanup:
        lake, now_ms = Lake(context, cleanup, "directory", engines=GATE_ENGINES), int(time.time() * 1000)
        cluster, topic = lake.context, lake.create("aging")
        producer = Producer({"bootstrap.servers": cluster.bootstrap})

        def add(*ages_days: int) -> None:
            for age in ages_days:
                producer.produce(topic, b"%d" % age, timestamp=now_ms - age * DAY_MS)
            assert producer.flush(WAIT_SECONDS) == 0

        def offsets(engine: str) -> list[object]:
            return [row["kafka_offset"] for row in lake.rows(engine, topic)]

        add(5, 4)
        assert lake.catch_up(topic)["rows"] == 2
        add(1, 4, 0, 0, 0, 0)
        trim(cluster, topic, 0, 2)
        assert {"rows": 8, "gaps": []}.items() <= lake.catch_up(topic).items()
        lake.configure(topic, {"chronik.table": "off"})
        add(0, 0, 0)
        trim(cluster, topic, 0, 10)
        lake.configure(topic, APPEND | {"chronik.table.retention.ms": 3 * DAY_MS})
        eventually("the old rows are gone", lambda: lake.status(topic)["rows"] == 6, WAIT_SECONDS)
        lake.nodes.kill(1)
        lake.nodes.start(1)
        assert [(gap["from"], gap["to"]) for gap in lake.catch_up(topic)["gaps"]] == [(8, 10)]
        assert "with a gap" in str(lake.report("cluster", "status")["findings"])
        assert [offsets(engine) for engine in GATE_ENGINES] == [[2, 4, 5, 6, 7, 10]] * 2

        chronik(cluster, "topic", "delete", topic)
        chronik(cluster, "topic", "create", topic, "--partitions", "1", "--config", "chronik.table=append")
        chronik(cluster, "produce", topic, stdin="new\n")
        eventually("the table is stopped", lambda: lake.status(topic)["state"] == "stopped")
        assert "chronik table resume" in str(lake.report("cluster", "status")["findings"])
        chronik(cluster, "table", "resume", topic)
        lake.catch_up(topic)
        assert offsets("duckdb") == [0, 2, 4, 5, 6, 7, 10]


@test("tables.open_transaction", RECORDS, seconds_max=200, **SOLE)
def open_transaction(context: Context) -> None:
    """`--wait` does not succeed while a committed record lies behind an open transaction."""
    with ExitStack() as cleanup:
        lake = Lake(context, cleanup, "directory", settings={"transaction.state.log.num.partitions": 1})
        topic = lake.create("held")
        holder = Producer({"bootstrap.servers": lake.context.bootstrap, "transactional.id": topic})
        holder.init_transactions(WAIT_SECONDS)
        holder.begin_transaction()
        holder.produce(topic, b"aborted")
        assert holder.flush(WAIT_SECONDS) == 0
        produce(lake, topic, [b"committed"])
        report = lake.report("table", "status", "--wait", "3s")
        assert not report["healthy"] and not report["problems"] and not report["tables"][0]["rows"], report
        holder.abort_transaction(WAIT_SECONDS)
        assert lake.catch_up(topic)["rows"] == 1


@test("tables.compacted", RECORDS, seconds_max=600, **SOLE)
def compacted(context: Context) -> None:
    """Two event types with the same field, and tombstones: each is its own row, although two writers die in outages of
    the store. Then one key is erased."""
    with ExitStack() as cleanup:
        lake = Lake(context, cleanup, "minio", 3, {"log.cleaner.backoff.ms": 100}, GATE_ENGINES)
        eager = {"cleanup.policy": "compact", "segment.ms": "1", "min.cleanable.dirty.ratio": "0",
                 "delete.retention.ms": "0"}
        topic, plain = context.topic("table"), context.topic("plain")
        admin = confluent.admin(lake.context)
        for name, config in [(topic, eager | FAST), (plain, eager)]:
            admin.create_topics([NewTopic(name, 1, 3, config=config)])[name].result(WAIT_SECONDS)
        lake.catch_up(topic)
        registry, types = connect(lake.context), ["Deposited", "Withdrawn"]
        schemas = {name: sr.Schema(json.dumps(record_type(name, cents="long")), "AVRO") for name in types}
        ids = {name: registry.register_schema(name, schema) for name, schema in schemas.items()}
        producer = Producer({"bootstrap.servers": lake.context.bootstrap, "enable.idempotence": True, "log_level": 0})
        sent = []
        for _ in range(2):
            lake.store.fault = lambda _: REFUSE
            for cents in range(24):
                key, kind = f"key {cents % 2}", [*types, None][cents % 3]
                for name in [topic, plain]:
                    producer.produce(name, kind and struct.pack(">bib", 0, ids[kind], 2 * cents), key)
                assert producer.flush(WAIT_SECONDS) == 0
                sent.append((key, kind, ids.get(kind), kind and cents, kind is None))
            eventually("the other topic is compacted", lambda: len(read(lake.context, plain, 0)) < 10, WAIT_SECONDS)
            lake.nodes.kill(killed := lake.status(topic)["writer"])
            lake.store.fault = lambda _: None
            has_writer = lambda killed=killed: lake.status(topic, killed)["rows"]  # noqa: E731
            eventually("another node writes the table", has_writer, WAIT_SECONDS)
            lake.nodes.start(killed)
            eventually("all replicas are in sync", lake.is_in_sync, WAIT_SECONDS)
            assert not lake.catch_up(topic)["gaps"]

        def rows(engine: str) -> list[tuple]:
            columns = ["kafka_key", "kafka_type", "kafka_schema_id", "cents", "kafka_tombstone"]
            return [tuple(row[name] for name in columns) for row in lake.rows(engine, topic)]

        lake.configure(topic, {"chronik.table.history.ms": DAY_MS})
        assert rows("duckdb") == sent
        assert lake.report("table", "erase", topic, "--key", "key 0")["rows"] == len(sent) // 2
        assert [rows(engine) for engine in GATE_ENGINES] == [sent[1::2]] * 2
        eventually("the topic is compacted", lambda: len(read(lake.context, topic, 0)) < 10, WAIT_SECONDS)
