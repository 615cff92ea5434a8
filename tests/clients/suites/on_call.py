"""The commonest Kafka incidents on three nodes, with a receiver of alerts. Each `default` variant takes real time."""

import itertools
import json
import logging
import os
import re
import shlex
import shutil
import subprocess
import threading
import time
from collections.abc import Callable
from contextlib import ExitStack, suppress
from datetime import UTC, datetime, timedelta
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

from confluent_kafka import Consumer, KafkaException, Producer, TopicPartition
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from harness import RECORDS, Context, Started, eventually, log, test

from suites import kafkajs
from suites.migration import Nodes
from suites.mirror_maker import reserve_port
from suites.registry import chronik
from suites.tiering_faults import OWN_NODES

ROUND_SECONDS = {"short": 1.5, "default": 30}
VARIANTS = {"each": list(ROUND_SECONDS), "long": ["default"], "undisturbed": True, "seconds_max": 2400} | OWN_NODES
SILENT = logging.Logger("clients", logging.CRITICAL + 1)
SECRET = "T0-secret-path"
POISONED = "<!channel>"
TWO_SERVICES = """
const { Kafka } = require(process.argv[1] + "/kafkajs");
for (const topic of ["invoices", "parcels"]) {
  const kafka = new Kafka({ clientId: topic + "-service", brokers: process.argv[2].split(","), logLevel: 0 });
  const consumer = kafka.consumer({ groupId: "services", heartbeatInterval: 500, maxWaitTimeInMs: 500 });
  consumer.connect().then(() => consumer.subscribe({ topic })).then(() => consumer.run({ eachMessage() {} }));
}
"""


class Receiver(ThreadingHTTPServer):
    """A webhook. Each item of `faults` spoils one request."""

    def __init__(self):
        super().__init__(("127.0.0.1", 0), Hook)
        self.messages, self.beats, self.faults, self.attempts = [], [], [], []
        self.url = f"http://127.0.0.1:{self.server_address[1]}/{SECRET}"
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def alerts(self, status: str = "firing") -> list[dict]:
        alerts = [alert | {"at": message["at"]} for message in self.messages for alert in message["alerts"]]
        return [alert for alert in alerts if alert["status"] == status]


class Hook(BaseHTTPRequestHandler):
    def do_GET(self):
        self.server.beats.append(time.monotonic())
        self.respond(200)

    def do_POST(self):
        body, server = self.rfile.read(int(self.headers["Content-Length"])), self.server
        server.attempts.append(time.monotonic())
        fault = server.faults.pop(0) if server.faults else None
        time.sleep(60 if fault == "hang" else 0.05)
        if not fault:
            server.messages.append(json.loads(body) | {"at": time.monotonic()})
        with suppress(OSError):
            self.respond(429 if fault else 200)

    def respond(self, status: int):
        self.send_response(status)
        self.send_header("Retry-After", "5")
        self.send_header("Content-Length", "0")
        self.end_headers()

    def log_message(self, *_):
        pass


def write_certificate(path: str, left: timedelta) -> None:
    key, now = ec.generate_private_key(ec.SECP256R1()), datetime.now(UTC)
    name = x509.Name.from_rfc4514_string("CN=broker")
    builder = x509.CertificateBuilder(name, name, key.public_key(), 1, now - timedelta(days=80), now + left)
    builder = builder.add_extension(x509.SubjectAlternativeName([x509.DNSName("localhost")]), False)
    pem = serialization.Encoding.PEM
    private = key.private_bytes(pem, serialization.PrivateFormat.PKCS8, serialization.NoEncryption())
    Path(path + ".new").write_bytes(private + builder.sign(key, hashes.SHA256()).public_bytes(pem))
    os.replace(path + ".new", path)


def find(findings: list[dict], code: str, *words: str) -> dict | None:
    return next((it for it in findings if it["code"] == code and all(word in str(it) for word in words)), None)


