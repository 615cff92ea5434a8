//! Sends a broker's heartbeats to the controller.
//!
//! The sender has its own thread and its own connections. A heartbeat therefore does not wait behind a large request.
//! Nor does it wait for a worker thread that is applying metadata or is blocked on the disk. Out of scope: the broker's
//! health check, which the caller runs on the worker threads.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use chronik_io::Clock;
use chronik_raft::RaftNode;
use chronik_types::{BrokerEpoch, Instant};
use tokio::sync::watch;

use crate::metadata::broker_sessions::BrokerSessions;
use crate::metadata::controller_client::REPLACED;
use crate::metadata::quorum::address_of;
use crate::peer::{Channel, PeerApiKey, Peers};

/// How long to wait for a heartbeat's response before the connection is replaced. The limit is lower if the session
/// timeout is short.
const RESPONSE_MAX: Duration = Duration::from_secs(2);
/// The backoff while the controller does not respond.
const RETRY: Duration = Duration::from_millis(100);

/// The last time that the worker threads found the broker healthy.
#[derive(Clone, Copy, Debug)]
pub(crate) struct HealthCheck {
    pub(crate) at: Instant,
    /// Whether a recent sync took longer than a heartbeat interval.
    pub(crate) has_slow_syncs: bool,
}

/// The sender of one broker's heartbeats.
pub(crate) struct HeartbeatSender {
    clock: Clock,
    raft: RaftNode,
    sessions: Arc<BrokerSessions>,
    /// The node's addresses and ordinary connections.
    peers: Arc<Peers>,
    connections: Peers,
}

/// The result of a heartbeat. If several voters respond, the result with the highest priority counts. `Replaced` has
/// the highest priority, and `Failed` has the lowest.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum Outcome {
    Failed,
    Delivered,
    /// Another process has registered with this node id.
    Replaced,
}

impl HeartbeatSender {
    pub(crate) fn new(
        clock: Clock,
        raft: RaftNode,
        sessions: Arc<BrokerSessions>,
        peers: Arc<Peers>,
    ) -> Self {
        Self {
            clock,
            raft,
            sessions,
            connections: peers.with_own_connections(),
            peers,
        }
    }

    /// Sends heartbeats while `healthy_at` is recent. Returns when another process has replaced this
    /// broker.
    pub(crate) async fn run(
        self,
        broker_epoch: BrokerEpoch,
        healthy_at: watch::Receiver<Option<HealthCheck>>,
    ) {
        let timing = self.sessions.timing();
        let interval = timing.heartbeat_interval;
        let mut leadership = self.raft.leadership();
        loop {
            leadership.mark_unchanged();
            let began = self.clock.now();
            let check = *healthy_at.borrow();
            let round = async {
                let outcome = match check.filter(|check| began.since(check.at) < timing.stall_max) {
                    Some(check) => {
                        let is_stalled =
                            check.has_slow_syncs || began.since(check.at) > interval * 2;
                        self.send(broker_epoch, is_stalled).await
                    }
                    None => Outcome::Failed,
                };
                let pause = match outcome {
                    Outcome::Failed => interval.min(RETRY),
                    Outcome::Delivered => interval,
                    Outcome::Replaced => return outcome,
                };
                self.clock.sleep_until(began + pause).await;
                outcome
            };
            tokio::select! {
                biased;
                outcome = round => if outcome == Outcome::Replaced {
                    return;
                },
                // A new controller gets a heartbeat at once, even if the old one has not responded.
                Ok(()) = leadership.changed() => {}
            }
        }
    }

    /// Sends one heartbeat to the controller, or to all voters if `is_stalled`. A node is stalled if its worker threads
    /// are blocked, or if its Raft vote waits for a slow sync. A stalled node would not notice that another voter has
    /// become the controller, which is why all voters get the heartbeat.
    async fn send(&self, broker_epoch: BrokerEpoch, is_stalled: bool) -> Outcome {
        let me = self.raft.member();
        let quorum = self.raft.metrics();
        let mut outcome = Outcome::Failed;
        if quorum.leadership.is_local {
            self.sessions
                .renew(me.node_id, broker_epoch, self.clock.now());
            outcome = Outcome::Delivered;
        }
        let body = Bytes::copy_from_slice(&broker_epoch.get().to_be_bytes());
        let channel = Channel::Control;
        let key = PeerApiKey::Heartbeat;
        let calls: Vec<_> = quorum
            .members
            .iter()
            .filter(|m| m.member.node_id != me.node_id)
            .filter(|m| Some(m.member) == quorum.leadership.leader || (is_stalled && m.voter))
            .map(|m| {
                let node = m.member.node_id;
                let address = address_of(m, &self.peers);
                let call = self
                    .connections
                    .call(node, &address, channel, key, body.clone());
                (node, call)
            })
            .collect();
        let wait_limit = RESPONSE_MAX.min(self.sessions.timing().timeout * 2 / 3);
        let deadline = self.clock.now() + wait_limit;
        for (node, call) in calls {
            tokio::select! {
                biased;
                response = call => outcome = outcome.max(match response {
                    Ok(body) if body == REPLACED => Outcome::Replaced,
                    Ok(_) => Outcome::Delivered,
                    Err(_) => Outcome::Failed,
                }),
                () = self.clock.sleep_until(deadline) => {
                    self.connections.hang_up(node, channel);
                    // The ordinary connection is closed too, because requests to that controller would otherwise wait
                    // on a dead connection.
                    self.peers.hang_up(node, channel);
                }
            }
        }
        outcome
    }
}
