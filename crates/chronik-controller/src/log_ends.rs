//! The log ends of the replicas of offline partitions. An unclean election compares them in order to keep the most
//! records.
//!
//! ```text
//! replica: topic id, partition i32, node i32
//! log end: is usable bool, last epoch option i32, offset i64
//! ```
//! The nodes report their log ends for each election. The log ends are not part of the metadata log.

pub(crate) mod choice;

use std::cmp::Reverse;
use std::collections::BTreeMap;

use chronik_types::codec::{DecodeError, Reader, Writer};
use chronik_types::{CollectBTree, LeaderEpoch, NodeId, Offset, PartitionId, TopicId};

use crate::image::{MetadataImage, TopicImage};
use crate::record::{MAX_RECORDS_PER_USER_REQUEST, PartitionRegistration};

/// The end of one replica's log.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct LogEnd {
    /// Whether the node can read and write the log.
    pub is_usable: bool,
    /// The leader epoch of the last record; `None` if the log does not know it.
    pub last_epoch: Option<LeaderEpoch>,
    /// The log end offset.
    pub offset: Offset,
}

/// The log ends that the nodes have reported.
pub type LogEnds = BTreeMap<(TopicId, PartitionId, NodeId), LogEnd>;

impl LogEnd {
    /// Appends the encoded log end to `w`.
    pub fn write(self, w: &mut Writer) {
        w.bool(self.is_usable);
        w.option(self.last_epoch, |w, epoch| w.i32(epoch.get()));
        w.i64(self.offset.get());
    }

    /// Reads what [`Self::write`] wrote.
    pub fn read(r: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(Self {
            is_usable: r.bool()?,
            last_epoch: r.option(|r| r.i32().map(LeaderEpoch::new))?,
            offset: Offset::new(r.i64()?),
        })
    }
}

/// Returns the node with the longest log, or the first such node if there is a tie. A log without a leader epoch is
/// empty, because all records below its end offset were deleted. Such a log is compared by its end offset alone, so it
/// still wins against a log that ends earlier.
pub(crate) fn longest(ends: &[(NodeId, LogEnd)]) -> Option<NodeId> {
    let best = |has_epoch: bool| {
        let ends = ends.iter();
        ends.filter(|(_, end)| end.last_epoch.is_some() == has_epoch)
            .min_by_key(|(_, end)| Reverse((end.is_usable, end.last_epoch, end.offset)))
    };
    let both = best(true).into_iter().chain(best(false));
    let longest = both.min_by_key(|(_, end)| Reverse((end.is_usable, end.offset)));
    longest.map(|(node, _)| *node)
}

pub(crate) fn write(w: &mut Writer, ends: &LogEnds) {
    w.list(ends.iter(), |w, ((topic, partition, node), end)| {
        w.uuid(topic.get());
        w.i32(partition.get());
        w.node(*node);
        end.write(w);
    });
}

pub(crate) fn read(r: &mut Reader<'_>) -> Result<LogEnds, DecodeError> {
    let ends = r.list(|r| {
        let topic = TopicId::new(r.uuid()?);
        let partition = PartitionId::new(r.i32()?);
        Ok(((topic, partition, r.node()?), LogEnd::read(r)?))
    })?;
    Ok(ends.into_iter().collect_btree())
}

impl MetadataImage {
    /// Returns, for each node, the logs whose ends an unclean election compares. `topics` selects the partitions;
    /// `None` selects all.
    #[must_use]
    pub fn logs_to_compare(
        &self,
        topics: Option<&[(String, Vec<PartitionId>)]>,
    ) -> BTreeMap<NodeId, Vec<(TopicId, PartitionId)>> {
        let named = topics.into_iter().flatten();
        let named = named.filter_map(|(name, ids)| Some((self.topic(name)?, ids)));
        let named = named.flat_map(|(topic, ids)| ids.iter().map(move |id| (topic, *id)));
        let all = self.topics().take_while(|_| topics.is_none());
        let all = all.flat_map(|topic| topic.partitions().map(move |(id, _)| (topic, id)));
        let contested = named
            .chain(all)
            .filter_map(|(topic, id): (&TopicImage, PartitionId)| {
                let unclean_candidates = self.unclean_candidates(topic.partition(id)?);
                (!unclean_candidates.is_empty()).then_some(((topic.id, id), unclean_candidates))
            });
        let mut logs: BTreeMap<NodeId, Vec<_>> = BTreeMap::new();
        for (partition, unclean_candidates) in contested.take(MAX_RECORDS_PER_USER_REQUEST) {
            for node in unclean_candidates {
                logs.entry(node).or_default().push(partition);
            }
        }
        logs
    }

    /// Returns the running replicas of an offline partition, or an empty list if the partition has a leader.
    pub(crate) fn unclean_candidates(&self, state: &PartitionRegistration) -> Vec<NodeId> {
        let replicas = state
            .replicas
            .iter()
            .copied()
            .filter(|_| state.leader.is_none());
        replicas.filter(|node| self.is_active(*node)).collect()
    }
}
