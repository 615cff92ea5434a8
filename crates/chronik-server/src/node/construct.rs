//! The stages of a node's startup, each built from the earlier ones: setup, storage, cluster, broker.
//!
//! After construction, `metadata/formation.rs` forms the cluster in the background, and `tasks/lifecycle.rs` registers
//! and unfences the broker. No stage waits for consensus, and `/readyz` names the current stage.

use crate::diagnostics::{Diagnostics, EventLog, Receivers};
use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};

use chronik_config::name;
use chronik_controller::{Controller, ControllerSettings, MetadataImage};
use chronik_http::Proxies;
use chronik_http::guard::Guard;
use chronik_io::net::TcpListener;
use chronik_io::store::Store;
use chronik_io::task::{self, Owners};
use chronik_io::{Env, WallReference};
use chronik_log::LogManager;
use chronik_raft::{Member, RaftNode, RaftOptions, RaftTiming};
use chronik_replication::health::Assessment;
use chronik_security::Security;
use chronik_security::audit::Audit;
use chronik_security::oidc::{self, Oidc};
use chronik_security::quota::Quotas;
use chronik_security::sasl::Sasl;
use chronik_security::sessions::Sessions;
use chronik_security::tls::NodeTls;
use chronik_settings::{
    Endpoint, HTTP_LISTENER, INTERNAL_LISTENER, InternalTls, NodeConfig, Voter, features,
};
use chronik_types::BrokerEpoch;
use chronik_types::CollectBTree;
use tokio::sync::watch;

use super::adjustments::Derived;
use super::sizing::Sizing;
use super::{Node, Plugins, StartError, background, budgets, listeners, slow_start, storage};
use crate::broker::fetch_session::FetchSessions;
use crate::broker::producer_ids::ProducerIds;
use crate::broker::{Addresses, Broker, Refusals};
use crate::coordinator::registry::RegistryCoordinator;
use crate::coordinator::{GroupCoordinator, TransactionCoordinator};
use crate::health::ClusterHealth;
use crate::listener::http::gateway::Console;
use crate::listener::http::{self, Pages};
use crate::listener::{self, peer::PeerContext};
use crate::metadata::broker_sessions::BrokerSessions;
use crate::metadata::controller_client::ControllerClient;
use crate::metadata::controller_runtime::{self, ControllerQueue};
use crate::metadata::formation::{self, Formation};
use crate::metadata::lost_voters;
use crate::metadata::quorum::QuorumClient;
use crate::metadata::read_barrier::ReadBarrier;
use crate::metadata::recovery::Recovery;
use crate::net::bind::bind;
use crate::peer::{Peers, Secret};
use crate::registry::Registry;
use crate::remote::Remote;
use crate::replica::high_watermark_checkpoint::HighWatermarks;
use crate::replica::manager::ReplicaManager;
use crate::replica::replication::Replication;
use crate::replica::replication::fetcher::Fetchers;
use crate::resources::cold_read_throttle::ColdReadThrottle;
use crate::resources::data_dir::DataDir;
use crate::resources::disk_space::DiskSpace;
use crate::services::Services;
use crate::share::Shares;
use crate::tables::{TableEngine, Tables};
use crate::tasks::lifecycle::PreviousRun;
use crate::tasks::metadata_publisher;
use crate::tasks::protection_guard::ProtectionGuard;
use crate::telemetry::client_metrics::ClientMetrics;
use crate::telemetry::clients::Clients;
use crate::telemetry::health::{FilesStatus, Health, Stage};
use crate::telemetry::history::History;
use crate::telemetry::log_levels::LogLevels;
use crate::telemetry::metrics::Metrics;

