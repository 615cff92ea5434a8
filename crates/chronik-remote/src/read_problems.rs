//! Tracks the partitions whose evicted records cannot be read, for the status report. No I/O.
//!
//! Invariant: a problem is reported for as long as its cause exists. It ends when a retry of the failed read succeeds.
//! The node retries the read itself, because the client may have given up.

use std::collections::BTreeMap;
use std::time::Duration;

use chronik_types::{Instant, Offset};

use crate::backoff::Backoff;
use crate::object::PartitionKey;

const FIRST_PAUSE: Duration = Duration::from_secs(1);
const OUTAGE_PAUSE_MAX: Duration = Duration::from_secs(4);
/// The longest pause between checks of damaged records. It is long, because each check downloads them.
const DAMAGE_PAUSE_MAX: Duration = Duration::from_secs(60);
const LOG_PAUSE: Duration = Duration::from_secs(60);

/// A read of evicted records that has failed.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ReadProblem {
    /// The offset at which the read began.
    pub offset: Offset,
    /// The size of the read in bytes.
    pub bytes: u64,
    /// Whether an object is missing or corrupt, so that other offsets may well be readable.
    pub is_damage: bool,
    /// The description for the operator.
    pub text: String,
}

#[derive(Debug)]
struct Noted {
    problem: ReadProblem,
    backoff: Backoff,
    is_checking: bool,
}

/// The current read problems, at most one per partition.
#[derive(Debug, Default)]
pub struct ReadProblems {
    problems: BTreeMap<PartitionKey, Noted>,
    logged_at: Option<Instant>,
}

impl ReadProblems {
    /// Records a problem. Returns whether it should be logged.
    pub fn note(
        &mut self,
        now: Instant,
        partition_key: PartitionKey,
        problem: ReadProblem,
    ) -> bool {
        let is_new = self.problems.is_empty();
        match self.problems.get_mut(&partition_key) {
            // Keep a known damaged object as the problem rather than replacing it with a store outage, because the
            // damage will remain after the outage.
            Some(known) if known.problem.is_damage && !problem.is_damage => {}
            Some(known) if known.problem.is_damage == problem.is_damage => known.problem = problem,
            _ => {
                let longest = if problem.is_damage {
                    DAMAGE_PAUSE_MAX
                } else {
                    OUTAGE_PAUSE_MAX
                };
                let mut backoff = Backoff::new(FIRST_PAUSE, longest);
                backoff.on_failure(now, "");
                let noted = Noted {
                    problem,
                    backoff,
                    is_checking: false,
                };
                self.problems.insert(partition_key, noted);
            }
        }
        let is_logged = is_new && self.logged_at.is_none_or(|at| now.since(at) >= LOG_PAUSE);
        if is_logged {
            self.logged_at = Some(now);
        }
        is_logged
    }

    /// Records a successful read of these offsets. If that shows that a store outage is over, the other partitions
    /// affected by an outage are checked again at once.
    pub fn on_read(
        &mut self,
        partition_key: PartitionKey,
        offsets: std::ops::Range<Offset>,
        bytes: u64,
    ) {
        let is_solved = |noted: &Noted| {
            let problem = &noted.problem;
            !problem.is_damage || (offsets.contains(&problem.offset) && bytes >= problem.bytes)
        };
        if self.problems.get(&partition_key).is_some_and(is_solved) {
            self.end(partition_key);
        }
    }

    fn end(&mut self, partition_key: PartitionKey) {
        if self
            .problems
            .remove(&partition_key)
            .is_some_and(|noted| !noted.problem.is_damage)
        {
            let others = self.problems.values_mut();
            others
                .filter(|noted| !noted.problem.is_damage)
                .for_each(|noted| noted.backoff.end_pause());
        }
    }

    /// Drops the problems whose records clients can no longer request from this node.
    pub fn retain(&mut self, is_evicted: impl Fn(PartitionKey, Offset) -> bool) {
        self.problems
            .retain(|partition_key, noted| is_evicted(*partition_key, noted.problem.offset));
    }

    /// The reads that the caller must repeat now.
    pub fn begin_checks(&mut self, now: Instant) -> Vec<(PartitionKey, ReadProblem)> {
        let mut due = Vec::new();
        for (partition_key, noted) in &mut self.problems {
            if !noted.is_checking && !noted.backoff.is_paused(now) {
                noted.is_checking = true;
                due.push((*partition_key, noted.problem.clone()));
            }
        }
        due
    }

    /// Records the result of retrying the read of `checked`.
    pub fn on_checked(
        &mut self,
        now: Instant,
        partition_key: PartitionKey,
        checked: &ReadProblem,
        result: Result<(), ReadProblem>,
    ) {
        let Some(noted) = self.problems.get_mut(&partition_key) else {
            return;
        };
        noted.is_checking = false;
        noted.backoff.on_failure(now, "");
        match result {
            Ok(()) if noted.problem.offset == checked.offset => self.end(partition_key),
            Ok(()) => {}
            Err(problem) => drop(self.note(now, partition_key, problem)),
        }
    }

    /// Whether the partition has a read problem.
    #[must_use]
    pub fn has(&self, partition_key: PartitionKey) -> bool {
        self.problems.contains_key(&partition_key)
    }

    /// Returns the description of one problem, and the total number of problems.
    #[must_use]
    pub fn first(&self) -> Option<(&str, usize)> {
        let first = self.problems.values().next()?;
        Some((&first.problem.text, self.problems.len()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::{PARTITION, second};

    fn problem(offset: i64, is_damage: bool) -> ReadProblem {
        ReadProblem {
            offset: Offset::new(offset),
            bytes: 100,
            is_damage,
            text: format!("at {offset}"),
        }
    }

    #[test]
    fn an_outage_ends_with_any_read_and_damage_only_with_a_read_of_its_records() {
        let mut problems = ReadProblems::default();
        let offsets = |from, to| Offset::new(from)..Offset::new(to);
        assert!(problems.note(second(0), PARTITION, problem(5, false)));
        problems.on_read(PARTITION, offsets(20, 30), 100);
        assert_eq!(problems.first(), None);

        assert!(!problems.note(second(1), PARTITION, problem(5, true)));
        problems.note(second(2), PARTITION, problem(25, false));
        problems.on_read(PARTITION, offsets(20, 30), 100);
        problems.on_read(PARTITION, offsets(5, 6), 10);
        assert_eq!(problems.first(), Some(("at 5", 1)));
        problems.on_read(PARTITION, offsets(0, 10), 100);
        assert_eq!(problems.first(), None);
    }

    #[test]
    fn a_problem_is_checked_again_until_its_cause_is_gone() {
        let mut problems = ReadProblems::default();
        let mut checks = Vec::new();
        problems.note(second(0), PARTITION, problem(5, false));
        for at in 0..20 {
            for (partition_key, checked) in problems.begin_checks(second(at)) {
                assert!(problems.begin_checks(second(at + 100)).is_empty());
                checks.push(at);
                let result = (at >= 10).then_some(()).ok_or_else(|| checked.clone());
                problems.on_checked(second(at), partition_key, &checked, result);
            }
        }
        assert_eq!((checks, problems.first()), (vec![1, 3, 7, 11], None));
    }
}
