//! Which nodes this one has just lost sight of, by the connections both ways, and which refuse it.
//!
//! Good for a short wait or a line of the log, never for a decision: a connection may end for other
//! reasons.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::Duration;

use chronik_io::Clock;
use chronik_io::sync::Mutex;
use chronik_types::{CollectBTree, Instant, NodeId};

use super::Channel;

/// An election takes less, where there can be one.
const LATELY: Duration = Duration::from_secs(2);

/// The nodes whose connections have just ended or been refused.
pub(super) struct Reachability {
    clock: Clock,
    /// Nodes whose connection has ended and did not come back, and when.
    gone: Mutex<BTreeMap<NodeId, Instant>>,
    /// Why nodes refuse this one, by their addresses: it is tried again and again, and told once.
    refusals: Mutex<BTreeMap<String, String>>,
    /// The nodes to which a connection attempt has failed since their last probe.
    failed_connects: Mutex<BTreeSet<NodeId>>,
    /// When an attempt that writes or the metadata log wait for has last failed.
    blocked_work: Mutex<BTreeMap<NodeId, Instant>>,
}

impl fmt::Debug for Reachability {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Contacts")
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

    /// Whoever listens there refuses this node; whether that is news.
    pub(super) fn refused(&self, address: &str, why: &str) -> bool {
        let mut refusals = self.refusals.lock();
        let before = refusals.insert(address.to_owned(), why.to_owned());
        before.as_deref() != Some(why)
    }

    /// Whoever listens there is of the same cluster.
    pub(super) fn agreed(&self, address: &str) {
        let mut refusals = self.refusals.lock();
        refusals.remove(address);
    }

    pub(super) fn note_failed_connect(&self, node: NodeId, channel: Channel) {
        self.failed_connects.lock().insert(node);
        // These two mostly serve the status.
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

    /// A connection with a node has ended.
    pub(super) fn ended(&self, node: NodeId) {
        let mut gone = self.gone.lock();
        gone.insert(node, self.clock.now());
    }

    /// A node has proven that it is there.
    pub(super) fn begun(&self, node: NodeId) {
        let mut gone = self.gone.lock();
        gone.remove(&node);
    }

    /// Nodes that have gone so lately that others may not have taken over from them yet.
    pub(super) fn just_gone(&self) -> BTreeSet<NodeId> {
        let gone = self.gone.lock();
        let now = self.clock.now();
        let lately = gone.iter().filter(|(_, at)| now.since(**at) < LATELY);
        lately.map(|(node, _)| *node).collect_btree()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refusal_is_news_until_it_is_over_or_has_another_reason() {
        let contacts = Reachability::new(Clock::real());
        assert!(contacts.refused("a:1", "another cluster"));
        assert!(!contacts.refused("a:1", "another cluster"));
        assert!(contacts.refused("b:1", "another cluster"));
        assert!(contacts.refused("a:1", "another secret"));
        contacts.agreed("a:1");
        assert!(contacts.refused("a:1", "another secret"));
    }
}
