"""Measures `chronik backup restore` and `verify` on MinIO with 50 ms added to each request, for docs/performance.md.

Run it on a quiet machine, with the Python of the client tests, after they have installed MinIO:
    target/clients/venv/bin/python tests/measure/restore.py target/release/chronik [partition] [topics]
"""

import json
import os
import subprocess
import sys
import tempfile
import time
from contextlib import ExitStack

from confluent_kafka import Producer
from confluent_kafka.admin import AdminClient, NewTopic
from harness import CHRONIK, OTHER, TARGET, chronik, pick, run, spread, until
from tiering import start_store

RECORDS, TOPICS, ROUNDS = pick(1 << 20, 5_000), pick(2_000, 10), pick(3, 1)


def remote(binary: str, url: str, line: str) -> tuple[float, float, dict]:
    """The command's seconds, its peak memory in MiB, and its result."""
    command = [binary, "remote", *line.split(), "--from", url, "--quiet", "--json", "-b", OTHER]
    began = time.monotonic()
    with subprocess.Popen(command, stdout=subprocess.PIPE) as process:
        assert process.stdout
        output = process.stdout.read()
        _, status, usage = os.wait4(process.pid, 0)
    assert status == 0, output
    return time.monotonic() - began, usage.ru_maxrss / 1024, json.loads(output)


def partition(binary: str, url: str) -> None:
    fill = f"bench produce --records {RECORDS} --warmup 0s --partitions 1 --keep-topic --quiet"
    run(binary, CHRONIK, fill)
    run(binary, CHRONIK, "remote status --wait 300s")
    restoring, verifying, peaks = [], [], []
    for _ in range(ROUNDS):
        seconds, peak, restored = remote(binary, url, "restore --all")
        topic = restored["topics"][0]["topic"]
        read = [binary, "consume", topic, "--from-beginning", "--format", ".", "-b", OTHER]
        assert len(subprocess.run(read, capture_output=True, check=True).stdout) == RECORDS
        run(binary, OTHER, f"topic delete {topic} --permanently --yes")
        restoring.append(restored["bytes"] / 1e6 / seconds)
        seconds, other_peak, verified = remote(binary, url, "verify")
        verifying.append(verified["bytes"] / 1e6 / seconds)
        peaks += [peak, other_peak]
    ratios = [ours / other for ours, other in zip(restoring, verifying, strict=True)]
    print(f"one partition, MB/s: restore {spread(restoring)}, verify {spread(verifying)}; ratio {spread(ratios)}")
    print(f"peak memory of the commands, MiB: {spread(peaks)}", flush=True)


def topics(binary: str, url: str) -> None:
    config, names = {"bootstrap.servers": CHRONIK, "log_level": 0}, [f"topic-{number}" for number in range(TOPICS)]
    admin, producer = AdminClient(config), Producer(config)
    for created in admin.create_topics([NewTopic(name, 1, 1) for name in names], request_timeout=120).values():
        created.result()
    for name in names:
        producer.produce(name, b"a")
    assert producer.flush(120) == 0
    run(binary, CHRONIK, "remote status --wait 600s")
    for line in ["list", "restore --all --dry-run", "verify", "restore --all"]:
        seconds, peak, result = remote(binary, url, line)
        assert len(result.get("topics") or result["clusters"][0]["topics"]) == TOPICS
        print(f"{TOPICS} topics, {line}: {seconds:.1f} s, {peak:.0f} MiB", flush=True)


def main() -> None:
    binary, parts = sys.argv[1], {"partition": partition, "topics": topics}
    with tempfile.TemporaryDirectory(dir=TARGET) as folder, ExitStack() as store:
        start_store(folder, store)
        for name in sys.argv[2:] or parts:
            with ExitStack() as nodes:
                url = f"s3://backups/{name}"
                os.mkdir(f"{folder}/{name}")
                nodes.enter_context(chronik(binary, f"{folder}/{name}", CHRONIK, "--set", f"chronik.remote.url={url}"))
                nodes.enter_context(chronik(binary, f"{folder}/{name}", OTHER))
                until(lambda: run(binary, CHRONIK, "topic list") == run(binary, OTHER, "topic list"))
                parts[name](binary, url)


if __name__ == "__main__":
    main()
