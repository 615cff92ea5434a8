//! The client of a cluster: it tracks node addresses and partition leaders, and retries failed calls.
//!
//! The client caches the last metadata that it received from any node, and refreshes it after a retriable failure. A
//! call that failed in transit is sent again, so it may be executed twice. For example, a retried topic creation may
//! report that the topic already exists.
//! Out of scope: group membership and background tasks.

mod acls;
mod admin;
mod applied_files;
mod bulk;
mod commits;
mod configs;
pub(crate) mod coordinator;
mod flush_backup;
mod group_states;
mod groups;
mod imported_batches;
mod imported_transactions;
mod log;
mod offset_reset;
mod open_transactions;
mod operations;
mod producers;
mod quotas;
mod rights;
mod salvage;
mod security_report;
mod share_delivery;
mod share_groups;
mod share_jobs;
mod status;
mod tables;
mod transactions;
mod trash;
mod trim;
mod users;

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use chronik_io::Clock;
use chronik_io::sync::{Mutex, MutexGuard};
use chronik_io::task::BoxFuture;
use chronik_protocol::generated::MetadataRequest;
use chronik_protocol::generated::metadata_request::MetadataRequestTopic;
use chronik_protocol::{ApiKey, Request, Str};
use chronik_types::{ErrorCode, LeaderEpoch, NodeId, PartitionId, TopicId};

use crate::backoff::{Backoff, Retry};
use crate::connection::Identities;
use crate::pool::Pool;
use crate::security::Sasl;
use crate::{ClientError, Cluster, Connection, ConnectionOptions, Topic};

pub(crate) use admin::first;
pub use admin::{CreatedTopic, Election, NewTopic, ProducerIdentity};
pub use commits::{Commit, Commits};
pub use configs::{ConfigChange, ConfigEntry, ConfigSource, ConfigTarget, DocumentedConfig};
pub(crate) use coordinator::CoordinatorKey;
pub use group_states::GroupStates;
pub use groups::{DescribedGroup, GroupEvent, GroupMember, GroupOffsets, ListedGroup};
pub use imported_transactions::EndedTransaction;
pub use log::{
    CompactionProgress, CompactionState, ListedOffset, NextDeletion, OffsetSpec, PartitionStorage,
};
pub use offset_reset::{PlannedOffset, ResetPlan, ResetScope, ResetTarget};
pub use open_transactions::{HangingReason, OpenTransaction, OpenTransactions};
pub use operations::{
    DrainState, Move, MoveProgress, NodeBackup, NodeLoad, NodeState, Operation, Operations, Plan,
    PlannedNode, Unplaced,
};
pub use producers::ActiveProducer;
pub use quotas::{QuotaEntity, QuotaLimits};
pub use rights::Rights;
pub use salvage::DamageReport;
pub use share_delivery::ShareDelivery;
pub use share_jobs::JobAction;
pub use status::{
    FaultyLink, NodeBudget, NodeDisk, NodeImage, Quorum, QuorumReplica, RegisteredNode,
    ReplicatedPartition, ReplicatedTopic,
};
pub use transactions::{DescribedTransaction, ListedTransaction, TransactionFilter};
pub use trim::{PlannedTrim, TrimFailure, TrimTarget};
pub use users::{DelegationToken, ScramCredentials, StoredCredential};

/// The options of a client.
#[derive(Clone, Debug)]
pub struct ClientOptions {
    /// The options for each connection.
    pub connection: ConnectionOptions,
    /// How long a call is retried while its failures are retriable.
    pub patience: Duration,
    /// How long the client retries an unknown topic before it reports the topic as missing. The wait is needed because
    /// a topic created through one node may not be in another node's metadata yet.
    pub unknown_topic_timeout: Duration,
    /// The first wait between two attempts; each further wait is twice as long.
    pub backoff_min: Duration,
    /// The longest wait between two attempts.
    pub backoff_max: Duration,
    /// Called with each error that leads to a retry.
    pub on_retry: fn(&ClientError),
    /// The clock for timeouts. A client inside a node uses that node's clock.
    pub clock: Clock,
}

