//! Copies partitions from the source to the target, and then keeps copying their new records.
//!
//! ```text
//! waiting ─► locating ─► active ─► finished
//!    ▲──────────┴──────────┴─ a transient fault
//! ```
//! The active partitions that one source broker leads form a lane. An import is a request that appends fetched
//! batches to the target. A lane has at most one Fetch in flight, plus the imports of at most two earlier responses,
//! so memory does not depend on the number of partitions. Each import states the end offset that it expects at the
//! target, so a repeated or reordered import changes nothing. If a leader at the target hangs, the lanes that import
//! to it stall until their requests time out.

mod check;
mod cursor;
mod locate;
mod progress;

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use chronik_client::{Client, ClientError, Connection};
use chronik_protocol::generated::fetch_response::PartitionData;
use chronik_types::{Instant, IsolationLevel, TopicId};
use tokio::task::JoinSet;

use crate::migration::Migration;
use crate::requests::{self, FetchLimits, Import, Imported};
use crate::route::{Fault, Partition, Results, Route, Side};
use crate::throttle::Throttle;
use crate::topic_copy::TopicCopy;
pub(crate) use check::can_continue;
use cursor::{Cursor, Fetched, Step};
use locate::{Located, locate};
use progress::Meter;
pub use progress::{CopyReport, StoppedPartition};

/// The maximum number of Fetch responses that a lane holds or waits for.
const RESPONSES_PER_LANE: usize = 3;
/// The byte budget that the lanes share, with one Fetch response each. A lane's share is clamped to `RESPONSE_BYTES`.
const ROUND_BYTES: i32 = 12 << 20;
const RESPONSE_BYTES: std::ops::RangeInclusive<i32> = 512 << 10..=4 << 20;
const FETCH_WAIT: Duration = Duration::from_millis(200);
/// The minimum pause between the fetches of a lane that has caught up. The pause grows with the number of partitions,
/// because a Fetch costs the source time for each partition.
const PAUSE_MIN: Duration = Duration::from_millis(20);
const PAUSE_PER_PARTITION: Duration = Duration::from_micros(20);
const TICK: Duration = Duration::from_millis(50);
const RETRY_WAIT_MAX: Duration = Duration::from_secs(2);
/// How often an idle topic is checked for a promotion.
const PROBE_INTERVAL: Duration = Duration::from_secs(2);
/// How long a topic may be unknown before it counts as deleted.
const MISSING_TOPIC_TIMEOUT: Duration = Duration::from_secs(10);
/// With [`Until::CaughtUp`], copying a partition stops once it has been failing for this long and has failed at least
/// `FAULTS_MIN` times. The count is needed because the time could elapse while the partition only waits for its next
/// attempt.
const FAULT_TIMEOUT: Duration = Duration::from_secs(60);
const FAULTS_MIN: u32 = 5;
/// How long a missing permission or a failed login is retried before the copy stops. With [`Until::Promoted`], a
/// missing permission is retried without a limit.
const REFUSAL_TIMEOUT: Duration = Duration::from_secs(10);
/// The range of the backoff after a missing permission or a failed login. It is long because each attempt adds a line
/// to the other cluster's audit log.
const REFUSAL_WAITS: std::ops::RangeInclusive<Duration> =
    Duration::from_millis(500)..=Duration::from_secs(30);

/// When a copy ends.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Until {
    /// The copy ends once the target has all the records that the source had at the start.
    CaughtUp,
    /// The copy ends once all topics are promoted. Transient faults are retried without a limit.
    Promoted,
}

#[derive(Debug)]
enum State {
    Waiting(Instant),
    Locating,
    Active {
        source: Route,
        target: Connection,
    },
    CaughtUp,
    Promoted,
    Stopped(String),
    /// The partition's topic was deleted at the target.
    Removed,
}

/// A change to the set of partitions of a running copy.
#[derive(Debug)]
pub(crate) enum Change {
    Add(Vec<Partition>),
    /// Removes the partitions of the target's topic with this id.
    Remove(TopicId),
    /// Resumes the partitions of these target topics that stopped because the source reported the topic as unknown.
    /// Sent for the topics that turn out to still exist at the source.
    Resume(BTreeSet<TopicId>),
}

