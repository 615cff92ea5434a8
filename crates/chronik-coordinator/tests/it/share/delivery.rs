//! Checks `Delivery` against a model that keeps one state for each offset. Failed jobs are checked in `key_order`.

use std::ops::Range;

use chronik_coordinator::{
    Acknowledgement, AcquireLimit, Acquired, BatchSpan, Delivery, DeliverySettings, ReleaseBackoff,
    ShareOwner, SpanContent, StoredRange, StoredState,
};
use chronik_protocol::FailureReason;
use chronik_types::{Instant, Timestamp};
use proptest::prelude::*;

use super::*;
use crate::bench::cases;

pub(super) const ACCEPT: i8 = 1;
pub(super) const RELEASE: i8 = 2;
pub(super) const REJECT: i8 = 3;
const RENEW: i8 = 4;
const MEMBERS: [&str; 3] = ["a", "b", "c"];
pub(super) const SETTINGS: DeliverySettings = DeliverySettings {
    lock_duration: Duration::from_secs(30),
    count_limit: 5,
    locks_max: 100,
    may_renew: true,
    has_dead_letters: false,
    keeps_failed_jobs: true,
    backoff: None,
    has_key_order: false,
};

pub(super) const OWNER: ShareOwner = ShareOwner {
    leader_epoch: 0,
    state_epoch: 0,
    created_at: Timestamp::from_millis(0),
};

pub(super) fn restore(
    start: i64,
    ranges: Vec<StoredRange>,
    settings: &DeliverySettings,
) -> Delivery {
    let start = Offset::new(start);
    Delivery::restore(
        &ShareSnapshot {
            owner: OWNER,
            sequence: 0,
            start,
            ranges,
            failed: Vec::new(),
        },
        settings,
    )
}

pub(super) fn ack(first: i64, last: i64, types: &[i8]) -> Acknowledgement {
    Acknowledgement {
        first,
        last,
        types: types.to_vec(),
        ..Acknowledgement::default()
    }
}

/// Acquires records for member `a` from a log that has a single batch.
fn acquire(
    delivery: &mut Delivery,
    offsets: Range<i64>,
    records: i64,
    is_exact: bool,
) -> Vec<Acquired> {
    let batches = [BatchSpan {
        offsets,
        content: SpanContent::Records,
    }];
    let from = delivery.next_offset(&SETTINGS).unwrap();
    let limit = AcquireLimit { records, is_exact };
    delivery.acquire(
        &"a".into(),
        (from, &batches),
        limit,
        Instant::default(),
        &SETTINGS,
    )
}

fn acknowledge(delivery: &mut Delivery, all: &[Acknowledgement]) -> Result<(), ErrorCode> {
    Acknowledgement::validate(all, true)
        .and_then(|()| delivery.acknowledge(&"a".into(), all, Instant::default(), &SETTINGS))
        .map_err(|refusal| refusal.code)
}

#[test]
fn only_the_record_that_crashes_its_consumer_fails() {
    for poison in [0, 17, 39] {
        let mut delivery = restore(0, Vec::new(), &SETTINGS);
        let mut accepted = BTreeSet::new();
        let mut attempts = 0;
        while delivery.start().get() < 40 {
            let acquired = acquire(&mut delivery, 0..40, 500, false);
            let offsets: Vec<i64> = acquired
                .into_iter()
                .flat_map(|range| range.offsets)
                .collect();
            assert!(!offsets.is_empty());
            if offsets.contains(&poison) {
                attempts += 1;
                delivery.release_member(&"a".into(), Instant::default(), &SETTINGS);
                delivery.settle_failures(Timestamp::from_millis(0), &SETTINGS);
                continue;
            }
            let all: Vec<_> = offsets
                .iter()
                .map(|offset| ack(*offset, *offset, &[ACCEPT]))
                .collect();
            acknowledge(&mut delivery, &all).unwrap();
            accepted.extend(offsets);
        }
        assert_eq!((accepted.len(), attempts), (39, 5));
        assert_eq!(delivery.failed().counts().failed, 1);
    }
}

