//! The memory pools that client connections are charged to.

use chronik_io::task::TimeShare;

use super::connection_slots::ConnectionSlots;
use super::memory_budget::Budget;
use super::request_budget::RequestBudget;

/// What a node may hold for its clients' connections, by purpose.
pub(crate) struct ClientBudgets {
    pub(crate) requests: RequestBudget,
    pub(crate) replies: Budget,
    /// Fetch sessions, and responses that clients leave unread.
    pub(crate) connections: Budget,
    /// The connections themselves.
    pub(crate) connection_slots: ConnectionSlots,
    /// Their time on the worker threads.
    pub(crate) threads: TimeShare,
    /// In sessions, not bytes.
    pub(crate) share_sessions: Budget,
}

impl ClientBudgets {
    /// The bytes of records in one Fetch response, apart from its first batch.
    pub(crate) fn fetch_bytes_max(&self) -> usize {
        self.replies.total() / 4
    }
}
