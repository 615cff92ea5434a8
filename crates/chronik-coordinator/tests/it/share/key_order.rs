//! Runs `Delivery` with key order on a small log, as a partition's leader does.

use std::collections::BTreeMap;

use chronik_coordinator::{
    AcquireLimit, BatchSpan, BlockingKey, Delivery, DeliverySettings, Demand, JobChange, KeyReads,
    RecordKey, ReleaseBackoff, SpanContent,
};
use chronik_types::{Instant, Timestamp};
use proptest::prelude::*;

use super::delivery::{ACCEPT, OWNER, REJECT, RELEASE, SETTINGS, ack, restore};
use super::*;
use crate::bench::cases;

const ORDERED: DeliverySettings = DeliverySettings {
    has_key_order: true,
    ..SETTINGS
};

struct Leader {
    delivery: Delivery,
    settings: DeliverySettings,
    /// Each record's key by offset. Every record is a batch.
    log: BTreeMap<i64, Option<u8>>,
    log_end: i64,
    now: Instant,
}

impl Leader {
    fn new(keys: impl IntoIterator<Item = Option<u8>>, settings: DeliverySettings) -> Self {
        let mut log: BTreeMap<_, _> = (0..).zip(keys).collect();
        // Compaction never removes the last record.
        let log_end = i64::try_from(log.len()).unwrap() + 1;
        log.insert(log_end - 1, None);
        Self {
            delivery: restore(0, Vec::new(), &settings),
            settings,
            log,
            log_end,
            now: Instant::default(),
        }
    }

    fn fetch(&mut self, member: &str, records: i64, fetches: usize) -> Vec<i64> {
        let Self {
            delivery,
            settings,
            log,
            now,
            ..
        } = self;
        let limit = AcquireLimit {
            records,
            is_exact: true,
        };
        let demand = Demand {
            limit,
            fetches,
            offsets_max: 1000,
            key_reads: KeyReads::Ahead,
        };
        delivery.configure(settings);
        delivery.expire(*now, settings);
        delivery.settle_failures(Timestamp::from_millis(0), settings);
        while let Some(plan) = delivery.plan_read(Offset::new(self.log_end), demand, settings) {
            let from = plan.from.get();
            let read = log
                .range(from..)
                .take(usize::try_from(plan.offsets).unwrap());
            let Some(limit) = plan.limit else {
                let keys = read.map(|(offset, key)| RecordKey {
                    offset: *offset,
                    hash: key.map(u64::from),
                });
                let keys: Vec<_> = keys.collect();
                let examined = from..keys.last().unwrap().offset + 1;
                delivery.index_keys(&[examined], &keys, settings);
                delivery.check_invariants();
                continue;
            };
            let batches = read.map(|(offset, _)| BatchSpan {
                offsets: *offset..offset + 1,
                content: SpanContent::Records,
            });
            let acquired = delivery.acquire(
                &member.into(),
                (plan.from, &batches.collect::<Vec<_>>()),
                limit,
                *now,
                settings,
            );
            delivery.check_invariants();
            if !acquired.is_empty() {
                return acquired
                    .into_iter()
                    .flat_map(|range| range.offsets)
                    .collect();
            }
        }
        Vec::new()
    }

    fn acknowledge(&mut self, member: &str, offset: i64, kind: i8) -> bool {
        let acknowledged = self.delivery.acknowledge(
            &member.into(),
            &[ack(offset, offset, &[kind])],
            self.now,
            &self.settings,
        );
        self.delivery
            .settle_failures(Timestamp::from_millis(0), &self.settings);
        self.delivery.check_invariants();
        acknowledged.is_ok()
    }

    fn fail_over(&mut self) {
        let snapshot = ShareSnapshot {
            owner: OWNER,
            sequence: 0,
            start: self.delivery.start(),
            ranges: self.delivery.ranges(),
            failed: self.delivery.failed().pages().cloned().collect(),
        };
        self.delivery = Delivery::restore(&snapshot, &self.settings);
    }

    /// The offsets of the failed jobs that are being retried, or of the others.
    fn failed(&self, is_retrying: bool) -> BTreeSet<i64> {
        let ranges = self.delivery.failed().ranges(0..i64::MAX);
        ranges
            .filter(|(_, failure)| failure.is_retrying == is_retrying)
            .flat_map(|(offsets, _)| offsets)
            .collect()
    }

    /// Whether a snapshot has the record as accepted or archived.
    fn is_finished(&self, offset: i64) -> bool {
        use chronik_coordinator::StoredState::{Acknowledged, Archived};
        let mut ranges = self.delivery.ranges().into_iter();
        offset < self.delivery.start().get()
            || ranges.any(|range| {
                (range.first..=range.last).contains(&offset)
                    && matches!(range.state, Acknowledged | Archived)
            })
    }
}

