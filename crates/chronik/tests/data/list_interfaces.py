"""Prints the stored list of a release: list_interfaces.py CHRONIK SOURCE >interfaces-COMMIT.txt

CHRONIK is the release's binary and SOURCE a checkout of its commit. Run it with the Python of target/clients/venv.
tests/e2e/interfaces.rs prepares its nodes as this script does, and runs the rows of each section in order.
"""

import contextlib
import json
import os
import re
import socket
import string
import struct
import subprocess
import sys
import tempfile
import time
import urllib.request
from collections.abc import Iterator
from pathlib import Path

from confluent_kafka import Producer

CHRONIK, SOURCE = Path(sys.argv[1]).resolve(), Path(sys.argv[2]).resolve()
CODE = "".join(map(Path.read_text, SOURCE.glob("crates/*/src/**/*.rs")))
# The help does not show them.
ALIASES = sorted(
    {f"-{short}" if short else f"--{long}" for long, short in re.findall(r"alias\((?:\"([\w-]+)\"|'(\w)')", CODE)}
)

OPEN = """topic list
topic describe t
consume t --from-beginning --count 1
topic create u --partitions 2
topic alter u --partitions 3
topic trim u --before -1d --dry-run
topic delete u --force
group list
group describe g
group describe g --events
group reset-offsets g --topic t --to earliest
group reset-offsets h --topic t --to earliest --execute
group delete h
txn list
txn describe x
txn find-hanging --all
txn abort x --yes
cluster status
cluster add-voter 1
cluster undrain 1
cluster maintenance 1 off
cluster rebalance --dry-run
cluster reassign t --partition 0 --replicas 1 --dry-run
cluster moves
cluster can-restart 1
cluster upgrade
cluster elect-leaders
config describe --topic t
config set --topic t max.message.bytes=1000000
config unset --topic t max.message.bytes
config reference
health
tls init
profile set p --bootstrap 127.0.0.1:9092
profile list
profile use p
profile delete p
bench mixed --records 100 --warmup 0s --partitions 1
bench txn --records 100 --warmup 0s --partitions 1
verify --duration 1s --partitions 1 --groups 1 --consumers 1
topic salvage t --dry-run
client list
cluster events
alerts mute group_stopped --for 1h
alerts list
alerts unmute group_stopped""".splitlines()
STOPPED = """log check data
log dump data/t-0/00000000000000000000.log
config check empty
config import empty
log salvage data""".splitlines()
SECURED = """user create alice --password-file password
user set-password alice --password-file password
user list
user token create --hmac-file hmac
user token list
acl add --principal User:alice --producer --topic t
acl list
acl check --principal User:alice --operation write --topic t
acl remove --principal User:alice
quota set --user admin request_percentage=1000
quota set --user alice producer_byte_rate=1MB
quota list
quota delete --user alice
user delete alice
security check
acl check --principal User:alice --member-of staff --operation write --topic t
diff -f cluster.yaml
apply -f cluster.yaml""".splitlines()
WITH_REGISTRY = """schema list
schema list t-value
schema get t-value
schema check t-value new.avsc
schema register t-value new.avsc
schema diff t-value
schema compatibility t-value --set FULL
schema mode
consume t --from-beginning --decode
schema register u-value new.avsc
schema delete u-value --yes
group list
group describe s
config describe --group s
group reset-offsets s --topic t --to earliest --execute
group delete-offsets s --topic t
bench share --records 100 --warmup 0s --partitions 1
verify --duration 1s --partitions 1 --groups 1 --consumers 1 --group-protocol consumer --share-groups 1""".splitlines()
# `$NAME` stands for the value of that variable.
WITH_BACKUP = """remote check --url $STORE
remote status --wait 30s
topic describe t
remote list --from $STORE
remote verify --from $STORE
remote restore t --as u --dry-run
remote restore t --as u
migrate plan t --from $CHRONIK_BOOTSTRAP -b $TARGET
migrate copy t --once --from $CHRONIK_BOOTSTRAP -b $TARGET
migrate status t --from $CHRONIK_BOOTSTRAP -b $TARGET
migrate verify t --from $CHRONIK_BOOTSTRAP -b $TARGET
migrate promote t --idle 0s --from $CHRONIK_BOOTSTRAP -b $TARGET
migrate back t --idle 0s --from $CHRONIK_BOOTSTRAP -b $TARGET""".splitlines()
REGISTRY_ROUTES = """/ /subjects /subjects/t-value/versions /subjects/t-value/versions/1
/subjects/t-value/versions/1/schema /subjects/t-value/versions/1/referencedby /schemas /schemas/types /schemas/ids/1
/schemas/ids/1/schema /schemas/ids/1/subjects /schemas/ids/1/versions /config /mode /contexts /v1/metadata/id
/v1/metadata/version""".split()
SCHEMA_PAGES = "/api/v1/subjects /api/v1/subject?name=t-value /api/v1/group?name=s".split()
ROUTES = """/livez /readyz /caught-up /caught-up/1 /metrics /groups /groups/g / /api/v1/session /api/v1/cluster
/api/v1/traffic /api/v1/topics /api/v1/topics/t /api/v1/topics/t/configs /api/v1/groups /api/v1/group?name=g
/api/v1/replicas /api/v1/transactions /api/v1/denials /api/v1/users /api/v1/quotas /api/v1/rights
/api/v1/clients /api/v1/client-metrics""".split()
SECURITY = [
    "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "chronik.admin.password.file=password",
    "chronik.http.metrics.open=true",
    "delegation.token.secret.key=the-key-of-the-tokens",
]
# For settings whose default cannot be written down, in the order in which they are tried.
VALUES = ["", "1", "127.0.0.1:9192", "1@127.0.0.1:9192", "a-value-of-16-bytes"]


