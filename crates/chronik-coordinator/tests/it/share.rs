//! Share groups (KIP-932): their membership, and the partition state that leaders and admin clients store in the
//! coordinator.

mod delivery;
mod key_order;
mod parts;

use std::collections::BTreeSet;
use std::time::Duration;

use chronik_coordinator::{
    AppendFailed, Client, ConsumerHeartbeat, CoordinatorShard, Reply, Request, Settings,
    ShareOperation, ShareRequest, ShareResult, ShareSnapshot, StoredRange, StoredState,
};
use chronik_protocol::generated::{ConsumerGroupHeartbeatResponse, ShareGroupHeartbeatRequest};
use chronik_types::{ChronikVersion, ErrorCode, LeaderEpoch, Offset, PartitionId};
use expect_test::expect_file;

use crate::bench::{Bench, commit, consumer, error, seconds};
use crate::consumer::{start, summary, topic_id};

/// A partition's progress as (topic index, partition, start offset, number of finished records after the start offset).
type Progress = (usize, i32, i64, i64);

fn send(
    bench: &mut Bench,
    member: &str,
    member_epoch: i32,
    topics: &[&str],
) -> ConsumerGroupHeartbeatResponse {
    let request = ShareGroupHeartbeatRequest {
        group_id: "g".into(),
        member_id: member.into(),
        member_epoch,
        rack_id: None,
        subscribed_topic_names: (!topics.is_empty())
            .then(|| topics.iter().map(|topic| (*topic).into()).collect()),
    };
    let client = Client {
        id: "app".into(),
        host: "/127.0.0.1".into(),
    };
    let beat = ConsumerHeartbeat::from_share_wire(request, client);
    match beat.map(|beat| bench.call(Request::ConsumerHeartbeat(beat))) {
        Ok(Reply::ConsumerHeartbeat(response)) => response,
        Ok(other) => panic!("{other:?}"),
        Err(refusal) => refusal.into(),
    }
}

fn join(bench: &mut Bench, member: &str) -> String {
    summary(&send(bench, member, 0, &["orders"]))
}

fn beat(bench: &mut Bench, member: &str, epoch: i32) -> String {
    summary(&send(bench, member, epoch, &[]))
}

/// Runs an operation on partition 0 of a topic.
fn operate(bench: &mut Bench, topic: usize, operation: ShareOperation) -> ShareResult {
    let request = ShareRequest::Operate(vec![(topic_id(topic), PartitionId::new(0), operation)]);
    match bench.call(Request::Share("g".into(), request)) {
        Reply::ShareResults(results) => results.map_err(|refusal| refusal.code)?.remove(0),
        other => panic!("{other:?}"),
    }
}

fn load(bench: &mut Bench, topic: usize, leader_epoch: i32) -> Result<ShareSnapshot, ErrorCode> {
    let leader_epoch = LeaderEpoch::new(leader_epoch);
    let start = Offset::new(10);
    operate(
        bench,
        topic,
        ShareOperation::Load {
            leader_epoch,
            start,
        },
    )
    .map(Option::unwrap)
}

/// Returns four ranges of two records each, one range per stored state. The four acknowledged or archived records count
/// as finished.
fn ranges(start: i64) -> Vec<StoredRange> {
    use StoredState::{Acknowledged, Archived, Archiving, Available};
    let states = (0..).zip([Available, Acknowledged, Archiving, Archived]);
    let ranges = states.map(|(at, state)| StoredRange {
        first: start + 2 * at,
        last: start + 2 * at + 1,
        state,
        count: 2,
    });
    ranges.collect()
}

fn write(
    bench: &mut Bench,
    loaded: &ShareSnapshot,
    sequence: i32,
    start: i64,
) -> Result<(), ErrorCode> {
    let snapshot = ShareSnapshot {
        owner: loaded.owner,
        sequence,
        start: Offset::new(start),
        ranges: ranges(start),
        failed: Vec::new(),
    };
    operate(bench, 0, ShareOperation::Write(snapshot)).map(drop)
}

