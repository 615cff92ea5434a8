"""The serializers of three libraries behind one interface. They make and read records; librdkafka carries these.

The programs in Go and JavaScript are steered as in steered.py, by two commands:

    serialize    topic, serializer, value (JSON text) -> a record
    deserialize  topic, serializer, records (one) -> its value

`serializer` has the fields of `orders.Schema`, `register` (`auto.register.schemas`), and `header` (the schema's GUID
goes into a header, instead of its id before the payload).
"""

import json

from confluent_kafka import schema_registry as sr
from confluent_kafka.schema_registry.avro import AvroDeserializer, AvroSerializer
from confluent_kafka.schema_registry.error import SchemaRegistryError
from confluent_kafka.schema_registry.json_schema import JSONDeserializer, JSONSerializer
from confluent_kafka.schema_registry.protobuf import ProtobufDeserializer, ProtobufSerializer
from confluent_kafka.serialization import MessageField, SerializationContext
from google.protobuf import json_format, message_factory
from google.protobuf.descriptor_pb2 import FileDescriptorSet
from harness import Context
from orders import Schema
from records import Record
from steered import Steered, base64_of, packed, unpacked


class Refused(Exception):
    """A serializer has failed. The text has the registry's error code and message."""


def connect(context: Context) -> sr.SchemaRegistryClient:
    """A new client, so that no cache stands in for the registry."""
    return sr.SchemaRegistryClient({"url": context.registry})


def with_references(client: sr.SchemaRegistryClient, schema: Schema, register: bool) -> sr.Schema:
    """The schema's text, with the versions of its references."""
    references = []
    for name, subject, text in schema.references:
        referenced = sr.Schema(text, schema.format)
        if register:
            client.register_schema(subject, referenced)
        references.append(sr.SchemaReference(name, subject, client.lookup_schema(subject, referenced).version))
    return sr.Schema(schema.text, schema.format, references)


def message_class(schema: Schema):
    return message_factory.GetMessages(FileDescriptorSet.FromString(schema.descriptors).file)[schema.message]


class Python:
    """confluent-kafka."""

    def __init__(self, context: Context):
        self.context = context

    def serialize(self, topic: str, schema: Schema, value, register=True, header=False) -> Record:
        client, headers, config = connect(self.context), [], {"auto.register.schemas": register}
        if header:
            config["schema.id.serializer"] = sr.header_schema_id_serializer
        try:
            if schema.format == "AVRO":
                serializer = AvroSerializer(client, with_references(client, schema, register), conf=config)
            elif schema.format == "JSON":
                serializer = JSONSerializer(with_references(client, schema, register), client, conf=config)
            else:
                value = json_format.ParseDict(value, message_class(schema)())
                serializer = ProtobufSerializer(type(value), client, config)
            data = serializer(value, SerializationContext(topic, MessageField.VALUE, headers))
        except SchemaRegistryError as error:
            raise Refused(str(error)) from error
        return Record(None, data, headers, None)

    def deserialize(self, topic: str, schema: Schema, record: Record):
        client = connect(self.context)
        arguments = record.value, SerializationContext(topic, MessageField.VALUE, record.headers)
        if schema.format == "AVRO":
            return AvroDeserializer(client)(*arguments)
        if schema.format == "JSON":
            return JSONDeserializer(None, schema_registry_client=client)(*arguments)
        return json_format.MessageToDict(ProtobufDeserializer(message_class(schema), {}, client)(*arguments))


class Program:
    """A library in another language."""

    def __init__(self, context: Context, command: list[str], environment=None):
        self.steered = Steered(context, [*command, context.registry], environment)

    def serialize(self, topic: str, schema: Schema, value, register=True, header=False) -> Record:
        serializer = {**fields(schema), "register": register, "header": header}
        response = self.steered.call("serialize", topic=topic, serializer=serializer, value=json.dumps(value))
        if "error" in response:
            raise Refused(response["error"])
        return unpacked(response["ok"])._replace(timestamp=None)

    def deserialize(self, topic: str, schema: Schema, record: Record):
        return self.steered.ask("deserialize", topic=topic, serializer=fields(schema), records=[packed(record)])


def fields(schema: Schema) -> dict:
    references = [reference._asdict() for reference in schema.references]
    return {**schema._asdict(), "references": references, "descriptors": base64_of(schema.descriptors)}
