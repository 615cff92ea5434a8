//! Calls about the cluster itself: its nodes and their disks, the metadata quorum, and the replication state of
//! partitions.
//!
//! Each request is sent once, without retries. If the caller passes an address, the request goes to that node, so that
//! the caller can detect when the nodes' views differ. Fields that only Chronik reports are `None` for other servers.

use std::collections::BTreeMap;
use std::time::Duration;

use chronik_io::task::BoxFuture;
use chronik_protocol::generated as m;
use chronik_protocol::{ApiKey, Request};
use chronik_types::{
    CollectBTree, DirectoryId, ErrorCode, LeaderEpoch, NodeId, Offset, PartitionId,
};

use super::Client;
use super::admin::first;
use crate::ClientError;

/// Kafka's name for the metadata log.
const METADATA_TOPIC: &str = "__cluster_metadata";
const BROKERS: i8 = 1;
/// The maximum number of partitions in one response.
const PAGE: i32 = 2000;

/// A node that is registered, alive or not.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RegisteredNode {
    /// `host:port` for clients; IPv6 in brackets.
    pub addr: String,
    /// The node's rack.
    pub rack: Option<String>,
    /// Whether the node is fenced, so that it leads no partition and is in no ISR.
    pub fenced: bool,
}

/// The state of the metadata quorum.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Quorum {
    /// The quorum's leader, which is the active controller.
    pub leader: NodeId,
    /// The leader's epoch.
    pub epoch: LeaderEpoch,
    /// The offset below which all entries are committed.
    pub high_watermark: Offset,
    /// The replicas of the metadata log, voters first.
    pub replicas: Vec<QuorumReplica>,
}

/// One replica of the metadata log, as the leader sees it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct QuorumReplica {
    /// The node that hosts the replica.
    pub node: NodeId,
    /// The replica's data directory, if the server reports it.
    pub directory: Option<DirectoryId>,
    /// Whether the replica is a voter rather than an observer.
    pub voter: bool,
    /// The replica's log end offset; `None` if the leader does not know it yet.
    pub end: Option<Offset>,
    /// The time since the leader last heard from the replica.
    pub heard_ago: Option<Duration>,
    /// The time since the replica was last caught up with the leader.
    pub caught_up_ago: Option<Duration>,
}

/// A node's report about its own metadata image and health.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct NodeImage {
    /// The offset below which the node has applied all entries.
    pub end: Offset,
    /// The high watermark of the metadata log, as far as the node knows.
    pub high_watermark: Offset,
    /// The time since the node last heard from the leader, or from a majority if it is the leader itself.
    pub contact_ago: Option<Duration>,
    /// How far the node's clock is ahead of the client's clock, in milliseconds.
    pub clock_ahead_ms: i64,
    /// The uncertainty of `clock_ahead_ms`, which is half the request's round-trip time.
    pub clock_error_ms: i64,
    /// The reasons why requests on the node have been waiting too long, each with the duration of the wait.
    pub stalls: Vec<(String, Duration)>,
    /// The nodes that this node expects to be voters, because they are configured as voters or were added later.
    pub intended_voters: Vec<NodeId>,
    /// The node's resource budgets; empty for a node that does not report them.
    pub budgets: Vec<NodeBudget>,
    /// The startup or shutdown stage that `/readyz` reports; `None` once the node is ready.
    pub pending_stage: Option<String>,
    /// Whether the node is serving without having applied the files of `chronik.apply`.
    pub has_unapplied_files: bool,
    /// Whether the cluster's state differs from the `chronik.apply` files in ways that restarting a node would not
    /// correct.
    pub has_drifted_files: bool,
    /// How far the node's clock is ahead of the voters' median, in milliseconds. Set only if the node has suspended
    /// time-based deletion because of this skew.
    pub excessive_skew_ms: Option<i64>,
    /// The node's faulty links to other nodes.
    pub links: Vec<FaultyLink>,
    /// The partitions where this node is the leader but cannot commit writes, grouped by topic. Each partition maps to
    /// the followers that are holding up the writes.
    pub stalled_partitions: BTreeMap<String, BTreeMap<PartitionId, Vec<NodeId>>>,
    /// Whether the node is cut off from metadata updates.
    pub is_cut_off: bool,
}

