//! Adds the missing replicas to internal topics that were created when the cluster had fewer brokers.
//!
//! ```text
//! too few replicas ─► one more, which is being added ─(the leader proposes it)─► in the ISR ─► …
//! ```
//! Only one partition of a topic grows at a time, so that replication uses only part of the machines' capacity.
//! An addition does not reduce safety, because min ISR does not count the replica before it is in sync.
//! Out of scope: user topics, which grow through planned moves (`crate::growth`).

use std::collections::BTreeSet;

use chronik_types::{CollectBTree, NodeId, PartitionId};

use crate::image::{BrokerRegistration, MetadataImage, TopicImage};
use crate::record::{MetadataRecord, PartitionRegistration};
use crate::request::WantedReplicas;

/// Adds at most one replica to each topic, and returns the number added.
pub(super) fn raise(
    image: &MetadataImage,
    wanted: &[WantedReplicas],
    records: &mut Vec<MetadataRecord>,
) -> usize {
    let brokers: Vec<_> = image.brokers_for_replicas().collect();
    for wanted in wanted {
        let factor = wanted.factor.min(brokers.len());
        let Some(topic) = image.topic(&wanted.topic) else {
            continue;
        };
        let lacks = |(id, state): &(PartitionId, &PartitionRegistration)| {
            let is_moving =
                state.reassignment.is_some() || image.planned_move(topic.id, *id).is_some();
            let is_settled = !is_moving && state.leader.is_some();
            state.replicas.len() < factor && is_settled
        };
        let lacking = topic.partitions().filter(lacks);
        let next = lacking.min_by_key(|(id, state)| (state.replicas.len(), *id));
        let Some((partition, state)) = next.filter(|_| !is_catching_up(image, topic)) else {
            continue;
        };
        if let Some(registration) = add_replica(image, topic, &brokers, state) {
            records.push(MetadataRecord::PartitionChanged {
                topic: topic.id,
                partition,
                registration,
            });
        }
    }
    records.len()
}

/// Whether an active broker is still catching up on one of the topic's partitions.
fn is_catching_up(image: &MetadataImage, topic: &TopicImage) -> bool {
    topic.partitions().any(|(_, state)| {
        let mut replicas = state.replicas.iter();
        replicas.any(|node| !state.isr.contains(node) && image.is_active(*node))
    })
}

/// Returns the partition with one more replica. The broker is chosen by these criteria, in order: good health and free
/// disk space, an unused rack, the fewest replicas of the topic, and the fewest replicas overall. The new replica
/// becomes the preferred leader if that evens out the topic's leaderships. Without this, a node that started alone
/// would lead all the partitions for ever.
fn add_replica(
    image: &MetadataImage,
    topic: &TopicImage,
    brokers: &[&BrokerRegistration],
    before: &PartitionRegistration,
) -> Option<PartitionRegistration> {
    let has = |node: NodeId| before.replicas.contains(&node);
    let racks: BTreeSet<_> = brokers
        .iter()
        .filter(|broker| has(broker.node))
        .filter_map(|broker| broker.rack.as_deref())
        .collect_btree();
    let is_rack_taken =
        |broker: &BrokerRegistration| broker.rack.as_deref().is_some_and(|r| racks.contains(r));
    let added = brokers
        .iter()
        .filter(|broker| !has(broker.node))
        .min_by_key(|broker| {
            let is_last = (!broker.is_healthy(), is_rack_taken(broker));
            let states = topic.partitions();
            let of_topic = states.filter(|(_, state)| state.replicas.contains(&broker.node));
            let counts = (of_topic.count(), image.replica_count(broker.node));
            (is_last, counts, broker.node)
        })?
        .node;
    let mut after = before.clone();
    after.replicas.push(added);
    after.adding.push(added);
    after.partition_epoch = before.partition_epoch.next();
    let first = before.preferred_leader()?;
    let to_lead = |node| {
        let partitions = topic.partitions();
        let preferred = partitions.filter(|(_, state)| state.preferred_leader() == Some(node));
        preferred.count()
    };
    if to_lead(first) > to_lead(added) + 1 {
        after.replicas.rotate_right(1);
    }
    Some(after)
}
