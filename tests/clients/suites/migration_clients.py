"""Clients that resume after a move or a restore: with a stored leader epoch, in a share group, and Flink."""

from contextlib import ExitStack
from pathlib import Path

from confluent_kafka import Producer, TopicPartition
from harness import RECORDS, Context, Started, eventually, test

from suites import confluent, stores
from suites.migration import WAIT_SECONDS, Nodes, read
from suites.migration_sources import OWN_NODES, far_kafka, migrate
from suites.registry import chronik

JAVA = Path(__file__).parents[1] / "java"
# The versions of Flink, each with its connector's.
FLINKS = {"2.2": ("2.2.1", "5.0.0-2.2"), "1.20": ("1.20.5", "3.4.0-1.20")}


def write(context: Context, topic: str, numbers: range) -> None:
    producer = Producer({"bootstrap.servers": context.bootstrap, "enable.idempotence": True})
    for number in numbers:
        producer.produce(topic, b"%d" % number, partition=0)
    assert producer.flush(WAIT_SECONDS) == 0


def resumes_at(context: Context, offset: int, epoch: int) -> list[int]:
    """The first offset that librdkafka and Java read from a stored position."""
    consumer = confluent.consumer(context, **{"auto.offset.reset": "earliest"})
    consumer.assign([TopicPartition("orders", 0, offset, "", epoch)])
    first = consumer.poll(WAIT_SECONDS).offset()
    consumer.close()
    words = [str(JAVA / "Resume.java"), context.bootstrap, "orders", str(offset), str(epoch)]
    return [first, int(context.run([*context.java_machine(), *words]))]


@test("migration.stored_leader_epoch", RECORDS, ["java"], 300, ["move", "restore"], long=["restore"], **OWN_NODES)
def stored_leader_epoch(context: Context, way: str) -> None:
    with ExitStack() as cleanup:
        url = stores.directory(context, cleanup)[0]
        nodes, targets = Nodes(context, cleanup, 1, {"chronik.remote.url": url}), Nodes(context, cleanup, 1, {})
        source, target = nodes.context, targets.context
        chronik(source, "topic", "create", "orders", "--partitions", "1")
        for first in range(0, 90, 30):
            nodes.kill(1)
            nodes.start(1)
            write(source, "orders", range(first, first + 30))
        consumer = confluent.consumer(source)
        consumer.assign([TopicPartition("orders", 0, 69)])
        epoch = consumer.poll(WAIT_SECONDS).leader_epoch()
        consumer.close()
        assert epoch >= 2 and resumes_at(source, 70, epoch) == [70, 70]
        if way == "move":
            assert migrate(target, source.bootstrap, "promote --all --idle 0")[0] == 0
        else:
            chronik(source, "remote", "status", "--wait", "40s")
            chronik(target, "remote", "restore", "--all", "--from", url)
        assert resumes_at(target, 70, epoch) == [70, 70]
        targets.kill(1)
        targets.start(1)
        write(target, "orders", range(90, 120))
        assert resumes_at(target, 70, epoch) == [70, 70]
        # The source had taken more than the target has got, so these offsets have other records now.
        assert resumes_at(target, 100, epoch) == [90, 90]


@test("migration.share_group", RECORDS, ["java"], 300, long=True, **OWN_NODES)
def share_group(context: Context) -> None:
    settings: dict[str, object] = {f"share.coordinator.state.topic.{it}": 1 for it in ["replication.factor", "min.isr"]}
    with ExitStack() as cleanup:
        (source, far), target = far_kafka(context, cleanup, settings), Nodes(context, cleanup, 1, {}).context

        def work(broker: Context, count: int) -> list[bytes]:
            words = ["--bootstrap-server", broker.bootstrap, "--topic", "jobs", "--group", "workers"]
            return context.java("consumer.ConsoleShareConsumer", *words, "--max-messages", str(count)).split()

        chronik(source, "topic", "create", "jobs", "--partitions", "1")
        chronik(source, "config", "set", "--group", "workers", "share.auto.offset.reset=earliest")
        write(source, "jobs", range(300))
        assert len(work(source, 300)) == 300
        code, promoted, said = migrate(target, far, "promote --all")
        assert (code, promoted["groups"]) == (0, ["workers"]), said
        write(target, "jobs", range(300, 301))
        assert work(target, 1) == [b"300"]


