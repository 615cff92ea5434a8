//! Tests the link to every other broker once a second, and exchanges health reports with that broker.
//!
//! A probe is larger than an Ethernet frame. At intervals, a probe opens a new connection and is padded to be larger
//! than a jumbo frame. While probes fail, a second connection carries the reports. The second connection is never
//! reopened on a schedule, and carries only small messages.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use chronik_controller::MetadataImage;
use chronik_io::task::Owners;
use chronik_types::{BrokerEpoch, Instant, LinkFailure, NodeId};
use chronik_variants::BrokenVariant;
use tokio::sync::watch;

use super::ClusterHealth;
use super::monitor::Peer;
use super::wire::Report;
use crate::peer::link::PADDING;
use crate::peer::{Channel, ProbeConnection};

/// A probe is larger than one packet, because small messages can pass a link that drops large packets.
const PROBE_BYTES: usize = 1600;
/// A probe is sent with every second sample.
const SAMPLES_PER_PROBE: u64 = 2;
/// Probes reconnect, because an open connection can survive on a link that refuses the new ones of a failover.
const RECONNECT_INTERVAL: Duration = Duration::from_secs(15);
const RESPONSE_MAX: Duration = Duration::from_secs(2);

/// The probe tasks, one for each broker epoch of a peer.
pub(super) struct Probes {
    patience: Duration,
    tasks: BTreeMap<(NodeId, BrokerEpoch), Owners>,
    samples: u64,
    /// Starts all probes together, so that an idle node wakes up once.
    round: watch::Sender<()>,
}

impl Probes {
    pub(super) fn new(session: Duration) -> Self {
        Self {
            patience: RESPONSE_MAX.max(session),
            tasks: BTreeMap::new(),
            samples: 0,
            round: watch::Sender::new(()),
        }
    }

    /// Starts and stops probe tasks to match the brokers in `image`, and triggers the probes. Called with each sample.
    pub(super) fn follow(&mut self, health: &Arc<ClusterHealth>, image: &MetadataImage) {
        let node = &health.node;
        let is_current = |peer: NodeId, epoch: BrokerEpoch| {
            image
                .broker(peer)
                .is_some_and(|broker| broker.broker_epoch == epoch)
        };
        self.tasks
            .retain(|(peer, epoch), _| is_current(*peer, *epoch));
        let mut monitor = health.monitor.lock();
        monitor
            .peers
            .retain(|id, peer| is_current(*id, peer.broker_epoch));
        for broker in image
            .brokers()
            .filter(|broker| broker.node != node.config.node_id)
        {
            let peer = broker.node;
            let broker_epoch = broker.broker_epoch;
            monitor
                .peers
                .entry(peer)
                .or_insert_with(|| Peer::new(broker_epoch));
            if node.peers.address(peer).is_some() {
                self.tasks.entry((peer, broker_epoch)).or_insert_with(|| {
                    let prober = Prober {
                        health: Arc::clone(health),
                        peer,
                        patience: self.patience,
                    };
                    let round = self.round.subscribe();
                    let mut task = Owners::new(&node.env.exit);
                    task.spawn("link probe", async move {
                        tokio::join!(biased; prober.probe(round.clone()), prober.report(round));
                    });
                    task
                });
            }
        }
        self.samples += 1;
        if self.samples.is_multiple_of(SAMPLES_PER_PROBE) {
            self.round.send_replace(());
        }
    }
}

struct Prober {
    health: Arc<ClusterHealth>,
    peer: NodeId,
    patience: Duration,
}

impl Prober {
    async fn probe(&self, mut round: watch::Receiver<()>) {
        let mut connection = None;
        let mut opened_at = self.now();
        while round.changed().await.is_ok() {
            let began = self.now();
            let is_due = self.health.node.peers.take_failed_connect(self.peer)
                || began.since(opened_at) >= RECONNECT_INTERVAL;
            connection.take_if(|_| is_due && !BrokenVariant::ProbesNeverReconnect.is_active());
            let mut bytes = PROBE_BYTES;
            if connection.is_none() {
                opened_at = began;
                bytes = PADDING.len();
            }
            if BrokenVariant::SmallProbes.is_active() {
                bytes = 0;
            }
            let result = self.exchange(&mut connection, Channel::Probe, bytes).await;
            self.with_peer(|peer| peer.on_probe(began, result));
        }
    }

    async fn report(&self, mut round: watch::Receiver<()>) {
        let mut connection = None;
        let mut used_at = self.now();
        while round.changed().await.is_ok() {
            let is_needed = self.with_peer(|peer| peer.failing_since().is_some()) == Some(true);
            if is_needed || connection.is_none() || self.now().since(used_at) >= RECONNECT_INTERVAL
            {
                used_at = self.now();
                let result = self.exchange(&mut connection, Channel::Report, 0).await;
                self.with_peer(|peer| peer.on_small_message(result));
            }
        }
    }

    /// Exchanges reports with the peer, and returns the round trip time. A connection that fails is closed.
    async fn exchange(
        &self,
        kept: &mut Option<ProbeConnection>,
        channel: Channel,
        bytes: usize,
    ) -> Result<Duration, LinkFailure> {
        let mut connection = match kept.take() {
            Some(connection) => connection,
            None => {
                Box::pin(ProbeConnection::open(
                    &self.health.node.peers,
                    self.peer,
                    channel,
                    self.patience,
                ))
                .await?
            }
        };
        let request = self.health.monitor.lock().report.encode(bytes);
        let sent_at = self.now();
        let response = connection.call(&request).await?;
        let report = Report::decode(&response).map_err(|_| LinkFailure::Handshake)?;
        self.health
            .monitor
            .lock()
            .receive(self.now(), self.peer, report);
        *kept = Some(connection);
        Ok(self.now().since(sent_at))
    }

    fn with_peer<T>(&self, apply: impl FnOnce(&mut Peer) -> T) -> Option<T> {
        self.health
            .monitor
            .lock()
            .peers
            .get_mut(&self.peer)
            .map(apply)
    }

    fn now(&self) -> Instant {
        self.health.node.env.clock.now()
    }
}
