//! The order of a chaos run's faults. Faults are injected in rounds, and each round contains every kind of fault once.
//! The first round is always completed.

use std::time::Duration;

use rand::Rng;
use rand::seq::SliceRandom;

pub(super) struct Rounds<K: 'static> {
    kinds: &'static [K],
    /// The kinds of fault that the current round has not injected yet.
    left: Vec<K>,
    drawn: usize,
    /// When to stop drawing faults, measured from the start of the run.
    end: Duration,
}

impl<K: Copy> Rounds<K> {
    pub(super) const fn new(kinds: &'static [K], end: Duration) -> Self {
        Self {
            kinds,
            left: Vec::new(),
            drawn: 0,
            end,
        }
    }

    /// The kind of the next fault; `None` once the run is over.
    pub(super) fn next(&mut self, elapsed: Duration, rng: &mut impl Rng) -> Option<K> {
        if self.drawn >= self.kinds.len() && elapsed >= self.end {
            return None;
        }
        if self.left.is_empty() {
            self.left.extend(self.kinds);
            self.left.shuffle(rng);
        }
        self.drawn += 1;
        self.left.pop()
    }
}
