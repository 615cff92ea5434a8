//! Retention (KIP-211): when offsets and groups expire.

use std::time::Duration;

use chronik_coordinator::{AppendFailed, CoordinatorShard, OffsetCommit, Settings};
use chronik_protocol::Str;
use chronik_types::{ErrorCode, TopicId, Uuid};

use crate::bench::{Bench, commit, consumer, seconds};

/// The default offset retention (`offsets.retention.minutes`) and, below it, the default
/// `offsets.retention.check.interval.ms`.
const WEEK: Duration = Duration::from_secs(7 * 86_400);
const CHECK: Duration = Duration::from_secs(600);

/// Advances the clock by `time` while the member keeps its session alive with heartbeats.
fn keep_alive(bench: &mut Bench, member: &Str, generation: i32, time: Duration) {
    let step = seconds(1_500);
    for _ in 0..time.as_secs().div_ceil(step.as_secs()) {
        bench.pass(step);
        let code = bench.heartbeat(member, generation);
        assert_eq!(code, ErrorCode::None);
    }
}

fn long_lived(client: &str) -> chronik_coordinator::JoinGroup {
    chronik_coordinator::JoinGroup {
        session_timeout: seconds(1_800),
        ..consumer(client)
    }
}

#[test]
fn a_group_may_be_evicted_only_a_week_after_its_last_commit() {
    let mut bench = Bench::new();
    bench.commit(commit("orders", 0, 1));
    let evictable = |after: Duration| {
        let millis = bench.now().wall.as_millis() + i64::try_from(after.as_millis()).unwrap();
        bench
            .shard
            .evictable(chronik_types::Timestamp::from_millis(millis))
            .len()
    };
    assert_eq!(
        [evictable(WEEK - seconds(1)), evictable(WEEK + seconds(1))],
        [0, 1]
    );
}

#[test]
fn offsets_without_a_group_expire_a_week_after_their_commit() {
    let mut bench = Bench::new();
    bench.commit(commit("orders", 0, 1));
    bench.pass(WEEK / 2);
    bench.commit(commit("orders", 1, 1));
    bench.pass(WEEK / 2 - seconds(1));
    assert_eq!(bench.fetch("orders", 0), 1);
    bench.pass(CHECK + seconds(1));
    assert_eq!(bench.fetch("orders", 0), -1);
    assert_eq!(bench.fetch("orders", 1), 1);
    bench.pass(WEEK / 2);
    assert_eq!(bench.state(), "Dead");
    bench.restart();
    assert_eq!(bench.state(), "Dead");
}

#[test]
fn offsets_of_an_empty_group_expire_a_week_after_the_last_member_left() {
    let mut bench = Bench::new();
    bench.commit(commit("orders", 0, 1));
    bench.commit(commit("payments", 0, 1));
    let (ids, generation) = bench.stable(vec![long_lived("one")]);
    keep_alive(&mut bench, &ids[0], generation, WEEK / 2);
    bench.leave(&[(Some(&ids[0]), None)]);
    bench.restart();
    bench.pass(WEEK - seconds(1));
    assert_eq!(bench.fetch("orders", 0), 1);
    assert_eq!(bench.fetch("payments", 0), 1);
    bench.pass(CHECK + seconds(1));
    assert_eq!(bench.state(), "Dead");
}

#[test]
fn only_offsets_of_unsubscribed_topics_expire_in_a_stable_group() {
    let mut bench = Bench::new();
    bench.commit(commit("orders", 0, 1));
    bench.commit(commit("payments", 0, 1));
    let (ids, generation) = bench.stable(vec![long_lived("one")]);
    keep_alive(&mut bench, &ids[0], generation, WEEK + CHECK * 4);
    assert_eq!(bench.fetch("orders", 0), 1);
    assert_eq!(bench.fetch("payments", 0), -1);
    assert_eq!(bench.state(), "Stable");
}

#[test]
fn no_offset_expires_in_a_group_whose_subscriptions_cannot_be_parsed() {
    let mut bench = Bench::new();
    bench.commit(commit("orders", 0, 1));
    let mut join = long_lived("one");
    join.protocols[0].metadata = b"\0".as_slice().into();
    let (ids, generation) = bench.stable(vec![join]);
    keep_alive(&mut bench, &ids[0], generation, WEEK * 2);
    assert_eq!(bench.fetch("orders", 0), 1);
}

#[test]
fn tombstones_of_expired_offsets_are_batched_within_the_size_limit() {
    let mut bench = Bench::with(Settings {
        batch_bytes_max: 2_000,
        ..Settings::default()
    });
    for partition in 0..200 {
        bench.commit(commit("orders", partition, 1));
    }
    bench.pass(WEEK + CHECK * 2);
    assert_eq!(bench.state(), "Dead");
    assert_eq!(bench.shard.facts().offsets, 0);
    assert!(bench.largest_batch > 1_900, "tombstones share a batch");
    assert!(bench.largest_batch <= 2_000);
}

#[test]
fn the_expiry_checks_of_groups_are_spread_out_after_a_restart() {
    let mut bench = Bench::new();
    for group in 0..200 {
        bench.commit(OffsetCommit {
            group: format!("group-{group}").into(),
            ..commit("orders", 0, 1)
        });
    }
    bench.pass(WEEK - seconds(1));
    bench.restart();
    bench.pass(seconds(30));
    let left = bench.shard.facts().offsets;
    assert!(
        (50..150).contains(&left),
        "{left} are left after half of the first minute"
    );
    bench.pass(CHECK);
    assert_eq!(bench.shard.facts().offsets, 0);
}

