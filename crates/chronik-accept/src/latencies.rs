//! A sorted list of measured times, and its percentiles.

use std::time::Duration;

use chronik_testkit::stats::percentile;

use crate::Failure;

/// The measured times, shortest first. Never empty.
#[derive(Clone, Debug)]
pub(crate) struct Latencies(Vec<Duration>);

impl Latencies {
    pub(crate) fn new(mut all: Vec<Duration>) -> Result<Self, Failure> {
        all.sort_unstable();
        if all.is_empty() {
            Err(Failure::new("nothing was measured"))
        } else {
            Ok(Self(all))
        }
    }

    /// Formats the given percentile, the median and the maximum.
    pub(crate) fn summary(&self, percent: usize) -> String {
        let at = |percent| format!("{:.1} ms", self.percentile(percent).as_secs_f64() * 1e3);
        let median = match percent {
            50 => String::new(),
            _ => format!(", median {}", at(50)),
        };
        format!("{}{median}, worst {}", at(percent), at(100))
    }

    /// Returns the time that `percent` percent of the measurements do not exceed.
    pub(crate) fn percentile(&self, percent: usize) -> Duration {
        percentile(&self.0, percent as f64).expect("`new` rejects an empty list")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_percentile_is_the_value_that_this_share_of_measurements_does_not_exceed() {
        let millis = |from: u64, to: u64| (from..=to).rev().map(Duration::from_millis).collect();
        let hundred = Latencies::new(millis(1, 100)).unwrap();
        assert_eq!(hundred.percentile(99), Duration::from_millis(99));
        assert_eq!(hundred.percentile(50), Duration::from_millis(50));
        let one = Latencies::new(millis(7, 7)).unwrap();
        assert_eq!(one.percentile(99), Duration::from_millis(7));
        assert!(Latencies::new(Vec::new()).is_err());
        assert_eq!(
            hundred.summary(95),
            "95.0 ms, median 50.0 ms, worst 100.0 ms"
        );
        assert_eq!(hundred.summary(50), "50.0 ms, worst 100.0 ms");
    }
}
