"""`chronik apply`, `diff` and `export` on secured clusters of Chronik and Kafka, and `chronik start --apply`."""

import json
import os
import re
import subprocess
import time
from contextlib import ExitStack
from pathlib import Path

from confluent_kafka import KafkaError, Producer
from harness import RECORDS, Context, eventually, log, test

from suites.migration import Nodes
from suites.migration_sources import OWN_NODES, far_broker
from suites.mirror_maker import reserve_port, start_kafka, write_properties

AUTHORIZER = {"authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer"}
SCRAM = {"sasl.enabled.mechanisms": "SCRAM-SHA-512"}
SCRAM_MODULE = "org.apache.kafka.common.security.scram.ScramLoginModule required"
ADMIN_PASSWORD = "the admin's password"
SECURED = AUTHORIZER | SCRAM | {
    "listener.security.protocol.map": "PLAINTEXT:SASL_PLAINTEXT",
    "chronik.admin.password": ADMIN_PASSWORD,
    "chronik.cluster.secret": "the secret of the test",
    "delegation.token.secret.key": "the key of the test",
}
GUIDE = re.findall(r"```yaml\n(.*?)```", (Path(__file__).parents[3] / "docs/apply.md").read_text(), re.DOTALL)
ORDER = '{"type": "record", "name": "Order", "fields": [{"name": "id", "type": "%s"}]}'
WRITE_RULE = "      - {topic: orders, allow: write}\n"
EVERYTHING = f"""
cluster: {{config: {{log.retention.ms: 2w, min.insync.replicas: 1}}}}
topics:
  orders: {{partitions: 3, config: {{retention.ms: 30d, min.cleanable.dirty.ratio: 0.25}}}}
  no: {{config: {{cleanup.policy: [compact, delete]}}}}
  007:
groups:
  workers: {{config: {{share.auto.offset.reset: earliest}}}}
quotas:
  - {{user: shop, client_id: web, producer_byte_rate: 10MB}}
  - {{default_user: true, request_percentage: 500.5}}
  - {{ip: 192.0.2.1, connection_creation_rate: 5}}
users:
  "*": {{acls: [{{topic: secret-, prefixed: true, deny: all, host: 192.0.2.1}}]}}
  shop:
    password: {{file: passwords/shop}}
    acls:
      - {{topic: orders, group: shop, allow: consumer}}
{WRITE_RULE}"""


class Team:
    """A checkout with `cluster.yaml`, and the admin's way into a cluster."""

    def __init__(self, context: Context):
        self.context, self.folder = context, Path(context.path("team"))
        (self.folder / "passwords").mkdir(parents=True)
        self.save("passwords/admin", ADMIN_PASSWORD)
        self.save("passwords/shop", "first\r\n")
        self.save("order.avsc", ORDER % "long")
        self.address, self.user = "", "admin"
        self.variables: list[str] = []

    def save(self, name: str, text: str, encoding: str = "utf-8") -> None:
        (self.folder / name).write_bytes(text.encode(encoding))
        (self.folder / name).chmod(0o600)

    def start(self, cleanup: ExitStack, count: int, *flags: str) -> Nodes:
        def own(*_: object) -> list[str]:
            return [*flags, f"--registry=127.0.0.1:{cleanup.enter_context(reserve_port()).getsockname()[1]}"]

        nodes = Nodes(self.context, cleanup, count, SECURED, "env", *self.variables, flags=own)
        self.address = nodes.context.bootstrap
        return nodes

    def run(self, line: str, code: int = 0, stdin: str = "") -> subprocess.CompletedProcess:
        login = f"--sasl-mechanism SCRAM-SHA-512 --sasl-username {self.user} --sasl-password-file passwords/{self.user}"
        command = [self.context.chronik, *f"{line} -b {self.address} {login if self.user else ''}".split()]
        options = {"cwd": self.folder, "env": os.environ | {"BILLING_PASSWORD": "secret"}, "timeout": 240}
        done = subprocess.run(command, input=stdin, capture_output=True, text=True, **options)
        assert done.returncode == code, (line, done.returncode, done.stdout[-3000:], done.stderr[-3000:])
        return done

    def apply(self, text: str, flags: str = "") -> str:
        """Also checks that a second run has nothing to write."""
        self.save("cluster.yaml", text)
        plan = self.run(f"apply -f cluster.yaml {flags}").stdout
        assert self.run(f"apply -f cluster.yaml {flags}").stdout == "no changes\n"
        return plan

    def assert_refused(self, text: str, *causes: str) -> None:
        before, error = self.run("export").stdout, self.run("apply -f -", 2, text).stderr
        assert all(cause in error for cause in causes), error
        assert self.run("export").stdout == before

    def produce(self, password: str) -> int | None:
        """The error that librdkafka gets as the user `shop`."""
        login = {"sasl.mechanism": "SCRAM-SHA-512", "sasl.username": "shop", "sasl.password": password}
        producer = Producer({"bootstrap.servers": self.address, "security.protocol": "SASL_PLAINTEXT"} | login)
        errors = []
        producer.produce("orders", b"v", timestamp=int(time.time() - 20 * 86400) * 1000,
                         on_delivery=lambda error, _: errors.append(error and error.code()))
        assert producer.flush(30) == 0
        return errors[0]

    def described_by_kafkas_tools(self) -> list[str]:
        login = {"security.protocol": "SASL_PLAINTEXT", "sasl.mechanism": "SCRAM-SHA-512"}
        login["sasl.jaas.config"] = f'{SCRAM_MODULE} username="admin" password="{ADMIN_PASSWORD}";'
        target = ["--bootstrap-server", self.address, "--command-config", write_properties(self.context, login)]
        topics = self.context.java("TopicCommand", *target, "--describe").decode()
        facts = [" ".join(found) for found in re.findall(r"Topic: ([^_]\S*).*(PartitionCount.*Factor: \d+)", topics)]
        kinds = ["topics", "users", "users --entity-type clients", "ips", "groups", "brokers --entity-default"]
        tools = [f"ConfigCommand --describe --entity-type {kind}" for kind in kinds]
        for tool in ["AclCommand --list", *tools]:
            for line in filter(str.strip, self.context.java(*tool.split(), *target).decode().splitlines()):
                if not line[0].isspace():
                    heading = line
                if "topic _" not in heading:
                    # The synonyms include each node's own defaults.
                    facts.append(f"{heading} {line.partition(' synonyms=')[0].strip()}")
        return sorted(facts)


