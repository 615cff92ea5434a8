"""Prints a node's heap while topics, groups and users come and go: churn.py BINARY SNAPSHOTS.

The node has a small memory budget, so that it takes a metadata snapshot for each MiB of entries.
"""

import re
import sys
import tempfile
import urllib.request
from concurrent.futures import Future
from itertools import count
from pathlib import Path

from confluent_kafka import ConsumerGroupTopicPartitions, TopicPartition, admin
from harness import CHRONIK, chronik


def wait(futures: dict[str, Future]) -> None:
    for future in futures.values():
        future.result(60)


def churn(client: admin.AdminClient, names: list[str]) -> None:
    scram = admin.ScramMechanism.SCRAM_SHA_256
    wait(client.create_topics([admin.NewTopic(name, 3) for name in names]))
    for name in names:
        wait(client.alter_consumer_group_offsets([ConsumerGroupTopicPartitions(name, [TopicPartition(name, 0, 0)])]))
    info = admin.ScramCredentialInfo(scram, 4096)
    wait(client.alter_user_scram_credentials([admin.UserScramCredentialUpsertion(it, info, b"pw") for it in names]))
    wait(client.alter_user_scram_credentials([admin.UserScramCredentialDeletion(it, scram) for it in names]))
    wait(client.delete_consumer_groups(names))
    wait(client.delete_topics(names))


def measure(log: Path, metadata: Path, snapshots: int) -> None:
    while 'event="ready"' not in (text := log.read_text()):
        assert "ERROR" not in text, text
    kafka, http = (re.findall(rf"{name}=([\d.:]+)", text)[0] for name in ["kafka", "http"])
    client, seen, heaps = admin.AdminClient({"bootstrap.servers": kafka}), set[Path](), []
    for first in count(0, 4):
        churn(client, [f"churn-{number}" for number in range(first, first + 4)])
        if first % 40 == 0:
            with urllib.request.urlopen(f"http://{http}/metrics") as page:
                heaps.append(float(re.findall(r"\nprocess_heap_bytes (\S+)", page.read().decode())[0]) / 1e6)
        if new := set(metadata.glob("*.snapshot")) - seen:
            print(f"{first} names: the heap was between {min(heaps):.2f} and {max(heaps):.2f} MB", flush=True)
            seen, heaps = seen | new, []
            if len(seen) >= snapshots:
                return


def main() -> None:
    budget = f"chronik.memory.budget.bytes={8 << 20}"
    with tempfile.TemporaryDirectory() as work, chronik(sys.argv[1], work, CHRONIK, "--set", budget):
        measure(Path(work, f"{CHRONIK}.log"), Path(work, CHRONIK, "metadata"), int(sys.argv[2]))


if __name__ == "__main__":
    main()
