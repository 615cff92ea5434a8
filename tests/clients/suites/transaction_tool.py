"""The transcript of `kafka-transactions`. The format is that of `java_transcripts.py`, with more commands and words:

    write ID TOPIC   a librdkafka producer writes a record in a transaction, which stays open
    commit ID        that producer commits
    NODE             the id of a node
"""
import os
import re

from confluent_kafka import KafkaException, Producer
from harness import Context, test

from suites import java_transcripts, transactions

NEEDS = [*java_transcripts.NEEDS, *transactions.NEEDS, "DescribeProducers", "DescribeTransactions", "ListTransactions",
         "WriteTxnMarkers"]


class Session(java_transcripts.Session):
    def __init__(self, context: Context) -> None:
        self.producers: dict[str, Producer] = {}
        super().__init__(context)

    def call(self, words: list[str], stdin: str) -> tuple[str, int]:
        try:
            match words:
                case ["write", transactional_id, topic]:
                    self.write(transactional_id, topic)
                case ["commit", transactional_id]:
                    self.producers[transactional_id].commit_transaction(30)
                case _:
                    return super().call([str(self.nodes[0]) if word == "NODE" else word for word in words], stdin)
        except KafkaException as failure:
            return failure.args[0].name(), 1
        return "", 0

    def write(self, transactional_id: str, topic: str) -> None:
        producer = Producer({"bootstrap.servers": self.context.bootstrap, "transactional.id": transactional_id,
                             "transaction.timeout.ms": 200_000, "log_level": 0})
        producer.init_transactions(30)
        producer.begin_transaction()
        producer.produce(topic, transactional_id, partition=0)
        assert producer.flush(30) == 0
        self.producers[transactional_id] = producer

    def alike(self, text: str) -> str:
        return super().alike(re.sub(r"\bnode \d+", "node NODE", text))


@test("transactions.transcript", NEEDS, ["java", "javac"], seconds_max=240, long=True)
def transcript(context: Context) -> None:
    java_transcripts.play(context, os.path.join(java_transcripts.FOLDER, "transactions", "tool.txt"), Session)
