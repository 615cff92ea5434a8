//! Delivers records from one partition to one share group, on the partition's leader. This file has the lock around the
//! delivery state machine, the waiting fetches, and the reads from the log.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use chronik_coordinator::{
    Acknowledgement, AcquireLimit, Acquired, BatchSpan, DeadLetter, Delivery, DeliverySettings,
    Finished, Refusal, ShareOwner, ShareSnapshot,
};
use chronik_findings::discards::Outcomes;
use chronik_io::WaitCause;
use chronik_io::sync::Mutex;
use chronik_log::AbortedTransaction;
use chronik_protocol::{BatchHeader, BatchIter, Str};
use chronik_types::{ErrorCode, Instant, LeaderEpoch, Offset};

use super::{PartitionKey, ShareConfig, Shares, count};
use crate::replica::error_code::of_partition;
use crate::replica::partition::{FetchWaiter, Partition, ReadRequest};
use crate::resources::memory_budget::{Budget, Reservation};

/// The memory that a loaded partition takes besides its delivery window, in bytes.
pub(super) const OWN_BYTES: usize = 1024;
/// A partition is unloaded after it has had no requests and no acquired records for this long.
const IDLE_MAX: Duration = Duration::from_secs(60);
/// The bytes per record that the first read assumes.
const FIRST_RECORD_BYTES: usize = 256;

pub(crate) struct SharePartition {
    pub(crate) log: Arc<Partition>,
    group: Str,
    led_since: LeaderEpoch,
    owner: ShareOwner,
    /// The mutex makes members read and acquire one at a time, so that no two read the same records.
    reading: tokio::sync::Mutex<ReadSizes>,
    state: Mutex<State>,
}

/// The record size and batch size in the last read. They are used to estimate the size of the next read.
struct ReadSizes {
    record_bytes: usize,
    batch_bytes: usize,
}

struct State {
    delivery: Delivery,
    settings: DeliverySettings,
    /// The sequence number of the last snapshot.
    sequence: i32,
    snapshot_at: Instant,
    /// How often [`SharePartition::require_save`] has forced a save without a change to the delivery state.
    checks: u64,
    /// The value of [`Self::changes`] when the newest committed snapshot was taken.
    saved_changes: u64,
    /// Whether the partition was unloaded, or another owner has taken it over from this node.
    is_closed: bool,
    used_at: Instant,
    /// The node's acquisition counter at the last acquisition in this partition.
    last_turn: u64,
    next_waiter: u64,
    waiters: BTreeMap<u64, Arc<FetchWaiter>>,
    memory: Reservation,
}

/// The records and bytes that a fetch may still acquire.
pub(crate) struct Wanted {
    pub(crate) limit: AcquireLimit,
    pub(crate) bytes: usize,
    /// The memory reserved for the records that the fetch has already acquired.
    pub(crate) held: Option<Reservation>,
}

/// Acquired records, with the whole batches that contain them.
pub(crate) struct Acquisition {
    pub(crate) batches: Bytes,
    pub(crate) acquired: Vec<Acquired>,
}

impl Acquisition {
    /// The number of records that have been delivered at least `times` times.
    pub(super) fn records(&self, times: i16) -> i64 {
        self.acquired
            .iter()
            .filter(|acquired| acquired.count >= times)
            .map(|acquired| acquired.offsets.end - acquired.offsets.start)
            .sum()
    }
}

impl SharePartition {
    pub(super) fn new(
        group: Str,
        (log, led_since): (Arc<Partition>, LeaderEpoch),
        snapshot: &ShareSnapshot,
        settings: DeliverySettings,
        memory: Reservation,
        now: Instant,
    ) -> Self {
        let delivery = Delivery::restore(snapshot, &settings);
        Self {
            log,
            group,
            led_since,
            owner: snapshot.owner,
            reading: tokio::sync::Mutex::new(ReadSizes {
                record_bytes: FIRST_RECORD_BYTES,
                batch_bytes: 0,
            }),
            state: Mutex::new(State {
                checks: 0,
                saved_changes: delivery.changes(),
                delivery,
                settings,
                sequence: snapshot.sequence,
                snapshot_at: now,
                is_closed: false,
                used_at: now,
                last_turn: 0,
                next_waiter: 0,
                waiters: BTreeMap::new(),
                memory,
            }),
        }
    }

    pub(crate) fn key(&self) -> PartitionKey {
        self.log.key()
    }

    pub(super) fn is_current(&self) -> bool {
        let is_closed = self.state.lock().is_closed;
        !is_closed && self.log.led_since() == Some(self.led_since)
    }

    /// Returns a number that orders partitions by when a member last acquired their records.
    pub(crate) fn last_turn(&self) -> u64 {
        self.state.lock().last_turn
    }