/// Runs all stages, and returns when the listeners are bound.
pub(super) async fn node(
    env: Env,
    config: NodeConfig,
    log_levels: Arc<dyn LogLevels>,
    plugins: Plugins,
) -> Result<Node, StartError> {
    let mut tasks = Owners::new(&env.exit);
    let receivers = Receivers::of(&config, &plugins.proxies)
        .map_err(|why| StartError::Alerts(why.to_string()))?;
    let setup = Setup::new(env, config, log_levels, &plugins.proxies)?;
    let pages = Pages {
        health: setup.health.clone(),
        recovery: Arc::default(),
        node: Arc::new(OnceLock::new()),
    };
    let progress = slow_start::log_progress(setup.env.clock.clone(), pages.clone());
    tasks.spawn("start progress", progress);
    let http = setup
        .serve_http(&pages, plugins.console, &mut tasks)
        .await?;
    let registry = setup.serve_registry(&pages, &mut tasks).await?;
    let storage = Storage::open(&setup, &pages, plugins.store.as_ref()).await?;
    let mut cluster = Cluster::start(&setup, &storage).await?;

    let (image, published) = watch::channel(Arc::new(MetadataImage::default()));
    let budgets = budgets::budgets(&setup.env, &setup.config);
    let schema_bytes = budgets.schemas;
    let validation_bytes = budgets.validation;
    let is_restart = setup.is_restart;
    let broker = Arc::new(broker(setup, &storage, &cluster, published, budgets));
    let schemas = plugins.registry.map(|code| {
        let Broker { env, config, .. } = &*broker;
        let replicas = Arc::clone(&broker.replicas);
        Arc::new(RegistryCoordinator::new(
            env,
            config,
            replicas,
            code,
            schema_bytes,
        ))
    });
    let services = Arc::new(services(
        &broker,
        schemas.clone(),
        validation_bytes,
        plugins.store,
        plugins.tables,
        (plugins.events, receivers, is_restart),
    ));
    let _ = pages.node.set(Arc::clone(&services));
    listeners::log_addresses(&broker.config, &cluster.kafka, http, registry);

    let publisher = metadata_publisher::publish(
        cluster.raft.subscribe(),
        Arc::clone(&broker.replicas),
        metadata_publisher::Coordinators {
            groups: Arc::clone(&broker.groups),
            transactions: Arc::clone(&broker.transactions),
            registry: schemas,
        },
        Arc::clone(&broker.peers),
        broker.clients.clone(),
        ProtectionGuard::new(&broker),
        image,
    );
    task::spawn_owner(&broker.env.exit, "publisher", publisher);
    if let Some(listener) = cluster.internal_listener.take() {
        let context = cluster.peer_context(&services);
        tasks.spawn("peer listener", listener::peer::accept(context, listener));
    }
    tasks.spawn("formation", cluster.formation.run());
    let raft = cluster.raft;
    let previous_run = storage.previous_run;
    background::spawn_cluster_tasks(
        &services,
        &raft,
        cluster.sessions,
        &previous_run,
        &mut tasks,
    );
    background::spawn_local_tasks(&services, &mut tasks);
    for (endpoint, listener) in broker.config.listeners.iter().zip(cluster.kafka_listeners) {
        let name = endpoint.name.clone().into();
        let accept = listener::kafka::accept(Arc::clone(&services), listener, name);
        tasks.spawn("kafka listener", accept);
    }
    Ok(Node {
        broker,
        services,
        raft,
        previous_run,
        kafka: cluster.kafka,
        http,
        registry,
        tasks,
    })
}

/// The parts of a node that depend only on its settings.
struct Setup {
    env: Env,
    config: Arc<NodeConfig>,
    health: Health,
    security: Security,
    log_levels: Arc<dyn LogLevels>,
    /// Whether the data directory belonged to a cluster before this start.
    is_restart: bool,
}

impl Setup {
    fn new(
        env: Env,
        config: NodeConfig,
        log_levels: Arc<dyn LogLevels>,
        proxies: &Proxies,
    ) -> Result<Self, StartError> {
        let is_restart = DataDir::is_in_cluster(&*env.disk, &config.data_dir);
        config
            .check_new_secrets(is_restart)
            .map_err(StartError::Sasl)?;
        let tls = NodeTls::load(&config).map_err(StartError::Tls)?;
        let health = Health::new();
        if !config.text(name::APPLY).is_empty() {
            health.set_files_status(FilesStatus::Pending);
        }
        let oidc = config.oidc();
        // Only a new node refuses to start with invalid single sign-on files. A node that has data starts anyway, and
        // its single sign-on logins fail until the files are repaired.
        if let Some(oidc) = oidc.as_ref().filter(|_| !is_restart) {
            oidc::check_files(&*env.disk, oidc).map_err(StartError::Sasl)?;
        }
        let security = Security {
            tls,
            sasl: Sasl::new(&env, &config, proxies).map_err(StartError::Sasl)?,
            oidc: oidc.map(|oidc| Oidc::new(&env, oidc, proxies.clone())),
            sessions: Sessions::default(),
            quotas: Arc::new(Quotas::new(env.clock.clone(), config.quota_windows)),
            audit: Audit::new(env.clock.clone()),
        };
        Ok(Self {
            env,
            config: Arc::new(config),
            health,
            security,
            log_levels,
            is_restart,
        })
    }

