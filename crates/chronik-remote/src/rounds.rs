//! Decides when a node's backup rounds begin, and when it writes its index. A round is the periodic upload of the new
//! records and group offsets. No I/O.
//!
//! ```text
//! round:  read the group offsets ─ margin ─ sample the high watermarks ─ chunks, manifests ─ the node's index
//! ```
//! All nodes begin a round when the wall clock reaches a multiple of the interval. Each node waits for a short margin
//! between reading the group offsets and sampling the high watermarks. So a round's group offsets never point beyond
//! the
//! records that any node backs up in that round, unless the clocks differ by more than the margin.
//!
//! Invariant: writing the index waits only a limited time for the round's uploads, so a hung upload cannot block it.

use std::time::Duration;

use chronik_types::{Instant, Timestamp};

use crate::backoff::Backoff;

const LINGER: std::ops::RangeInclusive<Duration> = Duration::from_secs(1)..=Duration::from_secs(30);

/// A round that has sampled its high watermarks.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Round {
    /// The time just before the group offsets were read.
    pub began: Timestamp,
    /// The time just before the high watermarks were read.
    pub sampled: Timestamp,
}

/// The rounds of one node in one store.
#[derive(Debug)]
pub struct Rounds {
    interval: Duration,
    number: Option<u64>,
    newest: Option<Round>,
    /// The oldest round that still needs an index, and the time since which that index has been due.
    awaited: Option<(Round, Instant)>,
    /// The round of the index that is being written.
    writing: Option<Round>,
    indexed: Option<Round>,
    backoff: Backoff,
}

impl Rounds {
    /// Creates the schedule. The first round begins immediately.
    #[must_use]
    pub fn new(interval: Duration) -> Self {
        Self {
            interval,
            number: None,
            newest: None,
            awaited: None,
            writing: None,
            indexed: None,
            backoff: Backoff::for_interval(interval),
        }
    }

    /// The number of the round at this time, and the time until the next.
    fn at(&self, wall: Timestamp) -> (u64, Duration) {
        let now = u64::try_from(wall.as_millis()).unwrap_or(0);
        let interval = u64::try_from(self.interval.as_millis()).unwrap_or(u64::MAX);
        let rest = interval - now % interval;
        (now / interval, Duration::from_millis(rest))
    }

    /// The time until the next round begins.
    #[must_use]
    pub fn until_next(&self, wall: Timestamp) -> Duration {
        self.at(wall).1
    }

    /// Returns whether a round begins now.
    pub fn begin(&mut self, wall: Timestamp) -> bool {
        let number = Some(self.at(wall).0);
        std::mem::replace(&mut self.number, number) != number
    }

    /// Makes another round begin immediately, either on request or because the store was replaced.
    pub const fn restart(&mut self) {
        self.number = None;
    }

    /// Records that the current round has sampled its high watermarks.
    pub fn on_sampled(&mut self, now: Instant, round: Round) {
        self.newest = Some(round);
        self.on_changed(now);
    }

    /// Records that the contents of the index have changed, so that a new index is due.
    pub fn on_changed(&mut self, now: Instant) {
        if self.awaited.is_none() {
            self.awaited = self.newest.map(|round| (round, now));
        }
    }

    /// The round that the next index should cover, if an index is due.
    #[must_use]
    pub fn awaited(&self) -> Option<Round> {
        self.awaited.map(|(round, _)| round)
    }

    /// Decides whether to write the index now. If so, returns the time at which the newest round sampled the high
    /// watermarks. `is_busy` says whether an upload is still working on the round of [`Self::awaited`], which delays
    /// the index for a limited time.
    pub fn begin_index(&mut self, now: Instant, is_busy: bool) -> Option<Timestamp> {
        let (round, since) = self.awaited?;
        let newest = self.newest?;
        let linger = (self.interval / 10).clamp(*LINGER.start(), *LINGER.end());
        if self.writing.is_some()
            || self.backoff.is_paused(now)
            || (is_busy && now < since + linger)
        {
            return None;
        }
        self.writing = Some(round);
        self.awaited = (round != newest).then_some((newest, now));
        self.check_invariants();
        Some(newest.sampled)
    }

    /// Records the result of writing the index.
    pub fn on_index_written(&mut self, now: Instant, result: Result<(), impl ToString>) {
        let round = self.writing.take();
        assert!(round.is_some(), "no index was begun");
        match self.backoff.note(now, result) {
            Some(()) => self.indexed = round,
            None => self.on_changed(now),
        }
        self.check_invariants();
    }

    /// The last round whose index is stored.
    #[must_use]
    pub const fn indexed(&self) -> Option<Round> {
        self.indexed
    }

    /// Why the last write of the index has failed.
    #[must_use]
    pub fn error(&self) -> Option<&str> {
        self.backoff.error()
    }

    /// Panics if the state contradicts itself.
    pub fn check_invariants(&self) {
        let awaited = self.awaited.map(|(round, _)| round);
        let is_sampled = self.newest.is_some();
        assert!(is_sampled || awaited.or(self.writing).or(self.indexed).is_none());
        assert!(self.error().is_none() || awaited.or(self.writing).is_some());
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::{second, time};

    fn sampled(rounds: &mut Rounds, at: u64) -> Round {
        let began = time(at.cast_signed() * 1_000);
        assert!(rounds.begin(began) && !rounds.begin(began));
        let round = Round {
            began,
            sampled: time(began.as_millis() + 1),
        };
        rounds.on_sampled(second(at), round);
        round
    }

    #[test]
    fn the_index_waits_for_the_uploads_of_its_round_but_not_for_one_that_hangs() {
        let mut rounds = Rounds::new(Duration::from_secs(300));
        assert_eq!(rounds.until_next(time(290_000)), Duration::from_secs(10));
        let first = sampled(&mut rounds, 290);
        assert_eq!(rounds.begin_index(second(291), true), None);
        let next = sampled(&mut rounds, 300);
        assert_eq!(rounds.begin_index(second(319), true), None);
        assert_eq!(rounds.begin_index(second(320), true), Some(next.sampled));
        assert_eq!(rounds.begin_index(second(321), false), None);
        rounds.on_index_written(second(322), Ok::<(), String>(()));
        assert_eq!(rounds.indexed(), Some(first));

        assert_eq!(rounds.begin_index(second(322), false), Some(next.sampled));
        rounds.on_index_written(second(323), Err("refused"));
        assert_eq!(rounds.error(), Some("refused"));
        assert_eq!(rounds.begin_index(second(323), false), None);
        assert_eq!(rounds.begin_index(second(324), false), Some(next.sampled));
        rounds.on_index_written(second(325), Ok::<(), String>(()));
        assert_eq!((rounds.indexed(), rounds.awaited()), (Some(next), None));
    }
}
