//! The parts of a node that request handlers share.
//!
//! The `Broker` is constructed once, in `node/construct.rs`; none of its fields is filled in later.

pub(crate) mod authentication;
mod authorization;
pub(crate) mod budget_usage;
pub(crate) mod fetch_session;
pub(crate) mod fetch_set;
pub(crate) mod late_requests;
mod log_bounds;
mod log_ends;
pub(crate) mod log_tails;
pub(crate) mod message_format;
pub(crate) mod node_reports;
mod operations;
mod peer_call;
pub(crate) mod producer_ids;
pub(crate) mod refused_batches;
pub(crate) mod survey;
pub(crate) mod tls_reports;
mod transactions;
pub(crate) mod trash;

use std::sync::Arc;
use std::time::Duration;

use chronik_controller::{
    ApiError, CreateTopics, MetadataImage, Requester, TopicImage, TypedRequest,
};
use chronik_io::Env;
use chronik_replication::health::Assessment;
use chronik_security::Security;
use chronik_settings::advertised;
use chronik_settings::broker::BrokerSettings;
use chronik_settings::in_force::{Adjustments, InForce};
use chronik_settings::internal_topics::creatable;
use chronik_settings::{Endpoint, NodeConfig};
use chronik_types::{
    BrokerEpoch, ClusterId, ErrorCode, LogIndex, NodeId, PartitionId, Timestamp, TopicId,
};
use tokio::sync::watch;

use crate::broker::fetch_session::FetchSessions;
use crate::broker::producer_ids::ProducerIds;
use crate::broker::refused_batches::RefusedBatches;
use crate::coordinator::{GroupCoordinator, TransactionCoordinator};
use crate::metadata::controller_client::ControllerClient;
use crate::metadata::quorum::{ImageAge, QuorumClient};
use crate::metadata::read_barrier::ReadBarrier;
use crate::metadata::recovery::Recovery;
use crate::peer::Peers;
use crate::replica::manager::ReplicaManager;
use crate::replica::partition::{CurrentLeader, Partition, PartitionError};
use crate::replica::validator::Rejected;
use crate::resources::client_budgets::ClientBudgets;
use crate::resources::cold_read_throttle::ColdReadThrottle;
use crate::resources::data_dir::DataDir;
use crate::resources::disk_space::DiskSpace;
use crate::telemetry::client_metrics::ClientMetrics;
use crate::telemetry::clients::Clients;
use crate::telemetry::health::{Health, Stage};
use crate::telemetry::history::History;
use crate::telemetry::log_levels::LogLevels;
use crate::telemetry::log_once::LogOnce;
use crate::telemetry::metrics::Metrics;

/// The listener name for the console's requests. A client listener cannot have this name.
pub(crate) const CONSOLE_LISTENER: &str = "chronik.console";

/// The longest that a request waits for a leader election. Waiting saves the client a retry.
const ELECTION_MAX: Duration = Duration::from_millis(1500);

/// How long a request waits for a newly started node to load the metadata.
const FIRST_IMAGE_MAX: Duration = Duration::from_secs(2);

const CUT_OFF_CONFIRMATION: Duration = Duration::from_secs(1);

/// The timeout for the longer waits in [`Broker::confirm_metadata`]. It allows several round trips to a controller in
/// another region.
const SLOW_READ_BARRIER_MAX: Duration = Duration::from_secs(2);

/// Handles to the parts of a node, shared by its request handlers and background tasks.
pub(crate) struct Broker {
    pub(crate) env: Env,
    pub(crate) config: Arc<NodeConfig>,
    /// The settings that the node has adjusted to this machine.
    pub(crate) adjustments: Adjustments,
    pub(crate) addresses: Addresses,
    pub(crate) security: Security,

    // Limited resources.
    pub(crate) budgets: ClientBudgets,
    /// Throttles the reads of consumers that are far behind the end of a log.
    pub(crate) cold_reads: Arc<ColdReadThrottle>,
    pub(crate) data_dir: Arc<DataDir>,
    pub(crate) disk_space: Arc<DiskSpace>,

    // Partitions and coordinators.
    pub(crate) replicas: Arc<ReplicaManager>,
    pub(crate) fetch_sessions: FetchSessions,
    pub(crate) producer_ids: ProducerIds,
    pub(crate) groups: Arc<GroupCoordinator>,
    pub(crate) transactions: Arc<TransactionCoordinator>,

    // The cluster.
    /// The latest image that this node has applied to its replicas and coordinators.
    pub(crate) image: watch::Receiver<Arc<MetadataImage>>,
    /// The broker epoch, once the broker has registered.
    pub(crate) broker_epoch: watch::Sender<Option<BrokerEpoch>>,
    /// Shared by the callers of [`Broker::wait_for_read_barrier`].
    pub(crate) read_barrier: ReadBarrier,
    pub(crate) controller: ControllerClient,
    pub(crate) quorum: QuorumClient,
    pub(crate) recovery: Arc<Recovery>,
    pub(crate) peers: Arc<Peers>,

