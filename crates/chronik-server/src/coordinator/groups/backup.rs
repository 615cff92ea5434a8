//! Reads all committed offsets of a shard, so that they can be backed up.

use std::sync::Arc;

use chronik_controller::MetadataImage;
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
    let positions = view
        .offsets
        .into_iter()
        .filter_map(|(topic, id, committed)| {
            let topic = image
                .topic(&topic)
                .filter(|topic| image.is_backed_up(&topic.name))?;
            Some(Position {
                partition_key: (committed.topic_id.unwrap_or(topic.id), id),
                offset: committed.offset,
                metadata: committed.metadata.unwrap_or_default().into(),
            })
        });
    let positions: Vec<_> = positions.collect();
    (!positions.is_empty()).then(|| GroupOffsets {
        name: id.to_owned(),
        group_type: view.group_type.to_owned(),
        positions,
    })
}
