//! The entries of the trash: what was deleted or changed, by whom, and what an undo needs (decision 0065).
//!
//! A deleted topic stays an ordinary topic under a [hidden name](hidden_name), and removed records stay in their logs
//! behind a later start offset. Replication, moves, repairs and the backup therefore know nothing of the trash.
//! Out of scope: when entries expire or give way, which the nodes decide.

#[cfg(test)]
pub(crate) mod tests;
mod wire;

use std::collections::BTreeMap;

use chronik_types::{
    LeaderEpoch, NodeId, Offset, PartitionId, Timestamp, TopicId, TopicName, Uuid,
};

const HIDDEN_INFIX: &str = ".deleted.";

/// Who made a change, and when.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Author {
    /// The principal, as in `User:alice`.
    pub user: String,
    /// The wall-clock time of the node that received the request.
    pub at: Timestamp,
}

/// One change that can be undone.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Entry {
    /// The id of a deleted topic, or else a random one.
    pub id: Uuid,
    /// Who made the change.
    pub author: Author,
    /// What the change removed.
    pub item: Item,
}

/// What a change removed.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Item {
    /// A whole topic.
    Topic(KeptTopic),
    /// The oldest records of some partitions.
    Records(KeptRecords),
    /// The positions of a group.
    Offsets(KeptOffsets),
}

/// A deleted topic.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct KeptTopic {
    /// The name that it had.
    pub name: TopicName,
    /// Set while an undo appends the records of a newer topic with that name.
    pub merge: Option<Merge>,
}

/// The progress of an undo whose topic name was in use again.
///
/// The records are copied in rounds. Round `n` copies the offsets from `sources[n]` to `sources[n + 1]` in a fixed
/// order, and places them from `targets[n]` on. Any node can therefore resume a round without a duplicate.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Merge {
    /// The topic that had the name when the undo began.
    pub newer: TopicId,
    /// What clients may do meanwhile.
    pub phase: Phase,
    /// The name of the partitioner that places the keys, or `None` if records keep their partition.
    pub partitioner: Option<String>,
    /// For each round, an offset in each partition of the newer topic.
    pub sources: Vec<Vec<Offset>>,
    /// For each round, an offset in each partition of the deleted topic. The first are its ends at the deletion.
    pub targets: Vec<Vec<Offset>>,
    /// The groups that have unread older records and finished newer ones. One offset cannot express both. Until
    /// [`Phase::Rejoining`] has ended, these are instead the groups that were running before it removed their members.
    pub lagging: Vec<String>,
}

/// The phases of a [`Merge`], in order.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Phase {
    /// Clients use the newer topic.
    Copying,
    /// The newer topic takes no new writes, so that its last records can be copied.
    Paused,
    /// The deleted topic has its name again and takes writes. No client reads it until the groups have their offsets.
    Rejoining,
    /// Groups read only the older records that they had not finished.
    CatchingUp,
    /// Like [`Self::Rejoining`], for the groups that have caught up.
    RejoiningAgain,
    /// Clients use the topic as usual. The newer topic is about to be deleted.
    Done,
}

impl Phase {
    /// Whether the deleted topic has its name again.
    #[must_use]
    pub const fn has_name(self) -> bool {
        !matches!(self, Self::Copying | Self::Paused)
    }
}

/// What a trim or a change of settings applied to.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Scope {
    /// One topic.
    Topic(TopicId),
    /// The settings of one node.
    Node(NodeId),
    /// The cluster's default settings.
    Cluster,
}

/// The records that a trim or a change of settings has removed from the clients' view.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct KeptRecords {
    /// What the change applied to.
    pub scope: Scope,
    /// The changed settings, with the values that they had in the scope. Empty for a trim.
    pub settings: Vec<(String, Option<String>)>,
    /// The removed records. A partition is dropped once its log no longer has them.
    pub ranges: BTreeMap<(TopicId, PartitionId), HiddenRange>,
    /// Whether the records are being deleted, so that the change can no longer be undone.
    pub is_purged: bool,
}