class Site:
    """Three nodes with a receiver, and applications that run in threads."""

    def __init__(self, context: Context, stack: ExitStack, pace: str, days: int = 80, **settings: object):
        self.round, self.stack, self.receiver = ROUND_SECONDS[pace], stack, Receiver()
        self.keystore = context.path("keystore.pem")
        write_certificate(self.keystore, timedelta(days=days))
        self.tls = {id: f"localhost:{stack.enter_context(reserve_port()).getsockname()[1]}" for id in range(4)}
        settings = {name.replace("_", "."): value for name, value in settings.items()} | {
            "chronik.alerts.url": self.receiver.url,
            "chronik.alerts.heartbeat.url": self.receiver.url,
            "ssl.keystore.location": self.keystore,
            "ssl.keystore.type": "PEM",
            # The certificate is self-signed, and some cases let it expire.
            "chronik.internal.tls": "off",
            "chronik.http.tls": "false",
        }
        if pace == "short":
            settings |= {"chronik.findings.interval.ms": int(self.round * 1000), "offsets.topic.num.partitions": 3}
            settings |= {"transaction.state.log.num.partitions": 3, "group.initial.rebalance.delay.ms": 0}
            settings |= {f"group.consumer.{name}heartbeat.interval.ms": 500 for name in ["", "min."]}
        self.nodes = Nodes(context, stack, 3, settings, flags=lambda id, _: ["--listen", f"SSL://{self.tls[id]}"])
        self.context = self.nodes.context
        self.run("cluster status --wait-healthy 60s --nodes 3")

    def ms(self, rounds: float) -> int:
        return int(rounds * self.round * 1000)

    def run(self, command: str) -> str:
        return chronik(self.context, *shlex.split(command))

    def attempt(self, command: str) -> subprocess.CompletedProcess:
        words = [self.context.chronik, *shlex.split(command), "--bootstrap", self.context.bootstrap]
        return subprocess.run(words, capture_output=True, text=True, timeout=90)

    def findings(self) -> list[dict]:
        return json.loads(self.attempt("cluster status --json").stdout)["findings"]

    def until(self, what: object, condition: Callable[[], object], rounds: int = 30):
        end = time.monotonic() + rounds * self.round + 30
        while not (value := condition()):
            assert time.monotonic() < end, f"not in time: {what}\n{self.attempt('alerts list').stdout}"
            time.sleep(self.round / 3)
        return value

    def alert(self, code: str, *words: str, status: str = "firing") -> dict:
        return self.until((status, code, words), lambda: find(self.receiver.alerts(status), code, *words))

    def follow(self, alert: dict, start: str, **placeholders: str) -> str:
        """Runs the command of a remedy that begins with these words."""
        command = re.search(f"`chronik ({start}[^`]*)`", alert["remedy"])[1]
        for name, value in placeholders.items():
            command = command.replace(name, value)
        return self.run(command)

    def config(self, client_id: str, config: dict) -> dict:
        own = {"bootstrap.servers": self.context.bootstrap, "client.id": client_id, "logger": SILENT}
        return own | {name.replace("_", "."): value for name, value in config.items()}

    def producer(self, client_id: str, **config) -> Producer:
        return Producer(self.config(client_id, config))

    def send(self, client_id: str, topic: str, count: int = 1, value: bytes = b"v", **record) -> None:
        producer = self.producer(client_id)
        for _ in range(count):
            producer.produce(topic, value, **record)
        assert producer.flush(60) == 0

    def repeat(self, step: Callable[[], object], pause: float = 0, end: Callable[[], object] = tuple) -> Callable:
        """Returns the function that stops it."""
        stopped = threading.Event()

        def loop():
            while not stopped.wait(pause):
                with suppress(KafkaException):
                    step()
            end()

        thread = threading.Thread(target=loop, daemon=True)
        thread.start()
        self.stack.callback(stopped.set)
        return lambda: (stopped.set(), thread.join())

    def feed(self, topic: str, per_round: int, size: int = 10) -> Callable:
        producer = self.producer(f"{topic}-writer", sticky_partitioning_linger_ms=0)
        return self.repeat(lambda: (producer.produce(topic, bytes(size)), producer.poll(0)), self.round / per_round)

    def consume(self, group: str, topic: str, handle: Callable = lambda *_: True, **config) -> Callable:
        """Commits the records for which `handle` returns true."""
        config = {"auto_offset_reset": "earliest", "auto_commit_interval_ms": self.ms(1 / 6)} | config
        consumer = Consumer(self.config(f"{group}-1", config | {"group_id": group, "enable_auto_offset_store": False}))
        consumer.subscribe([topic])

        def step():
            record = consumer.poll(0.2)
            if record is not None and not record.error() and handle(consumer, record):
                consumer.store_offsets(record)

        return self.repeat(step, end=consumer.close)

    def is_stable(self, group: str, members: int) -> bool:
        described = json.loads(self.attempt(f"group describe {group} --json").stdout or "{}")
        return described.get("state") == "Stable" and len(described["members"]) == members

    def partitions(self, group: str) -> list[dict]:
        return json.loads(self.attempt(f"group describe {shlex.quote(group)} --json").stdout or "{}").get("partitions")

    def create(self, topic: str, options: str = "", *groups: str) -> None:
        self.run(f"topic create {topic} {options}")
        for group in groups:
            self.run(f"group reset-offsets {group} --topic {topic} --to earliest --execute")


