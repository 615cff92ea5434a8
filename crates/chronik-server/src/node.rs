//! Constructs a node in the order of dependencies, and stops it.
//!
//! ```text
//! HTTP ─► data directory ─► recovery of logs ─► metadata log ─► listeners ─► lifecycle (in the background)
//! ```
//!
//! [`Node::start`] returns when the listeners are bound. No stage of the start waits for the metadata quorum; only the
//! lifecycle task in the background does. A single node takes the same path with a quorum of one.

mod adjustments;
mod background;
mod budgets;
mod construct;
pub(crate) mod file_check;
pub(crate) mod inspector;
mod listeners;
pub(crate) mod protections;
mod sizing;
mod slow_start;
mod start_error;
mod startup_access;
mod storage;
#[cfg(test)]
mod tests;

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use chronik_config::name;
use chronik_io::Env;
use chronik_io::store::Store;
use chronik_io::task::{BoxFuture, Owners};
use chronik_raft::RaftNode;
use chronik_settings::{NodeConfig, REGISTRY_LISTENER};
use chronik_types::Principal;

pub use self::start_error::StartError;
pub use self::startup_access::StartupAccess;
use crate::broker::Broker;
use crate::coordinator::registry::interface::{RegistryRequest, RegistryResponse, SchemaRegistry};
use crate::listener::http::gateway::Console;
use crate::node::inspector::Inspector;
use crate::registry::RegistryCall;
use crate::services::Services;
use crate::tables::TableEngine;
use crate::tasks::lifecycle::{self, PreviousRun};
use crate::telemetry::health::Stage;
use crate::telemetry::log_levels::{LogLevels, NoLogLevels};

/// The timeout of a clean shutdown. No acknowledged write depends on the shutdown completing.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(30);

/// A running node.
pub struct Node {
    broker: Arc<Broker>,
    services: Arc<Services>,
    raft: RaftNode,
    previous_run: Arc<PreviousRun>,
    kafka: Vec<SocketAddr>,
    http: Option<SocketAddr>,
    registry: Option<SocketAddr>,
    tasks: Owners,
}

/// The components that the binary supplies, so that the server crate and the simulation need not compile them.
#[derive(Default)]
pub struct Plugins {
    /// The web console.
    pub console: Option<Console>,
    /// The built-in schema registry.
    pub registry: Option<Arc<dyn SchemaRegistry>>,
    /// The object store at `chronik.remote.url`.
    pub store: Option<Store>,
    /// The writer and the catalog of `chronik.table.url`.
    pub tables: Option<Arc<dyn TableEngine>>,
    /// Receives the log lines of the process.
    pub events: Arc<crate::diagnostics::EventLog>,
    /// The HTTP proxies for requests to identity providers and for alerts.
    pub proxies: chronik_http::Proxies,
}

impl Node {
    /// Starts a node that has no console, no schema registry, and fixed log levels.
    pub async fn start(env: Env, config: NodeConfig) -> Result<Self, StartError> {
        Self::start_with(env, config, Arc::new(NoLogLevels), Plugins::default()).await
    }

    /// Like [`Self::start`], but with an optional schema registry and backup store.
    pub async fn start_with_services(
        env: Env,
        config: NodeConfig,
        registry: Option<Arc<dyn SchemaRegistry>>,
        store: Option<Store>,
    ) -> Result<Self, StartError> {
        let plugins = Plugins {
            registry,
            store,
            ..Plugins::default()
        };
        Self::start_with(env, config, Arc::new(NoLogLevels), plugins).await
    }

    /// Starts a node; it serves once [`Node::until_ready`] returns.
    pub fn start_with(
        env: Env,
        config: NodeConfig,
        log_levels: Arc<dyn LogLevels>,
        plugins: Plugins,
    ) -> BoxFuture<'static, Result<Self, StartError>> {
        Box::pin(construct::node(env, config, log_levels, plugins))
    }

    /// Returns once the broker is registered and serves.
    pub async fn until_ready(&self) {
        self.broker.health.reached(Stage::Ready).await;
        let listening: Vec<String> = self.kafka.iter().map(ToString::to_string).collect();
        // The default durability comes from the cluster's metadata. The `chronik.durability` setting applies only when
        // a new cluster is formed. If the setting differs from the metadata, the node only logs a warning.
        let durability = self.broker.image().default_durability();
        let asked = self.broker.config.durability;
        if self.broker.config.given(name::DURABILITY).is_some() && asked != durability {
            tracing::warn!(
                event = "durability_kept",
                %asked,
                %durability,
                "ignoring chronik.durability: the cluster was formed with a different default durability"
            );
        }
        self.broker.warn_of_unenforced_acls();
        tracing::info!(event = "ready", kafka = listening.join(","), %durability, "ready");
    }

    /// The bound addresses of the Kafka listeners, in the order of the settings.
    #[must_use]
    pub fn kafka_addresses(&self) -> &[SocketAddr] {
        &self.kafka
    }

    /// The address of the HTTP listener, if it is enabled.
    #[must_use]
    pub fn http_address(&self) -> Option<SocketAddr> {
        self.http
    }

    /// The address of the schema registry, if it is enabled.
    #[must_use]
    pub fn registry_address(&self) -> Option<SocketAddr> {
        self.registry
    }

    /// Serves an anonymous request to the schema registry directly. Simulations use this because they have no HTTP
    /// listener.
    #[must_use]
    pub fn call_registry(&self, request: RegistryRequest) -> BoxFuture<'_, RegistryResponse> {
        Box::pin(self.services.registry.call(RegistryCall {
            principal: Principal::anonymous(),
            peer: SocketAddr::from(([127, 0, 0, 1], 0)),
            listener: REGISTRY_LISTENER,
            request,
        }))
    }

    /// Returns super user access for the client that applies the files of `chronik.apply`.
    #[must_use]
    pub fn startup_access(&self) -> StartupAccess {
        StartupAccess::new(&self.broker, &self.services)
    }

    /// Returns a read-only view of this node for simulations and tests.
    #[must_use]
    pub fn inspector(&self) -> Inspector {
        Inspector::new(&self.broker, self.raft.leadership())
    }

    /// Shuts the node down: backs up and hands over the partitions that it leads, stops accepting requests, checkpoints
    /// the logs and marks the shutdown as clean.
    pub fn shutdown(self) -> BoxFuture<'static, ()> {
        Box::pin(self.stop())
    }

    async fn stop(mut self) {
        self.broker.health.enter(Stage::Stopping);
        // Uploads the pending records to the store. In a cluster, records that arrive after this flush are uploaded by
        // the partition's next leader.
        Box::pin(self.services.remote.flush_before_stop()).await;
        lifecycle::leave(&self.broker, &self.raft).await;
        // With the timeout, a hung disk cannot block the shutdown. Only the last diagnostic events are then lost.
        let _ =
            tokio::time::timeout(Duration::from_secs(1), self.services.diagnostics.save()).await;
        self.tasks.shutdown().await;
        self.broker.security.audit.flush();
        let replicas = &self.broker.replicas;
        replicas.stop_fetchers();
        replicas.replication().high_watermarks.write(replicas);
        // A process that never registered has written nothing, so the clean-shutdown marker keeps the previous broker
        // epoch.
        let before = self.previous_run.unreplaced_broker_epoch();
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
                tracing::error!(
                    event = "unclean_stop",
                    %error,
                    "unclean shutdown; the next start recovers from the journal"
                )
            }
            Err(_) => tracing::error!(
                event = "unclean_stop",
                "unclean shutdown: closing the logs timed out; the next start recovers from the journal"
            ),
        }
        self.broker.data_dir.release();
    }
}
