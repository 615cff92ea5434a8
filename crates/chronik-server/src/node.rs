//! Constructs a node in the order of dependencies, and stops it.
//!
//! ```text
//! HTTP ─► data directory ─► recovery of logs ─► metadata log ─► listeners ─► lifecycle (beside)
//! ```
//!
//! [`Node::start`] returns when the listeners are bound: no stage waits for consensus; that is
//! the lifecycle's state. A single node takes the same path with a quorum of one.

mod budgets;
pub(crate) mod inspector;
mod listeners;
mod sizing;
mod start_error;
mod storage;
#[cfg(test)]
mod tests;

use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use chronik_controller::{Controller, ControllerSettings, MetadataImage};
use chronik_io::Env;
use chronik_io::task::{self, BoxFuture, Owners};
use chronik_raft::{Member, RaftNode, RaftOptions, RaftTiming};
use chronik_settings::features;
use chronik_settings::{
    Endpoint, HTTP_LISTENER, INTERNAL_LISTENER, InternalTls, NodeConfig, Voter,
};
use tokio::sync::watch;

pub use self::start_error::StartError;
use crate::broker::Broker;
use crate::broker::fetch_session::FetchSessions;
use crate::broker::producer_ids::ProducerIds;
use crate::broker::refused_batches::RefusedBatches;
use crate::coordinator::{GroupCoordinator, TransactionCoordinator};
use crate::listener::http::gateway::Console;
use crate::listener::http::{self, Pages};
use crate::listener::{self, peer::Services};
use crate::metadata::broker_sessions::BrokerSessions;
use crate::metadata::controller_client::ControllerClient;
use crate::metadata::controller_runtime;
use crate::metadata::formation::{self, Formation};
use crate::metadata::lost_voters;
use crate::metadata::membership;
use crate::metadata::quorum::QuorumClient;
use crate::metadata::read_barrier::ReadBarrier;
use crate::metadata::recovery::Recovery;
use crate::net::bind::bind;
use crate::node::inspector::Inspector;
use crate::node::sizing::Sizing;
use crate::peer::{Peers, Secret};
use crate::replica::high_watermark_checkpoint::HighWatermarks;
use crate::replica::manager::ReplicaManager;
use crate::replica::replication::Replication;
use crate::replica::replication::fetcher::Fetchers;
use crate::resources::cold_read_throttle::ColdReadThrottle;
use crate::resources::data_dir::DataDir;
use crate::resources::disk_space::DiskSpace;
use crate::security::audit::Audit;
use crate::security::quota::Quotas;
use crate::security::sasl::Sasl;
use crate::security::tls::NodeTls;
use crate::tasks::credentials;
use crate::tasks::lifecycle;
use crate::tasks::metadata_publisher;
use crate::tasks::partition_maintenance;
use crate::tasks::{alter_partition, liveness_probe, moves, vote_offer};
use crate::tasks::{repair, retention, scrub, transaction_markers};
use crate::telemetry::clients::Clients;
use crate::telemetry::health::{Health, Stage};
use crate::telemetry::log_levels::{LogLevels, NoLogLevels};
use crate::telemetry::log_once::LogOnce;
use crate::telemetry::metrics::Metrics;
use crate::telemetry::stalls;

/// A clean stop gives up after this long; nothing acknowledged depends on it.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(30);

/// A running node.
pub struct Node {
    broker: Arc<Broker>,
    raft: RaftNode,
    kafka: Vec<SocketAddr>,
    http: Option<SocketAddr>,
    tasks: Owners,
}

impl Node {
    /// Starts a node without a console, whose log levels cannot be changed.
    pub async fn start(env: Env, config: NodeConfig) -> Result<Self, StartError> {
        Self::start_with(env, config, Arc::new(NoLogLevels), None).await
    }

