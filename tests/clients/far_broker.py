"""A proxy on loopback that puts a broker 100 ms away, and can stand for another vendor's by changing its frames."""

import queue
import socket
import struct
import threading
import time
from collections.abc import Callable
from contextlib import suppress

ROUND_TRIP_SECONDS = 0.1
API_VERSIONS = 18


class FarBroker:
    """Passes connections on to `upstream`, once that is set.

    `versions_max` lowers what ApiVersions offers, and -1 removes an API. `intercept` gets a request's API key, its
    version and the bytes after its client id, and may return the response's body in place of the broker.
    """

    def __init__(self) -> None:
        self.listener = socket.create_server(("127.0.0.1", 0), backlog=256)
        self.address = f"127.0.0.1:{self.listener.getsockname()[1]}"
        self.upstream = ""
        self.versions_max: dict[int, int] = {}
        self.intercept: Callable[[int, int, bytes], bytes | None] = lambda *_: None
        threading.Thread(target=self.accept, daemon=True).start()

    def close(self) -> None:
        self.listener.shutdown(socket.SHUT_RDWR)
        self.listener.close()

    def accept(self) -> None:
        with suppress(OSError):
            while True:
                threading.Thread(target=self.serve, args=[self.listener.accept()[0]], daemon=True).start()

    def serve(self, client: socket.socket) -> None:
        host, _, port = self.upstream.rpartition(":")
        with suppress(OSError, ValueError), client, socket.create_connection((host, int(port))) as broker:
            for end in [client, broker]:
                end.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            responses: queue.Queue[tuple[float, bytes]] = queue.Queue()
            asked_versions: dict[bytes, int] = {}
            threading.Thread(target=self.collect, args=[broker, responses, asked_versions], daemon=True).start()
            threading.Thread(target=deliver, args=[responses, client], daemon=True).start()
            while request := read_frame(client):
                key, version, correlation, id_bytes = struct.unpack(">hh4sh", request[:10])
                if (body := self.intercept(key, version, request[10 + max(id_bytes, 0) :])) is not None:
                    responses.put((time.monotonic(), correlation + body))
                    continue
                if key == API_VERSIONS:
                    asked_versions[correlation] = version
                broker.sendall(framed(request))
            broker.shutdown(socket.SHUT_RDWR)

    def collect(self, broker: socket.socket, responses: queue.Queue, asked_versions: dict[bytes, int]) -> None:
        with suppress(OSError):
            while response := read_frame(broker):
                if asked_versions.pop(response[:4], 0) >= 3 and self.versions_max and response[4:6] == b"\0\0":
                    response = self.lowered(response)
                responses.put((time.monotonic(), response))
        responses.put((time.monotonic(), b""))

    def lowered(self, response: bytes) -> bytes:
        """A flexible ApiVersions response with fewer than 127 APIs."""
        end = 7 + 7 * (response[6] - 1)
        apis = struct.iter_unpack(">hhhx", response[7:end])
        ranges = [(key, least, min(most, self.versions_max.get(key, most))) for key, least, most in apis]
        rows = [struct.pack(">hhhx", *it) for it in ranges if it[1] <= it[2]]
        return response[:6] + bytes([len(rows) + 1]) + b"".join(rows) + response[end:]


def framed(body: bytes) -> bytes:
    return struct.pack(">i", len(body)) + body


def read_frame(peer: socket.socket) -> bytes:
    """Empty at the end of the connection."""
    size = peer.recv(4, socket.MSG_WAITALL)
    return peer.recv(struct.unpack(">i", size)[0], socket.MSG_WAITALL) if len(size) == 4 else b""


def deliver(responses: queue.Queue, client: socket.socket) -> None:
    with suppress(OSError):
        while (response := responses.get())[1]:
            time.sleep(max(0, response[0] + ROUND_TRIP_SECONDS - time.monotonic()))
            client.sendall(framed(response[1]))
        client.shutdown(socket.SHUT_RDWR)