    /// Opens the HTTP listener. It is opened first, so that `/readyz` can report the later stages of the startup.
    async fn serve_http(
        &self,
        pages: &Pages,
        console: Option<Console>,
        tasks: &mut Owners,
    ) -> Result<Option<SocketAddr>, StartError> {
        let Some(endpoint) = &self.config.http else {
            return Ok(None);
        };
        let tls = self.security.tls.listener(HTTP_LISTENER);
        let guard = Guard::new(self.config.http_host_names());
        let address = http::serve(
            endpoint,
            &self.config,
            (tls, guard),
            pages.clone(),
            console,
            tasks,
        )
        .await;
        address.map(Some).map_err(StartError::Bind)
    }

    /// Opens the schema registry's listener, which responds with 503 until the node is constructed.
    async fn serve_registry(
        &self,
        pages: &Pages,
        tasks: &mut Owners,
    ) -> Result<Option<SocketAddr>, StartError> {
        let Some(endpoint) = &self.config.registry else {
            return Ok(None);
        };
        let tls = self.security.tls.listener(HTTP_LISTENER);
        let address =
            http::registry::serve(endpoint, &self.config, tls, pages.clone(), tasks).await;
        address.map(Some).map_err(StartError::Bind)
    }
}

/// The locked data directory and its recovered logs.
struct Storage {
    data_dir: Arc<DataDir>,
    logs: LogManager,
    disk_space: Arc<DiskSpace>,
    has_partitions: bool,
    ignores_case: bool,
    previous_run: Arc<PreviousRun>,
}

impl Storage {
    async fn open(
        setup: &Setup,
        pages: &Pages,
        store: Option<&chronik_io::store::Store>,
    ) -> Result<Self, StartError> {
        let Setup { env, config, .. } = setup;
        let voters = voters(config);
        let is_listed = voters.iter().any(|v| v.node_id == config.node_id);
        // A new node must be a listed voter or have an address to join. This is checked first, because opening the data
        // directory creates it and binds it to this node id.
        if !is_listed && config.join.is_empty() && !setup.is_restart {
            return Err(StartError::NotListed(config.node_id, voters));
        }
        // Bind each address once as a test. If an address is already in use, the start then fails before log recovery
        // removes the clean-shutdown marker.
        for endpoint in &config.listeners {
            drop(bind(endpoint).await.map_err(StartError::Bind)?);
        }
        let data_dir = Arc::new(storage::open(env, config, is_alone(config)).await?);
        lost_voters::check_mark(env, &data_dir.path).await;

        crate::metadata::clock_jumps::load(env, &data_dir.path);
        if !is_alone(config) {
            env.clock.set_reference(WallReference::Unknown);
        }
        setup.health.enter(Stage::Recovering);
        let progress = Arc::clone(&pages.recovery);
        let (logs, report) = storage::recover(env, config, &data_dir, progress).await?;
        pages
            .recovery
            .begin("completing salvaged logs from the backup");
        let backup = store.zip(*data_dir.cluster_id().borrow());
        Box::pin(crate::remote::complete_salvaged_logs(
            env,
            &data_dir.path,
            &logs,
            backup,
        ))
        .await;
        let reserve = config.disk_reserve_bytes;
        let disk_space = DiskSpace::new(env.clone(), data_dir.path.clone(), reserve);
        let disk_space = Arc::new(disk_space.with_journal(logs.clone()));
        disk_space.refresh();
        Ok(Self {
            has_partitions: !logs.all().is_empty(),
            ignores_case: report.ignores_case,
            previous_run: Arc::new(storage::previous_run(&logs, &report)),
            data_dir,
            logs,
            disk_space,
        })
    }
}

/// This node as a member of its cluster: replicas, the metadata log, and the bound listeners.
struct Cluster {
    member: Member,
    peers: Arc<Peers>,
    replicas: Arc<ReplicaManager>,
    raft: RaftNode,
    controller: ControllerQueue,
    sessions: Arc<BrokerSessions>,
    assessment: watch::Sender<Assessment>,
    formation: Formation,
    broker_epoch: watch::Sender<Option<BrokerEpoch>>,
    kafka_listeners: Vec<TcpListener>,
    kafka: Vec<SocketAddr>,
    internal_listener: Option<TcpListener>,
    internal: Option<Endpoint>,
}

