//! Kills a partition's leader with `kill -9`. Measures how long the producer waits, and checks that no record is lost.

use std::time::Duration;

use super::fault::Fault;
use super::kafka_comparison::KafkaComparison;
use super::read_back;
use crate::cluster::Cluster;
use crate::latencies::Latencies;
use crate::librdkafka::Librdkafka;
use crate::setup::block_on;
use crate::{Failure, Outcome, Setup, Size};

const GAP_MAX: Duration = Duration::from_secs(1);

pub(super) fn run(setup: &Setup, size: Size) -> Result<Outcome, Failure> {
    block_on(failover(setup, size))
}

async fn failover(setup: &Setup, size: Size) -> Result<Outcome, Failure> {
    let mut outcome = Outcome::default();
    let Some(client) = Librdkafka::of(setup) else {
        outcome.skip(setup, "failover", "librdkafka is not built")?;
        return Ok(outcome);
    };
    let comparison = KafkaComparison::new(setup, size);
    let make = |system| Cluster::of(setup, system, "failover");
    let mut clusters = comparison.clusters(make).await?;
    let runs = size.pick(20, 1);
    let mut history_checks = [Vec::new(), Vec::new()];
    for (fault, who) in [
        (Fault::Leader, "a partition's leader"),
        (
            Fault::LeaderAndController,
            "a partition's leader that is the controller",
        ),
    ] {
        let mut gaps = [Vec::new(), Vec::new()];
        for (system, run) in comparison.turns([runs, 5]) {
            let at = system as usize;
            let failed = fault.once(setup, &client, &mut clusters[at], run).await?;
            gaps[at].push(failed.gap);
            history_checks[at].push(failed.history_check);
        }
        let [ours, kafka] = gaps;
        let ours = Latencies::new(ours)?;
        outcome.check_target(
            format!("gap after `kill -9` of {who}, p95 of {runs}"),
            "below 1 s",
            ours.summary(95),
            ours.percentile(95) < size.bound(GAP_MAX),
        );
        comparison.compare_times(&mut outcome, 95, &ours, kafka)?;
    }
    read_back(&mut outcome, comparison, history_checks)?;
    Ok(outcome)
}