    // Health and telemetry.
    pub(crate) health: Health,
    /// The health of the cluster, as of the last sample.
    pub(crate) assessment: watch::Sender<Assessment>,
    pub(crate) metrics: Metrics,
    pub(crate) history: History,
    pub(crate) clients: Clients,
    pub(crate) client_metrics: ClientMetrics,
    pub(crate) log_levels: Arc<dyn LogLevels>,
    pub(crate) refusals: Refusals,
}

/// The addresses that a node advertises.
pub(crate) struct Addresses {
    /// The addresses for clients, one for each listener.
    pub(crate) advertised: Vec<Endpoint>,
    /// The address for other nodes, if the internal listener is open.
    pub(crate) internal: Option<Endpoint>,
}

/// Recently refused writes and topic creations. A refused batch is remembered so that later batches cannot overtake it.
/// A refused topic is remembered so that the refusal is not logged again each time the client retries.
#[derive(Default)]
pub(crate) struct Refusals {
    pub(crate) batches: RefusedBatches,
    /// Recognises the transactional requests that must be refused because they are late.
    pub(crate) late: late_requests::LateRequests,
    /// Topics that could not be created automatically.
    pub(crate) topics: LogOnce<String>,
}

/// A broker as a client sees it through one listener.
#[derive(Clone, Debug)]
pub(crate) struct BrokerView {
    pub(crate) node: NodeId,
    pub(crate) host: String,
    pub(crate) port: u16,
    pub(crate) rack: Option<String>,
    pub(crate) is_fenced: bool,
}

impl Broker {
    /// The latest image that this node has applied to its replicas and coordinators.
    pub(crate) fn image(&self) -> Arc<MetadataImage> {
        self.image.borrow().clone()
    }

    /// The settings that are in force with this image.
    pub(crate) fn in_force<'a>(&'a self, image: &'a MetadataImage) -> InForce<'a> {
        let config = &*self.config;
        InForce {
            settings: BrokerSettings { image, config },
            adjustments: &self.adjustments,
        }
    }

    /// The cluster this node belongs to; `None` before it is formed.
    pub(crate) fn cluster_id(&self) -> Option<ClusterId> {
        *self.data_dir.cluster_id().borrow()
    }

    /// The broker epoch, once the broker has registered.
    pub(crate) fn broker_epoch(&self) -> Option<BrokerEpoch> {
        *self.broker_epoch.borrow()
    }

    /// Returns this node's replica of a partition. If the node has no replica, the error names the leader.
    pub(crate) fn partition(
        &self,
        topic: TopicId,
        partition: PartitionId,
    ) -> Result<Arc<Partition>, PartitionError> {
        match self.replicas.get(topic, partition) {
            Err(PartitionError::Unknown) => {}
            known => return known,
        }
        let image = self.image();
        let topic = image.topic_by_id(topic);
        let registration = topic.and_then(|topic| topic.partition(partition));
        let registration = registration.ok_or(PartitionError::Unknown)?;
        Err(PartitionError::NotLeader(CurrentLeader::of(registration)))
    }

    /// Returns the reason for refusing a write of `bytes` if the leader or a follower lacks the disk space.
    pub(crate) fn disk_refusal(
        &self,
        partition: &Partition,
        bytes: usize,
        now: Timestamp,
    ) -> Option<Rejected> {
        if self.disk_space.admits(now.as_millis(), bytes) {
            partition
                .needs_full_follower()
                .then_some(Rejected::FollowerDiskReserve)
        } else {
            Some(Rejected::DiskReserve)
        }
    }

    /// Waits until this node has applied the metadata up to `index`.
    pub(crate) async fn published(&self, index: LogIndex) {
        let mut image = self.image.clone();
        let reached = image
            .wait_for(|image| image.applied() >= Some(index))
            .await
            .is_ok();
        if !reached {
            // The metadata publisher has stopped, so the node is shutting down. Never return, because `index` will not
            // be applied.
            std::future::pending::<()>().await;
        }
    }

    /// Waits until this node has applied all committed metadata. Returns false if the wait times out. Handlers call
    /// this method before they reject a request, because the client may have learned of a new topic or leader from
    /// another node. A call sends one request to the controller, if there is a controller.
    pub(crate) async fn wait_for_read_barrier(self: &Arc<Self>) -> bool {
        let node = Arc::clone(self);
        // Run the barrier in its own task, because other requests share the barrier. A connection does not poll its
        // next request while it is writing a response. If the barrier ran inside this request's future, such a write
        // could stall every request that shares the barrier.
        let caught_up =
            chronik_io::task::spawn(
                async move { node.read_barrier.join(node.apply_committed()).await },
            );
        // If the task fails, return false, so that the request is served from the current image.
        caught_up.await.unwrap_or(false)
    }

