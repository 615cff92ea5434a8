//! Delivers records from one partition to one share group, on the partition's leader. This file has the lock around the
//! delivery state machine, and the waiting fetches.
//!
//! - `acquire`: reads the log and acquires records for a member.
//! - `batches`: what the batches of such a read hold, and the part of them that the member receives.
//! - `cache`: the batches that were unpacked for recent reads.
//! - `jobs`: shows the jobs to an operator, and retries or discards the failed ones.

mod acquire;
mod batches;
mod cache;
mod jobs;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use chronik_coordinator::{
    Acknowledgement, DeadLetter, Delivery, DeliverySettings, Refusal, ShareOwner, ShareSnapshot,
};
use chronik_findings::blocking_keys::BlockedPartition;
use chronik_io::sync::Mutex;
use chronik_protocol::Str;
use chronik_types::{Instant, LeaderEpoch};

use self::acquire::Reader;
pub(crate) use self::acquire::{Acquisition, Wanted};
use super::{PartitionKey, ShareConfig, Shares, count};
use crate::replica::partition::{FetchWaiter, Partition};
use crate::resources::memory_budget::{Budget, Reservation};

/// What a snapshot includes.
#[derive(Clone, Copy)]
pub(super) struct Included {
    changes: u64,
    checks: u64,
}

/// The memory that a loaded partition takes besides its delivery window, in bytes.
pub(super) const OWN_BYTES: usize = 1024;
/// A partition is unloaded after it has had no requests and no acquired records for this long.
const IDLE_MAX: Duration = Duration::from_secs(60);
/// A full window is reported once a key has blocked it for this long.
const BLOCKING_AFTER: Duration = Duration::from_secs(1);

