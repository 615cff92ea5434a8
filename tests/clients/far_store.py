"""An S3 endpoint on loopback that responds after 50 ms, and can hang or refuse single requests."""

import http.client
import re
import threading
import time
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from subprocess import Popen
from urllib.parse import parse_qs, unquote, urlsplit

DELAY_SECONDS = 0.05
HANG, REFUSE = "hang", "refuse"
LIST_KEYS_MAX = 1000
Response = tuple[int, dict[str, str], bytes]


@dataclass(frozen=True)
class Request:
    """`key` is the object, or the prefix of a LIST."""

    time: float
    method: str
    key: str
    size: int


class FarStore(ThreadingHTTPServer):
    """Passes requests on to the server at `upstream` and its `process`, or else keeps the objects in memory.

    `fault` returns HANG, REFUSE or None for a request. One that hangs is never answered.
    """

    request_queue_size = 1024

    def __init__(self, upstream: str | None = None, process: Popen | None = None):
        super().__init__(("127.0.0.1", 0), Handler)
        self.upstream, self.url = upstream, f"http://127.0.0.1:{self.server_port}"
        self.process = process
        self.fault: Callable[[Request], str | None] = lambda _: None
        self.requests: list[Request] = []
        self.objects: dict[str, bytes] = {}
        self.is_closed = threading.Event()
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def close(self) -> None:
        self.is_closed.set()
        self.shutdown()
        self.server_close()

    def handle_error(self, *_: object) -> None:
        """A node may close a connection at any time."""

    def puts(self, part: str, since: float = 0) -> list[Request]:
        return [it for it in list(self.requests) if it.method == "PUT" and part in it.key and it.time >= since]


class Handler(BaseHTTPRequestHandler):
    protocol_version, disable_nagle_algorithm = "HTTP/1.1", True
    server: FarStore
    upstream: http.client.HTTPConnection | None = None

    def log_message(self, *_: object) -> None:
        pass

    def respond(self) -> None:
        body, url = self.rfile.read(int(self.headers.get("Content-Length", 0))), urlsplit(self.path)
        query = {name: values[0] for name, values in parse_qs(url.query).items()}
        method, key = self.command, unquote(url.path).split("/", 2)[2:]
        if "list-type" in query:
            method, key = "LIST", [query.get("prefix", "")]
        elif method == "POST":
            method, key = "DELETE", re.findall("<Key>(.*?)</Key>", body.decode())
        request = Request(time.monotonic(), method, "".join(key), len(body))
        self.server.requests.append(request)
        fault = self.server.fault(request)
        time.sleep(DELAY_SECONDS)
        if fault == HANG:
            self.server.is_closed.wait()
            self.close_connection = True
            return
        if fault == REFUSE:
            status, headers, body = 403, {}, b"<Error><Code>AccessDenied</Code></Error>"
        else:
            status, headers, body = self.forward(body) if self.server.upstream else self.serve(request, query, body)
        self.send_response_only(status)
        length = {} if method == "HEAD" else {"content-length": str(len(body))}
        for name, value in (headers | length).items():
            self.send_header(name, value)
        self.end_headers()
        self.wfile.write(body)

    do_GET = do_HEAD = do_PUT = do_POST = do_DELETE = respond

    def forward(self, body: bytes) -> Response:
        self.upstream = self.upstream or http.client.HTTPConnection(self.server.upstream)
        self.upstream.request(self.command, self.path, body, dict(self.headers))
        response = self.upstream.getresponse()
        headers = {name.lower(): value for name, value in response.getheaders()}
        headers.pop("transfer-encoding", None)
        return response.status, headers, response.read()

    def serve(self, request: Request, query: dict[str, str], body: bytes) -> Response:
        objects, headers = self.server.objects, {"etag": '"0"', "last-modified": "Thu, 01 Jan 2026 00:00:00 GMT"}
        if request.method == "LIST":
            return 200, {}, listing(sorted(objects), query)
        if request.method == "PUT":
            objects[request.key] = body
            return 200, headers, b""
        if request.method == "DELETE":
            with suppress(KeyError):
                del objects[request.key]
            return 200, {}, f"<DeleteResult><Deleted><Key>{request.key}</Key></Deleted></DeleteResult>".encode()
        if (stored := objects.get(request.key)) is None:
            return 404, {}, b"<Error><Code>NoSuchKey</Code></Error>"
        if not (asked := re.fullmatch(r"bytes=(\d+)-(\d+)", self.headers.get("Range", ""))):
            return 200, headers, stored
        first, last = int(asked[1]), min(int(asked[2]), len(stored) - 1)
        return 206, headers | {"content-range": f"bytes {first}-{last}/{len(stored)}"}, stored[first : last + 1]


def listing(keys: list[str], query: dict[str, str]) -> bytes:
    prefix, after = query.get("prefix", ""), query.get("continuation-token", "")
    rests = [key.removeprefix(prefix) for key in keys if key.startswith(prefix)]
    if "delimiter" in query:
        rests = sorted({"".join(rest.partition("/")[:2]) for rest in rests})
    names = [prefix + rest for rest in rests if prefix + rest > after]
    details = "<Size>0</Size><LastModified>2026-01-01T00:00:00Z</LastModified>"
    rows = [
        f"<CommonPrefixes><Prefix>{name}</Prefix></CommonPrefixes>"
        if name.endswith("/")
        else f"<Contents><Key>{name}</Key>{details}</Contents>"
        for name in names[:LIST_KEYS_MAX]
    ]
    if len(names) > LIST_KEYS_MAX:
        rows.append(f"<NextContinuationToken>{names[LIST_KEYS_MAX - 1]}</NextContinuationToken>")
    return f"<ListBucketResult>{''.join(rows)}</ListBucketResult>".encode()
