"""Single sign-on for the console and the commands, with a mock provider."""

import base64
import itertools
import json
import os
import re
import signal
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path

from forward_proxy import ForwardProxy
from harness import RECORDS, Context, Started, eventually, test
from mock_provider import COMMANDS, CONSOLE, INVALID_GRANT, MockProvider, SigningKey

from suites.apply import ADMIN_PASSWORD, Team
from suites.group_acls import http_address, request
from suites.migration_sources import OWN_NODES

URL = "https://kafka.example/"
ADMIN = "Basic " + base64.b64encode(f"admin:{ADMIN_PASSWORD}".encode()).decode()
FAST = {"chronik.oidc.refresh.interval.ms": 1000}
LISTENER = {
    "sasl.enabled.mechanisms": "SCRAM-SHA-512,OAUTHBEARER",
    "sasl.oauthbearer.jwks.endpoint.url": "ISSUER/keys",
    "sasl.oauthbearer.expected.issuer": "ISSUER",
    "sasl.oauthbearer.expected.audience": "kafka",
}
RIGHTS = """
topics: {orders: {partitions: 3}, public: {}, unlisted: {}, closed: {}, lobby: {}}
principals:
  Group:developers: {acls: [{topic: orders, allow: all}, {topic: closed, allow: all}]}
  Group:guests: {acls: [{topic: orders, deny: all}]}
  Oidc:direct: {acls: [{topic: orders, allow: all}]}
  Oidc:*: {acls: [{topic: lobby, allow: read}]}
  User:*: {acls: [{topic: public, allow: all}, {topic: closed, deny: all}]}
users:
  shop: {password: {file: passwords/shop}, acls: [{topic: orders, allow: all}]}
"""


class Office(Team):
    """Nodes behind a load balancer, which sends each request to the next one."""

    def __init__(
        self, context: Context, cleanup: ExitStack, count: int, settings: dict, provider: MockProvider | None = None
    ):
        super().__init__(context)
        self.provider, self.proxy = provider or MockProvider(), ForwardProxy()
        self.variables = self.proxy.variables if provider else []
        self.provider.accounts = {"ann": ["developers"], "bob": ["developers"], "admin": [], "shop": [], "direct": []}
        self.save("secret", f"{self.provider.secret}\r\n", "utf-8-sig")
        own = {
            "issuer": "ISSUER/",
            "client.id": CONSOLE,
            "client.secret.file": self.folder / "secret",
            "console.url": URL,
        }
        settings = {f"chronik.oidc.{name}": value for name, value in own.items()} | settings
        flags = [f"--set={name}={value}".replace("ISSUER", self.provider.issuer) for name, value in settings.items()]
        self.nodes, self.turns = self.start(cleanup, count, *flags), itertools.count()
        self.paused = None
        self.apply(RIGHTS)
        eventually(
            "all nodes have the ACLs", lambda: all(len(self.api("acls", ADMIN)[1]["items"]) == 8 for _ in range(count))
        )

    def api(self, route: str, authorization: str = "", body: dict | None = None, method: str | None = None) -> tuple:
        running = [node for node in self.nodes.running.values() if node.program.poll() is None and node != self.paused]
        node = running[next(self.turns) % len(running)]
        status, text = request(f"{http_address(node)}/api/v1/{route}", authorization, body, method)
        return status, json.loads(text)

    def callback(self, user: str) -> dict[str, str]:
        status, begun = self.api("oidc/login", body={"return_to": f"{URL}#/topics"})
        assert status == 200 and "redirect_uri=https%3A%2F%2Fkafka.example%2Foidc-callback&" in begun["url"], begun
        return {"secret": begun["secret"], "query": self.provider.authorize(begun["url"], user)}

    def log_in(self, user: str) -> str:
        status, session = self.api("oidc/session", body=self.callback(user))
        assert status == 200, session
        return f"Session {session['token']}"

    def assert_login_fails(self, callback: dict[str, str], cause: str, code: int = 401) -> None:
        status, error = self.api("oidc/session", body=callback)
        assert status == code and cause in error["message"], (cause, error)
        eventually(f"the log has {cause}", lambda: re.search(f"audit_login_failed.*{cause}", self.logs()))

    def topics(self, session: str) -> list[str]:
        status, listed = self.api("topics", session)
        assert status == 200, listed
        return sorted(topic["name"] for topic in listed["items"])

    def use_until_refreshed(self, session: str, times: int) -> None:
        wanted = self.provider.requests["refresh_token"] + times
        with ThreadPoolExecutor(3) as tabs:

            def is_done() -> bool:
                assert all("orders" in topics for topics in tabs.map(self.topics, [session] * 3))
                return self.provider.requests["refresh_token"] >= wanted

            eventually("the session is refreshed", is_done, 60)

    def pause_first_holder(self, session: str) -> None:
        self.paused = self.nodes.running[int(re.search(r"\d", session)[0])]
        self.paused.program.send_signal(signal.SIGSTOP)
        # On a busy machine, its threads run on for a while after the signal.
        os.waitid(os.P_PID, self.paused.program.pid, os.WSTOPPED)

    def resume_after_refresh(self, session: str) -> None:
        eventually("another holder refreshes", lambda: self.api("rights", session)[0] == 200, 60)
        self.paused.program.send_signal(signal.SIGCONT)
        self.paused = None
        eventually("all nodes serve", lambda: all(self.api("topics", session)[0] == 200 for _ in range(3)), 60)
        self.use_until_refreshed(session, 2)

    def wait_for_end(self, session: str) -> None:
        eventually("the session ends", lambda: all(self.api("session", session)[0] == 401 for _ in range(3)), 40)

    def logs(self) -> str:
        return "".join(node.complained() for node in self.nodes.running.values())


