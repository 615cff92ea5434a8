//! A snapshot of the state of the nodes and of partition moves, built from the current metadata and from the reports
//! that the nodes send.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use chronik_controller::{MetadataImage, TopicImage};
use chronik_protocol::generated::describe_operations_response::NodeBackup;
use chronik_security::tls::TlsStatus;
use chronik_types::{CollectBTree, NodeId, PartitionId};

use super::Broker;
use super::node_reports::{NodeReport, Scope};

/// How long to wait for a node's report. A node that takes longer counts as down.
const REPORT_MAX: Duration = Duration::from_secs(1);
/// How long the controller may take to confirm that the metadata is current.
const BARRIER_MAX: Duration = Duration::from_secs(2);

const NO_CONTROLLER: &str = "no controller confirms that the metadata is current";
const EXPIRED: &str =
    "has an expired certificate for other nodes, which a restarted node would refuse";

pub(crate) struct Survey {
    pub(crate) image: Arc<MetadataImage>,
    /// Whether the controller has confirmed that the image has all committed changes.
    pub(crate) is_current: bool,
    pub(crate) voters: BTreeSet<NodeId>,
    reports: BTreeMap<NodeId, NodeReport>,
    tls: BTreeMap<NodeId, TlsStatus>,
}

impl Survey {
    pub(crate) async fn take(node: &Arc<Broker>, scope: Scope) -> Self {
        let barrier = tokio::time::timeout(BARRIER_MAX, node.wait_for_read_barrier());
        let is_current = barrier.await.unwrap_or(false);
        let image = node.image();
        let reports = node.node_reports(&image, scope, REPORT_MAX);
        let (reports, tls) = tokio::join!(biased; reports, Box::pin(node.tls_statuses()));
        Self {
            reports,
            tls,
            voters: node
                .quorum
                .voters()
                .iter()
                .map(|m| m.node_id)
                .collect_btree(),
            is_current,
            image,
        }
    }

    /// The registered brokers, the voters, and unregistered nodes that are being removed.
    pub(crate) fn nodes(&self) -> BTreeSet<NodeId> {
        let brokers = self.image.brokers().map(|broker| broker.node);
        let others = self
            .voters
            .iter()
            .copied()
            .chain(self.image.draining_nodes());
        brokers.chain(others).collect_btree()
    }

    pub(crate) fn version(&self, node: NodeId) -> Option<&str> {
        Some(&self.reports.get(&node)?.version)
    }

    /// The backup status of each node that has responded and has a store, sorted by node id. `own` is this node's
    /// status.
    pub(crate) fn backups(&self, own: Option<NodeBackup>) -> Vec<NodeBackup> {
        let others = self
            .reports
            .values()
            .filter_map(|report| report.backup.clone());
        let mut backups: Vec<_> = others.chain(own).collect();
        backups.sort_by_key(|backup| backup.node_id);
        backups
    }

    /// Whether a node is active and has sent its report.
    fn is_up(&self, node: NodeId) -> bool {
        self.image
            .broker(node)
            .is_some_and(|broker| broker.is_active() && self.reports.contains_key(&node))
    }

    /// The reasons why the node must not be stopped now.
    pub(crate) fn restart_blockers(&self, node: NodeId) -> Vec<String> {
        let is_up = |other| self.is_up(other);
        let mut blockers = self.image.restart_blockers(node, &self.voters, &is_up);
        blockers.extend((!self.is_current).then(|| NO_CONTROLLER.to_owned()));
        if let Some(own) = self.tls.get(&node) {
            blockers.extend(own.faults.iter().map(|why| format!("node {node} {why}")));
            let unchecked = format!("node {node} is still checking its changed TLS files");
            blockers.extend((!own.is_checked).then_some(unchecked));
        }
        let expired = self.tls.iter().filter(|(_, tls)| tls.has_expired);
        blockers.extend(expired.map(|(other, _)| format!("node {other} {EXPIRED}")));
        blockers
    }

    /// The problems with a node's TLS files. Each text completes a sentence that begins with the node's name.
    pub(crate) fn tls_faults(&self, node: NodeId) -> Vec<&str> {
        let faults = self.tls.get(&node).into_iter().flat_map(|tls| {
            let rejected = tls.faults.iter().map(String::as_str);
            rejected.chain(tls.has_expired.then_some(EXPIRED))
        });
        faults.collect()
    }

    /// The reasons why the node does not count as caught up.
    pub(crate) fn catch_up_blockers(&self, node: NodeId) -> Vec<String> {
        let lagging = self.image.out_of_sync_replicas(node);
        let blockers = [
            (!self.is_current).then(|| NO_CONTROLLER.to_owned()),
            (!self.is_up(node)).then(|| format!("node {node} is not active")),
            (lagging > 0).then(|| format!("{lagging} replica(s) are not in the ISR")),
        ];
        blockers.into_iter().flatten().collect()
    }

    /// Returns the total bytes that a partition's move has to replicate, and the bytes replicated so far.
    pub(crate) fn progress(&self, topic: &TopicImage, id: PartitionId) -> (u64, u64) {
        let Some(state) = topic.partition(id) else {
            return (0, 0);
        };
        let size_on = |node: &NodeId| {
            let sizes = &self.reports.get(node)?.usage.sizes;
            sizes.get(&(topic.id, id)).copied()
        };
        let size = state.leader.as_ref().and_then(size_on);
        let size = size.or_else(|| state.isr.iter().filter_map(size_on).max());
        let size = size.unwrap_or(0);
        let former = state.former_replicas();
        let target = self.image.final_replicas(topic.id, id, state);
        let new = target.iter().filter(|node| !former.contains(node));
        new.fold((0, 0), |(total, copied), node| {
            let held = if state.isr.contains(node) {
                size
            } else {
                size_on(node).unwrap_or(0).min(size)
            };
            (total + size, copied + held)
        })
    }
}
