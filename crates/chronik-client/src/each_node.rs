//! Requests that are sent to all nodes concurrently. A node that does not respond in time is listed in the result, and
//! does not affect the responses of the other nodes.

use std::collections::BTreeMap;
use std::time::Duration;

use chronik_protocol::{Request, generated as m};
use chronik_types::{ErrorCode, NodeId, PartitionId};
use futures_util::future::join_all;
use m::describe_log_dirs_request::DescribableLogDirTopic;
use m::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use m::list_offsets_response::ListOffsetsPartitionResponse;
use serde::{Serialize, Serializer};
use serde_json::{Value, json};

use crate::lag::NamedPartition;
use crate::{Client, ClientError, Connection, Partition, Topic, address_of, node_at};

/// How long the client waits for each node when it collects a list from all nodes.
pub const NODE_TIMEOUT: Duration = Duration::from_secs(4);

/// Topics by name.
pub type Topics = BTreeMap<String, Topic>;

/// A position that ListOffsets finds.
#[derive(Clone, Copy, Debug)]
pub enum Position {
    Start,
    /// The first record on the leader's disk. Earlier records have been evicted to tiered storage.
    LocalStart,
    /// The high watermark.
    End,
    LastStable,
    /// The first record at or after this time in milliseconds; -1 if there is none.
    Time(i64),
    /// The record with the greatest timestamp; -1 if there is none.
    Newest,
}

/// The nodes whose data is missing from a result, each with the reason.
#[derive(Clone, Default, Debug)]
pub struct Unavailable(BTreeMap<NodeId, String>);

/// The size of a replica in bytes.
#[derive(Clone, Copy)]
pub struct Size {
    pub local: i64,
    /// The bytes in tiered storage. Only the leader of a tiered partition reports them.
    pub remote: Option<i64>,
}

pub type Sizes = BTreeMap<NamedPartition, BTreeMap<NodeId, Size>>;

impl Client {
    /// Sends each node its request on a new connection, so that no request queues behind an earlier request that has
    /// timed out.
    pub async fn request_from_each<R: Request + 'static>(
        &self,
        requests: Vec<(NodeId, R)>,
        version: i16,
        unavailable: &mut Unavailable,
    ) -> Vec<(NodeId, R::Response)> {
        let mut options = self.options().connection.clone();
        options.connect_timeout = NODE_TIMEOUT;
        options.request_timeout = NODE_TIMEOUT;
        let mut pending = Vec::new();
        for (node, request) in requests {
            let addr = if options.transport.is_some() {
                Some(address_of(node))
            } else {
                self.addr_of(node)
            };
            let Some(addr) = addr else {
                unavailable.add_reason(node, format!("node {node} is not running"));
                continue;
            };
            let options = options.clone();
            let response = async move {
                let connection = Connection::connect_with(&addr, options).await?;
                let response = connection.send(&request, version);
                response.await
            };
            pending.push(async move { (node, response.await) });
        }
        let mut responses = Vec::new();
        for (node, response) in join_all(pending).await {
            match response {
                Ok(response) => responses.push((node, response)),
                Err(error) => unavailable.add(node, &error),
            }
        }
        responses
    }

    /// Looks up a position in every partition of these topics. A partition without a working leader is left out.
    pub async fn offsets_of_all(
        &self,
        topics: &Topics,
        position: Position,
        unavailable: &mut Unavailable,
    ) -> BTreeMap<NamedPartition, i64> {
        let found = self
            .find_in_all(topics, position, unavailable)
            .await
            .into_iter();
        found.map(|(key, found)| (key, found.offset)).collect()
    }

    /// Like [`Self::offsets_of_all`], but includes the records' timestamps.
    pub async fn find_in_all(
        &self,
        topics: &Topics,
        position: Position,
        unavailable: &mut Unavailable,
    ) -> BTreeMap<NamedPartition, ListOffsetsPartitionResponse> {
        let mut requests = list_offsets_requests(topics, position);
        // Skip the nodes that are already known to be unavailable, because waiting for another timeout would only delay
        // the result.
        requests.retain(|(node, _)| !unavailable.contains(*node));
        let mut offsets = BTreeMap::new();
        for (_, response) in self.request_from_each(requests, 8, unavailable).await {
            for topic in response.topics {
                for found in topic.partitions.into_iter().filter(|p| p.error_code == 0) {
                    let partition = PartitionId::new(found.partition_index);
                    offsets.insert((topic.name.to_string(), partition), found);
                }
            }
        }
        offsets
    }

    /// Returns the replica sizes of these topics, or of all topics if `topics` is `None`. Requires the Describe
    /// permission on the cluster.
    pub async fn replica_sizes(
        &self,
        topics: Option<Vec<DescribableLogDirTopic>>,
        unavailable: &mut Unavailable,
    ) -> Sizes {
        let mut sizes = Sizes::new();
        let request = m::DescribeLogDirsRequest {
            include_upkeep: true,
            topics,
        };
        let mut requests = Vec::new();
        for node in self.cluster().brokers.keys().copied() {
            requests.push((node, request.clone()));
        }
        for (node, response) in self.request_from_each(requests, 4, unavailable).await {
            for topic in response.results.into_iter().flat_map(|dir| dir.topics) {
                for replica in &topic.partitions {
                    let partition_key = (
                        topic.name.to_string(),
                        PartitionId::new(replica.partition_index),
                    );
                    let remote = replica.upkeep.as_ref().map(|upkeep| upkeep.remote_bytes);
                    let size = Size {
                        local: replica.partition_size,
                        remote: remote.filter(|bytes| *bytes >= 0),
                    };
                    sizes.entry(partition_key).or_default().insert(node, size);
                }
            }
        }
        sizes
    }
}

