"""docs/production.md as written, on four hosts. Only the webhook's URL is replaced.

It needs the clients of `cargo xtask setup`, and the console's test tools of `cargo xtask console check`.
"""

import http.server
import os
import re
import shutil
import subprocess
import threading
from pathlib import Path

import hosts
import ports
import sandbox
import tools
from support import ROOT, TIMEOUT, needs, run, succeeds, until

PAGE = (ROOT / "docs/production.md").read_text()
PROGRAMS = ROOT / "tests/deploy/production"
CLIENTS = ROOT / "target/clients"
BUCKET = f"""AWS_ACCESS_KEY_ID=chronik
AWS_SECRET_ACCESS_KEY=secret-of-the-test
AWS_REGION=eu-central-1
AWS_ENDPOINT_URL=http://{hosts.ADMIN_ADDRESS}:9000
"""
GO_MAIN = """package main

import (
	"context"

	"github.com/twmb/franz-go/pkg/kgo"
)

func main() {
	client, _ := kgo.NewClient(clusterOptions()...)
	record := &kgo.Record{Topic: "orders", Value: []byte("go 0")}
	if err := client.ProduceSync(context.Background(), record).FirstErr(); err != nil {
		panic(err)
	}
}
"""
JAVASCRIPT_MAIN = """const producer = new (require("kafkajs").Kafka)(require("./cluster.js")).producer();
producer.connect()
  .then(() => producer.send({ topic: "orders", messages: [{ value: "javascript 0" }] }))
  .then(() => producer.disconnect());
"""


def setUpModule() -> None:
    needs("systemd-nspawn", "nsenter", "minio", "chromium", "certutil", "faketime", "java", "node", "go", "kcat")
    assert tools.DEBIAN.exists(), "there is no Debian to boot; run this with --install-tools"
    run("umount", "--recursive", sandbox.CGROUPS)
    run("mount", "-t", "cgroup2", "none", sandbox.CGROUPS)


def blocks(heading: str) -> list[str]:
    section = PAGE.split(f"\n## {heading}\n")[1].split("\n## ")[0]
    return re.findall(r"^```sh\n(.*?)^```", section, re.DOTALL | re.MULTILINE)