    /// Makes the next request load the state again.
    pub(super) fn close(&self) {
        self.state.lock().close();
    }

    /// Changes the delivery state, and wakes the waiting fetches if the change has made more records available.
    fn change<T>(
        &self,
        shares: &Shares,
        change: impl FnOnce(&mut Delivery, &DeliverySettings) -> T,
    ) -> T {
        let state = &mut *self.state.lock();
        let before = state.delivery.next_offset(&state.settings);
        let changes = state.delivery.changes();
        let result = change(&mut state.delivery, &state.settings);
        if chronik_types::IS_DEBUG_BUILD {
            state.delivery.check_invariants();
        }
        let after = state.delivery.next_offset(&state.settings);
        if after.is_some_and(|after| before.is_none_or(|before| after < before)) {
            state.wake();
        }
        if state.delivery.changes() != changes && state.delivery.dead_letters().next().is_some() {
            shares.dead_letters_waiting.notify_one();
        }
        let Finished {
            accepted,
            exhausted,
            rejected,
        } = state.delivery.take_finished();
        if accepted + exhausted + rejected > 0 && !state.settings.has_dead_letters {
            let outcomes = Outcomes {
                accepted,
                exhausted,
                rejected,
            };
            shares
                .node
                .clients
                .note_outcomes(&self.group, self.log.topic.as_str(), outcomes);
        }
        result
    }

    /// Records that a request has used the partition, and applies the group's current configuration.
    pub(crate) fn touch(&self, config: &ShareConfig, now: Instant) {
        let mut state = self.state.lock();
        state.settings = config.delivery;
        state.used_at = now;
    }

    pub(crate) fn acknowledge(
        &self,
        shares: &Shares,
        member: &Str,
        acknowledgements: &[Acknowledgement],
    ) -> Result<(), Refusal> {
        let now = shares.node.env.clock.now();
        self.change(shares, |delivery, settings| {
            count(&shares.counters.timed_out, delivery.expire(now, settings));
            delivery.acknowledge(member, acknowledgements, now, settings)
        })
    }

    /// Releases a member's records, and returns whether it held any.
    pub(super) fn release_member(&self, shares: &Shares, member: &Str) -> bool {
        self.change(shares, |delivery, settings| {
            delivery.release_member(member, shares.node.env.clock.now(), settings) > 0
        })
    }

    /// Undoes an acquisition that will not be sent to the member.
    pub(crate) fn cancel(&self, shares: &Shares, member: &Str, acquisition: &Acquisition) {
        self.change(shares, |delivery, _| {
            delivery.cancel(member, &acquisition.acquired)
        });
    }

    pub(super) fn acquired_records(&self) -> i64 {
        self.state.lock().delivery.acquired_records()
    }

    pub(crate) fn has_dead_letters(&self) -> bool {
        self.state.lock().delivery.dead_letters().next().is_some()
    }

    pub(super) fn dead_letters(&self, max: usize) -> Vec<DeadLetter> {
        self.state
            .lock()
            .delivery
            .dead_letters()
            .take(max)
            .collect()
    }

    pub(super) fn archive(&self, shares: &Shares, letters: &[DeadLetter]) {
        self.change(shares, |delivery, _| delivery.archive(letters));
    }

    /// Takes the next snapshot. Also returns the value to pass to [`Self::saved`] once the snapshot is committed.
    pub(super) fn snapshot(&self, now: Instant) -> (ShareSnapshot, u64) {
        let mut state = self.state.lock();
        state.sequence = state.sequence.wrapping_add(1);
        state.snapshot_at = now;
        let snapshot = ShareSnapshot {
            owner: self.owner,
            sequence: state.sequence,
            start: state.delivery.start(),
            ranges: state.delivery.ranges(),
        };
        (snapshot, state.changes())
    }

    /// Forces the next save even if nothing has changed. The coordinator's response to a save reveals whether the
    /// group's offsets were reset while it had no members.
    pub(crate) fn require_save(&self) {
        self.state.lock().checks += 1;
    }

    pub(super) fn saved(&self, changes: u64) {
        let mut state = self.state.lock();
        state.saved_changes = state.saved_changes.max(changes);
    }

    /// Expires record locks, skips the records that retention has deleted, and closes the partition if it is idle.
    /// Returns true if the caller should save the state. A save is due if the state has unsaved changes and no save was
    /// attempted within `pause`.
    pub(crate) fn maintain(&self, shares: &Shares, config: &ShareConfig, pause: Duration) -> bool {
        let now = shares.node.env.clock.now();
        let start = self.log.known_start();
        self.state.lock().settings = config.delivery;
        self.change(shares, |delivery, settings| {
            count(&shares.counters.timed_out, delivery.expire(now, settings));
            delivery.skip_to(start.unwrap_or_default());
        });
        let mut state = self.state.lock();
        state.charge(&shares.node.budgets.connections);
        let is_saved = state.saved_changes == state.changes();
        let has_letters = state.delivery.dead_letters().next().is_some();
        if has_letters {
            shares.dead_letters_waiting.notify_one();
        }
        let is_busy =
            has_letters || !state.waiters.is_empty() || state.delivery.next_timeout().is_some();
        if is_saved && !is_busy && now.since(state.used_at) >= IDLE_MAX {
            state.close();
        }
        !is_saved && now.since(state.snapshot_at) >= pause
    }

