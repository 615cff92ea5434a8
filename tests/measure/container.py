"""Measures a node within a memory limit, and prints its resident memory.

Run it as root, with the memory controller of cgroup v1 and the Python of the client tests:
    target/clients/venv/bin/python tests/measure/container.py target/release/chronik [PART[=SIZE]]...
"""

import os
import random
import re
import resource
import signal
import socket
import ssl
import struct
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path

import wire
from confluent_kafka import Producer
from harness import CHRONIK, TARGET, anonymous_mib, chronik, cpu_seconds, create, proc_number, run, wait_healthy

HOST, PORT, TLS_PORT = "127.0.0.1", int(CHRONIK.split(":")[1]), 19593
MANY_CORES = ["TOKIO_WORKER_THREADS=32", "MALLOC_ARENA_MAX=256"]


@dataclass
class Node:
    pid: int
    folder: Path

    def mib(self) -> float:
        return anonymous_mib(self.pid)

    def log(self) -> str:
        return (self.folder / f"{CHRONIK}.log").read_text()


@contextmanager
def limited(binary: str, mib: int) -> Iterator[Node]:
    """A node with default settings and a second listener with TLS, as on a host with 32 cores."""
    own = re.findall(r":memory:(.*)", Path("/proc/self/cgroup").read_text())[0]
    parent = Path(f"/sys/fs/cgroup/memory{own}")
    cgroup = parent / f"chronik-{os.getpid()}"
    with ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory(dir=TARGET)))
        cgroup.mkdir()
        stack.callback(cgroup.rmdir)
        (cgroup / "memory.limit_in_bytes").write_text(str(mib << 20))
        subprocess.run([binary, "tls", "init", "--dir", folder, "--host", HOST], check=True, capture_output=True)
        flags = ["--http=", f"--listen=SSL={HOST}:{TLS_PORT}", f"--set=ssl.keystore.location={folder}/node-{HOST}.pem"]
        wrapper = ["env", *MANY_CORES, "sh", "-c", 'echo $$ >"$0"; exec "$@"', f"{cgroup}/cgroup.procs"]
        process = stack.enter_context(chronik(binary, str(folder), CHRONIK, *flags, wrapper=wrapper))
        wait_healthy(binary, CHRONIK)
        yield Node(process.pid, folder)
        assert process.poll() is None, "the node has ended"


def request(key: int, version: int, body: bytes) -> bytes:
    """Of a version before the flexible ones."""
    return struct.pack(">ihhih", len(body) + 10, key, version, 0, -1) + body


def response(client: socket.socket) -> int:
    with client.makefile("rb") as stream:
        size = int.from_bytes(stream.read(4))
        assert 0 < size == len(stream.read(size)), "the node closed the connection"
        return size


def compact(binary: str, keys: int, mib: int) -> None:
    """Each key is written, and then updated once on average."""
    with limited(binary, mib) as node:
        run(binary, CHRONIK, "topic create table -p 1")
        produce = ["kcat", "-P", "-b", CHRONIK, "-t", "table", "-K:"]
        script = r'BEGIN { for (i = 0; i < 2 * n; i++) printf "%09d:%010d\n", i < n ? i : int(rand() * n) % n, i }'
        with subprocess.Popen(["awk", "-v", f"n={keys}", script], stdout=subprocess.PIPE) as records:
            subprocess.run(produce, stdin=records.stdout, check=True)
        size = sum(file.stat().st_size for file in node.folder.glob("*/table-0/*.log"))
        run(binary, CHRONIK, "config set --topic table segment.ms=1")
        subprocess.run(produce, input=b"last:1\n", check=True)
        time.sleep(1)
        cpu, written, peak = cpu_seconds(node.pid), proc_number(node.pid, "io", "wchar"), 0.0
        run(binary, CHRONIK, "config set --topic table cleanup.policy=compact min.cleanable.dirty.ratio=0 --yes")
        while f"upto={2 * keys} " not in node.log():
            peak = max(peak, node.mib())
            time.sleep(0.1)
        cpu, written = cpu_seconds(node.pid) - cpu, proc_number(node.pid, "io", "wchar") - written
        left = subprocess.check_output(["kcat", "-Cqe", "-b", CHRONIK, "-t", "table", "-f.",
                                        "-Xqueued.min.messages=5000000"])
        assert len(left) == keys + 1, f"{len(left)} records are left"
        passes = node.log().count('event="compacted"')
        print(f"{keys} keys, {size / 1e6:.0f} MB, limit {mib} MiB: {passes} passes, {written / size:.2f} B/B, "
              f"{cpu:.1f} CPU-s, {cpu / keys * 1e9:.0f} ns per key, peak {peak:.0f} MiB, then {node.mib():.0f} MiB")