class Laptop:
    """The commands of one person."""

    def __init__(self, context: Context):
        self.context, self.home = context, Path(context.path("config"))
        self.program = ["env", f"XDG_CONFIG_HOME={self.home}", context.chronik]

    def run(self, line: str, code: int = 0, stdin: str = "") -> str:
        done = subprocess.run([*self.program, *line.split()], input=stdin, capture_output=True, text=True, timeout=90)
        assert done.returncode == code, (line, done)
        return done.stderr if code else done.stdout

    def begin_login(self, options: str) -> tuple[Started, str, str]:
        """The waiting command, the page to open, and the code."""
        command = Started(self.context, [*self.program, "login", *options.split()])
        shown = re.search(r"open (\S+) and confirm the code (\S+)", eventually("it speaks", command.complained))
        assert shown, command.complained()
        return command, shown[1], shown[2]


@test("single_sign_on.logins", RECORDS, seconds_max=180, **OWN_NODES)
def logins(context: Context) -> None:
    with ExitStack() as cleanup:
        office = Office(
            context,
            cleanup,
            3,
            {
                "allow.everyone.if.no.acl.found": "true",
                "chronik.oidc.login.parameters": "hd=acme&state=fixed&prompt=consent",
            },
        )
        url = office.api("oidc/login", body={"return_to": URL, "prompt": True})[1]["url"]
        assert url.endswith("=S256&prompt=consent+login&hd=acme")
        assert "User:*" not in office.run("acl list --principal Oidc:ann --topic public").stdout
        office.assert_refused("users: {'Oidc:ann': {}}", "principals")
        provider = office.provider
        shown = office.api("session", office.log_in("ann"))[1]
        assert (shown["principal"], shown["groups"], shown["account"]["name"]) == ("Oidc:ann", ["developers"], "Ann")
        for user, topics in {"ann": ["orders"], "direct": ["orders"], "admin": [], "shop": []}.items():
            session = office.log_in(user)
            assert [office.topics(session) for _ in range(3)] == [["lobby", *topics]] * 3, user
            assert office.api("acls", session)[0] == 403
        assert not re.search("unmatchable_acl|oidc_unavailable", office.run("security check", 1).stdout)
        eventually("the log lists the claims", lambda: re.search("oidc_claim_missing.*azp", office.logs()))

        used, other = office.callback("ann"), office.callback("bob")
        assert office.api("oidc/session", body=used)[0] == 200
        office.assert_login_fails(used, "invalid_grant")
        office.assert_login_fails(used | {"query": other["query"]}, "the state is not")
        office.assert_login_fails(other | {"query": other["query"] + "0"}, "another issuer")
        office.assert_login_fails(other | {"query": other["query"] + "&error=access_denied"}, "access_denied")
        stolen = other["query"].split("&")[0] + "&" + used["query"].split("&", 1)[1]
        office.assert_login_fails(used | {"query": stolen}, "invalid_grant")
        for provider.id_claims, cause in [
            ({"nonce": "other"}, "its nonce"),
            ({"nonce": None}, "its nonce"),
            ({"iss": "https://other.example"}, "its issuer"),
            ({"aud": "other"}, "its audience"),
            ({"aud": [CONSOLE, "other"], "azp": "other"}, "its audience"),
            ({"exp": 1}, "has expired"),
            ({"_claim_names": {"groups": "link"}}, "groups are incomplete"),
            ({"groups": None, "sub": "direct"}, "the same account"),
        ]:
            office.assert_login_fails(office.callback("ann"), cause)
        for site in ["https://other.example/", "https://kafka.example.other.example/", "//other.example"]:
            status, error = office.api("oidc/login", body={"return_to": site})
            assert status == 400 and f"only to {URL}" in error["message"]

        provider.id_claims, provider.accounts["direct"] = {"groups": None}, ["guests"]
        assert office.topics(office.log_in("direct")) == ["lobby"], "the DENY of a group in UserInfo applies"
        provider.id_claims, provider.accounts["direct"] = {"groups": ["guests"]}, ["others"]
        assert office.topics(office.log_in("direct")) == ["lobby"], "the DENY of a group in the ID token applies"
        provider.key.private = SigningKey().private
        office.assert_login_fails(office.callback("ann"), "not in the JWKS")
        provider.key, provider.secret = SigningKey(), "rotated hunter2"
        office.assert_login_fails(office.callback("ann"), "and its secret", 503)
        assert "oidc_unavailable" in office.run("security check", 1).stdout
        office.save("secret", provider.secret)
        session = office.log_in("ann")
        assert office.api("session", session, method="DELETE")[0] == 200
        assert [office.api("session", session)[0] for _ in range(3)] == [401] * 3
        assert "hunter2" not in office.logs()