class Administrator(hosts.Hosts):
    """The administrator's machine, with a bucket and a receiver of alerts."""

    def setUp(self) -> None:
        super().setUp()
        self.home = self.dir / "home"
        (self.dir / "store/backups").mkdir(parents=True)
        self.home.mkdir()
        (self.home / "bucket.env").write_text(BUCKET)
        login = ["MINIO_ROOT_USER=chronik", "MINIO_ROOT_PASSWORD=secret-of-the-test", "MINIO_UPDATE=off"]
        self.start("minio", "env", *login, "minio", "server", "--quiet", self.dir / "store")
        self.alerts: list[str] = []
        received = self.alerts

        class Receiver(http.server.BaseHTTPRequestHandler):
            def do_POST(self) -> None:
                received.append(self.rfile.read(int(self.headers["Content-Length"])).decode())
                self.send_response(204)
                self.end_headers()

            def log_message(self, *_: object) -> None:
                pass

        server = http.server.ThreadingHTTPServer((hosts.ADMIN_ADDRESS, 0), Receiver)
        threading.Thread(target=server.serve_forever, daemon=True).start()
        self.addCleanup(server.server_close)
        self.addCleanup(server.shutdown)
        self.webhook = f"http://{hosts.ADMIN_ADDRESS}:{server.server_port}/hook"
        go = {name: run("go", "env", name).strip() for name in ["GOMODCACHE", "GOCACHE"]}
        modules = f"{CLIENTS}/kafkajs/node_modules:{ROOT}/target/console/node_modules"
        path = f"{self.bin}:{os.environ['PATH']}"
        self.variables = {"PATH": path, "HOME": str(self.home), "NODE_PATH": modules, "GOPROXY": "off", **go}

    def sh(self, commands: str) -> str:
        commands = commands.replace("https://hooks.slack.com/services/YOUR/WEBHOOK", self.webhook)
        printed = run("bash", "-ec", f"exec 2>&1\n{commands}", cwd=self.home, env=self.variables, timeout=3 * TIMEOUT)
        print(f"$ {commands.strip()}\n{printed}", flush=True)
        return printed

    def follow(self, heading: str) -> str:
        return self.sh("".join(blocks(heading)))

    def refusal(self, commands: str) -> str:
        return self.sh(f"if {commands}; then exit 1; fi")

    def begin_load(self, *words: object) -> "subprocess.Popen[str]":
        """Starts a producer whose records begin with the last word, and waits for its first record."""
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "stderr": subprocess.DEVNULL}
        load = self.spawn(*words, cwd=self.home, env=self.variables, **pipes)
        search = f"chronik consume orders --from-beginning --count 1 --search '{words[-1]} ' --timeout 1m"
        self.sh(search)
        return load

    def end_load(self, load: "subprocess.Popen[str]") -> int:
        count, _ = load.communicate("stop\n", timeout=TIMEOUT)
        self.assertEqual(load.returncode, 0, "a write has failed")
        return int(count)

    def connect_other_clients(self) -> None:
        for client, file in [("java", "java.properties"), ("go", "cluster.go"), ("javascript", "cluster.js")]:
            self.sh(f"chronik user create {client} --producer --topic orders --print {client} >{file}")
        (self.home / "main.go").write_text(GO_MAIN)
        (self.home / "main.js").write_text(JAVASCRIPT_MAIN)
        for name in ["go.mod", "go.sum"]:
            shutil.copy(ROOT / "tests/clients/go" / name, self.home)
        self.sh('test -z "$(gofmt -l cluster.go)"; go run main.go cluster.go; node main.js')

    def run_page(self) -> None:
        self.follow("1. Generate the cluster")
        self.assertNotIn("warning", self.follow("2. Install the nodes"))
        checked = self.follow("3. Check it")
        self.assertIn(": healthy\n", checked)
        self.assertIn("\nno findings\n", checked)
        self.assertEqual(len(self.alerts), 3)
        self.assertEqual(self.on("kafka-1", "ps -o user= -C chronik").split(), ["chronik"])
        modes = self.on("kafka-1", "cd /etc/chronik; stat -c '%a %U:%G' node.pem environment ca.pem /var/lib/chronik")
        self.assertEqual(modes, "640 root:chronik\n640 root:chronik\n644 root:chronik\n750 chronik:chronik\n")
        self.assertRegex(self.on("kafka-1", "chronik health"), "^ready")
        self.follow("4. Connect an application")
        self.connect_other_clients()
        browse = f"PASSWORD=$(cat prod/admin.password) node {PROGRAMS}/browser.js"
        self.assertIn("ERR_CERT_AUTHORITY_INVALID", self.refusal(browse))
        colleague = self.follow("5. Open the console").partition("CHRONIK_SASL_PASSWORD")
        self.assertEqual(self.sh(browse), "orders\n")
        self.assertIn("orders", self.sh(f"export XDG_CONFIG_HOME=ada\n{''.join(colleague[1:])}chronik topic list"))

        python = [CLIENTS / "venv/bin/python", PROGRAMS / "load.py"]
        loads = {
            "java": self.begin_load("java", "-cp", CLIENTS / "java-4.4/libs/*", PROGRAMS / "Load.java", "java"),
            "shop": self.begin_load(*python, "shop"),
        }
        self.assertNotIn("warning", self.follow("Add a host"))
        self.assertEqual(self.follow("Renew the certificates").count("(node.pem)"), 4)
        self.assertEqual(self.follow("Restart or upgrade").count("restarted 4 nodes"), 2)
        new_user, delete_old_user, new_admin_password = blocks("Change a password without an outage")
        self.sh(new_user)
        loads["shop-2"] = self.begin_load(*python, "shop-2")
        counts = {"go": 1, "javascript": 1, "shop": self.end_load(loads.pop("shop"))}
        self.sh(delete_old_user)
        self.sh(new_admin_password)
        self.assertTrue(self.follow("Restore a deleted topic").endswith("a record\n"))
        counts |= {name: self.end_load(load) for name, load in loads.items()}

        self.sh("chronik user create kcat --consumer --topic orders --group kcat --print librdkafka >kcat.conf")
        self.sh("kcat -F kcat.conf -C -t orders -e -q >records")
        written = [f"{name} {number}" for name, count in counts.items() for number in range(count)]
        self.assertEqual(sorted((self.home / "records").read_text().splitlines()), sorted(written))
        self.assertIn("\nno findings\n", self.sh("chronik cluster status; chronik security check"))
        self.assertEqual(self.alerts[3:], [])
        print(f"records written without a failure: {counts}")

    def install_folder(self, folder: str, host: str, flags: str = "") -> str:
        name = Path(folder).name
        return f"ssh {host} rm -rf {name}; scp -r {folder} {host}:; ssh {host} sudo chronik node install {name} {flags}"


class WithoutSystemd(Administrator, hosts.PlainHosts):
    def test_the_page_works_as_written(self) -> None:
        self.run_page()


