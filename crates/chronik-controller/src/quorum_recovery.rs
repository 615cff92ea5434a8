//! The record that `chronik cluster recover` leaves in the metadata.
//!
//! ```text
//! node i32, time i64, last index u64, lost voters (list of node i32, directory 16 bytes)
//! ```
//! Out of scope: the changes that a recovery makes (`controller/recovery.rs`).

use std::collections::BTreeSet;

use chronik_types::codec::{DecodeError, Reader, Writer};
use chronik_types::{CollectBTree, DirectoryId, LogIndex, NodeId, Timestamp};

/// One recovery from the loss of a majority of the voters. It is kept in the metadata permanently.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct QuorumRecovery {
    /// The surviving node whose metadata log was continued.
    pub node: NodeId,
    /// The time of the recovery, by the surviving node's clock.
    pub time: Timestamp,
    /// The last index of the surviving node's log. Any later entries that the lost voters had are gone.
    pub last_index: LogIndex,
    /// The data directories that may never take part in the cluster again.
    pub lost_voters: BTreeSet<(NodeId, DirectoryId)>,
}

impl QuorumRecovery {
    pub(crate) fn write(&self, w: &mut Writer) {
        w.node(self.node);
        w.i64(self.time.as_millis());
        w.u64(self.last_index.get());
        w.list(self.lost_voters.iter(), |w, (node, directory)| {
            w.node(*node);
            w.uuid(directory.get());
        });
    }

    pub(crate) fn read(r: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(Self {
            node: r.node()?,
            time: Timestamp::from_millis(r.i64()?),
            last_index: LogIndex::new(r.u64()?),
            lost_voters: r
                .list(|r| Ok((r.node()?, DirectoryId::new(r.uuid()?))))?
                .into_iter()
                .collect_btree(),
        })
    }
}
