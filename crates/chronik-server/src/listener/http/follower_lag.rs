//! The lag of each follower node, over the partitions that this node leads.
//!
//! A metric has one series per node of the cluster, however many partitions there are.

use std::collections::BTreeMap;
use std::time::Duration;

use chronik_metrics::Scrape;
use chronik_types::{CollectBTree, NodeId};
use prometheus_client::metrics::MetricType;

use crate::broker::Broker;

#[derive(Clone, Copy, Default)]
struct Lag {
    records: i64,
    longest: Duration,
}

pub(super) fn add_metrics(scrape: &mut Scrape, node: &Broker) {
    let lags = lags(node);
    let help = "Records that a follower lacks, in all partitions that this node leads.";
    let family = scrape.family(MetricType::Gauge, "follower_lag_records", help);
    for (follower, lag) in &lags {
        family.add(&[("follower", &follower.to_string())], lag.records);
    }
    let help =
        "The longest time since a follower was caught up, in a partition that this node leads.";
    let family = scrape.family(MetricType::Gauge, "follower_lag_seconds", help);
    for (follower, lag) in &lags {
        let seconds = lag.longest.as_secs_f64();
        family.add(&[("follower", &follower.to_string())], seconds);
    }
}

/// Returns the lag of each follower node. Every registered node has an entry, even if its lag is zero. This keeps a
/// node's metric series from appearing and disappearing as leaderships move.
fn lags(node: &Broker) -> BTreeMap<NodeId, Lag> {
    let image = node.image();
    let now = node.env.clock.now();
    let brokers = image.brokers().map(|broker| (broker.node, Lag::default()));
    let mut lags: BTreeMap<_, _> = brokers.collect_btree();
    for partition in node.replicas.live() {
        let (topic, id) = partition.key();
        let state = image.topic_by_id(topic).and_then(|t| t.partition(id));
        let Some(state) = state.filter(|state| state.leader == Some(node.config.node_id)) else {
            continue;
        };
        // Leave out replicas that a reassignment is adding. Such a replica starts empty and is throttled on purpose.
        let [adding, _] = state.changing_replicas();
        for follower in state.replicas.iter().filter(|id| !adding.contains(id)) {
            let progress = partition.follower_progress(*follower);
            if let Some((records, since)) = progress.and_then(|progress| progress.lag) {
                let lag = lags.entry(*follower).or_default();
                lag.records += records;
                lag.longest = lag.longest.max(now.since(since));
            }
        }
    }
    lags
}