#[test]
fn invalid_acknowledgements_get_the_codes_of_kafka_and_change_nothing() {
    use ErrorCode::{InvalidRecordState, InvalidRequest};
    let mut delivery = restore(10, Vec::new(), &SETTINGS);
    assert_eq!(
        acknowledge(&mut delivery, &[ack(10, 10, &[ACCEPT])]),
        Err(InvalidRecordState)
    );
    acquire(&mut delivery, 10..20, 5, true);
    let before = delivery.clone();
    let valid = ack(10, 11, &[ACCEPT]);
    for (second, code) in [
        (ack(11, 12, &[ACCEPT]), InvalidRequest),
        (ack(13, 12, &[ACCEPT]), InvalidRequest),
        (ack(12, 14, &[ACCEPT, ACCEPT]), InvalidRequest),
        (ack(12, 12, &[]), InvalidRequest),
        (ack(12, 12, &[5]), InvalidRequest),
        (ack(12, 12, &[-1]), InvalidRequest),
        (ack(12, 20, &[ACCEPT]), InvalidRequest),
        (ack(12, i64::MAX, &[ACCEPT]), InvalidRequest),
        (ack(12, i64::MAX - 1, &[ACCEPT]), InvalidRequest),
        (ack(i64::MIN, i64::MAX, &[ACCEPT, ACCEPT]), InvalidRequest),
        (ack(12, 15, &[ACCEPT]), InvalidRecordState),
    ] {
        let all = [valid.clone(), second];
        assert_eq!(acknowledge(&mut delivery, &all), Err(code), "{all:?}");
        assert_eq!(delivery, before);
    }
    let renewal = [ack(10, 10, &[RENEW])];
    assert_eq!(
        Acknowledgement::validate(&renewal, false).unwrap_err().code,
        InvalidRequest
    );
    let settings = DeliverySettings {
        may_renew: false,
        ..SETTINGS
    };
    let refused = delivery.acknowledge(&"a".into(), &renewal, Instant::default(), &settings);
    assert_eq!(refused.unwrap_err().code, InvalidRecordState);
    assert_eq!(acknowledge(&mut delivery, &[ack(0, 9, &[REJECT])]), Ok(()));
    assert_eq!(delivery.ranges(), []);
}

const BACKOFF: ReleaseBackoff = ReleaseBackoff {
    initial: Duration::from_secs(2),
    max: Duration::from_secs(60),
    is_exponential: true,
    skips_first: false,
};

#[test]
fn the_backoff_doubles_with_20_percent_jitter_up_to_the_maximum() {
    let fixed = ReleaseBackoff {
        is_exponential: false,
        ..BACKOFF
    };
    let after_first = ReleaseBackoff {
        skips_first: true,
        ..BACKOFF
    };
    assert_eq!(after_first.wait(1, instant(0)), None);
    for (backoff, count, expected) in [
        (BACKOFF, 1, (1600, 2400)),
        (BACKOFF, 4, (12_800, 19_200)),
        (BACKOFF, i16::MAX, (48_000, 60_000)),
        (fixed, 4, (1600, 2400)),
        (after_first, 2, (1600, 2400)),
    ] {
        let waits =
            (0..5000).map(|second| backoff.wait(count, instant(second)).unwrap().as_millis());
        assert_eq!(waits.clone().min().zip(waits.max()), Some(expected));
    }
}

#[test]
fn later_records_pass_a_waiting_one_until_the_backoff_is_turned_off() {
    let settings = DeliverySettings {
        backoff: Some(BACKOFF),
        ..SETTINGS
    };
    let mut delivery = restore(0, Vec::new(), &settings);
    acquire(&mut delivery, 0..10, 1, true);
    delivery
        .acknowledge(&"a".into(), &[ack(0, 0, &[RELEASE])], instant(0), &settings)
        .unwrap();
    delivery.expire(instant(1), &settings);
    assert_eq!(acquire(&mut delivery, 0..10, 10, true)[0].offsets, 1..10);
    delivery.expire(instant(1), &SETTINGS);
    assert_eq!(
        acquire(&mut delivery, 0..10, 10, true),
        [Acquired {
            offsets: 0..1,
            count: 2
        }]
    );
}

