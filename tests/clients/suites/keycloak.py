"""The guide to single sign-on, with Keycloak, Chromium, a proxy in front of three nodes, and one behind them."""

import http.client
import itertools
import json
import os
import re
import shutil
import sys
import threading
import urllib.request
from contextlib import ExitStack
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

from forward_proxy import ForwardProxy
from harness import RECORDS, Context, Started, eventually, test

from suites import stores
from suites.apply import ADMIN_PASSWORD, Team
from suites.group_acls import DENIED, http_address, java_tool, librdkafka_reads, librdkafka_writes, request
from suites.migration_sources import OWN_NODES
from suites.single_sign_on import Laptop

VERSION, PLAYWRIGHT = "26.7.3", ["playwright==1.66.1", "greenlet==3.5.6"]
GUIDE = Path(__file__).parents[3] / "docs/single-sign-on.md"
# The stranger has the name of the cluster's super user.
GROUPS = {"viewer": ["support"], "editor": ["developers"], "admin": []}
PASSWORD = "at the provider"


class Keycloak:
    """Its realm has short-lived tokens, and accepts a refresh token once."""

    def __init__(self, context: Context, cleanup: ExitStack):
        artifact = f"-Dartifact=org.keycloak:keycloak-quarkus-dist:{VERSION}:zip"
        fetch = ["mvn", "-q", "dependency:copy", artifact, f"-DoutputDirectory={stores.TOOLS}"]
        self.context, self.folder = context, Path(context.path("keycloak"))
        shutil.unpack_archive(
            stores.installed(stores.TOOLS / f"keycloak-quarkus-dist-{VERSION}.zip", fetch), self.folder
        )
        self.home, port = self.folder / f"keycloak-{VERSION}", stores.free_port(cleanup)
        for script in self.home.glob("bin/*.sh"):
            script.chmod(0o700)
        person = {"enabled": True, "lastName": "Account", "credentials": [{"type": "password", "value": PASSWORD}]}
        users = [
            person
            | {
                "id": name,
                "username": name,
                "firstName": name.title(),
                "email": f"{name}@example.com",
                "groups": groups,
            }
            for name, groups in GROUPS.items()
        ]
        realm = {
            "realm": "acme",
            "enabled": True,
            "accessTokenLifespan": 60,
            "revokeRefreshToken": True,
            "users": users,
        }
        realm["groups"] = [{"id": name, "name": name} for name in ["support", "developers"]]
        (self.home / "data/import").mkdir(parents=True)
        (self.home / "data/import/acme.json").write_text(json.dumps(realm))
        admin = ["KC_BOOTSTRAP_ADMIN_USERNAME=root", "KC_BOOTSTRAP_ADMIN_PASSWORD=root"]
        options = ["start-dev", "--import-realm", "--http-host=127.0.0.1", f"--http-port={port}"]
        self.server = Started(context, ["env", *admin, self.home / "bin/kc.sh", *options])
        self.url = f"http://127.0.0.1:{port}"
        eventually("Keycloak is ready", lambda: stores.succeeds(urllib.request.Request(f"{self.url}/realms/acme")), 300)
        self.shell(f"kcadm.sh config credentials --server {self.url} --realm master --user root --password root")

    def shell(self, script: str) -> None:
        variables = [f"PATH={self.home}/bin:{os.environ['PATH']}", f"KC_OPTS=-Duser.home={self.folder}"]
        self.context.run(["env", "-C", str(self.folder), *variables, "bash", "-ec", script], seconds_max=120)


class Proxy(BaseHTTPRequestHandler):
    """Sends the requests below /kafka to the nodes in turn. A login begins and ends on different ones."""

    def forward(self) -> None:
        if not self.path.startswith("/kafka"):
            return self.send_error(404)
        path = self.path.removeprefix("/kafka") or "/"
        index = {"/api/v1/oidc/login": 0, "/api/v1/oidc/session": 1}.get(path, next(self.server.turns))
        node = http.client.HTTPConnection(self.server.nodes[index], timeout=60)
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        node.request(self.command, path, body, dict(self.headers) | {"X-Forwarded-For": self.client_address[0]})
        response = node.getresponse()
        self.send_response_only(response.status)
        for header in response.getheaders():
            self.send_header(*header)
        self.end_headers()
        self.wfile.write(response.read())

    do_GET = do_POST = do_DELETE = forward  # noqa: N815


def launch_chromium(cleanup: ExitStack):
    folder = stores.TOOLS / PLAYWRIGHT[0].replace("==", "-")
    install = [sys.executable, "-m", "pip", "install", "-q", "--no-deps", f"--target={folder}", *PLAYWRIGHT]
    sys.path.append(stores.installed(folder, install))
    from playwright.sync_api import sync_playwright

    return cleanup.enter_context(sync_playwright()).chromium.launch(executable_path=shutil.which("chromium"))


def enter_credentials(page, user: str) -> None:
    page.locator("#username").fill(user)
    page.locator("#password").fill(PASSWORD)
    page.locator("#kc-login").click()