def run(line: str, check: bool = True, stdin: str = "", **variables: str) -> subprocess.CompletedProcess:
    done = subprocess.run(
        [CHRONIK, *line.split()], input=stdin, capture_output=True, text=True, env=os.environ | variables
    )
    assert not check or done.returncode == 0, f"{line}: {done.stderr}"
    return done


def section(name: str, about: str, rows: dict) -> None:
    print(f"\n[{name}] # {about}")
    for key, words in rows.items():
        print(" ".join([f"{key}:", *words]).rstrip())


def is_unknown(path: str, flag: str) -> bool:
    return "unexpected argument" in run(f"{path} {flag} --help", check=False).stderr


def commands(path: str = "") -> dict:
    text = run(f"{path} --help").stdout
    listed = re.findall(r"(?m)^ {2,6}(?:(-\w), )?(--[\w-]+)", text)
    words = [flag for pair in listed for flag in pair if flag]
    # A command whose argument may begin with a hyphen accepts any flag.
    if is_unknown(path, "--no-such-flag"):
        words += [alias for alias in ALIASES if alias not in words and not is_unknown(path, alias)]
    rows = {f"chronik {path}".strip(): words + re.findall(r"\[env:\s+(\w+)", text)}
    # The top level has its commands in groups, and an alias beside its command.
    below = re.search(r"(?ms)^Commands:\n(.*?)\n\n" if path else r"(?ms)^Usage:(.*?)^Options:", text)
    names = ", ".join(re.findall(r"(?m)^  (\w[\w-]*(?:, [\w-]+)*)(?:  |$)", below[1] if below else ""))
    assert names or path, "the help lists no commands"
    for name in filter(None, names.split(", ")):
        if name != "help":
            rows |= commands(f"{path} {name}".strip())
    return rows


def settings() -> dict:
    def is_valid(name: str, variable: str, value: str) -> bool:
        Path("one.toml").write_text(f"{json.dumps(name)} = {json.dumps(value)}\n")
        results = [run("config check one.toml", False), run("config check empty", False, **{variable: value})]
        return " " not in value and all((done.returncode, done.stderr) == (0, "") for done in results)

    rows = {}
    for block in re.split(r"\n(?=\S)", run("config reference").stdout):
        name, fields = block.split()[0], dict(re.findall(r"(?m)^  (\w+): +(.*)", block))
        default = fields.get("default", "none")
        values = [*VALUES, default] if default == "none" else [default, *VALUES]
        value = next(value for value in values if is_valid(name, fields["variable"], value))
        rows[name] = [fields["variable"], value]
    return rows


def keys(value: object, prefix: str = "") -> set[str]:
    """The paths of all keys; an array adds nothing to a path."""
    if isinstance(value, list):
        return {path for item in value for path in keys(item, prefix)}
    if isinstance(value, dict):
        return {path for key, item in value.items() for path in [prefix + key, *keys(item, f"{prefix}{key}.")]}
    return set()


def outputs(lines: list[str], variables: dict) -> dict:
    rows = {}
    for line in lines:
        done = run(f"{string.Template(line).substitute(variables)} --json", check=False, **variables)
        assert done.stdout, f"{line}: {done.stderr}"
        rows[f"{line} --json"] = sorted(keys([json.loads(text) for text in done.stdout.splitlines()]))
    return rows


def get(url: str) -> str:
    with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(url) as response:
        return response.read().decode()


