//! Access to the cluster as one user, for the duration of one API request.
//!
//! List requests go to all nodes concurrently, one request per node. A node that does not respond in time is named in
//! the result, and the other nodes' data is still returned.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
pub(crate) use chronik_client::each_node::{NODE_TIMEOUT, Position, Topics, Unavailable};
use chronik_client::{
    Client, ClientError, ClientOptions, Connection, ConnectionOptions, IfMissing, Transport,
    address_of, node_at,
};
use chronik_controller::acl::AclOperation;
use chronik_io::task::BoxFuture;
use chronik_protocol::{BatchError, Request, generated as m};
use chronik_types::{AnyError, CollectBTree, NodeId};
use serde_json::Value;
use tokio::task::JoinSet;

use crate::error::ApiError;
use crate::node::{NodeRequest, Report, User};

/// For more topics than this, one request for all topics is cheaper than one request per topic.
const SINGLE_LOOKUPS_MAX: usize = 8;
/// The console does not read a batch that is larger than this after decompression.
pub(crate) const BATCH_MEMORY_MAX: usize = 32 << 20;
/// The maximum number of headers in one record. The console does not read a batch that exceeds it, because even a
/// two-byte header takes 2 KB of memory as JSON.
pub(crate) const HEADERS_MAX: u32 = 10_000;

/// A Kafka client that acts as one user.
pub(crate) struct Cluster {
    user: Arc<dyn User>,
    pub(crate) client: Client,
}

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
            unknown_topic_timeout: Duration::from_millis(200),
            ..ClientOptions::default()
        };
        let client = Client::connect_with(&[address_of(user.node_id())], options).await?;
        Ok(Self { user, client })
    }

    /// The nodes that are not fenced.
    pub(crate) fn nodes(&self) -> Vec<NodeId> {
        self.client.cluster().brokers.keys().copied().collect()
    }

    /// Sends a request to the node that serves the console.
    pub(crate) async fn send_to_console_node<R: Request + 'static>(
        &self,
        request: R,
        version: i16,
    ) -> Result<R::Response, ClientError> {
        let addr = address_of(self.user.node_id());
        let options = self.client.options();
        let connection = Connection::connect_with(&addr, options.connection.clone()).await?;
        let response = connection.send(&request, version);
        response.await
    }

    /// Returns the operations that the user may perform on the cluster, or an empty list if the user lacks Describe.
    /// Callers check this list before sending a request, so that predictable denials do not fill the audit log.
    pub(crate) async fn operations(&self) -> Result<Vec<&'static str>, ClientError> {
        let request = m::DescribeClusterRequest {
            include_cluster_authorized_operations: true,
            ..Default::default()
        };
        let response = self.send_to_console_node(request, 1).await?;
        Ok(operation_names(response.cluster_authorized_operations))
    }

    /// The operations that the user may perform on each of the named topics.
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
        let topics = self
            .send_to_console_node(request, 12)
            .await?
            .topics
            .into_iter();
        let operations = topics.filter_map(|topic| {
            let operations = operation_names(topic.topic_authorized_operations);
            Some((topic.name?.to_string(), operations))
        });
        Ok(operations.collect_btree())
    }

    /// The metadata of the named topics. Topics that do not exist, or that the user may not describe, are left out.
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

    /// Requests the report from every node, and returns the reports of the nodes that respond.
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
            let response = response.unwrap_or_else(|_| Err("no response in time".into()));
            let parse = |bytes: Bytes| Ok(serde_json::from_slice(&bytes)?);
            match response.and_then(parse) {
                Ok(Value::Null) => return Err(ApiError::cluster_denied()),
                Ok(report) => drop(reports.insert(node, report)),
                Err(reason) => unavailable.add_reason(node, reason.to_string()),
            }
        }
        Ok(reports)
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
    fn call(&self, addr: &str, request: Bytes) -> BoxFuture<'static, Result<Bytes, AnyError>> {
        match node_at(addr) {
            Some(node) => self.0.send(node, NodeRequest::Kafka(request)),
            None => Box::pin(std::future::ready(Err("no such node".into()))),
        }
    }
}

/// An error as text, with nodes named by their ids.
pub(crate) fn describe_error(error: &ClientError) -> String {
    match error.root() {
        ClientError::Batch {
            offset,
            error: BatchError::OverBudget,
            ..
        } => format!(
            "the batch at offset {offset} is larger than {} MiB or has a record with more than {HEADERS_MAX} headers",
            BATCH_MEMORY_MAX >> 20
        ),
        other => chronik_client::each_node::describe_error(other),
    }
}

fn operation_names(bits: i32) -> Vec<&'static str> {
    let operations = AclOperation::VALUES.iter();
    let allowed = operations.filter(|operation| bits & (1 << operation.code()) != 0);
    allowed.map(|operation| operation.name()).collect()
}
