"""What all scripts share: starting Chronik and Kafka, running commands, and reading a process's CPU time and memory.

With MEASURE_BRIEFLY=1 the scripts use small counts, so that `cargo xtask verify --full` can check that they work.
"""

import json
import os
import re
import subprocess
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path
from statistics import median

from confluent_kafka.admin import AdminClient, NewPartitions, NewTopic

HERE = Path(__file__).resolve().parent
TARGET = HERE.parent.parent / "target"
KAFKA, CHRONIK, OTHER = "127.0.0.1:19492", "127.0.0.1:19592", "127.0.0.1:19692"
IS_BRIEF = os.environ.get("MEASURE_BRIEFLY") == "1"


def pick(full: int, brief: int) -> int:
    return brief if IS_BRIEF else full


@contextmanager
def kafka(folder: str) -> Iterator[int]:
    xtask = [str(TARGET / "debug" / "xtask"), "kafka"]
    start = [*xtask, "start", "--dir", f"{folder}/kafka", "--port", KAFKA.split(":")[1], "--heap", "1g"]
    started = subprocess.run(start, check=True, capture_output=True, text=True)
    try:
        yield int(re.findall(r"pid (\d+)", started.stdout)[0])
    finally:
        subprocess.run([*xtask, "stop", "--dir", f"{folder}/kafka"], check=True)


@contextmanager
def chronik(
    binary: str, folder: str, address: str, *flags: str, wrapper: Sequence[str] = ()
) -> Iterator[subprocess.Popen[bytes]]:
    """Starts a node, whose data is in FOLDER/ADDRESS and whose log is FOLDER/ADDRESS.log."""
    command = [binary, "start", "--data-dir", f"{folder}/{address}", "--listen", address, "--http", "127.0.0.1:0"]
    with open(f"{folder}/{address}.log", "ab") as log:
        node = subprocess.Popen([*wrapper, *command, *flags], stdout=log, stderr=log)
    try:
        yield node
    finally:
        node.kill()
        node.wait()


def run(binary: str, address: str, line: str) -> dict:
    done = subprocess.run([binary, *line.split(), "--json", "-b", address], stdout=subprocess.PIPE, check=True)
    return json.loads(done.stdout)


def timed(binary: str, address: str, line: str) -> tuple[float, dict]:
    began = time.monotonic()
    result = run(binary, address, line)
    return time.monotonic() - began, result


def wait_healthy(binary: str, address: str) -> None:
    run(binary, address, "cluster status --wait-healthy 60s")


def create(address: str, topic: str, partitions: int, replicas: int = 1) -> None:
    admin = AdminClient({"bootstrap.servers": address, "log_level": 0})
    # Kafka creates fewer than 10,000 partitions per request.
    created = admin.create_topics([NewTopic(topic, min(partitions, 5_000), replicas)], request_timeout=120)
    created[topic].result()
    if partitions > 5_000:
        admin.create_partitions([NewPartitions(topic, partitions)], request_timeout=120)[topic].result()


def until(is_so: Callable[[], object]) -> None:
    while True:
        with suppress(OSError, subprocess.CalledProcessError):
            if is_so():
                return
        time.sleep(0.2)


def cpu_seconds(pid: int) -> float:
    """Including threads that have ended. The clock's id is what clock_getcpuclockid(3) returns on Linux."""
    return time.clock_gettime(~pid << 3 | 2)


def proc_number(pid: int, file: str, name: str) -> int:
    return int(re.findall(rf"^{name}:\s*(\d+)", Path(f"/proc/{pid}/{file}").read_text(), re.MULTILINE)[0])


def anonymous_mib(pid: int) -> float:
    return proc_number(pid, "status", "RssAnon") / 1024


def spread(values: list[float]) -> str:
    return f"{median(values):.2f} ({min(values):.2f} to {max(values):.2f})"
