"""Healthy applications that must send no alert, troubles that must send one, and a real Alertmanager."""

import base64
import json
import os
import subprocess
import time
import urllib.request
from contextlib import ExitStack, suppress
from pathlib import Path

from confluent_kafka import AcknowledgeType, ShareConsumer, TopicPartition
from harness import RECORDS, Context, Started, eventually, log, test

from suites.migration import Nodes
from suites.mirror_maker import LIBS, reserve_port, write_properties
from suites.on_call import VARIANTS, Site, find
from suites.registry import chronik
from suites.streams_groups import word_counter
from suites.tiering_faults import OWN_NODES

JAVA = Path(__file__).parent.parent / "java"
# The bcrypt hash of p@ss.
PASSWORD_HASH = "$2b$04$abcdefghijklmnopqrstuux1xldIMZ95v8jSLOpqCBZ5kZ5M/8v4G"


def start_sinks(site: Site, stack: ExitStack, sinks: dict[str, int]) -> None:
    """Runs a Connect worker with a sink for each topic, which commits after that many records."""
    context = site.context
    classes = context.path("classes")
    context.run(["javac", "-proc:none", "-cp", f"{LIBS}/*", "-d", classes, str(JAVA / "BatchingSink.java")])
    converter = "org.apache.kafka.connect.converters.ByteArrayConverter"
    worker = {
        "bootstrap.servers": context.bootstrap,
        "key.converter": converter,
        "value.converter": converter,
        "offset.storage.file.filename": context.path("offsets"),
        "offset.flush.interval.ms": site.ms(0.5),
        "consumer.isolation.level": "read_committed",
        "listeners": f"http://127.0.0.1:{stack.enter_context(reserve_port()).getsockname()[1]}",
        "plugin.discovery": "service_load",
    }
    services = Path(classes, "META-INF/services")
    services.mkdir(parents=True)
    (services / "org.apache.kafka.connect.sink.SinkConnector").write_text("BatchingSink")
    connectors = [
        {"name": topic, "connector.class": "BatchingSink", "topics": topic, "file.records": count}
        for topic, count in sinks.items()
    ]
    files = [write_properties(context, settings) for settings in [worker, *connectors]]
    machine = context.java_machine(libs=f"{classes}:{LIBS}")
    connect = Started(context, [*machine, "org.apache.kafka.connect.cli.ConnectStandalone", *files])
    stack.callback(connect.program.kill)
    for topic in sinks:
        eventually(f"the sink of {topic} runs", lambda topic=topic: site.is_stable(f"connect-{topic}", 1), 120)


def start_streams(site: Site, stack: ExitStack, restore_rounds: int) -> Started:
    machine = word_counter(site.context, f"-Drestore={site.ms(restore_rounds)}")
    arguments = ["counter", "words", "counts", "--bootstrap-server", site.context.bootstrap]
    application = Started(site.context, [*machine, *arguments])
    stack.callback(application.program.kill)
    return application


def write_transactions(site: Site, topic: str) -> None:
    """Leaves two commit markers, aborted records and their marker at the end of the log."""
    writers = [site.producer(name, transactional_id=name) for name in ["till-1", "till-2"]]
    for writer in writers:
        writer.init_transactions(30)
        writer.begin_transaction()
        writer.produce(topic, b"paid")
        writer.flush(30)
    for writer in writers:
        writer.commit_transaction(30)
    writers[0].begin_transaction()
    for _ in range(5):
        writers[0].produce(topic, b"cancelled")
        writers[0].flush(30)
    writers[0].abort_transaction(30)