/// The changes that a running copy has not applied yet.
pub(crate) type Changes = Rc<RefCell<Vec<Change>>>;

/// The faults of a partition since its last progress.
#[derive(Debug)]
struct FaultStreak {
    since: Instant,
    count: u32,
    last: Instant,
    cause: String,
}

/// The copy state of one partition.
#[derive(Debug)]
struct Slot {
    partition: Partition,
    state: State,
    cursor: Cursor,
    /// Incremented when the slot leaves [`State::Active`], so that late responses are recognised.
    generation: u32,
    goal: Option<i64>,
    faults: Option<FaultStreak>,
    missing_since: Option<Instant>,
    refused_since: Option<Instant>,
    probe_at: Instant,
    /// The bytes and offsets fetched so far, from which the remaining bytes are estimated.
    bytes: u64,
    offsets: u64,
    /// The latest time for which the copy is known to be complete: the target has all the records that the source had
    /// then.
    complete_at: Instant,
    /// A time, and the source's end offset at that time. Once the target reaches that offset, the time becomes
    /// `complete_at`.
    awaited: Option<(Instant, i64)>,
}

impl Slot {
    fn new(partition: Partition, now: Instant) -> Self {
        Self {
            state: if partition.topic.is_promoted() {
                State::Promoted
            } else {
                State::Waiting(now)
            },
            partition,
            cursor: Cursor::default(),
            generation: 0,
            goal: None,
            faults: None,
            missing_since: None,
            refused_since: None,
            probe_at: now + PROBE_INTERVAL,
            bytes: 0,
            offsets: 0,
            complete_at: now,
            awaited: None,
        }
    }

    fn is_finished(&self) -> bool {
        matches!(
            self.state,
            State::CaughtUp | State::Promoted | State::Stopped(_) | State::Removed
        )
    }

    fn leave(&mut self, state: State) {
        self.state = state;
        self.generation += 1;
    }
}

/// A slot's index and generation, which identify the slot in a response.
type Ticket = (usize, u32);

#[derive(Debug)]
struct Lane {
    /// The partitions in fetch order. A partition that received records moves to the back, so that no partition starves
    /// when responses hit their size limit.
    order: Vec<Ticket>,
    is_fetching: bool,
    /// The number of responses whose imports are in flight.
    importing: usize,
    not_before: Instant,
}

/// An import in flight: its slot, the end offset after the import, and its size in bytes.
type Sent = (Ticket, i64, usize);
type FetchResults = Vec<Result<Option<PartitionData>, ClientError>>;

enum Event {
    Located(Vec<usize>, Results<Located>),
    Fetched(String, Vec<Ticket>, Result<FetchResults, ClientError>),
    Imported(String, Vec<(Sent, Result<Imported, Fault>)>),
}

/// A running copy. Dropping the future of [`Self::run`] stops the copy; [`Self::report`] then returns its progress.
pub(crate) struct Copier<'a> {
    migration: &'a Migration<'a>,
    until: Until,
    /// The client for Fetch requests. It has its own connections, so that no other request waits behind a Fetch.
    fetches: Client,
    slots: Vec<Slot>,
    lanes: BTreeMap<String, Lane>,
    promoted: BTreeSet<TopicId>,
    tasks: JoinSet<Event>,
    meter: Meter,
    throttle: Option<Throttle>,
    pub(crate) changes: Changes,
}

impl<'a> Copier<'a> {
    /// Creates the copier without sending any request.
    pub(crate) fn new(
        migration: &'a Migration<'a>,
        topics: &[Arc<TopicCopy>],
        until: Until,
    ) -> Self {
        let now = migration.source.clock.now();
        let slot = |partition| Slot::new(partition, now);
        Self {
            migration,
            until,
            fetches: migration.source.client.with_own_connections(),
            slots: Partition::all_of(topics).into_iter().map(slot).collect(),
            lanes: BTreeMap::new(),
            promoted: BTreeSet::new(),
            tasks: JoinSet::new(),
            meter: Meter::new(now),
            throttle: None,
            changes: Changes::default(),
        }
    }