fn admin(bench: &mut Bench, request: ShareRequest) -> Result<Vec<Progress>, ErrorCode> {
    let Reply::ShareOffsets(offsets) = bench.call(Request::Share("g".into(), request)) else {
        panic!("another reply");
    };
    let offsets = offsets
        .map_err(|refusal| refusal.code)?
        .into_iter()
        .map(|offset| {
            let topic = (0..3)
                .find(|index| topic_id(*index) == offset.topic)
                .unwrap();
            (
                topic,
                offset.partition.get(),
                offset.start.get(),
                offset.finished,
            )
        });
    Ok(offsets.collect())
}

fn offsets(bench: &mut Bench) -> Vec<Progress> {
    admin(bench, ShareRequest::Describe).unwrap()
}

fn reset(bench: &mut Bench, topic: usize, start: i64) -> Result<(), ErrorCode> {
    let offsets = vec![(topic_id(topic), PartitionId::new(0), Offset::new(start))];
    admin(
        bench,
        ShareRequest::Reset {
            offsets,
            is_restore: false,
        },
    )
    .map(drop)
}

/// Returns a group with member `a`, and the snapshot of partition 0 of `orders` that was loaded with leader epoch 3.
fn loaded(settings: Settings) -> (Bench, ShareSnapshot) {
    let mut bench = start(settings);
    assert_eq!(join(&mut bench, "a"), "2 [0, 1, 2, 3]");
    let snapshot = load(&mut bench, 0, 3).unwrap();
    (bench, snapshot)
}

fn short_retention() -> Settings {
    Settings {
        offsets_retention: seconds(100),
        offsets_retention_check_interval: seconds(10),
        ..Settings::default()
    }
}

#[test]
fn members_get_their_partitions_without_waiting_for_each_other() {
    let bench = &mut start(Settings {
        share_group_size_max: 2,
        ..Settings::default()
    });
    assert_eq!(beat(bench, "a", 1), "GROUP_ID_NOT_FOUND");
    assert_eq!(beat(bench, "a", 0), "INVALID_REQUEST");
    assert_eq!(join(bench, "a"), "2 [0, 1, 2, 3]");
    assert_eq!(join(bench, "b"), "3 [2, 3]");
    assert_eq!(join(bench, "c"), "GROUP_MAX_SIZE_REACHED");
    assert_eq!(bench.state(), "Stable");
    for _repeated in 0..2 {
        assert_eq!(beat(bench, "a", 2), "3 [0, 1]");
    }
    assert_eq!(beat(bench, "a", 3), "3");
    assert_eq!(beat(bench, "a", 1), "FENCED_MEMBER_EPOCH");
    assert_eq!(beat(bench, "a", -2), "INVALID_REQUEST");
    bench.pass(seconds(30));
    assert_eq!(beat(bench, "a", 3), "3");
    bench.pass(seconds(30));
    assert_eq!(beat(bench, "b", 3), "UNKNOWN_MEMBER_ID");
    assert_eq!(beat(bench, "a", 3), "4 [0, 1, 2, 3]");
    assert_eq!(beat(bench, "a", -1), "-1");
    assert_eq!(bench.state(), "Empty");
}