def stage_producers(site: Site) -> None:
    site.create("photos", "--config max.message.bytes=1000")
    site.send("uploader", "photos", value=bytes(5000))
    site.create("readings")
    site.send("thermostat", "readings", timestamp=int(time.time()))
    site.send("barometer", "readings", timestamp=int(time.time() * 1e6))
    site.send("hygrometer", "raedings")
    site.create("visits", "--partitions 6")
    site.send("tracker", "visits", 2000, key=b"guest")
    site.create("mails")
    ids = itertools.count()
    site.repeat(lambda: site.send(f"mailer-{next(ids)}", "mails"), site.round / 10)
    plain = site.producer("plain", bootstrap_servers=site.tls[1], reconnect_backoff_max_ms=site.ms(0.5))
    site.repeat(lambda: plain.list_topics(timeout=1))
    login = {"security_protocol": "SASL_PLAINTEXT", "sasl_mechanism": "PLAIN"}
    login |= {"sasl_username": "u", "sasl_password": "p"}
    secured = site.producer("secured", reconnect_backoff_max_ms=site.ms(0.5), **login)
    site.repeat(lambda: secured.list_topics(timeout=1))
    site.create("videos", "--replication-factor 1")
    site.feed("videos", int(site.round * 6), 500_000 if site.round > 10 else 60_000)

    site.create("payments")
    twins, running = itertools.cycle(["checkout-a", "checkout-b"]), []

    def restart_twin():
        running.append(site.producer(next(twins), transactional_id="checkout"))
        running[-1].init_transactions(30)
        if len(running) > 1:
            fenced = running.pop(0)
            fenced.begin_transaction()
            fenced.produce("payments", b"v")
            fenced.commit_transaction(30)

    site.repeat(restart_twin, site.round / 2)


def stage_consumers(site: Site) -> Callable:
    """Returns the function that stops the consumer with the poison record."""
    short = f"--config retention.ms={site.ms(8)} --config segment.ms={site.ms(1)}"
    site.create("clicks", short, "weekly")
    site.send("web", "clicks", 900)
    site.create("ticks", short)
    site.feed("ticks", 20)
    small_buffers = {"queued_min_messages": 1, "max_partition_fetch_bytes": 1, "fetch_queue_backoff_ms": 10}
    site.consume("slow", "ticks", lambda *_: not time.sleep(site.round / 4), **small_buffers)

    site.create("orders")
    site.send("shop", "orders", 5)
    site.send("shop", "orders", value=b"poison")
    site.feed("orders", 3)
    poll = {"max_poll_interval_ms": site.ms(2), "group_protocol": "consumer"}
    site.run("group reset-offsets reports --topic orders --to earliest --execute")
    site.consume("reports", "orders", lambda *_: time.sleep(site.round * 3), **poll)
    stop = site.consume("search", "orders")
    # Its offsets must outlast those of `weekly` by the time that the remedies take, or the group expires before them.
    threading.Timer(max(site.round * 8, 36), stop).start()
    storm = Consumer(site.config("eager-1", {"group_id": "eager"}))
    site.repeat(lambda: (storm.commit(offsets=[TopicPartition("photos", 0, 0)]), storm.poll(0)), 0.02)

    for topic in ["invoices", "parcels"]:
        site.create(topic)
    Started(site.context, ["node", "-e", TWO_SERVICES, kafkajs.MODULES, site.context.bootstrap])

    site.create("ledger", "", "audit")
    site.batch = site.producer("batch", transactional_id="month-end", transaction_timeout_ms=900_000)
    site.batch.init_transactions(30)
    site.batch.begin_transaction()
    site.batch.produce("ledger", b"v")
    site.batch.flush(30)
    site.send("till", "ledger", 5)
    site.consume("audit", "ledger")
    return site.consume(POISONED, "orders", lambda _, record: record.offset() < 5)


