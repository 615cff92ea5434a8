"""A cluster with `chronik.apply` after an emergency, with broken or old files, and after the loss of all nodes."""

import json
import re
from contextlib import ExitStack

from confluent_kafka import KafkaError
from harness import RECORDS, Context, eventually, test

from suites.apply import ORDER, Team
from suites.migration import Nodes
from suites.migration_sources import OWN_NODES

FILE = """
users:
  shop:
    password: {file: passwords/shop}
    acls: [{topic: orders, allow: write}, {topic: reports, allow: read}]
schemas:
  orders-value: {file: order.avsc}
quotas: [{user: shop, producer_byte_rate: 10MB}]
topics:
  orders: {partitions: 1, config: {retention.ms: 90d, segment.ms: 30d}}
  reports: {partitions: 1}
"""
EMERGENCY = [
    "user set-password shop --password-file passwords/new",
    "acl add --deny --principal User:shop --topic orders --operation write",
    "acl remove --principal User:shop --topic reports --operation read --yes",
    "topic delete reports --yes --backup-wait 0s",
    "topic alter orders -c retention.ms=-1 -c max.message.bytes=5000",
    "topic alter orders --partitions 2 --yes",
]


def wait_for(nodes: Nodes, pattern: str) -> None:
    for node in nodes.running.values():
        eventually(pattern, lambda node=node: re.search(pattern, node.complained()), 90)


def reboot(nodes: Nodes, pattern: str) -> None:
    for id in nodes.running:
        nodes.kill(id)
    nodes.start(*nodes.running)
    wait_for(nodes, pattern)


def export(team: Team) -> dict:
    return json.loads(team.run("export --json").stdout)


@test("apply.emergency_and_restore", RECORDS, seconds_max=400, **OWN_NODES)
def emergency_and_restore(context: Context) -> None:
    with ExitStack() as cleanup:
        team, store = Team(context), f"file://{context.path('store')}"
        team.save("cluster.yaml", FILE)
        team.save("passwords/new", "replaced")
        flags = [f"--apply={team.folder}/cluster.yaml", f"--set=chronik.remote.url={store}"]
        nodes = team.start(cleanup, 3, *flags)
        wait_for(nodes, '"files_applied"')
        assert team.produce("first") is None
        # The nodes have never seen the password that leaks.
        team.save("passwords/shop", "leaked")
        team.apply(FILE)
        for line in EMERGENCY:
            team.run(line)
        decided = export(team)

        def assert_decisions_stand() -> None:
            assert team.produce("replaced") == KafkaError.TOPIC_AUTHORIZATION_FAILED
            assert export(team) == decided

        team.save("cluster.yaml", FILE.replace("partitions", "partitons"))
        reboot(nodes, '"files_not_applied".*partitons')
        assert_decisions_stand()

        team.save("cluster.yaml", FILE.replace(", segment.ms: 30d", "") + "  later: {partitions: 1, replicas: 3}\n")
        reboot(nodes, '"files_drifted"')
        del decided["topics"]["orders"]["config"]["segment.ms"]
        decided["topics"]["later"] = {"partitions": 1, "replicas": 3}
        assert_decisions_stand()
        assert "has drifted" in team.run("cluster status --wait-healthy 1m").stdout

        team.run("remote status --wait 2m")
        for id in nodes.running:
            nodes.kill(id)
        nodes = team.start(cleanup, 3, *flags)
        wait_for(nodes, '"files_postponed".*has a backup')
        team.apply("users: {unrelated: {}}\ngroups: {other: {config: {share.auto.offset.reset: earliest}}}")
        team.apply("groups: {other: {}}")
        team.run(f"remote restore --from {store} --all")
        wait_for(nodes, '"files_drifted" changes=0')
        team.run("cluster status --wait-healthy 1m")
        assert team.run("consume orders --from-beginning -e").stdout == "v\n"
        assert_decisions_stand()
        team.save("cluster.yaml", team.run("export").stdout)
        wait_for(nodes, '"files_applied"')


@test("apply.old_file", RECORDS, seconds_max=120, **OWN_NODES)
def old_file(context: Context) -> None:
    """A node gets the pipeline's file after an emergency, then a current one, and then the old one again."""
    with ExitStack() as cleanup:
        team = Team(context)
        team.save("passwords/new", "replaced")
        nodes = team.start(cleanup, 1)
        team.apply(FILE)
        for line in EMERGENCY[:4]:
            team.run(line)
        decided = export(team)
        nodes.commands[1].append(f"--apply={team.folder}/cluster.yaml")
        for text, event in [(FILE, "drifted"), (json.dumps(decided), "applied"), (FILE, "drifted")]:
            team.save("cluster.yaml", text)
            reboot(nodes, f'"files_{event}" changes=0')
        assert export(team) == decided and team.produce("replaced") == KafkaError.TOPIC_AUTHORIZATION_FAILED


