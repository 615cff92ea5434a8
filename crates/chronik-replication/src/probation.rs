//! How long a node that has stepped aside must work before it returns. The time doubles with each relapse.

use std::time::Duration;

use chronik_types::Instant;

/// The probation of one node.
#[derive(Debug, Default)]
pub(crate) struct Probation {
    length: Duration,
    ended_at: Option<Instant>,
}

impl Probation {
    pub(crate) const MIN: Duration = Duration::from_secs(10);
    /// Also the time without a relapse after which the probation is the shortest again.
    const MAX: Duration = Duration::from_secs(640);

    /// The node steps aside.
    pub(crate) fn begin(&mut self, now: Instant) {
        let is_relapse = self.ended_at.is_some_and(|at| now.since(at) < Self::MAX);
        self.length = if is_relapse {
            (self.length * 2).min(Self::MAX)
        } else {
            Self::MIN
        };
    }

    /// The node returns.
    pub(crate) const fn end(&mut self, now: Instant) {
        self.ended_at = Some(now);
    }

    pub(crate) const fn ended_at(&self) -> Option<Instant> {
        self.ended_at
    }

    pub(crate) const fn length(&self) -> Duration {
        self.length
    }
}
