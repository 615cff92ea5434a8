"""Sources that are 100 ms away: with many brokers, with hidden topics, without topic ids, and with IAM logins."""

import base64
import hashlib
import hmac
import json
import os
import struct
import subprocess
from contextlib import ExitStack
from urllib.parse import parse_qsl, quote, urlsplit

from confluent_kafka import ConsumerGroupTopicPartitions, TopicPartition
from far_broker import FarBroker
from harness import RECORDS, Context, Started, eventually, test

from suites import confluent
from suites.migration import SOURCE_SETTINGS, WAIT_SECONDS, Nodes, read, transact
from suites.mirror_maker import reserve_port, start_kafka, write_properties
from suites.registry import chronik

OWN_NODES = {"alone": True, "registry": True}
SASL_HANDSHAKE, SASL_AUTHENTICATE = 17, 36
# What Kafka 1.1 offers of the APIs that a migration uses.
KAFKA_1_1 = {1: 7, 2: 2, 3: 5, 8: 3, 9: 3, 10: 1, 15: 1, 16: 1, 29: 0, 32: 1, 35: 0}
KAFKA_1_1 |= dict.fromkeys(range(38, 127), -1)
KEYS = {"AWS_ACCESS_KEY_ID": "the-key-id", "AWS_SECRET_ACCESS_KEY": "the/secret", "AWS_SESSION_TOKEN": "a/b+c="}


def far_broker(cleanup: ExitStack) -> FarBroker:
    cleanup.callback((broker := FarBroker()).close)
    return broker


def far_kafka(context: Context, cleanup: ExitStack, settings: dict[str, object]) -> tuple[Context, str]:
    """A Kafka, and the address of a listener that is far away. The test's own clients stay near."""
    far, port = far_broker(cleanup), cleanup.enter_context(reserve_port()).getsockname()[1]
    far.upstream = f"127.0.0.1:{port}"
    protocols = {"listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,FAR:PLAINTEXT"}
    settings = SOURCE_SETTINGS | protocols | settings
    return start_kafka(context, settings, f",FAR://{far.upstream}", f"FAR://{far.address}"), far.address


def far_nodes(context: Context, cleanup: ExitStack, count: int) -> tuple[Nodes, list[FarBroker]]:
    """Chronik nodes that every client reaches from far away."""
    brokers = [far_broker(cleanup) for _ in range(count)]

    def advertise(id: int, listener: str) -> list[str]:
        brokers[id - 1].upstream = listener
        return ["--set", f"advertised.listeners=PLAINTEXT://{brokers[id - 1].address}"]

    return Nodes(context, cleanup, count, {"offsets.topic.num.partitions": 2 * count}, flags=advertise), brokers


def migrate(target: Context, source: str, line: str, **variables: str) -> tuple[int, dict, str]:
    """The exit code, the JSON and the messages of `chronik migrate`."""
    command = [target.chronik, "migrate", *line.split(), "--json", "--from", source, "-b", target.bootstrap]
    done = subprocess.run(command, capture_output=True, text=True, env=os.environ | variables, timeout=180)
    return done.returncode, json.loads(done.stdout or "{}"), done.stderr


def set_offsets(context: Context, groups: list[str], offset: int) -> None:
    admin, place = confluent.admin(context), [TopicPartition("orders", 0, offset)]
    requests = [admin.alter_consumer_group_offsets([ConsumerGroupTopicPartitions(it, place)]) for it in groups]
    for request in requests:
        next(iter(request.values())).result(WAIT_SECONDS)


def groups_of(context: Context) -> int:
    return len(json.loads(chronik(context, "group", "list", "--json")))


@test("migration.many_coordinators", RECORDS, [], 400, long=True, **OWN_NODES)
def many_coordinators(context: Context) -> None:
    with ExitStack() as cleanup:
        source, target = far_nodes(context, cleanup, 12)[0].context, Nodes(context, cleanup, 1, {}).context
        chronik(source, "topic", "create", "orders", "--partitions", "1")
        chronik(source, "produce", "orders", stdin="a\nb\n")
        set_offsets(source, [f"group-{number}" for number in range(60)], 1)
        words = ["migrate", "copy", "--all", "--from", source.bootstrap, "-b", target.bootstrap]
        cleanup.callback(Started(context, [context.chronik, *words]).program.kill)
        eventually("all groups arrive", lambda: groups_of(target) == 60, WAIT_SECONDS)


@test("migration.without_topic_ids", RECORDS, [], 200, **OWN_NODES)
def without_topic_ids(context: Context) -> None:
    with ExitStack() as cleanup:
        (nodes, [far]), target = far_nodes(context, cleanup, 1), Nodes(context, cleanup, 1, {}).context
        source = nodes.context
        chronik(source, "topic", "create", "orders", "--partitions", "1", "--config", "retention.ms=123456789")
        transact(source, "orders", [True, False])
        set_offsets(source, ["billing"], 2)
        records = read(source, "orders", 0)
        far.versions_max = KAFKA_1_1
        for line in ["plan", "copy --all --once", "status", "verify --all", "promote --all --idle 0"]:
            code, result, said = migrate(target, far.address, line)
            assert code == 0, (line, result, said)
        assert result["groups"] == ["billing"] and "does not list its transactional ids" in said, said
        assert read(target, "orders", 0) == records
        assert "retention.ms=123456789" in chronik(target, "topic", "describe", "orders")


