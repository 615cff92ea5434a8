//! The leader of the metadata log, as known to this node.

use crate::types::Member;

/// A term and its leader.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Leadership {
    /// The latest term that this node has seen.
    pub term: u64,
    /// The leader of that term, if it is known.
    pub leader: Option<Member>,
    /// Whether this node is the leader.
    pub is_local: bool,
}
