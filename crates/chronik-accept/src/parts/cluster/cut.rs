//! A partition's leader stops responding because its link is cut, so no connection is refused or closed.
//!
//! Until the broker's session expires, this is indistinguishable from a slow network. If this process may not create
//! network namespaces, the node is paused with SIGSTOP instead, in which case its kernel still accepts connections.

use std::time::Duration;

use super::fault::{Fault, SOCKET_TIMEOUT_MS};
use super::kafka_comparison::KafkaComparison;
use super::read_back;
use crate::cluster::{Cluster, System};
use crate::latencies::Latencies;
use crate::librdkafka::Librdkafka;
use crate::setup::block_on;
use crate::{Failure, Outcome, Setup, Size};

/// The longest allowed gap between acknowledgements: the broker session timeout, plus the time that a client may need
/// to reach the new leader.
const GAP_MAX: Duration = Duration::from_secs(3);

pub(super) fn run(setup: &Setup, size: Size) -> Result<Outcome, Failure> {
    block_on(cut(setup, size))
}

async fn cut(setup: &Setup, size: Size) -> Result<Outcome, Failure> {
    let mut outcome = Outcome::default();
    let Some(client) = Librdkafka::of(setup) else {
        outcome.skip(setup, "cut", "librdkafka is not built")?;
        return Ok(outcome);
    };
    let comparison = KafkaComparison::new(setup, size);
    let make = |system| {
        if setup.own_network {
            Cluster::with_network_namespaces(setup, system, "cut")
        } else {
            Cluster::of(setup, system, "cut")
        }
    };
    let mut clusters = comparison.clusters(make).await?;
    let runs = size.pick(if setup.quick { 8 } else { 20 }, 1);
    let mut gaps = [Vec::new(), Vec::new()];
    let mut history_checks = [Vec::new(), Vec::new()];
    for (system, run) in comparison.turns([runs, 3]) {
        let at = system as usize;
        let cluster = &mut clusters[at];
        let failed = Fault::Silence.once(setup, &client, cluster, run).await?;
        gaps[at].push(failed.gap);
        history_checks[at].push(failed.history_check);
    }
    let [ours, kafka] = gaps;
    let ours = Latencies::new(ours)?;
    let how = if setup.own_network {
        "its link is cut"
    } else {
        "SIGSTOP"
    };
    outcome.check_target(
        format!(
            "gap after a partition's leader fell silent ({how}; every other one is also the controller), for a \
             producer with `socket.timeout.ms={SOCKET_TIMEOUT_MS}`, p95 of {runs}"
        ),
        "below 3 s",
        ours.summary(95),
        ours.percentile(95) < size.bound(GAP_MAX),
    );
    // Kafka's gap is only informational, because Kafka waits for its default session timeout of 9 s.
    let kafka = Latencies::new(kafka);
    let kafka_runs = history_checks[System::Kafka as usize].len();
    comparison.figure(&mut outcome, kafka_runs, || {
        kafka.map_or_else(|e| e.to_string(), |kafka| kafka.summary(95))
    })?;
    read_back(&mut outcome, comparison, history_checks)?;
    Ok(outcome)
}
