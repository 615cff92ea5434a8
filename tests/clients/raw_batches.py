"""Record batches built byte by byte, and the Produce and Fetch requests that carry them, for what no library sends."""
import gzip
import socket
import struct
from collections.abc import Callable
from typing import NamedTuple

import crc32c
import lz4.frame
import snappy
import zstandard
from harness import CODECS, read_exactly

COMPRESS: dict[str, Callable[[bytes], bytes]] = {
    "none": bytes,
    "gzip": gzip.compress,
    "snappy": snappy.compress,
    "lz4": lambda data: lz4.frame.compress(data, block_linked=False),
    "zstd": zstandard.compress,
}
LOG_APPEND_TIME = 0x08


class Header(NamedTuple):
    """The fields of a stored batch that a broker may repair."""
    attributes: int
    max_timestamp: int


def varint(value: int) -> bytes:
    value, out = (value << 1) ^ (value >> 63), b""
    while value >= 0x80:
        value, out = value >> 7, out + bytes([value & 0x7F | 0x80])
    return out + bytes([value])


def record(offset_delta: int, timestamp_delta: int = 0, key: bytes | None = b"k", value: bytes = b"v") -> bytes:
    key_field = varint(-1) if key is None else varint(len(key)) + key
    body = b"\0" + varint(timestamp_delta) + varint(offset_delta) + key_field + varint(len(value)) + value + varint(0)
    return varint(len(body)) + body


def batch(codec: str, records: list[bytes], base_timestamp: int, max_timestamp: int, count: int | None = None,
          attributes: int = 0, compress: Callable[[bytes], bytes] | None = None,
          producer: tuple[int, int, int] = (-1, -1, -1)) -> bytes:
    """`producer` is the producer id, its epoch and the base sequence."""
    count = len(records) if count is None else count
    checked = struct.pack(">hiqqqhii", attributes | CODECS.index(codec), count - 1, base_timestamp, max_timestamp,
                          *producer, count) + (compress or COMPRESS[codec])(b"".join(records))
    return struct.pack(">qiibI", 0, len(checked) + 9, -1, 2, crc32c.crc32c(checked)) + checked


def call(address: tuple[str, int], api_key: int, version: int, body: bytes) -> bytes:
    request = struct.pack(">hhih", api_key, version, 1, -1) + body
    with socket.create_connection(address, 50) as connection:
        connection.sendall(struct.pack(">i", len(request)) + request)
        (size,) = struct.unpack(">i", read_exactly(connection, 4))
        return read_exactly(connection, size)[4:]


def first_partition(topic: str) -> bytes:
    """An array of one topic, up to the index of its only partition."""
    return struct.pack(f">ih{len(topic)}sii", 1, len(topic), topic.encode(), 1, 0)


def produce(address: tuple[str, int], topic: str, records: bytes) -> tuple[int, int, list[int]]:
    """Produce v8 to partition 0: the error code, the base offset and the indexes of the rejected records."""
    named = first_partition(topic)
    request = struct.pack(">hhi", -1, -1, 30_000) + named + struct.pack(">i", len(records)) + records
    response = call(address, 0, 8, request)
    error, offset, _, _, count = struct.unpack_from(">hqqqi", response, len(named))
    indexes, at = [], len(named) + 30
    for _ in range(count):
        index, length = struct.unpack_from(">ih", response, at)
        indexes.append(index)
        at += 6 + max(length, 0)
    return error, offset, indexes


def fetch_header(address: tuple[str, int], topic: str, offset: int) -> Header:
    """Fetch v10 of partition 0: the header of the batch that holds the offset."""
    named = first_partition(topic)
    request = struct.pack(">iiiibii", -1, 5000, 1, 1, 0, 0, -1) + named + struct.pack(">iqqii", -1, offset, -1, 1, 0)
    response = call(address, 1, 10, request)
    # Throttle time, error and session; then error, three offsets, aborted transactions and the records' length.
    start = 10 + len(named) + 34
    attributes, _, _, max_timestamp = struct.unpack_from(">hiqq", response, start + 21)
    return Header(attributes, max_timestamp)