    /// Registers a fetch with this partition and with the log, until the returned guard is dropped.
    pub(crate) fn park(self: &Arc<Self>, waiter: &Arc<FetchWaiter>) -> impl Drop + use<> {
        struct Parked(Arc<SharePartition>, u64, u64);
        impl Drop for Parked {
            fn drop(&mut self) {
                self.0.state.lock().waiters.remove(&self.1);
                self.0.log.unpark(self.2);
            }
        }
        let in_log = self.log.park(waiter);
        let mut state = self.state.lock();
        state.next_waiter += 1;
        let ticket = state.next_waiter;
        state.waiters.insert(ticket, Arc::clone(waiter));
        Parked(Arc::clone(self), ticket, in_log)
    }

    /// Acquires records for a member. The method skips records that are never delivered, such as markers and aborted
    /// records, but stops skipping at `deadline`.
    pub(crate) async fn acquire(
        &self,
        shares: &Shares,
        (member, config): (&Str, &ShareConfig),
        wanted: &mut Wanted,
        deadline: Instant,
    ) -> Result<Option<Acquisition>, ErrorCode> {
        let node = &shares.node;
        let clock = &shares.node.env.clock;
        let mut sizes = self.reading.lock().await;
        let mut previous = None;
        let mut awaited = None;
        let mut turn = None;
        loop {
            let positions = self
                .log
                .positions(None)
                .map_err(|error| of_partition(&error))?;
            let from = self.change(shares, |delivery, settings| {
                count(
                    &shares.counters.timed_out,
                    delivery.expire(clock.now(), settings),
                );
                delivery.skip_to(positions.start.unwrap_or_default());
                delivery.next_offset(settings)
            });
            let from = from.filter(|from| *from < positions.end(config.isolation));
            let is_over = previous.is_some() && (previous == from || clock.now() >= deadline);
            let Some(from) = from.filter(|_| !is_over) else {
                return Ok(None);
            };
            let records = wanted.limit.records.min(config.delivery.locks_max);
            // Read a quarter more than the estimate. A read stops before the batch that would exceed its size limit, so
            // a read of exactly the estimate could return too few records.
            let bytes = usize::try_from(records)
                .unwrap_or(0)
                .saturating_mul(sizes.record_bytes);
            let bytes = bytes.saturating_add(bytes / 4).min(wanted.bytes);
            let source = self.log.read_source(from, bytes);
            if turn.is_none() && awaited.is_none() && node.cold_reads.restricts(source) {
                if wanted.held.is_some() {
                    return Ok(None);
                }
                drop(sizes);
                turn = Some(node.cold_reads.turn(source).await);
                sizes = self.reading.lock().await;
                continue;
            }
            let turn = turn.take().unwrap_or_default();
            let budget = &node.budgets.replies;
            let needed = bytes.max(sizes.batch_bytes).clamp(1, budget.total());
            let Some(mut memory) = awaited.take().or_else(|| budget.try_reserve(needed)) else {
                // A fetch must not wait for memory while it holds anything that other fetches need. If this fetch
                // already holds memory, it returns without waiting. If not, it releases its turn to read and then
                // waits.
                if wanted.held.is_some() {
                    return Ok(None);
                }
                drop((sizes, turn));
                let memory = budget.reserve_reported(needed, &node.env, WaitCause::ResponseMemory);
                awaited = memory.await.ok();
                sizes = self.reading.lock().await;
                continue;
            };
            let bytes = bytes.min(memory.bytes());
            let request = ReadRequest::copy(from, bytes, config.isolation);
            let (read, aborted) = match turn
                .run(shares.remote.read(&self.log, request, positions))
                .await
            {
                Ok(read) => (read.records.into_copy(), read.aborted),
                // Retention has deleted the records meanwhile.
                Err(ErrorCode::OffsetOutOfRange) => (Bytes::new(), Vec::new()),
                Err(code) => return Err(code),
            };
            let (spans, byte_ranges) = spans(&read, &aborted);
            sizes.note(&spans, &byte_ranges);
            memory.shrink_to(read.len());
            let acquired = self.change(shares, |delivery, settings| {
                let read = (from, &spans[..]);
                let acquired = delivery.acquire(member, read, wanted.limit, clock.now(), settings);
                if acquired.iter().any(|range| range.is_suspect(settings)) {
                    if wanted.held.is_some() {
                        // Undo the acquisition: records whose delivery has failed repeatedly must be sent alone, and
                        // this fetch already has other records. `last_turn` stays unchanged, so that a later fetch
                        // begins with this partition.
                        delivery.cancel(member, &acquired);
                        return None;
                    }
                    wanted.limit.records = 0;
                }
                Some(acquired)
            });
            let Some(acquired) = acquired else {
                return Ok(None);
            };
            if !acquired.is_empty() {
                self.state.lock().last_turn = shares.next_turn();
                let batches = containing(&read, &spans, &byte_ranges, &acquired);
                return Ok(Some(wanted.take(Acquisition { batches, acquired }, memory)));
            }
            previous = Some(from);
            tokio::task::yield_now().await;
        }
    }
}