    /// Limits the bytes per second that are fetched from the source.
    pub(crate) fn limit_rate(&mut self, rate: u64) {
        self.throttle = Some(Throttle::new(rate, self.migration.source.clock.now()));
    }

    /// Returns once every partition has caught up, was promoted or has stopped.
    pub(crate) async fn run(&mut self) {
        let clock = self.migration.source.clock.clone();
        loop {
            let now = clock.now();
            self.take_changes(now);
            if self.is_finished() {
                return;
            }
            self.start_locating(now);
            let wake = self.start_fetches(now);
            if let Some(progress) = self.meter.sample(now, &self.slots) {
                self.migration.observer.copying(&progress);
            }
            let event = tokio::select! {
                biased;
                Some(event) = self.tasks.join_next() => event.expect("a request does not panic"),
                () = clock.sleep_until(wake) => continue,
            };
            let now = clock.now();
            match event {
                Event::Located(indexes, located) => self.on_located(now, indexes, located),
                Event::Fetched(lane, requested, results) => {
                    self.on_fetched(now, lane, &requested, results)
                }
                Event::Imported(lane, results) => self.on_imported(now, &lane, results),
            }
            self.finish_promoted();
        }
    }

    /// Returns the progress of the copy.
    pub(crate) fn report(&self) -> CopyReport {
        self.meter
            .report(self.migration.source.clock.now(), &self.slots)
    }

    /// Whether all partitions are finished. Returns false if all topics were deleted at the target, so that the copy
    /// keeps running and waits for new topics.
    fn is_finished(&self) -> bool {
        let is_removed = |slot: &Slot| matches!(slot.state, State::Removed);
        self.slots.iter().all(Slot::is_finished)
            && (self.slots.is_empty() || !self.slots.iter().all(is_removed))
    }

    fn take_changes(&mut self, now: Instant) {
        for change in self.changes.take() {
            match change {
                Change::Add(partitions) => {
                    self.slots.extend(
                        partitions
                            .into_iter()
                            .map(|partition| Slot::new(partition, now)),
                    );
                }
                Change::Resume(ids) => {
                    let is_missed = |slot: &&mut Slot| {
                        matches!(slot.state, State::Stopped(_)) && slot.missing_since.is_some()
                    };
                    let slots = self.slots.iter_mut().filter(is_missed);
                    for slot in slots.filter(|slot| ids.contains(&slot.partition.topic.target_id)) {
                        slot.missing_since = None;
                        slot.leave(State::Waiting(now));
                    }
                }
                Change::Remove(id) => {
                    let slots = self.slots.iter_mut();
                    for slot in slots.filter(|slot| slot.partition.topic.target_id == id) {
                        slot.leave(State::Removed);
                    }
                }
            }
        }
    }

    fn start_locating(&mut self, now: Instant) {
        let mut indexes = Vec::new();
        let mut partitions = Vec::new();
        let mut tails = Vec::new();
        for (index, slot) in self.slots.iter_mut().enumerate() {
            if matches!(slot.state, State::Waiting(until) if until <= now) {
                slot.state = State::Locating;
                indexes.push(index);
                partitions.push(slot.partition.clone());
                tails.push(slot.cursor.tail);
            }
        }
        if !indexes.is_empty() {
            let Migration { source, target, .. } = self.migration;
            let located = locate(source.clone(), target.clone(), partitions, tails);
            self.tasks
                .spawn(async move { Event::Located(indexes, located.await) });
        }
    }

    fn on_located(&mut self, now: Instant, indexes: Vec<usize>, located: Results<Located>) {
        for (index, located) in indexes.into_iter().zip(located) {
            let slot = &mut self.slots[index];
            if !matches!(slot.state, State::Locating) {
                continue;
            }
            let located = located.and_then(|located| {
                let position = slot.cursor.locate(located.position);
                position.map(|()| located).map_err(Fault::Permanent)
            });
            let Located { source, target, .. } = match located {
                Ok(located) => located,
                Err(fault) => {
                    self.fail(now, index, fault);
                    continue;
                }
            };
            slot.goal.get_or_insert(slot.cursor.source_end);
            slot.missing_since = None;
            let lane = self.lanes.entry(source.leader.addr.clone());
            let lane = lane.or_insert_with(|| Lane {
                order: Vec::new(),
                is_fetching: false,
                importing: 0,
                not_before: now,
            });
            lane.order.push((index, slot.generation));
            slot.state = State::Active { source, target };
            self.check_caught_up(index);
        }
    }

