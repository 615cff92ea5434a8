//! Offsets of consumer groups: member epochs, deletion and retention.

use chronik_coordinator::{DeleteTopic, OffsetCommit, OffsetDelete, OffsetFetch};
use chronik_types::{ErrorCode, PartitionId};

use super::*;
use crate::bench::{commit, seconds};

fn commit_of(member: &str, epoch: i32, partition: i32) -> OffsetCommit {
    let mut commit = commit(TOPICS[0], partition, 7);
    commit.topics[0].topic_id = Some(topic_id(0));
    commit.member = Some(member.into());
    commit.generation = Some(epoch);
    commit
}

#[test]
fn an_older_member_epoch_may_commit_only_partitions_that_were_assigned_by_then() {
    let mut bench = start(Settings::default());
    bench.stable_pair(join("b"));
    bench.beat(beat("b", -1));
    assert_eq!(bench.beat(beat("a", 3)), "4 [0, 1, 2, 3]");
    bench.restart();
    for (epoch, partition, is_valid) in [
        (4, 2, true),
        (2, 0, true),
        (1, 0, false),
        (3, 2, false),
        (5, 0, false),
    ] {
        let commit = commit_of("a", epoch, partition);
        let old_version = OffsetCommit {
            supports_member_epochs: false,
            ..commit.clone()
        };
        let codes = (
            bench.commit(commit.clone()),
            bench.commit_in(1, old_version),
        );
        assert_eq!(bench.commit_in(1, commit), codes.0);
        let expected = if is_valid {
            (ErrorCode::None, ErrorCode::None)
        } else {
            (ErrorCode::StaleMemberEpoch, ErrorCode::IllegalGeneration)
        };
        assert_eq!(codes, expected, "epoch {epoch}, partition {partition}");
    }
    assert_eq!(
        bench.commit(commit_of("b", 3, 2)),
        ErrorCode::UnknownMemberId
    );
    assert_eq!(
        bench.commit(commit("orders", 0, 1)),
        ErrorCode::UnknownMemberId
    );
    assert_eq!(bench.commit_in(2, commit("orders", 0, 1)), ErrorCode::None);
    let version_8 = OffsetCommit {
        supports_member_epochs: false,
        ..commit_of("a", 4, 0)
    };
    assert_eq!(bench.commit(version_8), ErrorCode::UnsupportedVersion);
}

#[test]
fn a_member_fetches_offsets_with_its_exact_epoch() {
    let mut bench = start(Settings::default());
    bench.stable_pair(join("b"));
    for (member, expected) in [
        (None, ErrorCode::None),
        (Some(("a".into(), 3)), ErrorCode::None),
        (Some(("a".into(), 2)), ErrorCode::StaleMemberEpoch),
        (Some(("c".into(), 3)), ErrorCode::UnknownMemberId),
    ] {
        let fetch = OffsetFetch {
            group: "g".into(),
            member,
            topics: None,
            require_stable: false,
        };
        let reply = bench.call(Request::OffsetFetch(fetch));
        assert!(matches!(reply, Reply::OffsetFetch(it) if error(it.error_code) == expected));
    }
}

#[test]
fn offsets_of_subscribed_topics_stay_and_expire_after_the_last_member() {
    let mut bench = start(Settings {
        offsets_retention: seconds(100),
        offsets_retention_check_interval: seconds(10),
        ..Settings::default()
    });
    for topic in TOPICS {
        bench.commit(commit(topic, 0, 5));
    }
    bench.beat(join("a"));
    let topics = TOPICS[..2].iter().map(|name| DeleteTopic {
        name: (*name).into(),
        partitions: vec![PartitionId::new(0)],
    });
    let delete = OffsetDelete {
        group: "g".into(),
        topics: topics.collect(),
    };
    let Reply::OffsetDelete(deleted) = bench.call(Request::OffsetDelete(delete)) else {
        panic!("another reply");
    };
    let codes = deleted
        .topics
        .iter()
        .map(|topic| error(topic.partitions[0].error_code));
    assert!(codes.eq([ErrorCode::GroupSubscribedToTopic, ErrorCode::None]));
    assert_eq!(TOPICS.map(|topic| bench.fetch(topic, 0)), [5, -1, 5]);
    for _ in 0..4 {
        bench.pass(seconds(30));
        assert_eq!(bench.beat(beat("a", 2)), "2");
    }
    assert_eq!(TOPICS.map(|topic| bench.fetch(topic, 0)), [5, -1, -1]);
    bench.beat(beat("a", -1));
    bench.restart();
    bench.pass(seconds(99));
    assert_eq!(bench.fetch("orders", 0), 5);
    bench.pass(seconds(11));
    assert_eq!(bench.state(), "Dead");
}
