//! The stored form of consumer groups. Every later release must load this sample.

use bytes::Bytes;
use chronik_coordinator::{PatternMatch, Record};
use expect_test::{ExpectFile, expect_file};

use super::migration::classic_join;
use super::*;

/// One record per line: key and value in hexadecimal, or `-` for a tombstone.
fn sample() -> ExpectFile {
    expect_file!["records-level-1.txt"]
}

/// A static member with a regular expression that is revoking partitions, and a classic member.
fn write_sample() -> Bench {
    let mut bench = start(Settings::default());
    let mut first = from_wire(Beat {
        instance_id: Some("host-1".into()),
        rack_id: Some("east".into()),
        server_assignor: Some("range".into()),
        subscribed_topic_regex: Some("o.*".into()),
        ..join("a")
    })
    .unwrap();
    first.matched = Some(PatternMatch {
        pattern: "o.*".into(),
        metadata_version: 1,
        topics: Some(vec![TOPICS[0].into()]),
    });
    bench.call(Request::ConsumerHeartbeat(first));
    bench.beat(join("gone"));
    bench.beat(beat("gone", -1));
    bench.send_join(classic_join(Some("b"), &[TOPICS[0]], &orders(&[])));
    bench.beat(beat("a", 2));
    bench
}

#[test]
fn the_records_are_written_as_in_the_sample() {
    let hex = |bytes: &Bytes| {
        bytes
            .iter()
            .map(|byte| format!("{byte:02x}"))
            .collect::<String>()
    };
    let lines = write_sample().log.into_iter().map(|record| {
        let value = record.value.as_ref().map_or_else(|| "-".to_owned(), hex);
        format!("{} {value}\n", hex(&record.key))
    });
    sample().assert_eq(&lines.collect::<String>());
}

fn load(mut bench: Bench, sample: &str) -> Bench {
    let bytes = |hex: &str| -> Bytes {
        let starts = (0..hex.len()).step_by(2);
        starts
            .map(|at| u8::from_str_radix(&hex[at..at + 2], 16).unwrap())
            .collect()
    };
    for (key, value) in sample.lines().filter_map(|line| line.split_once(' ')) {
        let (key, value) = (bytes(key), (value != "-").then(|| bytes(value)));
        bench.log.push(Record { key, value });
    }
    bench.restart();
    bench
}

#[test]
fn the_sample_is_loaded() {
    let group = load(start(Settings::default()), &sample().data()).describe();
    assert_eq!(group, write_sample().describe());
    assert_eq!((group.group_epoch, group.members.len()), (5, 2));
}

/// Apache Kafka 4.3.1 wrote these when a librdkafka consumer joined a classic group of one member.
#[test]
fn the_records_of_a_migration_in_kafka_are_loaded() {
    let group = load(Bench::new(), include_str!("records-kafka-4.3.txt")).describe();
    assert_eq!(
        (group.group_state.as_str(), group.group_epoch),
        ("Stable", 2)
    );
    let [new, old] = &group.members[..] else {
        panic!("{group:?}");
    };
    assert_eq!((new.member_type, old.member_type), (1, 0));
    assert_eq!(new.instance_id.as_deref(), Some("host-1"));
    assert_eq!(new.subscribed_topic_regex.as_deref(), Some("(^ord.*)"));
    assert_eq!(old.subscribed_topic_names, ["orders"]);
}