def routes(url: str, paths: list[str]) -> dict:
    pages = {path: get(url + path) for path in paths}
    return {path: sorted(keys(json.loads(text))) if text[:1] in "[{" else [] for path, text in pages.items()}


def metrics(http: str) -> dict:
    rows = {}
    for name, labels in re.findall(r"(?m)^(\w+)(\{.*\})? ", get(f"{http}/metrics")):
        rows.setdefault(name, sorted(re.findall(r'(\w+)="', labels)))
    return dict(sorted(rows.items()))


def apis(address: str) -> dict:
    host, port = address.split(":")
    with socket.create_connection((host, int(port))) as connection:
        connection.sendall(struct.pack(">ihhih", 10, 18, 0, 1, -1))
        stream = connection.makefile("rb")
        count = struct.unpack(">iihi", stream.read(14))[3]
        return {key: [str(low), str(high)] for key, low, high in struct.iter_unpack(">hhh", stream.read(6 * count))}


@contextlib.contextmanager
def node(data: str, protocol: str, given: list[str]) -> Iterator[list[str]]:
    """Yields the addresses of the Kafka listener, the HTTP listener and, if it is on, the schema registry."""
    words = [CHRONIK, "start", "--data-dir", data, "--listen", f"{protocol}://127.0.0.1:0", "--http", "127.0.0.1:0"]
    secrets = [setting.partition("=")[2] for setting in given if setting.startswith("delegation.token.secret.key=")]
    words[:0] = ["env", *(f"CHRONIK_DELEGATION_TOKEN_SECRET_KEY={secret}" for secret in secrets)]
    words += [word for setting in given if "secret" not in setting for word in ["--set", setting]]
    with subprocess.Popen(words, stderr=subprocess.PIPE, text=True) as process:
        try:
            log = ""
            while 'event="ready"' not in log:
                line = process.stderr.readline()
                assert line, log
                log += line
            found = [re.search(rf"{name}=([\d.:]+)", log) for name in ["kafka", "http", "registry"]]
            yield [address[1] for address in found if address]
        finally:
            process.terminate()
            process.communicate()


def open_node() -> set[str]:
    with node("data", "PLAINTEXT", ["group.initial.rebalance.delay.ms=0"]) as (kafka, http):
        variables, url = {"CHRONIK_BOOTSTRAP": kafka, "CHRONIK_HTTP_LISTENER": http}, f"http://{http}"
        for is_first in [True, False]:
            run("topic create t --config retention.ms=86400000", is_first, **variables)
        run("produce t", stdin="a\n", **variables)
        run("group reset-offsets g --topic t --to earliest --execute", **variables)
        producer = Producer({"bootstrap.servers": kafka, "transactional.id": "x", "log_level": 0})
        producer.init_transactions()
        producer.begin_transaction()
        producer.produce("t", b"b")
        producer.flush()
        section("routes", "path: JSON keys", routes(url, ROUTES))
        paths = json.loads(get(f"{url}/api/v1/openapi.json"))["paths"]
        section("console", "path in /api/v1/openapi.json: methods", {path: list(it) for path, it in paths.items()})
        section("json", "command, with topic t, group g and the open transaction x: keys", outputs(OPEN, variables))
        served = metrics(url)
        section("metrics", "series: labels", served)
        section("apis", "key: lowest and highest version", apis(kafka))
    section("stopped json", "command, after the node has stopped: keys", outputs(STOPPED, {}))
    return set(served)


def secured_node(known: set[str]) -> set[str]:
    with node("secured", "SASL_PLAINTEXT", SECURITY) as (kafka, http):
        login = {"CHRONIK_SASL_USERNAME": "admin", "CHRONIK_SASL_PASSWORD_FILE": "password"}
        rows = outputs(SECURED, {"CHRONIK_BOOTSTRAP": kafka, **login})
        section("secured json", "command, as the admin of a node with SASL and ACLs: keys", rows)
        served = metrics(f"http://{http}")
        section("secured metrics", "series: labels", {name: it for name, it in served.items() if name not in known})
    return set(served)


def registry_node() -> None:
    given = ["chronik.registry.listener=127.0.0.1:0", "group.initial.rebalance.delay.ms=0"]
    with node("registry", "PLAINTEXT", given) as (kafka, http, registry):
        variables = {"CHRONIK_BOOTSTRAP": kafka, "CHRONIK_REGISTRY_URL": f"http://{registry}"}
        Path("new.avsc").write_text('{"type": "record", "name": "A", "fields": []}')
        run("schema register t-value -", stdin='{"type": "record", "name": "A", "doc": "a", "fields": []}', **variables)
        run("produce t --encode", stdin="{}\n", **variables)
        run("config set --group s share.auto.offset.reset=earliest", **variables)
        run("consume t --share-group s --count 1", **variables)
        section("registry routes", "path: JSON keys", routes(f"http://{registry}", REGISTRY_ROUTES))
        section("registry console", "path: JSON keys", routes(f"http://{http}", SCHEMA_PAGES))
        about = "command, with a schema of topic t and the share group s: keys"
        section("registry json", about, outputs(WITH_REGISTRY, variables))