def change_access_and_retention(team: Team) -> None:
    """On a cluster that has EVERYTHING."""
    assert team.produce("first") is None
    team.assert_refused(EVERYTHING.replace("retention.ms: 30d,", ""), "deletes up to 1 of the 1 record", "--yes")
    team.assert_refused(EVERYTHING.replace("partitions: 3", "partitions: 4"), "keys of orders move", "--yes")
    typo = "topics:\n  fine: {}\n  new:\n    config:\n      retension.ms: 1"
    team.assert_refused(typo, "standard input:5: topic new", "did you mean retention.ms?")
    team.assert_refused("users: {admin: {password: {file: passwords/shop}}}", "this command logs in")

    team.save("passwords/shop", "second")
    assert team.apply(EVERYTHING).startswith("~ password shop")
    assert team.produce("second") is None
    revoked = EVERYTHING.replace(WRITE_RULE, "")
    assert team.run("diff -f -", 1, revoked).stdout == "- acl User:shop: allow write on topic orders\n1 change\n"
    team.apply(revoked)
    eventually("the client is denied", lambda: team.produce("second") == KafkaError.TOPIC_AUTHORIZATION_FAILED)

    team.apply("users: {shop: {acls: {cluster: true, allow: all}}}\ntopics: {007: {partitions: 2}}", "--yes")
    team.user = "shop"
    assert "could lock out User:shop" in team.run("apply -f - --yes", 2, "users: {shop: {}}").stderr
    team.user = "admin"
    assert sorted(json.loads(team.run("export --json").stdout)["topics"]) == ["007", "no", "orders"]
    team.apply("topics: {007: {config: {retention.ms: 10m}}}", "--yes")
    assert "all nodes respond" not in team.run("apply -f -", 2, "topics: {007: {config: {retention.ms: 30m}}}").stderr


@test("apply.three_nodes", RECORDS, seconds_max=180, **OWN_NODES)
def three_nodes(context: Context) -> None:
    with ExitStack() as cleanup:
        team = Team(context)
        team.save("start.yaml", EVERYTHING)
        nodes = team.start(cleanup, 3, f"--apply={team.folder}/start.yaml")
        for node in nodes.running.values():
            eventually("the files are applied", lambda node=node: '"files_applied"' in node.complained(), 60)
        team.run("diff -f start.yaml")
        assert json.loads(team.run("export --json").stdout)["topics"]["no"]["replicas"] == 3
        change_access_and_retention(team)
        assert "replicas 3 -> 2" in team.apply("topics: {007: {replicas: 2}}", "--yes")


@test("apply.restart", RECORDS, seconds_max=120, **OWN_NODES)
def restart(context: Context) -> None:
    """A node writes nothing a second time, and serves although its files are refused."""
    with ExitStack() as cleanup:
        team = Team(context)
        team.save("cluster.yaml", EVERYTHING)
        nodes = team.start(cleanup, 1, f"--apply={team.folder}")
        eventually("the files are applied", lambda: '"files_applied"' in nodes.running[1].complained())
        for text, event in [(EVERYTHING, "changes=0"), ("topics: {orders: {partitions: 4}}", '"files_not_applied"')]:
            team.save("cluster.yaml", text)
            nodes.kill(1)
            nodes.start(1)
            eventually(event, lambda event=event: event in nodes.running[1].complained())
        eventually("the status warns", lambda: "has not applied the files" in team.run("cluster status").stdout)
        team.run("diff -f -", 0, EVERYTHING)


