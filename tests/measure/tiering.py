"""Measures tiered storage on MinIO with 50 ms added to each request, and prints the figures of docs/performance.md.

Run it on a quiet machine, with the Python of the client tests, after they have installed MinIO:
    target/clients/venv/bin/python tests/measure/tiering.py target/release/chronik
"""

import os
import re
import select
import socket
import subprocess
import sys
import tempfile
import threading
import time
import urllib.request
from contextlib import ExitStack, suppress
from pathlib import Path

from harness import CHRONIK, IS_BRIEF, OTHER, TARGET, chronik, pick, run, spread, until

MINIO, PROXY, HTTP = ("127.0.0.1", 19700), ("127.0.0.1", 19701), "127.0.0.1:19702"
DELAY, RECORDS, RECORD_BYTES = 0.05, pick(2 << 20, 10_000), 1024
SEGMENT_BYTES, ROUNDS = pick(64 << 20, 1 << 20), pick(3, 1)
# The store, its delay and the cold consumer stand for other machines.
NICE = ["nice", "-n", "19"]


def forward(client: socket.socket) -> None:
    """A request begins with the first bytes after a response."""
    with client, socket.create_connection(MINIO) as server, suppress(OSError):
        for end in [client, server]:
            end.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        buffer, last = memoryview(bytearray(1 << 20)), server
        while True:
            source = select.select([client, server], [], [])[0][0]
            count = source.recv_into(buffer)
            if not count:
                return
            if source is client and last is server:
                time.sleep(DELAY)
            (server if source is client else client).sendall(buffer[:count])
            last = source


def serve_delayed() -> None:
    os.setpriority(os.PRIO_PROCESS, threading.get_native_id(), 19)
    listener = socket.create_server(PROXY, backlog=1024)
    while True:
        threading.Thread(target=forward, args=[listener.accept()[0]], daemon=True).start()


def gets() -> float:
    page = urllib.request.build_opener(urllib.request.ProxyHandler({})).open(f"http://{HTTP}/metrics").read().decode()
    return float(re.findall(r'chronik_remote_requests_total{operation="get"} (\S+)', page)[0])


def consume(binary: str, topic: str, offset: int, count: int) -> list[str]:
    """Prints one byte for each record."""
    return [binary, *f"consume {topic} --partition 0 --offset {offset} --count {count} --format . -b {CHRONIK}".split()]


def seconds_to_read(binary: str, topic: str, offset: int, count: int) -> float:
    began = time.monotonic()
    assert len(subprocess.run(consume(binary, topic, offset, count), capture_output=True).stdout) == count
    return time.monotonic() - began


def hot_p99(binary: str, cold: list[str] | None) -> float:
    with subprocess.Popen([*NICE, *(cold or ["true"])], stdout=subprocess.DEVNULL) as reader:
        load = "bench e2e --rate 2000 --duration 6s --warmup 1s --partitions 2 --replication-factor 1 --quiet"
        result = run(binary, CHRONIK, load)
        assert IS_BRIEF or not cold or reader.poll() is None, "the cold reader has ended early"
        reader.kill()
    return float(result["consume"]["latency_ms"]["p99"])


def measure(binary: str, folder: str) -> None:
    configs = ["remote.storage.enable=true", f"segment.bytes={SEGMENT_BYTES}", f"local.retention.bytes={SEGMENT_BYTES}"]
    fill = f"bench produce --records {RECORDS} --warmup 0s --partitions 1 --replication-factor 1 --keep-topic --quiet"
    run(binary, CHRONIK, f"{fill} --topic-config {' --topic-config '.join(configs)}")
    topic = next(it["name"] for it in run(binary, CHRONIK, "topic list"))
    partition = lambda: run(binary, CHRONIK, f"topic describe {topic}")[0]["partitions"][0]  # noqa: E731
    until(lambda: partition()["size_bytes"] <= 2 * SEGMENT_BYTES)
    for node in [2, 1]:
        run(binary, CHRONIK, f"cluster reassign {topic} --replicas {node} --wait")
    moved = sum(it.stat().st_size for it in Path(folder, CHRONIK, f"{topic}-0").glob("*.log"))
    print(f"a move of {partition()['remote_bytes'] >> 20} MiB copies {moved >> 20} MiB", flush=True)

    evicted = partition()["local_start_offset"]
    firsts = [seconds_to_read(binary, topic, evicted // 9 * part, 1) * 1000 for part in range(1, 9)]
    print(f"first cold record, ms: {spread(firsts)}", flush=True)
    size, rates, requests = evicted * RECORD_BYTES, [], []
    for _ in range(ROUNDS):
        before = gets()
        rates.append(size / 1e6 / seconds_to_read(binary, topic, 0, evicted))
        requests.append((gets() - before) / (size / 2**30))
    print(f"catch-up, MB/s: {spread(rates)}; GETs per GiB: {spread(requests)}")
    cold = consume(binary, topic, 0, evicted)
    pairs = [(hot_p99(binary, None), hot_p99(binary, cold)) for _ in range(ROUNDS)]
    print(f"hot p99 in ms, alone and beside a cold reader: {pairs}; ratio {spread([b / a for a, b in pairs])}")


def start_store(folder: str, running: ExitStack) -> None:
    """MinIO with the bucket `backups`, behind the delay. The environment gets its variables."""
    keys = {"MINIO_ROOT_USER": "chronik", "MINIO_ROOT_PASSWORD": "chronik-secret"}
    os.environ |= {"AWS_ACCESS_KEY_ID": "chronik", "AWS_SECRET_ACCESS_KEY": "chronik-secret"}
    os.environ["AWS_ENDPOINT_URL"] = f"http://{PROXY[0]}:{PROXY[1]}"
    threading.Thread(target=serve_delayed, daemon=True).start()
    os.makedirs(f"{folder}/minio/backups")
    program = TARGET / "tools/minio/bin/minio"
    assert program.exists(), "MinIO is missing; `cargo xtask clients --only backup.sweeps` installs it"
    server = [program, "server", f"{folder}/minio", "--address", f"{MINIO[0]}:{MINIO[1]}"]
    options = os.environ | keys | {"MINIO_UPDATE": "off", "MINIO_BROWSER": "off"}
    running.callback(subprocess.Popen([*NICE, *server], env=options, stderr=subprocess.DEVNULL).kill)
    until(lambda: socket.create_connection(MINIO).close() is None)


def main() -> None:
    binary = sys.argv[1]
    with tempfile.TemporaryDirectory(dir=TARGET) as folder, ExitStack() as running:
        start_store(folder, running)
        flags = ["--set", "chronik.remote.url=s3://backups", "--voters", "1@127.0.0.1:19703,2@127.0.0.1:19704"]
        running.enter_context(chronik(binary, folder, CHRONIK, *flags, "--node-id", "1", "--http", HTTP))
        running.enter_context(chronik(binary, folder, OTHER, *flags, "--node-id", "2"))
        until(lambda: run(binary, CHRONIK, "cluster status"))
        measure(binary, folder)


if __name__ == "__main__":
    main()
