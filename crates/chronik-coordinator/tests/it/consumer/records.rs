//! The stored format of consumer groups. Every later release must be able to load this sample.

use chronik_coordinator::PatternMatch;
use expect_test::{ExpectFile, expect_file};

use super::migration::classic_join;
use super::*;

fn sample() -> ExpectFile {
    expect_file!["records-level-1.txt"]
}

/// Builds a group with two members: a classic member, and a static member that subscribes by regular expression and is
/// revoking partitions.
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
    sample().assert_eq(&write_sample().log_as_hex());
}

#[test]
fn the_sample_is_loaded() {
    let group = start(Settings::default())
        .load_hex(&sample().data())
        .describe();
    assert_eq!(group, write_sample().describe());
    assert_eq!((group.group_epoch, group.members.len()), (5, 2));
}

/// Apache Kafka 4.3.1 wrote these records when a librdkafka consumer joined a classic group with one member.
#[test]
fn the_records_of_a_migration_in_kafka_are_loaded() {
    let group = Bench::new()
        .load_hex(include_str!("records-kafka-4.3.txt"))
        .describe();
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