/// A faulty link from one node to another.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct FaultyLink {
    /// The other node.
    pub peer: NodeId,
    /// The address of the other node's internal listener.
    pub address: String,
    /// The reason as one word, as in the metric `chronik_link_fault`.
    pub reason: String,
    /// A description of the fault, and what to check.
    pub detail: String,
    /// `false` if the link still works despite the fault.
    pub is_problem: bool,
}

/// A limited resource of a node.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct NodeBudget {
    /// The budget's name, as in the metric `chronik_budget_used`.
    pub name: String,
    /// The amount in use, in bytes or entries. It can exceed the limit after a failover.
    pub used: u64,
    /// The limit, in the same unit as `used`.
    pub limit: u64,
    /// Whether new producers or consumers cannot work once the budget is used up.
    pub is_critical: bool,
    /// What an operator can do when the budget runs out.
    pub remedy: String,
}

/// The space on a node's disk, in bytes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct NodeDisk {
    /// The size of the whole filesystem.
    pub total: u64,
    /// The space still available for records. At 0, a Chronik node refuses writes.
    pub usable: u64,
}

/// A topic with the replication state of its partitions.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct ReplicatedTopic {
    /// Whether the topic is internal.
    pub internal: bool,
    /// The topic's partitions.
    pub partitions: BTreeMap<PartitionId, ReplicatedPartition>,
}

/// A partition and its replicas.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct ReplicatedPartition {
    /// The leader, or `None` if the partition is offline.
    pub leader: Option<NodeId>,
    /// The assigned replicas, preferred leader first.
    pub replicas: Vec<NodeId>,
    /// The in-sync replicas.
    pub isr: Vec<NodeId>,
    /// The replicas that are being added. They do not count as missing from the ISR while they catch up.
    pub adding: Vec<NodeId>,
    /// The eligible leader replicas (ELR). These replicas are outside the ISR, but may be elected because they have all
    /// committed records.
    pub elr: Vec<NodeId>,
    /// The last known ELR, which is set only while the partition has no leader. If no replica has all committed
    /// records, the leader is elected from these replicas, although they may lack some records.
    pub last_known_elr: Vec<NodeId>,
    /// The minimum ISR size for a write with `acks=all`. Only Chronik reports it.
    pub min_isr: Option<usize>,
}

