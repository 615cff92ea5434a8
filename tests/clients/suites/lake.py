"""Nodes that write Iceberg tables, and the engines that read them."""

import fcntl
import hashlib
import json
import os
import re
import subprocess
import sys
from contextlib import ExitStack
from pathlib import Path

from harness import Context

from suites import confluent, stores
from suites.migration import WAIT_SECONDS, Nodes
from suites.registry import chronik

CLIENTS = Path(__file__).parents[1]
READER = str(CLIENTS / "table_reader.py")
GATE_ENGINES = ["duckdb", "pyiceberg"]
ENGINES = [*GATE_ENGINES, "clickhouse", "spark"]
ICEBERG_JARS = ["iceberg-spark-runtime-4.1_2.13", "iceberg-aws-bundle"]
ICEBERG_VERSION = "1.12.0"
APPEND = {"chronik.table": "append"}
# Five commits a second, and a second of history.
FAST = APPEND | {"chronik.table.interval.ms": "200", "chronik.table.history.ms": "1000"}
ENGINE_SECONDS = 200
Row = dict[str, object]


def reader_programs(is_long: bool) -> Path:
    """The `bin` folder of an environment with the engines."""
    pins = [CLIENTS / "table-readers.txt", *([CLIENTS / "table-readers-long.txt"] if is_long else [])]
    digest = hashlib.sha256(b"".join(path.read_bytes() for path in pins)).hexdigest()
    folder = stores.TOOLS / f"table-readers-{digest[:8]}"
    with pins[-1].open() as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not (folder / "complete").exists():
            subprocess.run([sys.executable, "-m", "venv", "--clear", folder], check=True)
            lists = [f"--requirement={path}" for path in pins]
            subprocess.run([folder / "bin/pip", "install", "-q", "--no-deps", *lists], check=True)
            (folder / "complete").touch()
    return folder / "bin"


def iceberg_jar(name: str) -> str:
    artifact = f"-Dartifact=org.apache.iceberg:{name}:{ICEBERG_VERSION}"
    fetch = ["mvn", "-q", "dependency:copy", artifact, f"-DoutputDirectory={stores.TOOLS}"]
    return stores.installed(stores.TOOLS / f"{name}-{ICEBERG_VERSION}.jar", fetch)


class Lake:
    """`kind` is "minio" or "directory". The nodes have the built-in registry."""

    def __init__(
        self,
        context: Context,
        cleanup: ExitStack,
        kind: str,
        count: int = 1,
        settings: dict[str, object] | None = None,
        engines: list[str] | None = None,
    ):
        self.programs = engines and reader_programs("spark" in engines)
        self.jars = ",".join(map(iceberg_jar, ICEBERG_JARS)) if "spark" in (engines or []) else ""
        if kind == "minio":
            self.store, (self.url, self.variables) = stores.far_store(context, cleanup, kind)
        else:
            self.store, (self.url, self.variables) = None, stores.directory(context, cleanup)
        settings = {"chronik.table.url": self.url} | (settings or {})
        registry = lambda *_: ["--set", f"chronik.registry.listener=127.0.0.1:{stores.free_port(cleanup)}"]  # noqa: E731
        self.nodes = Nodes(context, cleanup, count, settings, *self.env({}), flags=registry)
        self.context = self.nodes.context
        self.context.registry = self.listener("registry")

    def env(self, more: dict[str, str]) -> list[str]:
        return ["env", *(f"{name}={value}" for name, value in (self.variables | more).items())]

    def listener(self, name: str) -> str:
        return "http://" + re.search(rf'event="listening" {name}=(\S+)', self.nodes.running[1].complained())[1]

    def catalog(self) -> str:
        return f"{self.listener('http')}/iceberg"

    def create(self, about: str, partitions: int = 1, config: dict[str, str] = APPEND) -> str:
        return confluent.create_topic(self.context, about, partitions, config)

    def configure(self, topic: str, config: dict[str, object]) -> None:
        settings = (f"--config={name}={of}" for name, of in config.items())
        chronik(self.context, "topic", "alter", topic, "--yes", *settings)

    def report(self, *words: str, without: int | None = None) -> dict:
        """A command's JSON, whatever its exit code. It does not begin with the node `without`."""
        addresses = [address for id, address in enumerate(self.context.bootstrap.split(","), 1) if id != without]
        command = [self.context.chronik, *words, "--json", "--bootstrap", ",".join(addresses)]
        done = subprocess.run(command, capture_output=True, check=False)
        assert done.stdout, done
        return json.loads(done.stdout)

    def status(self, topic: str, without: int | None = None) -> dict:
        return self.report("table", "status", topic, without=without)["tables"][0]

    def catch_up(self, topic: str) -> dict:
        """The status once the table has all records."""
        report = self.report("table", "status", topic, "--wait", f"{WAIT_SECONDS}s")
        assert report["healthy"], report
        return report["tables"][0]

    def is_in_sync(self) -> bool:
        problems = [it["cause"] for it in self.report("cluster", "status")["findings"] if it["severity"] == "problem"]
        return all(problem.startswith("table ") for problem in problems)

    def run_engine(self, *command: str, stdin: str = "") -> str:
        """In a folder of its own, with static keys and no way to ask for others."""
        os.mkdir(folder := self.context.path("engine"))
        variables = {"AWS_REGION": "us-east-1", "AWS_EC2_METADATA_DISABLED": "true", "TABLE_BUCKET": stores.BUCKET}
        variables |= {"ICEBERG_JARS": self.jars, "SPARK_LOCAL_IP": "127.0.0.1", "TZ": "UTC"}
        variables |= {"PATH": f"{self.programs}:{os.environ['PATH']}"}
        env, *assignments = self.env(variables)
        return self.context.run([env, "-C", folder, *assignments, *command], stdin.encode(), ENGINE_SECONDS).decode()

    def rows(self, engine: str, topic: str, by_path: bool = False) -> list[Row]:
        lines = self.run_engine("python", READER, engine, f"{self.url if by_path else self.catalog()}/{topic}")
        rows = [row | {"kafka_error": row["kafka_error"] is not None} for row in map(json.loads, lines.splitlines())]
        return sorted(rows, key=lambda row: (row["kafka_partition"], row["kafka_offset"]))

    def run_script(self, engine: str, text: str) -> str:
        """Runs what a user would type for the engine."""
        if engine == "spark":
            local = f"--master 'local[1]' --conf spark.ui.enabled=false --jars {self.jars}"
            return self.run_engine("bash", "-c", re.sub(r"--packages \S+", local, text))
        if engine == "pyiceberg":
            s3 = {"ENDPOINT": self.store.url, "REGION": "us-east-1"}
            s3 |= {"ACCESS_KEY_ID": stores.ACCOUNT, "SECRET_ACCESS_KEY": stores.SECRET}
            settings = [f"PYICEBERG_CATALOG__CHRONIK__S3__{name}={value}" for name, value in s3.items()]
            return self.run_engine(*settings, "python", "-c", text)
        return self.run_engine("python", READER, engine, "-", stdin=text)