    /// A stronger [`Self::wait_for_read_barrier`], for responses that would be wrong if the metadata were outdated. It
    /// waits longer, to allow for a distant controller. If this node is the controller, it first confirms its
    /// leadership with a majority.
    pub(crate) async fn confirm_metadata(self: &Arc<Self>) -> bool {
        let confirmed = self.quorum.confirm_own_leadership();
        if tokio::time::timeout(SLOW_READ_BARRIER_MAX, confirmed)
            .await
            .is_err()
        {
            return false;
        }
        self.wait_for_read_barrier().await
            || tokio::time::timeout(SLOW_READ_BARRIER_MAX, self.apply_committed()).await == Ok(true)
    }

    /// A stronger [`Self::confirm_metadata`]: a controller on another node confirms its leadership too.
    pub(crate) async fn confirm_metadata_with_majority(self: &Arc<Self>) -> bool {
        let confirmed = async {
            let last = self.quorum.last_confirmed().await?;
            self.published(last).await;
            Some(())
        };
        match tokio::time::timeout(SLOW_READ_BARRIER_MAX, confirmed).await {
            Ok(Some(())) => true,
            Ok(None) => self.confirm_metadata().await,
            Err(_) => false,
        }
    }

    /// Waits until the image has every committed entry. Returns false if no controller responds.
    async fn apply_committed(&self) -> bool {
        let Some(last) = self.quorum.last_committed().await else {
            return false;
        };
        self.published(last).await;
        true
    }

    /// Waits briefly until this node's image can be trusted. Returns false if the wait times out. Until the node's data
    /// directory is registered in the cluster, the image is empty or stale and may lack topics that exist.
    pub(crate) async fn knows_its_cluster(&self) -> bool {
        let me = self.config.node_id;
        let own = self.data_dir.directory_id;
        let mut images = self.image.clone();
        let known = images.wait_for(|image| {
            let registered = image.broker(me);
            registered.is_some_and(|registered| registered.directory_id == own)
        });
        let known = tokio::time::timeout(FIRST_IMAGE_MAX, known).await;
        matches!(known, Ok(Ok(_)))
    }

    /// If a node has just disconnected and it leads a partition of the requested topics, waits briefly for new leaders
    /// to be elected. Without the wait, the client would be given the old leader, and would keep trying that leader for
    /// a while before refreshing its metadata.
    pub(crate) async fn wait_for_leader_elections(
        &self,
        requested: impl Fn(&MetadataImage) -> Vec<&TopicImage>,
    ) {
        let clock = &self.env.clock;
        let mut images = self.image.clone();
        let deadline = clock.now() + ELECTION_MAX;
        loop {
            let gone = self.peers.just_gone();
            if gone.is_empty() {
                return;
            }
            let image = Arc::clone(&images.borrow_and_update());
            let is_led_by_gone = requested(&image).into_iter().any(|topic| {
                let mut leaders = topic.partitions().filter_map(|(_, state)| state.leader);
                leaders.any(|leader| gone.contains(&leader))
            });
            if !is_led_by_gone {
                return;
            }
            tokio::select! {
                changed = images.changed() => if changed.is_err() { return },
                () = clock.sleep_until(deadline) => return,
            }
        }
    }

    /// Submits a metadata change and waits until this node has applied it, so that the client reads its own write.
    pub(crate) async fn submit<R: TypedRequest>(
        &self,
        request: R,
        timeout_ms: i32,
    ) -> Result<R::Response, ApiError> {
        self.submit_for(None, request, timeout_ms).await
    }

    /// Like [`Self::submit`], but on a client's behalf. Handlers use `Context::submit`.
    pub(crate) async fn submit_for<R: TypedRequest>(
        &self,
        requester: Option<Requester>,
        request: R,
        timeout_ms: i32,
    ) -> Result<R::Response, ApiError> {
        let timeout = Duration::from_millis(u64::try_from(timeout_ms).unwrap_or(0));
        let done = async {
            // If the node is still starting, wait until it is ready. That is faster than failing the request and
            // letting the client retry.
            self.health.reached(Stage::Ready).await;
            let (index, response) = self
                .controller
                .submit_for(requester, request.into_request())
                .await?;
            let gets_no_metadata = async {
                loop {
                    self.health.until_cut_off().await;
                    // Pause, and confirm that the node is still cut off. Just after an election, the new controller's
                    // response can arrive before this node's health state shows that it has a controller again.
                    tokio::time::sleep(CUT_OFF_CONFIRMATION).await;
                    if self.health.cut_off_since().is_some() {
                        break;
                    }
                }
            };
            tokio::select! {
                biased;
                () = self.published(index) => {}
                // This node is cut off and cannot apply the change, but the change is committed, so it is reported as a
                // success.
                () = gets_no_metadata => {}
            }
            Ok(R::response(response))
        };
        match tokio::time::timeout(timeout, done).await {
            Ok(result) => result.map_err(
                |error: crate::metadata::controller_error::ControllerError| {
                    ApiError::bare(error.code())
                },
            ),
            Err(_) => Err(ApiError::bare(ErrorCode::RequestTimedOut)),
        }
    }

