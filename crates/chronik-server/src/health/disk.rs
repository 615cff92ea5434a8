//! Monitors this node's disk (decision 0059). A disk fault is sent to the controller in the node's report.
//!
//! - `probe`: test writes and reads.
//! - `evidence`: the latencies and failures that the probes and the logs have observed.
//! - `wire`: the peers' latencies.
//! - `removal`: stops a node whose files were removed.
//!
//! Out of scope: deciding whether the disk is faulty (`chronik-replication`), a full volume
//! (`resources/disk_space.rs`), and the fencing of a node whose writes hang (`tasks/lifecycle/heartbeats.rs`).

mod evidence;
mod probe;
mod removal;
mod wire;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use chronik_controller::MetadataImage;
use chronik_io::sync::Mutex;
use chronik_metrics::Scrape;
use chronik_replication::health::DiskMonitor;
use chronik_types::{DiskFault, NodeId};
use prometheus_client::metrics::MetricType;

use self::evidence::Evidence;
use self::probe::Probes;
use crate::broker::Broker;
use crate::replica::replication::Transfer;

/// The health of this node's disk.
pub(crate) struct DiskHealth {
    node: Arc<Broker>,
    monitor: Mutex<DiskMonitor>,
}

impl DiskHealth {
    pub(crate) fn new(node: Arc<Broker>) -> Self {
        Self {
            node,
            monitor: Mutex::default(),
        }
    }

    pub(crate) fn fault(&self) -> Option<DiskFault> {
        self.monitor.lock().fault()
    }

    /// Serves a peer's request for this disk's latency. The peer compares the result with the latency of its own disk.
    pub(crate) fn respond(&self) -> Bytes {
        wire::encode(self.monitor.lock().reported())
    }

    pub(crate) fn add_metrics(&self, scrape: &mut Scrape) {
        let help = "1 for the fault that this node's disk has, or for which it is still aside.";
        let image = self.node.image();
        let published = image
            .broker(self.node.config.node_id)
            .and_then(|broker| broker.disk_fault);
        let family = scrape.family(MetricType::Gauge, "disk_fault", help);
        let current = self.fault().or(published);
        for fault in DiskFault::ALL {
            family.add(
                &[("cause", fault.name())],
                u64::from(current == Some(fault)),
            );
        }
    }

    /// Runs the probes and the disk checks. Never returns.
    pub(crate) async fn run(&self, probe_interval: Duration) {
        let probes = Probes::new(&self.node);
        tokio::join!(
            biased;
            probes.run(&self.node, probe_interval),
            self.watch(&probes),
            removal::watch(&self.node),
        );
    }

    async fn watch(&self, probes: &Probes) {
        let node = &self.node;
        let mut evidence = Evidence::default();
        loop {
            tokio::time::sleep(DiskMonitor::INTERVAL).await;
            let before = self.fault();
            let (latency, failure) = evidence.sample(node, probes, before).await;
            self.monitor.lock().record(latency);
            if node
                .replicas
                .replication()
                .bulk
                .is_running(Transfer::CatchUp, node.env.clock.now())
            {
                self.monitor.lock().note_catch_up();
            }
            let needs_peers = self.monitor.lock().needs_peers();
            let peers = if needs_peers {
                wire::fetch_peer_latencies(node).await
            } else {
                Vec::new()
            };
            self.monitor
                .lock()
                .update(node.env.clock.now(), failure, &peers);
            let fault = self.fault();
            match fault {
                _ if fault == before => {}
                Some(fault) => tracing::error!(
                    event = "disk_fault",
                    cause = fault.name(),
                    "the disk has a fault: {fault}; this node steps aside if that helps"
                ),
                None => tracing::info!(
                    event = "disk_recovered",
                    "the disk works again; this node rejoins its ISRs after its probation"
                ),
            }
        }
    }
}

/// The other active brokers, which could take over this node's partitions.
fn peers(node: &Broker, image: &MetadataImage) -> impl Iterator<Item = NodeId> {
    let active = image.brokers().filter(|broker| broker.is_active());
    active
        .map(|broker| broker.node)
        .filter(|id| *id != node.config.node_id)
}
