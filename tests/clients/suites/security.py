"""Six clients over SASL_SSL and over mutual TLS, against a broker that enforces ACLs.

Each client gets a job: to produce `values` to `topic`, read them as a member of `group`, commit, and return or print
what it read. It trusts `ca`, and either logs in with `mechanism`, `user` and `password`, or presents `certificate` and
`key`. Only its own principal has ACLs for the topic and the group, so a wrong principal fails the test.
"""

import json
import os
from collections.abc import Callable
from dataclasses import asdict, dataclass
from pathlib import Path

import harness
from harness import Context, test

from suites.kafkajs import MODULES, PROGRAM

NEEDS = [*harness.RECORDS, "JoinGroup", "OffsetCommit"]
LOGINS = ["scram_sha_256", "scram_sha_512", "plain", "mutual_tls"]
GO = os.path.join(harness.INSTALLED, "go", "secured")


@dataclass
class Job:
    bootstrap: str
    topic: str
    group: str
    values: list[str]
    ca: str
    certificate: str = ""
    key: str = ""
    mechanism: str = ""
    user: str = ""
    password: str = ""

    def protocol(self) -> str:
        return "SASL_SSL" if self.mechanism else "SSL"

    def to_json(self) -> str:
        return json.dumps(asdict(self))


def java(context: Context, job: Job) -> list[str]:
    lines = [f"security.protocol={job.protocol()}", "ssl.truststore.type=PEM", f"ssl.truststore.location={job.ca}"]
    if job.mechanism:
        module = "plain.Plain" if job.mechanism == "PLAIN" else "scram.Scram"
        options = f'username="{job.user}" password="{job.password}"'
        login = f"org.apache.kafka.common.security.{module}LoginModule required {options};"
        lines += [f"sasl.mechanism={job.mechanism}", f"sasl.jaas.config={login}"]
    else:
        # The file has the key too.
        lines += ["ssl.keystore.type=PEM", f"ssl.keystore.location={job.certificate}"]
    properties = Path(context.path("client.properties"))
    properties.write_text("\n".join(lines))
    common = ["--bootstrap-server", job.bootstrap, "--topic", job.topic, "--command-config", str(properties)]
    context.java("ConsoleProducer", *common, stdin="\n".join(job.values).encode())
    reading = ["--group", job.group, "--from-beginning", "--max-messages", str(len(job.values))]
    output = context.java("consumer.ConsoleConsumer", *common, *reading).decode()
    # The consumer also prints a notice about the group protocol.
    return [line for line in output.splitlines() if line.startswith("value")]


def librdkafka(_: Context, job: Job) -> list[str]:
    from confluent_kafka import Consumer, Producer

    config = {"bootstrap.servers": job.bootstrap, "security.protocol": job.protocol(), "ssl.ca.location": job.ca}
    if job.mechanism:
        config |= {"sasl.mechanism": job.mechanism, "sasl.username": job.user, "sasl.password": job.password}
    else:
        config |= {"ssl.certificate.location": job.certificate, "ssl.key.location": job.key}
    producer = Producer({**config, "enable.idempotence": True})
    for value in job.values:
        producer.produce(job.topic, value.encode())
    assert producer.flush(30) == 0
    consumer = Consumer({**config, "group.id": job.group, "auto.offset.reset": "earliest"})
    consumer.subscribe([job.topic])
    messages = consumer.consume(len(job.values), 30)
    assert [message.error() for message in messages] == [None] * len(job.values)
    consumer.close()
    return [message.value().decode() for message in messages]


def kafka_python(_: Context, job: Job) -> list[str]:
    from kafka import KafkaConsumer, KafkaProducer

    config = {"bootstrap_servers": job.bootstrap, "security_protocol": job.protocol(), "ssl_cafile": job.ca}
    if job.mechanism:
        config |= {
            "sasl_mechanism": job.mechanism,
            "sasl_plain_username": job.user,
            "sasl_plain_password": job.password,
        }
    else:
        config |= {"ssl_certfile": job.certificate, "ssl_keyfile": job.key}
    producer = KafkaProducer(**config)
    for value in job.values:
        producer.send(job.topic, value.encode()).get(30)
    producer.close()
    consumer = KafkaConsumer(job.topic, group_id=job.group, auto_offset_reset="earliest", **config)
    values = [next(consumer).value.decode() for _ in job.values]
    consumer.commit()
    consumer.close()
    return values


def franz(context: Context, job: Job) -> list[str]:
    return context.run([GO, "franz", job.to_json()]).decode().splitlines()


def sarama(context: Context, job: Job) -> list[str]:
    return context.run([GO, "sarama", job.to_json()]).decode().splitlines()


def kafkajs(context: Context, job: Job) -> list[str]:
    program = os.path.join(os.path.dirname(PROGRAM), "secured.js")
    return context.run(["env", f"NODE_PATH={MODULES}", "node", program, job.to_json()]).decode().splitlines()


def round_trip(context: Context, client: Callable[[Context, Job], list[str]], login: str) -> None:
    broker = json.loads(context.secured)

    def chronik(*words: str) -> bytes:
        return context.run([broker["chronik"], *words, "--bootstrap", context.bootstrap])

    topic = context.topic("secured")
    job = Job(broker["ssl"], topic, f"{topic}-group", [f"value {number}" for number in range(5)], broker["ca"])
    if login == "mutual_tls":
        job.certificate, job.key, principal = broker["certificate"], broker["key"], broker["subject"]
    else:
        job.bootstrap, job.mechanism = broker["sasl_ssl"], login.upper().replace("_", "-")
        job.user, job.password, principal = broker["user"], broker["password"], broker["user"]
    rights = ["--principal", f"User:{principal}", "--producer", "--consumer", "--topic", topic, "--group", job.group]
    chronik("acl", "add", *rights)
    # The broker applies the metadata log in order, so it has the ACLs once it has the topic.
    chronik("topic", "create", topic, "--partitions", "1")
    chronik("topic", "describe", topic)
    chronik("acl", "check", *rights)

    assert client(context, job) == job.values
    (partition,) = json.loads(chronik("group", "describe", job.group, "--json"))["partitions"]
    assert partition["lag"] == 0, partition


def register(
    client: Callable[[Context, Job], list[str]], programs: tuple[str, ...] = (), installed: str | None = None
) -> None:
    @test(
        f"security.{client.__name__}", NEEDS, programs, 120, each=LOGINS, installed=installed, alone=True, secured=True
    )
    def run(context: Context, login: str) -> None:
        round_trip(context, client, login)


register(java, ("java",))
register(librdkafka)
register(kafka_python)
register(franz, installed=GO)
register(sarama, installed=GO)
register(kafkajs, ("node",), MODULES)
