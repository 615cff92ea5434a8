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
    /// Formation, broker heartbeats and requests to the controller. Responses leave in any order.
    Control,
    /// Replica fetches.
    Replication,
    /// Partition leaders that check a transaction with its coordinator.
    Verification,
    /// Transaction markers. A check may wait for a marker, so they share no connection.
    Markers,
    /// Requests of the console and the schema registry, whose large responses must not delay heartbeats.
    Console,
    /// The state and the dead letters of share groups.
    Share,
    /// Probes that are larger than a packet.
    Probe,
    /// The same reports without padding, which arrive where large packets or new connections do not.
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

    /// Whether its requests are served concurrently, so that responses come in any order.
    pub(crate) const fn is_concurrent(self) -> bool {
        matches!(
            self,
            Self::Control | Self::Verification | Self::Markers | Self::Console | Self::Share
        )
    }

    /// Whether it only tests the link. Its connections come and go, which says nothing about the peer's process.
    pub(crate) const fn is_probe(self) -> bool {
        matches!(self, Self::Probe | Self::Report)
    }

    pub(crate) fn from_code(code: u8) -> Option<Self> {
        Self::ALL.into_iter().find(|channel| channel.code() == code)
    }
}
