//! The last hour of the cluster's traffic and of a group's lag, from the nodes' memory.

use std::collections::BTreeMap;

use chronik_types::NodeId;
use serde::Deserialize;
use serde_json::{Value, json};

use super::{Call, Outcome, bodies, respond};
use crate::cluster::Unavailable;
use crate::node::Report;

/// A node's report of its traffic.
#[derive(Deserialize)]
struct Intervals {
    interval_ms: u64,
    /// The intervals, newest first. Each holds produced bytes, fetched bytes, produced records, and then the latency
    /// counts.
    items: Vec<Vec<u64>>,
}

pub(super) async fn traffic(call: &Call) -> Outcome {
    let mut unavailable = Unavailable::default();
    let reports = call
        .cluster
        .reports(Report::TrafficHistory, &mut unavailable);
    let reports = reports.await?;
    respond(sum_traffic(reports, unavailable))
}

/// Sums the traffic of all nodes, interval by interval. Intervals are matched by their index, newest first, so their
/// times may differ by up to one interval.
fn sum_traffic(
    reports: BTreeMap<NodeId, Value>,
    unavailable: Unavailable,
) -> bodies::TrafficHistory {
    let mut sums = Vec::<Vec<u64>>::new();
    let mut nodes = Vec::new();
    let mut interval_ms = 0;
    for (node, report) in reports {
        let Ok(report) = serde_json::from_value::<Intervals>(report) else {
            continue;
        };
        interval_ms = report.interval_ms;
        nodes.push(bodies::NodeHistory {
            node: node.get(),
            intervals: report.items.len(),
        });
        sums.resize(sums.len().max(report.items.len()), vec![0; 3]);
        for (sum, item) in sums.iter_mut().zip(report.items) {
            sum.resize(sum.len().max(item.len()), 0);
            for (sum, number) in sum.iter_mut().zip(item) {
                *sum = sum.saturating_add(number);
            }
        }
    }
    let items = sums.iter().map(|sum| bodies::Interval {
        produced_bytes: sum[0],
        fetched_bytes: sum[1],
        produced_records: sum[2],
        produce_latency: sum[3..].to_vec(),
    });
    bodies::TrafficHistory {
        interval_ms,
        items: items.collect(),
        nodes,
        unavailable,
    }
}

/// Returns the lag history of a group. All nodes are queried, because a former coordinator holds the earlier samples.
pub(super) async fn group(call: &Call) -> Outcome {
    let report = Report::GroupHistory(call.name()?);
    let mut unavailable = Unavailable::default();
    let mut items = Vec::new();
    for (_, mut report) in call.cluster.reports(report, &mut unavailable).await? {
        let listed = report.get_mut("items").and_then(Value::as_array_mut);
        items.extend(listed.map(std::mem::take).unwrap_or_default());
    }
    items.sort_by_key(|item| std::cmp::Reverse(item["age_ms"].as_u64()));
    Ok(json!({ "items": items, "unavailable": unavailable.json() }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_with_a_shorter_history_adds_to_the_newest_intervals() {
        let report = |items: Value| json!({ "interval_ms": 10_000, "items": items });
        let reports = BTreeMap::from([
            (NodeId::new(1), report(json!([[1, 2, 3]]))),
            (NodeId::new(2), report(json!([[9, 9, 9, 4, 5], [7, 0, 0]]))),
        ]);
        let page = json!(sum_traffic(reports, Unavailable::default()));
        let expected = json!([
            { "produced_bytes": 10, "fetched_bytes": 11, "produced_records": 12, "produce_latency": [4, 5] },
            { "produced_bytes": 7, "fetched_bytes": 0, "produced_records": 0, "produce_latency": [] },
        ]);
        assert_eq!(page["items"], expected);
        assert_eq!(page["nodes"][0], json!({ "node": 1, "intervals": 1 }));
    }
}
