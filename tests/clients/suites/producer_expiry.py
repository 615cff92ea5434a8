"""An idempotent librdkafka producer that stays idle until the broker has forgotten it."""
from confluent_kafka import Producer
from harness import RECORDS, Context, eventually, test
from kafka import KafkaAdminClient, TopicPartition
from records import Record

from suites import confluent

EXPIRATION = "producer.id.expiration.ms"


@test("confluent.idle_past_expiry", [*RECORDS, "InitProducerId", "IncrementalAlterConfigs"], undisturbed=True)
def idle_past_expiry(context: Context) -> None:
    topic = confluent.create_topic(context, "expiry", config={"segment.ms": "1"})
    producer = Producer({"bootstrap.servers": context.bootstrap, "enable.idempotence": True})
    admin, partition = KafkaAdminClient(bootstrap_servers=context.bootstrap), TopicPartition(topic, 0)

    def send(value: bytes) -> None:
        errors = []
        producer.produce(topic, value, b"idempotent", on_delivery=lambda error, _: errors.append(error))
        assert producer.flush(20) == 0 and errors == [None], errors

    def is_known() -> bool:
        return bool(admin.describe_producers([partition])[partition].active_producers)

    def is_forgotten() -> bool:
        # Chronik applies a shorter expiration at its next periodic check, or sooner if a segment rolls.
        confluent.produce(context, topic, [Record(b"other", b"", [], None)])
        return not is_known()

    leader = str(confluent.leader(context, topic, 0))
    send(b"before")
    assert is_known()
    confluent.set_config(context, "broker", leader, EXPIRATION, "100")
    try:
        eventually("the producer has expired", is_forgotten)
    finally:
        confluent.set_config(context, "broker", leader, EXPIRATION, None)
    send(b"after")
    stored = [record.value for record in confluent.consume(context, topic)[1] if record.key == b"idempotent"]
    assert stored == [b"before", b"after"], stored
