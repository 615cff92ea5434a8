//! A cluster with its health, and the JSON form that the command line and the console share.

use std::time::Duration;

use chronik_types::NodeId;

use super::{Health, Levels, Node, Overview, PartitionProblem, Voters};
use crate::{DrainState, MoveProgress, NodeState, OpenTransaction, json};

/// The role of the metadata quorum's leader.
pub const CONTROLLER: &str = "controller";

/// A cluster at one moment, and its health.
#[derive(Debug)]
pub struct Status {
    pub overview: Overview,
    pub health: Health,
}

impl Status {
    /// Returns a node's state as a broker. If the cluster has no controller, failed brokers are not fenced. In that
    /// case the state depends on whether the node responded when the overview was taken.
    pub fn state(&self, node: &Node) -> &'static str {
        let has_controller = self.overview.quorum.is_ok();
        match &node.registered {
            Some(_) if node.foreign_cluster_id.is_some() => "other cluster",
            Some(registered) if registered.fenced => "fenced",
            Some(_) if has_controller => "active",
            Some(_) if node.is_silent() => "no answer",
            Some(_) if node.is_empty() => "empty",
            Some(_) => "active",
            None => "unregistered",
        }
    }

    /// A node's role in the metadata quorum.
    pub fn role(&self, id: NodeId, node: &Node) -> Option<&'static str> {
        let replica = node.replica.as_ref()?;
        let leader = self.overview.quorum.as_ref().ok()?.leader;
        Some(if id == leader {
            CONTROLLER
        } else if replica.voter {
            "voter"
        } else {
            "observer"
        })
    }

    /// Counts topics and their partitions. Counts only internal topics if `internal` is true, and only user topics if
    /// it is false.
    pub fn topic_counts(&self, internal: bool) -> (usize, usize) {
        let topics = self.overview.topics.values();
        let topics = topics.filter(|topic| topic.internal == internal);
        let partitions = topics.clone().map(|topic| topic.partitions.len()).sum();
        (topics.count(), partitions)
    }

    /// The output of `chronik cluster status --json`.
    pub fn json(&self) -> json::Status<'_> {
        let quorum = self.overview.quorum.as_ref().ok();
        let voters = Voters::of(&self.overview);
        let operations = self.overview.operations.as_ref();
        let levels = operations.map(Levels::of);
        let moving = operations.map(|operations| {
            let (copied, total) = moved_bytes(&operations.moves);
            let stalled = operations.moves.iter().filter(|m| m.stall.is_some());
            json::Moves {
                count: operations.moves.len(),
                stalled: stalled.count(),
                bytes: total,
                copied_bytes: copied,
            }
        });
        let metadata = quorum.map(|quorum| json::Quorum {
            controller: quorum.leader.get(),
            epoch: quorum.epoch.get(),
            high_watermark: quorum.high_watermark.get(),
            voters: voters.map(|voters| voters.count),
            failures_tolerated: voters.map(Voters::failures_tolerated),
        });
        let nodes = self.overview.nodes.iter();
        let nodes: Vec<_> = nodes.map(|(id, node)| self.node_json(*id, node)).collect();
        let topics = self.overview.topics.values();
        let (internal_topics, internal_partitions) = self.topic_counts(true);
        json::Status {
            cluster_id: &self.overview.cluster_id,
            healthy: self.health.is_good(),
            findings: &self.health.findings,
            metadata,
            feature_level: levels.as_ref().map(|levels| levels.finalised),
            upgrade_pending: levels.as_ref().map(|levels| levels.pending().is_some()),
            moves: moving,
            nodes,
            topics: self.overview.topics.len(),
            partitions: topics.map(|topic| topic.partitions.len()).sum(),
            internal_topics,
            internal_partitions,
            open_transactions: self
                .overview
                .transactions
                .iter()
                .map(OpenTransaction::json)
                .collect(),
            unhealthy_partitions: self
                .health
                .partitions
                .iter()
                .map(PartitionProblem::json)
                .collect(),
            faulty_links: self
                .overview
                .faulty_links()
                .map(|(from, link)| json::FaultyLink {
                    from: from.get(),
                    to: link.peer.get(),
                    address: &link.address,
                    reason: &link.reason,
                })
                .collect(),
        }
    }

    fn node_json<'a>(&'a self, id: NodeId, node: &'a Node) -> json::Node<'a> {
        let millis = |ago: Duration| u64::try_from(ago.as_millis()).unwrap_or(u64::MAX);
        let registered = node.registered.as_ref();
        let replica = node.replica.as_ref();
        let image = node.image.as_ref().and_then(|image| image.as_ref().ok());
        let state = self.overview.state_of(id);
        let directory = replica.and_then(|replica| replica.directory);
        json::Node {
            node: id.get(),
            address: registered.map(|node| &node.addr),
            rack: registered.and_then(|node| node.rack.as_ref()),
            state: self.state(node),
            role: self.role(id, node),
            directory_id: directory.map(|id| id.to_string()),
            metadata_behind: self.overview.behind(id),
            heard_ms_ago: replica.and_then(|replica| replica.heard_ago).map(millis),
            caught_up_ms_ago: replica
                .and_then(|replica| replica.caught_up_ago)
                .map(millis),
            controller_contact_ms_ago: image.and_then(|image| image.contact_ago).map(millis),
            clock_ahead_ms: self.overview.clock_of(id).map(|(ahead, _)| ahead),
            disk_total_bytes: node.disk.map(|disk| disk.total),
            disk_usable_bytes: node.disk.map(|disk| disk.usable),
            version: state.and_then(|state| state.version.as_ref()),
            feature_level_max: state.and_then(|state| state.feature_level_max),
            maintenance: state.map(|state| state.maintenance),
            stepped_aside: state.and_then(|state| state.aside_cause.as_deref()),
            drain: state.and_then(drain),
            replicas: state.map(|state| state.replicas),
            leaders: state.map(|state| state.leaders),
        }
    }
}

/// The state of a node's drain or removal, or `None` if the node stays in the cluster.
pub const fn drain(state: &NodeState) -> Option<&'static str> {
    match state.drain {
        DrainState::Off => None,
        DrainState::Draining if state.is_leaving() => Some("draining"),
        DrainState::Draining => Some("drained"),
        DrainState::Removing => Some("removing"),
    }
}

/// The bytes that the moves have copied so far, and the total that they must copy.
pub fn moved_bytes(moves: &[MoveProgress]) -> (u64, u64) {
    let copied = moves.iter().map(|m| m.copied_bytes.min(m.planned.bytes));
    (copied.sum(), moves.iter().map(|m| m.planned.bytes).sum())
}

impl PartitionProblem {
    /// This partition as an element of `unhealthy_partitions` in the JSON output.
    pub fn json(&self) -> json::UnhealthyPartition<'_> {
        let ids = |nodes: &[NodeId]| nodes.iter().map(|node| node.get()).collect::<Vec<_>>();
        let missing = self.missing.iter();
        let missing = missing.map(|(id, why)| json::MissingReplica {
            node: id.get(),
            why,
        });
        json::UnhealthyPartition {
            topic: &self.topic,
            partition: self.partition.get(),
            state: self.state.to_string(),
            leader: self.known.leader.map(NodeId::get),
            replicas: ids(&self.known.replicas),
            isr: ids(&self.known.isr),
            eligible_leaders: ids(&self.known.elr),
            min_isr: self.known.min_isr,
            missing: missing.collect(),
            command: self.command.as_deref(),
        }
    }
}