impl Cluster {
    async fn start(setup: &Setup, storage: &Storage) -> Result<Self, StartError> {
        let Setup { env, config, .. } = setup;
        let data_dir = &storage.data_dir;
        setup.health.enter(Stage::Joining);
        let member = Member {
            node_id: config.node_id,
            directory_id: data_dir.directory_id,
        };
        let peers = Arc::new(peers(setup, data_dir, member));
        let replicas = replica_manager(setup, storage, &peers);
        let raft = start_raft(env, config, data_dir, member, Arc::clone(&peers)).await?;
        if storage.has_partitions && !raft.is_initialized().await {
            return Err(StartError::NoMetadata(data_dir.path.clone()));
        }
        formation::warn_of_obsolete_settings(config, &raft.metrics());

        let (kafka_listeners, kafka) = listeners::bind_kafka(config).await?;
        // Check the metadata log as well as the settings. The configured voters are used only to form a cluster, and
        // other nodes may have joined since the cluster was formed.
        let has_others = !is_alone(config) || raft.metrics().members.len() > 1;
        let (internal_listener, internal) =
            listeners::bind_internal(config, has_others).await?.unzip();
        let sessions = Arc::new(BrokerSessions::new(match internal {
            Some(_) => config.broker_sessions,
            None => config.broker_sessions.without_peers(),
        }));
        let assessment = watch::Sender::default();
        let controller = controller_runtime::start(
            env,
            &raft,
            controller_of(config, storage),
            Arc::clone(&sessions),
            assessment.subscribe(),
        );
        let broker_epoch = watch::Sender::new(None);
        let formation = Formation::new(
            env.clone(),
            Arc::clone(data_dir),
            raft.clone(),
            Arc::clone(&peers),
            formation::FormationSettings {
                voters: voters(config),
                join: config.join.clone(),
                with_majority: config.form_with_majority,
                address: internal
                    .as_ref()
                    .map_or_else(String::new, Endpoint::address),
                has_partitions: storage.has_partitions,
                broker_epoch: broker_epoch.subscribe(),
                duplicate_max: config.registration_timeout,
            },
        );
        Ok(Self {
            member,
            peers,
            replicas,
            raft,
            controller,
            sessions,
            assessment,
            formation,
            broker_epoch,
            kafka_listeners,
            kafka,
            internal_listener,
            internal,
        })
    }

    /// The state that the internal listener needs to serve other nodes.
    fn peer_context(&self, broker: &Arc<Services>) -> PeerContext {
        PeerContext {
            member: self.member,
            cluster_id: broker.data_dir.cluster_id(),
            secret: secret(&broker.config),
            tls: broker.security.tls.context(INTERNAL_LISTENER),
            requires_tls: broker.config.internal_tls == InternalTls::Require,
            rng: broker.env.rng.clone(),
            raft: self.raft.clone(),
            controller: self.controller.clone(),
            formation: self.formation.clone(),
            recovery: Arc::clone(&broker.recovery),
            sessions: Arc::clone(&self.sessions),
            replicas: Arc::clone(&self.replicas),
            peers: Arc::clone(&self.peers),
            node: Arc::clone(broker),
            refused: Arc::default(),
        }
    }
}

fn broker(
    setup: Setup,
    storage: &Storage,
    cluster: &Cluster,
    image: watch::Receiver<Arc<MetadataImage>>,
    budgets: budgets::Budgets,
) -> Broker {
    let Setup { env, config, .. } = &setup;
    let Cluster {
        peers,
        replicas,
        raft,
        ..
    } = cluster;
    let groups = GroupCoordinator::new(env, config, Arc::clone(replicas), budgets.groups);
    let transactions =
        TransactionCoordinator::new(env, config, Arc::clone(replicas), budgets.transactions);
    let recovery = Recovery::new(env.clock.clone(), raft.clone(), Arc::clone(peers));
    let logs = storage.logs.clone();
    let cold_reads = ColdReadThrottle::new(
        env.clock.clone(),
        config.old_reads_bytes_per_second,
        move || logs.is_disk_busy(),
    );
    let derived = Derived {
        budgets: &budgets.clients,
        cold_reads: &cold_reads,
        logs: &storage::sized_options(env, config, &storage.data_dir),
        space: storage.disk_space.latest(),
        sessions: cluster.sessions.timing(),
        internal: cluster.internal.as_ref(),
    };
    Broker {
        adjustments: derived.adjustments(config),
        addresses: Addresses {
            advertised: listeners::advertised(config, &cluster.kafka),
            internal: cluster.internal.clone(),
        },
        fetch_sessions: FetchSessions::new(
            config.fetch_sessions_max,
            budgets.clients.connections.clone(),
            env.rng.clone(),
        ),
        budgets: budgets.clients,
        cold_reads: Arc::new(cold_reads),
        data_dir: Arc::clone(&storage.data_dir),
        disk_space: Arc::clone(&storage.disk_space),
        replicas: Arc::clone(replicas),

        producer_ids: ProducerIds::default(),
        groups: Arc::new(groups),
        transactions: Arc::new(transactions),
        image,
        broker_epoch: cluster.broker_epoch.clone(),
        read_barrier: ReadBarrier::new(env.clock.clone()),
        controller: ControllerClient::new(
            cluster.controller.clone(),
            raft.clone(),
            Arc::clone(peers),
        ),
        quorum: QuorumClient::new(raft.clone(), Arc::clone(peers)),
        recovery: Arc::new(recovery),
        assessment: cluster.assessment.clone(),
        peers: Arc::clone(peers),
        metrics: Metrics::new(),
        history: History::default(),
        clients: Clients::new(
            env.clock.clone(),
            config
                .text(name::FINDINGS_INTERVAL_MS)
                .parse()
                .expect("the setting was checked"),
        ),
        client_metrics: ClientMetrics::new(budgets.client_metrics),
        refusals: Refusals::default(),
        health: setup.health,
        log_levels: setup.log_levels,
        security: setup.security,
        config: setup.config,
        env: setup.env,
    }
}