@test("single_sign_on.sessions", RECORDS, seconds_max=240, **OWN_NODES)
def sessions(context: Context) -> None:
    with ExitStack() as cleanup:
        office = Office(context, cleanup, 3, FAST)
        provider = office.provider
        provider.token_seconds, provider.withheld = 1, ["refresh_token"]
        unrenewable, provider.withheld = office.log_in("ann"), []
        ann, bob, idle, idle_bob = map(office.log_in, ["ann", "bob", "ann", "bob"])
        unlucky, stalled = office.log_in("ann"), office.log_in("ann")
        office.use_until_refreshed(ann, 4)
        provider.withheld = ["id_token"]
        office.use_until_refreshed(bob, 2)
        assert office.api("session", unrenewable)[0] == 401

        provider.withheld, provider.accounts["bob"] = [], ["developers", "guests"]
        eventually("the new group applies", lambda: office.topics(bob) == ["lobby"])
        provider.accounts["bob"] = ["developers"]
        office.wait_for_end(bob)
        eventually("the log has the cause", lambda: "no longer in Group:guests" in office.logs())
        del provider.accounts["bob"]
        assert office.api("session", idle_bob)[0] == 401, "an idle session is confirmed before its next request"

        provider.failures = 1
        office.use_until_refreshed(unlucky, 2)
        # A holder that wakes up must not redeem the token that it has.
        office.pause_first_holder(stalled)
        office.resume_after_refresh(stalled)

        office.nodes.kill(int(re.search(r"\d", idle)[0]))
        eventually("another holder refreshes", lambda: office.api("topics", idle)[0] == 200, 60)
        office.use_until_refreshed(idle, 2)


@test("single_sign_on.paused_during_a_refresh", RECORDS, seconds_max=180, **OWN_NODES)
def paused_during_a_refresh(context: Context) -> None:
    """A holder's refresh fails after its lease, when another holder has redeemed the token. It must not count."""
    with ExitStack() as cleanup, ThreadPoolExecutor(1) as tab:
        office = Office(context, cleanup, 3, FAST)
        session = office.log_in("ann")

        def refuse_once(_form: dict[str, str]) -> tuple[int, dict]:
            del office.provider.redeem
            office.pause_first_holder(session)
            return INVALID_GRANT

        office.provider.redeem = refuse_once
        # After three intervals, a request waits for the refresh.
        time.sleep(3 * FAST["chronik.oidc.refresh.interval.ms"] / 1000)
        tab.submit(office.api, "rights", session)
        eventually("the holder is paused", lambda: office.paused)
        office.resume_after_refresh(session)
        assert not re.search("audit_login_failed.*Oidc:ann", office.logs())


@test("single_sign_on.provider_hangs", RECORDS, seconds_max=180, **OWN_NODES)
def provider_hangs(context: Context) -> None:
    with ExitStack() as cleanup, ThreadPoolExecutor(60) as browsers:
        office = Office(context, cleanup, 1, FAST)
        session, begun = office.log_in("ann"), office.callback("ann")
        office.provider.responds.clear()
        waiting = [browsers.submit(office.api, "oidc/session", body=begun) for _ in range(60)]
        assert "orders" in office.topics(ADMIN)
        office.wait_for_end(session)
        assert {login.result()[0] for login in waiting} == {503}
        assert any("too many logins" in login.result()[1]["message"] for login in waiting)

        office.nodes.kill(1)
        office.nodes.start(1)
        assert office.produce("first") is None and "orders" in office.topics(ADMIN)
        office.provider.responds.set()
        status, session = office.api("oidc/session", body=office.callback("ann"))
        assert status == 200, session

        # No node keeps anything of a begun login.
        begun = office.callback("ann")
        office.nodes.kill(1)
        office.nodes.start(1)
        assert office.api("oidc/session", body=begun)[0] == 200