@test("migration.hidden_topics", RECORDS, ["java"], 400, long=True, **OWN_NODES)
def hidden_topics(context: Context) -> None:
    """As on MSK, everything is allowed that no ACL names."""
    settings: dict[str, object] = {
        "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        "allow.everyone.if.no.acl.found": "true",
        "transaction.max.timeout.ms": 3_600_000,
    }
    with ExitStack() as cleanup:
        (source, far), target = far_kafka(context, cleanup, settings), Nodes(context, cleanup, 1, {}).context
        for topic in ["orders", "payments"]:
            chronik(source, "topic", "create", topic)
        allow = ["AclCommand", "--bootstrap-server", source.bootstrap, "--add", "--allow-principal", "User:other"]
        context.java(*allow, "--operation", "Write", "--topic", "payments", "--transactional-id", "flink-1")
        code, plan, _ = migrate(target, far, "plan")
        blockers = [it["names"] for it in plan["findings"] if it["blocker"]]
        assert (code, blockers) == (1, [["payments"], ["transaction.max.timeout.ms=3600000"]]), plan
        assert ["flink-1"] in [it["names"] for it in plan["findings"]], plan
        for line, expected in [("copy --all --once", 0), ("status", 0), ("verify --all", 1), ("promote --all", 1)]:
            code, result, said = migrate(target, far, line)
            assert code == expected and "--exclude: payments" in f"{result}{said}", (line, result, said)

        context.java(*allow, "--operation", "Alter", "--cluster")
        code, promoted, said = migrate(target, far, "promote --all --idle 0")
        assert (code, promoted["promoted"]) == (0, ["orders"]) and "it cannot be shown" in said, said


def is_signed(query: dict[str, str], host: str) -> bool:
    """Signature Version 4. A unit test of the command compares its signatures with those of Amazon's library."""
    signature, (_, *scope) = query.pop("X-Amz-Signature"), query["X-Amz-Credential"].split("/")
    pairs = "&".join(f"{name}={quote(value, safe='')}" for name, value in sorted(query.items()))
    request = f"GET\n/\n{pairs}\nhost:{host}\n\nhost\n{hashlib.sha256().hexdigest()}"
    digest, key = hashlib.sha256(request.encode()).hexdigest(), f"AWS4{KEYS['AWS_SECRET_ACCESS_KEY']}".encode()
    for part in [*scope, "\n".join(["AWS4-HMAC-SHA256", query["X-Amz-Date"], "/".join(scope), digest])]:
        key = hmac.digest(key, part.encode(), hashlib.sha256)
    return key.hex() == signature and scope[1:3] == ["eu-central-1", "kafka-cluster"]


def accepts(message: bytes) -> bool:
    if message.startswith(b"{"):
        fields = json.loads(message)
        names = ["Algorithm", "Credential", "Date", "Expires", "Security-Token", "SignedHeaders", "Signature"]
        query = {name: fields[name.lower()] for name in ["Action", *(f"X-Amz-{it}" for it in names)]}
        return (fields["version"], fields["host"]) == ("2020_10_22", "127.0.0.1") and is_signed(query, fields["host"])
    url = urlsplit(base64.urlsafe_b64decode(message.split(b"Bearer ")[1].rstrip(b"\1") + b"==").decode())
    query = dict(parse_qsl(url.query))
    return bool(query.pop("User-Agent")) and is_signed(query, url.netloc)


def log_in_as_msk(key: int, _: int, body: bytes) -> bytes | None:
    """SaslHandshake 1 and SaslAuthenticate 1."""
    if key == SASL_HANDSHAKE:
        return struct.pack(">hi", 0 if body[2:] in [b"AWS_MSK_IAM", b"OAUTHBEARER"] else 33, 0)
    if key != SASL_AUTHENTICATE:
        return None
    reply = b'{"version":"2020_10_22","request-id":"1"}' if body[4:].startswith(b"{") else b""
    return struct.pack(">hhi", 0 if accepts(body[4:]) else 58, -1, len(reply)) + reply + bytes(8)


@test("migration.iam_login", RECORDS, [], 200, **OWN_NODES)
def iam_login(context: Context) -> None:
    package = "software.amazon.msk.auth.iam"
    logins = {
        "AWS_MSK_IAM": (f"{package}.IAMLoginModule", "client", "IAMClientCallbackHandler"),
        "OAUTHBEARER": ("a.OAuthBearerLoginModule", "login", "IAMOAuthBearerLoginCallbackHandler"),
    }
    variables = KEYS | {"AWS_REGION": "eu-central-1", "AWS_ENDPOINT_URL": "http://127.0.0.1:1"}
    with ExitStack() as cleanup:
        (nodes, [far]), target = far_nodes(context, cleanup, 1), Nodes(context, cleanup, 1, {}).context
        for topic in logins:
            chronik(nodes.context, "topic", "create", topic)
            chronik(nodes.context, "produce", topic, stdin="a\n")
        far.versions_max, far.intercept = {SASL_AUTHENTICATE: 1}, log_in_as_msk
        for mechanism, (module, kind, handler) in logins.items():
            properties: dict[str, object] = {
                "security.protocol": "SASL_PLAINTEXT",
                "sasl.mechanism": mechanism,
                "sasl.jaas.config": f"{module} required;",
                f"sasl.{kind}.callback.handler.class": f"{package}.{handler}",
            }
            file = write_properties(context, properties)
            line = f"copy {mechanism} --once --allow-open-target --source-config {file}"
            code, _, said = migrate(target, far.address, line, **variables | {"AWS_SECRET_ACCESS_KEY": "wrong"})
            assert code == 1 and mechanism in said, said
            code, copied, said = migrate(target, far.address, line, **variables)
            assert code == 0 and copied["bytes"] > 0 and "is ignored" not in said, said
