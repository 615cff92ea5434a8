//! `chronik kubernetes remove-nodes`: removes the nodes whose pods a scale-down is about to delete.
//!
//! It differs from `cluster remove-node` in two ways. It skips a node that is not a member, such as one whose pod never
//! started. And before it removes any node, it checks that the remaining nodes are enough for every topic's replication
//! factor.

use std::collections::{BTreeMap, BTreeSet};

use chronik_client::{Operation, ReplicatedTopic};
use chronik_types::{CollectBTree, NodeId};
use clap::{ArgMatches, Command, value_parser};

use crate::args::{args_of, parsed};
use crate::cluster::operate::{self, Mode};
use crate::cluster::{self, explain};
use crate::output::{self, json_flag, note};
use crate::{Outcome, failure};

/// The maximum number of topics that the error message names.
const NAMED_MAX: usize = 5;

#[derive(clap::Args)]
struct Options {
    /// The IDs of the nodes
    #[arg(value_name = "NODE", required = true, num_args = 1.., value_parser = value_parser!(i32).range(0..))]
    node: Vec<i32>,
}

pub(super) fn command() -> Command {
    Command::new("remove-nodes")
        .about("Remove the given nodes one at a time before a scale-down, skipping non-members")
        .args(args_of::<Options>())
        .args([
            json_flag().help("Print one line of JSON for each removal"),
            cluster::bootstrap(),
        ])
}

pub(super) async fn run(args: &ArgMatches) -> Outcome {
    let options: Options = parsed(args);
    let ids = options.node.iter();
    let named: BTreeSet<NodeId> = ids.copied().map(NodeId::new).collect_btree();
    let client = cluster::connect(args).await?;
    let members = client.describe_operations(false).await.map_err(explain)?;
    let (leaving, remaining): (Vec<NodeId>, Vec<NodeId>) =
        members.nodes.keys().partition(|id| named.contains(*id));
    for id in named.iter().filter(|id| !leaving.contains(id)) {
        note(&format!("node {id} is not a member"));
    }
    if !leaving.is_empty() {
        let topics = client.describe_replicas(None).await.map_err(explain)?;
        check_replication_factors(&topics, remaining.len()).map_err(failure)?;
    }
    // Removes one node at a time, because the controller rejects a second removal while replicas are moving.
    for id in leaving.into_iter().rev() {
        let removal = Operation::RemoveNode(id);
        let as_json = output::is_json(args);
        operate::run(&client, &removal, Mode::Wait(None), as_json).await?;
    }
    Ok(())
}

/// Fails if a topic has more replicas than the number of nodes that would remain. Internal topics are exempt, because
/// they adapt to the cluster size automatically. Replicas that a reassignment is still adding do not count, so that the
/// command can be repeated while a removal is in progress.
fn check_replication_factors(
    topics: &BTreeMap<String, ReplicatedTopic>,
    remaining: usize,
) -> Result<(), String> {
    let too_wide = topics.iter().filter(|(_, topic)| {
        let mut partitions = topic.partitions.values();
        !topic.internal && partitions.any(|p| p.replicas.len() > remaining + p.adding.len())
    });
    let names: Vec<&str> = too_wide.map(|(name, _)| name.as_str()).collect();
    let listed = match names.split_at_checked(NAMED_MAX) {
        _ if names.is_empty() => return Ok(()),
        Some((first, rest @ [_, ..])) => format!("{} and {} more", first.join(", "), rest.len()),
        _ => names.join(", "),
    };
    Err(format!(
        "no node was removed: {remaining} would remain, and these topics have more replicas: {listed}. \
         Lower their replication factor with `chronik topic alter TOPIC --replication-factor {remaining} --wait`"
    ))
}

#[cfg(test)]
mod tests {
    use chronik_client::ReplicatedPartition;
    use chronik_types::PartitionId;

    use super::*;

    #[test]
    fn only_a_users_topic_with_more_replicas_than_remaining_nodes_is_refused() {
        let topic = |name: &str, internal, replicas, adding| {
            let partition = ReplicatedPartition {
                replicas: (0..replicas).map(NodeId::new).collect(),
                adding: (0..adding).map(NodeId::new).collect(),
                ..ReplicatedPartition::default()
            };
            let partitions = BTreeMap::from([(PartitionId::new(0), partition)]);
            let topic = ReplicatedTopic {
                internal,
                partitions,
            };
            (name.to_owned(), topic)
        };
        let topics = BTreeMap::from([
            topic("__consumer_offsets", true, 3, 0),
            topic("narrow", false, 1, 0),
            topic("moving", false, 3, 2),
            topic("orders", false, 2, 0),
        ]);
        assert_eq!(check_replication_factors(&topics, 2), Ok(()));
        let refusal = check_replication_factors(&topics, 1).unwrap_err();
        assert!(refusal.contains("more replicas: orders. "), "{refusal}");
    }
}
