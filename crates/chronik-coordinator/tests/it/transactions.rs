//! Offsets in transactions.

use std::sync::Arc;

use chronik_coordinator::{
    AppendFailed, CoordinatorMemory, CoordinatorShard, DeleteTopic, OffsetCommit, OffsetDelete,
    Request, Settings,
};
use chronik_types::TransactionResult::{Abort, Commit};
use chronik_types::{ErrorCode, PartitionId, TopicId, Uuid};

use crate::bench::{Bench, commit, consumer, seconds, static_consumer};

const UNSTABLE: Result<i64, ErrorCode> = Err(ErrorCode::UnstableOffsetCommit);

#[test]
fn an_offset_is_unstable_until_its_marker_also_after_a_failover() {
    for (result, expected) in [
        (Commit, vec![Ok(2), Ok(7), Ok(3)]),
        (Abort, vec![Ok(1), Ok(7)]),
    ] {
        let mut bench = Bench::new();
        bench.commit(commit("orders", 0, 1));
        bench.commit(commit("orders", 1, 7));
        assert_eq!(bench.commit_in(9, commit("orders", 0, 2)), ErrorCode::None);
        assert_eq!(bench.commit_in(9, commit("refunds", 0, 3)), ErrorCode::None);
        bench.end(8, Commit);
        bench.fail = Some(AppendFailed::NotEnoughReplicas);
        assert_eq!(bench.end(9, result), ErrorCode::NotEnoughReplicas);
        bench.fail = None;
        for _ in 0..2 {
            assert_eq!(bench.fetch_all("g", true), [UNSTABLE, Ok(7), UNSTABLE]);
            assert_eq!(bench.fetch_all("g", false), [Ok(1), Ok(7)]);
            assert_eq!(
                (bench.fetch("orders", 0), bench.fetch("orders", 1)),
                (-1, 7)
            );
            bench.restart();
        }
        for _ in 0..2 {
            assert_eq!(bench.end(9, result), ErrorCode::None);
            assert_eq!(bench.fetch_all("g", true), expected);
            bench.restart();
        }
    }
}

#[test]
fn the_record_that_is_later_in_the_log_wins_whichever_commits_first() {
    let mut bench = Bench::new();
    bench.commit_in(1, commit("orders", 0, 10));
    bench.commit(commit("orders", 0, 11));
    bench.commit_in(1, commit("orders", 1, 20));
    bench.commit_in(2, commit("orders", 1, 21));
    bench.commit_in(1, commit("orders", 2, 30));
    bench.commit_in(3, commit("orders", 2, 31));
    bench.end(2, Commit);
    bench.end(3, Abort);
    bench.end(1, Commit);
    assert_eq!(bench.fetch_all("g", true), [Ok(11), Ok(21), Ok(30)]);
}

#[test]
fn a_transactional_commit_with_a_stale_member_or_generation_is_fenced() {
    let mut bench = Bench::new();
    let of = |generation, member: Option<&str>, instance: Option<&str>| OffsetCommit {
        generation,
        member: member.map(Into::into),
        instance: instance.map(Into::into),
        supports_member_epochs: false,
        ..commit("orders", 0, 1)
    };
    assert_eq!(
        bench.commit_in(1, of(Some(1), Some("m"), None)),
        ErrorCode::IllegalGeneration
    );
    let (ids, generation) = bench.stable(vec![consumer("one"), static_consumer("i")]);
    let member = Some(ids[0].as_str());
    let current = Some(generation);
    for (request, expected) in [
        (
            of(Some(generation - 1), member, None),
            ErrorCode::IllegalGeneration,
        ),
        (of(None, member, None), ErrorCode::IllegalGeneration),
        (of(current, Some("other"), None), ErrorCode::UnknownMemberId),
        (of(current, member, Some("i")), ErrorCode::FencedInstanceId),
        (of(current, member, None), ErrorCode::None),
        (of(None, None, None), ErrorCode::None),
    ] {
        assert_eq!(bench.commit_in(1, request.clone()), expected, "{request:?}");
        let pending = bench.shard.facts().pending_offsets;
        assert_eq!(pending, usize::from(expected == ErrorCode::None));
    }
}

#[test]
fn an_open_transaction_keeps_its_group_and_offset_from_expiring() {
    let mut bench = Bench::new();
    bench.commit(commit("orders", 0, 1));
    bench.commit(commit("orders", 1, 1));
    bench.commit_in(1, commit("orders", 0, 2));
    bench.pass(seconds(8 * 86_400));
    assert_eq!(bench.fetch_all("g", false), [Ok(1)]);
    assert_eq!(bench.fetch_all("g", true), [UNSTABLE]);
    bench.end(1, Abort);
    bench.pass(seconds(601));
    assert_eq!(bench.state(), "Dead");
}

#[test]
fn a_commit_does_not_bring_back_a_deleted_group_or_offset() {
    let delete_offset = Request::OffsetDelete(OffsetDelete {
        group: "g".into(),
        topics: vec![DeleteTopic {
            name: "orders".into(),
            partitions: vec![PartitionId::new(0)],
        }],
    });
    for request in [delete_offset, Request::DeleteGroups(vec!["g".into()])] {
        let mut bench = Bench::new();
        bench.commit_in(1, commit("orders", 0, 1));
        bench.send_request(request);
        bench.end(1, Commit);
        assert_eq!(bench.fetch_all("g", true), []);
        bench.restart();
        assert_eq!(bench.fetch_all("g", true), []);
    }
}

#[test]
fn deleting_a_topic_removes_its_pending_offsets_but_not_those_of_its_successor() {
    let [old, new] = [1, 2].map(|byte| TopicId::new(Uuid::from_bytes([byte; 16])));
    let of = |topic, partition, offset| {
        let mut request = commit("orders", partition, offset);
        request.topics[0].topic_id = Some(topic);
        request
    };
    for (fails_over, result, expected) in [(false, Commit, vec![Ok(3)]), (true, Abort, vec![])] {
        let mut bench = Bench::new();
        bench.commit_in(1, of(old, 0, 1));
        bench.commit(of(old, 1, 2));
        bench.commit_in(1, of(new, 1, 3));
        if fails_over {
            bench.restart();
            bench.shard.unknown_topics(|id| id == new);
        } else {
            let now = bench.now();
            bench.shard.topics_deleted(now, &[("orders".into(), old)]);
        }
        bench.pass(seconds(1));
        assert_eq!(bench.fetch_all("g", true), [UNSTABLE]);
        bench.end(1, result);
        bench.pass(seconds(1));
        assert_eq!(bench.fetch_all("g", true), expected);
    }
}

#[test]
fn pending_offsets_are_charged_to_the_memory_budget_until_their_marker() {
    let memory = Arc::new(CoordinatorMemory::new(10_000));
    let mut bench = Bench::with(Settings {
        memory_budget: Arc::clone(&memory),
        ..Settings::default()
    });
    bench.commit(commit("orders", 0, 1));
    let before = memory.used();
    let codes = (0..100).map(|producer| bench.commit_in(producer, commit("orders", 0, 2)));
    assert_eq!(
        Vec::from_iter(codes)[99],
        ErrorCode::InvalidCommitOffsetSize
    );
    assert!((10_000..=20_000).contains(&memory.used()), "{memory:?}");
    for producer in 0..100 {
        bench.end(producer, Abort);
    }
    assert_eq!(memory.used(), before);
}