impl Client {
    /// Describes the metadata quorum through any node.
    pub fn describe_quorum(&self) -> BoxFuture<'_, Result<Quorum, ClientError>> {
        Box::pin(async move { self.try_any(&quorum_request(), read_quorum).await })
    }

    /// Describes the metadata quorum through the node at `addr`.
    pub(crate) async fn quorum_at(&self, addr: &str) -> Result<Quorum, ClientError> {
        read_quorum(self.send_at(Some(addr), &quorum_request()).await?)
    }

    /// Returns the registered nodes according to the node at `addr`, or according to any node if `addr` is `None`.
    pub fn describe_nodes<'a>(
        &'a self,
        addr: Option<&'a str>,
    ) -> BoxFuture<'a, Result<BTreeMap<NodeId, RegisteredNode>, ClientError>> {
        Box::pin(async move {
            let request = m::DescribeClusterRequest {
                endpoint_type: BROKERS,
                include_fenced_brokers: true,
                ..Default::default()
            };
            let response = self.send_at(addr, &request).await?;
            let message = response.error_message.as_deref();
            ClientError::check(ApiKey::DescribeCluster, "", response.error_code, message)?;
            let nodes = response.brokers.into_iter().map(|broker| {
                let host = match broker.host.as_str() {
                    host if host.contains(':') => format!("[{host}]"),
                    host => host.to_owned(),
                };
                let node = RegisteredNode {
                    addr: format!("{host}:{}", broker.port),
                    rack: broker.rack.map(|rack| rack.to_string()),
                    fenced: broker.is_fenced,
                };
                (NodeId::new(broker.broker_id), node)
            });
            Ok(nodes.collect_btree())
        })
    }

    /// Returns the report of the node at `addr` about its metadata and health, or `None` if the node does not provide
    /// one.
    pub fn node_image<'a>(
        &'a self,
        addr: &'a str,
    ) -> BoxFuture<'a, Result<Option<NodeImage>, ClientError>> {
        Box::pin(async move {
            let request = m::DescribeQuorumRequest {
                include_image: true,
                ..Default::default()
            };
            // The connection is opened first, so that connecting does not count towards the round-trip time.
            let connection = self.connection(addr).await?;
            let before = self.clock().wall().as_millis();
            let response = connection.ask(&request).await?;
            let after = self.clock().wall().as_millis();
            Ok(response.image.map(|image| NodeImage {
                end: Offset::new(image.end_offset),
                high_watermark: Offset::new(image.high_watermark),
                contact_ago: millis(image.leader_contact_ms),
                clock_ahead_ms: image.time_ms - (before + after) / 2,
                clock_error_ms: (after - before).max(0) / 2 + 1,
                stalls: image
                    .stalls
                    .iter()
                    .filter_map(|stall| Some((stall.cause.to_string(), millis(stall.waited_ms)?)))
                    .collect(),
                intended_voters: nodes(image.intended_voters),
                budgets: image.budgets.iter().map(budget).collect(),
                pending_stage: Some(image.pending_stage.to_string())
                    .filter(|stage| !stage.is_empty()),
                has_unapplied_files: image.files_not_applied,
                has_drifted_files: image.files_drifted,
                links: image.links.iter().map(faulty_link).collect(),
                stalled_partitions: stalled_by_topic(image.stalled_partitions),
                is_cut_off: image.cut_off,
                excessive_skew_ms: Some(image.clock_skew_ms).filter(|skew| *skew != 0),
            }))
        })
    }

    /// Returns the disk space of the node at `addr`, or `None` if the node does not report it. If the node has several
    /// disks, the fullest disk is returned.
    pub fn node_disk<'a>(
        &'a self,
        addr: &'a str,
    ) -> BoxFuture<'a, Result<Option<NodeDisk>, ClientError>> {
        Box::pin(async move {
            let request = m::DescribeLogDirsRequest {
                // An empty list requests only the directories, without any partitions.
                topics: Some(Vec::new()),
                ..Default::default()
            };
            let response = self.send_at(Some(addr), &request).await?;
            ClientError::check(ApiKey::DescribeLogDirs, "", response.error_code, None)?;
            let disks = response.results.iter().filter_map(|dir| {
                Some(NodeDisk {
                    total: u64::try_from(dir.total_bytes).ok()?,
                    usable: u64::try_from(dir.usable_bytes).ok()?,
                })
            });
            Ok(disks.min_by_key(|disk| disk.usable))
        })
    }

    /// Checks which of the given partitions have an offline replica on the node at `addr`. A replica is offline if its
    /// files are damaged or could not be opened.
    pub fn offline_replicas<'a>(
        &'a self,
        addr: &'a str,
        partitions: &'a BTreeMap<String, Vec<PartitionId>>,
    ) -> BoxFuture<'a, Result<BTreeMap<String, Vec<PartitionId>>, ClientError>> {
        Box::pin(async move {
            let mut offline = BTreeMap::new();
            if partitions.is_empty() {
                return Ok(offline);
            }
            let ends = self.positions_at(addr, partitions, super::OffsetSpec::Latest);
            for topic in ends.await?.topics {
                let failed = topic.partitions.iter().filter(|partition| {
                    // Only a storage error means that the replica is offline. A healthy follower fails the request too,
                    // but with another error code.
                    partition.error_code == ErrorCode::KafkaStorageError.code()
                });
                let failed: Vec<_> = failed
                    .map(|partition| PartitionId::new(partition.partition_index))
                    .collect();
                if !failed.is_empty() {
                    offline.insert(topic.name.to_string(), failed);
                }
            }
            Ok(offline)
        })
    }

    /// Returns all topics with the state of their replicas, according to the node at `addr`, or according to any node
    /// if `addr` is `None`.
    pub fn describe_replicas<'a>(
        &'a self,
        addr: Option<&'a str>,
    ) -> BoxFuture<'a, Result<BTreeMap<String, ReplicatedTopic>, ClientError>> {
        Box::pin(async move {
            // List the reassignments both before and after describing the topics. With only one listing, a move could
            // begin or end between the requests, and its new replica would appear to lag. Errors are ignored, because
            // Apache Kafka cannot list reassignments while it has no controller.
            let list = m::ListPartitionReassignmentsRequest::default();
            let before = self.send_at(addr, &list).await.ok();
            let mut topics = BTreeMap::<String, ReplicatedTopic>::new();
            let mut request = m::DescribeTopicPartitionsRequest {
                response_partition_limit: PAGE,
                include_min_isr: true,
                ..Default::default()
            };
            loop {
                let response = self.send_at(addr, &request).await?;
                for topic in response.topics {
                    let Some(name) = topic.name else { continue };
                    let known = topics.entry(name.to_string()).or_default();
                    known.internal = topic.is_internal;
                    known
                        .partitions
                        .extend(topic.partitions.into_iter().map(|partition| {
                            let id = PartitionId::new(partition.partition_index);
                            (id, replicated(partition))
                        }));
                }
                let Some(next) = response.next_cursor else {
                    break;
                };
                request.cursor = Some(m::describe_topic_partitions_request::Cursor {
                    topic_name: next.topic_name,
                    partition_index: next.partition_index,
                });
            }
            let after = match &before {
                Some(listed) if listed.error_code == 0 => self.send_at(addr, &list).await.ok(),
                _ => None,
            };
            let moving = before.into_iter().chain(after);
            for topic in moving.flat_map(|listed| listed.topics) {
                let known = topics.get_mut(topic.name.as_str());
                let Some(known) = known.map(|known| &mut known.partitions) else {
                    continue;
                };
                for partition in topic.partitions {
                    let id = PartitionId::new(partition.partition_index);
                    if let Some(known) = known.get_mut(&id) {
                        known.adding = nodes(partition.adding_replicas);
                    }
                }
            }
            Ok(topics)
        })
    }

    async fn send_at<R: Request + 'static>(
        &self,
        addr: Option<&str>,
        request: &R,
    ) -> Result<R::Response, ClientError> {
        match addr {
            Some(addr) => self.connection(addr).await?.ask(request).await,
            None => self.send_to_any(request).await,
        }
    }
}

