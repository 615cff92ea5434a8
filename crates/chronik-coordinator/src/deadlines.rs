//! Timers ordered by deadline, so that an idle group costs nothing until one of its timers is due.
//!
//! A timer only schedules a check; the actual deadline is kept in the group or the member. So a heartbeat that extends
//! a session does not move the session's timer. The timer fires at the original time, and is then armed again for the
//! new deadline.

use std::collections::{BTreeMap, BTreeSet};

use chronik_protocol::Str;
use chronik_types::Instant;

/// What a timer checks when it fires.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Kind {
    /// The end of the join phase.
    Join,
    /// The time by which all members must have synced.
    Sync,
    /// The session of a member.
    Session(Str),
    /// The time by which a member must have joined with the id that it was given.
    Pending(Str),
    /// The time by which a member of a consumer group must have revoked partitions, joined or synced.
    Rebalance(Str),
    /// The conversion of a consumer group that has only classic members left.
    Downgrade,
    /// The next target assignment of a Streams group.
    Assign,
    /// Retention of offsets, and removal of the group.
    Expiry,
}

/// A deadline of a group.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct Timer {
    pub(crate) group: Str,
    pub(crate) kind: Kind,
}

/// A queue of timers, with at most one deadline for each.
#[derive(Debug)]
pub(crate) struct Deadlines<T = Timer> {
    by_time: BTreeSet<(Instant, T)>,
    by_timer: BTreeMap<T, Instant>,
}

impl<T> Default for Deadlines<T> {
    fn default() -> Self {
        Self {
            by_time: BTreeSet::new(),
            by_timer: BTreeMap::new(),
        }
    }
}

impl<T: Ord + Clone> Deadlines<T> {
    /// Arms the timer for `at`, unless it is already armed for an earlier time.
    pub(crate) fn arm(&mut self, timer: T, at: Instant) {
        match self.by_timer.get(&timer) {
            Some(armed) if *armed <= at => return,
            Some(_) => self.cancel(&timer),
            None => {}
        }
        self.by_timer.insert(timer.clone(), at);
        self.by_time.insert((at, timer));
    }

    pub(crate) fn cancel(&mut self, timer: &T) {
        if let Some((timer, at)) = self.by_timer.remove_entry(timer) {
            self.by_time.remove(&(at, timer));
        }
    }

    pub(crate) fn is_armed(&self, timer: &T) -> bool {
        self.by_timer.contains_key(timer)
    }

    /// Takes a timer that is due.
    pub(crate) fn pop(&mut self, now: Instant) -> Option<T> {
        if self.next()? > now {
            return None;
        }
        let (_, timer) = self.by_time.pop_first()?;
        self.by_timer.remove(&timer);
        Some(timer)
    }

    pub(crate) fn next(&self) -> Option<Instant> {
        self.by_time.first().map(|(at, _)| *at)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_timer_is_armed_once_and_for_its_earliest_time() {
        let timer = |name: &str| Timer {
            group: name.into(),
            kind: Kind::Expiry,
        };
        let mut deadlines = Deadlines::default();
        deadlines.arm(timer("a"), Instant::from_nanos(5));
        deadlines.arm(timer("a"), Instant::from_nanos(9));
        deadlines.arm(timer("b"), Instant::from_nanos(7));
        deadlines.arm(timer("b"), Instant::from_nanos(3));
        assert_eq!(deadlines.next(), Some(Instant::from_nanos(3)));
        assert_eq!(deadlines.pop(Instant::from_nanos(4)), Some(timer("b")));
        assert_eq!(deadlines.pop(Instant::from_nanos(4)), None);
        assert_eq!(deadlines.pop(Instant::from_nanos(9)), Some(timer("a")));
        assert_eq!(deadlines.pop(Instant::from_nanos(9)), None);
    }
}
