//! Reads all committed offsets of a shard, so that they can be backed up.

use std::sync::Arc;

use chronik_controller::{MetadataImage, TopicImage};
use chronik_coordinator::GroupShard;
use chronik_remote::{GroupOffsets, Position};
use chronik_types::{ErrorCode, PartitionId};

use super::GroupCoordinator;

impl GroupCoordinator {
    /// Returns the groups that have offsets for backed-up topics, ordered by name. Fails while the shard is loading.
    pub(crate) async fn offsets_to_back_up(
        &self,
        shard: PartitionId,
        image: Arc<MetadataImage>,
    ) -> Result<Vec<GroupOffsets>, ErrorCode> {
        let read_state = move |shard: &GroupShard| {
            let groups = shard.group_ids().filter_map(|id| group(shard, id, &image));
            groups.collect()
        };
        self.runtime.read_state(shard, read_state).await
    }
}

fn group(shard: &GroupShard, id: &str, image: &MetadataImage) -> Option<GroupOffsets> {
    let view = shard.group(id, usize::MAX)?;
    let is_backed_up = |topic: &&TopicImage| image.is_backed_up(&topic.name);
    // A share group's entries in `offsets` are for its lag. They lie beyond unfinished records.
    let positions: Vec<_> = if view.share_offsets.is_empty() {
        let positions = view
            .offsets
            .into_iter()
            .filter_map(|(topic, id, committed)| {
                let topic = image.topic(&topic).filter(is_backed_up)?;
                Some(Position {
                    partition_key: (committed.topic_id.unwrap_or(topic.id), id),
                    offset: committed.offset,
                    metadata: committed.metadata.unwrap_or_default().into(),
                    failed_jobs: Vec::new(),
                })
            });
        positions.collect()
    } else {
        let offsets = view.share_offsets.iter().filter(|offset| {
            image
                .topic_by_id(offset.topic)
                .filter(is_backed_up)
                .is_some()
        });
        let positions = offsets.map(|offset| Position {
            partition_key: (offset.topic, offset.partition),
            offset: offset.start,
            metadata: String::new(),
            failed_jobs: offset
                .failed
                .pages()
                .map(|page| (page.name(), page.bytes().clone()))
                .collect(),
        });
        positions.collect()
    };
    (!positions.is_empty()).then(|| GroupOffsets {
        name: id.to_owned(),
        group_type: view.group_type.to_owned(),
        positions,
    })
}