#[test]
fn a_stuck_key_holds_up_only_itself_until_its_own_records_fill_the_window() {
    let keys = (0..3000_u32).map(|offset| Some(u8::try_from(offset % 20).unwrap()));
    let mut leader = Leader::new(keys, ORDERED);
    assert_eq!(leader.fetch("slow", 1, 1), [0]);
    let mut accepted = 0;
    while let fetched @ [_, ..] = &leader.fetch("a", 500, 1)[..] {
        assert_eq!(leader.delivery.blocking_key(Offset::new(0), &ORDERED), None);
        for offset in fetched {
            assert!(offset % 20 != 0 && leader.acknowledge("a", *offset, ACCEPT));
            accepted += 1;
        }
    }
    // The window has the first 100 records of the stuck key, and the snapshot one range between each two.
    assert_eq!(accepted, 99 * 19);
    assert_eq!(leader.delivery.ranges().len(), 99);
    let blocking = leader
        .delivery
        .blocking_key(Offset::new(leader.log_end), &ORDERED);
    assert_eq!(
        blocking,
        Some(BlockingKey {
            offset: 0,
            records: 100
        })
    );
    assert!(leader.acknowledge("slow", 0, REJECT));
    assert_eq!(leader.fetch("a", 500, 1), [20]);
    assert_eq!(leader.fetch("a", 500, 1), [1981]);
}

#[test]
fn a_few_keys_that_fill_the_window_are_reported_only_if_they_fail() {
    let backoff = Some(ReleaseBackoff {
        initial: seconds(2),
        max: seconds(9),
        is_exponential: true,
        skips_first: false,
    });
    let mut leader = Leader::new(
        (0..200).map(|offset| Some(offset % 5)),
        DeliverySettings { backoff, ..ORDERED },
    );
    let blocking = |leader: &Leader| {
        leader
            .delivery
            .blocking_key(Offset::new(leader.log_end), &leader.settings)
    };
    let held = leader.fetch("a", 500, 1);
    assert_eq!(blocking(&leader), None);
    for offset in held {
        assert!(leader.acknowledge("a", offset, RELEASE));
    }
    assert_eq!(blocking(&leader).map(|key| key.records), Some(20));
}

#[test]
fn the_keys_are_divided_among_the_members() {
    let mut leader = Leader::new((0..200).map(|offset| Some(offset % 40)), ORDERED);
    for (member, waiting) in [("a", 4), ("b", 3), ("c", 2), ("d", 1)] {
        assert_eq!(leader.fetch(member, 500, waiting).len(), 10);
    }
    assert_eq!(leader.fetch("e", 500, 1), [0; 0]);
}

#[test]
fn without_key_order_a_held_record_leaves_room_for_all_later_ones() {
    let mut leader = Leader::new([None; 1000], SETTINGS);
    assert_eq!(leader.fetch("slow", 1, 1), [0]);
    let mut finished = 0;
    while let fetched @ [_, ..] = &leader.fetch("a", 30, 1)[..] {
        for offset in fetched {
            assert!(leader.acknowledge(
                "a",
                *offset,
                if offset % 2 == 0 { ACCEPT } else { REJECT }
            ));
            finished += 1;
        }
    }
    assert_eq!(
        (
            finished,
            leader.failed(false).len(),
            leader.delivery.ranges().len()
        ),
        (1000, 500, 1)
    );
}

#[test]
fn retried_jobs_keep_their_order_and_wait_for_a_running_job_of_their_key() {
    let mut leader = Leader::new([Some(1); 1202], ORDERED);
    for offset in 0..1200 {
        assert!(leader.fetch("a", 1, 1) == [offset] && leader.acknowledge("a", offset, REJECT));
    }
    assert_eq!(leader.fetch("a", 1, 1), [1200]);
    assert_eq!(
        leader.delivery.change_failed(0..1200, JobChange::Retry),
        1200
    );
    assert_eq!(leader.fetch("b", 500, 1), [1202]);
    assert!(!leader.acknowledge("a", 0, ACCEPT) && !leader.acknowledge("a", 1199, ACCEPT));
    assert!(leader.acknowledge("a", 1200, ACCEPT));
    for offset in 0..1200 {
        if offset == 700 {
            leader.fail_over();
        }
        assert_eq!(leader.fetch("a", 1, 1), [offset]);
        assert_eq!(leader.delivery.unfinished_ranges().next().unwrap().count, 1);
        assert!(leader.acknowledge("a", offset, ACCEPT));
        assert_eq!(leader.delivery.start().get(), 1201);
    }
    assert_eq!(leader.delivery.failed().weight(), 0);
}