# A code, and the culprit that its finding must name.
ALERTS = [
    ("address_unreachable", "node 3"),
    ("tls_failing", "127.0.0.1", "security.protocol=SSL"),
    ("sasl_mismatch", "listener PLAINTEXT", "secured"),
    ("certificate_expiring", "CN=broker", "6 days"),
    ("records_too_large", "photos", "uploader"),
    ("timestamps_in_seconds", "readings", "thermostat"),
    ("timestamps_refused", "readings", "barometer"),
    ("records_at_risk", "weekly", "clicks-0"),
    ("records_lost", "weekly", "900 records"),
    ("records_lost", "slow", "ticks-0"),
    ("offsets_expiring", "weekly"),
    ("offsets_expired", "weekly"),
    ("group_stuck", f"{POISONED}-1", "offset 5 of orders-0"),
    ("group_stopped", "search-1"),
    ("rebalance_loop", "reports-1", "max.poll.interval.ms"),
    ("topic_unassigned", "services", "invoices-service", "parcels-service"),
    ("transactional_id_shared", "checkout-a", "checkout-b"),
    ("group_blocked", "audit", "ledger-0"),
    ("transaction_open", "month-end"),
    ("topic_typo", "raedings", "hygrometer"),
]
NOTES = [
    ("hot_partition", "visits", "tracker"),
    ("producer_churn", "mailer-"),
    ("commit_storm", "eager-1"),
    ("disk_filling", "topic videos"),
    ("group_falling_behind", "slow"),
]


@test("on_call.incidents", RECORDS, ["node"], installed=kafkajs.MODULES, **VARIANTS)
def incidents(context: Context, pace: str) -> None:
    with ExitStack() as stack:
        site = Site(
            context,
            stack,
            pace,
            days=6,
            offsets_retention_minutes=1 if pace == "short" else 8,
            offsets_retention_check_interval_ms=1000,
            log_retention_check_interval_ms=1000,
            chronik_disk_reserve_bytes=max(shutil.disk_usage(context.work).free - (10 << 30), 1 << 30),
        )
        began = time.monotonic()
        stop_poisoned = stage_consumers(site)
        stage_producers(site)
        site.run(f"config set --broker 3 advertised.listeners=SSL://{site.tls[0]}")
        missing, lags = set(ALERTS + NOTES), set()

        def has_shown_all() -> bool:
            findings = json.loads(site.run("cluster status --json"))["findings"]
            missing.difference_update([it for it in missing if find(findings, *it)])
            lags.update((it["lag"], it["lost"], (it["lag_ms"] or 0) > 0) for it in site.partitions("weekly") or [])
            return not missing

        site.until(missing, has_shown_all, 50)
        assert lags >= {(900, 0, True), (0, 900, False)}, lags
        alerts = {expected[0]: site.alert(*expected) for expected in ALERTS}
        for alert in site.receiver.alerts():
            log(f"after {alert['at'] - began:.0f} s: {alert['cause']}")
        assert all(alert["at"] - began < 600 for code, alert in alerts.items() if code != "group_stopped")
        assert alerts["group_stopped"]["at"] - began < 8 * site.round + 600
        texts = "".join(message["text"] for message in site.receiver.messages)
        assert "&lt;!channel&gt;" in texts and "<" not in texts, texts
        log(site.run("cluster status"))
        check_clients_and_events(site)
        stop_poisoned()
        follow_remedies(site, alerts)
        check_problems(site)
        shown = site.run("config describe --broker 1") + "".join(it.complained() for it in site.nodes.running.values())
        assert SECRET not in shown