    /// Starts a Fetch on every lane that is ready. Returns the time at which to call this again.
    fn start_fetches(&mut self, now: Instant) -> Instant {
        let lanes = self.lanes.values().filter(|lane| !lane.order.is_empty());
        let lanes = i32::try_from(lanes.count()).unwrap_or(i32::MAX).max(1);
        let mut bytes = (ROUND_BYTES / lanes).clamp(*RESPONSE_BYTES.start(), *RESPONSE_BYTES.end());
        let mut wake = now + TICK;
        if let Some(throttle) = &self.throttle {
            if throttle.opens_at() > now {
                return wake.min(throttle.opens_at());
            }
            bytes = bytes.min(throttle.response_bytes(lanes));
        }
        let limits = FetchLimits {
            bytes,
            wait: FETCH_WAIT,
            isolation: IsolationLevel::ReadUncommitted,
        };
        for (addr, lane) in &mut self.lanes {
            if lane.is_fetching || lane.importing >= RESPONSES_PER_LANE {
                continue;
            }
            if lane.not_before > now {
                wake = wake.min(lane.not_before);
                continue;
            }
            let mut wanted = Vec::with_capacity(lane.order.len());
            lane.order.retain(|(index, generation)| {
                let slot = &self.slots[*index];
                match &slot.state {
                    State::Active { source, .. } if slot.generation == *generation => {
                        wanted.push((source.clone(), slot.cursor.fetch_offset()));
                        true
                    }
                    _ => false,
                }
            });
            if wanted.is_empty() {
                continue;
            }
            lane.is_fetching = true;
            let client = self.fetches.clone();
            let addr = addr.clone();
            let requested = lane.order.clone();
            self.tasks.spawn(async move {
                let fetch = async {
                    let connection = client.connection(&addr).await?;
                    requests::fetch(&connection, &wanted, limits).await
                };
                let results = fetch.await;
                Event::Fetched(addr, requested, results)
            });
        }
        wake
    }

    fn on_fetched(
        &mut self,
        now: Instant,
        addr: String,
        requested: &[Ticket],
        results: Result<FetchResults, ClientError>,
    ) {
        let results = results.unwrap_or_else(|error| vec![Err(error); requested.len()]);
        let records = results
            .iter()
            .flatten()
            .flatten()
            .flat_map(|data| &data.records);
        let bytes: usize = records.map(|records| records.len()).sum();
        if let Some(throttle) = &mut self.throttle {
            throttle.add(now, bytes);
        }
        let is_empty = bytes == 0;
        let mut imports = Vec::new();
        let mut served = BTreeSet::new();
        let mut is_behind = false;
        for (ticket, result) in requested.iter().copied().zip(results) {
            let (index, generation) = ticket;
            if self.slots[index].generation != generation {
                continue;
            }
            let result = result.map_err(|error| Fault::of(Side::Source, &error));
            match result.and_then(|data| self.take(now, index, data, is_empty)) {
                Ok(import) => {
                    let cursor = &self.slots[index].cursor;
                    is_behind |= cursor.fetch_offset() < cursor.source_end;
                    if import
                        .as_ref()
                        .is_some_and(|import| !import.batches.is_empty())
                    {
                        served.insert(index);
                    }
                    imports.extend(import.map(|import| (ticket, import)));
                }
                Err(fault) => self.fail(now, index, fault),
            }
        }
        let lane = self.lanes.get_mut(&addr).expect("a lane is never removed");
        lane.is_fetching = false;
        lane.order.sort_by_key(|(index, _)| served.contains(index));
        if !is_behind || is_empty {
            let partitions = u32::try_from(requested.len()).unwrap_or(u32::MAX);
            lane.not_before = now + PAUSE_MIN + PAUSE_PER_PARTITION * partitions;
        }
        if !imports.is_empty() {
            lane.importing += 1;
            self.send(addr, imports);
        }
        for (index, _) in requested {
            self.check_caught_up(*index);
        }
    }