#[test]
fn an_index_above_a_lowered_limit_keeps_its_first_keys() {
    let mut leader = Leader::new((0..200).map(Some), ORDERED);
    leader.fetch("a", 1, 1);
    leader.delivery.configure(&DeliverySettings {
        locks_max: 40,
        ..ORDERED
    });
    leader.delivery.check_invariants();
    assert_eq!(leader.delivery.indexed_records(), 40);
}

#[derive(Clone, Debug)]
enum Step {
    /// Retries or discards the failed jobs from this offset on.
    Change(JobChange, i64),
    Fetch(i64),
    /// Acknowledges one of the held records.
    Acknowledge(usize, i8),
    Wait(u64),
    WriteDeadLetters,
    Compact(i64),
    DeleteBelow(i64),
    FailOver,
    ToggleOrder,
}

fn step() -> impl Strategy<Value = Step> {
    let kind = prop::sample::select(vec![ACCEPT, ACCEPT, RELEASE, REJECT]);
    prop_oneof![
        8 => (1..6_i64).prop_map(Step::Fetch),
        16 => (any::<usize>(), kind).prop_map(|(index, kind)| Step::Acknowledge(index, kind)),
        2 => (1..40_u64).prop_map(Step::Wait),
        2 => Just(Step::WriteDeadLetters),
        2 => (0..40_i64).prop_map(Step::Compact),
        1 => (0..10_i64).prop_map(Step::DeleteBelow),
        1 => Just(Step::FailOver),
        2 => (0..40_i64).prop_map(|from| Step::Change(JobChange::Retry, from)),
        1 => (0..40_i64).prop_map(|from| Step::Change(JobChange::Discard, from)),
        1 => Just(Step::ToggleOrder),
    ]
}

proptest! {
    #![proptest_config(cases(256))]

    #[test]
    fn no_record_overtakes_its_key_and_each_ends_accepted_failed_or_discarded(
        keys in prop::collection::vec(prop::option::weighted(0.9, 0..4_u8), 40),
        steps in prop::collection::vec(step(), 0..150),
        locks_max in 3..30_i64,
    ) {
        let backoff = ReleaseBackoff { initial: seconds(2), max: seconds(9), is_exponential: true, skips_first: false };
        let backoff = Some(backoff);
        let mut leader = Leader::new(keys, DeliverySettings { locks_max, backoff, has_dead_letters: true, ..ORDERED });
        let mut held = Vec::new();
        let mut ended = BTreeSet::new();
        let ending = [Step::Wait(40), Step::WriteDeadLetters, Step::Fetch(1), Step::Acknowledge(usize::MAX, ACCEPT)];
        for step in steps.into_iter().chain(ending.into_iter().cycle().take(4 * 50)) {
            let start = leader.delivery.start();
            match step {
                Step::Fetch(records) => for offset in leader.fetch("a", records, 1) {
                    let is_retry = leader.is_finished(offset);
                    let key = leader.log[&offset].filter(|_| leader.settings.has_key_order && !is_retry);
                    let before = leader.log.range(..offset);
                    for (earlier, _) in before.filter(|(_, other)| key.is_some() && **other == key) {
                        prop_assert!(leader.is_finished(*earlier), "{offset} overtakes {earlier}");
                    }
                    prop_assert!(!ended.contains(&offset), "{offset} is delivered after its end");
                    held.push(offset);
                },
                Step::Acknowledge(index, kind) if !held.is_empty() => {
                    let index = if index == usize::MAX { held.len() - 1 } else { index % held.len() };
                    let offset = held.remove(index);
                    if leader.acknowledge("a", offset, kind) && kind == ACCEPT {
                        ended.insert(offset);
                    }
                }
                Step::Acknowledge(..) => {}
                Step::Wait(time) => leader.now = leader.now + seconds(time),
                Step::WriteDeadLetters => {
                    let letters: Vec<_> = leader.delivery.dead_letters(usize::MAX);
                    leader.delivery.finish_letters(&letters);
                }
                Step::Compact(offset) => drop(leader.log.remove(&offset)),
                Step::DeleteBelow(offset) => {
                    leader.log = leader.log.split_off(&offset);
                    leader.delivery.skip_to(Offset::new(offset));
                }
                Step::Change(change, from) => {
                    ended.extend(leader.failed(false).range(from..).filter(|_| change == JobChange::Discard));
                    leader.delivery.change_failed(from..i64::MAX, change);
                }
                Step::FailOver => leader.fail_over(),
                Step::ToggleOrder => leader.settings.has_key_order ^= true,
            }
            leader.delivery.check_invariants();
            prop_assert!(leader.delivery.start() >= start);
        }
        let failed = leader.failed(false);
        for offset in leader.log.keys() {
            prop_assert!(ended.contains(offset) != failed.contains(offset), "{offset} is lost, or has two ends");
        }
        prop_assert!(leader.failed(true).is_empty());
        prop_assert_eq!(leader.delivery.start().get(), leader.log_end);
    }
}
