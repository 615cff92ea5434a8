"""ACLs of the groups in OAuth tokens, on every way into a cluster."""

import base64
import json
import re
import time
import urllib.error
import urllib.request
from contextlib import ExitStack

from confluent_kafka import KafkaError, Producer
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from harness import RECORDS, Context, test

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


def encode(data: bytes) -> str:
    return base64.urlsafe_b64encode(data).decode().rstrip("=")


class Company(Team):
    """A team whose provider signs tokens."""

    def start_with_tokens(self, cleanup: ExitStack, count: int, *flags: str) -> Nodes:
        self.key = Ed25519PrivateKey.generate()
        public = {"kty": "OKP", "crv": "Ed25519", "x": encode(self.key.public_key().public_bytes_raw())}
        self.save("jwks.json", json.dumps({"keys": [public]}))
        settings = {
            "sasl.enabled.mechanisms": "SCRAM-SHA-512,OAUTHBEARER",
            "sasl.oauthbearer.jwks.endpoint.url": f"file://{self.folder}/jwks.json",
            "sasl.oauthbearer.expected.issuer": "idp",
            "sasl.oauthbearer.expected.audience": "kafka",
            "delegation.token.secret.key": "the key of the test",
            "chronik.table.url": f"file://{self.folder}/tables",
        }
        nodes = self.start(cleanup, count, *flags, *(f"--set={name}={value}" for name, value in settings.items()))
        self.apply(RIGHTS)
        return nodes

    def token(self, user: str, *groups: str) -> str:
        claims = {"iss": "idp", "aud": "kafka", "sub": user, "exp": int(time.time()) + 3600, "groups": groups}
        signed = ".".join(encode(json.dumps(part).encode()) for part in [{"alg": "EdDSA"}, claims])
        return f"{signed}.{encode(self.key.sign(signed.encode()))}"

    def writes(self, user: str, *groups: str) -> list[int | None]:
        """The errors that librdkafka gets for orders and salaries."""
        token, errors = self.token(user, *groups), {}
        login = {"sasl.mechanism": "OAUTHBEARER", "oauth_cb": lambda _: (token, time.time() + 3600)}
        producer = Producer({"bootstrap.servers": self.address, "security.protocol": "SASL_PLAINTEXT"} | login)
        for topic in ["orders", "salaries"]:
            producer.produce(topic, b"v", on_delivery=lambda error, record: errors.update({record.topic(): error}))
        assert producer.flush(30) == 0
        return [error and error.code() for _, error in sorted(errors.items())]


def status(url: str, token: str, body: dict | None = None) -> int:
    headers = {"Authorization": f"Bearer {token}", "Content-Type": "application/json"}
    request = urllib.request.Request(f"http://{url}", body and json.dumps(body).encode(), headers)
    try:
        with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request, timeout=30) as response:
            return response.status
    except urllib.error.HTTPError as error:
        return error.code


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
            http = re.search(r"http=([\d.:]+)", node.complained())[1]
            subject = re.search(r"--registry=(\S+)", " ".join(nodes.commands[id]))[1] + "/subjects/salaries-value"
            for url, body, allowed in [
                (f"{subject}/versions", {"schema": '"long"'}, 1),
                (f"{subject}/versions/1", None, 2),
                (f"{http}/api/v1/topics/salaries", None, 2),
                (f"{http}/iceberg/v1/namespaces/topics/tables/salaries", None, 2),
            ]:
                found = [status(url, token, body) for token in tokens]
                assert set(found[:allowed]) == {200} and set(found[allowed:]) <= {403, 404}, (url, found)

        company.save("token", tokens[0])
        package, url = "org.apache.kafka.common.security.oauthbearer", f"file://{company.folder}/token"
        login = {
            "security.protocol": "SASL_PLAINTEXT",
            "sasl.mechanism": "OAUTHBEARER",
            "sasl.jaas.config": f"{package}.OAuthBearerLoginModule required;",
            "sasl.login.callback.handler.class": f"{package}.OAuthBearerLoginCallbackHandler",
            "sasl.oauthbearer.token.endpoint.url": url,
        }
        java = context.java_machine(f"-Dorg.apache.kafka.sasl.oauthbearer.allowed.urls={url}")
        target = ["--bootstrap-server", company.address, "--command-config", write_properties(context, login)]
        context.run([*java, "org.apache.kafka.tools.ConsoleProducer", *target, "--topic=orders", "--sync"], b"java\n")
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
