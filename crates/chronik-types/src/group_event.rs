//! The text fragments in the events of a consumer group. The group coordinator writes these events, and the
//! `chronik-findings` crate parses them to detect problems.
//!
//! Events travel between nodes and releases as text, so these strings must not change.

/// Begins the event for the start of a rebalance. The reason follows.
pub const REBALANCE_STARTED: &str = "rebalance started: ";
/// Begins an event about a member. Its member id follows.
pub const MEMBER: &str = "member ";
/// Begins an event about a static member.
pub const STATIC_MEMBER: &str = "static member ";
/// Follows the member id if the member has left the group.
pub const LEFT: &str = "left";
/// Follows the member id if the member's session has expired.
pub const TIMED_OUT: &str = "timed out";
/// Follows the member id if the coordinator has removed the member from a classic group.
pub const REMOVED: &str = "removed";
/// Follows the member id if the member was removed for missing a step of a rebalance.
pub const DID_NOT: &str = "did not";
/// Names the timeout that a slow member has exceeded.
pub const REBALANCE_TIMEOUT: &str = "rebalance timeout";

/// The event for a member that has joined.
#[must_use]
pub fn joined(member_id: &str, client_id: &str, host: &str) -> String {
    format!("{MEMBER}{member_id} (client {client_id} at {host}) joined")
}

/// Parses an event that [`joined`] produced. Returns two parts: `member <id> `, with which that member's later events
/// begin, and `<client id> at <host>`.
#[must_use]
pub fn parse_joined(event: &str) -> Option<(&str, &str)> {
    let (member, client) = event.strip_suffix(") joined")?.split_once("(client ")?;
    member.starts_with(MEMBER).then_some((member, client))
}

/// Whether `text`, which follows a member id, says that the member is gone.
#[must_use]
pub fn is_departure(text: &str) -> bool {
    [LEFT, TIMED_OUT, REMOVED, DID_NOT]
        .iter()
        .any(|words| text.starts_with(words))
}

/// The reason with which an undo removes the members of a group. With it, LeaveGroup also works for a Streams group.
pub const OFFSETS_RESTORED: &str = "its offsets are restored";
