"""The schemas of the registry's tests: an order that references a customer, in each format and in three versions.

Version 2 adds the field `note`. Version 3 makes `total` a string, which is incompatible with both others.
"""

import json
from typing import NamedTuple

from google.protobuf import text_format
from google.protobuf.descriptor_pb2 import FileDescriptorSet

# The total is as large as JavaScript's libraries keep exact.
ORDER = {
    "total": 2**53 - 3,
    "status": "PAID",
    "tags": ["gift", "größer"],
    "counts": {"pen": 2},
    "coupon": "SPRING",
    "customer": {"name": "Zoë"},
}
VALUES = {1: ORDER, 2: {**ORDER, "note": "ring twice"}, 3: {**ORDER, "note": "ring twice", "total": "12"}}


class Reference(NamedTuple):
    name: str
    subject: str
    text: str


class Schema(NamedTuple):
    format: str
    # As a person writes it, which is not the registry's canonical form.
    text: str
    references: tuple[Reference, ...] = ()
    # For Protobuf: the FileDescriptorSet that generated code would hold, and the message's name.
    descriptors: bytes = b""
    message: str = ""


def avro(topic: str, version: int) -> Schema:
    customer = {
        "type": "record",
        "name": "Customer",
        "namespace": "shop",
        "fields": [{"name": "name", "type": {"type": "string"}}],
    }
    fields = [
        {"name": "total", "type": "string" if version == 3 else "long", "doc": "In cents."},
        {"name": "status", "type": {"type": "enum", "name": "Status", "symbols": ["OPEN", "PAID"]}},
        {"name": "tags", "type": {"type": "array", "items": "string"}},
        {"name": "counts", "type": {"type": "map", "values": "int"}},
        {"name": "coupon", "type": ["null", "string"], "default": None},
        {"name": "customer", "type": "shop.Customer"},
    ]
    if version > 1:
        fields.append({"name": "note", "type": "string", "default": ""})
    order = {"namespace": "shop", "name": "Order", "type": "record", "fields": fields}
    reference = Reference("shop.Customer", f"{topic}-customer", json.dumps(customer, indent=2))
    return Schema("AVRO", json.dumps(order, indent=2), (reference,))


def json_schema(topic: str, version: int) -> Schema:
    draft = {"$schema": "http://json-schema.org/draft-07/schema#", "type": "object", "additionalProperties": False}
    customer = {**draft, "title": "Customer", "properties": {"name": {"type": "string"}}}
    properties = {
        "total": {"type": "string" if version == 3 else "integer"},
        "status": {"enum": ["OPEN", "PAID"]},
        "tags": {"type": "array", "items": {"type": "string"}},
        "counts": {"type": "object", "additionalProperties": {"type": "integer"}},
        "coupon": {"type": ["null", "string"]},
        "customer": {"$ref": "customer.json"},
    }
    if version > 1:
        properties["note"] = {"type": "string"}
    order = {**draft, "title": "Order", "properties": properties, "required": ["total"]}
    reference = Reference("customer.json", f"{topic}-customer", json.dumps(customer, indent=2))
    return Schema("JSON", json.dumps(order, indent=2), (reference,))


CUSTOMER_PROTO = 'syntax = "proto3";\npackage shop;\nmessage Customer { string name = 1; }\n'
ORDER_PROTO = """syntax = "proto3";
package shop;
import "TOPIC/customer.proto";

// It comes first, so that an order's message index is not the default.
message Cancellation { string reason = 1; }

message Order {
  enum Status { OPEN = 0; PAID = 1; }
  TOTAL total = 1;
  Status status = 2;
  repeated string tags = 3;
  map<string, int32> counts = 4;
  optional string coupon = 5;
  Customer customer = 6;
  NOTE
}
"""
# What protoc makes of the two files.
DESCRIPTORS = """
file {
  name: "TOPIC/customer.proto" package: "shop" syntax: "proto3"
  message_type { name: "Customer" field { name: "name" number: 1 label: LABEL_OPTIONAL type: TYPE_STRING } }
}
file {
  name: "TOPIC/order.proto" package: "shop" syntax: "proto3" dependency: "TOPIC/customer.proto"
  message_type { name: "Cancellation" field { name: "reason" number: 1 label: LABEL_OPTIONAL type: TYPE_STRING } }
  message_type {
    name: "Order"
    field { name: "total" number: 1 label: LABEL_OPTIONAL type: TOTAL }
    field { name: "status" number: 2 label: LABEL_OPTIONAL type: TYPE_ENUM type_name: ".shop.Order.Status" }
    field { name: "tags" number: 3 label: LABEL_REPEATED type: TYPE_STRING }
    field { name: "counts" number: 4 label: LABEL_REPEATED type: TYPE_MESSAGE type_name: ".shop.Order.CountsEntry" }
    field { name: "coupon" number: 5 label: LABEL_OPTIONAL type: TYPE_STRING oneof_index: 0 proto3_optional: true }
    field { name: "customer" number: 6 label: LABEL_OPTIONAL type: TYPE_MESSAGE type_name: ".shop.Customer" }
    NOTE
    nested_type {
      name: "CountsEntry" options { map_entry: true }
      field { name: "key" number: 1 label: LABEL_OPTIONAL type: TYPE_STRING }
      field { name: "value" number: 2 label: LABEL_OPTIONAL type: TYPE_INT32 }
    }
    enum_type { name: "Status" value { name: "OPEN" number: 0 } value { name: "PAID" number: 1 } }
    oneof_decl { name: "_coupon" }
  }
}
"""


def protobuf(topic: str, version: int) -> Schema:
    def fill(template: str, total: str, note: str) -> str:
        return template.replace("TOTAL", total).replace("NOTE", note if version > 1 else "").replace("TOPIC", topic)

    total = "string" if version == 3 else "int64"
    text = fill(ORDER_PROTO, total, "string note = 7;")
    note = 'field { name: "note" number: 7 label: LABEL_OPTIONAL type: TYPE_STRING }'
    files = text_format.Parse(fill(DESCRIPTORS, f"TYPE_{total.upper()}", note), FileDescriptorSet())
    # Serializers register an imported file under its path.
    path = f"{topic}/customer.proto"
    return Schema("PROTOBUF", text, (Reference(path, path, CUSTOMER_PROTO),), files.SerializeToString(), "shop.Order")


FORMATS = {"avro": avro, "protobuf": protobuf, "json": json_schema}