#[test]
fn an_offset_with_its_own_retention_expires_after_that_time() {
    let mut bench = Bench::new();
    bench.commit(OffsetCommit {
        retention: Some(CHECK * 3),
        ..commit("orders", 0, 1)
    });
    bench.commit(commit("orders", 1, 1));
    bench.restart();
    bench.pass(CHECK * 3 - seconds(1));
    assert_eq!(bench.fetch("orders", 0), 1);
    bench.pass(CHECK);
    assert_eq!(bench.fetch("orders", 0), -1);
    assert_eq!(bench.fetch("orders", 1), 1);
}

#[test]
fn expiry_is_retried_after_a_failed_append() {
    let mut bench = Bench::new();
    bench.commit(commit("orders", 0, 1));
    bench.fail = Some(AppendFailed::Storage);
    bench.pass(WEEK + CHECK);
    assert_eq!(bench.fetch("orders", 0), 1);
    bench.fail = None;
    bench.pass(CHECK);
    assert_eq!(bench.state(), "Dead");
}

#[test]
fn many_expired_offsets_are_deleted_in_several_batches() {
    let mut bench = Bench::new();
    for partition in 0..2_500 {
        bench.commit(commit("orders", partition, 1));
    }
    bench.pass(WEEK + CHECK);
    assert_eq!(bench.state(), "Dead");
    assert_eq!(bench.log.len(), 5_000);
}

#[test]
fn an_empty_group_without_offsets_is_removed_at_the_next_check() {
    let mut bench = Bench::new();
    let (ids, _) = bench.stable(vec![consumer("one")]);
    bench.leave(&[(Some(&ids[0]), None)]);
    assert_eq!(bench.state(), "Empty");
    bench.pass(CHECK);
    assert_eq!(bench.state(), "Dead");
    bench.restart();
    assert_eq!(bench.state(), "Dead");
}

#[test]
fn a_group_with_only_pending_members_is_removed_once_they_time_out() {
    let mut bench = Bench::new();
    bench.get_id(long_lived("one"));
    bench.pass(CHECK * 2);
    assert_eq!(bench.state(), "Empty");
    assert_eq!(bench.group().pending_members, 1);
    bench.pass(CHECK * 2);
    assert_eq!(bench.state(), "Dead");
    assert_eq!(bench.shard.next_deadline(), None);
}

#[test]
fn an_unstored_group_without_offsets_is_removed_even_if_appends_fail() {
    let mut bench = Bench::new();
    // The group is created by a commit, so the log has no record of the group itself.
    bench.commit(commit("orders", 0, 1));
    let (id, ticket) = bench.join_with_id(consumer("one"));
    bench.pass(seconds(3));
    bench.join_reply(ticket);
    let deleted = [("orders".into(), TopicId::new(Uuid::ZERO))];
    bench.shard.topics_deleted(bench.now(), &deleted);
    bench.pass(seconds(1));
    assert_eq!(bench.fetch("orders", 0), -1);
    bench.fail = Some(AppendFailed::TimedOut);
    bench.leave(&[(Some(&id), None)]);
    assert_eq!(bench.state(), "Empty");
    bench.pass(CHECK);
    assert_eq!(bench.state(), "Dead");
}

#[test]
fn offsets_expire_at_the_next_check_after_the_wall_clock_jumps_ahead() {
    for checks_before in [0, 2] {
        let mut bench = Bench::new();
        bench.commit(commit("orders", 0, 1));
        bench.pass(CHECK * checks_before);
        bench.wall_jump = WEEK;
        bench.pass(CHECK);
        assert_eq!(bench.fetch("orders", 0), -1);
    }
}

#[test]
fn offsets_expire_although_the_coordinator_restarts_more_often_than_it_checks() {
    let mut bench = Bench::new();
    bench.commit(commit("orders", 0, 1));
    bench.wall_jump = WEEK;
    bench.restart();
    assert_eq!(bench.fetch("orders", 0), 1);
    bench.pass(seconds(60));
    assert_eq!(bench.fetch("orders", 0), -1);
}

#[test]
fn after_a_long_shutdown_groups_have_a_whole_check_interval_to_return() {
    let mut bench = Bench::new();
    bench.commit(commit("orders", 0, 1));
    bench.wall_jump = WEEK;
    bench.serving_since = Some(bench.now().instant);
    bench.restart();
    bench.pass(CHECK - seconds(1));
    assert_eq!(bench.fetch("orders", 0), 1);
    bench.pass(seconds(1));
    // A later failover does not restart the grace period.
    bench.restart();
    bench.pass(seconds(60));
    assert_eq!(bench.fetch("orders", 0), -1);
}

#[test]
fn a_group_without_members_outlives_its_last_offset_until_the_next_check() {
    for is_topic_deleted in [false, true] {
        let mut bench = Bench::new();
        bench.commit(commit("orders", 0, 1));
        if is_topic_deleted {
            let deleted = [("orders".into(), TopicId::new(Uuid::ZERO))];
            bench.shard.topics_deleted(bench.now(), &deleted);
        } else {
            crate::offsets::delete(&mut bench, "orders");
        }
        bench.pass(seconds(1));
        assert_eq!((bench.fetch("orders", 0), bench.state()), (-1, "Empty"));
        bench.restart();
        assert_eq!(bench.state(), "Empty");
        bench.pass(CHECK);
        assert_eq!(bench.state(), "Dead");
    }
}

#[test]
fn offsets_do_not_expire_until_the_wall_clock_is_trusted_again() {
    let mut bench = Bench::new();
    bench.commit(commit("orders", 0, 1));
    bench.wall_jump = WEEK;
    for (is_suspended, offset) in [(true, 1), (false, -1)] {
        bench.is_expiry_suspended = is_suspended;
        bench.pass(CHECK);
        assert_eq!(bench.fetch("orders", 0), offset);
    }
}
