//! Learns how long the records of one partition usually wait for a group's commit.
//!
//! Each partition has its own pace. A sink that commits once per file, or a consumer that pauses a retry partition,
//! commits some partitions every few seconds and others once an hour.

use serde::{Deserialize, Serialize};

use crate::Now;

/// Records may always wait this many rounds for a commit.
const TIMEOUT_ROUNDS_MIN: i64 = 10;
/// A consumer whose records usually wait this many rounds is assumed to collect them into batches.
const BATCHING_ROUNDS: i64 = 4;
/// Filling a batch may take this many times the usual wait.
const FILLING_FACTOR_MAX: i64 = 20;

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub(super) struct Pace {
    /// The last three measured times from the arrival of a record to its commit.
    delays_ms: Option<[i64; 3]>,
    /// The longest time for which records waited without any commit.
    longest_wait_ms: i64,
    /// The number of offsets by which the group advanced when the last measurement ended.
    batch: i64,
    /// Whether the measurement before it ended with about the same number.
    #[serde(default)]
    has_fixed_batch: bool,
}

/// A running measurement, which ends when the group has read up to `end`.
#[derive(Clone, Copy, Debug)]
pub(super) struct Probe {
    pub(super) end: i64,
    pub(super) since_ms: i64,
    /// Whether the records were already waiting when this node became the coordinator.
    pub(super) is_partial: bool,
}

impl Pace {
    /// Records that records waited for `wait_ms` until the group committed.
    pub(super) fn note_wait(&mut self, wait_ms: i64) {
        self.longest_wait_ms = self.longest_wait_ms.max(wait_ms);
    }

    /// Records that a commit, which advanced by `batch` offsets, has ended a measurement.
    pub(super) fn note_delay(&mut self, now: Now, probe: Probe, batch: i64) {
        let delay_ms = now.since(probe.since_ms);
        self.delays_ms = Some(match self.delays_ms {
            Some(_) if probe.is_partial => return,
            Some([latest, earlier, _]) => [delay_ms, latest, earlier],
            None => [delay_ms; 3],
        });
        self.has_fixed_batch = (batch - self.batch).abs() <= batch / 10;
        self.batch = batch;
    }

    /// The usual wait for a commit. The median ignores a single outage or an early commit. A consumer that merely lags
    /// has long delays too, but it commits all the time, so the longest wait without a commit limits the result.
    fn usual_wait_ms(&self) -> i64 {
        let mut delays_ms = self.delays_ms.unwrap_or_default();
        delays_ms.sort_unstable();
        delays_ms[1].min(self.longest_wait_ms)
    }

    /// How long records may wait for a commit before the group counts as stuck or stopped.
    pub(super) fn timeout_ms(&self, now: Now) -> i64 {
        now.rounds(TIMEOUT_ROUNDS_MIN)
            .max(self.usual_wait_ms().saturating_mul(3))
    }

    /// Whether the consumer commits in batches, and so differs from one about which nothing is known.
    pub(super) fn is_batching(&self, now: Now) -> bool {
        self.usual_wait_ms() >= now.rounds(BATCHING_ROUNDS)
    }

    /// Like [`Self::timeout_ms`], but longer while a running consumer is probably still filling a batch, as a sink does
    /// at night, when few records arrive.
    pub(super) fn stuck_timeout_ms(&self, now: Now, lag: i64) -> i64 {
        if self.has_fixed_batch
            && self.is_batching(now)
            && lag < self.batch.saturating_add(self.batch / 2)
        {
            self.usual_wait_ms().saturating_mul(FILLING_FACTOR_MAX)
        } else {
            self.timeout_ms(now)
        }
    }
}
