"""Real serializers against the schema registry, beside `chronik consume`, `chronik produce` and the broker's checks.

These tests have not run against Confluent's server.
"""

import datetime
import decimal
import json
import os
import struct

import harness
import pytest
import raw_batches
import serializers
from confluent_kafka.schema_registry import Schema as RegisteredSchema
from confluent_kafka.schema_registry import SchemaReference, SchemaRegistryClient
from confluent_kafka.schema_registry.protobuf import ProtobufSerializer
from confluent_kafka.serialization import MessageField, SerializationContext
from google.protobuf import descriptor_pb2, descriptor_pool, message_factory
from harness import RECORDS, Context, test
from orders import FORMATS, ORDER, VALUES, Schema
from records import Record
from serializers import Program, Python, Refused

from suites import confluent
from suites.validation import INVALID_RECORD, topic_and_leader

FRANZ = os.path.join(harness.INSTALLED, "go", "franzregistry")
MODULES = os.path.join(harness.INSTALLED, "schemaregistry", "node_modules")
AVRO_LIBS = os.path.join(harness.INSTALLED, "avro-oracle", "libs")
SOURCES = os.path.dirname(os.path.dirname(os.path.abspath(__file__)))
JAVASCRIPT = os.path.join(SOURCES, "schemaregistry", "main.js")
AVRO_ORACLE = os.path.join(SOURCES, "..", "registry", "avro-oracle", "AvroOracle.java")

CHECK_IDS = {"confluent.value.schema.validation": "true"}
CHECK_PAYLOADS = {**CHECK_IDS, "chronik.schema.payload.validation": "true"}
NO_SUBJECT, NO_SCHEMA, INCOMPATIBLE = "40401", "40403", "40901"
NESTED = """syntax = "proto3"; package shop;
message Order {
  map<string, string> labels = 1;
  message Placed { int64 cents = 1; }
  message Refunded { int64 refunded = 1; }
}"""


def javascript(context: Context) -> Program:
    return Program(context, ["node", JAVASCRIPT], {"NODE_PATH": MODULES})


IN_JAVASCRIPT = {"programs": ["node"], "installed": MODULES, "long": True}
# How a client starts, and the further arguments of its tests.
CLIENTS = {
    "confluent": (Python, {"seconds_max": 180}),
    "franz": (lambda context: Program(context, [FRANZ]), {"installed": FRANZ, "long": True}),
    "confluent_js": (javascript, IN_JAVASCRIPT),
}


def for_each_client_and_format(scenario):
    """Registers a scenario, which gets a client and one of `FORMATS`."""
    for name, (start, options) in CLIENTS.items():

        @test(f"registry.{name}.{scenario.__name__}", RECORDS, each=list(FORMATS), registry=True, **options)
        def run(context: Context, format_name: str, start=start) -> None:
            scenario(context, start(context), FORMATS[format_name])


def chronik(context: Context, *words: str, stdin: str = "") -> str:
    return context.run([context.chronik, *words, "--bootstrap", context.bootstrap], stdin.encode()).decode()


def chronik_consume(context: Context, topic: str, *words: str) -> list:
    lines = chronik(context, "consume", topic, "--from-beginning", "--decode", *words).splitlines()
    return [json.loads(line, parse_float=decimal.Decimal) for line in lines]


def chronik_produce(context: Context, topic: str, schema: Schema, text: str) -> None:
    message = ["--value-message", schema.message] if schema.message else []
    chronik(context, "produce", topic, "--encode", *message, stdin=text)


def read_orders(context: Context, client, topic: str, schema: Schema) -> list:
    orders = [client.deserialize(topic, schema, record) for record in confluent.consume(context, topic)[1]]
    # Protobuf's libraries print 64-bit integers as strings.
    return [{**order, "total": int(order["total"])} if schema.message else order for order in orders]


def id_of(record: Record) -> int:
    magic, schema_id = struct.unpack_from(">bi", record.value)
    assert magic == 0, record
    return schema_id


def versions(context: Context, topic: str) -> list[int]:
    return serializers.connect(context).get_versions(f"{topic}-value")


@for_each_client_and_format
def roundtrip(context: Context, client, schema_of) -> None:
    """With auto.register.schemas, to a topic that checks every payload."""
    topic = confluent.create_topic(context, "orders", config=CHECK_PAYLOADS)
    schema, other = schema_of(topic, 1), {**ORDER, "total": -1, "customer": {"name": "Ada"}}
    prefixed, in_header = client.serialize(topic, schema, ORDER), client.serialize(topic, schema, other, header=True)
    assert not prefixed.headers and [name for name, _ in in_header.headers] == ["__value_schema_id"]
    assert versions(context, topic) == [1]
    confluent.produce(context, topic, [prefixed, in_header], **{"compression.type": "lz4"})
    assert chronik_consume(context, topic) == [ORDER, other]
    assert chronik_consume(context, topic, "--filter", 'customer.name = "Ada"') == [other]
    chronik_produce(context, topic, schema, json.dumps(ORDER))
    assert read_orders(context, client, topic, schema) == [ORDER, other, ORDER]