@test("apply.guide", RECORDS, seconds_max=120, **OWN_NODES)
def guide(context: Context) -> None:
    with ExitStack() as cleanup:
        team = Team(context)
        team.start(cleanup, 1)
        assert team.apply(GUIDE[0]).endswith("partitions 6, retention.ms 7d\napplied and read back: 2 changes\n")
        assert "+ schema orders-value" in team.apply(text := "".join(GUIDE))
        for line_end, encoding in [("\r\n", "utf-8-sig"), ("\r", "utf-8"), (" \r\n", "utf-16")]:
            team.save("cluster.yaml", f"# A comment.\n{text}".replace("\n", line_end), encoding)
            team.run("diff -f .")
        team.save("order.avsc", ORDER % "string")
        team.assert_refused(text.replace("customers", "new"), "schema orders-value")

        team.save("money.proto", 'syntax = "proto3";\r// In cents.\rmessage Money { int64 cents = 1; }\r')
        team.save("bill.proto", 'syntax = "proto3"; import "money.proto"; message Bill { Money total = 1; }')
        bill = "{file: bill.proto, references: [{name: money.proto, subject: money}]}"
        team.apply(f"schemas: {{bill: {bill}, money: {{file: money.proto}}}}\nregistry: {{compatibility: forward}}")
        export = team.run("export").stdout
        team.save("later.proto", 'syntax = "proto3"; message Money { int64 cents = 1; string currency = 2; }')
        team.run("schema register money later.proto")
        team.run("diff -f -", 0, export)
        team.start(cleanup, 1)
        team.assert_refused(export, "user billing needs a password")
        team.save("passwords/billing", "secret")
        team.apply(export, "--password-dir passwords")
        assert team.run("export").stdout == export


@test("apply.from_kafka", RECORDS, ["java"], seconds_max=400, long=True, **OWN_NODES)
def from_kafka(context: Context) -> None:
    with ExitStack() as cleanup:
        source, target = Team(context), Team(context)
        secured = f"127.0.0.1:{cleanup.enter_context(reserve_port()).getsockname()[1]}"
        settings = AUTHORIZER | SCRAM | {
            "log.retention.hours": -1,
            "super.users": "User:admin;User:ANONYMOUS",
            "listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,USERS:SASL_PLAINTEXT",
            "listener.name.users.scram-sha-512.sasl.jaas.config": f"{SCRAM_MODULE};",
        }
        source.address, source.user = start_kafka(context, settings, f",USERS://{secured}").bootstrap, ""
        source.apply("users: {admin: {password: {file: passwords/admin}}}")
        source.address, source.user = secured, "admin"
        source.apply("topics: {007: {}}")
        source.assert_refused("topics: {007: {config: {retention.ms: 30d}}}", "keep fewer records")
        source.apply(EVERYTHING, "--yes")
        export = source.run("export").stdout
        source.run("diff -f -", 0, export)

        target.start(cleanup, 3)
        target.apply(export, "--password-dir passwords")
        theirs, ours = source.described_by_kafkas_tools(), target.described_by_kafkas_tools()
        # Kafka lists a user's mechanisms in the order of a hash map, which differs between its runs.
        theirs = sorted(re.sub(r"(SCRAM-SHA-512=\S+), (SCRAM-SHA-256=\S+)", r"\2, \1", fact) for fact in theirs)
        assert theirs == ours, set(theirs) ^ set(ours)
        for fact in ["Count: 3", "=2592000000", "=1209600000", "earliest", "500.5", "'web'", "DENY", "SHA-256"]:
            assert fact in str(ours), (fact, ours)
        change_access_and_retention(source)
        change_access_and_retention(target)


@test("apply.far_and_large", RECORDS, seconds_max=400, long=True, **OWN_NODES)
def far_and_large(context: Context) -> None:
    """2,000 topics and 10,000 ACLs, with a round trip of 100 ms. The first run is killed while it writes."""
    with ExitStack() as cleanup:
        team, far, requests = Team(context), far_broker(cleanup), []
        team.start(cleanup, 1, f"--set=advertised.listeners=PLAINTEXT://{far.address}")
        far.upstream, team.address = team.address, far.address
        far.intercept = lambda key, *_: requests.append(key)
        lines = ["topics:", *(f"  t{n}: {{partitions: 1, config: {{retention.ms: 3d}}}}" for n in range(2000))]
        lines.append("users:")
        for user in range(200):
            lines += [f"  u{user}:", "    acls:", *(f"      - {{topic: t{user + n}, allow: read}}" for n in range(50))]
        team.save("cluster.yaml", text := "\n".join(lines))
        began, command = time.monotonic(), team.run("apply -f cluster.yaml --dry-run").args
        log(f"checking 12,000 changes took {time.monotonic() - began:.2f} s")
        command.remove("--dry-run")
        with subprocess.Popen(command, cwd=team.folder, stdout=subprocess.DEVNULL) as first:
            create_acls = 30
            eventually("some ACLs are written", lambda: requests.count(create_acls) > 2, 200)
            first.kill()
        assert team.apply(text).startswith("+ acl")
        requests.clear()
        began = time.monotonic()
        team.run("diff -f cluster.yaml")
        log(f"the diff took {time.monotonic() - began:.2f} s and {len(requests)} requests")
        assert len(requests) < 25, requests