def backup_node(known: set[str]) -> set[str]:
    store = f"file://{Path('store').resolve()}"
    given = [f"chronik.remote.url={store}", "chronik.remote.upload.interval.ms=200"]
    with node("backup", "PLAINTEXT", given) as (kafka, http), node("target", "PLAINTEXT", []) as (target, _):
        variables = {"CHRONIK_BOOTSTRAP": kafka, "STORE": store, "TARGET": target}
        run("topic create t --partitions 1 -c remote.storage.enable=true -c local.retention.ms=1", **variables)
        run("produce t", stdin="a\n", **variables)
        run("group reset-offsets g --topic t --to earliest --execute", **variables)
        while '"local_start_offset":1' not in run("topic describe t --json", **variables).stdout:
            time.sleep(0.1)
        about = "command, with the evicted topic t, the group g and an empty target: keys"
        section("backup json", about, outputs(WITH_BACKUP, variables))
        served = metrics(f"http://{http}")
        rows = {name: labels for name, labels in served.items() if name not in known and "remote" in name}
        section("backup metrics", "series: labels", rows)
    return set(rows)


def table_node(known: set[str]) -> set[str]:
    with node("tables", "PLAINTEXT", [f"chronik.table.url=file://{Path('lake').resolve()}"]) as (kafka, http):
        variables = {"CHRONIK_BOOTSTRAP": kafka}
        run("topic create t --partitions 1 -c chronik.table=append -c chronik.table.interval.ms=1000", **variables)
        run("produce t", stdin="a\n", **variables)
        lines = ["table status --wait 60s", "table erase t --key k --yes"]
        section("table json", "command, with the table t: keys", outputs(lines, variables))
        served = metrics(f"http://{http}")
        rows = {name: labels for name, labels in served.items() if name not in known and "table" in name}
        section("table metrics", "series: labels", rows)
    return set(rows)


def documented_metrics(served: set[str]) -> dict:
    found = re.findall(r"`(chronik_\w+)(?:\{([\w,]*)\})?`", (SOURCE / "docs/metrics.md").read_text())
    rest = [(name, labels) for name, labels in sorted(found) if not {name, f"{name}_count"} & served]
    return {name: labels.split(",") for name, labels in rest}


def events() -> dict:
    page = (SOURCE / "docs/log-events.md").read_text()
    rows = re.findall(r"(?m)^\| `(\w+)` \| (?:error|warn|info|debug|trace)[^|]*\|([^|]*)\|", page)
    return {event: re.findall(r"`(\w+)`", fields) for event, fields in rows}


def loggers(known: dict) -> dict:
    rows = {}
    for crate in ["chronik", "chronik-io", "chronik-log", "chronik-raft", "chronik-server", "chronik-security"]:
        root = "chronik_server::security" if crate == "chronik-security" else crate.replace("-", "_")
        folder = SOURCE / "crates" / crate / "src"
        for path in sorted(folder.rglob("*.rs")):
            parts = path.relative_to(folder).with_suffix("").parts
            code = path.read_text().partition("#[cfg(test)]\nmod tests {")[0]
            found = sorted(set(re.findall(r'\bevent = "(\w+)"', code)) & set(known))
            if found and "tests" not in parts:
                rows["::".join([root, *parts]).removesuffix("::lib").removesuffix("::main")] = found
    return rows


def main() -> None:
    print(f"# What {run('--version').stdout.strip()} offered, written by list_interfaces.py.")
    print("# Every later release must accept all of it (tests/e2e/interfaces.rs). Rows are never changed or removed.")
    Path("empty").write_text("")
    Path("cluster.yaml").write_text("topics: {applied: {partitions: 1}}")
    Path("password").write_text("a password")
    section("commands", "command: flags and variables", commands())
    section("settings", "name: variable, and a value that was valid", settings())
    served = open_node()
    served |= secured_node(served)
    registry_node()
    served |= backup_node(served)
    served |= table_node(served)
    section("documented metrics", "series that those nodes do not have: labels", documented_metrics(served))
    section("log events", "event: fields", events())
    section("loggers", "logger: its events", loggers(events()))


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as work, contextlib.chdir(work):
        os.environ["XDG_CONFIG_HOME"] = work
        main()
