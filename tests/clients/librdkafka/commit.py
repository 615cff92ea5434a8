"""One librdkafka producer with default settings that commits transactions: commit.py TOPIC PARTITIONS SECONDS BOOTSTRAP

Its transactions and its output are those of `commitLoad` in go/transactions/load.go.
"""
import random
import sys
import time

from confluent_kafka import KafkaException, Producer

TOPIC, PARTITIONS, SECONDS, BOOTSTRAP = sys.argv[1], int(sys.argv[2]), int(sys.argv[3]), sys.argv[4]
RECORDS, VALUE = 10, bytes(1024)


def now() -> int:
    return time.time_ns() // 1000


def transact(producer: Producer) -> None:
    begin, first = now(), random.randrange(PARTITIONS)
    producer.begin_transaction()
    for index in range(RECORDS):
        producer.produce(TOPIC, VALUE, partition=(first + index * 3 // RECORDS) % PARTITIONS)
    producer.flush(SECONDS)
    flushed = now()
    producer.commit_transaction(SECONDS)
    print("committed", begin, flushed, now(), flush=True)


def main() -> None:
    producer = Producer({"bootstrap.servers": BOOTSTRAP, "transactional.id": f"{TOPIC}-0", "log_level": 2})
    producer.init_transactions(SECONDS)
    end = time.monotonic() + SECONDS
    while time.monotonic() < end:
        try:
            transact(producer)
        except KafkaException as failure:
            print("aborted", failure, flush=True)
            producer.abort_transaction(SECONDS)
        time.sleep(0.005)


main()