    /// Starts a node; it serves once [`Node::until_ready`] returns.
    pub fn start_with(
        env: Env,
        config: NodeConfig,
        log_levels: Arc<dyn LogLevels>,
        console: Option<Console>,
    ) -> BoxFuture<'static, Result<Self, StartError>> {
        Box::pin(Self::construct(env, config, log_levels, console))
    }

    async fn construct(
        env: Env,
        config: NodeConfig,
        log_levels: Arc<dyn LogLevels>,
        console: Option<Console>,
    ) -> Result<Self, StartError> {
        let config = Arc::new(config);
        let tls = NodeTls::load(&config).map_err(StartError::Tls)?;
        let health = Health::new();
        let sasl = Sasl::new(&env, &config).map_err(StartError::Sasl)?;
        let mut tasks = Owners::new(&env.exit);
        let pages = Pages {
            health: health.clone(),
            recovery: Arc::default(),
            node: Arc::new(OnceLock::new()),
        };
        let http = match &config.http {
            Some(endpoint) => Some(
                http::serve(
                    endpoint,
                    tls.listener(HTTP_LISTENER),
                    pages.clone(),
                    console,
                    &mut tasks,
                )
                .await
                .map_err(StartError::Bind)?,
            ),
            None => None,
        };
        let voters = voters(&config);
        let is_listed = voters.iter().any(|v| v.node_id == config.node_id);
        let is_alone = is_listed && voters.len() == 1 && config.join.is_empty();
        // Before the directory is made, and this node's for good.
        if !is_listed && config.join.is_empty() && !DataDir::is_in_cluster(&env, &config.data_dir) {
            return Err(StartError::NotListed(config.node_id, voters));
        }
        // An address that is taken is told before recovery uses up the mark of a clean stop.
        for endpoint in &config.listeners {
            drop(bind(endpoint).await.map_err(StartError::Bind)?);
        }
        let data_dir = Arc::new(storage::open(&env, &config, is_alone).await?);
        lost_voters::check_mark(&env, &data_dir.path).await;

        health.enter(Stage::Recovering);
        let progress = Arc::clone(&pages.recovery);
        let (logs, report) = storage::recover(&env, &config, &data_dir, progress).await?;
        let has_partitions = !logs.all().is_empty();
        let unsynced = storage::unsynced(&logs, &report);

        health.enter(Stage::Joining);
        let member = Member {
            node_id: config.node_id,
            directory_id: data_dir.directory_id,
        };
        let secret = Secret::new(&config.cluster_secret);
        let peers = Peers::new(
            member,
            data_dir.cluster_id(),
            secret.clone(),
            env.rng.clone(),
            env.clock.clone(),
        );
        let peer_tls = tls.context(INTERNAL_LISTENER);
        let outgoing_tls = peer_tls
            .clone()
            .filter(|_| config.internal_tls >= InternalTls::Connect);
        let peers = Arc::new(peers.with_tls(outgoing_tls));
        let reserve = config.disk_reserve_bytes;
        let disk_space = DiskSpace::new(env.clone(), data_dir.path.clone(), reserve);
        let disk_space = Arc::new(disk_space.with_journal(logs.clone()));
        disk_space.refresh();
        let interval = config.high_watermark_interval;
        let high_watermarks = HighWatermarks::read(env.clone(), data_dir.path.clone(), interval);
        let high_watermarks = Arc::new(high_watermarks);
        let replicas = ReplicaManager::new(
            logs,
            Arc::clone(&config),
            Replication::new(
                config.node_id,
                env.clock.clone(),
                config.replica_lag_max,
                Arc::clone(&disk_space),
                Arc::clone(&high_watermarks),
            ),
            Fetchers::new(env.clone(), Arc::clone(&peers)),
            env.rng.uuid(),
        );
        let raft = start_raft(&env, &config, &data_dir, member, Arc::clone(&peers)).await?;
        if has_partitions && !raft.is_initialized().await {
            return Err(StartError::NoMetadata(data_dir.path.clone()));
        }
        formation::warn_of_what_is_over(&config, &raft.metrics());
        let (image, image_watch) = watch::channel(Arc::new(MetadataImage::default()));

        let (listeners, kafka) = listeners::for_clients(&config).await?;
        // The list only forms a cluster; from then on its members count.
        let has_others = !is_alone || raft.metrics().members.len() > 1;
        let internal = listeners::for_nodes(&config, has_others).await?;
        let (internal, internal_address) = internal.unzip();
        let sessions = Arc::new(BrokerSessions::new(match internal {
            Some(_) => config.broker_sessions,
            None => config.broker_sessions.without_peers(),
        }));
        let controller =
            controller_runtime::start(&env, &raft, controller_of(&config), Arc::clone(&sessions));
        let broker_epoch = watch::Sender::new(None);
        let formation = Formation::new(
            env.clone(),
            Arc::clone(&data_dir),
            raft.clone(),
            Arc::clone(&peers),
            formation::Part {
                voters,
                join: config.join.clone(),
                with_majority: config.form_with_majority,
                address: internal_address
                    .as_ref()
                    .map_or_else(String::new, Endpoint::address),
                has_partitions,
                broker_epoch: broker_epoch.subscribe(),
                duplicate_max: config.registration_timeout,
            },
        );
        let budgets = budgets::budgets(&env, &config);
        let groups = GroupCoordinator::new(&env, &config, Arc::clone(&replicas), budgets.groups);
        let groups = Arc::new(groups);
        let transactions =
            TransactionCoordinator::new(&env, &config, Arc::clone(&replicas), budgets.transactions);
        let transactions = Arc::new(transactions);
        let broker = Arc::new(Broker {
            health,
            log_levels,
            sasl,
            metrics: Metrics::new(),
            audit: Audit::new(env.clock.clone()),
            clients: Clients::default(),
            request_budget: budgets.requests,
            reply_budget: budgets.replies,
            connection_budget: budgets.connections,
            connection_slots: budgets.connection_slots,
            quotas: Arc::new(Quotas::new(env.clock.clone(), config.quota_windows)),
            cold_reads: ColdReadThrottle::new(config.old_reads_bytes_per_second),
            disk_space,
            quorum: QuorumClient::new(raft.clone(), Arc::clone(&peers)),
            controller: ControllerClient::new(controller.clone(), raft.clone(), Arc::clone(&peers)),
            peers: Arc::clone(&peers),
            tls,
            recovery: Arc::new(Recovery::new(
                env.clock.clone(),
                raft.clone(),
                Arc::clone(&peers),
            )),
            internal: internal_address,
            producer_ids: ProducerIds::default(),
            refused_batches: RefusedBatches::default(),
            topics_refused: LogOnce::default(),
            fetch_sessions: FetchSessions::new(config.fetch_sessions_max),
            image: image_watch,
            read_barrier: ReadBarrier::new(env.clock.clone()),
            broker_epoch,
            previous_broker_epoch: report.closed_with_broker_epoch,
            asked_to_register: AtomicBool::new(false),
            unsynced,
            damaged: report
                .offline
                .iter()
                .map(|d| (d.0.topic_id, d.0.partition))
                .collect(),
            advertised: listeners::advertised(&config, &kafka),
            replicas: Arc::clone(&replicas),
            groups: Arc::clone(&groups),
            transactions: Arc::clone(&transactions),
            data_dir,
            config,
            env,
        });
        let _ = pages.node.set(Arc::clone(&broker));
        listeners::log_addresses(&broker.config, &kafka, http);

        let feed = raft.subscribe();
        task::spawn_owner(
            &broker.env.exit,
            "publisher",
            metadata_publisher::publish(
                feed,
                Arc::clone(&replicas),
                groups,
                transactions,
                peers,
                image,
            ),
        );
        if let Some(listener) = internal {
            let services = Services {
                member,
                cluster_id: broker.data_dir.cluster_id(),
                secret,
                tls: peer_tls,
                requires_tls: broker.config.internal_tls == InternalTls::Require,
                rng: broker.env.rng.clone(),
                raft: raft.clone(),
                controller,
                formation: formation.clone(),
                recovery: Arc::clone(&broker.recovery),
                sessions: Arc::clone(&sessions),
                replicas: Arc::clone(&replicas),
                peers: Arc::clone(&broker.peers),
                broker: Arc::clone(&broker),
            };
            tasks.spawn("peer listener", listener::peer::accept(services, listener));
        }
        tasks.spawn("formation", formation.run());
        let lifecycle = lifecycle::run(Arc::clone(&broker), raft.clone(), Arc::clone(&sessions));
        tasks.spawn("lifecycle", lifecycle);
        tasks.spawn(
            "liveness probe",
            liveness_probe::probe_suspects(Arc::clone(&broker), sessions),
        );
        tasks.spawn("alter partition", alter_partition::run(Arc::clone(&broker)));
        tasks.spawn(
            "membership",
            membership::run(broker.env.clock.clone(), broker.image.clone(), raft.clone()),
        );
        tasks.spawn(
            "partition maintenance",
            partition_maintenance::run(Arc::clone(&broker), raft.clone()),
        );
        tasks.spawn(
            "high watermark checkpoint",
            high_watermarks.keep(Arc::clone(&replicas)),
        );
        tasks.spawn("moves", moves::run(Arc::clone(&broker), raft.clone()));
        tasks.spawn("replica lag", replicas.watch_deadlines());
        run_beside(&broker, &raft, &mut tasks);
        for (endpoint, listener) in broker.config.listeners.iter().zip(listeners) {
            let name = endpoint.name.clone().into();
            tasks.spawn(
                "kafka listener",
                listener::kafka::accept(Arc::clone(&broker), listener, name),
            );
        }
        Ok(Self {
            broker,
            raft,
            kafka,
            http,
            tasks,
        })
    }

    /// Returns once the broker is registered and serves.
    pub async fn until_ready(&self) {
        self.broker.health.reached(Stage::Ready).await;
        let listening: Vec<String> = self.kafka.iter().map(ToString::to_string).collect();
        // The class is the cluster's, from its metadata; the setting only forms a new one.
        let durability = self.broker.image().default_durability();
        let asked = self.broker.config.durability;
        if self.broker.config.given("chronik.durability").is_some() && asked != durability {
            tracing::warn!(event = "durability_kept", %asked, %durability, "ignoring chronik.durability: the cluster was formed with a different default durability");
        }
        self.broker.warn_of_unenforced_acls();
        tracing::info!(event = "ready", kafka = listening.join(","), %durability, "ready");
    }

    /// The Kafka addresses listened on, in the order of the settings.
    #[must_use]
    pub fn kafka_addresses(&self) -> &[SocketAddr] {
        &self.kafka
    }

    /// The address of the health pages, if there are any.
    #[must_use]
    pub fn http_address(&self) -> Option<SocketAddr> {
        self.http
    }

    /// What a simulation may see of it.
    #[must_use]
    pub fn inspector(&self) -> Inspector {
        Inspector::new(&self.broker, self.raft.leadership())
    }

    /// Stops: what this node leads is handed over, no new requests, everything checkpointed, marked
    /// clean.
    pub fn shutdown(self) -> BoxFuture<'static, ()> {
        Box::pin(self.stop())
    }

    async fn stop(mut self) {
        self.broker.health.enter(Stage::Stopping);
        lifecycle::leave(&self.broker, &self.raft).await;
        self.tasks.shutdown().await;
        self.broker.audit.flush();
        let replicas = &self.broker.replicas;
        replicas.stop_fetchers();
        replicas.replication().high_watermarks.write(replicas);
        // A process that never registered has written nothing: the clean-shutdown marker keeps the
        // previous broker epoch.
        let asked = self.broker.asked_to_register.load(Ordering::Relaxed);
        let before = self.broker.previous_broker_epoch.filter(|_| !asked);
        let broker_epoch = replicas.broker_epoch(&self.broker.image()).or(before);
        let stop = async {
            self.raft.shutdown().await;
            self.broker
                .replicas
                .logs()
                .close_with_broker_epoch(broker_epoch)
                .await
        };
        match tokio::time::timeout(SHUTDOWN_TIMEOUT, stop).await {
            Ok(Ok(())) => {}
            Ok(Err(error)) => {
                tracing::error!(event = "unclean_stop", %error, "unclean shutdown; the next start recovers from the journal")
            }
            Err(_) => tracing::error!(
                event = "unclean_stop",
                "unclean shutdown: closing the logs timed out; the next start recovers from the journal"
            ),
        }
        self.broker.data_dir.release();
    }
}

