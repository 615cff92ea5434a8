//! A member of a classic group: its protocols, its assignment and its parked requests.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use chronik_protocol::Str;
use chronik_protocol::generated::group_metadata_value::MemberMetadata;
use chronik_types::{Instant, Uuid};

use crate::decision::Ticket;
use crate::group::request::{Client, JoinGroup, Protocol, as_millis, millis, truncated};

/// A member's size in bytes, without its strings.
const OVERHEAD: usize = 256;
/// The bytes of a member's entries in the group's maps and timers.
pub(crate) const MEMBER_EXTRA: usize = 768;
/// The maximum length of the client id prefix in a member id. Member ids are stored as strings of at most 32,767 bytes.
const CLIENT_ID_IN_MEMBER_ID_MAX: usize = 1024;

/// A parked request. It has no ticket if its client has disconnected; the member still counts as waiting.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Parked {
    pub(crate) ticket: Option<Ticket>,
}

#[derive(Clone, Debug)]
pub(crate) struct Member {
    pub(crate) id: Str,
    pub(crate) instance: Option<Str>,
    pub(crate) client: Client,
    pub(crate) session_timeout: Duration,
    pub(crate) rebalance_timeout: Duration,
    pub(crate) protocols: Vec<Protocol>,
    pub(crate) assignment: Bytes,
    /// The member's JoinGroup, parked until the join phase ends.
    pub(crate) join: Option<Parked>,
    /// The member's SyncGroup, parked until the leader's assignment is stored.
    pub(crate) sync: Option<Parked>,
    /// Whether the member is waiting in its first JoinGroup. Until it has an id, it cannot send heartbeats.
    pub(crate) is_new: bool,
    /// When the member's session expires.
    pub(crate) session_ends: Instant,
    /// The bytes charged to the memory budget.
    pub(crate) charged: usize,
}

impl Member {
    /// Creates a member from its JoinGroup. The data is copied, so that the request's frame can be freed.
    pub(crate) fn from_join(id: Str, join: &JoinGroup) -> Self {
        Self {
            id,
            instance: join.instance.as_ref().map(Str::detached),
            client: Client {
                id: join.client.id.detached(),
                host: join.client.host.detached(),
            },
            session_timeout: join.session_timeout,
            rebalance_timeout: join.rebalance_timeout,
            protocols: detached(&join.protocols),
            assignment: Bytes::new(),
            join: None,
            sync: None,
            is_new: false,
            session_ends: Instant::default(),
            charged: 0,
        }
    }

    /// A member from the log, which stores only the selected protocol.
    pub(crate) fn from_record(record: &MemberMetadata, protocol: Option<&Str>) -> Self {
        let (session_timeout, rebalance_timeout) = timeouts(record);
        let protocols = protocol.map(|name| Protocol {
            name: name.clone(),
            metadata: Bytes::copy_from_slice(&record.subscription),
        });
        Self {
            id: record.member_id.detached(),
            instance: record.group_instance_id.as_ref().map(Str::detached),
            client: Client {
                id: record.client_id.detached(),
                host: record.client_host.detached(),
            },
            session_timeout,
            rebalance_timeout,
            protocols: protocols.into_iter().collect(),
            assignment: Bytes::copy_from_slice(&record.assignment),
            join: None,
            sync: None,
            is_new: false,
            session_ends: Instant::default(),
            charged: 0,
        }
    }

    pub(crate) fn to_record(&self, protocol: Option<&Str>, assignment: &Bytes) -> MemberMetadata {
        MemberMetadata {
            member_id: self.id.clone(),
            group_instance_id: self.instance.clone(),
            client_id: self.client.id.clone(),
            client_host: self.client.host.clone(),
            rebalance_timeout: as_millis(self.rebalance_timeout),
            session_timeout: as_millis(self.session_timeout),
            subscription: protocol.map_or_else(Bytes::new, |name| self.metadata(name)),
            assignment: assignment.clone(),
        }
    }

    /// The member's metadata for a protocol; empty if the member does not support the protocol.
    pub(crate) fn metadata(&self, protocol: &str) -> Bytes {
        let found = self.protocols.iter().find(|p| p.name == *protocol);
        found.map_or_else(Bytes::new, |p| p.metadata.clone())
    }

    /// Whether the member has a pending JoinGroup or SyncGroup.
    pub(crate) fn is_parked(&self) -> bool {
        self.join.is_some() || self.sync.is_some()
    }

    /// The member's size in bytes.
    pub(crate) fn weight(&self) -> usize {
        let instance = self.instance.as_ref().map_or(0, Str::len);
        OVERHEAD
            + self.id.len()
            + instance
            + self.client.id.len()
            + self.client.host.len()
            + protocols_weight(&self.protocols)
            + self.assignment.len()
    }
}

/// The session timeout and the rebalance timeout of a stored member. Old records have only the session timeout, which
/// then serves as both.
pub(crate) fn timeouts(record: &MemberMetadata) -> (Duration, Duration) {
    let session = millis(record.session_timeout);
    let rebalance = match record.rebalance_timeout {
        ..0 => session,
        timeout => millis(timeout),
    };
    (session, rebalance)
}

/// The size in bytes of the member that this request adds.
pub(crate) fn join_weight(join: &JoinGroup) -> usize {
    let instance = join.instance.as_ref().map_or(0, Str::len);
    OVERHEAD
        + instance
        + join.member.as_ref().map_or(64, Str::len)
        + join.client.id.len() * 2
        + join.client.host.len()
        + protocols_weight(&join.protocols)
}

/// The size in bytes of a pending id.
pub(crate) fn pending_weight(id: &Str) -> usize {
    OVERHEAD + id.len()
}

pub(crate) fn protocols_weight(protocols: &[Protocol]) -> usize {
    let each = protocols.iter();
    each.map(|p| size_of::<Protocol>() + p.name.len() + p.metadata.len())
        .sum()
}

/// Copies the protocols, so that the request's frame can be freed. If a name occurs more than once, only its first
/// protocol is kept.
pub(crate) fn detached(protocols: &[Protocol]) -> Vec<Protocol> {
    let mut names = BTreeSet::new();
    let each = protocols.iter().filter(|p| names.insert(p.name.clone()));
    each.map(|p| Protocol {
        name: p.name.detached(),
        metadata: Bytes::copy_from_slice(&p.metadata),
    })
    .collect()
}

/// Returns a new member id: `INSTANCE-UUID` for a static member, `CLIENT-UUID` for a dynamic member.
pub(crate) fn new_id(join: &JoinGroup) -> Str {
    let prefix = join.instance.as_ref().unwrap_or(&join.client.id).as_str();
    let prefix = truncated(prefix, CLIENT_ID_IN_MEMBER_ID_MAX);
    format!("{prefix}-{}", hyphenated(join.new_member)).into()
}

/// Formats a UUID as Java does.
fn hyphenated(uuid: Uuid) -> String {
    let hex = format!("{:032x}", u128::from_be_bytes(*uuid.as_bytes()));
    let parts = [
        &hex[..8],
        &hex[8..12],
        &hex[12..16],
        &hex[16..20],
        &hex[20..],
    ];
    parts.join("-")
}