@test("single_sign_on.https", RECORDS, **OWN_NODES)
def https(context: Context) -> None:
    pki = Path(context.path("pki"))
    context.run([context.chronik, "tls", "init", "--dir", str(pki), "--host", "127.0.0.1"])
    with ExitStack() as cleanup:
        trust = {"chronik.oidc.truststore.location": pki / "ca.pem"}
        office = Office(context, cleanup, 1, trust | LISTENER, MockProvider(str(next(pki.glob("node-*.pem")))))
        eventually("the listener has the same trust store", lambda: "jwks_loaded" in office.logs())
        assert 0 < office.provider.requests.total() <= len(office.proxy.targets)
        assert "orders" in office.topics(office.log_in("ann"))
        # As in the container image, the system has no root certificates.
        command = [word for word in office.nodes.commands[1] if "truststore" not in word]
        office.nodes.commands[1] = ["env", "SSL_CERT_FILE=/dev/null", f"SSL_CERT_DIR={office.folder}", *command]
        office.nodes.kill(1)
        office.nodes.start(1)
        status, error = office.api("oidc/login", body={"return_to": URL})
        assert status == 503 and "peer certificate" in error["message"], error


@test("single_sign_on.commands", RECORDS, seconds_max=180, **OWN_NODES)
def commands(context: Context) -> None:
    listener = {"jwks.endpoint.url": "ISSUER/keys", "expected.audience": "kafka"}
    settings = {f"sasl.oauthbearer.{name}": value for name, value in listener.items()}
    settings |= {"sasl.enabled.mechanisms": "SCRAM-SHA-512,OAUTHBEARER"}
    # The access tokens have an issuer of their own.
    settings |= {"sasl.oauthbearer.expected.issuer": "ISSUER/api", "super.users": "User:ops;User:robot"}
    settings["chronik.oidc.application.users"] = "robot"
    with ExitStack() as cleanup:
        office, laptop = Office(context, cleanup, 1, settings), Laptop(context)
        provider = office.provider
        provider.accounts |= {"ops": [], "robot": []}
        assert "groups.claim" in office.run("acl add --principal Group:support --role viewer").stderr
        for groups, topics in [([], ["lobby", "orders"]), (None, ["lobby"])]:
            token = provider.key.sign(provider.claims("direct", COMMANDS) | {"groups": groups})
            assert office.topics(f"Bearer {token}") == topics
        for user, client, principal in [
            ("ops", "application", None),
            ("robot", "application", "User:robot"),
            ("admin", COMMANDS, "Oidc:admin"),
            ("ann", "application", "User:ann"),
            ("admin", "application", None),
            ("shop", "application", None),
        ]:
            token = provider.key.sign(provider.claims(user, client))
            assert office.api("session", f"Bearer {token}")[1].get("principal") == principal

        def log_in(user: str, options: str = "") -> str:
            command, _, code = laptop.begin_login(options)
            provider.grants[code]["user"] = user
            return command.complained() if command.program.wait(60) else command.said()

        def expire_token() -> None:
            file.write_text(
                json.dumps(json.loads(file.read_text()) | {"issued_ms": 0, "expiry_ms": time.time_ns() // 10**6})
            )

        options = f"--issuer {provider.issuer} -b {office.address}"
        assert "sends the secret unencrypted" in laptop.run(f"login {options}", 2)
        options += " --security-protocol SASL_PLAINTEXT"
        assert "needs a client other" in laptop.run(f"login {options} --sasl-client-id other", 1)
        assert "was refused" in log_in("unknown", options) and not laptop.home.exists()
        assert "logged in as ann" in log_in("ann", f"{options} --audience kafka")
        assert any(grant.get("audience") == "kafka" for grant in provider.grants.values())
        file = laptop.home / "chronik/logins/default.json"
        assert [path.stat().st_mode & 0o777 for path in [file, file.parent]] == [0o600, 0o700]
        laptop.run("produce orders", stdin="v\n")
        assert "DELEGATION_TOKEN_REQUEST_NOT_ALLOWED" in laptop.run(
            f"user token create --hmac-file {laptop.home}/hmac", 1
        )

        expire_token()
        with ThreadPoolExecutor(4) as shells:
            assert all("orders" in listed for listed in shells.map(laptop.run, ["topic list"] * 4))
        assert provider.requests["refresh_token"] == 1
        expire_token()
        del provider.accounts["ann"]
        assert "run `chronik login --profile default`" in laptop.run("topic list", 1)

        assert "logged in as admin" in log_in("admin") and "orders" not in laptop.run("topic list")
        assert json.loads(laptop.run("logout --json"))["revoked"] and not file.exists()
        assert "not logged in" in laptop.run("topic list", 1)
        laptop.run("profile set own --sasl-username admin --use")
        assert "another kind of login" in laptop.run(f"login {options}", 2)
