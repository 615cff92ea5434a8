"""The compose files: nodes start with what `docker compose config` renders, and serve the host and each other."""

import json
import os
import shutil
import urllib.request
from functools import partial

from engine import Container, Engine
from support import ROOT, Case, run, until, version


class Compose(Case):
    def up(self, file: str) -> tuple[Engine, list[Container]]:
        compose = ["docker-compose"] if shutil.which("docker-compose") else ["docker", "compose"]
        self.needs(compose[0])
        env = os.environ | {"CHRONIK_CLUSTER_SECRET": "a secret of the test"}
        project = json.loads(run(*compose, "-f", ROOT / "deploy/compose" / file, "config", "--format", "json", env=env))
        engine, started = Engine(self), []
        for name, service in project["services"].items():
            self.assertEqual(service["image"], f"localhost/chronik:{version()}")
            mounts = {volume["target"]: engine.volume(volume["source"]) for volume in service["volumes"]}
            container = Container(service.get("hostname", "f3a91c"), service["command"], service["environment"], mounts)
            engine.attach(container, name)
            for port in service["ports"]:
                engine.publish(port["host_ip"], int(port["published"]), container, port["target"])
            engine.start(container)
            started.append((container, service["healthcheck"]["test"][1:]))
        for container, check in started:
            until(f"{container.hostname} is healthy", partial(engine.succeeds, container, check))
        return engine, [container for container, _ in started]

    def test_one_node_serves_the_host_and_other_services(self) -> None:
        engine, _ = self.up("one-node.yaml")
        self.round_trip(self.unpack_tarball() / "bin/chronik")
        # The console accepts a change through the published port.
        record = b'{"value": {"text": "hello"}}'
        urllib.request.urlopen("http://localhost:9080/api/v1/topics/greetings/records", record).close()
        client = Container("client")
        engine.attach(client)
        self.assertEqual(
            engine.chronik(client, "consume", "greetings", "--last", "1", "-b", "chronik:29092"), "hello\n"
        )
        (topic,) = json.loads(engine.chronik(client, "topic", "list", "--json", "-b", "chronik:29092"))
        self.assertEqual(topic["partitions"], 3)

    def test_three_nodes_form_a_cluster_that_the_host_can_use(self) -> None:
        engine, nodes = self.up("three-nodes.yaml")
        chronik = self.unpack_tarball() / "bin/chronik"
        run(chronik, "cluster", "status", "--wait-healthy", "1m", "--nodes", "3")
        run(chronik, "topic", "create", "orders", "-p", "3")
        for partition in "012":
            run(chronik, "produce", "orders", "-p", partition, input=f"{partition}\n")
        self.assertEqual(engine.chronik(nodes[0], "consume", "orders", "--last", "3"), "0\n1\n2\n")
        for port in [9080, 9081, 9082]:
            with urllib.request.urlopen(f"http://127.0.0.1:{port}/readyz") as response:
                self.assertEqual(response.status, 200)
