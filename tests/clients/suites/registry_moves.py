"""Arriving from another registry: the recorded responses of Confluent's server, and moves from Karapace."""

import copy
import os
import re
import sys

import harness
import serializers
from harness import RECORDS, Context, test
from karapace_model import Karapace
from orders import FORMATS, VALUES
from serializers import Python

from suites import confluent
from suites.registry import SOURCES, chronik, id_of

RECORDED = os.path.join(SOURCES, "..", "registry")


def own_node(context: Context) -> Context:
    """A node with an empty registry."""
    addresses = ["--listen", "127.0.0.1:0", "--http", "127.0.0.1:0", "--registry", "127.0.0.1:0"]
    node = harness.Started(context, [context.chronik, "start", "--data-dir", context.path("data"), *addresses])
    harness.eventually("the node is ready", lambda: 'event="ready"' in node.complained())
    own, log = copy.copy(context), node.complained()
    own.bootstrap = re.search(r"127\.0\.0\.1:\d+", log[log.index("listening for Kafka") :])[0]
    own.registry = "http://" + re.search(r"registry=(\S+)", log)[1]
    return own


@test("registry.confluent.from_karapace", RECORDS, each=["takeover", "import"], alone=True, registry=True)
def from_karapace(context: Context, way: str) -> None:
    old, before, after = Karapace(), copy.copy(context), own_node(context)
    before.registry = old.url
    ids = {
        (name, version): id_of(Python(before).serialize(name, schema_of(name, version), VALUES[version]))
        for name, schema_of in FORMATS.items()
        for version in [1, 2]
    }
    old.register("gone", {"schema": '"int"'})
    for subject in ["gone", "planned"]:
        old.set_level(subject, "NONE")
    old.delete_permanently("gone")

    if way == "import":
        chronik(after, "schema", "import", old.url, "--registry-url", after.registry)
    else:
        chronik(after, "topic", "create", "_schemas", "--partitions", "1", "--config", "cleanup.policy=compact")
        confluent.produce(after, "_schemas", old.log)
        chronik(after, "config", "set", "--topic", "_schemas", "chronik.registry.owned=true")

    for (name, version), expected in ids.items():
        for register in [False, True]:
            record = Python(after).serialize(name, FORMATS[name](name, version), VALUES[version], register)
            assert id_of(record) == expected, (name, version, register)

    def schema(*words: str) -> str:
        return chronik(after, "schema", *words, "--registry-url", after.registry).split()[0]

    registry = serializers.connect(after)
    assert "gone" not in registry.get_subjects(deleted=True)
    assert [schema("compatibility", subject) for subject in ["gone", "planned"]] == ["BACKWARD", "NONE"]
    # The map is in the next version again.
    registry.delete_version("protobuf-value", 2)
    assert id_of(Python(after).serialize("protobuf", FORMATS["protobuf"]("protobuf", 2), VALUES[2])) > old.last_id
    schema("mode", "--set", "READONLY")
    assert schema("mode", "avro-value") == "READONLY"


@test("registry.recorded_cases", RECORDS, seconds_max=120, alone=True, registry=True)
def recorded_cases(context: Context) -> None:
    """Some cases change the registry's level and mode, so they get a node of their own."""
    command = [sys.executable, f"{RECORDED}/replay.py", own_node(context).registry, f"{RECORDED}/cases.jsonl"]
    assert context.run(command, seconds_max=110) == b"251 of 251\n"