def compaction(binary: str, keys: int = 5_000_000) -> None:
    for count, mib in [(keys // 10, 1024), (keys, 1024), (keys, 256), (keys * 4, 1024)]:
        compact(binary, count, mib)


def connections(binary: str, count: int = 7_500) -> None:
    """Each connection sends a request of a whole TLS record. Those beyond the limit get no response."""
    with limited(binary, 1024) as node, ExitStack() as stack:
        before, served = node.mib(), 0
        context = ssl.create_default_context(cafile=node.folder / "ca.pem")
        metadata = request(3, 4, wire.int32(1) + struct.pack(">h", 20_000) + b"x" * 20_000 + b"\0")
        for number in range(count):
            plain = socket.create_connection((HOST, TLS_PORT), timeout=3)
            plain.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            client = stack.enter_context(context.wrap_socket(plain, server_hostname=HOST))
            client.sendall(metadata)
            try:
                served += served == number and response(client) > 0
            except TimeoutError:
                pass
        began = time.monotonic()
        status = subprocess.run([binary, "cluster", "status", "-b", f"{HOST}:{TLS_PORT}", "--tls-ca",
                                 node.folder / "ca.pem"], capture_output=True, text=True)
        assert ("connection_memory" if served < count else "healthy") in status.stdout, status
        print(f"{served} of {count} TLS connections are served in {node.mib():.0f} MiB, "
              f"{(node.mib() - before) * 1024 / served:.1f} KiB each; the status took {time.monotonic() - began:.1f} s")


def paused(binary: str, count: int = 200) -> None:
    with limited(binary, 512) as node, ExitStack() as stack:
        subprocess.run(["kcat", "-P", "-b", CHRONIK, "-t", "t"], input=(b"x" * 999 + b"\n") * 20_000, check=True)
        fetch = request(1, 4, struct.pack(">iiiibih1siiqi", -1, 500, 1, 50 << 20, 0, 1, 1, b"t", 1, 0, 0, 50 << 20))
        clients = [stack.enter_context(socket.create_connection((HOST, PORT))) for _ in range(count)]
        for client in clients:
            client.sendall(fetch)
        time.sleep(4)
        rows = [line.split() for line in Path("/proc/net/tcp").read_text().splitlines()]
        queued = sum(int(row[4].split(":")[0], 16) for row in rows if row[1].endswith(f":{PORT:04X}"))
        print(f"{count} paused readers: {queued / 2**20:.0f} MiB in the node's sockets, {node.mib():.0f} MiB resident")
        assert all(response(client) > 100_000 for client in clients)


def catch_up(binary: str, count: int = 12) -> None:
    """librdkafka consumers follow 10 MB/s, and all pause for 10 s."""
    with limited(binary, 1024) as node, ExitStack() as stack:
        run(binary, CHRONIK, "topic create t -p 4")
        marks = [node.folder / f"read-{number}" for number in range(count)]
        consume = ["kcat", "-Cqu", "-b", CHRONIK, "-t", "t", "-obeginning", "-f."]
        consumers = [subprocess.Popen(consume, stdout=stack.enter_context(path.open("w"))) for path in marks]
        for consumer in consumers:
            stack.callback(consumer.kill)
        producer, began = Producer({"bootstrap.servers": CHRONIK}), time.monotonic()
        for sent in range(6_000):
            time.sleep(max(0, began + sent / 100 - time.monotonic()))
            producer.produce("t", b"x" * 100_000, partition=sent % 4)
            producer.poll(0)
            for consumer in consumers if sent in (300, 1_300) else []:
                consumer.send_signal(signal.SIGSTOP if sent == 300 else signal.SIGCONT)
            if sent > 1_300 and min(path.stat().st_size for path in marks) > sent - 50:
                print(f"{count} consumers are within half a second again after {time.monotonic() - began - 13:.1f} s")
                producer.flush()
                return
        raise AssertionError("the consumers do not catch up")


def mixed(binary: str, seconds: int = 600) -> None:
    """Bulk, compressed and compacted loads, each read back, start again every minute."""
    loads = ["--rate max --producers 16 --consumers 8 --batch-size 900KiB --linger 100ms --partitions 8",
             "--rate 2000 --producers 20 --consumers 10 --partitions 200 --compression zstd --linger 100ms",
             "--rate 20 --record-size 500KiB --producers 10 --consumers 4 --compression lz4"]
    with limited(binary, 256) as node, ThreadPoolExecutor() as pool:
        run(binary, CHRONIK, "topic create table -p 1 -c cleanup.policy=compact -c segment.ms=20000")
        end, peak = time.monotonic() + seconds, 0.0
        while time.monotonic() < end:
            lines = [f"bench mixed --quiet --duration {min(seconds, 55)}s {load}" for load in loads]
            running = [pool.submit(run, binary, CHRONIK, line) for line in lines]
            records = b"".join(b"%d:v\n" % random.randrange(5_000_000) for _ in range(1_500_000))
            produce = ["kcat", "-P", "-b", CHRONIK, "-t", "table", "-K:"]
            running.append(pool.submit(subprocess.check_output, produce, input=records))
            while not all(load.done() for load in running):
                peak = max(peak, node.mib())
                time.sleep(0.1)
            for load in running:
                load.result()
        time.sleep(11)
        print(f"{seconds} s of mixed load in 256 MiB: peak {peak:.0f} MiB, then {node.mib():.0f} MiB")


def storm(binary: str, partitions: int = 10_000) -> None:
    """700 clients ask the controller of three nodes about all partitions at once."""
    voters = ",".join(f"{number}@{HOST}:{PORT + 10 + number}" for number in range(3))
    with tempfile.TemporaryDirectory(dir=TARGET) as folder, ExitStack() as stack:
        for number in range(3):
            address = f"{HOST}:{PORT + number}"
            stack.enter_context(chronik(binary, folder, address, f"--node-id={number}", f"--voters={voters}"))
        run(binary, CHRONIK, "cluster status --wait-healthy 30s")
        create(CHRONIK, "t", partitions)
        run(binary, CHRONIK, "cluster status --wait-healthy 120s")
        listed = struct.pack(">iih1si", -1, 1, 1, b"t", partitions)
        listed += b"".join(struct.pack(">iq", partition, -1) for partition in range(partitions))

        def events() -> int:
            logs = "".join(log.read_text() for log in Path(folder).glob("*.log"))
            return len(re.findall('event="(controller_active|was_fenced)"', logs))

        for name, frame in [("Metadata", request(3, 1, wire.int32(-1))), ("ListOffsets", request(2, 1, listed)),
                            ("DescribeLogDirs", request(35, 1, wire.int32(-1)))]:
            brokers = subprocess.check_output(["kcat", "-Lb", CHRONIK], text=True)
            port = int(re.findall(r":(\d+) \(controller\)", brokers)[0])
            clients = [stack.enter_context(socket.create_connection((HOST, port))) for _ in range(700)]
            before, began = events(), time.monotonic()
            with ThreadPoolExecutor(len(clients)) as pool:
                sizes = pool.map(response, clients)
                for client in clients:
                    client.sendall(frame)
                assert min(sizes) > partitions
            print(f"700 {name} requests: {time.monotonic() - began:.1f} s, {events() - before} elections and fencings")


if __name__ == "__main__":
    resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
    parts = {part.__name__: part for part in [compaction, connections, paused, catch_up, mixed, storm]}
    for argument in sys.argv[2:] or parts:
        name, *size = argument.split("=")
        parts[name](sys.argv[1], *map(int, size))
