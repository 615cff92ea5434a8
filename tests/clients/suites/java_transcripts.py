"""Kafka's command-line tools, word for word: what they said to a real Kafka is what they say here.

A transcript is a text in `transcripts/`, both the list of calls and what they are expected to say:

    # A remark.
    $ kafka-topics --create --topic orders-@ | grep Created
    < standard input; a word FILE in the command is the name of a file that holds it
      what the tool says, its errors last
      [1]
    ~ Why Chronik says something else here.
      what it says then

`@` stands for letters of this run, in words and answers; `--bootstrap-server` is added. What follows the first `|` is left
to a shell. Ids, times, addresses and spaces are made alike. `start WORD COMMAND` lets a tool run until `stop` or `kill`, and
goes on when it has said the word; `until WORD COMMAND` calls it again and again until its answer has the word. Expected text
is written by `cargo xtask clients --against-kafka --record`, that of `transcripts/three/`, which is for three nodes, with
`--cluster` too. `start` also knows `word-counter`, the Streams application of `java/WordCounter.java`.

`FOLLOWER_ID`, `FOLLOWER_DIRECTORY` and `FOLLOWER_CONFIG` stand for a voter that does not lead the metadata quorum: its node id,
its directory id, and a file that describes it to `kafka-metadata-quorum add-controller`.
"""
import difflib
import glob
import json
import os
import re
import shlex
import signal
import subprocess
import threading
import uuid

from confluent_kafka import KafkaError, KafkaException
from confluent_kafka.admin import AlterConfigOpType, ConfigEntry, ConfigResource

from harness import die_with_parent, eventually, test
from suites import confluent
from suites.confluent_groups import ADMIN
from suites.streams_groups import word_counter

FOLDER = os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "transcripts")
THREE = os.path.join(FOLDER, "three")
NEEDS = [*ADMIN, "CreateTopics", "DeleteTopics", "CreatePartitions", "DeleteRecords", "InitProducerId", "DescribeConfigs",
         "IncrementalAlterConfigs", "ListConfigResources", "DescribeLogDirs", "ElectLeaders", "ListPartitionReassignments",
         "AlterPartitionReassignments", "UpdateFeatures", "UnregisterBroker"]

CALL_SECONDS_MAX = 60
NO_LOG = "-Dorg.slf4j.simpleLogger.defaultLogLevel=off"
# The tools by the names of Kafka's scripts; the compaction tester has none, and is named as they are.
TOOLS = {
    "kafka-topics": "TopicCommand", "kafka-configs": "ConfigCommand", "kafka-groups": "GroupsCommand",
    "kafka-consumer-groups": "consumer.group.ConsumerGroupCommand", "kafka-get-offsets": "GetOffsetShell",
    "kafka-delete-records": "DeleteRecordsCommand", "kafka-log-dirs": "LogDirsCommand", "kafka-cluster": "ClusterTool",
    "kafka-broker-api-versions": "BrokerApiVersionsCommand", "kafka-client-metrics": "ClientMetricsCommand",
    "kafka-metadata-quorum": "MetadataQuorumCommand", "kafka-acls": "AclCommand",
    "kafka-console-producer": "ConsoleProducer", "kafka-console-consumer": "consumer.ConsoleConsumer",
    "kafka-producer-perf-test": "ProducerPerformance", "kafka-consumer-perf-test": "ConsumerPerformance",
    "kafka-e2e-latency": "EndToEndLatency", "kafka-streams-application-reset": "StreamsResetter",
    "kafka-verifiable-producer": "VerifiableProducer", "kafka-verifiable-consumer": "VerifiableConsumer",
    "kafka-leader-election": "LeaderElectionCommand", "kafka-delegation-tokens": "DelegationTokenCommand",
    "kafka-log-compaction-tester": "LogCompactionTester", "kafka-transactions": "TransactionsCommand",
    "kafka-features": "FeatureCommand", "kafka-reassign-partitions": "reassign.ReassignPartitionsCommand",
    "kafka-share-groups": "consumer.group.ShareGroupCommand", "kafka-streams-groups": "streams.StreamsGroupCommand",
    "kafka-console-share-consumer": "consumer.ConsoleShareConsumer",
}
# They want the server before their own command.
SERVER_FIRST = ["kafka-features", "kafka-metadata-quorum", "kafka-transactions"]
# They end their virtual machine themselves.
ALONE = ["kafka-verifiable-producer", "kafka-verifiable-consumer"]

SIGNALS = {"stop": signal.SIGTERM, "kill": signal.SIGKILL}

# What differs in every run, and what stands for it.
ALIKE = [
    (r"\n\s+at .*|\n\s+\.\.\. \d+ more|\nCaused by: .*", ""),
    (r"\b[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}\b", "UUID"),
    (r"(TopicId: |Cluster ID: |ClusterId: +|\"directoryId\": \")[\w-]{22}", r"\1ID"),
    (r"\b1\d{12}\b", "MILLISECONDS"),
    (r"\d{4}-\d\d-\d\d[ T]\d\d:\d\d:\d\d[:.,]\d{3}", "TIME"),
    # The size of the volume caps the value in force; the default among the synonyms is still compared.
    (r"(?<![\w.])segment\.bytes=\d+(?= sensitive=false synonyms=\{DEFAULT_CONFIG)", "segment.bytes=BYTES"),
    (r"[ \t]+", " "),
    (r"127\.0\.0\.1 \d+", "HOST PORT"),
    (r"127\.0\.0\.1:\d+", "HOST:PORT"),
    (r"^ | $", ""),
    (r"^Option Description\n(.*\n)*", "OPTIONS\n"),
]