fn faulty_link(link: &m::describe_quorum_response::NodeLink) -> FaultyLink {
    FaultyLink {
        peer: NodeId::new(link.peer),
        address: link.address.to_string(),
        reason: link.reason.to_string(),
        detail: link.detail.to_string(),
        is_problem: link.is_problem,
    }
}

fn stalled_by_topic(
    partitions: Vec<m::describe_quorum_response::StalledPartition>,
) -> BTreeMap<String, BTreeMap<PartitionId, Vec<NodeId>>> {
    let mut topics = BTreeMap::<_, BTreeMap<_, _>>::new();
    for stalled in partitions {
        topics
            .entry(stalled.topic.to_string())
            .or_default()
            .insert(PartitionId::new(stalled.partition), nodes(stalled.awaited));
    }
    topics
}

fn budget(budget: &m::describe_quorum_response::NodeBudget) -> NodeBudget {
    NodeBudget {
        name: budget.name.to_string(),
        used: u64::try_from(budget.used).unwrap_or(0),
        limit: u64::try_from(budget.limit).unwrap_or(0),
        is_critical: budget.is_critical,
        remedy: budget.remedy.to_string(),
    }
}

fn quorum_request() -> m::DescribeQuorumRequest {
    m::DescribeQuorumRequest {
        topics: vec![m::describe_quorum_request::TopicData {
            topic_name: METADATA_TOPIC.into(),
            partitions: vec![Default::default()],
        }],
        ..Default::default()
    }
}