#[test]
fn the_assignor_covers_every_partition_and_member_evenly_and_moves_few() {
    for partitions in [1, 3, 4, 7] {
        let bench = &mut start(Settings::default());
        bench.set_cluster([partitions, 0, 0], Duration::ZERO);
        let mut before: Vec<BTreeSet<i32>> = Vec::new();
        for members in 1..=9_usize {
            join(bench, &members.to_string());
            let after = (1..=members).map(|member| {
                let response = send(bench, &member.to_string(), 0, &["orders"]);
                let topics = response.assignment.unwrap().topic_partitions.into_iter();
                topics.flat_map(|topic| topic.partitions).collect()
            });
            let after: Vec<BTreeSet<i32>> = after.collect();
            let sizes = || after.iter().map(BTreeSet::len);
            let least = sizes().min().unwrap();
            let most = sizes().max().unwrap();
            assert!(least >= 1 && most - least <= 1, "{after:?}");
            for partition in (0..).take(partitions) {
                let sharing = after
                    .iter()
                    .filter(|assigned| assigned.contains(&partition))
                    .count();
                assert!(
                    (1..=members.div_ceil(partitions)).contains(&sharing),
                    "{after:?}"
                );
            }
            for (old, new) in before.iter().zip(&after) {
                assert!(
                    new.is_subset(old) || old.is_subset(new),
                    "{before:?} {after:?}"
                );
            }
            before = after;
        }
    }
}

#[test]
fn only_the_leader_that_loaded_last_may_write() {
    let (bench, first) = &mut loaded(Settings::default());
    assert_eq!((first.start.get(), first.ranges.len()), (10, 0));
    assert_eq!(write(bench, first, 1, 20), Ok(()));
    assert_eq!(load(bench, 0, 2), Err(ErrorCode::FencedLeaderEpoch));
    let mut previous = first.clone();
    for leader_epoch in [3, 4] {
        let next = load(bench, 0, leader_epoch).unwrap();
        assert_eq!((next.start.get(), &next.ranges), (20, &ranges(20)));
        bench.restart_compacted();
        assert_eq!(
            write(bench, &previous, 2, 30),
            Err(ErrorCode::FencedStateEpoch)
        );
        previous = next;
    }
    assert_eq!(offsets(bench), [(0, 0, 20, 4)]);
    bench.set_cluster([4, 1, 0], Duration::ZERO);
    assert_eq!(load(bench, 1, 0), Err(ErrorCode::UnknownTopicOrPartition));
}

#[test]
fn an_outdated_snapshot_or_a_failed_append_changes_nothing() {
    let (bench, owner) = &mut loaded(Settings::default());
    for (sequence, start, stored) in [
        (2, 30, 30),
        (1, 20, 30),
        (i32::MAX, 40, 40),
        (i32::MIN, 50, 50),
        (i32::MAX, 40, 50),
    ] {
        assert_eq!(write(bench, owner, sequence, start), Ok(()));
        assert_eq!(offsets(bench), [(0, 0, stored, 4)]);
    }
    bench.fail = Some(AppendFailed::TooLarge);
    assert!(write(bench, owner, i32::MIN + 1, 60).is_err());
    assert!(load(bench, 0, 9).is_err());
    bench.fail = None;
    assert_eq!(offsets(bench), [(0, 0, 50, 4)]);
    assert_eq!(write(bench, owner, i32::MIN + 1, 60), Ok(()));
}

#[test]
fn offsets_are_reset_and_deleted_only_without_members_and_that_fences_the_leader() {
    let (bench, owner) = &mut loaded(Settings::default());
    let delete = || ShareRequest::Delete(vec![topic_id(2), topic_id(0)]);
    assert_eq!(reset(bench, 0, 5), Err(ErrorCode::NonEmptyGroup));
    assert_eq!(admin(bench, delete()), Err(ErrorCode::NonEmptyGroup));
    assert_eq!(bench.delete_group(), ErrorCode::NonEmptyGroup);
    beat(bench, "a", -1);
    assert_eq!((reset(bench, 0, 5), reset(bench, 1, 7)), (Ok(()), Ok(())));
    assert_eq!(write(bench, owner, 1, 20), Err(ErrorCode::FencedStateEpoch));
    assert_eq!(load(bench, 0, 2), Err(ErrorCode::FencedLeaderEpoch));
    assert_eq!(admin(bench, delete()), Ok(vec![(0, 0, 5, 0)]));
    assert_eq!(offsets(bench), [(1, 0, 7, 0)]);
    assert_eq!(bench.delete_group(), ErrorCode::None);
    assert_eq!(write(bench, owner, 1, 20), Err(ErrorCode::GroupIdNotFound));
    bench.restart_compacted();
    assert_eq!(bench.state(), "Dead");
    assert!(bench.log.iter().all(|record| record.value.is_none()));

    // The new state has the same epochs as the deleted one, but the old owner must still be fenced.
    bench.pass(seconds(1));
    join(bench, "a");
    assert_eq!(
        load(bench, 0, 3).unwrap().owner.state_epoch,
        owner.owner.state_epoch
    );
    assert_eq!(write(bench, owner, 1, 20), Err(ErrorCode::FencedStateEpoch));
}

