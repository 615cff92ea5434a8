//! How evenly the replicas of each topic are spread over the nodes.

use std::collections::BTreeMap;

use chronik_client::ReplicatedTopic;
use chronik_types::NodeId;

use crate::cluster::Elastic;
use crate::load::connect;
use crate::{Failure, Outcome};

/// Adds a report row on the replica balance of a cluster that has just been rebalanced. Internal topics count too.
pub(super) async fn evaluate(cluster: &Elastic<'_>, outcome: &mut Outcome) -> Result<(), Failure> {
    let client = connect(&cluster.bootstrap()).await?;
    let controller = cluster.node(client.describe_quorum().await?.leader.get())?;
    let topics = client.describe_replicas(Some(&controller.kafka)).await?;
    let nodes = cluster.running();
    let counts = topics
        .iter()
        .map(|(name, topic)| (name, counts(topic, &nodes)));
    let counts: BTreeMap<_, _> = counts.collect();
    let widest = counts.values().map(|counts| difference(counts)).max();
    let widest = widest.ok_or_else(|| Failure::new("the cluster has no topics"))?;
    outcome.check_target(
        format!(
            "replica counts of each topic after a rebalance on {} nodes",
            nodes.len()
        ),
        "differ by at most 1",
        format!("differ by {widest}: {counts:?}"),
        widest <= 1,
    );
    Ok(())
}

/// Returns the number of the topic's replicas on each node.
fn counts(topic: &ReplicatedTopic, nodes: &[i32]) -> Vec<usize> {
    let on = |node: &i32| {
        let replicas = topic.partitions.values().flat_map(|p| &p.replicas);
        replicas.filter(|id| **id == NodeId::new(*node)).count()
    };
    nodes.iter().map(on).collect()
}

fn difference(counts: &[usize]) -> usize {
    let extremes = counts.iter().max().zip(counts.iter().min());
    extremes.map_or(0, |(most, fewest)| most - fewest)
}

#[cfg(test)]
mod tests {
    use chronik_client::ReplicatedPartition;
    use chronik_types::PartitionId;

    use super::*;

    #[test]
    fn a_node_without_replicas_counts() {
        let partition = ReplicatedPartition {
            replicas: vec![NodeId::new(1), NodeId::new(2)],
            ..ReplicatedPartition::default()
        };
        let topic = ReplicatedTopic {
            internal: false,
            partitions: [0, 1]
                .map(|id| (PartitionId::new(id), partition.clone()))
                .into(),
        };
        assert_eq!(difference(&counts(&topic, &[1, 2])), 0);
        assert_eq!(difference(&counts(&topic, &[1, 2, 3])), 2);
    }
}