def flink_libs(version: str) -> str:
    (flink, connector), folder = FLINKS[version], stores.TOOLS / f"flink-{version}"
    artifacts = {f"flink-{it}": flink for it in ["clients", "connector-base", "streaming-java"]}
    dependencies = "".join(
        f"<dependency><groupId>org.apache.flink</groupId><artifactId>{name}</artifactId>"
        f"<version>{it}</version></dependency>"
        for name, it in (artifacts | {"flink-connector-kafka": connector}).items()
    )
    names = "<modelVersion>4.0.0</modelVersion><groupId>a</groupId><artifactId>a</artifactId><version>1</version>"
    folder.mkdir(parents=True, exist_ok=True)
    (folder / "pom.xml").write_text(f"<project>{names}<dependencies>{dependencies}</dependencies></project>")
    goal = "org.apache.maven.plugins:maven-dependency-plugin:3.8.1:copy-dependencies"
    fetch = ["mvn", "-q", "-f", str(folder / "pom.xml"), goal, f"-DoutputDirectory={folder}/libs"]
    return stores.installed(folder / "libs", fetch)


@test("migration.flink", RECORDS, ["java"], 900, list(FLINKS), long=True, **OWN_NODES)
def flink(context: Context, version: str) -> None:
    """An exactly-once job is stopped with a savepoint while its input arrives, and resumes at the target."""
    libs, savepoints = flink_libs(version), Path(context.path("savepoints"))
    opens = [f"--add-opens=java.base/java.{it}=ALL-UNNAMED" for it in ["lang", "util"]]

    def start_job(broker: Context, *savepoint: str) -> tuple[Started, Path]:
        stop = Path(context.path("stop"))
        words = [str(JAVA / "FlinkCopy.java"), broker.bootstrap, str(stop), str(savepoints), *savepoint]
        return Started(context, [*context.java_machine("-Xmx768m", *opens, libs=libs), *words]), stop

    def until_output(broker: Context, job: Started, count: int) -> None:
        def has_count() -> bool:
            assert job.program.poll() is None, job.complained()[-6000:]
            return len(read(broker, "output", 0)) >= count

        eventually(f"the job has committed {count} records", has_count, 3 * WAIT_SECONDS)

    def stop_job(job: Started, stop: Path) -> str:
        stop.touch()
        assert job.program.wait(2 * WAIT_SECONDS) == 0, job.complained()[-6000:]
        return job.said().strip()

    with ExitStack() as cleanup:
        (source, far), target = far_kafka(context, cleanup, {}), Nodes(context, cleanup, 1, {}).context
        for topic in ["input", "output"]:
            chronik(source, "topic", "create", topic, "--partitions", "1")
        words = ["migrate", "copy", "--all", "--from", far, "-b", target.bootstrap]
        copy, (job, stop), written = Started(context, [context.chronik, *words]), start_job(source), 1_000
        write(source, "input", range(written))
        until_output(source, job, written)
        # The job takes a few seconds for its savepoint, so that has a transaction with records.
        stop.touch()
        while job.program.poll() is None:
            write(source, "input", range(written, written + 100))
            written += 100
        savepoint = stop_job(job, stop)
        write(source, "input", range(written, written + 500))
        code, promoted, said = migrate(target, far, "promote --all")
        assert code == 0 and promoted["transactional_ids"] > 0, said
        assert copy.program.wait(WAIT_SECONDS) == 0, copy.complained()

        job, stop = start_job(target, savepoint)
        write(target, "input", range(written + 500, written + 1_000))
        until_output(target, job, written + 1_000)
        stop_job(job, stop)
        expected = [b"%d" % number for number in range(written + 1_000)]
        assert [record.value for _, record in read(target, "output", 0)] == expected
        words = ["--bootstrap-server", target.bootstrap, "--topic", "output", "--from-beginning"]
        words += ["--isolation-level", "read_committed", "--timeout-ms", "15000"]
        assert context.java("consumer.ConsoleConsumer", *words).split() == expected
