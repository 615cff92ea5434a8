"""Records that are written over HTTP, and delivered to a webhook by `chronik work`."""

import base64
import itertools
import json
import re
import sys
import threading
import time
from collections import defaultdict
from contextlib import ExitStack
from http.client import HTTPException
from pathlib import Path
from urllib.error import HTTPError
from urllib.request import ProxyHandler, build_opener

import harness
from harness import RECORDS, Context, Started, eventually, log, test
from kafka_rest import Producer as RestProxyProducer

from suites.java_console import console_consume
from suites.migration import Nodes
from suites.mirror_maker import reserve_port
from suites.registry import chronik
from suites.share_groups import NEEDS
from suites.tiering_faults import OWN_NODES

FETCH = """
const response = await fetch(process.argv[1], {
  method: "POST",
  headers: { "Content-Type": "application/x-ndjson" },
  body: [{ key: "js", value: "größe", headers: { from: "fetch" } }, { key: "js", value: null }]
    .map((record) => JSON.stringify(record)).join("\\n"),
});
console.log(await response.text());
"""
KEYS = 8


def url_of(nodes: Nodes, id: int) -> str:
    """The URL of the node's HTTP listener, or an empty string while the node starts."""
    found = re.search(r'event="listening" http=(\S+)\n', nodes.running[id].complained())
    return f"http://{found[1]}" if found else ""


def post(url: str, value: object) -> dict:
    with build_opener(ProxyHandler({})).open(url, json.dumps(value).encode(), timeout=40) as response:
        return json.load(response)


@test("http.clients", RECORDS, ["java", "node", "curl"], **OWN_NODES)
def java_reads_what_http_clients_write(context: Context) -> None:
    with ExitStack() as ports:
        nodes = Nodes(context, ports, 1, {})
        context, node = nodes.context, url_of(nodes, 1)
        chronik(context, "topic", "create", "orders")
        url = f"{node}/topics/orders"

        by_curl = context.run(["curl", "-fsS", "--noproxy", "*", f"{url}?key=curl&header=a=b", "-d", '{"cents": 5}'])
        assert json.loads(by_curl) == {"partition": 0, "offset": 0}
        assert post(f"{url}?key=python", {"cents": 6}) == {"partition": 0, "offset": 1}
        by_fetch = json.loads(context.run(["node", "--input-type=module", "-e", FETCH, url]))
        assert [record["offset"] for record in by_fetch["records"]] == [2, 3]
        RestProxyProducer(kafka_rest_api_url=node, topic_id="orders").produce([7], "pay", keys=["proxy"])

        assert console_consume(context, "orders", 5, "--offset", "earliest") == [
            'Offset:0\ta:b\tcurl\t{"cents": 5}',
            'Offset:1\tNO_HEADERS\tpython\t{"cents": 6}',
            "Offset:2\tfrom:fetch\tjs\tgröße",
            "Offset:3\tNO_HEADERS\tjs\tNULL",
            'Offset:4\tNO_HEADERS\t"proxy"\t{"endpoint":"pay","payload":7}',
        ]


@test("http.secured", RECORDS, ["curl"], **OWN_NODES)
def logins_acls_and_quotas_apply_over_https(context: Context) -> None:
    context.run([context.chronik, "tls", "init", "--dir", pki := context.path("pki")])
    settings = {
        "listener.security.protocol.map": "PLAINTEXT:SASL_SSL",
        "ssl.keystore.location": f"{pki}/node-localhost.pem",
        "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        "chronik.admin.password": "admin-password",
    }
    with ExitStack() as ports:
        registry = f"127.0.0.1:{ports.enter_context(reserve_port()).getsockname()[1]}"
        nodes = Nodes(context, ports, 1, settings | {"chronik.registry.listener": registry})
        node = url_of(nodes, 1).replace("http:", "https:")

        def as_admin(line: str, stdin: str = "") -> str:
            login = ["--tls-ca", f"{pki}/ca.pem", "--sasl-username", "admin", "--bootstrap", nodes.context.bootstrap]
            command = ["env", "CHRONIK_SASL_PASSWORD=admin-password", context.chronik, *line.split(), *login]
            return context.run(command, stdin.encode()).decode()

        def status(login: str, topic: str, value: str = "x") -> int:
            options = f"-sS --noproxy * --cacert {pki}/ca.pem --user {login} -o /dev/null -w %{{http_code}} -d @-"
            return int(context.run(["curl", *options.split(), f"{node}/topics/{topic}"], value.encode()))

        for topic in ["orders", "payments"]:
            as_admin(f"topic create {topic}")
        as_admin("user create shop --producer --topic orders --password-file /dev/stdin", "shop-password")
        assert status("shop:shop-password", "orders") == 200
        assert status("shop:shop-password", "payments") == 403
        assert status("shop:other-password", "orders") == 401

        as_admin("quota set --user shop producer_byte_rate=1000")
        assert status("shop:shop-password", "orders", "x" * 500_000) == 200
        assert status("shop:shop-password", "orders") == 429
        assert status("admin:admin-password", "orders") == 200
        assert as_admin("consume orders --from-beginning").split() == ["x", "x" * 500_000, "x"]

        # HTTPS is implied here, so the node's settings do not tell the command which scheme the registry has.
        as_admin("schema register orders-value /dev/stdin", '"long"')
        eventually("the schema applies", lambda: status("admin:admin-password", "orders", '"text"') == 400)

        as_admin("user delete shop --yes")
        assert status("shop:shop-password", "orders") == 401


def new_secret(seed: int) -> str:
    return "whsec_" + base64.b64encode(bytes([seed]) * 32).decode()


