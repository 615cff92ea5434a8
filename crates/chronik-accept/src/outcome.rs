//! The results of a part, in a form that can be stored.

use serde::{Deserialize, Serialize};

use crate::{Failure, Setup, Size};

/// Whether a row met its target.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Verdict {
    /// The target was reached.
    Met,
    /// The target was not reached.
    Missed,
    /// The row has no target, and is only informational.
    Figure,
    /// The measurement could not run on this machine.
    Skipped,
}

/// One row of the results table.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Row {
    /// What was measured.
    pub what: String,
    /// The target, in words. Empty for an informational row.
    pub target: String,
    /// The measured value, with its unit.
    pub measured: String,
    /// Whether the measured value meets the target.
    pub verdict: Verdict,
}

/// The rows of one part.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Outcome {
    /// The rows, in the order in which the results page shows them.
    pub rows: Vec<Row>,
}

impl Outcome {
    /// Adds a row that has a target. `met` says whether the target was reached.
    pub(crate) fn check_target(
        &mut self,
        what: impl Into<String>,
        target: impl Into<String>,
        measured: impl Into<String>,
        met: bool,
    ) {
        let verdict = if met { Verdict::Met } else { Verdict::Missed };
        self.push(what.into(), target.into(), measured.into(), verdict);
    }

    /// Adds an informational row, which has no target.
    pub(crate) fn figure(&mut self, what: impl Into<String>, measured: impl Into<String>) {
        self.push(what.into(), String::new(), measured.into(), Verdict::Figure);
    }

    /// Adds a row for a measurement that this machine cannot run. In strict mode, where everything must run, returns a
    /// failure instead.
    pub(crate) fn skip(&mut self, setup: &Setup, what: &str, reason: &str) -> Result<(), Failure> {
        if setup.strict {
            return Err(Failure::new(format!("{what}: {reason}")));
        }
        let measured = format!("not tried: {reason}");
        self.push(what.to_owned(), String::new(), measured, Verdict::Skipped);
        Ok(())
    }

    fn push(&mut self, what: String, target: String, measured: String, verdict: Verdict) {
        self.rows.push(Row {
            what,
            target,
            measured,
            verdict,
        });
    }

    /// Adds a row that says why the figures must not be published, unless `reasons` is empty.
    pub(crate) fn disclaim(&mut self, reasons: &[&str]) {
        if !reasons.is_empty() {
            self.figure("**no claim**", reasons.join("; "));
        }
    }

    /// In the short form, makes the rows informational, because a ratio between a debug build and a cold JVM is
    /// meaningless.
    pub(crate) fn without_verdicts_if_short(mut self, size: Size) -> Self {
        for row in self
            .rows
            .iter_mut()
            .filter(|row| size == Size::Short && row.verdict != Verdict::Skipped)
        {
            row.verdict = Verdict::Figure;
        }
        self
    }

    /// Whether no row missed its target.
    pub fn is_met(&self) -> bool {
        self.rows.iter().all(|row| row.verdict != Verdict::Missed)
    }

    /// Whether any measurement was skipped.
    pub fn has_skips(&self) -> bool {
        self.rows.iter().any(|row| row.verdict == Verdict::Skipped)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_missed_target_fails_the_part_and_an_informational_row_never_does() {
        let mut outcome = Outcome::default();
        outcome.check_target("a", "below 2", "1", true);
        outcome.figure("b", "3");
        assert!(outcome.is_met());
        outcome.check_target("c", "below 2", "2", false);
        assert!(!outcome.is_met());
    }

    #[test]
    fn a_skipped_measurement_is_listed_and_fails_only_in_strict_mode() {
        let mut outcome = Outcome::default();
        assert_eq!(
            outcome.skip(&Setup::bare(false), "power", "no mount"),
            Ok(())
        );
        assert!(outcome.has_skips() && outcome.is_met());
        let refused = outcome.skip(&Setup::bare(true), "power", "no mount");
        assert_eq!(refused, Err(Failure::new("power: no mount")));
    }
}
