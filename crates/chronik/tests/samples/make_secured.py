"""Makes the stored sample of a release: make_secured.py CHRONIK OUT.tar.gz

A node with TLS, users, a delegation token, ACLs, quotas, committed offsets, a compacted topic and transactions in both
protocols is restarted once, and killed while a transaction is open. `expected.json` has what its commands printed.
Run it with the Python of target/clients/venv.
"""

import contextlib
import json
import os
import re
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path

from confluent_kafka import Consumer, Producer, TopicPartition

CHRONIK, OUT = Path(sys.argv[1]).resolve(), Path(sys.argv[2]).resolve()
COMMITTED = "--from-beginning --isolation-level read_committed"
CENTURY_MS = 100 * 365 * 86_400_000
# tests/e2e/sample.rs starts the node with this file too.
SETTINGS = f"""
ssl.keystore.location = "pki/node-localhost.pem"
ssl.truststore.location = "pki/ca.pem"
authorizer.class.name = "org.apache.kafka.metadata.authorizer.StandardAuthorizer"
chronik.admin.user = "admin"
delegation.token.secret.key = "the-key-of-the-tokens"
delegation.token.max.lifetime.ms = {CENTURY_MS}
delegation.token.expiry.time.ms = {CENTURY_MS}
log.retention.ms = -1
offsets.retention.minutes = 2147483647
offsets.topic.num.partitions = 1
transaction.state.log.num.partitions = 1
log.cleaner.backoff.ms = 100
chronik.journal.file.bytes = 4194304
"""


def run(line: str, stdin: str = "") -> str:
    return subprocess.run([CHRONIK, *line.split()], input=stdin, stdout=subprocess.PIPE, text=True, check=True).stdout


def printed(line: str) -> list:
    return [json.loads(text) for text in run(f"{line} --json").splitlines()]


@contextlib.contextmanager
def node() -> Iterator[subprocess.Popen]:
    words = "start --config chronik.toml --data-dir data --listen SASL_SSL://127.0.0.1:0 --http 127.0.0.1:0"
    words += " --set chronik.admin.password.file=admin.secret"
    with subprocess.Popen([CHRONIK, *words.split()], stderr=subprocess.PIPE, text=True) as process:
        try:
            ready = next(line for line in process.stderr if 'event="ready"' in line)
            os.environ["CHRONIK_BOOTSTRAP"] = re.search(r'kafka="?([\d.:]+)', ready)[1]
            yield process
        finally:
            process.kill()


def as_alice() -> dict:
    return {
        "bootstrap.servers": os.environ["CHRONIK_BOOTSTRAP"],
        "security.protocol": "SASL_SSL",
        "ssl.ca.location": "pki/ca.pem",
        "sasl.mechanism": "SCRAM-SHA-512",
        "sasl.username": "alice",
        "sasl.password": Path("alice.secret").read_text(),
        "log_level": 0,
    }


def transaction(name: str, offset: int) -> Producer:
    """Writes three records to `ledger`, and an offset of the group `billing`. The transaction stays open."""
    producer = Producer(as_alice() | {"transactional.id": f"ledger-{name}"})
    producer.init_transactions()
    producer.begin_transaction()
    for number in range(3):
        producer.produce("ledger", f"{name}-{number}")
    producer.flush()
    group = Consumer(as_alice() | {"group.id": "billing"}).consumer_group_metadata()
    producer.send_offsets_to_transaction([TopicPartition("ledger", 0, offset)], group)
    return producer


def before_the_restart() -> None:
    for user in ["alice", "deleted"]:
        run(f"user create {user} --password-file alice.secret")
    run("user delete deleted")
    run("acl add --principal User:alice --operation all --topic * --group billing")
    run("acl add --principal User:alice --operation all --transactional-id ledger- --prefixed")
    run("quota set --user alice producer_byte_rate=10MB consumer_byte_rate=20MB")
    run("config set --cluster message.max.bytes=2000000")
    run("topic create ledger")
    transaction("committed", 1).commit_transaction()
    transaction("aborted", 2).abort_transaction()
    run("topic create table -c cleanup.policy=compact -c segment.ms=1 -c min.cleanable.dirty.ratio=0")
    for lines in ["a:1\nb:1\n", "a:2\nb:2\n", "end:1\n"]:
        run("produce table -K :", lines)
        time.sleep(0.1)
    while len(printed("consume table --from-beginning")) > 3:
        time.sleep(0.1)


def after_the_restart() -> dict:
    run("acl add --principal User:alice --deny --operation all --topic table")
    run("quota set --default-client-id request_percentage=500")
    run("quota set --ip 192.0.2.1 connection_creation_rate=5")
    run("user token create --owner User:alice --hmac-file token.secret")
    bench = "bench txn --protocol 2 --records 40 --record-size 24 --abort-percent 50 --partitions 1 --warmup 0s"
    run(f"{bench} --keep-topic --quiet")
    transaction("late", 3).commit_transaction()
    run("produce ledger", "before\n")
    # A commit returns before its markers are written.
    run(f"consume ledger {COMMITTED} --follow --count 7")
    lines = ["topic list", "user list", "user token list", "acl list", "quota list"]
    lines += ["config describe --cluster", "config describe --topic table"]
    topics = [topic["name"] for topic in printed("topic list")[0]]
    lines += [f"consume {topic} {COMMITTED}" for topic in topics]
    return {line: printed(line) for line in lines}


def main() -> None:
    Path("chronik.toml").write_text(SETTINGS)
    for user in ["admin", "alice"]:
        Path(f"{user}.secret").write_text(f"the password of {user}")
    run("tls init --dir pki")
    os.environ.update(
        CHRONIK_TLS_CA="pki/ca.pem", CHRONIK_SASL_USERNAME="admin", CHRONIK_SASL_PASSWORD_FILE="admin.secret"
    )
    with node() as process:
        before_the_restart()
        process.terminate()
        assert process.wait() == 0
    with node():
        expected = after_the_restart()
        producer = transaction("open", 4)
        run("produce ledger", "behind\n")
        # The next start aborts the open transaction, whose timeout has passed by then.
        expected[f"consume ledger {COMMITTED}"] += printed("consume ledger --last 1")
        assert printed("txn describe ledger-open")[0]["state"] == "Ongoing"
    del producer
    Path("expected.json").write_text(json.dumps(expected, indent=1))
    # Without the certificates, which expire.
    files = ["data", "chronik.toml", "expected.json", "admin.secret", "alice.secret", "token.secret"]
    subprocess.run(["tar", "--sparse", "-czf", OUT, *files], check=True)


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as work, contextlib.chdir(work):
        main()
