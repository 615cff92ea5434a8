//! Samples the node's traffic and its groups' lag for the console's charts.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use crate::broker::Broker;
use crate::telemetry::history::{GroupTotals, TrafficCounters};

const GROUPS_INTERVAL: Duration = Duration::from_secs(30);

/// Samples the node's traffic until the task is aborted.
pub(crate) async fn sample_traffic(node: Arc<Broker>) {
    let clock = &node.env.clock;
    loop {
        let counters = TrafficCounters {
            produced_records: node.replicas.traffic().produced_records(),
            ..node.metrics.traffic_counters()
        };
        let next = node.history.traffic.lock().record(clock.now(), counters);
        clock.sleep_until(next).await;
    }
}

/// Samples the groups' lag until the task is aborted.
pub(crate) async fn sample_groups(node: Arc<Broker>) {
    let clock = &node.env.clock;
    loop {
        clock.sleep_until(clock.now() + GROUPS_INTERVAL).await;
        let groups = node.groups.commits(&node.image()).await;
        let mut partitions = BTreeSet::new();
        for (_, commits) in &groups {
            partitions.extend(commits.iter().map(|(partition, _)| *partition));
        }
        let bounds = node.log_bounds(partitions).await;
        let mut totals = Vec::new();
        for (name, commits) in groups {
            totals.extend(GroupTotals::of(&commits, &bounds).map(|sum| (name, sum)));
        }
        node.history.groups.lock().record(clock.now(), totals);
    }
}
