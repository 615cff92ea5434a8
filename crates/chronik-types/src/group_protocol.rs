//! The group protocols in which the coordinator computes the assignment, and the features that enable them.

/// A group protocol of Kafka 4. The classic protocol needs no feature.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum GroupProtocol {
    /// Consumer groups (KIP-848).
    Consumer,
    /// Share groups (KIP-932).
    Share,
    /// Streams groups (KIP-1071).
    Streams,
}

impl GroupProtocol {
    /// Every group protocol.
    pub const ALL: [Self; 3] = [Self::Consumer, Self::Share, Self::Streams];
    /// The group type in ListGroups, and the prefix of its group configurations.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Consumer => "consumer",
            Self::Share => "share",
            Self::Streams => "streams",
        }
    }

    /// The feature that enables this protocol, from level 1 on.
    pub const fn feature(self) -> &'static str {
        match self {
            Self::Consumer => "group.version",
            Self::Share => "share.version",
            Self::Streams => "streams.version",
        }
    }

    /// The highest level of this protocol's feature. Level 2 of `share.version` adds dead-letter topics.
    pub const fn newest_level(self) -> i16 {
        match self {
            Self::Consumer | Self::Streams => 1,
            Self::Share => 2,
        }
    }
}