#[test]
fn a_reset_creates_the_group_and_decides_where_it_starts() {
    let bench = &mut start(Settings::default());
    assert_eq!(reset(bench, 0, 5), Ok(()));
    assert_eq!(
        (bench.group().group_type, bench.state()),
        ("share", "Empty")
    );
    assert_eq!(join(bench, "a"), "2 [0, 1, 2, 3]");
    assert_eq!(load(bench, 0, 0).unwrap().start.get(), 5);
}

#[test]
fn the_state_expires_with_the_group_and_not_while_it_has_members() {
    let (bench, _) = &mut loaded(short_retention());
    for _ in 0..5 {
        bench.pass(seconds(40));
        assert_eq!(beat(bench, "a", 2), "2");
    }
    beat(bench, "a", -1);
    bench.pass(seconds(99));
    assert_eq!(offsets(bench), [(0, 0, 10, 0)]);
    bench.pass(seconds(11));
    assert_eq!(bench.state(), "Dead");
}

#[test]
fn an_expiry_that_cannot_be_appended_waits_for_the_next_check() {
    let mut bench = start(short_retention());
    reset(&mut bench, 0, 5).unwrap();
    bench.wall_jump = seconds(100);
    let mut now = bench.now();
    now.instant = bench.shard.next_deadline().unwrap();
    let decision = bench.shard.due(now).unwrap();
    let responses = bench
        .shard
        .finish(now, decision, Err(AppendFailed::TooLarge));
    assert_eq!(responses, []);
    assert_eq!(bench.shard.next_deadline(), Some(now.instant + seconds(10)));
}

#[test]
fn the_state_of_a_deleted_topic_is_removed() {
    let bench = &mut start(short_retention());
    bench.set_cluster([1, 1, 0], Duration::ZERO);
    send(bench, "a", 0, &["orders", "payments"]);
    assert!(load(bench, 0, 0).is_ok() && load(bench, 1, 0).is_ok());
    bench.set_cluster([0, 1, 0], Duration::ZERO);
    bench.pass(seconds(10));
    assert_eq!(offsets(bench), [(1, 0, 10, 0)]);
    assert_eq!(beat(bench, "a", 2), "3 [0]");
}

#[test]
fn a_share_group_and_a_group_of_another_type_exclude_each_other() {
    let bench = &mut start(Settings::default());
    assert_eq!(bench.commit(commit("orders", 0, 1)), ErrorCode::None);
    assert_eq!(join(bench, "a"), "GROUP_ID_NOT_FOUND");
    assert_eq!(reset(bench, 0, 5), Err(ErrorCode::GroupIdNotFound));
    assert_eq!(load(bench, 0, 0), Err(ErrorCode::GroupIdNotFound));

    let (bench, _) = &mut loaded(Settings::default());
    beat(bench, "a", -1);
    assert_eq!(
        bench.commit(commit("orders", 0, 1)),
        ErrorCode::GroupIdNotFound
    );
    assert_eq!(
        bench.commit_in(1, commit("orders", 0, 1)),
        ErrorCode::GroupIdNotFound
    );
    assert_eq!(bench.beat(crate::consumer::join("c")), "GROUP_ID_NOT_FOUND");
    let ticket = bench.send_join(consumer("c"));
    assert_eq!(
        error(bench.join_reply(ticket).error_code),
        ErrorCode::InconsistentGroupProtocol
    );
}