class Session:
    """The tools, in one virtual machine."""

    def __init__(self, context):
        self.context = context
        self.run = uuid.uuid4().hex[:8]
        self.file = context.path("given")
        self.started = None
        self.follower = {}
        self.java = ["java", "-Xmx256m", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC",
                     NO_LOG, "-cp", f"{context.kafka_libs}/*"]
        self.program = subprocess.Popen(
            [*self.java, os.path.join(FOLDER, "Tools.java")], stdin=subprocess.PIPE, stdout=subprocess.PIPE,
            preexec_fn=die_with_parent)
        # What a broker has answered, it and the others may tell a little later: a change of this topic is waited for.
        self.marked, self.marks = confluent.create_topic(context, "transcript"), 0
        self.admin = confluent.admin(context)
        self.nodes = list(self.admin.list_topics(timeout=10).brokers)
        # With Kafka the cluster has one from the start, here when somebody sets it (docs/compatibility.md).
        self.call(["kafka-configs", "--alter", "--broker-defaults", "--add-config", "min.insync.replicas=1"], "")
        self.settle()
        self.chronik = "chronik.durability" in self.settings(self.nodes[0])

    def settings(self, node):
        """Those of the topic that is changed, as a node tells them; None before it knows the topic."""
        resource = ConfigResource(ConfigResource.Type.TOPIC, self.marked)
        try:
            return self.admin.describe_configs([resource], broker=node)[resource].result(20)
        except KafkaException as failure:
            if failure.args[0].code() != KafkaError.UNKNOWN_TOPIC_OR_PART:
                raise
            return None

    def settle(self):
        """Until every node tells everything that was answered so far: a tool may ask any of them."""
        self.marks += 1
        entry = ConfigEntry("retention.ms", str(self.marks), incremental_operation=AlterConfigOpType.SET)
        resource = ConfigResource(ConfigResource.Type.TOPIC, self.marked, incremental_configs=[entry])
        self.admin.incremental_alter_configs([resource])[resource].result(20)
        for node in self.nodes:
            eventually(f"node {node} tells what was answered", lambda: self.is_told(node))

    def is_told(self, node):
        settings = self.settings(node)
        return settings is not None and settings["retention.ms"].value == str(self.marks)

    def say(self, command, stdin):
        """What a line of a transcript has for an answer."""
        command, _, shell = command.replace("@", self.run).partition(" | ")
        if "FOLLOWER_" in command:
            self.follower = self.follower or self.find_follower()
        for word, value in self.follower.items():
            command, shell = command.replace(word, value), shell.replace(word, value)
        words, stdin = shlex.split(command), stdin.replace("@", self.run)
        if "FILE" in words:
            with open(self.file, "w") as file:
                file.write(stdin)
            words = [self.file if word == "FILE" else word for word in words]
        if words[0] == "start":
            said, code = self.start(words[1], words[2:]), 0
        elif words[0] in SIGNALS:
            said, code = self.stop(SIGNALS[words[0]]), 0
        else:
            said, code = self.until(words[1], words[2:], stdin) if words[0] == "until" else self.call(words, stdin)
            self.settle()
        said = self.alike(said)
        if shell:
            said = subprocess.run(["sh", "-c", shell.replace(self.run, "@")], input=said.encode(), stdout=subprocess.PIPE,
                                  env={**os.environ, "LC_ALL": "C"}, check=False).stdout.decode()
        lines = [line for line in said.splitlines() if line.strip()] + [f"[{code}]"] * (code != 0)
        return "".join(f"  {line}\n" for line in lines)

    def find_follower(self) -> dict[str, str]:
        """The values of the FOLLOWER words."""
        status, _ = self.call(["kafka-metadata-quorum", "describe", "--status"], "")
        fields = {name: value.strip() for name, _, value in (line.partition(":") for line in status.splitlines())}
        voter = next(voter for voter in json.loads(fields["CurrentVoters"]) if voter["id"] != int(fields["LeaderId"]))
        listener = voter["endpoints"][0]
        name, folder = listener.partition(":")[0], self.context.path("follower")
        os.mkdir(folder)
        with open(f"{folder}/meta.properties", "w") as file:
            file.write(f"version=1\ncluster.id={fields['ClusterId']}\nnode.id={voter['id']}\ndirectory.id={voter['directoryId']}\n")
        with open(f"{folder}/server.properties", "w") as file:
            file.write(f"process.roles=controller\nnode.id={voter['id']}\nlog.dirs={folder}\nlisteners={listener}\n"
                       f"controller.listener.names={name}\nlistener.security.protocol.map={name}:PLAINTEXT\n")
        return {"FOLLOWER_ID": str(voter["id"]), "FOLLOWER_DIRECTORY": voter["directoryId"],
                "FOLLOWER_CONFIG": f"{folder}/server.properties"}

    def whole(self, words):
        """The class of a tool, and its arguments."""
        main = TOOLS[words[0]]
        server = [] if "--bootstrap-server" in words else ["--bootstrap-server", self.context.bootstrap]
        main = main if main.startswith("kafka.") else f"org.apache.kafka.tools.{main}"
        return main, [*server, *words[1:]] if words[0] in SERVER_FIRST else [*words[1:], *server]

    def call(self, words, stdin):
        main, args = self.whole(words)
        if words[0] in ALONE:
            done = subprocess.run([*self.java, main, *args], stdout=subprocess.PIPE, stderr=subprocess.PIPE,
                                  preexec_fn=die_with_parent, check=False)
            return (done.stdout + done.stderr).decode(), done.returncode
        line = json.dumps({"main": main, "args": args, "stdin": stdin})
        self.program.stdin.write(line.encode() + b"\n")
        self.program.stdin.flush()
        deadline = threading.Timer(CALL_SECONDS_MAX, self.program.kill)
        deadline.start()
        line = self.program.stdout.readline()
        deadline.cancel()
        assert line, f"{words}: not done after {CALL_SECONDS_MAX} s, or it does not know an option and ended the machine"
        answer = json.loads(line)
        return answer["out"] + answer["err"], answer["exit"]

    def until(self, word, words, stdin):
        def answer():
            said, code = self.call(words, stdin)
            return (said, code) if word in said else None
        return eventually(f"{words[0]} says {word}", answer, 30)

    def start(self, until, words):
        if words[0] == "word-counter":
            command = [*word_counter(self.context, NO_LOG), *words[1:], "--bootstrap-server", self.context.bootstrap]
        else:
            main, args = self.whole(words)
            command = [*self.java, main, *args]
        path = self.context.path("started")
        with open(path, "wb") as log:
            self.started = subprocess.Popen(command, stdout=log, preexec_fn=die_with_parent), path
        eventually(f"{words[0]} says {until}", lambda: until in read(path), CALL_SECONDS_MAX)
        return ""

    def stop(self, by):
        program, path = self.started
        program.send_signal(by)
        program.wait(30)
        return read(path)

    def alike(self, text):
        text = text.replace(self.run, "@").replace(self.context.bootstrap, "HOST:PORT").replace(self.file, "FILE")
        if self.follower:
            text = text.replace(self.follower["FOLLOWER_DIRECTORY"], "FOLLOWER_DIRECTORY")
        for pattern, word in ALIKE:
            text = re.sub(pattern, word, text, flags=re.MULTILINE)
        return text


