"""Starts the image that the argument names with Testcontainers' Kafka module, and reads a record back."""

import sys

from confluent_kafka import Consumer, Producer
from testcontainers.community.kafka import KafkaContainer

with KafkaContainer(sys.argv[1]) as kafka:
    servers = {"bootstrap.servers": kafka.get_bootstrap_server()}
    producer = Producer(servers)
    producer.produce("greetings", "hello")
    assert producer.flush(30) == 0
    consumer = Consumer(servers | {"group.id": "test", "auto.offset.reset": "earliest"})
    consumer.subscribe(["greetings"])
    print("read back:", consumer.poll(30).value().decode())
    consumer.close()
