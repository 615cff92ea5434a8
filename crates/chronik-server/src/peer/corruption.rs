//! Counts the corrupt messages that arrive from each node.
//!
//! A single corrupt message is logged and sent again. Several corrupt messages within a few minutes count as a fault of
//! the link, and the cluster status reports that fault. Out of scope: corrupt handshakes, because their sender is
//! unknown.

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::time::Duration;

use chronik_io::Clock;
use chronik_io::sync::Mutex;
use chronik_types::{Instant, NodeId};

use super::frame;

/// A link has a fault if at least this many corrupt messages have arrived within the last [`WINDOW`].
const REPEATED: usize = 3;
const WINDOW: Duration = Duration::from_secs(300);

/// The corrupt messages that this node has received.
#[derive(Debug)]
pub(crate) struct CorruptMessages {
    clock: Clock,
    by_node: Mutex<BTreeMap<NodeId, History>>,
}

#[derive(Debug, Default)]
struct History {
    total: u64,
    /// The arrival times of the last [`REPEATED`] corrupt messages, oldest first.
    recent: VecDeque<Instant>,
    logged_at: Option<Instant>,
}

impl CorruptMessages {
    pub(super) fn new(clock: Clock) -> Self {
        Self {
            clock,
            by_node: Mutex::default(),
        }
    }

    /// Counts one corrupt message from `node`. Logs a warning at most once per [`WINDOW`] for each node.
    pub(crate) fn add(&self, node: NodeId) {
        let now = self.clock.now();
        let mut by_node = self.by_node.lock();
        let history = by_node.entry(node).or_default();
        history.total += 1;
        if history.recent.len() == REPEATED {
            history.recent.pop_front();
        }
        history.recent.push_back(now);
        if history.logged_at.is_none_or(|at| now.since(at) >= WINDOW) {
            history.logged_at = Some(now);
            tracing::warn!(
                event = "peer_message_corrupt",
                %node,
                total = history.total,
                "discarded a message from another node that was changed on its way; if this repeats, check the \
                 network cards, cables and devices between the two"
            );
        }
    }

    /// Returns the result of reading a frame unchanged. If the frame was corrupt, also counts a corrupt message from
    /// `node`.
    pub(crate) fn check<T>(&self, node: NodeId, read: io::Result<T>) -> io::Result<T> {
        if read.as_ref().is_err_and(frame::is_corrupt) {
            self.add(node);
        }
        read
    }

    /// The number of corrupt messages from `node` since this node started, or `None` unless the link currently has a
    /// fault.
    pub(crate) fn repeated_from(&self, node: NodeId) -> Option<u64> {
        let by_node = self.by_node.lock();
        let history = by_node.get(&node)?;
        let is_repeated =
            history.recent.len() == REPEATED && self.clock.now().since(history.recent[0]) < WINDOW;
        is_repeated.then_some(history.total)
    }

    /// The number of corrupt messages from each node since this node started.
    pub(crate) fn totals(&self) -> Vec<(NodeId, u64)> {
        let by_node = self.by_node.lock();
        by_node
            .iter()
            .map(|(node, history)| (*node, history.total))
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use chronik_types::Timestamp;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn repeated_corrupt_messages_from_one_node_are_a_fault_until_the_window_passes() {
        let corrupt = CorruptMessages::new(Clock::simulated(Timestamp::from_millis(0)));
        let [one, two] = [1, 2].map(NodeId::new);
        for node in [one, two, one] {
            corrupt.add(node);
        }
        assert_eq!(corrupt.repeated_from(one), None);
        corrupt.add(one);
        assert_eq!(
            [one, two].map(|node| corrupt.repeated_from(node)),
            [Some(3), None]
        );
        tokio::time::sleep(WINDOW).await;
        corrupt.add(one);
        assert_eq!(corrupt.repeated_from(one), None);
        assert_eq!(corrupt.totals(), [(one, 4), (two, 1)]);
    }
}
