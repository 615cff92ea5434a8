//! Forces a new set of voters on a node whose quorum has lost its majority.
//!
//! The node builds a snapshot itself and installs it, as if a leader of a much later term had sent it. That is one
//! durable step: after a crash the node has either its old log or the recovered one. The other survivors get the
//! snapshot through ordinary replication. This breaks I4 for the entries that only the lost voters have, so the caller
//! must keep those voters out. Out of scope: deciding whether the majority is lost.

use std::collections::{BTreeMap, BTreeSet};

use chronik_controller::{MetadataEntry, MetadataImage, MetadataRecord};
use chronik_io::task::BoxFuture;
use chronik_types::{DirectoryId, LogIndex, Uuid};
use openraft::async_runtime::WatchReceiver as _;
use openraft::{EntryPayload, Membership, Snapshot};

use super::RaftNode;
use super::membership::MembershipError;
use crate::types::{Address, Member, SnapshotMeta, StoredMembership, Vote};
use crate::wire::{log_id, term_of};

/// The number of terms that a forced recovery skips. It is large enough to exceed any term that the lost voters may
/// have reached without this node.
const TERM_GAP: u64 = 1_000_000;
/// The number of indexes that a forced recovery skips. It is large enough to exceed any index that the lost voters may
/// have used. A broker epoch is the index of an entry, so the gap ensures that no broker epoch is assigned twice.
const INDEX_GAP: u64 = 1_000_000_000;

/// The last entry of a log. Of two logs, the one with the greater position is more complete.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct LogPosition {
    /// The term in which the entry was written.
    pub term: u64,
    /// The entry's index.
    pub index: LogIndex,
}

/// The state and the members with which [`RaftNode::force_quorum`] restarts the quorum from a surviving node's log.
#[derive(Clone, Debug)]
pub struct ForcedQuorum {
    /// The result of [`RaftNode::image_of_whole_log`].
    pub image: MetadataImage,
    /// The records to apply to `image`.
    pub records: Vec<MetadataRecord>,
    /// The new voters.
    pub voters: BTreeSet<Member>,
    /// Voters and learners.
    pub members: BTreeMap<Member, Address>,
}

impl RaftNode {
    /// Where this node's log ends; `None` if it is empty.
    #[must_use]
    pub fn log_position(&self) -> Option<LogPosition> {
        self.inner.log.last().map(|last| LogPosition {
            term: term_of(&last),
            index: LogIndex::new(last.index),
        })
    }

    /// Whether these members could elect a leader. During a change of voters, that requires a majority of both the old
    /// and the new voters.
    #[must_use]
    pub fn is_majority(&self, members: &BTreeSet<Member>) -> bool {
        let metrics = self.inner.raft.metrics();
        let config = metrics.borrow_watched().membership_config.clone();
        let mut voter_sets = config.membership().get_joint_config().iter();
        voter_sets.all(|voters| voters.intersection(members).count() * 2 > voters.len())
    }

    /// The image with all entries of this node's log, including those that it does not know to be
    /// committed: the lost voters may have committed them.
    #[must_use]
    pub fn image_of_whole_log(&self) -> MetadataImage {
        // The entries are read before the image, so that a concurrent purge cannot leave a gap between the two.
        let entries = self.inner.log.entries();
        let mut image = MetadataImage::clone(&self.inner.image.borrow());
        for entry in entries {
            let index = LogIndex::new(entry.log_id.index);
            match entry.payload {
                _ if Some(index) <= image.applied() => {}
                EntryPayload::Normal(metadata) => drop(image.apply(index, &metadata)),
                EntryPayload::Blank | EntryPayload::Membership(_) => image.skip(index),
            }
        }
        image
    }

    /// Replaces this node's log and voters with `quorum`. Returns the log's new last index once the change is durable.
    /// Does not wait for a leader to be elected.
    pub fn force_quorum(
        &self,
        quorum: ForcedQuorum,
    ) -> BoxFuture<'_, Result<LogIndex, MembershipError>> {
        Box::pin(async move {
            let mut image = quorum.image;
            let (Some(last), Some(decided_on)) = (image.applied(), image.last_decision()) else {
                return Err(MembershipError::new("the metadata log is empty"));
            };
            let index = LogIndex::new(last.get() + INDEX_GAP);
            image.apply(index, &MetadataEntry::decided(decided_on, quorum.records));
            let term = self.inner.leadership.borrow().term + TERM_GAP;
            let id = Some(log_id(term, index.get()));
            let membership = Membership::new(vec![quorum.voters], quorum.members);
            let membership = membership.map_err(MembershipError::new)?;
            let snapshot = Snapshot {
                meta: SnapshotMeta {
                    last_log_id: id,
                    last_membership: StoredMembership::new(id, membership),
                },
                snapshot: image.encode(),
            };
            // The snapshot needs a made-up sender, because openraft accepts snapshots only from another member. Use
            // this node's id with a directory id that no real directory has.
            let sender = Member {
                directory_id: DirectoryId::new(Uuid::from_bytes([0xff; 16])),
                ..self.member()
            };
            let vote = Vote::new_committed(term, sender);
            let installed = self.inner.raft.install_full_snapshot(vote, snapshot);
            let response = self.seeded(installed).await;
            if response.map_err(MembershipError::new)?.vote != vote {
                return Err(MembershipError::new("another recovery came first"));
            }
            let applied = self.wait_applied(index).await;
            applied.map_err(MembershipError::new)?;
            self.inner.log.flush().await.map_err(MembershipError::new)?;
            self.elect_if_alone().await;
            Ok(index)
        })
    }
}
