//! A topic's unhealthy partitions, counted as the cluster's status counts them.

use std::collections::BTreeMap;

use chronik_client::{ReplicatedTopic, Topic};
use chronik_controller::acl::{AclOperation, Resource};

use crate::api::Call;
use crate::cluster::{Topics, Unavailable};

/// A replica that a move is adding counts neither as missing nor towards the replication factor.
#[derive(Default)]
pub(super) struct TopicHealth {
    /// The lowest of the partitions.
    pub(super) replication_factor: Option<usize>,
    /// Includes the partitions whose leader does not respond: without a controller it stays the leader.
    pub(super) offline: usize,
    /// Of the partitions with a leader.
    pub(super) under_replicated: usize,
    /// Of the under-replicated partitions.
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
            let (settled, in_sync) = (settled.count(), partition.isr.len());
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

/// The moves and the minimum ISR of all topics, if one of `topics` lacks a replica in its ISR. Listing
/// moves needs Describe on the cluster; the page is useful without them.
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
