"""ACLs of the groups in OAuth tokens, on every way into a cluster."""

import json
import re
import subprocess
import time
import urllib.error
import urllib.request
from contextlib import ExitStack

from confluent_kafka import Consumer, KafkaError, Producer, TopicPartition
from harness import RECORDS, Context, Started, test
from mock_provider import SigningKey

from suites.apply import Team
from suites.migration import Nodes
from suites.migration_sources import OWN_NODES
from suites.mirror_maker import write_properties

CLAIM = "--set=chronik.sasl.oauthbearer.groups.claim=groups"
DENIED = KafkaError.TOPIC_AUTHORIZATION_FAILED
RIGHTS = """
topics: {orders: {partitions: 3}, salaries: {partitions: 3, config: {chronik.table: append}}}
schemas: {salaries-value: {schema: '"long"'}}
principals:
  Group:developers: {acls: [{role: editor}]}
  Group:guests: {acls: [{topic: salaries, deny: all}]}
users:
  direct: {acls: [{topic: "*", allow: write}]}
"""


class Company(Team):
    """A team whose provider signs tokens."""

    def start_with_tokens(self, cleanup: ExitStack, count: int, *flags: str) -> Nodes:
        self.key = SigningKey()
        self.save("jwks.json", json.dumps(self.key.jwks))
        settings = {
            "sasl.enabled.mechanisms": "SCRAM-SHA-512,OAUTHBEARER",
            "sasl.oauthbearer.jwks.endpoint.url": f"file://{self.folder}/jwks.json",
            "sasl.oauthbearer.expected.issuer": "idp",
            "sasl.oauthbearer.expected.audience": "kafka",
            "chronik.table.url": f"file://{self.folder}/tables",
        }
        nodes = self.start(cleanup, count, *flags, *(f"--set={name}={value}" for name, value in settings.items()))
        self.apply(RIGHTS)
        return nodes

    def token(self, user: str, *groups: str) -> str:
        claims = {"iss": "idp", "aud": "kafka", "sub": user, "exp": int(time.time()) + 3600, "groups": groups}
        return self.key.sign(claims)

    def writes(self, user: str, *groups: str) -> list[int | None]:
        """The errors that librdkafka gets for orders and salaries."""
        return librdkafka_writes(self, self.token(user, *groups), ["orders", "salaries"])


def librdkafka_login(team: Team, token: str) -> dict[str, object]:
    login = {"sasl.mechanism": "OAUTHBEARER", "oauth_cb": lambda _: (token, time.time() + 3600)}
    return {"bootstrap.servers": team.address, "security.protocol": "SASL_PLAINTEXT"} | login


def librdkafka_writes(team: Team, token: str, topics: list[str]) -> list[int | None]:
    producer, errors = Producer(librdkafka_login(team, token)), {}
    for topic in topics:
        producer.produce(topic, b"librdkafka", on_delivery=lambda error, record: errors.update({record.topic(): error}))
    assert producer.flush(30) == 0
    return [errors[topic] and errors[topic].code() for topic in topics]


def librdkafka_reads(team: Team, token: str, topic: str) -> bytes | int:
    """The first record, or the error."""
    with Consumer(librdkafka_login(team, token) | {"group.id": "unused", "enable.auto.commit": False}) as consumer:
        if error := consumer.list_topics(topic, 30).topics[topic].error:
            return error.code()
        consumer.assign([TopicPartition(topic, 0, 0)])
        return consumer.poll(30).value()


def java_tool(team: Team, token: str, line: str) -> str:
    """All that one of Kafka's tools prints. Its input is the line `java`."""
    team.save("token", token)
    package, url = "org.apache.kafka.common.security.oauthbearer", f"file://{team.folder}/token"
    login = {
        "security.protocol": "SASL_PLAINTEXT",
        "sasl.mechanism": "OAUTHBEARER",
        "sasl.jaas.config": f"{package}.OAuthBearerLoginModule required;",
        "sasl.login.callback.handler.class": f"{package}.OAuthBearerLoginCallbackHandler",
        "sasl.oauthbearer.token.endpoint.url": url,
    }
    java = team.context.java_machine(f"-Dorg.apache.kafka.sasl.oauthbearer.allowed.urls={url}")
    target = ["--bootstrap-server", team.address, "--command-config", write_properties(team.context, login)]
    command = [*java, *f"org.apache.kafka.tools.{line}".split(), *target]
    done = subprocess.run(command, input="java\n", capture_output=True, text=True, timeout=90)
    return done.stdout + done.stderr


def http_address(node: Started) -> str:
    return re.search(r"http=([\d.:]+)", node.complained())[1]


def request(url: str, authorization: str, body: dict | None = None, method: str | None = None) -> tuple[int, bytes]:
    headers = {"Content-Type": "application/json"} | ({"Authorization": authorization} if authorization else {})
    sent = urllib.request.Request(f"http://{url}", body and json.dumps(body).encode(), headers, method=method)
    try:
        with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(sent, timeout=30) as response:
            return response.status, response.read()
    except urllib.error.HTTPError as error:
        return error.code, error.read()


@test("group_acls.three_nodes", RECORDS, ["java"], seconds_max=180, **OWN_NODES)
def three_nodes(context: Context) -> None:
    with ExitStack() as cleanup:
        company = Company(context)
        nodes = company.start_with_tokens(cleanup, 3, CLAIM)
        assert not company.run("acl add --principal Group:support --role viewer").stderr
        assert company.writes("a", "developers", *map(str, range(200))) == [None, None]
        assert company.writes("a", "developers", "guests") == company.writes("direct", "guests") == [None, DENIED]
        assert company.writes("a", "support") == company.writes("developers") == [DENIED, DENIED]
        assert any('rule="DENY Group:guests' in node.complained() for node in nodes.running.values())
        check = "acl check --principal direct --member-of guests --operation write --topic salaries"
        assert "DENY Group:guests" in company.run(check, 1).stdout
        assert "unmatchable_acl" not in company.run("security check", 1).stdout

        company.run("table status --wait 1m")
        tokens = [company.token("a", *groups) for groups in [["developers"], ["support"], ["developers", "guests"], []]]
        # Two of the nodes forward to the leader of the registry.
        for id, node in nodes.running.items():
            http = http_address(node)
            subject = re.search(r"--registry=(\S+)", " ".join(nodes.commands[id]))[1] + "/subjects/salaries-value"
            for url, body, allowed in [
                (f"{subject}/versions", {"schema": '"long"'}, 1),
                (f"{subject}/versions/1", None, 2),
                (f"{http}/api/v1/topics/salaries", None, 2),
                (f"{http}/iceberg/v1/namespaces/topics/tables/salaries", None, 2),
            ]:
                found = [request(url, f"Bearer {token}", body)[0] for token in tokens]
                assert set(found[:allowed]) == {200} and set(found[allowed:]) <= {403, 404}, (url, found)

        java_tool(company, tokens[0], "ConsoleProducer --topic=orders --sync")
        assert "java" in company.run("consume orders --from-beginning -e").stdout


@test("group_acls.off_by_default", RECORDS, **OWN_NODES)
def off_by_default(context: Context) -> None:
    with ExitStack() as cleanup:
        company = Company(context)
        company.start_with_tokens(cleanup, 1)
        assert company.writes("a", "developers") == [DENIED, DENIED]
        assert company.writes("direct", "guests") == [None, None]
        assert "groups.claim" in company.run("acl add --principal Group:support --role viewer").stderr
        assert re.search("unmatchable_acl.*DENY Group:guests.*groups.claim", company.run("security check", 1).stdout)