/// The listed voters; a node without a list is one of its own.
fn voters(config: &NodeConfig) -> Vec<Voter> {
    if !config.voters.is_empty() {
        return config.voters.clone();
    }
    vec![Voter {
        node_id: config.node_id,
        // It matters once there are others.
        address: String::new(),
    }]
}

async fn start_raft(
    env: &Env,
    config: &NodeConfig,
    data_dir: &DataDir,
    member: Member,
    peers: Arc<Peers>,
) -> Result<RaftNode, StartError> {
    let dir = data_dir.path.join("metadata");
    let mut options = RaftOptions::new(env.clone(), dir, member, peers);
    options.cluster_id = *data_dir.cluster_id().borrow();
    options.snapshots = config.metadata_snapshots;
    Sizing::new(env, config, &data_dir.path).limit_metadata_log(&mut options);
    options.timing = RaftTiming::for_round_trip(config.quorum_round_trip_max);
    RaftNode::start(options).await.map_err(StartError::Metadata)
}

fn controller_of(config: &NodeConfig) -> Controller {
    Controller::new(ControllerSettings {
        default_partitions: config.num_partitions,
        default_replication_factor: config.default_replication_factor,
        offsets_replication_factor: config.groups.offsets_replication_factor,
        transactions_replication_factor: config.transactions.log_replication_factor,
        partitions_per_node_max: config.partitions_per_node_max,
        node: config.node_id,
        features: features::supported(),
    })
}

