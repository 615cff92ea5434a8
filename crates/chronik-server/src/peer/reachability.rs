//! Tracks which nodes have just lost a connection to or from this node, and which nodes refuse this node's handshake.
//!
//! A connection may end although the other node is still running. The tracked state is therefore only a hint. It is
//! used for short waits and log messages, and never for a decision.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::Duration;

use chronik_io::Clock;
use chronik_io::sync::Mutex;
use chronik_types::{CollectBTree, Instant, NodeId};

use super::Channel;

/// How long a node counts as recently disconnected. This is longer than a leader election takes, if an election is
/// possible at all.
const RECENT_DISCONNECT: Duration = Duration::from_secs(2);

/// The nodes whose connections have just ended or been refused.
pub(super) struct Reachability {
    clock: Clock,
    /// The nodes that have disconnected and not reconnected, with the time of the disconnect.
    gone: Mutex<BTreeMap<NodeId, Instant>>,
    /// The last reason for a refused handshake, by address. It is kept so that a refusal is logged once, not on every
    /// retry.
    refusals: Mutex<BTreeMap<String, String>>,
    /// The nodes to which a connection attempt has failed since their last probe.
    failed_connects: Mutex<BTreeSet<NodeId>>,
    /// For each node, the time of the last failed connection attempt that held up writes or the metadata log.
    blocked_work: Mutex<BTreeMap<NodeId, Instant>>,
}

impl fmt::Debug for Reachability {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Reachability")
    }
}

impl Reachability {
    pub(super) fn new(clock: Clock) -> Self {
        Self {
            clock,
            gone: Mutex::default(),
            refusals: Mutex::default(),
            failed_connects: Mutex::default(),
            blocked_work: Mutex::default(),
        }
    }

    /// Records that the node at `address` refused the handshake. Returns whether the reason is new.
    pub(super) fn refused(&self, address: &str, why: &str) -> bool {
        let mut refusals = self.refusals.lock();
        let before = refusals.insert(address.to_owned(), why.to_owned());
        before.as_deref() != Some(why)
    }

    /// Clears the refusal for `address`, after a handshake has shown that its node is in the same cluster.
    pub(super) fn agreed(&self, address: &str) {
        let mut refusals = self.refusals.lock();
        refusals.remove(address);
    }

    pub(super) fn note_failed_connect(&self, node: NodeId, channel: Channel) {
        self.failed_connects.lock().insert(node);
        // Failures on these two channels do not count as blocked work, because the channels mostly serve status
        // requests.
        if !matches!(channel, Channel::Control | Channel::Console) {
            self.blocked_work.lock().insert(node, self.clock.now());
        }
    }

    pub(super) fn work_blocked_at(&self, node: NodeId) -> Option<Instant> {
        self.blocked_work.lock().get(&node).copied()
    }

    pub(super) fn take_failed_connect(&self, node: NodeId) -> bool {
        self.failed_connects.lock().remove(&node)
    }

    /// Records that a connection with `node` has ended.
    pub(super) fn ended(&self, node: NodeId) {
        let mut gone = self.gone.lock();
        gone.insert(node, self.clock.now());
    }

    /// Records that a connection with `node` has passed the handshake.
    pub(super) fn begun(&self, node: NodeId) {
        let mut gone = self.gone.lock();
        gone.remove(&node);
    }

    /// Returns the nodes that disconnected so recently that their leaderships may not have moved to other nodes yet.
    pub(super) fn just_gone(&self) -> BTreeSet<NodeId> {
        let gone = self.gone.lock();
        let now = self.clock.now();
        let recent = gone
            .iter()
            .filter(|(_, at)| now.since(**at) < RECENT_DISCONNECT);
        recent.map(|(node, _)| *node).collect_btree()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refusal_is_reported_again_only_after_a_success_or_with_another_reason() {
        let contacts = Reachability::new(Clock::real());
        assert!(contacts.refused("a:1", "another cluster"));
        assert!(!contacts.refused("a:1", "another cluster"));
        assert!(contacts.refused("b:1", "another cluster"));
        assert!(contacts.refused("a:1", "another secret"));
        contacts.agreed("a:1");
        assert!(contacts.refused("a:1", "another secret"));
    }
}