impl Default for ClientOptions {
    /// By default, a call is retried for 30 s, and an unknown topic is retried for 1 s. The wait between attempts grows
    /// from 50 ms to 1 s.
    fn default() -> Self {
        Self {
            connection: ConnectionOptions::default(),
            patience: Duration::from_secs(30),
            clock: Clock::real(),
            unknown_topic_timeout: Duration::from_secs(1),
            backoff_min: Duration::from_millis(50),
            backoff_max: Duration::from_secs(1),
            on_retry: |_| {},
        }
    }
}

/// What to do about a topic that does not exist.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum IfMissing {
    /// Returns an error.
    Fail,
    /// Lets the server create the topic, if automatic topic creation is enabled.
    Create,
}

/// A client of one cluster. Cheap to clone; clones share connections and metadata.
#[derive(Clone, Debug)]
pub struct Client(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    options: ClientOptions,
    bootstrap: Vec<String>,
    pool: Pool,
    clock: Clock,
    cluster: Mutex<Arc<Cluster>>,
    /// How often the client has switched to another node after a failure or stale metadata. The list of
    /// [`Client::candidates`] is rotated by this count.
    node_switches: AtomicUsize,
    /// The first id that each topic had, after [`Client::pin_topics`].
    pins: Mutex<Option<BTreeMap<String, TopicId>>>,
}

/// The result of a Metadata request: the updated cluster metadata, and the topics for which the response had an error.
type Refreshed = (Arc<Cluster>, Vec<(String, ErrorCode)>);

/// A partition's leader.
#[derive(Clone, Debug)]
pub struct Leader {
    /// The leader's `host:port`.
    pub addr: String,
    /// The leader epoch, if the server reports it.
    pub epoch: Option<LeaderEpoch>,
    /// The topic's id, if the server supports topic ids.
    pub topic_id: Option<TopicId>,
}

impl Cluster {
    /// Returns a partition's leader according to this metadata.
    pub fn leader(&self, topic: &str, partition: PartitionId) -> Result<Leader, ClientError> {
        find_leader(self, topic, partition)
    }
}

impl Client {
    /// Connects to the cluster through the first `host:port` in `bootstrap` that responds.
    pub async fn connect(bootstrap: &[String]) -> Result<Self, ClientError> {
        Self::connect_with(bootstrap, ClientOptions::default()).await
    }