@for_each_client_and_format
def preregistered(context: Context, client, schema_of) -> None:
    """Without auto.register.schemas, a serializer finds the schema whose text a deployment has registered."""
    topic = context.topic("orders")
    schema, registry = schema_of(topic, 1), serializers.connect(context)
    with pytest.raises(Refused, match=NO_SUBJECT):
        client.serialize(topic, schema, ORDER, register=False)
    registered = registry.register_schema(f"{topic}-value", serializers.with_references(registry, schema, True))
    assert id_of(client.serialize(topic, schema, ORDER, register=False)) == registered
    with pytest.raises(Refused, match=NO_SCHEMA):
        client.serialize(topic, schema_of(topic, 2), VALUES[2], register=False)
    assert versions(context, topic) == [1]


@for_each_client_and_format
def evolution(context: Context, client, schema_of) -> None:
    topic = confluent.create_topic(context, "orders", config=CHECK_IDS)
    first, second, third = (schema_of(topic, version) for version in VALUES)
    records = [client.serialize(topic, first, VALUES[1]), client.serialize(topic, second, VALUES[2])]
    with pytest.raises(Refused, match=INCOMPATIBLE) as refusal:
        client.serialize(topic, third, VALUES[3])
    assert "total" in str(refusal.value), f"the reason does not name the field: {refusal.value}"
    # A producer that still has the first version keeps its id.
    records.append(client.serialize(topic, first, VALUES[1]))
    assert id_of(records[0]) == id_of(records[2]) != id_of(records[1])
    assert versions(context, topic) == [1, 2]
    confluent.produce(context, topic, records)
    expected = [VALUES[1], VALUES[2], VALUES[1]]
    assert read_orders(context, client, topic, second) == expected
    assert chronik_consume(context, topic) == expected


@test("registry.confluent_js.inferred", RECORDS, each=["avro", "json"], registry=True, **IN_JAVASCRIPT)
def inferred(context: Context, format_name: str) -> None:
    """With auto.register.schemas, these two serializers derive the schema from the value."""
    topic, client = confluent.create_topic(context, "inferred", config=CHECK_PAYLOADS), javascript(context)
    schema, value = Schema(format_name.upper(), ""), {"total": 12, "customer": {"name": "Zoë"}}
    record = client.serialize(topic, schema, value)
    assert client.serialize(topic, schema, value, register=False) == record
    confluent.produce(context, topic, [record])
    assert chronik_consume(context, topic) == read_orders(context, client, topic, schema) == [value]


@test("registry.confluent.exact_values", RECORDS, registry=True)
def exact_values(context: Context) -> None:
    """What `chronik consume` prints, `chronik produce` encodes to the serializer's own bytes."""
    types = {
        "long": "long",
        "price": {"type": "bytes", "logicalType": "decimal", "precision": 30, "scale": 10},
        "at": {"type": "long", "logicalType": "timestamp-micros"},
        "day": {"type": "int", "logicalType": "date"},
        "raw": "bytes",
    }
    fields = [{"name": name, "type": kind} for name, kind in types.items()]
    schema = Schema("AVRO", json.dumps({"type": "record", "name": "Exact", "fields": fields}))
    value = {
        "long": -(2**63) + 1,
        "price": decimal.Decimal("-12345678901234567890.0123456789"),
        "at": datetime.datetime(1969, 12, 31, 23, 59, 59, 999_999, datetime.UTC),
        "day": datetime.date(2024, 2, 29),
        "raw": b"\x00\xff\x80",
    }
    topic = confluent.create_topic(context, "exact", config=CHECK_PAYLOADS)
    record = Python(context).serialize(topic, schema, value)
    confluent.produce(context, topic, [record])
    [shown] = chronik_consume(context, topic)
    assert shown == {**value, "at": "1969-12-31T23:59:59.999999Z", "day": "2024-02-29", "raw": "AP+A"}, shown
    printed = chronik(context, "consume", topic, "--from-beginning", "--decode")
    chronik_produce(context, topic, schema, printed)
    assert [stored.value for stored in confluent.consume(context, topic)[1]] == [record.value] * 2


@test("registry.confluent.validation", RECORDS, each=list(FORMATS), registry=True)
def validation(context: Context, format_name: str) -> None:
    client, schema_of = Python(context), FORMATS[format_name]
    topic, leader = topic_and_leader(context, "checked", CHECK_PAYLOADS)
    good = client.serialize(topic, schema_of(topic, 1), ORDER).value
    other = context.topic("other")
    bad = {
        "no id": json.dumps(ORDER).encode(),
        "an unknown id": struct.pack(">bi", 0, 2**31 - 1) + good[5:],
        "an id of another subject": client.serialize(other, schema_of(other, 1), ORDER).value,
        "a truncated payload": good[:-1],
    }
    for case, value in bad.items():
        records = [raw_batches.record(0, value=good), raw_batches.record(1, value=value)]
        error, _, indexes = raw_batches.produce(leader, topic, raw_batches.batch("none", records, -1, -1))
        assert (error, indexes) == (INVALID_RECORD, [1]), (case, error, indexes)
    with pytest.raises(AssertionError, match="INVALID_RECORD"):
        confluent.produce(context, topic, [Record(None, bad["no id"], [], None)])
    confluent.produce(context, topic, [Record(b"key", value, [], None) for value in (good, None)])
    assert [record.value for record in confluent.consume(context, topic)[1]] == [good, None]


