"""Times writing over HTTPS beside Kafka's protocol and `chronik produce`, and `chronik work` beside its ideal rate.

Run it on a quiet machine, with the Python of the client tests:
    target/clients/venv/bin/python tests/measure/http_events.py target/release/chronik [single] [batch] [work]

One node has TLS, logins and ACLs. The records are JSON of about 100 bytes and of 20 KB. Each run is read back.
"""

import json
import os
import random
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from itertools import count, product
from pathlib import Path
from statistics import median

from harness import CHRONIK, HERE, TARGET, chronik, pick, spread

HTTP, REGISTRY, HOOK = "127.0.0.1:19593", "127.0.0.1:19594", "127.0.0.1:19595"
ROUNDS, CONNECTIONS, JOB_SECONDS, KEYS = pick(3, 1), 64, 0.02, 1_000
SIZES = {"small": 60, "large": 20_000}
FIELDS = [{"name": "id", "type": "long"}, {"name": "note", "type": "string"}]
TOPICS = (f"events-{number}" for number in count())


@dataclass
class Bench:
    binary: str
    folder: str

    def shell(self, line: str) -> str:
        line = line.replace("chronik ", f"{self.binary} ").replace("httpload ", "./httpload ")
        command = ["bash", "-o", "pipefail", "-c", line]
        return subprocess.run(command, cwd=self.folder, check=True, stdout=subprocess.PIPE, text=True).stdout

    def write_input(self, size: str, records: int) -> None:
        """Writes the values to the file `values`, and the same as records with keys to `records`."""
        rng = random.Random(records)
        values = [{"id": id, "note": rng.randbytes(SIZES[size] // 2).hex()} for id in range(records)]
        keyed = ({"key": f"key-{rng.randrange(KEYS)}", "value": value} for value in values)
        Path(self.folder, "values").write_text("".join(f"{json.dumps(value)}\n" for value in values))
        Path(self.folder, "records").write_text("".join(f"{json.dumps(record)}\n" for record in keyed))

    def create(self, has_schema: bool) -> str:
        self.shell(f"chronik topic create {(topic := next(TOPICS))} --partitions 8")
        if has_schema:
            self.shell(f"chronik schema register {topic}-value event.avsc")
        return topic

    def timed(self, line: str) -> float:
        """`httpload` prints its own time, which leaves out the reading of its input."""
        began = time.monotonic()
        printed = self.shell(line)
        return float(printed) if line.startswith("httpload") else time.monotonic() - began

    def write(self, line: str, has_schema: bool, records: int) -> float:
        topic = self.create(has_schema)
        seconds = self.timed(line.replace("TOPIC", topic))
        stored = self.shell(f"chronik consume {topic} --from-beginning --format '%o\\n' | wc -l")
        assert int(stored) == records, f"{line}: {stored} records instead of {records}"
        self.shell(f"chronik topic delete {topic} --yes 2>&1")
        return seconds


def compare(what: str, records: int, ours: Callable[[], float], theirs: Callable[[], float]) -> None:
    pairs = [(ours(), theirs()) for _ in range(ROUNDS)]
    rate = median(records / own for own, _ in pairs)
    print(f"{what}: {rate:.0f} a second; ratio {spread([other / own for own, other in pairs])}", flush=True)


def name(size: str, has_schema: bool) -> str:
    return f"{size}, {'Avro' if has_schema else 'no schema'}"


def single(bench: Bench) -> None:
    """The Kafka client sends the values as they are, so only the HTTP side pays for a schema."""
    for size, has_schema in product(SIZES, [False, True]):
        bench.write_input(size, records := pick({"small": 40_000, "large": 10_000}[size], 200))
        ours = f"httpload http https://{HTTP}/topics/TOPIC values {CONNECTIONS} 1"
        theirs = f"httpload kafka {CHRONIK} values {CONNECTIONS} TOPIC"
        runs = (partial(bench.write, line, has_schema, records) for line in (ours, theirs))
        compare(f"single records, {name(size, has_schema)}, to Kafka's protocol", records, next(runs), next(runs))


def batch(bench: Bench) -> None:
    for size, has_schema in product(SIZES, [False, True]):
        bench.write_input(size, records := pick({"small": 500_000, "large": 10_000}[size], 200))
        ours = f"httpload http https://{HTTP}/topics/TOPIC records 16 100"
        theirs = f"chronik produce TOPIC --json {'--encode' if has_schema else ''} <records"
        runs = (partial(bench.write, line, has_schema, records) for line in (ours, theirs))
        compare(f"batches of 100, {name(size, has_schema)}, to `chronik produce`", records, next(runs), next(runs))


def work(bench: Bench) -> None:
    jobs = pick(16_000, 200)
    hook = subprocess.Popen([f"{bench.folder}/httpload", "hook", HOOK])
    try:
        for size, has_schema in product(SIZES, [False, True]):
            bench.write_input(size, jobs)
            topic, groups = bench.create(has_schema), count()
            bench.shell(f"chronik produce {topic} --json {'--encode' if has_schema else ''} <records")
            options = f"--from-beginning --count {jobs} --concurrency {CONNECTIONS} {'--decode' if has_schema else ''}"
            line = f"chronik work {topic} {options} --post http://{HOOK}/ --group {topic}"
            compare(
                f"jobs, {name(size, has_schema)}, to the ideal rate",
                jobs,
                lambda line=line, groups=groups: bench.timed(f"{line}-{next(groups)}"),
                lambda: jobs * JOB_SECONDS / CONNECTIONS,
            )
    finally:
        hook.kill()
        hook.wait()


def main() -> None:
    binary, parts = os.path.abspath(sys.argv[1]), {"single": single, "batch": batch, "work": work}
    with tempfile.TemporaryDirectory(dir=TARGET) as folder:
        bench = Bench(binary, folder)
        build = ["go", "build", "-buildvcs=false", "-o", folder, "./httpload"]
        subprocess.run(build, cwd=HERE.parent / "clients" / "go", check=True)
        bench.shell("chronik tls init --dir pki")
        Path(folder, "event.avsc").write_text(json.dumps({"type": "record", "name": "Event", "fields": FIELDS}))
        settings = [
            "listener.security.protocol.map=PLAINTEXT:SASL_SSL",
            f"ssl.keystore.location={folder}/pki/node-localhost.pem",
            "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
            "chronik.trash.ms=0",
        ]
        flags = [word for setting in settings for word in ("--set", setting)]
        wrapper = ["env", "CHRONIK_ADMIN_PASSWORD=admin-password"]
        with chronik(binary, folder, CHRONIK, "--http", HTTP, "--registry", REGISTRY, *flags, wrapper=wrapper):
            os.environ |= {
                "CHRONIK_BOOTSTRAP": CHRONIK,
                "CHRONIK_TLS_CA": f"{folder}/pki/ca.pem",
                "CHRONIK_SASL_USERNAME": "admin",
                "CHRONIK_SASL_PASSWORD": "admin-password",
                "CHRONIK_WEBHOOK_SECRET": "whsec_" + "A" * 32,
            }
            bench.shell("chronik cluster status --wait-healthy 15s")
            for part in sys.argv[2:] or parts:
                parts[part](bench)


if __name__ == "__main__":
    main()
