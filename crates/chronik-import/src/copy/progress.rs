//! The statistics of a copy: its progress while it runs, and the report at its end.

use std::collections::VecDeque;
use std::time::Duration;

use chronik_types::Instant;

use super::{Slot, State};
use crate::observer::CopyProgress;

const INTERVAL: Duration = Duration::from_secs(1);
/// The number of intervals over which the rate is averaged.
const SAMPLES: usize = 10;
/// How long a fault must last before it is shown. Shorter faults, such as a leader change, are not shown.
const SHOWN_AFTER: Duration = Duration::from_secs(3);

/// A partition whose copying has stopped permanently.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct StoppedPartition {
    /// The topic's name.
    pub topic: String,
    /// The partition's number.
    pub partition: i32,
    /// Why copying has stopped.
    pub reason: String,
}

/// What a copy has done.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CopyReport {
    /// The bytes that the target has committed in this run.
    pub bytes: u64,
    /// The duration of the run.
    pub elapsed: Duration,
    /// The number of selected partitions.
    pub partitions: usize,
    /// The number of partitions whose topic is promoted.
    pub promoted: usize,
    /// The number of offsets that the source has and the target lacks, not counting stopped partitions.
    pub lag: u64,
    /// The topic, number and reason of each partition that has stopped.
    pub stopped: Vec<StoppedPartition>,
}

#[derive(Debug)]
pub(super) struct Meter {
    started: Instant,
    bytes: u64,
    samples: VecDeque<(Instant, u64)>,
}

fn running(slots: &[Slot]) -> impl Iterator<Item = &Slot> + Clone {
    let is_running = |slot: &&Slot| {
        !matches!(
            slot.state,
            State::Promoted | State::Stopped(_) | State::Removed
        )
    };
    slots.iter().filter(is_running)
}

fn count(slots: &[Slot], is_counted: fn(&State) -> bool) -> usize {
    slots.iter().filter(|slot| is_counted(&slot.state)).count()
}

impl Meter {
    pub(super) fn new(now: Instant) -> Self {
        Self {
            started: now,
            bytes: 0,
            samples: VecDeque::from([(now, 0)]),
        }
    }

    pub(super) fn add(&mut self, bytes: usize) {
        self.bytes += bytes as u64;
    }

    /// Returns the current progress, or `None` if the next sample is not due yet.
    pub(super) fn sample(&mut self, now: Instant, slots: &[Slot]) -> Option<CopyProgress> {
        let (&(since, before), &(last, _)) = self.samples.front().zip(self.samples.back())?;
        if now.since(last) < INTERVAL {
            return None;
        }
        if self.samples.len() == SAMPLES {
            self.samples.pop_front();
        }
        self.samples.push_back((now, self.bytes));
        let rate = (self.bytes - before) as f64 / now.since(since).as_secs_f64();
        let held_up = running(slots).filter_map(|slot| {
            let faults = slot.faults.as_ref()?;
            let has_passed = matches!(slot.state, State::Active { .. } | State::CaughtUp)
                && now.since(faults.last) >= SHOWN_AFTER;
            (now.since(faults.since) >= SHOWN_AFTER && !has_passed)
                .then_some((&slot.partition, &faults.cause))
        });
        let first = held_up.clone().next();
        Some(CopyProgress {
            bytes: self.bytes,
            bytes_per_second: rate as u64,
            lag: running(slots).map(|slot| slot.cursor.lag()).sum(),
            time_left: Duration::try_from_secs_f64(bytes_left(slots) / rate).ok(),
            lag_time: now.since(
                running(slots)
                    .map(|slot| slot.complete_at)
                    .min()
                    .unwrap_or(now),
            ),
            stopped: count(slots, |state| matches!(state, State::Stopped(_))),
            running: running(slots).count(),
            promoted: count(slots, |state| matches!(state, State::Promoted)),
            waiting: first.map(|(name, cause)| (held_up.count(), format!("{name}: {cause}"))),
        })
    }

    pub(super) fn report(&self, now: Instant, slots: &[Slot]) -> CopyReport {
        let stopped = slots.iter().filter_map(|slot| match &slot.state {
            State::Stopped(reason) => Some(StoppedPartition {
                topic: slot.partition.topic.name.clone(),
                partition: slot.partition.id.get(),
                reason: reason.clone(),
            }),
            _ => None,
        });
        CopyReport {
            bytes: self.bytes,
            elapsed: now.since(self.started),
            partitions: count(slots, |state| !matches!(state, State::Removed)),
            promoted: count(slots, |state| matches!(state, State::Promoted)),
            lag: running(slots).map(|slot| slot.cursor.lag()).sum(),
            stopped: stopped.collect(),
        }
    }
}

/// Estimates the bytes left to copy from each partition's bytes per offset so far. A partition of which nothing was
/// fetched yet uses the average of all partitions.
fn bytes_left(slots: &[Slot]) -> f64 {
    let bytes: u64 = slots.iter().map(|slot| slot.bytes).sum();
    let offsets: u64 = slots.iter().map(|slot| slot.offsets).sum();
    let left = running(slots).map(|slot| {
        let (bytes, offsets) = match slot.offsets {
            0 => (bytes, offsets.max(1)),
            own => (slot.bytes, own),
        };
        slot.cursor.lag() as f64 * bytes as f64 / offsets as f64
    });
    left.sum()
}
