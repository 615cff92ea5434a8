//! Samples the node's traffic and its groups' lag for the console's charts.

use std::sync::Arc;
use std::time::Duration;

use chronik_types::CollectBTree;

use crate::broker::Broker;
use crate::telemetry::history::{GROUPS_MAX, GroupTotals, TrafficCounters};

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
        let groups = node.groups.commits(&node.image(), GROUPS_MAX).await;
        let offsets = groups.iter().flat_map(|commits| &commits.offsets);
        let bounds = node
            .log_bounds(offsets.map(|(partition, _)| *partition).collect_btree())
            .await;
        let totals = groups.iter().filter_map(|commits| {
            Some((
                commits.group.to_string(),
                GroupTotals::of(&commits.offsets, &bounds)?,
            ))
        });
        let totals = totals.collect();
        node.history.groups.lock().record(clock.now(), totals);
    }
}
