//! Drives cluster operations on the active controller. It requests the next step of the planned replica moves whenever
//! the metadata changes. It also plans moves for replicas that remain on draining nodes, grows topics with the
//! cluster, and starts automatic rebalances. No timer runs while there is nothing to do.

mod auto_rebalance;

use std::sync::Arc;
use std::time::Duration;

use chronik_controller::{ControllerRequest, ControllerResponse, Drain, MetadataImage, Operation};
use chronik_raft::{Leadership, RaftNode};
use chronik_settings::broker::{BrokerSettings, MoveSettings};
use chronik_types::{CollectBTree, Instant};
use tokio::sync::watch;

use self::auto_rebalance::{AutoRebalance, Nodes};
use crate::broker::Broker;

/// A pending step is tried again after this time even if the metadata has not changed.
const STEP_RETRY: Duration = Duration::from_millis(250);
/// The pause between two attempts to plan moves.
const PLAN_RETRY: Duration = Duration::from_secs(2);
/// How long topics wait before they grow, so that one plan covers the nodes that join together.
const GROWTH_DELAY: Duration = Duration::from_secs(3);
/// The pause after a plan that has left replicas out, for example because a disk has no room.
const GROWTH_RETRY: Duration = Duration::from_secs(60);
/// The timeout of an operation that this task submits.
const OPERATION_TIMEOUT_MS: i32 = 10_000;

/// Runs for ever.
pub(crate) async fn run(node: Arc<Broker>, raft: RaftNode) {
    let watch = || Watch::new(&node, &raft);
    tokio::join!(
        advance(watch()),
        continue_drains(watch()),
        rebalance(watch()),
        grow_topics(watch())
    );
}

/// Follows the metadata and the quorum's leadership.
struct Watch<'a> {
    node: &'a Arc<Broker>,
    images: watch::Receiver<Arc<MetadataImage>>,
    leadership: watch::Receiver<Leadership>,
}

impl<'a> Watch<'a> {
    fn new(node: &'a Arc<Broker>, raft: &RaftNode) -> Self {
        Self {
            node,
            images: node.image.clone(),
            leadership: raft.leadership(),
        }
    }

    /// Returns the image, if this node is the active controller.
    fn controlled(&mut self) -> Option<Arc<MetadataImage>> {
        let image = Arc::clone(&self.images.borrow_and_update());
        let is_local = self.leadership.borrow_and_update().is_local;
        is_local.then_some(image)
    }

    fn settings(&self, image: &MetadataImage) -> MoveSettings {
        let config = &self.node.config;
        BrokerSettings { image, config }.moves()
    }

    /// Returns after the next change, or at the deadline.
    async fn changed(&mut self, deadline: Option<Instant>) {
        let clock = &self.node.env.clock;
        let changed = tokio::select! {
            changed = self.images.changed() => changed,
            changed = self.leadership.changed() => changed,
            () = clock.sleep_until(deadline.unwrap_or_default()), if deadline.is_some() => Ok(()),
        };
        if changed.is_err() {
            // The node is stopping.
            std::future::pending::<()>().await;
        }
    }
}

async fn advance(mut watch: Watch<'_>) {
    let node = watch.node;
    loop {
        let pending = watch.controlled().filter(|image| {
            let is_removing = image
                .node_intents()
                .any(|(_, i)| i.drain == Drain::Removing);
            is_removing || image.planned_move_count() > 0
        });
        let Some(image) = pending else {
            watch.changed(None).await;
            continue;
        };
        let concurrent_max = watch.settings(&image).concurrent_max;
        let request = ControllerRequest::AdvanceMoves { concurrent_max };
        let step = node.submit(request, OPERATION_TIMEOUT_MS).await;
        if let Ok(ControllerResponse::AdvanceMoves(step)) = step {
            if step.finished > 0 && node.image().planned_move_count() == 0 {
                tracing::info!(event = "moves_finished", "all planned moves are complete");
            }
            for removed in step.removed {
                tracing::info!(event = "node_removed", node = %removed, "the node was removed from the cluster");
            }
        }
        watch.changed(Some(node.env.clock.now() + STEP_RETRY)).await;
    }
}

async fn continue_drains(mut watch: Watch<'_>) {
    let node = watch.node;
    let clock = &node.env.clock;
    loop {
        let draining = watch.controlled().filter(|image| {
            image
                .draining_nodes()
                .any(|node| image.replica_count(node) > 0)
        });
        let Some(image) = draining else {
            watch.changed(None).await;
            continue;
        };
        if image.has_unplanned_drain() {
            // The result is ignored, because DescribeOperations reports the replicas that still cannot be placed.
            node.operate(Operation::ContinueDrains, false, OPERATION_TIMEOUT_MS)
                .await;
        }
        clock.sleep_until(clock.now() + PLAN_RETRY).await;
    }
}

async fn grow_topics(mut watch: Watch<'_>) {
    let node = watch.node;
    let clock = &node.env.clock;
    loop {
        watch.changed(None).await;
        clock.sleep_until(clock.now() + GROWTH_DELAY).await;
        while watch
            .controlled()
            .is_some_and(|image| image.has_topic_to_grow())
        {
            let plan = node
                .operate(Operation::GrowTopics, false, OPERATION_TIMEOUT_MS)
                .await;
            if plan.refusal.is_none() && !plan.moves.is_empty() {
                tracing::info!(
                    event = "topics_growing",
                    moves = plan.moves.len(),
                    unplaced = plan.unplaced.len(),
                    "adding replicas to the topics that were created without a replication factor"
                );
            }
            let pause = if plan.unplaced.is_empty() {
                PLAN_RETRY
            } else {
                GROWTH_RETRY
            };
            clock.sleep_until(clock.now() + pause).await;
        }
    }
}

async fn rebalance(mut watch: Watch<'_>) {
    let node = watch.node;
    let clock = &node.env.clock;
    let mut auto = AutoRebalance::default();
    loop {
        let controlled = watch.controlled();
        let Some(image) = controlled.filter(|image| watch.settings(image).auto_rebalance) else {
            auto = AutoRebalance::default();
            watch.changed(None).await;
            continue;
        };
        let nodes: Nodes = image
            .brokers()
            .filter(|broker| image.node_intent(broker.node).takes_replicas())
            .map(|broker| (broker.node, broker.is_active()))
            .collect_btree();
        let due = auto.due(&nodes, watch.settings(&image).dead_after, clock.now());
        if due.is_none_or(|due| due > clock.now()) {
            watch.changed(due).await;
            continue;
        }
        let dead = nodes.iter().filter(|(_, is_active)| !**is_active);
        let dead: Vec<_> = dead.map(|(node, _)| *node).collect();
        // While other moves are running, a rebalance only moves replicas off dead nodes. If no node is dead, wait for
        // the next change.
        let is_busy = image.planned_move_count() > 0;
        if is_busy && dead.is_empty() {
            watch.changed(None).await;
            continue;
        }
        let plan = node
            .operate(Operation::Rebalance { dead }, false, OPERATION_TIMEOUT_MS)
            .await;
        if plan.refusal.is_none() && !plan.moves.is_empty() {
            tracing::info!(
                event = "auto_rebalance_started",
                moves = plan.moves.len(),
                unplaced = plan.unplaced.len(),
                "rebalancing because the set of nodes has changed"
            );
        }
        if is_busy || plan.refusal.is_some() {
            clock.sleep_until(clock.now() + PLAN_RETRY).await
        } else {
            auto.accepted(nodes)
        }
    }
}
