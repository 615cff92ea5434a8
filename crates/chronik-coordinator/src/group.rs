//! What groups of all protocols share: requests and replies, committed offsets, events, and the context of a call.

pub(crate) mod events;
pub(crate) mod failed_jobs;
pub(crate) mod names;
pub(crate) mod offsets;
pub(crate) mod pending_offsets;
pub(crate) mod refusal;
pub(crate) mod reply;
pub(crate) mod request;
pub(crate) mod settings;
pub(crate) mod share_state;
pub(crate) mod shared;
pub(crate) mod view;

/// The memory used by a group with this id, in bytes, counting only its own fields and timers.
pub(crate) fn group_weight(id: &str) -> usize {
    1024 + id.len()
}