@test("on_call.healthy_applications", RECORDS, ["java", "javac"], installed=LIBS, **VARIANTS)
def healthy_applications(context: Context, pace: str) -> None:
    with ExitStack() as stack:
        site = Site(context, stack, pace, log_retention_check_interval_ms=1000)
        site.create("payments", f"--partitions 1 --config retention.ms={site.ms(20)} --config segment.ms={site.ms(1)}")
        site.create("clicks", "--partitions 2")
        for topic in ["words", "counts", "mails", "readings"]:
            site.create(topic, "--partitions 1")
        site.feed("words", 3)
        first = start_streams(site, stack, 0)
        start_sinks(site, stack, {"payments": 1, "clicks": 15})
        eventually("Streams has committed", lambda: any(row["offset"] for row in site.partitions("counter") or []), 120)

        write_transactions(site, "payments")
        clicks = site.producer("web")
        site.repeat(lambda: (clicks.produce("clicks", b"v", partition=0), clicks.poll(0)), site.round / 30)
        site.repeat(lambda: (clicks.produce("clicks", b"v", partition=1), clicks.poll(0)), site.round)

        def commit_own_offset(consumer, record) -> bool:
            consumer.commit(offsets=[TopicPartition(record.topic(), record.partition(), record.offset())])
            return False

        site.consume("meter", "readings", commit_own_offset, enable_auto_commit=False)
        site.send("sensor", "readings", 3)
        first.program.terminate()
        first.program.wait()
        start_streams(site, stack, 14)
        notes = set()

        def wait(rounds: int) -> None:
            end = time.monotonic() + rounds * site.round
            while time.monotonic() < end:
                notes.update((finding["code"], finding["subject"].get("name")) for finding in site.findings())
                time.sleep(site.round / 2)

        site.feed("mails", 3)
        for _ in range(3):
            stop = site.consume("mailer", "mails")
            wait(8)
            stop()
            wait(14)
        assert {("group_stuck", "counter"), ("group_stuck", "connect-clicks")} <= notes, notes
        assert all(row["offset"] for row in site.partitions("connect-clicks")), site.partitions("connect-clicks")
        assert site.partitions("connect-payments")[0]["offset"] == 2
        # The first stop of a job looks like that of a service.
        sent = [(alert["code"], alert["subject"]["name"]) for alert in site.receiver.alerts()]
        assert sent in ([], [("group_stopped", "mailer")]), site.receiver.messages


def stage_failing_workers(site: Site) -> None:
    site.create("jobs")
    site.run("config set --group workers share.auto.offset.reset=earliest share.release.backoff.mode=off")
    site.send("shop", "jobs", 3)
    worker = ShareConsumer(site.config("worker-1", {"group_id": "workers", "share_acknowledgement_mode": "explicit"}))
    worker.subscribe(["jobs"])
    site.repeat(
        lambda: [worker.acknowledge(job, AcknowledgeType.RELEASE) for job in worker.poll(0.2)], end=worker.close
    )


@test("on_call.silent_troubles", RECORDS, ["java"], **VARIANTS)
def silent_troubles(context: Context, pace: str) -> None:
    with ExitStack() as stack:
        site = Site(context, stack, pace, auto_create_topics_enable="false")
        nodes, receiver = site.nodes, site.receiver
        site.create("orders")
        site.feed("orders", 3)
        stop_service = site.consume("billing", "orders")
        site.feed("odrers", 3)
        arguments = ["--bootstrap-server", site.context.bootstrap, "--topic", "invioces", "--throughput", "1"]
        java = Started(context, [*context.java_machine(), "org.apache.kafka.tools.VerifiableProducer", *arguments])
        stack.callback(java.program.kill)
        stage_failing_workers(site)
        site.alert("topic_missing", "odrers-writer")
        site.follow(site.alert("topic_missing", "invioces"), "topic create")
        failed = site.alert("jobs_failed", "workers", "3 failed jobs in jobs")
        site.follow(failed, "group jobs")
        site.follow(failed, "group retry")
        site.alert("topic_missing", "invioces", status="resolved")
        java.program.kill()

        # The service ends, and every node restarts before any has seen it stopped for long.
        stop_service()
        for node in nodes.commands:
            nodes.running[node].program.terminate()
            nodes.running[node].program.wait()
            nodes.start(node)
        site.alert("group_stopped", "billing")

        for _ in range(3):
            nodes.kill(1)
            nodes.start(1)
            time.sleep(3 * site.round)
        assert site.alert("node_crashing", "node 1")["severity"] == "problem"

        receiver.faults = [429] * 1000
        nodes.kill(2)
        silence = lambda: time.monotonic() - receiver.beats[-1]  # noqa: E731
        site.until("the heartbeats stop", lambda: silence() > 8 * site.round)
        receiver.faults.clear()
        site.alert("node_down", "node 2")
        site.until("the heartbeats resume", lambda: silence() < site.round)
        log("\n".join(message["text"] for message in receiver.messages))


