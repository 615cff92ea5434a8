//! The cluster as one user sees it, for the length of one API request.
//!
//! Lists go to all nodes at once, with one request each. A node that does not respond in time is named
//! in the result, and hides nothing that the others know.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use chronik_client::lag::NamedPartition;
use chronik_client::{
    Client, ClientError, ClientOptions, Connection, ConnectionOptions, IfMissing, Topic, Transport,
    address_of, node_at,
};
use chronik_controller::acl::AclOperation;
use chronik_io::task::BoxFuture;
use chronik_protocol::{BatchError, Request, generated as m};
use chronik_types::{CollectBTree, ErrorCode, NodeId, PartitionId};
use m::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use m::list_offsets_response::ListOffsetsPartitionResponse;
use serde::{Serialize, Serializer};
use serde_json::{Value, json};
use tokio::task::JoinSet;

use crate::error::ApiError;
use crate::node::{NodeRequest, Report, User};

/// How long a list waits for one node.
pub(crate) const NODE_TIMEOUT: Duration = Duration::from_secs(4);
/// With more topics than this, one request for all is cheaper than one for each.
const SINGLE_LOOKUPS_MAX: usize = 8;
/// The console reads no batch that is larger after decompression.
pub(crate) const BATCH_MEMORY_MAX: usize = 32 << 20;
/// Nor one with a record that has more headers: a header of two bytes takes 2 KB as JSON.
pub(crate) const HEADERS_MAX: u32 = 10_000;

pub(crate) type Topics = BTreeMap<String, Topic>;

/// A Kafka client that acts as one user.
pub(crate) struct Cluster {
    user: Arc<dyn User>,
    pub(crate) client: Client,
}

/// A position that ListOffsets finds.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Position {
    Start,
    /// The first record on the leader's disk; earlier ones are evicted.
    LocalStart,
    /// The high watermark.
    End,
    LastStable,
    /// The first record at or after this time in milliseconds; -1 if there is none.
    Time(i64),
    /// The record with the greatest timestamp; -1 if there is none.
    Newest,
}

/// The nodes that did not contribute to a list, each with the reason.
#[derive(Default, Debug)]
pub(crate) struct Unavailable(BTreeMap<NodeId, String>);

impl Cluster {
    pub(crate) async fn connect(user: Arc<dyn User>) -> Result<Self, ApiError> {
        let options = ClientOptions {
            connection: ConnectionOptions {
                client_id: "chronik-console".to_owned(),
                request_timeout: Duration::from_secs(12),
                transport: Some(Arc::new(AsUser(Arc::clone(&user)))),
                ..ConnectionOptions::default()
            },
            patience: Duration::from_secs(3),
            unknown_topic_patience: Duration::from_millis(200),
            ..ClientOptions::default()
        };
        let client = Client::connect_with(&[address_of(user.node_id())], options).await?;
        Ok(Self { user, client })
    }

    /// The nodes that are not fenced.
    pub(crate) fn nodes(&self) -> Vec<NodeId> {
        self.client.cluster().brokers.keys().copied().collect()
    }

