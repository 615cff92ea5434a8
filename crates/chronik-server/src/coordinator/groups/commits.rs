//! Reads the committed offsets of all groups, for the lag metric and the console's charts.

use std::collections::BTreeSet;
use std::sync::Arc;

use chronik_controller::MetadataImage;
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
        let mut seen = BTreeSet::new();
        for have_members in [true, false] {
            for shard in self.shards() {
                let image = Arc::clone(image);
                let left = groups_max - groups.len();
                let read_state = move |shard: &GroupShard| read(shard, &image, have_members, left);
                let read = self.runtime.read_state(shard, read_state).await;
                // A group appears in both passes if its last member leaves between them.
                let read = read.unwrap_or_default().into_iter();
                groups.extend(read.filter(|commits| seen.insert(commits.group.clone())));
            }
        }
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
    for (group, topic, partition, committed) in shard.offsets_of(have_members) {
        // The offsets of a deleted topic are skipped, because the coordinator is about to remove them.
        let Some(topic) = image
            .topic(topic)
            .filter(|topic| topic.partition(partition).is_some())
        else {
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