#[test]
fn a_request_for_no_records_acquires_none() {
    for (records, is_exact) in [(0, true), (-1, true), (0, false), (i64::MIN, false)] {
        let mut delivery = restore(0, Vec::new(), &SETTINGS);
        assert_eq!(acquire(&mut delivery, 0..10, records, is_exact), []);
    }
}

#[test]
fn a_read_that_began_beyond_a_reloaded_window_acquires_and_skips_nothing() {
    let mut delivery = restore(0, Vec::new(), &SETTINGS);
    let batches = [BatchSpan {
        offsets: 10..20,
        content: SpanContent::Records,
    }];
    let limit = AcquireLimit {
        records: 5,
        is_exact: false,
    };
    let read = (Offset::new(10), &batches[..]);
    assert_eq!(
        delivery.acquire(&"a".into(), read, limit, Instant::default(), &SETTINGS),
        []
    );
    assert_eq!(delivery.next_offset(&SETTINGS), Some(Offset::new(0)));
}

#[test]
fn extreme_offsets_do_not_overflow() {
    let mut delivery = restore(i64::MIN, Vec::new(), &SETTINGS);
    let last = i64::MAX - 3..i64::MAX;
    assert_eq!(
        acquire(&mut delivery, last.clone(), i64::MAX, false)[0].offsets,
        last
    );
    acknowledge(&mut delivery, &[ack(0, i64::MAX - 1, &[ACCEPT])]).unwrap();
    assert_eq!(delivery.start().get(), i64::MAX);
    assert_eq!(acquire(&mut delivery, 0..10, 1, true), []);

    let range = StoredRange {
        first: 5,
        last: i64::MAX,
        state: StoredState::Archived,
        count: 1,
    };
    let mut delivery = restore(i64::MIN, vec![range], &SETTINGS);
    assert_eq!(delivery.next_offset(&SETTINGS), Some(Offset::new(i64::MIN)));
    delivery.skip_to(Offset::new(5));
    assert_eq!(delivery.start().get(), i64::MAX);
}

#[test]
fn one_huge_batch_does_not_make_a_huge_window() {
    let acquired = acquire(&mut restore(0, Vec::new(), &SETTINGS), 0..1 << 30, 1, false);
    assert_eq!(acquired[0].offsets, 0..10_100);
}

#[derive(Clone, Copy, PartialEq, Debug)]
enum Record {
    Available,
    /// Acquired by this member, with a lock that expires at this second.
    Held(usize, u64),
    Waiting(Instant),
    Accepted,
    Archiving,
    Archived,
}

#[derive(Clone, Debug)]
enum Action {
    Acquire {
        member: usize,
        records: i64,
        is_exact: bool,
        is_cancelled: bool,
    },
    /// Acknowledges consecutive offsets. If `is_held` is set, the first is an offset that the member has acquired.
    Acknowledge {
        member: usize,
        at: usize,
        is_held: bool,
        types: Vec<i8>,
    },
    Pass(u64),
    Close(usize),
    MoveLogStart(i64),
    WriteDeadLetters(usize),
    Restore,
}

fn action() -> impl Strategy<Value = Action> {
    let types = prop::collection::vec(prop_oneof![0..=RENEW, Just(RELEASE)], 1..4);
    prop_oneof![
        8 => (0..3_usize, 1..12_i64, any::<bool>(), prop::bool::weighted(0.1)).prop_map(
            |(member, records, is_exact, is_cancelled)| Action::Acquire { member, records, is_exact, is_cancelled }),
        8 => (0..3_usize, 0..60_usize, prop::bool::weighted(0.9), types).prop_map(
            |(member, at, is_held, types)| Action::Acknowledge { member, at, is_held, types }),
        2 => (1..40_u64).prop_map(Action::Pass),
        2 => (0..3_usize).prop_map(Action::Close),
        1 => (0..4_i64).prop_map(Action::MoveLogStart),
        1 => (1..4_usize).prop_map(Action::WriteDeadLetters),
        1 => Just(Action::Restore),
    ]
}

struct World {
    delivery: Delivery,
    settings: DeliverySettings,
    log: Vec<BatchSpan>,
    log_start: i64,
    /// The state and the delivery count of each offset.
    model: Vec<(Record, i16)>,
    second: u64,
}