@test("apply.old_file_after_restore", RECORDS, seconds_max=200, **OWN_NODES)
def old_file_after_restore(context: Context) -> None:
    with ExitStack() as cleanup:
        team, store = Team(context), f"file://{context.path('store')}"
        team.save("passwords/new", "replaced")
        team.save("passwords/shop", "leaked")
        team.save("cluster.yaml", FILE)
        flags = [f"--apply={team.folder}/cluster.yaml", f"--set=chronik.remote.url={store}"]
        nodes = team.start(cleanup, 1, *flags)
        wait_for(nodes, '"files_applied"')
        team.run("topic delete reports --yes --backup-wait 0s")
        current = FILE.replace("passwords/shop", "passwords/new").replace("  reports: {partitions: 1}\n", "")
        team.save("cluster.yaml", current)
        reboot(nodes, '"files_applied"')
        decided = export(team)
        team.run("remote status --wait 2m")
        nodes.kill(1)

        nodes = team.start(cleanup, 1, *flags)
        team.run(f"remote restore --from {store} --all")
        wait_for(nodes, '"files_applied"')
        team.save("cluster.yaml", FILE)
        reboot(nodes, '"files_(applied|drifted)"')
        assert export(team) == decided and team.produce("replaced") is None


@test("apply.other_schema_ids", RECORDS, seconds_max=120, **OWN_NODES)
def other_schema_ids(context: Context) -> None:
    with ExitStack() as cleanup:
        team, store = Team(context), f"file://{context.path('store')}"
        team.start(cleanup, 1, f"--set=chronik.remote.url={store}")
        team.apply(FILE)
        team.run("remote status --wait 1m")
        team.start(cleanup, 1)
        team.save("order.avsc", ORDER % "string")
        team.run("schema register users-value order.avsc")
        for topics in ["--all --exclude _schemas", "orders"]:
            assert "under the ids of orders-value" in team.run(f"remote restore --from {store} {topics}", 1).stderr
        team.run(f"remote restore --from {store} reports")
        team.run(f"remote restore --from {store} orders --ignore-schema-ids")


@test("apply.guards", RECORDS, seconds_max=120, **OWN_NODES)
def guards(context: Context) -> None:
    with ExitStack() as cleanup:
        team = Team(context)
        team.start(cleanup, 1, "--set=log.retention.hours=-1", f"--set=chronik.table.url=file://{team.folder}/lake")
        team.apply("topics: {orders: {partitions: 1}}")
        exported = team.run("export --only topics")
        assert "retention.ms" in exported.stderr
        team.run("diff -f -", 0, exported.stdout)
        for config in ["unclean.leader.election.enable: true", "chronik.table: append, chronik.table.retention.ms: 9d"]:
            team.assert_refused(f"topics: {{orders: {{config: {{{config}}}}}}}", "from now on", "--yes")

        team.apply("schemas: {order: {file: order.avsc}}")
        team.assert_refused("schemas: {order: {schema: '{', type: avro, compatibility: none}}", "nothing was changed")
        team.assert_refused(f"schemas: {{order: {{schema: '{ORDER % 'string'}', compatibility: forward}}}}", "order")
        team.save("a.proto", 'syntax = "proto3"; message A {}')
        team.save("b.proto", 'syntax = "proto3"; import "a.proto"; message B { A a = 1; }')
        team.save("c.proto", 'syntax = "proto3"; import "b.proto"; message C { B b = 1; }')
        chain = [f"{x}: {{file: {x}.proto, references: {{name: {y}.proto, subject: {y}}}}}" for x, y in ["ba", "cb"]]
        team.apply(f"schemas: {{a: {{file: a.proto}}, {', '.join(chain)}}}")
        team.save("a.proto", 'syntax = "proto3"; message A { int64 id = 1; }')
        team.run("schema register a a.proto")
        assert sorted(export(team)["schemas"]) == ["a", "order"]

        team.start(cleanup, 1, f"--set=chronik.remote.url=file://{team.folder}/store")
        team.apply("cluster: {config: {log.retention.ms: 10m, chronik.remote.restore.window.ms: 1d}}")
        team.apply(exported.stdout)
        assert export(team)["topics"]["orders"]["config"] == {"retention.ms": -1}
