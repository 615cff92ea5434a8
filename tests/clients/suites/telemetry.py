"""Client telemetry of KIP-714. Kafka advertises its APIs only with a metrics reporter that receives them."""

import os
import re

import harness
from harness import eventually, test

NEEDS = ["Metadata", "IncrementalAlterConfigs"]
# Only Kafka serves it.
READ_SHARE_GROUP_STATE = 84
SOURCE = os.path.join(os.path.dirname(os.path.dirname(os.path.abspath(__file__))), "java", "Telemetry.java")
# The client's only account of its pushes is its log of the network.
LOG_RESPONSES = "-Dorg.slf4j.simpleLogger.log.org.apache.kafka.clients.NetworkClient=debug"


@test("telemetry.java", NEEDS, ["java", "javac"], seconds_max=180, long=True)
def pushes_metrics(context):
    name = context.topic("telemetry")

    def subscription(*args):
        context.java("ClientMetricsCommand", "--bootstrap-server", context.bootstrap, "--name", name, *args)

    def push_errors():
        return re.findall(r"PushTelemetryResponseData\(throttleTimeMs=\d+, errorCode=(-?\d+)", producer.complained())

    subscription(
        "--alter", "--metrics", "org.apache.kafka.producer.", "--interval", "500", "--match", f"client_id={name}"
    )
    apis = harness.advertised(context.bootstrap)
    if harness.API_KEYS["PushTelemetry"] not in apis and READ_SHARE_GROUP_STATE in apis:
        # Kafka without such a reporter.
        subscription("--delete")
        return
    producer = harness.Started(context, [*context.java_machine(LOG_RESPONSES), SOURCE, context.bootstrap, name])
    eventually("the client has an instance id", lambda: producer.said() or producer.program.poll(), 60)
    instance_id = producer.said().strip()
    assert re.fullmatch(r"[\w-]{22}", instance_id) and instance_id != "A" * 22, (
        instance_id,
        producer.complained()[-2000:],
    )
    eventually("the client pushes three times", lambda: len(push_errors()) >= 3, 30)
    assert set(push_errors()) == {"0"}, push_errors()
    subscription("--delete")
