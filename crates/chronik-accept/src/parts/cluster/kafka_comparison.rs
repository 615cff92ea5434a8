//! Interleaves Kafka's runs with Chronik's, and reports Kafka's figures next to Chronik's in the same way for every
//! part.
//!
//! A Kafka run takes from half a minute to several minutes, so there are few of them, and none in the short form.
//! Arrays with one entry per system follow the order of [`System`]: Chronik first.

use std::time::Duration;

use crate::cluster::{Cluster, System};
use crate::latencies::Latencies;
use crate::{Failure, Outcome, Setup, Size};

/// Decides whether Kafka takes part in a measurement, and reports its results.
#[derive(Clone, Copy, Debug)]
pub(super) struct KafkaComparison<'a> {
    setup: &'a Setup,
    size: Size,
}

impl<'a> KafkaComparison<'a> {
    pub(super) fn new(setup: &'a Setup, size: Size) -> Self {
        Self { setup, size }
    }

    fn wants_kafka(self) -> bool {
        self.size == Size::Long && !self.setup.quick
    }

    fn has_kafka(self) -> bool {
        self.wants_kafka() && self.setup.kafka.is_some()
    }

    /// Returns the order of the runs. Each entry has the run's system and the run's number, which counts from 1 for
    /// each system.
    pub(super) fn turns(self, [ours, kafka]: [usize; 2]) -> Vec<(System, usize)> {
        let kafka = if self.has_kafka() { kafka } else { 0 };
        spread([ours, kafka])
    }

    /// Starts a cluster for each system that takes part, and waits until all its replicas are in sync.
    pub(super) async fn clusters(
        self,
        make: impl Fn(System) -> Result<Cluster, Failure>,
    ) -> Result<Vec<Cluster>, Failure> {
        let systems = [System::Chronik, System::Kafka];
        let taking_part = 1 + usize::from(self.has_kafka());
        let mut clusters = Vec::new();
        for system in systems.into_iter().take(taking_part) {
            let mut cluster = make(system)?;
            cluster.start_all()?;
            cluster.wait_until_in_sync().await?;
            clusters.push(cluster);
        }
        Ok(clusters)
    }

    /// Adds a row with Kafka's times. The target is that Chronik's time at the same percentile is not longer.
    pub(super) fn compare_times(
        self,
        outcome: &mut Outcome,
        percent: usize,
        ours: &Latencies,
        kafka: Vec<Duration>,
    ) -> Result<(), Failure> {
        if let Some(what) = self.what(outcome, kafka.len())? {
            let kafka = Latencies::new(kafka)?;
            let met = ours.percentile(percent) <= kafka.percentile(percent);
            let target = match percent {
                50 => "our median is not above it".to_owned(),
                _ => format!("our p{percent} is not above it"),
            };
            outcome.check_target(what, target, kafka.summary(percent), met);
        }
        Ok(())
    }

    /// Adds an informational row with another result of Kafka's runs.
    pub(super) fn figure(
        self,
        outcome: &mut Outcome,
        runs: usize,
        describe: impl FnOnce() -> String,
    ) -> Result<(), Failure> {
        if let Some(what) = self.what(outcome, runs)? {
            outcome.figure(what, describe());
        }
        Ok(())
    }

    /// Returns the label for a row of Kafka's results. Returns `None` in the short form, and also if Kafka is missing,
    /// in which case it adds a row that says so.
    fn what(self, outcome: &mut Outcome, runs: usize) -> Result<Option<String>, Failure> {
        const SAME: &str = "the same with Kafka";
        if !self.wants_kafka() {
            return Ok(None);
        }
        if runs == 0 {
            outcome.skip(self.setup, SAME, "there is no Kafka to compare with")?;
            return Ok(None);
        }
        Ok(Some(format!("{SAME}, {runs} times")))
    }
}

/// Spreads Kafka's runs evenly between Chronik's, so that any drift affects both systems equally.
fn spread([ours, kafka]: [usize; 2]) -> Vec<(System, usize)> {
    let mut turns = Vec::new();
    let mut done = 0;
    for run in 1..=ours {
        turns.push((System::Chronik, run));
        // Chronik's runs are divided into one equal group for each Kafka run, and the Kafka run is placed in the middle
        // of its group.
        let due = (2 * run * kafka + ours) / (2 * ours);
        turns.extend((done + 1..=due).map(|run| (System::Kafka, run)));
        done = due;
    }
    turns
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Verdict;

    fn millis(all: &[u64]) -> Vec<Duration> {
        all.iter().copied().map(Duration::from_millis).collect()
    }

    #[test]
    fn kafka_runs_are_spread_evenly_between_chronik_runs() {
        let order = |counts| {
            let letter = |(system, _): (System, usize)| match system {
                System::Chronik => 'c',
                System::Kafka => 'K',
            };
            spread(counts).into_iter().map(letter).collect::<String>()
        };
        assert_eq!(order([20, 5]), "ccKccccKccccKccccKccccKcc");
        assert_eq!(order([7, 2]), "ccKccccKc");
        assert_eq!(order([2, 2]), "cKcK");
        assert_eq!(order([3, 0]), "ccc");
        let numbers = spread([4, 2]).into_iter().map(|(_, run)| run);
        assert_eq!(numbers.collect::<Vec<_>>(), [1, 1, 2, 3, 2, 4]);
    }

    #[test]
    fn chronik_is_compared_with_kafka_only_in_the_long_form_and_if_kafka_ran() {
        let setup = Setup::bare(false);
        let ours = Latencies::new(millis(&[10, 30])).unwrap();
        let verdicts = |size, kafka: &[u64]| {
            let mut outcome = Outcome::default();
            let comparison = KafkaComparison::new(&setup, size);
            comparison
                .compare_times(&mut outcome, 95, &ours, millis(kafka))
                .unwrap();
            let verdicts = outcome.rows.iter().map(|row| row.verdict);
            verdicts.collect::<Vec<_>>()
        };
        assert_eq!(verdicts(Size::Long, &[1, 30]), [Verdict::Met]);
        assert_eq!(verdicts(Size::Long, &[29]), [Verdict::Missed]);
        assert_eq!(verdicts(Size::Long, &[]), [Verdict::Skipped]);
        assert!(verdicts(Size::Short, &[]).is_empty());
    }
}