fn index(offset: i64) -> usize {
    usize::try_from(offset).unwrap()
}

fn instant(second: u64) -> Instant {
    Instant::default() + seconds(second)
}

impl World {
    fn new(batches: &[(i64, i64, bool)], settings: DeliverySettings) -> Self {
        let mut end = 0;
        let log = batches.iter().map(|&(gap, length, is_delivered)| {
            end += gap + length;
            BatchSpan {
                offsets: end - length..end,
                content: if is_delivered {
                    SpanContent::Records
                } else {
                    SpanContent::Nothing
                },
            }
        });
        Self {
            log: log.collect(),
            delivery: restore(0, Vec::new(), &settings),
            settings,
            log_start: 0,
            model: vec![(Record::Available, 0); index(end)],
            second: 0,
        }
    }

    fn is_record(&self, offset: i64) -> bool {
        self.log
            .iter()
            .any(|batch| batch.content == SpanContent::Records && batch.offsets.contains(&offset))
    }

    const fn given_up(&self) -> Record {
        if self.settings.has_dead_letters {
            Record::Archiving
        } else {
            Record::Archived
        }
    }

    fn release(&mut self, at: usize) {
        let is_last = self.model[at].1 >= self.settings.count_limit;
        self.model[at].0 = if is_last {
            self.given_up()
        } else if let Some(backoff) = self.settings.backoff {
            let now = instant(self.second);
            Record::Waiting(now + backoff.wait(self.model[at].1, now).unwrap())
        } else {
            Record::Available
        };
    }

    fn end_waits(&mut self, is_over: impl Fn(Instant) -> bool) {
        for (record, _) in &mut self.model {
            if matches!(*record, Record::Waiting(until) if is_over(until)) {
                *record = Record::Available;
            }
        }
    }

    fn release_where(&mut self, is_due: impl Fn(usize, u64) -> bool) -> i64 {
        let mut released = 0;
        for at in 0..self.model.len() {
            if matches!(self.model[at].0, Record::Held(member, until) if is_due(member, until)) {
                self.release(at);
                released += 1;
            }
        }
        released
    }

    fn acquire(&mut self, member: usize, limit: AcquireLimit) -> Vec<Acquired> {
        self.delivery.skip_to(Offset::new(self.log_start));
        for (state, _) in self.model.iter_mut().take(index(self.log_start)) {
            if *state == Record::Available {
                *state = Record::Archived;
            }
        }
        let Some(from) = self.delivery.next_offset(&self.settings) else {
            return Vec::new();
        };
        let batches = self
            .log
            .iter()
            .filter(|batch| batch.offsets.end > from.get());
        let batches: Vec<_> = batches.take(3).cloned().collect();
        let id = MEMBERS[member].into();
        let now = instant(self.second);
        let acquired = self
            .delivery
            .acquire(&id, (from, &batches), limit, now, &self.settings);
        let mut records = 0;
        for Acquired { offsets, count } in &acquired {
            for offset in offsets.clone() {
                assert!(self.is_record(offset), "{offset} is not a record");
                assert_eq!(self.model[index(offset)], (Record::Available, count - 1));
                self.model[index(offset)] = (Record::Held(member, self.second + 30), *count);
                records += 1;
            }
            assert!(*count <= self.settings.count_limit);
            // The window may exceed the record lock limit by the rest of a batch, and a batch has at most five records.
            let window = self
                .delivery
                .unfinished_ranges()
                .flat_map(|range| range.offsets);
            let window =
                window.filter(|offset| self.is_record(*offset) && self.model[index(*offset)].1 > 0);
            assert!(window.count() < index(self.settings.locks_max + 5));
        }
        assert!(records <= limit.records + if limit.is_exact { 0 } else { 4 });
        let is_last =
            |range: &Acquired| range.count == self.settings.count_limit && range.count > 2;
        assert!(
            records == 1 || !acquired.iter().any(is_last),
            "{acquired:?}"
        );
        acquired
    }

