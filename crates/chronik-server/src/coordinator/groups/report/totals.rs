//! Each group's lag and offsets as sums over its partitions, for the history behind the console's charts.

use chronik_controller::MetadataImage;
use chronik_coordinator::GroupShard;

use super::{GroupCoordinator, GroupOffset, OffsetsOf, SERIES_MAX, offsets};
use crate::telemetry::history::{GROUPS_MAX, GroupTotals};

impl GroupCoordinator {
    /// Reads at most [`SERIES_MAX`] offsets, those of groups with members first. A group is left out
    /// unless all its offsets are read and this node has an in-sync replica of each of its partitions.
    pub(crate) async fn totals(&self, image: &MetadataImage) -> Vec<(String, GroupTotals)> {
        let (mut groups, mut left) = (Vec::<(String, GroupTotals)>::new(), SERIES_MAX);
        for of in [OffsetsOf::GroupsWithMembers, OffsetsOf::GroupsWithout] {
            for shard in self.shards() {
                let look = move |shard: &GroupShard| offsets(shard, of, left + 1);
                let read = self.runtime.look(shard, look).await.unwrap_or_default();
                let cut = read.get(left).map(|offset| &offset.group);
                for group in read.chunk_by(|one, other| one.group == other.group) {
                    let name = &group[0].group;
                    // The last member of a group may have left between the two passes.
                    if Some(name) != cut && groups.iter().all(|(seen, _)| seen != name.as_str()) {
                        groups.extend(self.sum(image, group).map(|sum| (name.to_string(), sum)));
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

    fn sum(&self, image: &MetadataImage, offsets: &[GroupOffset]) -> Option<GroupTotals> {
        let mut totals = GroupTotals::default();
        for committed in offsets {
            let reach = self.reach(image, &committed.topic, committed.partition)?;
            totals.topics.insert(image.topic(&committed.topic)?.id);
            totals.partitions += 1;
            totals.lag += reach.lag(committed.offset).max(0);
            totals.high_watermarks += reach.high_watermark.get();
            // A client can commit any offset.
            totals.committed_offsets =
                (totals.committed_offsets).saturating_add(committed.offset.get());
        }
        Some(totals)
    }
}