    /// Creates the unknown topics that a client named, and returns those it created. The client cannot see why a
    /// creation failed, so the reason is logged.
    pub(crate) async fn auto_create(
        &self,
        requester: Option<Requester>,
        names: &[&str],
    ) -> Vec<String> {
        const TIMEOUT_MS: i32 = 5_000;
        /// The maximum number of log lines per request.
        const LINES_MAX: usize = 10;
        let topics = names.iter().map(|name| creatable(name, &self.config));
        let request = CreateTopics {
            topics: topics.collect(),
            validate_only: false,
        };
        let results = match self.submit_for(requester, request, TIMEOUT_MS).await {
            Ok(results) => results,
            Err(error) => {
                tracing::warn!(event = "auto_create_failed", %error, "automatic topic creation failed");
                return Vec::new();
            }
        };
        let created = results.iter().filter(|(_, result)| result.is_ok());
        let created = created.map(|(topic, _)| topic.clone()).collect();
        let refused = results.into_iter().filter_map(|(topic, result)| {
            // TOPIC_ALREADY_EXISTS is not a failure, because another client may have created the topic first.
            let error = result.err()?;
            (error.code != ErrorCode::TopicAlreadyExists).then_some((topic, error))
        });
        for (topic, error) in refused.take(LINES_MAX) {
            let last = &self.refusals.topics;
            if last.should_log(topic.clone(), error.to_string()) {
                tracing::warn!(event = "auto_create_failed", %topic, %error, "automatic topic creation failed");
            }
        }
        created
    }

    /// The brokers and their addresses on a listener, ordered by id.
    pub(crate) fn brokers(&self, image: &MetadataImage, listener: &str) -> Vec<BrokerView> {
        let brokers = image.brokers();
        brokers
            .filter_map(|broker| self.broker(image, broker.node, listener))
            .collect()
    }

    /// Returns a broker's address on a listener. For this node, the address comes from `self.addresses` instead of the
    /// image, because the node may not be registered yet.
    pub(crate) fn broker(
        &self,
        image: &MetadataImage,
        node: NodeId,
        listener: &str,
    ) -> Option<BrokerView> {
        let broker = image.broker(node)?;
        let by_id;
        let (host, port) = if listener == CONSOLE_LISTENER {
            // The console addresses a node by its id, and ignores the node's advertised address.
            by_id = format!("node-{node}");
            (&by_id, 0)
        } else if node == self.config.node_id {
            let own = self
                .addresses
                .advertised
                .iter()
                .find(|own| own.name == listener)?;
            (&own.host, own.port)
        } else {
            let address = broker.listener(listener)?;
            (&address.host, address.port)
        };
        let (host, port) = match advertised::dynamic(image, node, listener) {
            Some(changed) => (changed.host, changed.port),
            None => (host.clone(), port),
        };
        Some(BrokerView {
            node,
            host,
            port,
            rack: broker.rack.clone(),
            is_fenced: !broker.is_active(),
        })
    }

    /// Returns the controller id to advertise to clients. Normally this is the id of the active controller, so that all
    /// nodes advertise the same id. If there is no active controller, any live broker is advertised, because every
    /// broker forwards requests to the controller.
    pub(crate) fn controller_hint(&self, image: &MetadataImage) -> Option<NodeId> {
        let leader = self.controller.current_leader();
        let leader = leader.filter(|node| image.is_active(*node));
        leader.or_else(|| image.brokers().find(|b| b.is_active()).map(|b| b.node))
    }

    /// This node's `chronik.moves.bytes.per.second`: never 0, and `u64::MAX` if it is unlimited.
    pub(crate) fn move_rate(&self) -> u64 {
        let image = &*self.image();
        let config = &*self.config;
        let rates = BrokerSettings { image, config }.replication_rates();
        rates.moves.unwrap_or(u64::MAX)
    }

    /// The path of the data directory, for messages.
    pub(crate) fn data_dir_text(&self) -> String {
        self.data_dir.path.display().to_string()
    }

    /// The age of the image from which requests are served.
    pub(crate) fn image_age(&self) -> ImageAge {
        self.quorum.age_of(&self.image())
    }
}
