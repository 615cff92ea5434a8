//! The kinds of connection between two nodes, with their numbers in the handshake.

/// What a connection is for.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Channel {
    /// Votes, heartbeats and read barriers of the metadata log.
    Heartbeat,
    /// Entries of the metadata log.
    Append,
    /// Snapshots of the metadata log.
    Snapshot,
    /// Cluster formation, broker heartbeats and requests to the controller. Responses are sent in any order.
    Control,
    /// Replica fetches.
    Replication,
    /// Requests from a partition leader to a transaction coordinator, to verify that partitions are in a transaction.
    Verification,
    /// Transaction markers. They have their own connection, because a verification may wait for a marker.
    Markers,
    /// Requests of the console and the schema registry. They have their own connection, so that their large responses
    /// do not delay heartbeats.
    Console,
    /// The state and the dead letters of share groups.
    Share,
    /// Link probes, padded to be larger than one packet.
    Probe,
    /// Link probes without padding. They carry a node's health report even over a link that drops large packets or new
    /// connections.
    Report,
}

impl Channel {
    pub(super) const ALL: [Self; 11] = [
        Self::Heartbeat,
        Self::Append,
        Self::Snapshot,
        Self::Control,
        Self::Replication,
        Self::Verification,
        Self::Markers,
        Self::Console,
        Self::Share,
        Self::Probe,
        Self::Report,
    ];

    pub(super) const fn code(self) -> u8 {
        match self {
            Self::Heartbeat => 0,
            Self::Append => 1,
            Self::Snapshot => 2,
            Self::Control => 3,
            Self::Replication => 4,
            Self::Verification => 5,
            Self::Markers => 6,
            Self::Console => 7,
            Self::Share => 8,
            Self::Probe => 9,
            Self::Report => 10,
        }
    }

    /// Whether the channel's requests are served concurrently, so that responses come in any order.
    pub(crate) const fn is_concurrent(self) -> bool {
        matches!(
            self,
            Self::Control | Self::Verification | Self::Markers | Self::Console | Self::Share
        )
    }

    /// Whether the channel only tests the link. Its connections are opened and closed routinely, so a close does not
    /// mean that the peer has stopped.
    pub(crate) const fn is_probe(self) -> bool {
        matches!(self, Self::Probe | Self::Report)
    }

    pub(crate) fn from_code(code: u8) -> Option<Self> {
        Self::ALL.into_iter().find(|channel| channel.code() == code)
    }
}