@test("on_call.wrong_password_on_any_node", RECORDS, seconds_max=120, **OWN_NODES)
def wrong_password_on_any_node(context: Context) -> None:
    settings = {
        "listener.security.protocol.map": "PLAINTEXT:SASL_PLAINTEXT",
        "chronik.admin.password": "right-password",
    }
    with ExitStack() as stack:
        nodes = Nodes(context, stack, 3, settings | {"chronik.cluster.secret": "0123456789abcdef0123456789abcdef"})
        addresses = nodes.context.bootstrap.split(",")

        def run(password: str, address: str, *words: str) -> subprocess.CompletedProcess:
            command = [context.chronik, *words, "--bootstrap", address, "--sasl-username", "admin"]
            variables = os.environ | {"CHRONIK_SASL_PASSWORD": password, "CHRONIK_SASL_MECHANISM": "SCRAM-SHA-512"}
            return subprocess.run(command, env=variables, capture_output=True, text=True, timeout=60)

        def is_found() -> bool:
            listed = json.loads(run("right-password", addresses[0], "alerts", "list", "--json").stdout)
            return find(listed["findings"], "logins_failing", "User:admin") is not None

        for attempt in range(5):
            assert not is_found(), attempt
            assert run("wrong-password", addresses[attempt % 3], "topic", "list").returncode == 1
        assert is_found()


@test("on_call.alertmanager", RECORDS, ["prometheus-alertmanager"], seconds_max=120, long=True, **OWN_NODES)
def alertmanager(context: Context) -> None:
    with ExitStack() as stack:
        address = f"127.0.0.1:{stack.enter_context(reserve_port()).getsockname()[1]}"
        routes, web = Path(context.path("routes.yml")), Path(context.path("web.yml"))
        routes.write_text(json.dumps({"route": {"receiver": "nobody"}, "receivers": [{"name": "nobody"}]}))
        web.write_text(json.dumps({"basic_auth_users": {"chronik": PASSWORD_HASH}}))
        command = ["prometheus-alertmanager", f"--config.file={routes}", f"--web.config.file={web}"]
        command += [
            f"--web.listen-address={address}",
            "--cluster.listen-address=",
            f"--storage.path={context.path('am')}",
        ]
        login = {"Authorization": "Basic " + base64.b64encode(b"chronik:p@ss").decode()}

        def active() -> set[tuple[str, str]] | None:
            with suppress(OSError):
                request = urllib.request.Request(f"http://{address}/api/v2/alerts", headers=login)
                alerts = json.load(
                    urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request, timeout=5)
                )
                return {(alert["labels"]["alertname"], alert["labels"]["subject"]) for alert in alerts}
            return None

        def start() -> subprocess.Popen:
            program = Started(context, command).program
            stack.callback(program.kill)
            eventually("Alertmanager responds", lambda: active() is not None)
            return program

        first = start()
        url = f"http://chronik:p%40ss@{address}/api/v2/alerts"
        node = Nodes(context, stack, 1, {"chronik.alerts.url": url, "chronik.findings.interval.ms": 500})
        assert "delivered" in chronik(node.context, "alerts", "test")
        assert active() == {("test", "node 1")}
        chronik(node.context, "topic", "create", "photos", "--config", "max.message.bytes=100")
        produce = [context.chronik, "produce", "photos", "--bootstrap", node.context.bootstrap]
        assert subprocess.run(produce, input=bytes(500), capture_output=True, timeout=60).returncode == 1
        alert = ("records_too_large", "topic photos")
        eventually("the alert is active", lambda: alert in active())
        first.kill()
        first.wait()
        start()
        eventually("a restarted Alertmanager gets the alert again", lambda: active() == {alert})
        chronik(node.context, "topic", "delete", "photos", "--yes")
        eventually("the alert has ended", lambda: active() == set())