/// Tasks that need little more than the broker.
fn run_beside(broker: &Arc<Broker>, raft: &RaftNode, tasks: &mut Owners) {
    let (env, path) = (broker.env.clone(), broker.data_dir.path.clone());
    let watch = lost_voters::watch(env, path, raft.clone(), Arc::clone(&broker.peers));
    tasks.spawn("lost voters", watch);
    let node = Arc::clone(broker);
    tasks.spawn("disk space", async move { node.disk_space.watch().await });
    let node = Arc::clone(broker);
    tasks.spawn("audit", async move { node.audit.report_dropped().await });
    for watcher in broker.tls.watchers(&broker.env.clock) {
        tasks.spawn("tls reload", watcher);
    }
    tasks.spawn("vote offer", vote_offer::run(Arc::clone(broker)));
    tasks.spawn("credentials", credentials::run(Arc::clone(broker)));
    for (listener, jwks) in &broker.sasl.jwks {
        tasks.spawn("jwks", Arc::clone(jwks).refresh(listener.clone()));
    }
    tasks.spawn(
        "transaction markers",
        transaction_markers::run(Arc::clone(broker)),
    );
    tasks.spawn("scrub", scrub::run(Arc::clone(broker)));
    tasks.spawn("repair", repair::run(Arc::clone(broker)));
    tasks.spawn("stalls", stalls::log(broker.env.clone()));
    let node = Arc::clone(broker);
    tasks.spawn("retention", async move { retention::run(&node).await });
}