    /// Like [`Self::connect`], but with options. Every address is tried once.
    pub fn connect_with(
        bootstrap: &[String],
        mut options: ClientOptions,
    ) -> BoxFuture<'_, Result<Self, ClientError>> {
        options.connection.identities = Identities::default();
        Box::pin(async move {
            let client = Self(Arc::new(Inner {
                pool: Pool::new(options.connection.clone()),
                clock: options.clock.clone(),
                options,
                bootstrap: bootstrap.to_vec(),
                cluster: Mutex::new(Arc::default()),
                node_switches: AtomicUsize::new(0),
                pins: Mutex::default(),
            }));
            client.refresh(Some(&[]), IfMissing::Fail).await?;
            Ok(client)
        })
    }

    /// Returns a client of the same cluster with its own connections, so that its requests do not queue behind this
    /// client's requests.
    #[must_use]
    pub fn with_own_connections(&self) -> Self {
        self.with_client_id(&self.options().connection.client_id)
    }

    /// Returns a client of the same cluster with its own connections and another client id.
    #[must_use]
    pub fn with_client_id(&self, client_id: &str) -> Self {
        let mut options = self.options().clone();
        client_id.clone_into(&mut options.connection.client_id);
        self.with_options(options)
    }

    /// Returns a client of the same cluster with its own connections and other SASL credentials.
    #[must_use]
    pub fn with_login(&self, login: Sasl) -> Self {
        let mut options = self.options().clone();
        options.connection.security.sasl = Some(login);
        self.with_options(options)
    }

    fn with_options(&self, options: ClientOptions) -> Self {
        Self(Arc::new(Inner {
            pool: Pool::new(options.connection.clone()),
            options,
            bootstrap: self.0.bootstrap.clone(),
            clock: self.clock().clone(),
            cluster: Mutex::new(self.cluster()),
            node_switches: AtomicUsize::new(0),
            pins: Mutex::default(),
        }))
    }

    /// Sends one Metadata request for these topics to any node. Topics that fail are left out of the returned cluster
    /// and listed separately.
    pub fn metadata<'a>(
        &'a self,
        topics: &'a [&'a str],
    ) -> BoxFuture<'a, Result<Refreshed, ClientError>> {
        self.fetch_metadata(Some(topics), IfMissing::Fail)
    }

    /// Makes this client and its clones stay with the topics that they see first. Reading or writing a later topic with
    /// the same name fails with [`ClientError::TopicReplaced`].
    pub fn pin_topics(&self) {
        self.0.pins.lock().get_or_insert_default();
    }

    /// Returns the cached metadata without sending a request.
    pub fn cluster(&self) -> Arc<Cluster> {
        Arc::clone(&self.cache())
    }

    /// Fetches the metadata of all topics.
    pub fn all_topics(&self) -> BoxFuture<'_, Result<BTreeMap<String, Topic>, ClientError>> {
        Box::pin(async move {
            let mut retry = self.retry();
            loop {
                match self.refresh(None, IfMissing::Fail).await {
                    Ok(_) => return Ok(self.cluster().topics.clone()),
                    Err(error) => retry.again(error).await?,
                }
            }
        })
    }

    /// Fetches the metadata of one topic.
    pub fn topic<'a>(
        &'a self,
        name: &'a str,
        missing: IfMissing,
    ) -> BoxFuture<'a, Result<Topic, ClientError>> {
        Box::pin(async move {
            let mut retry = self.retry();
            // A topic that is being auto-created gets more time to appear.
            let wait_limit = match missing {
                IfMissing::Fail => self.options().unknown_topic_timeout,
                IfMissing::Create => self.options().unknown_topic_timeout * 5,
            };
            let mut unknown = Retry::new(self.clock(), self.backoff(), wait_limit);
            loop {
                match self.refresh(Some(&[name]), missing).await {
                    Ok(cluster) => match cluster.topics.get(name) {
                        Some(topic) => return Ok(topic.clone()),
                        None => {
                            let error = ClientError::UnknownTopic(name.to_owned());
                            // Return the unknown-topic error itself instead of `GaveUp`, because the time spent
                            // retrying is irrelevant to the caller.
                            unknown
                                .again(error)
                                .await
                                .map_err(|error| error.root().clone())?;
                        }
                    },
                    Err(error) => retry.again(error).await?,
                }
            }
        })
    }

    /// Whether a topic exists now. Sends one request, which never creates the topic.
    pub fn has_topic<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<bool, ClientError>> {
        Box::pin(async move {
            let cluster = self.refresh(Some(&[name]), IfMissing::Fail).await?;
            Ok(cluster.topics.contains_key(name))
        })
    }

    /// The options that the client was created with.
    pub fn options(&self) -> &ClientOptions {
        &self.0.options
    }

    /// The clock that the client uses for timeouts.
    pub fn clock(&self) -> &Clock {
        &self.0.clock
    }

    pub(crate) fn backoff(&self) -> Backoff {
        Backoff {
            min: self.options().backoff_min,
            max: self.options().backoff_max,
            on_retry: self.options().on_retry,
        }
    }

    /// Starts the retry state of one operation, with this client's backoff and retry timeout.
    pub fn retry(&self) -> Retry {
        Retry::new(self.clock(), self.backoff(), self.options().patience)
    }

    /// The timeout that requests carry to the server. It is shorter than the client's own timeout, so that the server
    /// responds before the client gives up.
    pub(crate) fn server_timeout_ms(&self) -> i32 {
        let timeout = self.options().connection.request_timeout * 4 / 5;
        i32::try_from(timeout.as_millis()).unwrap_or(i32::MAX)
    }

    fn cache(&self) -> MutexGuard<'_, Arc<Cluster>> {
        self.0.cluster.lock()
    }

    /// Removes a topic from the metadata cache, so that the next look-up sends a request.
    pub(crate) fn forget(&self, topic: &str) {
        Arc::make_mut(&mut self.cache()).topics.remove(topic);
    }

    /// Marks a topic's metadata as stale. The next look-up goes to another node, because the last node may be cut off
    /// from the cluster.
    pub fn mark_metadata_stale(&self, topic: &str) {
        self.forget(topic);
        self.prefer_another_node();
    }

    /// Switches to another node for the next request that any node can serve.
    pub fn prefer_another_node(&self) {
        self.0.node_switches.fetch_add(1, Ordering::Relaxed);
    }

    /// Sends one Metadata request for `topics` (`None` for all) to any node. Topics that do not exist are left out of
    /// the result; any other error for a requested topic fails the call.
    fn refresh<'a>(
        &'a self,
        topics: Option<&'a [&'a str]>,
        missing: IfMissing,
    ) -> BoxFuture<'a, Result<Arc<Cluster>, ClientError>> {
        Box::pin(async move {
            let (cluster, failed) = self.fetch_metadata(topics, missing).await?;
            for (topic, code) in failed {
                if code != ErrorCode::UnknownTopicOrPartition && topics.is_some() {
                    ClientError::check(ApiKey::Metadata, &topic, code.code(), None)?;
                }
            }
            Ok(cluster)
        })
    }

    fn fetch_metadata<'a>(
        &'a self,
        topics: Option<&'a [&'a str]>,
        missing: IfMissing,
    ) -> BoxFuture<'a, Result<Refreshed, ClientError>> {
        Box::pin(async move {
            let named = |name: &&str| MetadataRequestTopic {
                name: Some(Str::from(*name)),
                ..MetadataRequestTopic::default()
            };
            let request = MetadataRequest {
                topics: topics.map(|topics| topics.iter().map(named).collect()),
                allow_auto_topic_creation: missing == IfMissing::Create,
                ..MetadataRequest::default()
            };
            let response = self.send_to_any(&request).await?;
            ClientError::check(ApiKey::Metadata, "", response.error_code, None)?;
            let mut cache = self.cache();
            let cluster = Arc::make_mut(&mut cache);
            if topics.is_none() {
                cluster.topics.clear();
            }
            let failed = cluster.update(&response);
            self.options().connection.identities.learn(cluster);
            if let Some(pins) = &mut *self.0.pins.lock() {
                for (name, id) in cluster
                    .topics
                    .iter()
                    .filter_map(|(name, topic)| Some((name, topic.id?)))
                {
                    pins.entry(name.clone()).or_insert(id);
                }
            }
            Ok((Arc::clone(&cache), failed))
        })
    }

    /// Returns a partition's leader from the cache, or else from one Metadata request.
    pub(crate) async fn leader(
        &self,
        topic: &str,
        partition: PartitionId,
    ) -> Result<Leader, ClientError> {
        let leader = match find_leader(&self.cluster(), topic, partition) {
            Ok(leader) => leader,
            Err(_) => find_leader(
                &*self.refresh(Some(&[topic]), IfMissing::Fail).await?,
                topic,
                partition,
            )?,
        };
        let pinned = self
            .0
            .pins
            .lock()
            .as_ref()
            .and_then(|pins| pins.get(topic).copied());
        match pinned.zip(leader.topic_id) {
            Some((pinned, id)) if pinned != id => Err(ClientError::TopicReplaced(topic.to_owned())),
            _ => Ok(leader),
        }
    }

    /// Sends a request to any node, trying each node once. A node that did not respond is tried last the next time.
    pub(crate) async fn send_to_any<R: Request + 'static>(
        &self,
        request: &R,
    ) -> Result<R::Response, ClientError> {
        let mut last = ClientError::Options("no bootstrap server given");
        for addr in self.candidates() {
            let connection = match self.connection_to_any(&addr).await {
                Ok(connection) => connection,
                // Fail without trying other nodes. They have the same security settings, and each attempt would count
                // as another failed login.
                Err(error @ ClientError::Security { .. }) => return Err(error),
                Err(error) => {
                    self.0.node_switches.fetch_add(1, Ordering::Relaxed);
                    last = more_specific(last, error);
                    continue;
                }
            };
            match connection.ask(request).await {
                // The next node is tried, although the request may already have been executed. The caller must tolerate
                // a repeated request.
                Err(
                    error @ (ClientError::Closed { .. }
                    | ClientError::NotKafka { .. }
                    | ClientError::TimedOut { .. }),
                ) => {
                    self.0.node_switches.fetch_add(1, Ordering::Relaxed);
                    last = more_specific(last, error);
                }
                other => return other,
            }
        }
        Err(last)
    }

    /// Returns the shared connection to the node at `addr`, with its API versions already negotiated.
    pub async fn connection(&self, addr: &str) -> Result<Connection, ClientError> {
        self.0.pool.get(addr).await
    }

    /// Like [`Self::connection`], but does not check the node id if `addr` is a bootstrap address. Any node of the
    /// cluster may respond at such an address.
    pub(crate) async fn connection_to_any(&self, addr: &str) -> Result<Connection, ClientError> {
        self.0
            .pool
            .connect(addr, !self.0.bootstrap.iter().any(|named| named == addr))
            .await
    }

    /// Returns the addresses to try: first the bootstrap addresses, because the user chose them, and then the known
    /// nodes. The list is rotated by one after each failure or stale response.
    pub fn candidates(&self) -> Vec<String> {
        let cluster = self.cluster();
        let mut addresses: Vec<String> = Vec::new();
        let known = cluster.brokers.values().map(|broker| &broker.addr);
        for addr in self.0.bootstrap.iter().chain(known) {
            if !addresses.contains(addr) {
                addresses.push(addr.clone());
            }
        }
        let turn = self.0.node_switches.load(Ordering::Relaxed) % addresses.len().max(1);
        addresses.rotate_left(turn);
        addresses
    }

    /// The address of a node that is known to be alive.
    pub(crate) fn addr_of(&self, node: NodeId) -> Option<String> {
        let cluster = self.cluster();
        cluster.brokers.get(&node).map(|broker| broker.addr.clone())
    }
}