    fn acknowledge(&mut self, member: usize, first: i64, types: &[i8]) {
        let last = first + i64::try_from(types.len()).unwrap() - 1;
        let all = [ack(first, last, types)];
        let before = self.delivery.clone();
        Acknowledgement::validate(&all, true).unwrap();
        let id = MEMBERS[member].into();
        let now = instant(self.second);
        let result = self.delivery.acknowledge(&id, &all, now, &self.settings);
        let current = (index(first)..)
            .zip(types)
            .filter(|(at, _)| *at >= index(before.start().get()));
        let is_held =
            |at| matches!(self.model.get(at), Some((Record::Held(by, _), _)) if *by == member);
        assert_eq!(
            result.is_ok(),
            current.clone().all(|(at, _)| is_held(at)),
            "{result:?}"
        );
        if result.is_err() {
            return assert_eq!(self.delivery, before);
        }
        for (at, kind) in current {
            match *kind {
                ACCEPT => self.model[at].0 = Record::Accepted,
                RELEASE => self.release(at),
                REJECT => self.model[at].0 = self.given_up(),
                RENEW => self.model[at].0 = Record::Held(member, self.second + 30),
                _ => self.model[at].0 = Record::Archived,
            }
        }
    }

    fn apply(&mut self, action: Action) {
        let stored = |delivery: &Delivery| (delivery.start(), delivery.ranges());
        let before = stored(&self.delivery);
        let mut changes = Some(self.delivery.changes());
        match action {
            Action::Acquire {
                member,
                records,
                is_exact,
                is_cancelled,
            } => {
                let acquired = self.acquire(member, AcquireLimit { records, is_exact });
                if is_cancelled {
                    self.delivery.cancel(&MEMBERS[member].into(), &acquired);
                    for offset in acquired.into_iter().flat_map(|range| range.offsets) {
                        let record = &mut self.model[index(offset)];
                        *record = (Record::Available, record.1 - 1);
                    }
                }
            }
            Action::Acknowledge {
                member,
                at,
                is_held,
                types,
            } => {
                let offsets = (0..).zip(&self.model);
                let offsets = offsets.filter(|(_, entry)| {
                    !is_held || matches!(entry.0, Record::Held(by, _) if by == member)
                });
                if let Some((first, _)) = offsets.cycle().nth(at) {
                    self.acknowledge(member, first, &types);
                }
            }
            Action::Pass(time) => {
                let now = self.second + time;
                self.second = now;
                self.end_waits(|until| until <= instant(now));
                let released = self.delivery.expire(instant(now), &self.settings);
                assert_eq!(released, self.release_where(|_, until| until <= now));
            }
            Action::Close(member) => {
                let released = self.delivery.release_member(
                    &MEMBERS[member].into(),
                    instant(self.second),
                    &self.settings,
                );
                assert_eq!(released, self.release_where(|by, _| by == member));
            }
            Action::MoveLogStart(by) => {
                self.log_start = (self.log_start + by).min(self.log.last().unwrap().offsets.end);
            }
            Action::WriteDeadLetters(count) => {
                let letters: Vec<_> = self.delivery.dead_letters(count);
                self.delivery.finish_letters(&letters);
                for letter in letters {
                    let record = &mut self.model[index(letter.offset)];
                    assert_eq!(*record, (Record::Archiving, letter.count));
                    let is_last = letter.count == self.settings.count_limit;
                    assert!(is_last || letter.is_rejected);
                    record.0 = Record::Archived;
                }
            }
            Action::Restore => {
                self.delivery = restore(before.0.get(), before.1.clone(), &self.settings);
                changes = None;
                self.end_waits(|_| true);
                for record in self
                    .model
                    .iter_mut()
                    .filter(|entry| matches!(entry.0, Record::Held(..)))
                {
                    *record = (Record::Available, record.1 - 1);
                }
            }
        }
        self.delivery
            .settle_failures(Timestamp::from_millis(0), &self.settings);
        self.delivery.check_invariants();
        let is_marked = changes.is_some_and(|previous| previous < self.delivery.changes());
        assert!(
            is_marked || stored(&self.delivery) == before,
            "a change would not be stored"
        );
        self.compare();
    }