    /// Processes one partition of a Fetch response, and returns the import to send, if any.
    fn take(
        &mut self,
        now: Instant,
        index: usize,
        data: Option<PartitionData>,
        is_response_empty: bool,
    ) -> Result<Option<Import>, Fault> {
        let (slot, Some(data)) = (&mut self.slots[index], data) else {
            return Ok(None);
        };
        let fetched = Fetched {
            records: data.records.unwrap_or_default(),
            log_start: data.log_start_offset,
            high_watermark: data.high_watermark,
            may_end_empty: is_response_empty && slot.partition.topic.tombstone_retention.is_some(),
        };
        let from = slot.cursor.fetch_offset();
        let step = slot.cursor.on_fetched(now, &fetched);
        let step = step.map_err(Fault::Permanent)?;
        slot.awaited.get_or_insert((now, slot.cursor.source_end));
        if let Some(import) = &step.import {
            slot.bytes += import.batches.len() as u64;
            slot.offsets += slot.cursor.sent_end.abs_diff(from);
        } else if slot.cursor.lag() == 0 {
            slot.faults = None;
            slot.refused_since = None;
        }
        let is_due = slot.partition.id.get() == 0 && slot.probe_at <= now;
        let probe = is_due.then(|| {
            slot.probe_at = now + PROBE_INTERVAL;
            slot.cursor.probe()
        });
        self.warn(&self.slots[index].partition, &step);
        Ok(step.import.or(probe))
    }

    fn warn(&self, partition: &Partition, step: &Step) {
        let observer = self.migration.observer;
        if let Some(skipped) = &step.skipped {
            observer.warning(&format!(
                "{partition}: the source deleted offsets {} to {} before they were copied; continuing at {}",
                skipped.start,
                skipped.end - 1,
                skipped.end
            ));
        }
        let now = self.migration.source.clock.wall().as_millis();
        let since = step
            .compacted_since
            .zip(partition.topic.tombstone_retention);
        if since.is_some_and(|(since, retention)| now.saturating_sub(since) > retention) {
            observer.warning(&format!(
                "{partition}: the copy resumes at records that are older than delete.retention.ms. If it was stopped \
                 for that long, it may have missed tombstones: run `chronik migrate verify` before you stop the \
                 applications"
            ));
        }
    }

    /// Sends the imports, with one request to each leader of the target.
    fn send(&mut self, lane: String, imports: Vec<(Ticket, Import)>) {
        let mut by_leader: Vec<(&Connection, Vec<Sent>, Vec<_>)> = Vec::new();
        for (ticket, import) in imports {
            let slot = &self.slots[ticket.0];
            let State::Active { target, .. } = &slot.state else {
                continue;
            };
            let known = by_leader.iter().position(|lane| lane.0.is_same(target));
            let at = known.unwrap_or_else(|| {
                by_leader.push((target, Vec::new(), Vec::new()));
                by_leader.len() - 1
            });
            let (_, sent, imports) = &mut by_leader[at];
            sent.push((ticket, slot.cursor.sent_end, import.batches.len()));
            imports.push((slot.partition.clone(), import));
        }
        let pending = by_leader.into_iter().map(|(connection, sent, imports)| {
            (sent, requests::import(connection, imports.into_iter()))
        });
        let pending: Vec<_> = pending.collect();
        self.tasks.spawn(async move {
            let mut results = Vec::new();
            for (sent, response) in pending {
                results.extend(sent.into_iter().zip(response.await));
            }
            Event::Imported(lane, results)
        });
    }

