//! Reads all committed offsets of each group. The offsets are recorded over time, and the console's charts show that
//! history.

use chronik_controller::MetadataImage;
use chronik_coordinator::GroupShard;
use chronik_types::{Offset, PartitionId, TopicId};

use super::{GroupCoordinator, GroupOffset, OffsetsOf, SERIES_MAX, offsets};
use crate::telemetry::history::GROUPS_MAX;

type Commits = Vec<((TopicId, PartitionId), Offset)>;

impl GroupCoordinator {
    /// Reads at most [`SERIES_MAX`] offsets, starting with the groups that have members. A group is left out unless all
    /// its offsets are read.
    pub(crate) async fn commits(&self, image: &MetadataImage) -> Vec<(String, Commits)> {
        let mut groups = Vec::<(String, Commits)>::new();
        let mut left = SERIES_MAX;
        let of_existing_topic = |committed: &GroupOffset| {
            let topic = image.topic(&committed.topic)?;
            Some(((topic.id, committed.partition), committed.offset))
        };
        for of in [OffsetsOf::GroupsWithMembers, OffsetsOf::GroupsWithout] {
            for shard in self.shards() {
                let read_state = move |shard: &GroupShard| offsets(shard, of, left + 1);
                let read = self
                    .runtime
                    .read_state(shard, read_state)
                    .await
                    .unwrap_or_default();
                let cut = read.get(left).map(|offset| &offset.group);
                for group in read.chunk_by(|previous, other| previous.group == other.group) {
                    let name = &group[0].group;
                    // Skips a group whose offsets were only partly read. Also skips a group that is already listed,
                    // which happens if its last member left between the two passes.
                    if Some(name) != cut && groups.iter().all(|(seen, _)| seen != name.as_str()) {
                        let commits = group.iter().filter_map(of_existing_topic);
                        groups.push((name.to_string(), commits.collect()));
                    }
                    if groups.len() == GROUPS_MAX {
                        return groups;
                    }
                }
                if cut.is_some() {
                    return groups;
                }
                left -= read.len();
            }
        }
        groups
    }
}