/// The removed records of one partition.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct HiddenRange {
    /// The start offset that clients saw before.
    pub from: Offset,
    /// The start offset that they see now.
    pub to: Offset,
    /// The leader epoch of the removal. Later records are never hidden, even if a data loss has reused their offsets.
    pub epoch: LeaderEpoch,
}

/// The positions that a group had before they were reset or deleted.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct KeptOffsets {
    /// The group id.
    pub group: String,
    /// Whether it is a share group.
    pub is_share_group: bool,
    /// What happened to them.
    pub change: OffsetsChange,
    /// Each offset with the consumer's metadata.
    pub offsets: BTreeMap<(TopicId, PartitionId), (Offset, String)>,
}

/// How a group lost its positions.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum OffsetsChange {
    /// A client that is not a member committed other offsets.
    Reset,
    /// The offsets were deleted.
    Deleted,
    /// The group was deleted.
    GroupDeleted,
}

/// A change of the trash. It needs level 28 of `chronik.version`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum AlterTrash {
    /// Adds entries of records or offsets, or extends those that have these ids.
    Add(Vec<Entry>),
    /// Undoes the deletion of a topic or of records. The flag leaves the settings as they are.
    Undo(Uuid, bool),
    /// Gives up these entries and their data.
    Purge(Vec<Uuid>),
    /// Reports the partitions of an entry whose logs no longer have its records.
    Release(Uuid, Vec<(TopicId, PartitionId)>),
    /// Advances the merge of this deleted topic, if it is in the first state. No second state ends it.
    Advance(TopicId, Box<(Merge, Option<Merge>)>),
}

impl Entry {
    /// The deleted topic, if this entry is one.
    #[must_use]
    pub const fn topic(&self) -> Option<&KeptTopic> {
        match &self.item {
            Item::Topic(topic) => Some(topic),
            Item::Records(_) | Item::Offsets(_) => None,
        }
    }

    /// The removed records, if this entry has any.
    #[must_use]
    pub const fn records(&self) -> Option<&KeptRecords> {
        match &self.item {
            Item::Records(records) => Some(records),
            Item::Topic(_) | Item::Offsets(_) => None,
        }
    }

    /// The group's positions, if this entry has any.
    #[must_use]
    pub const fn offsets(&self) -> Option<&KeptOffsets> {
        match &self.item {
            Item::Offsets(offsets) => Some(offsets),
            Item::Topic(_) | Item::Records(_) => None,
        }
    }

    /// An estimate of the memory that the entry takes on each node.
    #[must_use]
    pub fn bytes(&self) -> usize {
        512 + match &self.item {
            Item::Topic(_) => 0,
            Item::Records(records) => 64 * records.ranges.len(),
            Item::Offsets(kept) => {
                let offsets = kept.offsets.values();
                kept.group.len() + offsets.map(|(_, text)| 64 + text.len()).sum::<usize>()
            }
        }
    }
}

/// The name of a topic while it is in the trash: `NAME.deleted.ID`, with a long name cut short.
#[must_use]
pub fn hidden_name(name: &TopicName, id: TopicId) -> TopicName {
    name.with_suffix(&format!("{HIDDEN_INFIX}{id}"))
}

/// What the hidden names of all topics that had this name begin with.
pub(crate) fn hidden_prefix(name: &TopicName) -> TopicName {
    name.with_suffix(HIDDEN_INFIX)
}

/// Whether a name has the form of a hidden one, so that a deletion could need it.
pub(crate) fn has_hidden_form(name: &str) -> bool {
    name.rsplit_once(HIDDEN_INFIX)
        .is_some_and(|(_, id)| id.parse::<Uuid>().is_ok())
}

/// A quick test that is false for nearly every name that is not hidden.
pub(crate) fn may_be_hidden(name: &str) -> bool {
    name.contains(HIDDEN_INFIX)
}
