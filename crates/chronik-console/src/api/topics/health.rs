//! Counts a topic's unhealthy partitions in the same way as the cluster status does.

use std::collections::BTreeMap;

use chronik_client::{ReplicatedTopic, Topic};
use chronik_controller::acl::{AclOperation, Resource};

use crate::api::Call;
use crate::cluster::{Topics, Unavailable};

/// The health counters of a topic. A replica that a move is adding counts neither as missing nor towards the
/// replication factor.
#[derive(Default)]
pub(super) struct TopicHealth {
    /// The lowest replication factor among the partitions.
    pub(super) replication_factor: Option<usize>,
    /// The number of offline partitions. It includes those whose leader does not respond, because without a controller
    /// a failed leader is not replaced.
    pub(super) offline: usize,
    /// The number of under-replicated partitions. Offline partitions are not counted.
    pub(super) under_replicated: usize,
    /// How many of the under-replicated partitions are below their minimum ISR.
    pub(super) under_min_isr: usize,
}

impl TopicHealth {
    pub(super) fn of(
        topic: &Topic,
        details: Option<&ReplicatedTopic>,
        unavailable: &Unavailable,
    ) -> Self {
        let mut health = Self::default();
        for (id, partition) in &topic.partitions {
            let detail = details.and_then(|topic| topic.partitions.get(id));
            let adding = detail.map_or(&[][..], |detail| &detail.adding);
            let settled = partition.replicas.iter().filter(|n| !adding.contains(n));
            let settled = settled.count();
            let in_sync = partition.isr.len();
            let lowest = health.replication_factor.unwrap_or(settled).min(settled);
            health.replication_factor = Some(lowest);
            let is_under_min = detail.and_then(|d| d.min_isr).is_some_and(|n| in_sync < n);
            if partition.leader.is_none_or(|id| unavailable.contains(id)) {
                health.offline += 1;
            } else if is_under_min || in_sync < settled {
                health.under_replicated += 1;
                health.under_min_isr += usize::from(is_under_min);
            }
        }
        health
    }
}

/// Fetches the ongoing reassignments and the minimum ISR of all topics. Returns an empty map if no partition of
/// `topics` has a replica outside its ISR, because the details are then not needed. Also returns an empty map if the
/// user lacks Describe on the cluster, which listing reassignments requires.
pub(super) async fn replica_details(
    call: &Call,
    topics: &Topics,
) -> BTreeMap<String, ReplicatedTopic> {
    let mut partitions = topics.values().flat_map(|topic| topic.partitions.values());
    let is_needed = partitions.any(|partition| partition.isr.len() < partition.replicas.len());
    if !is_needed || !call.user.may(AclOperation::Describe, Resource::CLUSTER) {
        return BTreeMap::new();
    }
    let described = call.cluster.client.describe_replicas(None).await;
    described.unwrap_or_default()
}