def order_descriptor(**more: object) -> descriptor_pb2.FileDescriptorProto:
    """As protoc compiles `NESTED`: the entry of the map comes before the other nested messages."""
    field = descriptor_pb2.FieldDescriptorProto
    file = descriptor_pb2.FileDescriptorProto(name="order.proto", package="shop", **more)
    order = file.message_type.add(name="Order")
    entry_name = ".shop.Order.LabelsEntry"
    order.field.add(name="labels", number=1, label=field.LABEL_REPEATED, type=field.TYPE_MESSAGE, type_name=entry_name)
    entry = order.nested_type.add(name="LabelsEntry", options={"map_entry": True})
    for number, name in enumerate(["key", "value"], 1):
        entry.field.add(name=name, number=number, label=field.LABEL_OPTIONAL, type=field.TYPE_STRING)
    for message, name in [("Placed", "cents"), ("Refunded", "refunded")]:
        nested = order.nested_type.add(name=message)
        nested.field.add(name=name, number=1, label=field.LABEL_OPTIONAL, type=field.TYPE_INT64)
    return file


@test("registry.confluent.nested_message", RECORDS, each=["proto3", "editions"], registry=True)
def nested_message(context: Context, syntax: str) -> None:
    """The serializer counts the messages of its descriptor, so that must not get the id of the text."""
    topic = confluent.create_topic(context, "nested", config=CHECK_PAYLOADS)
    client, pool = SchemaRegistryClient({"url": context.registry}), descriptor_pool.DescriptorPool()
    if syntax == "proto3":
        client.register_schema(f"{topic}-value", RegisteredSchema(NESTED, "PROTOBUF"))
    pool.Add(order_descriptor(syntax=syntax, edition="EDITION_2023" if syntax == "editions" else None))
    placed = message_factory.GetMessageClass(pool.FindMessageTypeByName("shop.Order.Placed"))
    value = ProtobufSerializer(placed, client)(placed(cents=250), SerializationContext(topic, MessageField.VALUE))
    confluent.produce(context, topic, [Record(None, value, [], None)])
    assert chronik_consume(context, topic) == [{"cents": 250}]


@test("registry.avro_oracle", [], ["java", "javac"], 300, installed=AVRO_LIBS, alone=True, long=True, registry=True)
def avro_oracle(context: Context) -> None:
    """On generated pairs of schemas, the registry's verdicts are those of Avro's Java library."""
    context.run([*context.java_machine(libs=AVRO_LIBS), AVRO_ORACLE, context.registry, "1000"], seconds_max=290)


@test("registry.confluent.public_import", RECORDS, each=["TopicNameStrategy", "RecordNameStrategy"], registry=True)
def public_import(context: Context, strategy: str) -> None:
    """A schema that is only an `import public` stands for the file that it imports."""
    named = {"confluent.value.subject.name.strategy": f"io.confluent.kafka.serializers.subject.{strategy}"}
    topic = confluent.create_topic(context, "wrapped", config={**CHECK_PAYLOADS, **named})
    client, package = SchemaRegistryClient({"url": context.registry}), topic.replace("-", "_").replace(".", "_")
    inner = f'syntax = "proto3"; package p{package}; message Paid {{ int64 cents = 1; }}'
    client.register_schema(f"{topic}.proto", RegisteredSchema(inner, "PROTOBUF"))
    references = [SchemaReference("paid.proto", f"{topic}.proto", 1)]
    wrapper = RegisteredSchema('syntax = "proto3"; import public "paid.proto";', "PROTOBUF", references)
    subject = f"{topic}-value" if strategy == "TopicNameStrategy" else f"p{package}.Paid"
    framing = struct.pack(">bib", 0, client.register_schema(subject, wrapper), 0)
    with pytest.raises(AssertionError, match="INVALID_RECORD"):
        confluent.produce(context, topic, [Record(None, framing + b"\x08", [], None)])
    confluent.produce(context, topic, [Record(None, framing + b"\x08\x07", [], None)])
    assert chronik_consume(context, topic) == [{"cents": 7}]


@test("registry.confluent.long_text", RECORDS, registry=True)
def long_text(context: Context) -> None:
    topic = confluent.create_topic(context, "text", config=CHECK_PAYLOADS)
    schema = RegisteredSchema(json.dumps({"type": "string", "pattern": r"^(.|\n){1,5000}$"}), "JSON")
    schema_id = SchemaRegistryClient({"url": context.registry}).register_schema(f"{topic}-value", schema)

    def record(text: str) -> Record:
        return Record(None, struct.pack(">bi", 0, schema_id) + json.dumps(text, ensure_ascii=False).encode(), [], None)

    confluent.produce(context, topic, [record("ab\n" * 1000), record("é" * 5000)])
    with pytest.raises(AssertionError, match="INVALID_RECORD"):
        confluent.produce(context, topic, [record("a" * 5001)])