impl State {
    fn changes(&self) -> u64 {
        self.delivery.changes() + self.checks
    }

    fn wake(&mut self) {
        for waiter in self.waiters.values() {
            waiter.wake();
        }
    }

    fn close(&mut self) {
        self.is_closed = true;
        self.wake();
    }

    /// Adjusts the memory reservation to the size of the delivery window. If the budget has too little spare memory for
    /// the window, all remaining spare memory is reserved, so that no further partitions are loaded.
    fn charge(&mut self, budget: &Budget) {
        let bytes = OWN_BYTES + self.delivery.weight();
        let missing = bytes.saturating_sub(self.memory.bytes());
        let spare = (budget.total() / 2).saturating_sub(budget.used());
        match (missing > 0).then(|| budget.try_reserve_spare(missing.min(spare))) {
            Some(Some(more)) => self.memory.merge(more),
            Some(None) => {}
            None => self.memory.shrink_to(bytes),
        }
    }
}

impl ReadSizes {
    fn note(&mut self, spans: &[BatchSpan], byte_ranges: &[Range<usize>]) {
        let (Some(first), Some(last)) = (byte_ranges.first(), byte_ranges.last()) else {
            return;
        };
        let offsets: i64 = spans
            .iter()
            .map(|span| span.offsets.end - span.offsets.start)
            .sum();
        self.record_bytes = last
            .end
            .div_ceil(usize::try_from(offsets).unwrap_or(1).max(1));
        self.batch_bytes = first.len();
    }
}

impl Wanted {
    fn take(&mut self, acquisition: Acquisition, memory: Reservation) -> Acquisition {
        self.limit.records -= acquisition.records(1);
        self.bytes = self.bytes.saturating_sub(acquisition.batches.len());
        match &mut self.held {
            Some(held) => held.merge(memory),
            None => self.held = Some(memory),
        }
        acquisition
    }

    pub(crate) const fn is_satisfied(&self) -> bool {
        self.held.is_some() && (self.limit.records <= 0 || self.bytes == 0)
    }
}

/// Returns the offsets of each batch, and its byte range in `batches`.
fn spans(batches: &[u8], aborted: &[AbortedTransaction]) -> (Vec<BatchSpan>, Vec<Range<usize>>) {
    let is_aborted = |header: &BatchHeader| {
        let mut own = aborted
            .iter()
            .filter(|transaction| transaction.producer_id.get() == header.producer_id);
        let base = Offset::new(header.base_offset);
        header.is_transactional()
            && own.any(|transaction| {
                (transaction.first_offset..transaction.last_offset).contains(&base)
            })
    };
    let mut end = 0;
    let all = BatchIter::new(batches)
        .map_while(Result::ok)
        .map(|(_, header)| {
            let span = BatchSpan {
                offsets: header.base_offset..header.next_offset(),
                is_delivered: header.count > 0 && !header.is_control() && !is_aborted(&header),
            };
            end += header.size();
            (span, end - header.size()..end)
        });
    all.unzip()
}

/// The batches that contain acquired records.
fn containing(
    batches: &Bytes,
    spans: &[BatchSpan],
    byte_ranges: &[Range<usize>],
    acquired: &[Acquired],
) -> Bytes {
    let mut parts: Vec<Range<usize>> = Vec::new();
    for (span, byte_range) in spans.iter().zip(byte_ranges) {
        let next = acquired.partition_point(|range| range.offsets.end <= span.offsets.start);
        if acquired
            .get(next)
            .is_some_and(|range| range.offsets.start < span.offsets.end)
        {
            match parts.last_mut() {
                Some(last) if last.end == byte_range.start => last.end = byte_range.end,
                _ => parts.push(byte_range.clone()),
            }
        }
    }
    match &parts[..] {
        [only] => batches.slice(only.clone()),
        _ => parts
            .into_iter()
            .map(|part| &batches[part])
            .collect::<Vec<_>>()
            .concat()
            .into(),
    }
}
