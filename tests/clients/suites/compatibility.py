"""The table of clients and capabilities in docs/compatibility.md, made from the names of the registered tests.

`run.py --write-table` writes it.
"""

import os
import re

from harness import TESTS, test

PAGE = os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "..", "..", "docs", "compatibility.md")
TABLE = re.compile(r"^\| Client \|.*\n(\|.*\n)+", re.MULTILINE)

# A pattern for the part of a test's name that is the client.
CLIENTS = {
    "Java 4.4": "java|java_4_4",
    "Java 3.9": "java_3_9",
    "librdkafka (confluent-kafka)": "confluent|librdkafka",
    "franz-go": "franz",
    "sarama": "sarama",
    "kafka-go": "kafka_go",
    "kafka-python": "kafka_python",
    "aiokafka": "aiokafka",
    "KafkaJS": "kafkajs",
    "kcat": "kcat",
}
# A pattern for the start of a test's name; CLIENT stands for the client's pattern.
CAPABILITIES = {
    "Produce and fetch": r"CLIENT\.(roundtrip|console_producer)|transactions\.CLIENT\.isolation",
    "Idempotence": r"CLIENT\.idempotent|transactions\.CLIENT\.fencing",
    "Transactions": r"transactions\.CLIENT\.",
    "Classic groups": r"CLIENT\.(group_of_two|verifiable_consumers)|consumer_protocol\.migration\.CLIENT",
    "KIP-848 groups": r"consumer_protocol\.CLIENT",
    "Share groups": r"share_groups\.CLIENT\.",
    "Streams groups": r"streams_groups\.CLIENT\.",
    "Telemetry": r"telemetry\.CLIENT",
    "Topic administration": r"CLIENT\.(topics|topic_command)",
    "TLS and SASL": r"security\.CLIENT\.",
    "Schema registry": r"registry\.CLIENT\.",
}


def is_tested(client: str, capability: str) -> bool:
    pattern = CAPABILITIES[capability].replace("CLIENT", f"({CLIENTS[client]})")
    return any(re.match(pattern, name) for name in TESTS)


def current_page() -> tuple[str, str]:
    """The page as it is, and with the table that the tests give."""
    rows = [
        [client, *("✓" if is_tested(client, capability) else "–" for capability in CAPABILITIES)] for client in CLIENTS
    ]
    lines = [f"| {' | '.join(row)} |\n" for row in [["Client", *CAPABILITIES], *rows]]
    lines.insert(1, f"|---|{':-:|' * len(CAPABILITIES)}\n")
    with open(PAGE, encoding="utf-8") as file:
        page = file.read()
    return page, TABLE.sub("".join(lines), page, count=1)


def write_table() -> None:
    _, page = current_page()
    with open(PAGE, "w", encoding="utf-8") as file:
        file.write(page)


@test("compatibility.table", [], alone=True)
def table_is_current(_context):
    written, expected = current_page()
    assert written == expected, (
        "docs/compatibility.md is out of date: target/clients/venv/bin/python tests/clients/run.py --write-table"
    )
