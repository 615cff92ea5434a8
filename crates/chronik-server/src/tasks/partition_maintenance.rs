//! Automatic maintenance of partitions: moves leaderships back to the preferred replicas, and adds missing replicas to
//! the coordinators' topics.
//!
//! The node that leads the metadata log sends the requests to its own controller. Each request makes only a small
//! change, so the request is repeated until no work is left. A request to add replicas is repeated when the image
//! changes, because the next replica can be added once the previous replica is in sync. Out of scope: the rules for
//! these changes, which are in the controller.

use std::sync::Arc;

use chronik_controller::{
    ControllerRequest, ControllerResponse, ElectLeaders, ElectionType, MetadataImage,
    WantedReplicas, registry_topic,
};
use chronik_raft::RaftNode;
use chronik_settings::internal_topics::{CONSUMER_OFFSETS, TRANSACTION_STATE};
use chronik_types::NodeId;

use crate::broker::Broker;
use crate::health::ClusterHealth;

/// Runs for ever.
pub(crate) async fn run(node: Arc<Broker>, health: Arc<ClusterHealth>, raft: RaftNode) {
    let offsets = node.config.groups.offsets_replication_factor;
    let transactions = node.config.transactions.log_replication_factor;
    tokio::join!(
        balance(&node, &health, &raft),
        raise_replication_factor(&node, &raft, CONSUMER_OFFSETS, offsets),
        raise_replication_factor(&node, &raft, TRANSACTION_STATE, transactions),
        raise_replication_factor(&node, &raft, registry_topic::TOPIC, offsets),
    );
}

/// The number of leader balance intervals for which a broker must be stable before it gets its leaderships back. This
/// wait applies to a broker that has failed twice.
const STABLE_INTERVALS: u32 = 3;
const PARTITIONS_PER_REQUEST: usize = 1000;

/// Periodically moves leaderships back to the preferred replicas.
async fn balance(node: &Broker, health: &ClusterHealth, raft: &RaftNode) {
    let clock = &node.env.clock;
    let interval = node.config.leader_balance_interval;
    if !node.config.leader_balance {
        return;
    }
    loop {
        clock.sleep_until(clock.now() + interval).await;
        let mut are_more = raft.leadership().borrow().is_local;
        let relapsing = health.relapsing(interval * STABLE_INTERVALS);
        if are_more && !relapsing.is_empty() {
            balance_except(node, &relapsing).await;
            continue;
        }
        while are_more {
            let request = ControllerRequest::BalanceLeaders;
            are_more = match node.controller.submit(request).await {
                Ok((_, ControllerResponse::BalanceLeaders(balanced))) => {
                    if balanced.moved > 0 {
                        tracing::info!(
                            event = "leaders_balanced",
                            moved = balanced.moved,
                            "moved leadership back to the preferred replicas"
                        );
                    }
                    balanced.are_more
                }
                // Stop until the next interval. If the failure was a change of the quorum's leader, the new leader
                // continues the balancing on its own timer.
                Ok(_) | Err(_) => false,
            };
        }
    }
}

/// Elects the preferred leader of every partition, unless that leader is in `relapsing`. `relapsing` lists the brokers
/// that have failed repeatedly.
async fn balance_except(node: &Broker, relapsing: &[NodeId]) {
    for broker in relapsing {
        tracing::info!(
            event = "leader_balance_postponed",
            node = %broker,
            "a broker has stepped aside or dropped out repeatedly; its leaderships return once it has been stable"
        );
    }
    let mut partitions = Vec::new();
    for topic in node.image().topics() {
        let due = topic.partitions().filter(|(_, state)| {
            state.preferred_leader().is_some_and(|preferred| {
                state.leader != Some(preferred)
                    && state.isr.contains(&preferred)
                    && !relapsing.contains(&preferred)
            })
        });
        partitions.extend(due.map(|(id, _)| (topic.name.to_string(), vec![id])));
    }
    for part in partitions.chunks(PARTITIONS_PER_REQUEST) {
        let request = ElectLeaders {
            kind: ElectionType::Preferred,
            topics: Some(part.to_vec()),
            log_ends: None,
        };
        if node.controller.submit(request).await.is_err() {
            return;
        }
    }
}

/// Adds replicas to a coordinator's topic when the cluster has grown.
async fn raise_replication_factor(node: &Broker, raft: &RaftNode, topic: &str, factor: i16) {
    let factor = usize::try_from(factor).unwrap_or(1);
    let mut images = node.image.clone();
    let mut leadership = raft.leadership();
    let mut has_logged = false;
    loop {
        let image = Arc::clone(&images.borrow_and_update());
        let is_local = leadership.borrow_and_update().is_local;
        let lacks = is_local && lacks_replicas(&image, topic, factor);
        if lacks {
            let wanted = vec![WantedReplicas {
                topic: topic.to_owned(),
                factor,
            }];
            let request = ControllerRequest::RaiseInternalTopics { wanted };
            if let Ok((_, ControllerResponse::RaiseInternalTopics { added: 1.. })) =
                node.controller.submit(request).await
                && !std::mem::replace(&mut has_logged, true)
            {
                tracing::info!(
                    event = "replicas_added",
                    topic,
                    "increasing the replication factor of an internal topic"
                );
            }
        }
        has_logged &= lacks;
        let changed = tokio::select! {
            changed = images.changed() => changed,
            changed = leadership.changed() => changed,
        };
        if changed.is_err() {
            // The node is shutting down.
            std::future::pending::<()>().await;
        }
    }
}

fn lacks_replicas(image: &MetadataImage, topic: &str, factor: usize) -> bool {
    let wanted = factor.min(image.brokers_for_replicas().count());
    // A `_schemas` topic that belongs to another registry keeps its replication factor.
    let topic = match topic {
        registry_topic::TOPIC => image.registry_topic(),
        _ => image.topic(topic),
    };
    topic.is_some_and(|topic| {
        topic
            .partitions()
            .any(|(_, state)| state.replicas.len() < wanted)
    })
}