class Receiver:
    """The webhook's process, on the same port after each start."""

    def __init__(self, context: Context, ports: ExitStack):
        self.context, self.secret = context, new_secret(1)
        self.port = ports.enter_context(reserve_port()).getsockname()[1]
        self.runs: list[Started] = []
        self.start()

    def start(self) -> None:
        script = Path(harness.__file__).with_name("webhook_receiver.py")
        self.runs.append(Started(self.context, [sys.executable, "-B", str(script), str(self.port), self.secret]))

    def jobs(self) -> list[dict]:
        lines = (line for run in self.runs for line in run.said().splitlines(keepends=True))
        return [json.loads(line) for line in lines if line.endswith("\n")]

    def start_worker(self, secret: str) -> Started:
        Path(file := self.context.path("secret")).write_text(secret)
        options = f"--group mailer --from-beginning --concurrency 4 --post http://127.0.0.1:{self.port}/".split()
        command = [self.context.chronik, "work", "orders", *options, "--secret-file", file]
        return Started(self.context, [*command, "--bootstrap", self.context.bootstrap])


def kill(process: Started) -> None:
    assert process.program.poll() is None, process.complained()
    process.program.kill()
    process.program.wait()


@test("http.signatures", NEEDS, **OWN_NODES)
def the_published_library_verifies_signatures(context: Context) -> None:
    with ExitStack() as ports:
        nodes = Nodes(context, ports, 1, {})
        chronik(nodes.context, "topic", "create", "orders")
        post(f"{url_of(nodes, 1)}/topics/orders", {"cents": 5})
        receiver = Receiver(nodes.context, ports)

        worker = receiver.start_worker(new_secret(2))
        eventually("another secret is refused", lambda: "HTTP status 401" in worker.complained())
        worker.program.terminate()
        assert worker.program.wait() == 0 and receiver.jobs() == []

        receiver.start_worker(f"{new_secret(2)} {receiver.secret}")
        assert [job["value"] for job in eventually("one of two secrets fits", receiver.jobs)] == [{"cents": 5}]


class Shop:
    """Writes numbered events of each key, and repeats a request on the next node until it is acknowledged."""

    def __init__(self, nodes: Nodes):
        self.nodes, self.stopped = nodes, threading.Event()
        self.acknowledged: dict[str, list[int]] = {f"key{number}": [] for number in range(KEYS)}
        self.refusals: list[str] = []
        self.threads = [threading.Thread(target=self.write, args=[key], daemon=True) for key in self.acknowledged]
        for thread in self.threads:
            thread.start()

    def write(self, key: str) -> None:
        for id in itertools.cycle([1, 2, 3]):
            if self.stopped.wait(0.5):
                return
            number = len(self.acknowledged[key])
            try:
                if url := url_of(self.nodes, id):
                    post(f"{url}/topics/orders?key={key}", number)
                    self.acknowledged[key].append(number)
            except HTTPError as error:
                if error.code != 503:
                    self.refusals.append(f"{error.code} {error.read()!r}")
            except (OSError, HTTPException):
                pass

    def stop(self) -> None:
        self.stopped.set()
        for thread in self.threads:
            thread.join()


@test("http.kills", NEEDS, seconds_max=600, long=True, **OWN_NODES)
def every_event_arrives_in_order_through_kills(context: Context) -> None:
    with ExitStack() as ports:
        nodes = Nodes(context, ports, 3, {"offsets.topic.num.partitions": 3})
        context = nodes.context
        chronik(context, "cluster", "status", "--wait-healthy", "60s", "--nodes", "3")
        chronik(context, "topic", "create", "orders", "--partitions", "3", "--replication-factor", "3")
        receiver, shop = Receiver(context, ports), Shop(nodes)
        workers = [receiver.start_worker(receiver.secret) for _ in range(2)]

        def first_arrivals() -> dict[str, list[int]]:
            numbers = defaultdict(list)
            for key, number in dict.fromkeys((job["key"], job["value"]) for job in receiver.jobs()):
                numbers[key].append(number)
            return numbers

        def until_caught_up(after: str) -> None:
            began, goal = time.monotonic(), {key: len(done) + 3 for key, done in shop.acknowledged.items()}

            def has_reached() -> bool:
                arrived = first_arrivals()
                return all(len(arrived[key]) >= count for key, count in goal.items())

            eventually(f"every key goes on after {after}", has_reached, 120)
            log(f"every key goes on {time.monotonic() - began:.1f} s after {after}")

        until_caught_up("the start")
        for id in nodes.commands:
            nodes.kill(id)
            until_caught_up(f"the kill of node {id}")
            nodes.start(id)
            chronik(context, "cluster", "status", "--wait-healthy", "45s")
            kill(workers.pop(0))
            workers.append(receiver.start_worker(receiver.secret))
            until_caught_up("the kill of a worker")
            kill(receiver.runs[-1])
            time.sleep(2)
            receiver.start()
            until_caught_up("the kill of the receiver")
        shop.stop()
        assert shop.refusals == []

        def has_all() -> bool:
            arrived = first_arrivals()
            return all(arrived[key][: len(done)] == done for key, done in shop.acknowledged.items())

        eventually("every acknowledged event has arrived, each key in order", has_all, 60)
        offsets, ids = defaultdict(list), defaultdict(set)
        for job in receiver.jobs():
            offsets[job["key"]].append(int(job["offset"]))
            ids[job["id"]].add((job["key"], job["offset"]))
        assert all(seen == sorted(seen) for seen in offsets.values()), "a job was repeated after its successor"
        assert len(ids) == sum(len(set(seen)) for seen in offsets.values()) and max(map(len, ids.values())) == 1
        log(f"{sum(map(len, shop.acknowledged.values()))} acknowledged, {len(receiver.jobs())} delivered")
