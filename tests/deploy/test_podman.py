"""The images on Podman: alone, in compose files, and under Testcontainers."""

import json
import urllib.request

import images
import podman
import ports
import tools
from podman import Compose
from support import ROOT, Case, needs, run, until, version

IMAGE = f"localhost/chronik:{version()}"
FILES = ROOT / "deploy/compose"
# A single combined node, as compose files for Kafka's image describe it.
KAFKA_VARIABLES = {
    "KAFKA_NODE_ID": "1",
    "KAFKA_PROCESS_ROLES": "broker,controller",
    "KAFKA_LISTENERS": "CONTROLLER://:29093,PLAINTEXT_HOST://:9092,PLAINTEXT://:19092",
    "KAFKA_ADVERTISED_LISTENERS": "PLAINTEXT_HOST://localhost:9092,PLAINTEXT://broker:19092",
    "KAFKA_LISTENER_SECURITY_PROTOCOL_MAP": "CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,PLAINTEXT_HOST:PLAINTEXT",
    "KAFKA_CONTROLLER_QUORUM_VOTERS": "1@broker:29093",
    "KAFKA_CONTROLLER_LISTENER_NAMES": "CONTROLLER",
    "KAFKA_INTER_BROKER_LISTENER_NAME": "PLAINTEXT",
    "KAFKA_OFFSETS_TOPIC_REPLICATION_FACTOR": "1",
    "CLUSTER_ID": "q1Sh-9_ISia_zwGINzRvyQ",
}


def setUpModule() -> None:
    needs("kcat")
    podman.start()


class Image(Case):
    def test_the_image_runs_without_root_and_takes_its_address_after_the_start(self) -> None:
        node = run("podman", "run", "--detach", "--read-only", "--cap-drop=ALL", "-p127.0.0.1::9092", IMAGE).strip()
        self.addCleanup(run, "podman", "rm", "--force", node)
        run("podman", "exec", node, "chronik", "health", "--wait", "1m")
        pid = run("podman", "inspect", "--format={{.State.Pid}}", node).strip()
        self.assertIn("Uid:\t65532", run("cat", f"/proc/{pid}/status"))
        address = run("podman", "port", node, "9092").strip()
        run("podman", "exec", node, "chronik", "config", "set", "--broker", "1", f"advertised.listeners={address}")
        run("kcat", "-P", "-b", address, "-t", "greetings", input="hello\n")
        self.assertEqual(run("kcat", "-C", "-e", "-b", address, "-t", "greetings"), "hello\n")
        run("podman", "stop", node)
        self.assertEqual(run("podman", "inspect", "--format={{.State.ExitCode}}", node), "0\n")

    def start_for_other_hosts(self, *flags: str, variables: tuple[str, ...] = ()) -> tuple[str, str]:
        """Returns a container that has a record, and its address."""
        options = [f"--env={variable}" for variable in variables]
        node = run("podman", "run", "--detach", *options, IMAGE, "start", *flags).strip()
        self.addCleanup(run, "podman", "rm", "--force", node)
        run("podman", "exec", node, "chronik", "health", "--wait", "1m")
        host = run("podman", "inspect", "--format={{.NetworkSettings.IPAddress}}", node).strip()
        run("podman", "exec", "--interactive", node, "chronik", "produce", ports.TOPIC, input=ports.RECORD)
        return node, host

    def exposing(self, node: str, host: str) -> set[int]:
        listening = ports.listening(run("podman", "inspect", "--format={{.State.Pid}}", node).strip())
        self.assertEqual(listening, {8081, 9080, 9092})
        return ports.exposing(host, listening)

    def test_only_the_kafka_port_serves_records_to_another_host_unless_it_is_a_development_node(self) -> None:
        for flags, expected in [([], {9092}), (["--dev"], {9080, 9092})]:
            node, host = self.start_for_other_hosts("--registry", *flags)
            run("podman", "exec", node, "chronik", "config", "set", "--broker=1", f"advertised.listeners={host}:9092")
            self.assertEqual(self.exposing(node, host), expected)
            for port, path in [(9080, "/metrics"), (9080, "/readyz"), (8081, "/subjects")]:
                self.assertEqual(ports.request(host, port, path)[0], 200, path)

    def test_with_logins_no_port_serves_records_and_http_takes_no_password_from_another_host(self) -> None:
        login = ("CHRONIK_ADMIN_PASSWORD=secret", "CHRONIK_SASL_USERNAME=admin", "CHRONIK_SASL_PASSWORD=secret")
        for variables, status in [(login, 403), ((*login, "CHRONIK_HTTP_ALLOW_PLAINTEXT_LOGINS=true"), 200)]:
            listener = "--listen=SASL_PLAINTEXT://:9092"
            node, host = self.start_for_other_hosts("--registry", listener, variables=variables)
            self.assertEqual(self.exposing(node, host), set())
            for port, path in [(9080, "/metrics"), (8081, "/subjects")]:
                self.assertEqual(ports.request(host, port, path, login="admin:secret")[0], status, path)
            _, records = ports.request(host, 9080, ports.SCAN, login="admin:secret")
            self.assertEqual(ports.RECORD in records, status == 200)

    def test_both_images_take_the_arguments_of_chronik(self) -> None:
        for image in [IMAGE, f"{IMAGE}-shell"]:
            self.assertIn(version(), run("podman", "run", "--rm", image, "--version"))

    def kafka_project(self, directory: str, **fields: object) -> Compose:
        broker = {
            "image": IMAGE,
            "hostname": "broker",
            "ports": ["9092:9092"],
            "environment": KAFKA_VARIABLES | {"KAFKA_LOG_DIRS": directory},
            "healthcheck": {"test": ["CMD", "chronik", "health"], "start_period": "1m"},
        }
        project = {"name": "kafka", "services": {"broker": broker | fields}, "volumes": {"data": {}}}
        (self.dir / "compose.yaml").write_text(json.dumps(project))
        return Compose(self, self.dir / "compose.yaml")

    def test_a_compose_file_for_kafka_runs_with_its_data_in_tmp_and_gets_a_warning(self) -> None:
        project = self.kafka_project("/tmp/kraft-combined-logs")
        run("kcat", "-P", "-b", "127.0.0.1:9092", "-X", "broker.address.family=v4", "-t", "a", input="hello\n")
        self.assertEqual(project.chronik("broker", "consume", "a", "--last", "1", "-b", "broker:19092"), "hello\n")
        self.assertIn("is in /tmp, which the system empties", project.run("logs"))

    def test_a_compose_file_for_kafka_keeps_its_data_in_its_volume(self) -> None:
        project = self.kafka_project("/var/lib/kafka/data", volumes=["data:/var/lib/kafka/data"])
        project.chronik("broker", "produce", "a", stdin="hello\n")
        project.run("down", "--timeout=10")
        project.up()
        self.assertEqual(project.chronik("broker", "consume", "a", "--last", "1"), "hello\n")
        self.assertNotIn("log.dirs", project.run("logs"))

    def test_a_volume_for_kafka_that_stays_empty_gets_a_warning(self) -> None:
        project = self.kafka_project("", volumes=["data:/var/lib/kafka/data"])
        self.assertIn("not on the volume at /var/lib/kafka/data", project.run("logs"))