pub fn leader_bytes(
    sizes: &Sizes,
    partition_key: &NamedPartition,
    partition: &Partition,
) -> Option<Size> {
    sizes.get(partition_key)?.get(&partition.leader?).copied()
}

/// Formats an error as text, naming nodes by their ids instead of their pseudo-addresses.
pub fn describe_error(error: &ClientError) -> String {
    let name =
        |addr: &str| node_at(addr).map_or_else(|| addr.to_owned(), |id| format!("node {id}"));
    match error.root() {
        ClientError::Closed { addr, reason } => format!("{} did not respond: {reason}", name(addr)),
        ClientError::TimedOut { addr, after, .. } => {
            format!(
                "{} did not respond within {} s",
                name(addr),
                after.as_secs()
            )
        }
        ClientError::Refused {
            code,
            message: Some(message),
            ..
        } if !message.is_empty() && *code != ErrorCode::TopicAuthorizationFailed => message.clone(),
        other => other.to_string(),
    }
}

impl Unavailable {
    pub fn add(&mut self, node: NodeId, error: &ClientError) {
        self.add_reason(node, describe_error(error));
    }

    pub fn add_reason(&mut self, node: NodeId, reason: String) {
        self.0.entry(node).or_insert(reason);
    }

    pub fn contains(&self, node: NodeId) -> bool {
        self.0.contains_key(&node)
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn nodes(&self) -> Vec<NodeId> {
        self.0.keys().copied().collect()
    }

    pub fn reasons(&self) -> impl Iterator<Item = (NodeId, &str)> {
        self.0.iter().map(|(node, reason)| (*node, reason.as_str()))
    }

    pub fn json(&self) -> Value {
        json!(self)
    }
}

impl Serialize for Unavailable {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        #[derive(Serialize)]
        struct Item<'a> {
            node: i32,
            reason: &'a str,
        }
        serializer.collect_seq(self.0.iter().map(|(node, reason)| Item {
            node: node.get(),
            reason,
        }))
    }
}

fn list_offsets_requests(
    topics: &Topics,
    position: Position,
) -> Vec<(NodeId, m::ListOffsetsRequest)> {
    let (timestamp, isolation_level) = match position {
        Position::Start => (-2, 0),
        Position::LocalStart => (-4, 0),
        Position::Newest => (-3, 0),
        Position::End => (-1, 0),
        Position::LastStable => (-1, 1),
        Position::Time(ms) => (ms.max(0), 0),
    };
    let mut by_leader = BTreeMap::<NodeId, Vec<ListOffsetsTopic>>::new();
    for (name, topic) in topics {
        for (id, partition) in &topic.partitions {
            let Some(leader) = partition.leader else {
                continue;
            };
            let wanted = ListOffsetsPartition {
                partition_index: id.get(),
                current_leader_epoch: -1,
                timestamp,
            };
            let led = by_leader.entry(leader).or_default();
            match led.last_mut().filter(|last| last.name.as_str() == name) {
                Some(last) => last.partitions.push(wanted),
                None => led.push(ListOffsetsTopic {
                    name: name.into(),
                    partitions: vec![wanted],
                }),
            }
        }
    }
    let request = |topics| m::ListOffsetsRequest {
        replica_id: -1,
        isolation_level,
        topics,
        ..Default::default()
    };
    let requests = by_leader.into_iter();
    requests.map(|(node, led)| (node, request(led))).collect()
}