def use_console(page, url: str, user: str) -> None:
    page.goto(f"{url}#/topics/orders/records", wait_until="commit")
    page.get_by_role("button", name="Log in with 127.0.0.1").click()
    enter_credentials(page, user)
    footer = page.locator("aside footer").inner_text()
    assert all(text in footer for text in [f"{user.title()} Account", f"Oidc:{user}", *GROUPS[user]]), footer
    assert page.url == f"{url}/#/topics/orders/records"
    page.get_by_text("the first order" if GROUPS[user] else "No group arrived with your login").first.wait_for()
    if user == "editor":
        page.get_by_role("button", name="Produce", exact=True).click()
        page.locator("dialog [name=value]").fill("from the console")
        page.locator("dialog [type=submit]").click()
        page.locator("dialog").wait_for(state="detached")
    if user == "viewer":
        page.get_by_text("Oidc:viewer lacks the Write permission").first.wait_for()
    session = "Session " + page.evaluate("localStorage.getItem('chronik.session')")
    for route, body, method, allowed in [
        ("topics/orders/scan", {"limit": 1}, "POST", ["viewer", "editor"]),
        ("topics/orders/records", {"value": {"text": "v"}}, "POST", ["editor"]),
        ("topics", {"name": user}, "POST", ["editor"]),
        ("users?name=admin", None, "DELETE", []),
    ]:
        found = request(f"{url.removeprefix('http://')}/api/v1/{route}", session, body, method)
        assert found[0] == (200 if user in allowed else 403), (user, route, found)


def use_clients(team: Team, page, options: str, user: str) -> None:
    laptop, may_read, may_write = Laptop(team.context), bool(GROUPS[user]), user == "editor"
    laptop.program[1:1] = team.variables
    command, url, _ = laptop.begin_login(options)
    page.goto(url)
    enter_credentials(page, user)
    page.get_by_role("button", name="Yes").click()
    assert command.program.wait(60) == 0, command.complained()
    assert ("orders" in laptop.run("topic list")) == may_read

    def token() -> str:
        return laptop.run("login --print-token").strip()

    assert librdkafka_writes(team, token(), ["orders"]) == [None if may_write else DENIED]
    assert librdkafka_reads(team, token(), "orders") == (b"the first order" if may_read else DENIED)
    written = java_tool(team, token(), "ConsoleProducer --topic=orders --sync")
    assert ("AuthorizationException" not in written) == may_write, written
    read = java_tool(team, token(), "consumer.ConsoleConsumer --topic=orders --partition=0 --offset=0 --max-messages=1")
    assert ("the first order" if may_read else "AuthorizationException") in read, read
    assert json.loads(laptop.run("logout --json"))["revoked"]


@test(
    "single_sign_on.keycloak", RECORDS, ["java", "mvn", "chromium", "openssl"], seconds_max=600, long=True, **OWN_NODES
)
def keycloak_by_the_guide(context: Context) -> None:
    with ExitStack() as cleanup:
        keycloak, team, proxy = Keycloak(context, cleanup), Team(context), ThreadingHTTPServer(("127.0.0.1", 0), Proxy)
        # For the browser, localhost is another site than 127.0.0.1.
        url = f"http://localhost:{proxy.server_port}/kafka"
        guide = GUIDE.read_text().replace("https://id.example", keycloak.url).replace("https://kafka.example", url)
        guide = guide.replace("/etc/chronik", str(keycloak.folder))
        keycloak.shell("".join(block for block in re.findall(r"```sh\n(.*?)```", guide, re.DOTALL) if "kcadm" in block))
        settings = map("=".join, re.findall(r'^(\S+) = "(.*)"$', guide, re.MULTILINE))
        outbound = ForwardProxy()
        team.variables = outbound.variables
        nodes = team.start(
            cleanup, 3, *(f"--set={line}" for line in [*settings, "chronik.oidc.refresh.interval.ms=5000"])
        )
        proxy.nodes, proxy.turns = [*map(http_address, nodes.running.values())], itertools.cycle(range(3))
        threading.Thread(target=proxy.serve_forever, daemon=True).start()
        for line in [*re.findall(r"^chronik (acl .*)", guide, re.MULTILINE), "topic create orders --partitions 1"]:
            team.run(line)
        team.run("produce orders", stdin="the first order\n")

        assert "oidc_unavailable" not in team.run("security check", 1).stdout
        browser = launch_chromium(cleanup)
        pages = {user: browser.new_page() for user in GROUPS}
        options = re.search(r"^chronik login (.*)", guide, re.MULTILINE)[1].replace("kafka.example:9092", team.address)
        for user, page in pages.items():
            use_console(page, url, user)
        for user in GROUPS:
            use_clients(
                team, browser.new_page(), options.replace("--tls-ca ca.pem", "--security-protocol SASL_PLAINTEXT"), user
            )
        records = team.run("consume orders --from-beginning -e").stdout.splitlines()
        assert records == ["the first order", "from the console", "v", "librdkafka", "java"], records

        for end in ["/openid-configuration", "/certs", "/token", "/auth/device", "/revoke"]:
            assert any(target.endswith(end) for target in outbound.targets), end
        logs = "".join(node.complained() for node in nodes.running.values())
        assert "audit_login_failed" not in logs and len(re.findall(r'Oidc:viewer.*mechanism="OIDC"', logs)) > 2
        keycloak.shell("kcadm.sh update users/viewer -r acme -s enabled=false")
        keycloak.shell("kcadm.sh delete users/editor/groups/developers -r acme")
        pages["admin"].get_by_role("button", name="Log out").click()
        for page in pages.values():
            page.get_by_role("button", name="Log in with").wait_for(timeout=60_000)
        page.get_by_role("button", name="Log in with").click()
        page.locator("#password").wait_for()
        pages["viewer"].get_by_text("your account has changed").wait_for()
        (keycloak.folder / "oidc-secret").write_text("wrong")
        assert "and its secret" in team.run("security check", 1).stdout

        keycloak.server.program.kill()
        page.goto(f"{url}/oidc-callback?code=stolen&state=other")
        page.get_by_text("the state is not").wait_for()
        page.get_by_label("User").fill("admin")
        page.get_by_label("Password").fill(ADMIN_PASSWORD)
        page.keyboard.press("Enter")
        page.get_by_text("the first order").wait_for()
