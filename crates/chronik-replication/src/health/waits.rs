//! Turns the samples of one kind of wait into a summary of the last seconds and of the last minute.

use std::collections::VecDeque;
use std::time::Duration;

use chronik_types::Instant;

/// The time between two samples.
pub const SAMPLE_INTERVAL: Duration = Duration::from_millis(500);
/// A wait of at least this length is a stall. A single lost packet does not cause one, because TCP retransmits it
/// sooner.
const STALL_MIN: Duration = Duration::from_millis(500);
/// A stall counts as ongoing for this long after it was last seen, so that its report can reach the controller.
const CURRENT: Duration = Duration::from_secs(2);
/// The value that the recent mean reaches once a single wait has lasted for a second.
pub(super) const WAITING_MS: u16 = 90;
/// The value that the recent mean reaches once a single wait has lasted for 8 s, with the default broker session.
pub(super) const LONG_WAIT_MS: u16 = 2400;
const MINUTE: Duration = Duration::from_secs(60);
/// This much stalled time within a minute counts as an intermittent fault.
const STALLED_PER_MINUTE: Duration = Duration::from_secs(9);
/// Caps how much one stall adds to the stalled time per minute, and how much one sample adds to a mean. The cap keeps a
/// single long outage from counting as an intermittent fault.
const COUNTED_MAX: Duration = Duration::from_secs(3);

/// The waits in one span of time.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Window {
    /// The mean of the samples.
    pub mean_ms: u16,
    /// Whether stalls took up too much of the span, and still occur.
    pub is_stalled: bool,
}

/// The summary of a [`WaitHistory`].
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Waits {
    /// The last few seconds, which reveal a lasting fault.
    pub recent: Window,
    /// The last minute, which reveals an intermittent fault.
    pub minute: Window,
}

/// The samples of the last minute, oldest first. Each sample is the age of the oldest pending wait at that time.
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

    /// Summarizes the samples. A fault is lasting once stalls add up to `wait_limit` within a span of 1.6 times
    /// `wait_limit`.
    pub fn summary(&self, now: Instant, wait_limit: Duration) -> Waits {
        let is_current = self.has_current_stall(now);
        let span = wait_limit * 8 / 5;
        Waits {
            recent: Window {
                mean_ms: self.mean_ms(now, span),
                is_stalled: is_current && self.stalled(now, span, span) >= wait_limit,
            },
            minute: Window {
                mean_ms: self.mean_ms(now, MINUTE),
                is_stalled: is_current && self.is_intermittent(now),
            },
        }
    }

    /// Whether a stall is ongoing, or has just ended.
    fn has_current_stall(&self, now: Instant) -> bool {
        self.within(now, CURRENT).any(|(_, wait)| wait >= STALL_MIN)
    }

    /// Whether several stalls have taken up too much of the last minute, and the latest is recent enough for another to
    /// follow.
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
        // The bounds of this range are ages: durations measured back from `now`.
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
