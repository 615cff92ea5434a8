//! Intents: changes that operators have requested and that the controller carries out over time. There are two kinds:
//! the requested state of a node, and the planned move of a partition.
//!
//! ```text
//! node intent:  maintenance bool, drain u8 (3 is followed by a directory id), vote option bool
//! planned move: target list of i32, cause u8
//! ```
//! Both exist from level 2 of `chronik.version`.

use chronik_types::codec::{DecodeError, Reader, Writer};
use chronik_types::{DirectoryId, NodeId};

/// The state that operators have requested for a node. It survives the node's restarts.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct NodeIntent {
    /// Whether the node is in maintenance, and so leads only the partitions that no other in-sync replica can lead.
    pub maintenance: bool,
    /// The node's stage of draining or removal.
    pub drain: Drain,
    /// Whether the node should be a voter of the metadata quorum; `None` leaves that unchanged.
    pub vote: Option<bool>,
}

/// The stages of a node's drain and removal.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Drain {
    /// The node is not draining, and may get new replicas.
    #[default]
    Off,
    /// The node gets no new replicas, and its existing ones move to other nodes.
    Draining,
    /// The node is drained, then removed from the voters, and then unregistered.
    Removing,
    /// The node was removed. It cannot register again with this data directory, but it can with an empty one.
    Removed(DirectoryId),
}

/// The planned move of a partition to other replicas. It stays in the image while the move is queued and while its
/// reassignment runs.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PlannedMove {
    /// The replicas afterwards, preferred leader first.
    pub target: Vec<NodeId>,
    /// The operation that planned it.
    pub cause: MoveCause,
}

/// The operation that planned a move.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum MoveCause {
    /// An operator named the replicas.
    Reassign = 0,
    /// The topic's replication factor changes.
    ReplicationFactor = 1,
    /// The cluster is being balanced.
    Rebalance = 2,
    /// A node is being drained or removed.
    Drain = 3,
}

impl MoveCause {
    const ALL: [Self; 4] = [
        Self::Reassign,
        Self::ReplicationFactor,
        Self::Rebalance,
        Self::Drain,
    ];

    /// Its name in messages and command output.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Reassign => "reassign",
            Self::ReplicationFactor => "replication-factor",
            Self::Rebalance => "rebalance",
            Self::Drain => "drain",
        }
    }
}

impl NodeIntent {
    /// Whether the node may get new replicas.
    #[must_use]
    pub fn takes_replicas(self) -> bool {
        self.drain == Drain::Off
    }

    pub(crate) fn write(self, w: &mut Writer) {
        w.bool(self.maintenance);
        match self.drain {
            Drain::Off => w.u8(0),
            Drain::Draining => w.u8(1),
            Drain::Removing => w.u8(2),
            Drain::Removed(directory) => {
                w.u8(3);
                w.uuid(directory.get());
            }
        }
        w.option(self.vote, Writer::bool);
    }

    pub(crate) fn read(r: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(Self {
            maintenance: r.bool()?,
            drain: match r.u8()? {
                0 => Drain::Off,
                1 => Drain::Draining,
                2 => Drain::Removing,
                3 => Drain::Removed(DirectoryId::new(r.uuid()?)),
                _ => {
                    return Err(DecodeError::Invalid {
                        what: "drain state",
                    });
                }
            },
            vote: r.option(Reader::bool)?,
        })
    }
}

impl PlannedMove {
    pub(crate) fn write(&self, w: &mut Writer) {
        w.list(self.target.iter().copied(), Writer::node);
        w.u8(self.cause as u8);
    }

    pub(crate) fn read(r: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let target = r.list(Reader::node)?;
        let cause = MoveCause::ALL.get(usize::from(r.u8()?));
        let cause = *cause.ok_or(DecodeError::Invalid {
            what: "cause of a move",
        })?;
        Ok(Self { target, cause })
    }
}