    /// Sends each node its request, all at once, in a version that every node with a console has.
    pub(crate) async fn ask_each<R: Request + 'static>(
        &self,
        requests: Vec<(NodeId, R)>,
        version: i16,
        unavailable: &mut Unavailable,
    ) -> Vec<(NodeId, R::Response)> {
        let mut options = self.client.options().connection.clone();
        options.request_timeout = NODE_TIMEOUT;
        let mut pending = Vec::new();
        for (node, request) in requests {
            match Connection::connect_with(&address_of(node), options.clone()).await {
                Ok(connection) => pending.push((node, connection.send(&request, version))),
                Err(error) => unavailable.add(node, &error),
            }
        }
        let mut responses = Vec::new();
        for (node, response) in pending {
            match response.await {
                Ok(response) => responses.push((node, response)),
                Err(error) => unavailable.add(node, &error),
            }
        }
        responses
    }

    /// Sends a request to the node that serves the console.
    pub(crate) async fn ask_here<R: Request + 'static>(
        &self,
        request: R,
        version: i16,
    ) -> Result<R::Response, ClientError> {
        let (addr, options) = (address_of(self.user.node_id()), self.client.options());
        let connection = Connection::connect_with(&addr, options.connection.clone()).await?;
        let response = connection.send(&request, version);
        response.await
    }

    /// The user's operations on the cluster; none without Describe. Checking them first keeps
    /// requests that would be denied out of the audit log.
    pub(crate) async fn operations(&self) -> Result<Vec<&'static str>, ClientError> {
        let request = m::DescribeClusterRequest {
            include_cluster_authorized_operations: true,
            ..Default::default()
        };
        let response = self.ask_here(request, 1).await?;
        Ok(operation_names(response.cluster_authorized_operations))
    }

    /// The user's operations on each of some topics.
    pub(crate) async fn topic_operations(
        &self,
        names: &BTreeSet<String>,
    ) -> Result<BTreeMap<String, Vec<&'static str>>, ClientError> {
        let mut topics = Vec::new();
        for name in names {
            topics.push(m::metadata_request::MetadataRequestTopic {
                name: Some(name.into()),
                ..Default::default()
            });
        }
        let request = m::MetadataRequest {
            topics: Some(topics),
            allow_auto_topic_creation: false,
            include_topic_authorized_operations: true,
            ..Default::default()
        };
        let topics = self.ask_here(request, 12).await?.topics.into_iter();
        let operations = topics.filter_map(|topic| {
            let operations = operation_names(topic.topic_authorized_operations);
            Some((topic.name?.to_string(), operations))
        });
        Ok(operations.collect_btree())
    }

    /// Those of some topics that exist and that the user may describe.
    pub(crate) async fn topics(&self, names: &BTreeSet<String>) -> Result<Topics, ClientError> {
        if names.len() > SINGLE_LOOKUPS_MAX {
            let mut topics = self.client.all_topics().await?;
            topics.retain(|name, _| names.contains(name));
            return Ok(topics);
        }
        let mut topics = Topics::new();
        for name in names {
            match self.client.topic(name, IfMissing::Fail).await {
                Ok(topic) => drop(topics.insert(name.clone(), topic)),
                Err(ClientError::UnknownTopic(_) | ClientError::Refused { .. }) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(topics)
    }

    /// A position in every partition of some topics. A partition without a working leader is left out.
    pub(crate) async fn offsets(
        &self,
        topics: &Topics,
        position: Position,
        unavailable: &mut Unavailable,
    ) -> BTreeMap<NamedPartition, i64> {
        let found = self.find(topics, position, unavailable).await.into_iter();
        found.map(|(key, found)| (key, found.offset)).collect()
    }

    /// As [`Self::offsets`], with the records' timestamps.
    pub(crate) async fn find(
        &self,
        topics: &Topics,
        position: Position,
        unavailable: &mut Unavailable,
    ) -> BTreeMap<NamedPartition, ListOffsetsPartitionResponse> {
        let mut requests = list_offsets_requests(topics, position);
        // A node that has just timed out would only delay the page again.
        requests.retain(|(node, _)| !unavailable.contains(*node));
        let mut offsets = BTreeMap::new();
        for (_, response) in self.ask_each(requests, 8, unavailable).await {
            for topic in response.topics {
                for found in topic.partitions.into_iter().filter(|p| p.error_code == 0) {
                    let partition = PartitionId::new(found.partition_index);
                    offsets.insert((topic.name.to_string(), partition), found);
                }
            }
        }
        offsets
    }

    /// A report of each node that responds.
    pub(crate) async fn reports(
        &self,
        report: Report,
        unavailable: &mut Unavailable,
    ) -> Result<BTreeMap<NodeId, Value>, ApiError> {
        let mut pending = JoinSet::new();
        for node in self.nodes() {
            let response = self.user.send(node, NodeRequest::Report(report.clone()));
            pending
                .spawn(async move { (node, tokio::time::timeout(NODE_TIMEOUT, response).await) });
        }
        let mut reports = BTreeMap::new();
        for (node, response) in pending.join_all().await {
            let response = response.unwrap_or_else(|_| Err("no response in time".to_owned()));
            let parse = |bytes: Bytes| serde_json::from_slice(&bytes).map_err(|e| e.to_string());
            match response.and_then(parse) {
                Ok(Value::Null) => return Err(ApiError::cluster_denied()),
                Ok(report) => drop(reports.insert(node, report)),
                Err(reason) => drop(unavailable.0.insert(node, reason)),
            }
        }
        Ok(reports)
    }
}

impl Unavailable {
    pub(crate) fn add(&mut self, node: NodeId, error: &ClientError) {
        self.0.entry(node).or_insert_with(|| describe_error(error));
    }

    pub(crate) fn contains(&self, node: NodeId) -> bool {
        self.0.contains_key(&node)
    }

    pub(crate) fn nodes(&self) -> Vec<NodeId> {
        self.0.keys().copied().collect()
    }

    pub(crate) fn json(&self) -> Value {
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

/// Carries Kafka requests with a user's identity.
struct AsUser(Arc<dyn User>);

impl fmt::Debug for AsUser {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "AsUser({})", self.0.principal())
    }
}

impl Transport for AsUser {
    fn call(&self, addr: &str, request: Bytes) -> BoxFuture<'static, Result<Bytes, String>> {
        match node_at(addr) {
            Some(node) => self.0.send(node, NodeRequest::Kafka(request)),
            None => Box::pin(std::future::ready(Err("no such node".to_owned()))),
        }
    }
}

/// An error as text, with nodes named by their ids.
pub(crate) fn describe_error(error: &ClientError) -> String {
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
        ClientError::Batch {
            offset,
            error: BatchError::OverBudget,
            ..
        } => format!(
            "the batch at offset {offset} is larger than {} MiB or has a record with more than {HEADERS_MAX} headers",
            BATCH_MEMORY_MAX >> 20
        ),
        other => other.to_string(),
    }
}

fn operation_names(bits: i32) -> Vec<&'static str> {
    let operations = AclOperation::VALUES.iter();
    let allowed = operations.filter(|operation| bits & (1 << operation.code()) != 0);
    allowed.map(|operation| operation.name()).collect()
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
