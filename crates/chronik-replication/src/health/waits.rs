//! Turns the samples of one kind of wait into a summary of the last seconds and of the last minute.

use std::collections::VecDeque;
use std::time::Duration;

use chronik_types::Instant;

/// The time between two samples.
pub const SAMPLE_INTERVAL: Duration = Duration::from_millis(500);
/// A longer wait is a stall. TCP's first retransmission comes sooner.
const STALL_MIN: Duration = Duration::from_millis(500);
/// A stall counts as going on for this long after it was last seen, so that its report can reach the controller.
const CURRENT: Duration = Duration::from_secs(2);
/// The recent mean once one wait has lasted for a second.
pub(super) const WAITING_MS: u16 = 90;
const MINUTE: Duration = Duration::from_secs(60);
/// The stalled time in a minute that is a fault.
const STALLED_PER_MINUTE: Duration = Duration::from_secs(9);
/// The most that one stall adds to that time, and one sample to a mean: a single outage is no intermittent fault.
const COUNTED_MAX: Duration = Duration::from_secs(3);

/// The waits in one span of time.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Window {
    /// The mean of the samples.
    pub mean_ms: u16,
    /// Whether stalls took too much of that time, and still occur.
    pub is_stalled: bool,
}

/// The summary of a [`WaitHistory`].
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Waits {
    /// The last seconds, for a lasting fault.
    pub recent: Window,
    /// The last minute, for an intermittent one.
    pub minute: Window,
}

/// The samples of the last minute, oldest first. Each is the age of the oldest wait at its time.
#[derive(Debug, Default)]
pub struct WaitHistory(VecDeque<(Instant, Duration)>);

impl WaitHistory {
    /// Adds the newest sample.
    pub fn record(&mut self, now: Instant, wait: Duration) {
        while self
            .0
            .front()
            .is_some_and(|(at, _)| now.since(*at) > MINUTE)
        {
            self.0.pop_front();
        }
        if wait >= STALL_MIN / 20 {
            self.0.push_back((now, wait));
        }
    }

    /// A fault is lasting once stalls have taken `patience` of a span that is 1.6 times as long.
    pub fn summary(&self, now: Instant, patience: Duration) -> Waits {
        let is_current = self.has_current_stall(now);
        let span = patience * 8 / 5;
        Waits {
            recent: Window {
                mean_ms: self.mean_ms(now, span),
                is_stalled: is_current && self.stalled(now, span, span) >= patience,
            },
            minute: Window {
                mean_ms: self.mean_ms(now, MINUTE),
                is_stalled: is_current && self.is_intermittent(now),
            },
        }
    }

    /// Whether a stall goes on, or has just ended.
    pub fn has_current_stall(&self, now: Instant) -> bool {
        self.within(now, CURRENT).any(|(_, wait)| wait >= STALL_MIN)
    }

    /// Whether several stalls have taken too much of the last minute, and the next one may yet come.
    pub fn is_intermittent(&self, now: Instant) -> bool {
        self.stalled(now, MINUTE, COUNTED_MAX) >= STALLED_PER_MINUTE
            && self
                .within(now, MINUTE / 6)
                .any(|(_, wait)| wait >= STALL_MIN)
    }

    /// The age and the value of each sample, newest first.
    fn within(&self, now: Instant, span: Duration) -> impl Iterator<Item = (Duration, Duration)> {
        let samples = self
            .0
            .iter()
            .rev()
            .map(move |(at, wait)| (now.since(*at), *wait));
        samples.take_while(move |(age, _)| *age < span)
    }

    fn mean_ms(&self, now: Instant, span: Duration) -> u16 {
        let sum: Duration = self
            .within(now, span)
            .map(|(_, wait)| wait.min(COUNTED_MAX))
            .sum();
        u16::try_from(sum.as_millis() * SAMPLE_INTERVAL.as_millis() / span.as_millis())
            .unwrap_or(u16::MAX)
    }

    /// The time within `span` that stalls cover. Waits that overlap are one stall.
    fn stalled(&self, now: Instant, span: Duration, each_max: Duration) -> Duration {
        let mut total = Duration::ZERO;
        // In time before now.
        let mut stall = Duration::ZERO..Duration::ZERO;
        for (age, wait) in self
            .within(now, span)
            .filter(|(_, wait)| *wait >= STALL_MIN)
        {
            if age > stall.end {
                total += (stall.end - stall.start).min(each_max);
                stall.start = age;
            }
            stall.end = stall.end.max(age + wait).min(span);
        }
        total + (stall.end - stall.start).min(each_max)
    }
}