class WithSystemd(Administrator, hosts.SystemdHosts):
    def test_no_port_of_the_debian_package_serves_records_to_another_host(self) -> None:
        def check(name: str, expected: set[int]) -> None:
            listening = ports.listening(run("ip", "netns", "pids", name).split()[0])
            self.assertEqual(listening, expected)
            self.assertEqual(ports.exposing(hosts.address(name), listening), set())

        self.on("kafka-1", f"systemctl enable --now chronik; echo {ports.RECORD} | chronik produce {ports.TOPIC}")
        check("kafka-1", {9080, 9092})
        self.sh("chronik cluster init --dir prod kafka-2\n" + self.install_folder("prod/kafka-2", "kafka-2"))
        self.sh(f"chronik topic create {ports.TOPIC}; echo {ports.RECORD} | chronik produce {ports.TOPIC}")
        check("kafka-2", {8081, 9080, 9092, 9192})

    def test_the_page_works_as_written(self) -> None:
        self.run_page()

    def test_a_cluster_with_expired_certificates_returns_after_their_renewal(self) -> None:
        self.sh(f"faketime '-900 days' chronik cluster init --dir prod {' '.join(map(hosts.address, hosts.NAMES[:3]))}")
        install = "\n".join(self.install_folder(f"prod/{hosts.address(name)}", name) for name in hosts.NAMES[:3])
        self.assertIn("expired", self.sh(install))
        self.refusal("chronik cluster status")
        self.sh(f"chronik tls renew --dir prod\n{install}")
        status = ["env", f"HOME={self.home}", self.bin / "chronik", "cluster", "status", "--nodes=3"]
        until("the cluster is healthy", lambda: succeeds(*status))
        self.assertIn("\nno findings\n", self.sh("chronik security check"))

    def test_an_installation_keeps_data_edits_and_the_files_of_other_clusters(self) -> None:
        self.sh("chronik cluster init --dir prod kafka-1; chronik cluster init --dir other kafka-1 kafka-2")
        self.on("kafka-2", "systemctl start chronik; echo kept | chronik produce greetings")
        self.assertIn("has the data of node 1", self.refusal(self.install_folder("other/kafka-2", "kafka-2")))
        self.assertIn("may belong to another cluster", self.refusal(self.install_folder("prod/kafka-1", "kafka-2")))
        self.assertEqual(self.on("kafka-2", "systemctl restart chronik; chronik consume greetings --last 1"), "kept\n")
        self.assertIn("belongs on no node", self.refusal(self.install_folder("prod", "kafka-1")))

        install = self.install_folder("prod/kafka-1", "kafka-1")
        self.assertIn("the node is ready", self.sh(f"{install} --data-dir /srv/kafka"))
        self.assertIn("files of another cluster", self.refusal(self.install_folder("other/kafka-1", "kafka-1")))
        self.assertIn("would start empty", self.refusal(f"{install} --data-dir /srv/other"))
        self.sh("cp prod/kafka-1/node.pem .; echo damaged >prod/kafka-1/node.pem")
        self.assertIn("nothing was installed", self.refusal(install))
        self.on("kafka-1", "echo 'num.partitions = 3' >>/etc/chronik/chronik.toml")
        self.assertIn("Kept, because", self.sh(f"cp node.pem prod/kafka-1; chronik tls renew --dir prod; {install}"))
        self.sh("echo 'num.partitions = 4' >>prod/kafka-1/chronik.toml")
        self.assertIn("was written on this host", self.refusal(install))

        restart = "chronik cluster rolling-restart {} -- ssh {{host}} sudo systemctl restart chronik"
        self.assertIn("--allow-outage", self.refusal(restart.format("")))
        self.assertIn("partitions 3", self.sh(restart.format("--allow-outage") + "; chronik topic create orders"))
        self.on("kafka-1", "chmod 600 /etc/chronik/node.pem")
        check = self.refusal("ssh kafka-1 chronik config check /etc/chronik/chronik.toml")
        self.assertIn("the service's user chronik cannot read /etc/chronik/node.pem", check)
        self.on("kafka-1", check.split("`")[1])

        self.sh("chronik cluster add-host --dir prod kafka-3\n" + self.install_folder("prod/kafka-3", "kafka-3"))
        self.sh("chronik cluster status --wait-healthy 1m --nodes 2")

        # A host that is configured by hand, with a name that it resolves to 127.0.1.1.
        by_name = """sed -i '/internal.advertised/d; s/":9192"/"kafka-4:9192"/' prod/kafka-4/chronik.toml"""
        self.sh(f"chronik cluster add-host --dir prod kafka-4; {by_name}")
        self.sh(self.install_folder("prod/kafka-4", "kafka-4") + "; chronik cluster status --wait-healthy 1m --nodes 3")