fn services(
    broker: &Arc<Broker>,
    schemas: Option<Arc<RegistryCoordinator>>,
    validation_bytes: usize,
    store: Option<Store>,
    tables: Option<Arc<dyn TableEngine>>,
    (events, receivers, is_restart): (Arc<EventLog>, Receivers, bool),
) -> Services {
    let registry = Arc::new(Registry::new(Arc::clone(broker), schemas, validation_bytes));
    let remote = Arc::new(Remote::new(Arc::clone(broker), store));
    let shares = Shares::new(
        Arc::clone(broker),
        Arc::clone(&registry),
        Arc::clone(&remote),
    );
    Services {
        broker: Arc::clone(broker),
        diagnostics: Arc::new(Diagnostics::new(
            Arc::clone(broker),
            Arc::clone(&registry),
            events,
            receivers,
            is_restart,
        )),
        cluster_health: Arc::new(ClusterHealth::new(Arc::clone(broker))),
        shares: Arc::new(shares),
        tables: Tables::new(Arc::clone(broker), tables),
        remote,
        registry,
    }
}

fn peers(setup: &Setup, data_dir: &DataDir, member: Member) -> Peers {
    let Setup { env, config, .. } = setup;
    let peers = Peers::new(
        member,
        data_dir.cluster_id(),
        secret(config),
        env.rng.clone(),
        env.clock.clone(),
    );
    let tls = setup.security.tls.context(INTERNAL_LISTENER);
    peers.with_tls(tls.filter(|_| config.internal_tls >= InternalTls::Connect))
}

pub(super) fn secret(config: &NodeConfig) -> Secret {
    Secret::new(&config.cluster_secret).with_previous(config.previous_cluster_secret.as_deref())
}

fn replica_manager(setup: &Setup, storage: &Storage, peers: &Arc<Peers>) -> Arc<ReplicaManager> {
    let Setup { env, config, .. } = setup;
    let path = storage.data_dir.path.clone();
    let interval = config.high_watermark_interval;
    let replication = Replication::new(
        config.node_id,
        env.clock.clone(),
        config.replica_lag_max,
        Arc::clone(&storage.disk_space),
        Arc::new(HighWatermarks::read(env.clone(), path, interval)),
    );
    ReplicaManager::new(
        storage.logs.clone(),
        Arc::clone(config),
        replication,
        Fetchers::new(env.clone(), Arc::clone(peers), config.memory_budget()),
        env.rng.uuid(),
    )
}

/// Whether the settings describe a cluster of this node only.
fn is_alone(config: &NodeConfig) -> bool {
    config.join.is_empty()
        && matches!(&voters(config)[..], [only] if only.node_id == config.node_id)
}

/// The configured voters. Without that setting, this node is the only voter.
fn voters(config: &NodeConfig) -> Vec<Voter> {
    if !config.voters.is_empty() {
        return config.voters.clone();
    }
    vec![Voter {
        node_id: config.node_id,
        // The address is needed only once the cluster has other nodes.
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

fn controller_of(config: &NodeConfig, storage: &Storage) -> Controller {
    Controller::new(ControllerSettings {
        default_partitions: config.num_partitions,
        default_replication_factor: config.default_replication_factor,
        offsets_replication_factor: config.groups.offsets_replication_factor,
        transactions_replication_factor: config.transactions.log_replication_factor,
        partitions_per_node_max: config.partitions_per_node_max,
        node: config.node_id,
        features: features::supported(),
        group_limits: config.group_protocols.numbers.clone(),
        has_store: config.remote_url.is_some(),
        has_table_store: config.table_url.is_some(),
        ignores_case: storage.ignores_case,
        topic_defaults: chronik_controller::tiering::DEFAULTS
            .into_iter()
            .filter_map(|name| Some((name.to_owned(), config.given(name)?.to_owned())))
            .collect_btree(),
    })
}
