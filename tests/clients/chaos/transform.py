"""librdkafka as a consume-transform-produce application: transform.py NAME INSTANCE BOOTSTRAP

The events are described in crates/chronik-accept/src/chaos/transactions/program.rs.
"""
import os
import random
import sys
import threading
import time
from typing import NoReturn

from confluent_kafka import Consumer, KafkaException, Message, Producer, TopicPartition

NAME, INSTANCE, BOOTSTRAP = sys.argv[1:]
CALL_SECONDS_MAX = 20

# The consumer is deadlocked after this many checks, a second apart, without statistics; see librdkafka.py.
SILENT_CHECKS_MAX = 40


def restart(cause: object) -> NoReturn:
    """Replaces the process, because a deadlocked consumer cannot be closed."""
    print("error", cause, flush=True)
    time.sleep(1)
    os.execv(sys.executable, [sys.executable, *sys.argv])


class Application:
    def __init__(self) -> None:
        self.silent_checks = 0
        self.batch: list[Message] = []
        self.producer = Producer({"bootstrap.servers": BOOTSTRAP, "transactional.id": f"{NAME}-{INSTANCE}",
                                  "transaction.timeout.ms": 10_000})
        self.consumer = Consumer({"bootstrap.servers": BOOTSTRAP, "group.id": NAME, "isolation.level": "read_committed",
                                  "enable.auto.commit": False, "auto.offset.reset": "earliest",
                                  "session.timeout.ms": 6000, "heartbeat.interval.ms": 1000,
                                  "statistics.interval.ms": 1000, "stats_cb": self.on_statistics})

    def on_statistics(self, _: str) -> None:
        self.silent_checks = 0

    def work(self) -> None:
        try:
            self.producer.init_transactions(CALL_SECONDS_MAX)
            self.producer.list_topics(NAME, CALL_SECONDS_MAX)
            # A rebalance revokes all partitions, and the next owners read the batch again.
            self.consumer.subscribe(["input"], on_revoke=lambda *_: self.batch.clear())
            while True:
                self.fill_batch()
                self.transact()
        except Exception as error:
            restart(error.__cause__ or error)

    def fill_batch(self) -> None:
        self.batch.clear()
        while len(self.batch) < 500:
            message = self.consumer.poll(0 if self.batch else 0.2)
            if message is None and self.batch:
                return
            if message is not None and message.error():
                raise KafkaException(message.error())
            if message is not None:
                self.batch.append(message)

    def transact(self) -> None:
        producer, commits = self.producer, random.randrange(10) > 0
        group = self.consumer.consumer_group_metadata()
        producer.begin_transaction()
        for message in self.batch:
            producer.produce(NAME, message.value() if commits else b"aborted", partition=message.partition())
        ends = {message.partition(): message.offset() + 1 for message in self.batch}
        offsets = [TopicPartition("input", partition, end) for partition, end in ends.items()]
        producer.send_offsets_to_transaction(offsets, group, CALL_SECONDS_MAX)
        producer.flush(CALL_SECONDS_MAX)
        # Most kills then find an open transaction.
        time.sleep(0.4)
        if commits:
            producer.commit_transaction(CALL_SECONDS_MAX)
        else:
            producer.abort_transaction(CALL_SECONDS_MAX)
            firsts = {message.partition(): message.offset() for message in reversed(self.batch)}
            for partition, first in firsts.items():
                self.consumer.seek(TopicPartition("input", partition, first))
        print("committed" if commits else "aborted", flush=True)


def main() -> None:
    application = Application()
    threading.Thread(target=application.work, daemon=True).start()
    while application.silent_checks < SILENT_CHECKS_MAX:
        application.silent_checks += 1
        time.sleep(1)
    restart("the consumer emits no statistics")


main()