def read(path):
    with open(path) as file:
        return file.read()


# A call: its line, its input, Kafka's answer, why Chronik's is another, and that.
CALL = re.compile(r"^\$ (.+)\n((?:< .*\n)*)((?:  .*\n)*)((?:~ .*\n)*)((?:  .*\n)*)", re.MULTILINE)


def played(session, call, record):
    """The same call with the answers of today; a reason without a difference is left out."""
    line, given, kafka, reason, chronik = call.groups()
    said = session.say(line, "".join(row[2:] + "\n" for row in given.splitlines()))
    if session.chronik and record and not reason:
        return call[0]
    if session.chronik and reason:
        chronik = said
    else:
        kafka = said
    unneeded = session.chronik and chronik == kafka
    return f"$ {line}\n{given}{kafka}" + ("" if unneeded else reason + chronik)


def names(folder, disturbing=False):
    """A transcript disturbs others if it changes the brokers' defaults: all topics are described with them."""
    paths = sorted(glob.glob(os.path.join(folder, "*.txt")))
    return [os.path.basename(path)[:-4] for path in paths if ("--alter --broker-defaults" in read(path)) == disturbing]


@test("java.transcript", NEEDS, ["java", "javac"], seconds_max=240, each=names(FOLDER), alone=True,
      long=["compaction", "day", "load", "quotas", "records", "share-groups", "streams-groups", "streams-reset", "topics"])
@test("java.transcript", NEEDS, ["java", "javac"], seconds_max=240, each=names(FOLDER, disturbing=True), alone=True,
      undisturbed=True)
def transcript(context, name):
    play(context, os.path.join(FOLDER, f"{name}.txt"))


@test("java.s12_three", NEEDS, ["java", "javac"], seconds_max=240, each=names(THREE), alone=False, long=["records"])
@test("java.s12_three", NEEDS, ["java", "javac"], seconds_max=240, each=names(THREE, disturbing=True), alone=False,
      undisturbed=True)
def three(context, name):
    play(context, os.path.join(THREE, f"{name}.txt"))


def play(context, path, kind=Session):
    expected, session = read(path), kind(context)
    found = CALL.sub(lambda call: played(session, call, context.record), expected)
    if context.record:
        with open(path, "w") as file:
            file.write(found)
        return
    lines = difflib.unified_diff(expected.splitlines(), found.splitlines(), os.path.basename(path), "said", lineterm="")
    assert found == expected, "\n".join(lines)
