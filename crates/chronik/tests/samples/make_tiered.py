"""Makes the stored sample of a release's backup and tiered topic: make_tiered.py CHRONIK OUT.tar.gz

The node is killed with records in its store only, on its disk only, and in both. Release 0.3.0 lists one aborted
transaction twice in the merged chunk of `orders`. `expected.json` has the committed values of each topic.
Run it with the Python of target/clients/venv, after `cargo xtask setup`.
"""

import contextlib
import json
import os
import re
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from pathlib import Path

from confluent_kafka import Producer

CHRONIK, OUT = Path(sys.argv[1]).resolve(), Path(sys.argv[2]).resolve()
# tests/e2e/sample.rs starts the node with this file too.
SETTINGS = """
log.retention.ms = -1
offsets.retention.minutes = 2147483647
offsets.topic.num.partitions = 1
transaction.state.log.num.partitions = 1
chronik.journal.file.bytes = 4194304
chronik.remote.upload.interval.ms = 200
"""
LISTEN = "127.0.0.1:19092"


def run(line: str, stdin: str = "") -> str:
    return subprocess.run([CHRONIK, *line.split()], input=stdin, stdout=subprocess.PIPE, text=True, check=True).stdout


def wait_until(condition: Callable[[], object]) -> None:
    deadline = time.monotonic() + 120
    while not condition():
        assert time.monotonic() < deadline
        time.sleep(0.1)


@contextlib.contextmanager
def node() -> Iterator[subprocess.Popen]:
    words = f"start --config chronik.toml --data-dir data --listen {LISTEN} --http 127.0.0.1:0".split()
    words += ["--set", f"chronik.remote.url=file://{Path('backup').resolve()}"]
    with open("node.log", "w") as log, subprocess.Popen([CHRONIK, *words], stderr=log) as process:
        try:
            wait_until(lambda: 'event="ready"' in Path("node.log").read_text())
            yield process
        finally:
            process.kill()


def orders() -> dict:
    return json.loads(run("topic describe orders --json"))[0]["partitions"][0]


def write(producer: Producer, values: list[str]) -> None:
    for value in values:
        producer.produce("orders", value)
    assert producer.flush(30) == 0


def is_merged() -> bool:
    return len([it for it in Path("backup").rglob("chunks/*") if re.fullmatch(r"0{20}-\w+", it.name)]) > 1


def main() -> None:
    Path("chronik.toml").write_text(SETTINGS)
    a, b = (Producer({"bootstrap.servers": LISTEN, "transactional.id": id, "log_level": 0}) for id in "ab")
    with node() as process:
        run("topic create orders --partitions 1 -c remote.storage.enable=true -c local.retention.ms=1 -c segment.ms=1")
        for producer in [a, b]:
            producer.init_transactions(30)
            producer.begin_transaction()
        for producer, values in [(a, ["aborted"] * 10), (b, ["b"]), (a, ["aborted"] * 10)]:
            time.sleep(0.1)
            write(producer, values)
        a.abort_transaction(30)
        wait_until(lambda: orders()["local_start_offset"] == 10)
        run("topic alter orders -c segment.ms=604800000")
        wait_until(lambda: not Path(f"data/orders-0/{0:020}.log").exists())
        process.terminate()
        assert process.wait() == 0
    # The index is built anew from the log, as on a replica that begins inside the transaction.
    for index in Path("data/orders-0").glob("*.txnindex"):
        index.unlink()
    with node() as process:
        b.commit_transaction(30)
        values = ["b"]
        while not is_merged():
            a.begin_transaction()
            values.append(f"committed {len(values)}")
            write(a, values[-1:])
            a.commit_transaction(30)
            run("remote status --wait 30s")
        run("produce orders", "evicted\n")
        wait_until(lambda: orders()["local_start_offset"] == orders()["end_offset"])
        run("topic alter orders -c local.retention.ms=-1")
        run("topic create plain --partitions 1")
        for topic in ["orders", "plain"]:
            run(f"produce {topic}", "stored\n")
        run("group reset-offsets billing --topic orders --to 10 --execute")
        run("remote status --wait 30s")
        Path("backup").rename("aside")
        run("produce orders", "local\n")
        process.kill()
    Path("aside").rename("backup")
    expected = {"orders": [*values, "evicted", "stored", "local"], "plain": ["stored"]}
    Path("expected.json").write_text(json.dumps(expected, indent=1))
    files = ["data", "backup", "chronik.toml", "expected.json"]
    subprocess.run(["tar", "--sparse", "--exclude", "*.partial", "-czf", OUT, *files], check=True)


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as work, contextlib.chdir(work):
        os.environ |= {"XDG_CONFIG_HOME": work, "CHRONIK_BOOTSTRAP": LISTEN}
        main()