def check_clients_and_events(site: Site) -> None:
    (client,) = json.loads(site.run("client list --topic photos --json"))["items"]
    assert (client["client_id"], client["connections"]) == ("uploader", 0) and "confluent" in client["software"]
    assert {"api": "Produce", "error": "MESSAGE_TOO_LARGE", "count": 1} in client["refused"], client
    for command in ["topic describe orders", "topic delete orders --dry-run"]:
        assert all(name in site.run(command) for name in ["shop", "orders-writer", "search-1"]), site.run(command)
    events = site.run("cluster events --since 1h")
    lines = ["retention .*reason=retention.ms topic=clicks upto=900", "batch_refused .*barometer", "config_changed"]
    for line in lines:
        assert re.search(line, events), line
    for line in ["group_rebalance .*reports", "offsets_expired .*weekly", "topic_auto_created .*hygrometer"]:
        assert re.search(line, events), line


def follow_remedies(site: Site, alerts: dict[str, dict]) -> None:
    assert site.follow(alerts["group_stuck"], "consume").strip() == "poison"
    site.follow(alerts["group_stuck"], "group reset-offsets")
    assert site.partitions(POISONED)[0]["offset"] == 6
    site.consume(POISONED, "orders")
    site.follow(alerts["records_too_large"], "topic alter", BYTES="9000")
    site.send("uploader", "photos", value=bytes(5000))
    site.follow(alerts["timestamps_refused"], "topic alter")
    site.send("barometer", "readings", value=b"kept", timestamp=int(time.time() * 1e6))
    assert len(site.run("consume photos --last 1")) > 5000 and "kept" in site.run("consume readings --last 1")
    assert "month-end" in site.follow(alerts["group_blocked"], "txn find-hanging")
    site.run("txn abort month-end --yes")
    site.follow(alerts["topic_typo"], "topic delete")
    site.follow(alerts["records_at_risk"], "topic alter")
    site.follow(alerts["offsets_expired"], "group reset-offsets")
    site.follow(alerts["group_stopped"], "group delete")
    site.follow(alerts["address_unreachable"], "config set", **{"HOST:PORT": site.tls[3]})
    write_certificate(site.keystore, timedelta(days=80))
    mended = "group_stuck group_blocked group_stopped topic_typo offsets_expired"
    mended += " address_unreachable certificate_expiring"
    for code in [*mended.split(), "records_too_large"]:
        site.alert(code, str(alerts[code]["subject"]), status="resolved")


def check_problems(site: Site) -> None:
    """These make the cluster unhealthy, and block no restart."""
    site.run(f"config set --broker 3 advertised.listeners=SSL://{site.tls[2]}")
    write_certificate(site.keystore, timedelta(seconds=15))
    site.alert("duplicate_address", "nodes 2, 3")
    site.alert("certificate_expired", "CN=broker")
    assert site.attempt("cluster status").returncode == 1
    site.run("cluster status --wait-healthy 30s")
    assert "certificate" not in str(site.attempt("cluster can-restart 1")).replace(site.context.work, "")