    fn compare(&self) {
        let start = self.delivery.start().get();
        let ranges = self.delivery.ranges();
        let mut held = 0;
        let mut timeouts = Vec::new();
        for (offset, &(record, count)) in (0..)
            .zip(&self.model)
            .filter(|entry| self.is_record(entry.0))
        {
            let expected = match record {
                Record::Available => (StoredState::Available, count),
                Record::Held(_, until) => {
                    held += 1;
                    timeouts.push(instant(until));
                    (StoredState::Available, count - 1)
                }
                Record::Waiting(until) => {
                    timeouts.push(until);
                    (StoredState::Available, count)
                }
                Record::Accepted | Record::Archived => (StoredState::Archived, 0),
                Record::Archiving => (StoredState::Archiving, count),
            };
            let is_finished = matches!(record, Record::Accepted | Record::Archived);
            if offset <= start {
                assert_eq!(is_finished, offset < start, "offset {offset}");
            }
            let range = ranges
                .iter()
                .find(|range| (range.first..=range.last).contains(&offset));
            let found = range.map_or((StoredState::Available, 0), |range| {
                (range.state, range.count)
            });
            assert!(
                offset < start || found == expected,
                "offset {offset}: {found:?}, not {expected:?}"
            );
        }
        assert_eq!(self.delivery.acquired_records(), held);
        assert_eq!(self.delivery.next_timeout(), timeouts.into_iter().min());
    }

    /// Lets one member accept all remaining records.
    fn drain(&mut self) {
        self.apply(Action::Pass(30));
        self.apply(Action::Pass(BACKOFF.max.as_secs()));
        let end = self.log.last().unwrap().offsets.end;
        while self.delivery.start().get() < end {
            let start = self.delivery.start();
            self.apply(Action::WriteDeadLetters(usize::MAX));
            for acquired in self.acquire(
                0,
                AcquireLimit {
                    records: 100,
                    is_exact: false,
                },
            ) {
                let types = vec![ACCEPT; index(acquired.offsets.end - acquired.offsets.start)];
                self.acknowledge(0, acquired.offsets.start, &types);
            }
            assert!(
                self.delivery.start() > start,
                "the partition is stuck at {start}"
            );
        }
        self.compare();
    }
}

proptest! {
    #![proptest_config(cases(150))]

    #[test]
    fn a_record_has_one_holder_at_a_time_and_ends_accepted_or_archived(
        batches in prop::collection::vec(
            (prop_oneof![3 => Just(0), 1 => 1..4_i64], 1..=5_i64, prop::bool::weighted(0.8)),
            1..15
        ),
        (count_limit, locks_max, has_dead_letters) in (2..6_i16, 1..25_i64, any::<bool>()),
        backoff in prop::option::of(Just(BACKOFF)),
        actions in prop::collection::vec(action(), 0..80),
    ) {
        let settings = DeliverySettings { count_limit, locks_max, has_dead_letters, backoff, ..SETTINGS };
        let settings = DeliverySettings { keeps_failed_jobs: false, ..settings };
        let mut world = World::new(&batches, settings);
        for action in actions {
            world.apply(action);
        }
        world.drain();
    }
}

#[test]
fn a_release_without_an_attempt_is_not_counted_and_the_last_reason_stays_with_the_failed_job() {
    let mut delivery = restore(0, Vec::new(), &SETTINGS);
    let mut release = |reason, is_unattempted| {
        let count = acquire(&mut delivery, 0..1, 1, true)[0].count;
        let released = Acknowledgement {
            reason,
            is_unattempted,
            ..ack(0, 0, &[RELEASE])
        };
        acknowledge(&mut delivery, &[released]).unwrap();
        delivery.check_invariants();
        count
    };
    for attempt in 1..=SETTINGS.count_limit {
        assert_eq!(release(None, true), attempt);
        assert_eq!(
            release(FailureReason::from_code(0x100 + attempt), false),
            attempt
        );
    }
    assert_eq!(delivery.settle_failures(Timestamp::default(), &SETTINGS), 1);
    let (_, failure) = delivery.failed().ranges(0..1).next().unwrap();
    let last = u8::try_from(SETTINGS.count_limit).unwrap();
    assert_eq!(failure.reason, Some(FailureReason::ExitCode(last)));
}
