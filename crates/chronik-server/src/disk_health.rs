//! Watches this node's disk, and has the node step aside while it is faulty (decision 0051).
//!
//! - `probe`: test writes and reads. - `evidence`: what they and the logs have seen. - `wire`: the peers' latencies.
//! - `removal`: ends a node whose files were removed.
//!
//! Absent: the verdict (`chronik-replication`), a full volume (`resources/disk_space.rs`), and the fencing of a node
//! whose writes hang (`tasks/lifecycle/heartbeats.rs`).

mod evidence;
mod probe;
mod removal;
mod wire;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use bytes::Bytes;
use chronik_controller::{MetadataImage, UpdateBrokerStatus, WantedStatus};
use chronik_io::sync::Mutex;
use chronik_metrics::Scrape;
use chronik_raft::RaftNode;
use chronik_replication::DiskMonitor;
use chronik_types::{ChronikVersion, DiskFault, NodeId};
use prometheus_client::metrics::MetricType;
use tokio::sync::Notify;

use self::evidence::Evidence;
use self::probe::Probes;
use crate::broker::Broker;
use crate::replica::replication::Transfer;

/// How long the controller may take, and the least time between two attempts to hand it over.
const CONTROLLER_WAIT: Duration = Duration::from_secs(5);

/// The health of this node's disk.
pub(crate) struct DiskHealth {
    node: Arc<Broker>,
    monitor: Mutex<DiskMonitor>,
    /// Notified after each sample while the disk or the metadata has a fault.
    sampled: Notify,
    /// Whether the controller may have recorded a fault. A node that gets no metadata does not see that in its image.
    has_reported_fault: AtomicBool,
}

impl DiskHealth {
    pub(crate) fn new(node: Arc<Broker>) -> Self {
        Self {
            node,
            monitor: Mutex::default(),
            sampled: Notify::new(),
            has_reported_fault: AtomicBool::new(false),
        }
    }

    pub(crate) fn fault(&self) -> Option<DiskFault> {
        self.monitor.lock().fault()
    }

    /// Responds to a peer that compares its disk with this one.
    pub(crate) fn respond(&self) -> Bytes {
        wire::encode(self.monitor.lock().reported())
    }

    pub(crate) fn add_metrics(&self, scrape: &mut Scrape) {
        let help = "1 for the fault that makes this node give up its leaderships and ISRs.";
        let (family, current) = (
            scrape.family(MetricType::Gauge, "disk_fault", help),
            self.fault(),
        );
        for fault in DiskFault::ALL {
            family.add(
                &[("cause", fault.name())],
                u64::from(current == Some(fault)),
            );
        }
    }

    /// Runs for ever.
    pub(crate) async fn run(&self, raft: RaftNode, probe_interval: Duration) {
        let probes = Probes::new(&self.node);
        tokio::join!(
            biased;
            probes.run(&self.node, probe_interval),
            self.watch(&probes),
            self.publish(),
            self.avoid_controlling(&raft),
            removal::watch(&self.node),
        );
    }

    async fn watch(&self, probes: &Probes) {
        let (node, mut evidence) = (&self.node, Evidence::default());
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
                wire::ask_peers(node).await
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
                    "the disk has a fault: {fault}; this node gives up its leaderships and ISRs where other replicas can take over"
                ),
                None => tracing::info!(
                    event = "disk_recovered",
                    "the disk works again; this node rejoins its ISRs"
                ),
            }
            if fault.is_some()
                || self.has_reported_fault.load(Relaxed)
                || self.published(&node.image()).is_some()
            {
                self.sampled.notify_waiters();
            }
        }
    }

    fn published(&self, image: &MetadataImage) -> Option<DiskFault> {
        image.broker(self.node.config.node_id)?.disk_fault
    }

    /// Reports the fault, and again after each change of the metadata, which may have put this node into an ISR.
    async fn publish(&self) {
        let (node, mut reported) = (&self.node, None);
        loop {
            self.sampled.notified().await;
            let (image, fault) = (node.image(), self.fault());
            let state = Some((fault, image.applied()));
            if let Some(broker_epoch) = node.broker_epoch()
                && image.has_level(ChronikVersion::DiskFaults)
                && reported != state
            {
                let request = UpdateBrokerStatus {
                    node: node.config.node_id,
                    broker_epoch,
                    status: WantedStatus::DiskFault(fault),
                };
                // A request that times out may still be applied.
                reported = None;
                self.has_reported_fault.fetch_or(fault.is_some(), Relaxed);
                if let Ok(Ok((_, Ok(())))) =
                    tokio::time::timeout(CONTROLLER_WAIT, node.controller.submit(request)).await
                {
                    reported = state;
                    self.has_reported_fault.store(fault.is_some(), Relaxed);
                }
            }
        }
    }

    /// Every change of the metadata waits for the controller's disk, so a voter with a better one takes over.
    async fn avoid_controlling(&self, raft: &RaftNode) {
        loop {
            self.sampled.notified().await;
            if self.fault().is_none() || !raft.leadership().borrow().is_local {
                continue;
            }
            let image = self.node.image();
            let is_fit = |id| {
                peers(&self.node, &image).any(|peer| peer == id)
                    && image.broker(id).is_some_and(|broker| broker.is_healthy())
            };
            let voters = raft
                .metrics()
                .members
                .into_iter()
                .filter(|member| member.voter && is_fit(member.member.node_id));
            if let Some(successor) = voters.max_by_key(|member| member.matched) {
                raft.transfer_leadership(successor.member).await;
                tokio::time::sleep(CONTROLLER_WAIT).await;
            }
        }
    }
}

/// The other brokers that could take over.
fn peers(node: &Broker, image: &MetadataImage) -> impl Iterator<Item = NodeId> {
    let active = image.brokers().filter(|broker| broker.is_active());
    active
        .map(|broker| broker.node)
        .filter(|id| *id != node.config.node_id)
}
