//! When each record of one producer is due.
//!
//! At a fixed rate the send times are set in advance and never depend on the broker (open loop): a record that the
//! producer creates late keeps its intended time. Producers take turns, so the total rate is even.

use crate::meter::nanos;
use crate::{Limit, Options};

/// How long after the end of the run a producer keeps sending records that were due before the end.
const BACKLOG_GRACE_NS: u64 = 10_000_000_000;

/// The state of a producer's next record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Next {
    /// The record was due at this time.
    Due(u64),
    /// The record will be due at this time.
    At(u64),
    /// No record is left.
    Done,
}

#[derive(Debug)]
pub(super) struct Schedule {
    rate: Option<u64>,
    burst: u64,
    producers: u64,
    /// The position of the next record in the sequence of all producers' records.
    position: u64,
    begin_ns: u64,
    /// The end of the warm-up.
    start_ns: u64,
    end_ns: u64,
    /// How many more records the record limit allows. Warm-up records do not count.
    records_left: u64,
}

impl Schedule {
    /// Returns the schedule of one producer in a run that begins at `begin_ns`. Producers are numbered from 0.
    pub(super) fn new(options: &Options, producer: u32, begin_ns: u64, start_ns: u64) -> Self {
        let producers = u64::from(options.producers);
        let position = u64::from(producer);
        let (end_ns, records_left) = match options.limit {
            Limit::Duration(duration) => (start_ns + nanos(duration), u64::MAX),
            Limit::Records(all) => (
                u64::MAX,
                all / producers + u64::from(position < all % producers),
            ),
        };
        Self {
            rate: options.rate,
            burst: options.burst,
            producers,
            position,
            begin_ns,
            start_ns,
            end_ns,
            records_left,
        }
    }

    pub(super) fn peek(&self, now_ns: u64) -> Next {
        let due_ns = self.due_ns(now_ns);
        let is_late = now_ns.saturating_sub(BACKLOG_GRACE_NS) >= self.end_ns;
        if due_ns >= self.end_ns || self.records_left == 0 || is_late {
            Next::Done
        } else if due_ns > now_ns {
            Next::At(due_ns)
        } else {
            Next::Due(due_ns)
        }
    }

    /// Moves past the record that was due at `due_ns`; returns its position.
    pub(super) fn advance(&mut self, due_ns: u64) -> u64 {
        self.records_left -= u64::from(due_ns >= self.start_ns);
        self.position += self.producers;
        self.position - self.producers
    }

    /// Returns how many records were due at the fixed rate within the duration but were never created.
    pub(super) fn unsent(&self) -> u64 {
        let Some(rate) = self.rate.filter(|_| self.end_ns != u64::MAX) else {
            return 0;
        };
        let all =
            (u128::from(self.end_ns - self.begin_ns) * u128::from(rate)).div_ceil(1_000_000_000);
        (all as u64)
            .saturating_sub(self.burst_position())
            .div_ceil(self.producers)
    }

    /// Returns how many records, over all producers, are due before the burst that contains the next record.
    fn burst_position(&self) -> u64 {
        if self.burst == 1 {
            // This fast path saves three divisions for each record.
            return self.position;
        }
        let own = self.position / self.producers;
        let producer = self.position % self.producers;
        (own / self.burst * self.producers + producer) * self.burst
    }

    fn due_ns(&self, now_ns: u64) -> u64 {
        self.rate.map_or(now_ns, |rate| {
            let position = self.burst_position();
            let seconds = position / rate;
            let rest = position % rate;
            self.begin_ns + seconds * 1_000_000_000 + rest * 1_000_000_000 / rate
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: u64 = 1_000_000;

    /// Returns the schedule of the second of two producers, at a total of 1,000 records per second and with 4 ms of
    /// warm-up.
    fn schedule(end_ns: u64, records_left: u64) -> Schedule {
        Schedule {
            rate: Some(1000),
            burst: 1,
            producers: 2,
            position: 1,
            begin_ns: 0,
            start_ns: 4 * MS,
            end_ns,
            records_left,
        }
    }

    fn take_due(schedule: &mut Schedule, now_ns: u64) -> Vec<u64> {
        let mut millis = Vec::new();
        while let Next::Due(due_ns) = schedule.peek(now_ns) {
            schedule.advance(due_ns);
            millis.push(due_ns / MS);
        }
        millis
    }

    #[test]
    fn records_that_are_created_late_keep_their_intended_times() {
        let mut schedule = schedule(10 * MS, u64::MAX);
        assert_eq!(take_due(&mut schedule, 2 * MS), [1]);
        assert_eq!(schedule.peek(2 * MS), Next::At(3 * MS));
        assert_eq!(take_due(&mut schedule, 900 * MS), [3, 5, 7, 9]);
        assert_eq!(
            (schedule.peek(900 * MS), schedule.unsent()),
            (Next::Done, 0)
        );
    }

    #[test]
    fn a_backlog_is_abandoned_after_the_grace_period_and_counted() {
        let mut schedule = schedule(10 * MS, u64::MAX);
        take_due(&mut schedule, 4 * MS);
        assert_eq!(schedule.peek(10 * MS + BACKLOG_GRACE_NS), Next::Done);
        assert_eq!(schedule.unsent(), 3);
    }

    #[test]
    fn the_records_of_a_burst_are_due_together_and_producers_take_turns() {
        let mut schedule = Schedule {
            burst: 3,
            ..schedule(12 * MS, u64::MAX)
        };
        assert_eq!(take_due(&mut schedule, 900 * MS), [3, 3, 3, 9, 9, 9]);
        assert_eq!(schedule.unsent(), 0);
    }

    #[test]
    fn a_record_count_begins_after_the_warm_up() {
        assert_eq!(take_due(&mut schedule(u64::MAX, 2), 900 * MS), [1, 3, 5, 7]);
    }
}
