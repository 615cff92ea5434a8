"""How the broker validates and repairs batches of every codec: what it rejects, and the header that it stores."""
import time

from harness import CODECS, RECORDS, Context, test
from raw_batches import COMPRESS, LOG_APPEND_TIME, Header, batch, fetch_header, produce, record

from suites import confluent

INVALID_TIMESTAMP, INVALID_RECORD, UNKNOWN_SERVER_ERROR = 32, 87, -1
DAY_MS = 86_400_000
# The newest record is not the last.
THREE = [record(0), record(1, 900), record(2, 300)]


def topic_and_leader(context: Context, about: str, config: dict[str, str]) -> tuple[str, tuple[str, int]]:
    topic = confluent.create_topic(context, about, config=config)
    metadata = confluent.admin(context).list_topics(topic, timeout=10)
    leader = metadata.brokers[metadata.topics[topic].partitions[0].leader]
    return topic, (leader.host, leader.port)


@test("validation.repairs", RECORDS)
def repairs(context: Context) -> None:
    topic, leader = topic_and_leader(context, "repairs", {})
    now = int(time.time() * 1000)
    for number, codec in enumerate(CODECS):
        good = batch(codec, THREE, now, now + 900)
        for case, sent, max_timestamp in [
            ("missing max timestamp", batch(codec, THREE, now, -1), now + 900),
            ("max timestamp too low", batch(codec, THREE, now, now), now + 900),
            ("max timestamp too high", batch(codec, THREE, now, now + DAY_MS), now + 900),
            ("LogAppendTime", batch(codec, THREE, now, now + 5, attributes=LOG_APPEND_TIME), now + 5),
            ("no timestamp", batch(codec, [record(0)], -1, now), -1),
            ("a partial batch follows", good + good[:30], now + 900),
        ]:
            error, offset, _ = produce(leader, topic, sent)
            assert error == 0, (codec, case, error)
            stored = fetch_header(leader, topic, offset)
            assert stored == Header(number, max_timestamp), (codec, case, stored)


@test("validation.offset_deltas", RECORDS)
def offset_deltas(context: Context) -> None:
    topic, leader = topic_and_leader(context, "deltas", {"compression.type": "gzip"})
    now, codecs = int(time.time() * 1000), [codec for codec in CODECS if codec != "gzip"]
    for codec in codecs:
        assert produce(leader, topic, batch(codec, [record(0), record(0), record(7)], now, now))[0] == 0, codec
    assert confluent.consume(context, topic)[0] == list(range(3 * len(codecs)))


@test("validation.rejections", RECORDS)
def rejections(context: Context) -> None:
    topic, leader = topic_and_leader(context, "rejections", {"cleanup.policy": "compact"})
    now = int(time.time() * 1000)
    for codec in CODECS:
        for case, records, count, expected in [
            ("count too high", THREE, 4, (INVALID_RECORD, [])),
            ("count too low", THREE, 2, (INVALID_RECORD, [])),
            ("no key", [record(0), record(1, key=None)], 2, (INVALID_RECORD, [1])),
            ("tomorrow", [record(0), record(1, DAY_MS)], 2, (INVALID_TIMESTAMP, [1])),
            ("both in one record", [record(0), record(1, DAY_MS, key=None)], 2, (INVALID_RECORD, [1])),
            ("both in two records", [record(0, key=None), record(1, DAY_MS)], 2, (INVALID_TIMESTAMP, [0, 1])),
        ]:
            error, _, indexes = produce(leader, topic, batch(codec, records, now, now, count=count))
            assert (error, indexes) == expected, (codec, case, error, indexes)
        truncated = batch(codec, THREE, now, now, compress=lambda data, codec=codec: COMPRESS[codec](data)[:-4])
        error = produce(leader, topic, truncated)[0]
        assert error in (INVALID_RECORD, UNKNOWN_SERVER_ERROR), (codec, "truncated", error)
    assert confluent.consume(context, topic)[0] == []


@test("validation.log_append_time", RECORDS)
def log_append_time(context: Context) -> None:
    topic, leader = topic_and_leader(context, "append-time", {"message.timestamp.type": "LogAppendTime"})
    now = int(time.time() * 1000)
    for number, codec in enumerate(CODECS):
        error, _, indexes = produce(leader, topic, batch(codec, THREE, now, now, attributes=LOG_APPEND_TIME))
        assert (error, indexes) == (INVALID_TIMESTAMP, [0, 1, 2]), (codec, error, indexes)
        error, offset, _ = produce(leader, topic, batch(codec, THREE, now + DAY_MS, -1))
        assert error == 0, (codec, error)
        stored = fetch_header(leader, topic, offset)
        assert stored.attributes == number | LOG_APPEND_TIME and abs(stored.max_timestamp - now) < DAY_MS / 2, stored


@test("validation.large_when_decompressed", RECORDS)
def large_when_decompressed(context: Context) -> None:
    """70 MB in one batch, on a topic whose rules are about every record."""
    topic, leader = topic_and_leader(context, "large", {"cleanup.policy": "compact"})
    now = int(time.time() * 1000)
    records = [record(n, n, value=bytes(10_000_000)) for n in range(7)]
    assert produce(leader, topic, batch("zstd", records, now, -1))[:2] == (0, 0)
    assert fetch_header(leader, topic, 0).max_timestamp == now + 6
