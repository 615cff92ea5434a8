"""Kafka's LogCompactionTester, on a log that is compacted while it sleeps.

It makes a topic, writes, sleeps, reads, and compares the last values of all keys. What it writes fits into one segment, and
only closed ones are compacted: so meanwhile its topic gets short segments, and records that close them. What it says is
compared word for word in `transcripts/compaction.txt`.
"""
import re
import signal

from harness import RECORDS, Context, Started, eventually, test
from records import Record
from suites import confluent
from suites.confluent_groups import GROUPS

WRITTEN = 3000


@test("java.log_compaction_tester", [*GROUPS, "InitProducerId", "IncrementalAlterConfigs"], ["java"], seconds_max=180, long=True)
def log_compaction_tester(context):
    """Takes half a minute: the tool waits 20 s for more records."""
    tester = Started(context, [*context.java_machine(), "org.apache.kafka.tools.LogCompactionTester",
                               "--bootstrap-server", context.bootstrap, "--messages", str(WRITTEN), "--duplicates", "30",
                               "--percent-deletes", "10", "--sleep", "10"])
    eventually("it sleeps", lambda: "Sleeping" in tester.said(), 60)
    # It would wake up after a time; stopped, it sleeps until the log is compacted.
    tester.program.send_signal(signal.SIGSTOP)
    topic = re.search(r"log-cleaner-test-\S+", tester.said())[0]
    confluent.set_config(context, "topic", topic, "segment.ms", "1")

    def is_compacted():
        # Tombstones of a key that the tool does not use, and passes over. The first may come before the broker goes by what it
        # was told.
        confluent.produce(context, topic, [Record(b"1000", None, [], None)])
        return len(confluent.consume(context, topic)[1]) < WRITTEN

    eventually("the log is compacted", is_compacted, 60)
    tester.program.send_signal(signal.SIGCONT)
    code, said = tester.program.wait(60), tester.said()
    assert code == 0 and "Data verification is completed" in said, said + tester.complained()
    assert re.search(r"Validated [1-9]\d* values, 0 mismatches", said), said
    counts = re.search(rf"{WRITTEN} rows of data produced, (\d+) rows of data consumed", said)
    assert counts and int(counts[1]) < WRITTEN, said


@test("java.zstd_level_20_compacted", [*RECORDS, "InitProducerId"], ["java"], seconds_max=90)
def zstd_level_20_compacted(context: Context) -> None:
    """Its frames declare a window of 32 MiB. They are validated, and read again by compaction."""
    config = {"cleanup.policy": "compact", "segment.ms": "1", "min.cleanable.dirty.ratio": "0"}
    topic = confluent.create_topic(context, "zstd-20", config=config)
    context.java("ConsoleProducer", "--bootstrap-server", context.bootstrap, "--topic", topic, "--compression-codec", "zstd",
                 "--command-property", "compression.zstd.level=20", "--reader-property", "parse.key=true",
                 stdin=b"".join(b"key-%d\tvalue-%d\n" % (n % 2, n) for n in range(10)))
    # Closes the segment.
    assert confluent.produce(context, topic, [Record(b"end", b"", [], None)]) == [10]
    eventually("the log is compacted", lambda: confluent.consume(context, topic)[0] == [8, 9, 10], 60)
    assert [record.value for record in confluent.consume(context, topic)[1]] == [b"value-8", b"value-9", b""]