pub(crate) struct SharePartition {
    pub(crate) log: Arc<Partition>,
    group: Str,
    led_since: LeaderEpoch,
    owner: ShareOwner,
    /// The mutex makes members read and acquire one at a time, so that no two read the same records.
    reading: tokio::sync::Mutex<Reader>,
    state: Mutex<State>,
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
    /// Since when a key has blocked the window.
    blocked_since: Option<Instant>,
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
            reading: tokio::sync::Mutex::default(),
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
                blocked_since: None,
            }),
        }
    }

    pub(crate) fn key(&self) -> PartitionKey {
        self.log.key()
    }

    pub(super) fn is_current(&self) -> bool {
        let is_closed = self.state.lock().is_closed;
        !is_closed && self.log.led_since() == Some(self.led_since) && !self.log.is_withheld()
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
        state.delivery.configure(&state.settings);
        let result = change(&mut state.delivery, &state.settings);
        let failed = state
            .delivery
            .settle_failures(shares.node.env.clock.wall(), &state.settings);
        if chronik_types::IS_DEBUG_BUILD {
            state.delivery.check_invariants();
        }
        let after = state.delivery.next_offset(&state.settings);
        if after.is_some_and(|after| before.is_none_or(|before| after < before)) {
            state.wake();
        }
        if state.delivery.changes() != changes && state.delivery.has_dead_letters(&state.settings) {
            shares.dead_letters_waiting.notify_one();
        }
        count(&shares.counters.failed, failed);
        if failed > 0
            && !state.settings.keeps_failed_jobs
            && shares
                .warnings
                .should_log(self.group.to_string(), "dropped".to_owned())
        {
            tracing::warn!(
                event = "failed_jobs_dropped",
                group = ?self.group.as_str(),
                "a share group's failed jobs are not kept until `chronik cluster upgrade` has run"
            );
        }
        result
    }

    /// Records that a request has used the partition, and applies the group's current configuration.
    pub(crate) fn touch(&self, shares: &Shares, config: &ShareConfig) {
        let mut state = self.state.lock();
        state.settings = shares.key_memory.limit(config.delivery);
        state.used_at = shares.node.env.clock.now();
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
        let state = self.state.lock();
        state.delivery.has_dead_letters(&state.settings) && state.delivery.has_room_for_changes()
    }

    pub(super) fn dead_letters(&self, max: usize) -> Vec<DeadLetter> {
        self.state.lock().delivery.dead_letters(max)
    }

    pub(super) fn finish_letters(&self, shares: &Shares, letters: &[DeadLetter]) {
        self.change(shares, |delivery, _| delivery.finish_letters(letters));
    }

    /// Takes the next snapshot. Also returns the value to pass to [`Self::saved`] once the snapshot is committed.
    pub(super) fn snapshot(&self, now: Instant) -> (ShareSnapshot, Included) {
        let mut state = self.state.lock();
        state.sequence = state.sequence.wrapping_add(1);
        state.snapshot_at = now;
        let snapshot = ShareSnapshot {
            owner: self.owner,
            sequence: state.sequence,
            start: state.delivery.start(),
            ranges: state.delivery.ranges(),
            failed: state.delivery.unsaved_pages(),
        };
        (
            snapshot,
            Included {
                changes: state.delivery.changes(),
                checks: state.checks,
            },
        )
    }

    /// Forces the next save even if nothing has changed. The coordinator's response to a save reveals whether the
    /// group's offsets were reset while it had no members.
    pub(crate) fn require_save(&self) {
        self.state.lock().checks += 1;
    }

    pub(super) fn saved(&self, included: Included) {
        let mut state = self.state.lock();
        state.saved_changes = state.saved_changes.max(included.changes + included.checks);
        state.delivery.saved(included.changes);
    }

    /// Expires record locks, skips the records that retention has deleted, and closes the partition if it is idle.
    /// Returns true if the caller should save the state. A save is due if the state has unsaved changes and no save was
    /// attempted within `pause`.
    pub(crate) fn maintain(&self, shares: &Shares, config: &ShareConfig, pause: Duration) -> bool {
        let now = shares.node.env.clock.now();
        let start = self.log.known_start();
        let kept_start = self.log.kept_start();
        self.state.lock().settings = shares.key_memory.limit(config.delivery);
        self.change(shares, |delivery, settings| {
            count(&shares.counters.timed_out, delivery.expire(now, settings));
            delivery.skip_to(start.unwrap_or_default());
            delivery.forget_failures_below(kept_start.unwrap_or_default());
        });
        if config.delivery.has_key_order {
            self.report_blocking_key(shares, config, now);
        }
        if let Ok(mut reader) = self.reading.try_lock() {
            reader.cache.age();
            self.trim_cache(&mut reader);
        }
        let mut state = self.state.lock();
        state.charge(&shares.node.budgets.connections);
        let is_saved = state.saved_changes == state.changes();
        let has_letters = state.delivery.has_dead_letters(&state.settings);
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

    /// With key order, the number of records whose keys the partition has, or would have with enough memory.
    pub(crate) fn wanted_keys(&self, config: &ShareConfig) -> Option<i64> {
        let state = config.delivery.has_key_order.then(|| self.state.lock())?;
        let indexed = i64::try_from(state.delivery.indexed_records()).unwrap_or(i64::MAX);
        Some(if indexed > state.settings.locks_max / 2 {
            config.delivery.locks_max
        } else {
            indexed
        })
    }

    fn report_blocking_key(&self, shares: &Shares, config: &ShareConfig, now: Instant) {
        let Ok(positions) = self.log.positions(None) else {
            return;
        };
        let mut state = self.state.lock();
        let known = state.blocked_since.take();
        let Some(key) = state
            .delivery
            .blocking_key(positions.end(config.isolation), &state.settings)
        else {
            return;
        };
        let since = *state.blocked_since.insert(known.unwrap_or(now));
        let locks_max = state.settings.locks_max;
        drop(state);
        if now.since(since) >= BLOCKING_AFTER {
            let blocked = BlockedPartition {
                topic: self.log.topic.to_string(),
                partition: self.log.partition.get(),
                offset: key.offset,
                records: key.records,
                locks_max,
                lacks_memory: locks_max < config.delivery.locks_max,
            };
            shares.node.clients.note_blocking_key(&self.group, blocked);
        }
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