fn read_quorum(response: m::DescribeQuorumResponse) -> Result<Quorum, ClientError> {
    let api = ApiKey::DescribeQuorum;
    ClientError::check(
        api,
        "",
        response.error_code,
        response.error_message.as_deref(),
    )?;
    let topic = first(api, METADATA_TOPIC, response.topics)?;
    let log = first(api, METADATA_TOPIC, topic.partitions)?;
    ClientError::check(api, "", log.error_code, log.error_message.as_deref())?;
    Ok(quorum(log))
}

fn quorum(log: m::describe_quorum_response::PartitionData) -> Quorum {
    // The leader's own last fetch timestamp is the time of the response, so it serves as the current time.
    let leader = log
        .current_voters
        .iter()
        .find(|state| state.replica_id == log.leader_id);
    let now = leader.map_or(-1, |leader| leader.last_fetch_timestamp);
    let ago = |time: i64| {
        let known = now >= 0 && time >= 0;
        known.then(|| Duration::from_millis(u64::try_from(now - time).unwrap_or(0)))
    };
    let replica = |state: &m::describe_quorum_response::ReplicaState, voter| QuorumReplica {
        node: NodeId::new(state.replica_id),
        directory: (!state.replica_directory_id.is_zero())
            .then(|| DirectoryId::new(state.replica_directory_id)),
        voter,
        end: (state.log_end_offset >= 0).then(|| Offset::new(state.log_end_offset)),
        heard_ago: ago(state.last_fetch_timestamp),
        caught_up_ago: ago(state.last_caught_up_timestamp),
    };
    let voters = log.current_voters.iter().map(|state| replica(state, true));
    let observers = log.observers.iter().map(|state| replica(state, false));
    Quorum {
        leader: NodeId::new(log.leader_id),
        epoch: LeaderEpoch::new(log.leader_epoch),
        high_watermark: Offset::new(log.high_watermark),
        replicas: voters.chain(observers).collect(),
    }
}

fn replicated(
    partition: m::describe_topic_partitions_response::DescribeTopicPartitionsResponsePartition,
) -> ReplicatedPartition {
    ReplicatedPartition {
        leader: (partition.leader_id >= 0).then(|| NodeId::new(partition.leader_id)),
        replicas: nodes(partition.replica_nodes),
        isr: nodes(partition.isr_nodes),
        adding: Vec::new(),
        elr: nodes(partition.eligible_leader_replicas.unwrap_or_default()),
        last_known_elr: nodes(partition.last_known_elr.unwrap_or_default()),
        min_isr: usize::try_from(partition.min_isr).ok(),
    }
}

pub(super) fn nodes(ids: Vec<i32>) -> Vec<NodeId> {
    ids.into_iter().map(NodeId::new).collect()
}

fn millis(time: i64) -> Option<Duration> {
    u64::try_from(time).ok().map(Duration::from_millis)
}

#[cfg(test)]
mod tests {
    use chronik_protocol::generated::describe_quorum_response::{PartitionData, ReplicaState};

    use super::*;

    #[test]
    fn replica_times_are_reported_as_ages_relative_to_the_leaders_response() {
        let state = |replica_id, log_end_offset, heard, caught_up| ReplicaState {
            replica_id,
            log_end_offset,
            last_fetch_timestamp: heard,
            last_caught_up_timestamp: caught_up,
            ..ReplicaState::default()
        };
        let described = quorum(PartitionData {
            leader_id: 2,
            leader_epoch: 4,
            high_watermark: 9,
            current_voters: vec![state(1, 8, 900, -1), state(2, 10, 1000, 1000)],
            observers: vec![state(3, -1, -1, -1)],
            ..PartitionData::default()
        });
        let millis = |ms| Some(Duration::from_millis(ms));
        let replicas: Vec<_> = described
            .replicas
            .iter()
            .map(|replica| (replica.voter, replica.heard_ago, replica.caught_up_ago))
            .collect();
        let expected = [
            (true, millis(100), None),
            (true, millis(0), millis(0)),
            (false, None, None),
        ];
        assert_eq!(replicas, expected);
        assert_eq!(described.replicas[2].end, None);
        assert_eq!(described.replicas[0].directory, None);
    }
}