class ComposeFiles(Case):
    def check_kcat(self, topic: str, expected: list[str]) -> None:
        """librdkafka tries the addresses of a host name in turn, and localhost is also ::1 here."""
        for _ in range(8):
            self.assertEqual(sorted(run("kcat", "-C", "-e", "-b", "127.0.0.1:9092", "-t", topic).split()), expected)
        brokers = json.loads(run("kcat", "-L", "-J", "-b", "127.0.0.1:9092"))["brokers"]
        self.assertEqual({broker["name"].partition(":")[0] for broker in brokers}, {"127.0.0.1"})

    def test_one_node_serves_the_host_and_other_services(self) -> None:
        Compose(self, FILES / "one-node.yaml")
        self.round_trip(self.unpack_tarball() / "bin/chronik")
        # The console accepts a change through the published port.
        record = b'{"value": {"text": "world"}}'
        urllib.request.urlopen("http://127.0.0.1:9080/api/v1/topics/greetings/records", record).close()
        self.check_kcat("greetings", ["hello", "world"])
        client = ["podman", "run", "--rm", "--network=chronik_default", IMAGE]
        (topic,) = json.loads(run(*client, "topic", "list", "--json", "-b", "chronik:29092"))
        self.assertEqual(topic["partitions"], 3)

    def test_three_nodes_form_a_cluster_that_outlasts_its_containers(self) -> None:
        project = Compose(self, FILES / "three-nodes.yaml", CHRONIK_CLUSTER_SECRET="a secret of the test")
        chronik = self.unpack_tarball() / "bin/chronik"
        run(chronik, "topic", "create", "orders", "-p", "3")
        for partition in "012":
            run("kcat", "-P", "-b", "127.0.0.1:9092", "-t", "orders", "-p", partition, input=f"{partition}\n")
        project.run("down", "--timeout=10")
        project.up()
        run(chronik, "cluster", "status", "--wait-healthy", "1m", "--nodes", "3")
        self.check_kcat("orders", ["0", "1", "2"])
        self.assertEqual(project.chronik("chronik-1", "consume", "orders", "--last", "3"), "0\n1\n2\n")
        for port in [9080, 9081, 9082]:
            urllib.request.urlopen(f"http://127.0.0.1:{port}/readyz").close()

    def test_a_deleted_topic_returns_from_minio(self) -> None:
        needs("minio", "busybox")
        archive = images.build("minio", {"minio": "minio", "sh": "busybox", "mkdir": "busybox"}, [])
        run("podman", "load", "--input", archive)
        project = Compose(self, FILES / "backup.yaml", MINIO_IMAGE="localhost/minio:1")
        project.chronik("chronik", "produce", "orders", stdin="hello\n")
        project.chronik("chronik", "remote", "status", "--wait", "1m")
        project.chronik("chronik", "topic", "delete", "orders")
        until("the deletion is stored", lambda: "deleted" in project.chronik("chronik", "remote", "list"))
        project.chronik("chronik", "remote", "restore", "orders")
        self.check_kcat("orders", ["hello"])


class Testcontainers(Case):
    def check(self, *command: object, cases: int) -> None:
        # Ryuk would have to be pulled. The engine is local, also if the tests run in a container.
        variables = ["TESTCONTAINERS_RYUK_DISABLED=true", "TESTCONTAINERS_CONNECTION_MODE=docker_host"]
        output = run("env", *variables, *command, f"{IMAGE}-shell", timeout=300)
        self.assertEqual(output.count("read back: hello"), cases, output)

    def test_the_kafka_module_for_python(self) -> None:
        self.check(tools.VENV / "bin/python", tools.HERE / "testcontainers/round_trip.py", cases=1)

    def test_the_kafka_modules_for_java(self) -> None:
        needs("java")
        self.check("java", "-cp", f"{tools.JARS}/*", tools.HERE / "testcontainers/RoundTrip.java", cases=3)
