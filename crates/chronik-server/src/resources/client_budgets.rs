//! The memory pools that client connections are charged to.

use chronik_io::task::TimeShare;

use super::connection_slots::ConnectionSlots;
use super::memory_budget::Budget;
use super::request_budget::RequestBudget;

/// The limits on the resources that a node uses for client connections. Each purpose has its own limit.
pub(crate) struct ClientBudgets {
    pub(crate) requests: RequestBudget,
    /// The bodies of produce requests over HTTP. They hold their memory while their batches wait for `requests`, so one
    /// pool for both could deadlock.
    pub(crate) http_bodies: RequestBudget,
    pub(crate) replies: Budget,
    /// Fetch sessions, and responses that clients leave unread.
    pub(crate) connections: Budget,
    /// The connections themselves.
    pub(crate) connection_slots: ConnectionSlots,
    /// The connections' time on the worker threads.
    pub(crate) threads: TimeShare,
    /// The limit on share sessions, counted in sessions and not in bytes.
    pub(crate) share_sessions: Budget,
}

impl ClientBudgets {
    /// The maximum bytes of records in one Fetch response. The first batch is returned even if it exceeds the limit.
    pub(crate) fn fetch_bytes_max(&self) -> usize {
        self.replies.total() / 4
    }
}
