//! Computes the ratio of Chronik's figure to Kafka's for each pair of runs, and reports the median and the range of
//! these ratios.

use chronik_testkit::stats::median;

use super::workload::Runs;
use crate::Outcome;
use crate::check::Check;

/// The values of one figure for both systems, with one entry for each pair of runs.
pub(in crate::parts) struct Pairs {
    pub(in crate::parts) chronik: Vec<f64>,
    pub(in crate::parts) kafka: Vec<f64>,
}

impl Pairs {
    pub(super) fn of(runs: &Runs, workload: &str, figure: &str) -> Self {
        Self {
            chronik: runs.column(workload, "chronik", figure),
            kafka: runs.column(workload, "kafka", figure),
        }
    }

    pub(super) fn ratios(&self) -> Vec<f64> {
        ratios(&self.chronik, &self.kafka)
    }

    /// Adds a report row if the workload has run. `check` applies to the median ratio.
    pub(in crate::parts) fn report(
        &self,
        outcome: &mut Outcome,
        what: String,
        check: Option<Check>,
    ) {
        let ours = median_or_nan(&self.chronik);
        let kafka = median_or_nan(&self.kafka);
        let ratios = self.ratios();
        let text = format!("{ours:.2}; Kafka {kafka:.2}; ratio {}", spread(&ratios, 2));
        match check {
            _ if self.chronik.is_empty() => {}
            Some(check) => check.evaluate(outcome, what, text, median_or_nan(&ratios)),
            None => outcome.figure(what, text),
        }
    }
}

pub(super) fn ratios(ours: &[f64], theirs: &[f64]) -> Vec<f64> {
    let ratios = ours.iter().zip(theirs).map(|(a, b)| a / b);
    ratios.filter(|ratio| ratio.is_finite()).collect()
}

/// Returns the median, or NaN if nothing was measured. NaN fails every target.
pub(super) fn median_or_nan(values: &[f64]) -> f64 {
    match values {
        [] => f64::NAN,
        _ => median(&mut values.to_vec()),
    }
}

/// Formats the values as `median [lowest, highest]`, with this number of decimals.
pub(super) fn spread(values: &[f64], decimals: usize) -> String {
    let [low, high] = [f64::min, f64::max].map(|pick| values.iter().copied().fold(f64::NAN, pick));
    format!(
        "{:.decimals$} [{low:.decimals$}, {high:.decimals$}]",
        median_or_nan(values)
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_row_is_judged_by_the_median_of_its_pairs() {
        let mut outcome = Outcome::default();
        let pairs = Pairs {
            chronik: vec![1.0, 2.0, 9.0],
            kafka: vec![2.0, 8.0, 3.0],
        };
        pairs.report(&mut outcome, String::new(), Some(Check::at_most(0.5, 0.5)));
        assert_eq!(
            outcome.rows[0].measured,
            "2.00; Kafka 3.00; ratio 0.50 [0.25, 3.00]"
        );
        assert!(outcome.is_met());
    }
}