/// Picks which of two errors to report. This is normally the later error. The earlier error wins if it came from a
/// running node and the later one is only a refused connection.
fn more_specific(earlier: ClientError, later: ClientError) -> ClientError {
    let is_refused = |error: &ClientError| {
        matches!(
            error,
            ClientError::Connect { kind, .. } if *kind == ErrorKind::ConnectionRefused
        )
    };
    let is_running = match &earlier {
        ClientError::Connect { kind, .. } => {
            matches!(kind, ErrorKind::UnexpectedEof | ErrorKind::ConnectionReset)
        }
        other => matches!(
            other,
            ClientError::Closed { .. } | ClientError::NotKafka { .. }
        ),
    };
    // Prefer a retriable error to `WrongBroker`, which would end the retries. If one address leads to the wrong broker,
    // the other addresses must still be retried.
    let is_retried = earlier.is_retriable() && matches!(later, ClientError::WrongBroker { .. });
    if is_retried || (is_running && is_refused(&later)) {
        earlier
    } else {
        later
    }
}

fn find_leader(
    cluster: &Cluster,
    topic: &str,
    partition: PartitionId,
) -> Result<Leader, ClientError> {
    let known = cluster
        .topics
        .get(topic)
        .ok_or_else(|| ClientError::UnknownTopic(topic.to_owned()))?;
    let state = known
        .partitions
        .get(&partition)
        .ok_or_else(|| ClientError::UnknownPartition {
            topic: topic.to_owned(),
            partition,
            count: known.partitions.len(),
        })?;
    let addr = state
        .leader
        .and_then(|leader| cluster.brokers.get(&leader))
        .map(|broker| broker.addr.clone())
        .ok_or_else(|| ClientError::NoLeader {
            topic: topic.to_owned(),
            partition,
        })?;
    Ok(Leader {
        addr,
        epoch: state.leader_epoch,
        topic_id: known.id,
    })
}

#[cfg(test)]
mod tests;
