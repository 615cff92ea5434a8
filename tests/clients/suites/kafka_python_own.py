"""kafka-python's own integration tests, from its source distribution.

They want a broker with `node.id=0`, `num.partitions=4`, `group.min.session.timeout.ms=1000` and `advertised.listeners` set.
Those about brokers with TLS and SASL start their own and are not run. The client is mended first: `kafka_python_mended.py`
says of what, and why.
"""
import os
import re
import sys

import harness
from harness import API_KEYS, RECORDS, test
from suites import confluent
from suites.confluent_groups import GROUPS

CLIENTS = os.path.dirname(os.path.dirname(os.path.abspath(__file__)))
INSTALLED = os.path.join(harness.INSTALLED, "kafka_python_own", "source")
LEFT_OUT = os.path.join(CLIENTS, "kafka_python_own", "left_out.txt")
SECONDS_MAX = 150


# How many tests each file has, so that one that vanishes is seen.
FILES = {"consumer": 17, "producer": 17, "admin": 22}


def left_out(context, source):
    """Names of the file's tests that this broker, or these, cannot pass."""
    offered, brokers = harness.advertised(context.bootstrap), confluent.admin(context).list_topics(timeout=10).brokers

    def counts(why):
        if why.startswith("needs "):
            return API_KEYS[why.removeprefix("needs ")] not in offered
        return len(brokers) > 1 or not why.startswith("sole broker, ")

    with open(LEFT_OUT, encoding="utf-8") as lines:
        found = [line.strip().split(": ", 1) for line in lines if not line.startswith("#")]
    return [name for name, why in found if f"def {name}(" in source and counts(why)]


# They give answers half a second, and move a partition, which other tests would see.
@test("kafka_python_own", [*RECORDS, *GROUPS], each=FILES, installed=INSTALLED, seconds_max=SECONDS_MAX, undisturbed=True, long=True)
def own(context, file):
    path = f"test/integration/test_{file}_integration.py"
    with open(os.path.join(INSTALLED, path), encoding="utf-8") as source:
        source = source.read()
    out = left_out(context, source)
    # Named one by one: `--deselect` would also leave out those whose names go on after that.
    chosen = [f"{path}::{name}" for name in re.findall(r"^def (test_\w+)\(", source, re.MULTILINE) if name not in out]
    command = [sys.executable, "-B", "-m", "pytest", *chosen, "-q", "--tb=short", "--show-capture=no", "--disable-warnings",
               "-p", "no:cacheprovider", "-p", "kafka_python_mended", "--timeout=30", "--timeout-method=signal",
               "--durations=0", "--durations-min=5"]
    # They look at KAFKA_ROOT only when they start a broker, but it has to be a folder.
    surroundings = ["env", "-C", INSTALLED, f"KAFKA_URI=kafka://{context.bootstrap}", "KAFKA_VERSION=4.3.0",
                    f"KAFKA_ROOT={os.path.abspath(context.work)}", f"PYTHONPATH={CLIENTS}"]
    said = context.run(surroundings + command, seconds_max=SECONDS_MAX - 10).decode()
    wanted = f"{FILES[file] - len(out)} passed"
    assert wanted in said and "skipped" not in said, f"not '{wanted}':\n{said[-3000:]}"
