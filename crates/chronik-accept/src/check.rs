//! Checks a measured figure for a regression against the last measurement, and reports whether it reaches the goal.

use crate::Outcome;

/// The allowed regression, as a factor. Medians differ by this factor between runs on the same machine.
const TOLERANCE: f64 = 1.15;

/// A bound on a measured figure. The check fails if the figure has regressed from `baseline`, the last measured value.
/// The measured ratios depend on the kind of machine, so on a different machine, first measure the previous release to
/// get a baseline.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Check {
    baseline: f64,
    goal: f64,
    is_upper_bound: bool,
}

impl Check {
    pub(crate) const fn at_most(baseline: f64, goal: f64) -> Self {
        Self {
            baseline,
            goal,
            is_upper_bound: true,
        }
    }

    pub(crate) const fn at_least(baseline: f64, goal: f64) -> Self {
        Self {
            baseline,
            goal,
            is_upper_bound: false,
        }
    }

    /// Adds a row that compares `value` with the bound. `measured` is the value as text. NaN fails the check.
    pub(crate) fn evaluate(
        self,
        outcome: &mut Outcome,
        what: impl Into<String>,
        measured: String,
        value: f64,
    ) {
        let Self {
            baseline,
            goal,
            is_upper_bound,
        } = self;
        let (words, limit) = if is_upper_bound {
            ("at most", baseline * TOLERANCE)
        } else {
            ("at least", baseline / TOLERANCE)
        };
        let reaches = |bound| {
            if is_upper_bound {
                value <= bound
            } else {
                value >= bound
            }
        };
        let state = if reaches(goal) {
            "reached"
        } else {
            "not reached"
        };
        outcome.check_target(
            what,
            format!("{words} {limit:.2}; the goal of {goal} is {state}"),
            measured,
            reaches(limit),
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_regression_fails_and_a_missed_goal_is_only_shown() {
        let cpu = Check::at_most(0.8, 0.5);
        let speed = Check::at_least(1.5, 2.0);
        for (check, value, passes, target) in [
            (cpu, 0.5, true, "at most 0.92; the goal of 0.5 is reached"),
            (
                cpu,
                0.9,
                true,
                "at most 0.92; the goal of 0.5 is not reached",
            ),
            (
                cpu,
                1.1,
                false,
                "at most 0.92; the goal of 0.5 is not reached",
            ),
            (
                speed,
                1.4,
                true,
                "at least 1.30; the goal of 2 is not reached",
            ),
            (
                speed,
                1.1,
                false,
                "at least 1.30; the goal of 2 is not reached",
            ),
            (
                speed,
                f64::NAN,
                false,
                "at least 1.30; the goal of 2 is not reached",
            ),
        ] {
            let mut outcome = Outcome::default();
            check.evaluate(&mut outcome, "", String::new(), value);
            assert_eq!(
                (outcome.is_met(), &*outcome.rows[0].target),
                (passes, target)
            );
        }
    }
}
