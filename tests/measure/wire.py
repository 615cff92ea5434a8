"""The few flexible Kafka requests that the measurements send themselves, so that one process can be 1,000 members."""

import socket
import struct
from collections.abc import Iterable

NULL = b"\0"
NO_TAGS = b"\0"
EMPTY = b"\1"


def varint(value: int) -> bytes:
    return bytes([value]) if value < 128 else bytes([value & 127 | 128]) + varint(value >> 7)


def int32(value: int) -> bytes:
    return struct.pack(">i", value)


def string(text: str) -> bytes:
    return varint(len(text) + 1) + text.encode()


def array(items: Iterable[bytes]) -> bytes:
    listed = list(items)
    return varint(len(listed) + 1) + b"".join(listed)


class Reader:
    def __init__(self, data: bytes) -> None:
        self.data, self.at = data, 0

    def take(self, size: int) -> bytes:
        self.at += size
        return self.data[self.at - size:self.at]

    def number(self, size: int) -> int:
        return int.from_bytes(self.take(size), signed=True)

    def length(self) -> int:
        """Of a compact string or array; -1 for null."""
        value = shift = 0
        while True:
            byte = self.take(1)[0]
            value, shift = value | (byte & 127) << shift, shift + 7
            if byte < 128:
                return value - 1

    def string(self) -> str:
        return self.take(max(self.length(), 0)).decode()


class Connection:
    def __init__(self, address: str) -> None:
        host, port = address.split(":")
        self.socket = socket.create_connection((host, int(port)), timeout=60)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.stream = self.socket.makefile("rb")

    def call(self, key: int, version: int, *fields: bytes) -> Reader:
        """Returns the response after its throttle time."""
        body = struct.pack(">hhih", key, version, 0, -1) + NO_TAGS + b"".join(fields) + NO_TAGS
        self.socket.sendall(int32(len(body)) + body)
        size = self.stream.read(4)
        if len(size) < 4:
            raise ConnectionError("the broker closed the connection")
        return Reader(self.stream.read(int.from_bytes(size))[9:])


def find_coordinator(address: str, group: str) -> str | None:
    response = Connection(address).call(10, 3, string(group), b"\0")
    error, _, _ = response.number(2), response.string(), response.number(4)
    return None if error else f"{response.string()}:{response.number(4)}"


def heartbeat_head(response: Reader) -> tuple[int, int, float]:
    """The error, the member epoch and the interval in seconds, with which the responses of all protocols begin."""
    error, _, _ = response.number(2), response.string(), response.string()
    return error, response.number(4), response.number(4) / 1000


def consumer_heartbeat(to: Connection, group: str, member: str, epoch: int, topic: str, owned: bytes) -> Reader:
    joining = [int32(300_000), array([string(topic)])] if epoch == 0 else [int32(-1), NULL]
    return to.call(68, 1, string(group), string(member), int32(epoch), NULL, NULL, *joining, NULL, NULL, owned)


def share_heartbeat(to: Connection, group: str, member: str, epoch: int, topic: str) -> Reader:
    return to.call(76, 1, string(group), string(member), int32(epoch), NULL, array([string(topic)]))


def streams_heartbeat(to: Connection, group: str, member: str, epoch: int, topic: str) -> Reader:
    subtopology = string("0") + array([string(topic)]) + EMPTY * 5 + NO_TAGS
    topology = b"\1" + int32(0) + array([subtopology]) + NO_TAGS if epoch == 0 else b"\xff"
    return to.call(88, 1, string(group), string(member), int32(epoch), int32(0), NULL, NULL, int32(300_000), topology,
                   EMPTY * 3, string("process"), b"\xff", NULL * 3, b"\0")
