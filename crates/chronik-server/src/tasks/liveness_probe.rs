//! Finds out whether a broker's process is gone, without waiting for its session to end.
//!
//! The port of a dead process refuses connections at once. After a machine or network failure, the session times out as
//! usual. Known limit: a running broker that has just moved to a new address can be fenced briefly. This happens if the
//! controller changes at a time when DNS still returns the broker's old address and that address refuses connections.

use std::sync::Arc;
use std::time::Duration;

use chronik_types::{LinkFailure, NodeId};

use crate::broker::Broker;
use crate::metadata::broker_sessions::BrokerSessions;

/// The pause between two connection attempts. It gives a restarting process a chance to listen again.
const RETRY: Duration = Duration::from_millis(30);
const ATTEMPTS: u32 = 6;
/// After this many refused connections in a row, the process counts as ended.
const REFUSED: u32 = 2;
const CONNECT_MAX: Duration = Duration::from_secs(1);

/// Probes the suspected brokers. Never returns.
pub(crate) async fn probe_suspects(node: Arc<Broker>, sessions: Arc<BrokerSessions>) {
    loop {
        for suspect in sessions.suspects().await {
            if suspect != node.config.node_id {
                let node = Arc::clone(&node);
                let sessions = Arc::clone(&sessions);
                chronik_io::task::spawn(async move { probe(&node, &sessions, suspect).await });
            }
        }
    }
}

async fn probe(node: &Broker, sessions: &BrokerSessions, suspect: NodeId) {
    let broker_epoch = node.image().broker(suspect).map(|b| b.broker_epoch);
    let address = node.peers.address(suspect);
    let (Some(broker_epoch), Some(address)) = (broker_epoch, address) else {
        return;
    };
    let mut refused = 0;
    for _ in 0..ATTEMPTS {
        let connected =
            tokio::time::timeout(CONNECT_MAX, node.peers.resolver().connect(&address)).await;
        refused = match connected {
            // An exiting process may still be listening, so the probe tries again.
            Ok(Ok(_)) => 0,
            Ok(Err(error)) if error.failure == LinkFailure::Refused => refused + 1,
            Ok(Err(_)) | Err(_) => return,
        };
        if refused == REFUSED {
            break;
        }
        tokio::time::sleep(RETRY).await;
    }
    if refused < REFUSED {
        return;
    }
    tracing::info!(
        event = "broker_gone",
        node = %suspect,
        incarnation = %broker_epoch,
        "a broker refuses connections, so its process has ended; fencing it"
    );
    sessions.gone(suspect, broker_epoch, node.env.clock.now());
}
