"""Times `chronik produce` and `chronik consume` beside kcat, and a node beside Kafka with each codec.

Run it on a quiet machine, with the Python of the client tests:
    target/clients/venv/bin/python tests/measure/width.py target/release/chronik [commands] [codecs]

The records are JSON lines of about 120 bytes and of 20 KB. Each run is read back.
"""

import json
import random
import resource
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from itertools import count
from pathlib import Path
from statistics import median

from confluent_kafka.admin import AdminClient
from harness import CHRONIK, KAFKA, TARGET, chronik, cpu_seconds, create, kafka, pick, spread, wait_healthy

ROUNDS, BYTES, PARTITIONS = pick(3, 1), pick(100_000_000, 200_000), 8
CODECS = ["none", "gzip", "snappy", "lz4", "zstd"]
NEEDLE = "refunded"
TOPICS = (f"width-{number}" for number in count())
# With its defaults, librdkafka pauses for a second whenever its queue is full, and at the end of each partition.
KCAT_READ = "-C -e -q -X queued.min.messages=5000000 -X queued.max.messages.kbytes=1000000 -X fetch.wait.max.ms=10"


@dataclass
class Input:
    name: str
    path: Path
    records: int
    matches: int


@dataclass
class Cost:
    seconds: float
    cpu_seconds: float


def write_input(folder: str, name: str, words: int) -> Input:
    rng = random.Random(words)
    vocabulary = ["".join(rng.choices("abcdefghilmnoprstu", k=rng.randint(3, 9))) for _ in range(5_000)]
    made = Input(name, Path(folder, name), 0, 0)
    with made.path.open("w") as file:
        while file.tell() < BYTES:
            for _ in range(max(1, 2_000 // words)):
                status = NEEDLE.upper() if rng.random() < 0.01 else "PAID"
                note = " ".join(rng.choices(vocabulary, k=words))
                print(json.dumps({"id": made.records, "status": status, "cents": 500, "note": note}), file=file)
                made.records += 1
                made.matches += status != "PAID"
    return made


def shell(line: str, lines: int | None = None) -> Cost:
    """Runs a command line, whose output must have `lines` lines."""
    before, began = resource.getrusage(resource.RUSAGE_CHILDREN), time.monotonic()
    printed = subprocess.run(["bash", "-o", "pipefail", "-c", f"{line} | wc -l"], check=True, stdout=subprocess.PIPE)
    seconds, after = time.monotonic() - began, resource.getrusage(resource.RUSAGE_CHILDREN)
    assert lines in (None, int(printed.stdout)), f"{line}: {printed.stdout!r} lines instead of {lines}"
    return Cost(seconds, after.ru_utime + after.ru_stime - before.ru_utime - before.ru_stime)


def compare(what: str, ours: Callable[[], Cost], theirs: Callable[[], Cost], warm_ups: int = 0) -> None:
    pairs = [(ours(), theirs()) for _ in range(warm_ups + ROUNDS)][warm_ups:]
    rate = median(BYTES / 1e6 / own.seconds for own, _ in pairs)
    speed = spread([other.seconds / own.seconds for own, other in pairs])
    cpu = spread([own.cpu_seconds / other.cpu_seconds for own, other in pairs])
    print(f"{what}: {rate:.0f} MB/s; speed {speed}, CPU {cpu}", flush=True)


def fill(address: str, line: str, given: Input, pid: int | None = None) -> tuple[str, Cost]:
    """Produces to a new topic. With `pid`, the CPU time is that of this broker."""
    topic = next(TOPICS)
    create(address, topic, PARTITIONS)
    before = cpu_seconds(pid) if pid else 0
    cost = shell(f"{line} {topic} -b {address} < {given.path}")
    if pid:
        cost.cpu_seconds = cpu_seconds(pid) - before
    shell(f"kcat {KCAT_READ} -b {address} -t {topic} -f '\\n'", given.records)
    return topic, cost


def produce(address: str, line: str, given: Input, pid: int | None = None) -> Cost:
    topic, cost = fill(address, line, given, pid)
    admin = AdminClient({"bootstrap.servers": address, "log_level": 0})
    admin.delete_topics([topic])[topic].result()
    return cost


def kcat_produce(codec: str) -> str:
    return f"kcat -P -X enable.idempotence=true -z {codec} -t"


def commands(binary: str, _folder: str, _pid: int, inputs: list[Input]) -> None:
    for given in inputs:
        for codec in CODECS:
            ours, theirs = f"{binary} produce -z {codec}", kcat_produce(codec)
            both = (partial(produce, CHRONIK, line, given) for line in (ours, theirs))
            compare(f"{given.name}, produce, {codec}, to kcat", next(both), next(both))
            topic, _ = fill(CHRONIK, theirs, given)
            reads = [("", "", given.records)]
            if codec == "none":
                reads += [
                    ("--json", "-J", given.records),
                    (f"--search {NEEDLE}", f"| grep -i {NEEDLE}", given.matches),
                    (f"--filter 'status = \"{NEEDLE.upper()}\"'", f"| grep {NEEDLE.upper()}", given.matches),
                ]
            for own, other, lines in reads:
                compare(
                    f"{given.name}, consume {own.split(' ')[0]}, {codec}, to kcat".replace(" ,", ","),
                    partial(shell, f"{binary} consume {topic} -b {CHRONIK} --from-beginning {own}", lines),
                    partial(shell, f"kcat {KCAT_READ} -b {CHRONIK} -t {topic} {other}", lines),
                )


def codecs(_binary: str, folder: str, pid: int, inputs: list[Input]) -> None:
    with kafka(folder) as kafka_pid:
        for given in inputs:
            for codec in CODECS:
                compare(
                    f"{given.name}, a node takes {codec}, to Kafka",
                    partial(produce, CHRONIK, kcat_produce(codec), given, pid),
                    partial(produce, KAFKA, kcat_produce(codec), given, kafka_pid),
                    warm_ups=pick(2, 0),
                )


def main() -> None:
    binary, parts = sys.argv[1], {"commands": commands, "codecs": codecs}
    with (
        tempfile.TemporaryDirectory(dir=TARGET) as folder,
        chronik(binary, folder, CHRONIK, "--set", "chronik.trash.ms=0") as node,
    ):
        inputs = [write_input(folder, "small", 8), write_input(folder, "large", 3_000)]
        wait_healthy(binary, CHRONIK)
        for name in sys.argv[2:] or parts:
            parts[name](binary, folder, node.pid, inputs)


if __name__ == "__main__":
    main()
