//! Reads the committed offsets of all groups, for the lag metric and the console's charts.

use std::sync::Arc;

use chronik_controller::{MetadataImage, TopicImage};
use chronik_coordinator::GroupShard;
use chronik_protocol::Str;
use chronik_types::Offset;

use super::GroupCoordinator;
use crate::replica::replication::TopicIdPartition;

/// All committed offsets of one group. The offsets of one topic are adjacent.
pub(crate) struct GroupCommits {
    pub(crate) group: Str,
    pub(crate) offsets: Vec<(TopicIdPartition, Offset)>,
}

impl GroupCoordinator {
    /// Reads the offsets of at most `groups_max` groups, starting with the groups that have members. A shard that is
    /// loading is skipped.
    pub(crate) async fn commits(
        &self,
        image: &Arc<MetadataImage>,
        groups_max: usize,
    ) -> Vec<GroupCommits> {
        let mut groups = Vec::new();
        let mut without_members = Vec::new();
        for shard in self.shards() {
            let image = Arc::clone(image);
            let read_state = move |shard: &GroupShard| {
                [true, false].map(|have_members| read(shard, &image, have_members, groups_max))
            };
            let [with, without] = self
                .runtime
                .read_state(shard, read_state)
                .await
                .unwrap_or_default();
            groups.extend(with);
            without_members.extend(without);
        }
        groups.extend(without_members);
        groups.truncate(groups_max);
        groups
    }
}

fn read(
    shard: &GroupShard,
    image: &MetadataImage,
    have_members: bool,
    groups_max: usize,
) -> Vec<GroupCommits> {
    let mut groups = Vec::<GroupCommits>::new();
    let mut known: Option<&TopicImage> = None;
    for (group, topic, partition, committed) in shard.offsets_of(have_members) {
        known = known
            .filter(|known| known.name.as_str() == topic)
            .or_else(|| image.live_topic(topic));
        // The offsets of a deleted topic are skipped, because the coordinator is about to remove them.
        let Some(topic) = known.filter(|topic| topic.partition(partition).is_some()) else {
            continue;
        };
        let offset = ((topic.id, partition), committed.offset);
        if let Some(last) = groups.last_mut().filter(|last| last.group == *group) {
            last.offsets.push(offset);
        } else if groups.len() < groups_max {
            groups.push(GroupCommits {
                group: group.clone(),
                offsets: vec![offset],
            });
        } else {
            break;
        }
    }
    groups
}
