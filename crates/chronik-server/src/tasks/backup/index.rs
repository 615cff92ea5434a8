//! Writes this node's index.

use chronik_remote::{ArchiveError, Folder, IndexedPartition, NodeIndex, Version};
use chronik_types::{LeaderEpoch, PartitionId, Timestamp};

use super::Context;

/// The newest snapshots of group offsets, and the partitions.
type Lists = (Vec<(PartitionId, Version)>, Vec<IndexedPartition>);

#[derive(Default)]
pub(super) struct IndexWriter {
    pub(super) is_due: bool,
    newest: Option<Version>,
    /// The last index with lists of its own.
    base: Option<(Version, Lists)>,
}

impl IndexWriter {
    pub(super) async fn write(
        &mut self,
        context: &Context,
        sampled: Timestamp,
        catalog: Option<Version>,
        lists: Lists,
    ) -> Result<(), ArchiveError> {
        let (archive, folder) = (&context.archive, Folder::Node(context.node.config.node_id));
        if self.newest.is_none() {
            self.newest = archive.versions(folder).await?.pop_last();
        }
        let mut index = NodeIndex {
            sampled,
            catalog,
            ..NodeIndex::default()
        };
        match &self.base {
            Some((base, same)) if *same == lists && archive.has(folder, *base).await? => {
                index.base = Some(*base);
            }
            // The sweep relies on this: no index names a base from before another one with lists.
            _ => (self.base, (index.groups, index.partitions)) = (None, lists),
        }
        let version = context.next_version(self.newest, LeaderEpoch::new(0));
        // A write that fails may have stored the object.
        self.newest = Some(version);
        archive.put(folder, version, &index).await?;
        if index.base.is_none() {
            self.base = Some((version, (index.groups, index.partitions)));
        }
        self.is_due = false;
        Ok(())
    }
}