/// The sample file pins the stored format, so every later release must be able to load it.
#[test]
fn the_sample_gives_the_same_state_as_new_records_also_when_compacted() {
    let written = &mut start(Settings::default());
    written.set_cluster_at(ChronikVersion::Baseline, [4, 0, 0], Duration::ZERO);
    join(written, "a");
    let owner = &load(written, 0, 3).unwrap();
    join(written, "b");
    join(written, "gone");
    beat(written, "gone", -1);
    write(written, owner, 1, 20).unwrap();
    assert_eq!(beat(written, "a", 2), "5 [0, 1]");
    let sample = expect_file!["share/records-level-1.txt"];
    assert!(
        written
            .log
            .iter()
            .any(|record| record.key.starts_with(&10_000_i16.to_be_bytes()))
    );

    let describe = || Request::DescribeShareGroups(vec!["g".into()]);
    let bench = &mut start(Settings::default()).load_hex(&sample.data());
    bench.set_cluster_at(ChronikVersion::Baseline, [4, 0, 0], Duration::ZERO);
    for _compacted in [false, true] {
        assert_eq!(bench.call(describe()), written.call(describe()));
        assert_eq!(offsets(bench)[0], (0, 0, 20, 4));
        assert_eq!(load(bench, 0, 3).unwrap().ranges, ranges(20));
        bench.restart_compacted();
    }
    bench.pass(seconds(45));
    assert_eq!(bench.state(), "Empty");
}

/// Returns the group's start offset in a partition of `orders` whose log end offset is 10.
fn first_offset(bench: &mut Bench, partition: i32) -> i64 {
    let load = ShareOperation::Load {
        leader_epoch: LeaderEpoch::new(0),
        start: Offset::new(10),
    };
    let request = ShareRequest::Operate(vec![(topic_id(0), PartitionId::new(partition), load)]);
    let Reply::ShareResults(Ok(mut results)) = bench.call(Request::Share("g".into(), request))
    else {
        panic!("the load was refused");
    };
    results.remove(0).unwrap().unwrap().start.get()
}

/// The sample file pins the stored format, so every later release must be able to load it.
#[test]
fn only_a_partition_added_after_the_group_began_to_read_starts_at_offset_0() {
    let (written, _) = &mut loaded(Settings::default());
    let sample = expect_file!["share/records-level-9.txt"];
    sample.assert_eq(&written.log_as_hex());
    let bench = &mut start(Settings::default()).load_hex(&sample.data());
    bench.set_cluster([7, 0, 0], Duration::ZERO);
    let added = [4, 5, 6].map(|partition| (0, partition, 0, 0));
    assert_eq!(offsets(bench), [&[(0, 0, 10, 0)], &added[..]].concat());
    for (partition, start) in [(6, 0), (3, 10), (4, 0), (1, 10)] {
        assert_eq!(first_offset(bench, partition), start, "{partition}");
        bench.restart_compacted();
    }
    beat(bench, "a", -1);
    admin(bench, ShareRequest::Delete(vec![topic_id(0)])).unwrap();
    assert_eq!(offsets(bench), []);
    join(bench, "a");
    assert_eq!(first_offset(bench, 5), 10);
}

#[test]
fn a_group_from_before_the_upgrade_skips_no_partition_that_is_added_afterwards() {
    let sample = expect_file!["share/records-level-1.txt"];
    let bench = &mut start(Settings::default()).load_hex(&sample.data());
    bench.set_cluster([4, 0, 0], Duration::ZERO);
    assert_eq!(
        [3, 2].map(|partition| first_offset(bench, partition)),
        [0, 0]
    );
}