    fn on_imported(
        &mut self,
        now: Instant,
        lane: &str,
        results: Vec<(Sent, Result<Imported, Fault>)>,
    ) {
        let lane = self.lanes.get_mut(lane).expect("a lane is never removed");
        lane.importing -= 1;
        for (((index, generation), end, bytes), result) in results {
            let slot = &mut self.slots[index];
            if result.is_ok() {
                self.meter.add(bytes);
            }
            match result {
                _ if slot.generation != generation => {}
                Ok(imported) if imported.end == end => {
                    slot.cursor.on_imported(imported);
                    slot.faults = None;
                    slot.refused_since = None;
                    self.check_caught_up(index);
                }
                Ok(_) => {
                    let text = "target: only a part of the batches was stored".to_owned();
                    self.fail(now, index, Fault::Transient(text));
                }
                Err(fault) => self.fail(now, index, fault),
            }
        }
    }

    fn check_caught_up(&mut self, index: usize) {
        let slot = &mut self.slots[index];
        let is_complete = |(_, end): &mut (Instant, i64)| slot.cursor.has_reached(*end);
        if let Some((at, _)) = slot.awaited.take_if(is_complete) {
            slot.complete_at = at;
        }
        let has_reached = slot.goal.is_some_and(|goal| slot.cursor.has_reached(goal));
        let is_active = matches!(slot.state, State::Active { .. });
        if self.until == Until::CaughtUp && is_active && has_reached {
            slot.leave(State::CaughtUp);
        }
    }

    fn fail(&mut self, now: Instant, index: usize, fault: Fault) {
        let slot = &mut self.slots[index];
        let (since, count) = slot.faults.as_ref().map_or((now, 1), |faults| {
            (faults.since, faults.count.saturating_add(1))
        });
        let is_missing = matches!(fault, Fault::Missing(_));
        slot.missing_since = is_missing.then(|| slot.missing_since.unwrap_or(now));
        let is_deleted = slot
            .missing_since
            .is_some_and(|since| now.since(since) >= MISSING_TOPIC_TIMEOUT);
        let gives_up = self.until == Until::CaughtUp
            && now.since(since) >= FAULT_TIMEOUT
            && count >= FAULTS_MIN;
        let is_refusal = matches!(fault, Fault::Refused(_) | Fault::Login(_));
        slot.refused_since = is_refusal.then(|| slot.refused_since.unwrap_or(now));
        let refused_for = now.since(slot.refused_since.unwrap_or(now));
        let may_retry = refused_for < REFUSAL_TIMEOUT;
        let refusal_wait = (refused_for / 2).clamp(*REFUSAL_WAITS.start(), *REFUSAL_WAITS.end());
        let (cause, wait) = match fault {
            Fault::Promoted => return self.promoted.extend([slot.partition.topic.target_id]),
            Fault::Refused(text) if may_retry || self.until == Until::Promoted => {
                (text, refusal_wait)
            }
            Fault::Login(text) if may_retry => (text, refusal_wait),
            // The login keeps failing. Stop all partitions so that the command ends, and a supervisor can restart it
            // with updated credentials.
            Fault::Login(text) => {
                for slot in self.slots.iter_mut().filter(|slot| !slot.is_finished()) {
                    slot.missing_since = None;
                    slot.leave(State::Stopped(text.clone()));
                }
                return;
            }
            Fault::Transient(text) | Fault::Missing(text) if !is_deleted && !gives_up => {
                (text, (now.since(since) / 4).clamp(TICK, RETRY_WAIT_MAX))
            }
            Fault::Transient(text)
            | Fault::Missing(text)
            | Fault::Refused(text)
            | Fault::Permanent(text) => {
                let warning = format!("{} has stopped: {text}", slot.partition);
                self.migration.observer.warning(&warning);
                return slot.leave(State::Stopped(text));
            }
        };
        slot.faults = Some(FaultStreak {
            since,
            count,
            last: now,
            cause,
        });
        slot.leave(State::Waiting(now + wait));
    }

    /// Marks all partitions of a topic as promoted once any one of them has rejected an import because of a promotion.
    fn finish_promoted(&mut self) {
        if self.promoted.is_empty() {
            return;
        }
        for slot in self.slots.iter_mut() {
            let is_removed = matches!(slot.state, State::Removed);
            if !is_removed && self.promoted.contains(&slot.partition.topic.target_id) {
                slot.leave(State::Promoted);
            }
        }
        self.promoted.clear();
    }
}
