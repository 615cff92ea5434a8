//! The interface that the console needs from the node that it runs in. The binary implements it.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;

use axum::body::Body;
use axum::http::request::Parts;
use bytes::Bytes;
use chronik_client::Transport;
use chronik_controller::acl::{AclOperation, Resource};
use chronik_http::body::{BodyError, ChargedBody};
use chronik_io::task::BoxFuture;
use chronik_registry_client::{Request, Response};
use chronik_remote::CatalogTopic;
use chronik_types::{AnyError, ErrorCode, NodeId, PartitionId, Principal, TopicId, Uuid};

/// The node whose HTTP listener serves the console.
pub trait Node: Send + Sync {
    /// The address of a request's client.
    fn client_address(&self, request: &Parts) -> Option<SocketAddr>;

    /// Whether the node accepts a password or a token on the connection of this request.
    fn accepts_secrets(&self, request: &Parts) -> bool;

    /// Identifies a client by its `Authorization` header or its certificate, or as anonymous.
    fn log_in<'a>(&'a self, request: &'a Parts)
    -> BoxFuture<'a, Result<Arc<dyn User>, LoginError>>;

    /// The user of a session that began on any node of the cluster.
    fn resume_session<'a>(
        &'a self,
        request: &'a Parts,
        token: &'a str,
    ) -> BoxFuture<'a, Result<Arc<dyn User>, LoginError>>;

    /// Starts a single sign-on. Returns the URL of the provider's login page, and a secret that the browser must keep
    /// until it finishes the login. If `prompts` is set, the provider prompts for credentials even if the browser is
    /// already logged in there.
    fn begin_sign_on<'a>(
        &'a self,
        request: &'a Parts,
        console_url: &'a str,
        prompts: bool,
    ) -> BoxFuture<'a, Result<(String, String), LoginError>>;

    /// Begins a session and returns its token. `query` is the query string of the provider's redirect back to the
    /// console.
    fn finish_sign_on<'a>(
        &'a self,
        request: &'a Parts,
        secret: &'a str,
        query: &'a str,
    ) -> BoxFuture<'a, Result<String, LoginError>>;

    /// Ends a session on every node.
    fn end_session<'a>(
        &'a self,
        request: &'a Parts,
        token: &'a str,
    ) -> BoxFuture<'a, Result<(), LoginError>>;
}

/// Why a request could not be authenticated.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum LoginError {
    /// The request has no credentials, or its session has ended.
    Required,
    /// The credentials are wrong.
    Rejected,
    /// The node cannot check the credentials now. The string is the reason.
    Unavailable(String),
    /// A single sign-on was refused. The string is the reason.
    SignOnRefused(String),
    /// A single sign-on cannot be checked now. The string is the reason.
    SignOnUnavailable(String),
}

/// A user of the console, with its access to the cluster.
pub trait User: Send + Sync {
    /// The principal that ACLs apply to.
    fn principal(&self) -> &Principal;

    /// Whether the user has proved its identity.
    fn is_authenticated(&self) -> bool;

    /// For a user of single sign-on: the person's name, and whether the session can be refreshed.
    fn account(&self) -> Option<(&str, bool)>;

    /// Begins a session and returns its token. Returns `None` if the user was authenticated by a session, because a
    /// session must not extend itself.
    fn begin_session(&self) -> BoxFuture<'_, Option<String>>;

    /// Whether the ACLs of the console's node allow an operation. A denial is not logged.
    fn may(&self, operation: AclOperation, resource: Resource<'_>) -> bool;

    /// Whether the ACLs allow creating a topic under at least one name.
    fn may_create_some_topic(&self) -> bool;

    /// Whether the ACLs allow an operation on every existing topic.
    fn may_on_all_topics(&self, operation: AclOperation) -> bool;

    /// Checks that the user may write to a topic; a denial goes to the audit log. Returns the topic's id and partition
    /// count, or `None` if it does not exist.
    fn authorize_write<'a>(
        &'a self,
        topic: &'a str,
    ) -> BoxFuture<'a, Result<Option<(TopicId, usize)>, ErrorCode>>;

    /// Receives the body of a produce request within the node's memory budget.
    fn receive<'a>(&'a self, body: &'a mut Body) -> BoxFuture<'a, Result<ChargedBody, BodyError>>;

    /// Whether a partition has a leader.
    fn has_leader(&self, topic: &str, partition: PartitionId) -> bool;

    /// A transport that may read every topic, only to find out how a topic's keys are placed.
    fn topic_reader(&self) -> Arc<dyn Transport>;

    /// The node that serves the console.
    fn node_id(&self) -> NodeId;

    /// The registered nodes, each with an address that it advertises to clients.
    fn advertised_addresses(&self) -> BTreeMap<NodeId, String>;

    /// Whether a migration or a restore is importing records into this topic. The topic refuses other writes during an
    /// import.
    fn is_importing(&self, topic: &str) -> bool;

    /// Whether a topic has `remote.storage.enable=true`.
    fn is_tiered(&self, topic: &str) -> bool;

    /// The topics in the backup that the user may describe, including deleted ones. An error says why they cannot be
    /// listed.
    fn restorable_topics(&self) -> BoxFuture<'_, Result<Vec<CatalogTopic>, AnyError>>;

    /// Whether the built-in schema registry is in use.
    fn has_registry(&self) -> bool;

    /// Sends a request to the built-in schema registry as this user. A read never creates `_schemas`.
    fn call_registry(&self, request: Request) -> BoxFuture<'static, Response>;

    /// Sends a request to a node as this user. An error says why there is no response. In Kafka responses, each broker
    /// has the address `node-ID:0`.
    fn send(&self, to: NodeId, request: NodeRequest)
    -> BoxFuture<'static, Result<Bytes, AnyError>>;
}

/// A request to one node.
#[derive(Clone, Debug)]
pub enum NodeRequest {
    /// A Kafka request without its size prefix; the response has none either.
    Kafka(Bytes),
    /// A request for a report. The response is JSON, and is `null` if the user may not read the report.
    Report(Report),
}

/// The reports of a node: data that the Kafka protocol does not expose.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Report {
    /// Counters of bytes, records and produce latency.
    Traffic,
    /// The connected clients.
    Clients,
    /// The latest denials.
    Denials,
    /// The out-of-sync followers of the partitions that the node leads.
    Followers,
    /// The traffic in each interval of the last hour.
    TrafficHistory,
    /// A group's lag and offsets in the last hour.
    GroupHistory(String),
    /// The client instances that have a metrics subscription.
    ClientInstances,
    /// The latest metrics of one client instance.
    ClientMetrics(Uuid),
    /// The traffic counters of one topic, or of every topic for `None`.
    TopicTraffic(Option<String>),
}