@test("on_call.quiet_until_a_node_dies", RECORDS, **VARIANTS)
def quiet_until_a_node_dies(context: Context, pace: str) -> None:
    with ExitStack() as stack:
        site = Site(context, stack, pace)
        nodes, receiver = site.nodes, site.receiver
        assert site.run("alerts test").count("delivered") == 6
        assert [message["status"] for message in receiver.messages] == ["test"] * 3
        receiver.messages.clear()
        site.create("orders", "--partitions 6 --config max.message.bytes=100000")
        site.run("alerts mute records_too_large orders --for 1h")
        site.feed("orders", 12)
        start = lambda: site.consume("shop", "orders", heartbeat_interval_ms=site.ms(0.2))  # noqa: E731
        members = [start() for _ in range(3)]

        def until_joined() -> None:
            """A consumer that is closed while it joins does not leave, and stays a member until its session ends."""
            eventually("all consumers have joined", lambda: site.is_stable("shop", len(members)), 60)

        site.send("uploader", "orders", value=bytes(200_000))
        time.sleep(5 * site.round)
        for id in nodes.commands:
            nodes.running[id].program.terminate()
            nodes.running[id].program.wait()
            nodes.start(id)
            site.run("cluster status --wait-healthy 60s")
            until_joined()
            members.pop(0)()
            members.append(start())
            time.sleep(site.round)
        until_joined()
        for stop in members:
            stop()
        site.run("group reset-offsets shop --all-topics --to earliest --execute")
        site.run("topic trim orders --offset 3")
        site.send("backfill", "orders", 3000, timestamp=int(time.time() * 1000) - 86_400_000)
        time.sleep(2 * site.round)
        start()
        time.sleep(12 * site.round)
        assert not receiver.messages, receiver.messages
        assert "records_too_large orders" in site.run("alerts list")

        # Node 1 has been the sender.
        receiver.faults, receiver.attempts = ["hang", 429], []
        nodes.kill(1)
        site.alert("node_down", "node 1")
        hung, limited, delivered = receiver.attempts[:3]
        assert delivered - limited >= 5, receiver.attempts
        assert any(hung < at < delivered + site.round for at in receiver.beats)
        time.sleep(5 * site.round)
        assert [alert["code"] for alert in receiver.alerts()] == ["node_down"], receiver.messages
        nodes.kill(2)
        site.alert("no_controller", "node 2")
        nodes.start(1, 2)
        for code in ["node_down", "no_controller"]:
            site.alert(code, status="resolved")
        log("\n".join(message["text"] for message in receiver.messages))
        events = [(it["node"], it["kind"]) for it in json.loads(site.run("cluster events --json"))["items"]]
        assert [events.count((1, kind)) for kind in ["starting", "stopping", "recovered"]] == [3, 1, 1], events
        assert {"controller_active", "leaders_elected", "finding_started"} <= {kind for _, kind in events}


@test("on_call.within_acls", RECORDS, seconds_max=120, **OWN_NODES)
def within_acls(context: Context) -> None:
    settings = {
        "listener.security.protocol.map": "PLAINTEXT:SASL_PLAINTEXT",
        "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        "chronik.admin.password": "admin-password",
    }
    with ExitStack() as stack:
        node = Nodes(context, stack, 1, settings)

        def run(user: str, command: str, stdin: str = "") -> str:
            words = [context.chronik, *command.split(), "--bootstrap", node.context.bootstrap, "--sasl-username", user]
            env = os.environ | {"CHRONIK_SASL_PASSWORD": f"{user}-password"}
            done = subprocess.run(words, input=stdin, env=env, capture_output=True, text=True, timeout=60)
            return done.stdout + done.stderr

        run("admin", "user create viewer --password-file /dev/stdin", "viewer-password")
        for topic in ["public", "secret"]:
            run("admin", f"topic create {topic} --config max.message.bytes=100")
            run("admin", f"produce {topic}", "x" * 500)
        for _ in range(5):
            run("stranger", "topic list")
        run("admin", "alerts mute compaction_failing")
        assert "compaction_failing" in run("admin", "alerts list --json")
        assert "compaction_failing" not in run("viewer", "alerts list --json")
        for resource in ["--cluster", "--topic public"]:
            assert "topic public" not in run("viewer", "alerts list")
            run("admin", f"acl add --principal User:viewer --operation describe {resource}")
        for command in ["cluster status --json", "alerts list", "client list", "cluster events"]:
            shown = run("viewer", command)
            assert "public" in shown and "secret" not in shown and "secret" in run("admin", command), shown
        assert "may not describe" in run("viewer", "alerts list")
        assert "ALTER" in run("viewer", "alerts mute all").upper()
        # Without WRITE on any topic, a producer is already denied its id.
        run("admin", "acl add --principal User:viewer --operation write --topic other")
        for _ in range(10):
            run("viewer", "produce public", "x")
        listed = run("admin", "alerts list")
        assert "logins_failing: client User:stranger" in listed and "viewer WRITE on topic public" in listed, listed
