"""Writes numbered records with the settings in `cluster.py` until its input ends, and prints how many it wrote.

It fails if a write has failed.
"""

import runpy
import select
import sys

from confluent_kafka import KafkaError, Message, Producer

producer = Producer(runpy.run_path("cluster.py")["cluster"] | {"enable.idempotence": True})
errors: list[KafkaError] = []


def delivered(error: KafkaError | None, _: Message) -> None:
    if error:
        errors.append(error)


count = 0
while not select.select([sys.stdin], [], [], 0.02)[0]:
    producer.produce("orders", f"{sys.argv[1]} {count}", key=str(count), on_delivery=delivered)
    producer.poll(0)
    count += 1
assert producer.flush(60) == 0 and not errors, errors
print(count)
