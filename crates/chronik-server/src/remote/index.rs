//! Writes this node's index to the backup. The index lists the node's backed-up partitions and its snapshots of group
//! offsets. Out of scope: when to write it (`chronik-remote`: `rounds`).

use chronik_remote::{ArchiveError, Folder, IndexedPartition, NodeIndex, Version};
use chronik_types::{Instant, LeaderEpoch, PartitionId, Timestamp};

use super::context::Context;
use super::ownership::Writer;

/// The two lists in an index: the newest snapshots of group offsets, and the partitions.
type Lists = (Vec<(PartitionId, Version)>, Vec<IndexedPartition>);

#[derive(Default)]
struct IndexWriter {
    store_changes: u64,
    newest: Option<Version>,
    /// The base index, which is the last index that was written with the full lists. As long as the lists do not
    /// change, later indexes contain a reference to the base index instead of the lists.
    base: Option<(Version, Lists)>,
    /// When the base index is next read back and verified.
    read_back: Instant,
}

/// Writes the index whenever it is due, until the task is aborted.
pub(super) async fn run(context: &Context, signer: Writer) {
    let mut ticks = context.subscribe();
    let mut writer = IndexWriter::default();
    loop {
        let store_changes = ticks.next().await.store_changes;
        if writer.store_changes != store_changes {
            writer = IndexWriter {
                store_changes,
                ..IndexWriter::default()
            };
        }
        let Some(awaited) = context.rounds.lock().awaited() else {
            continue;
        };
        let mut led = context.remote.all_led();
        let is_writing = context.remote.backup_state.lock().is_writing(awaited.began);
        let is_busy = is_writing
            || led
                .iter()
                .any(|led| led.lock().upload.is_working_towards(awaited.sampled));
        let Some(sampled) = context.rounds.lock().begin_index(context.now(), is_busy) else {
            continue;
        };
        let mut partitions = Vec::new();
        led.retain(|led| {
            let indexed = led.lock().upload.indexed(led.partition_key(), sampled);
            partitions.extend(indexed);
            // A `covered` time of zero means that the partition has a manifest but its first backup is incomplete, so
            // the partition is not marked as indexed yet.
            indexed.is_some_and(|entry| entry.covered != Some(Timestamp::default()))
        });
        let written = Box::pin(writer.write(context, signer, sampled, partitions)).await;
        if written.is_ok() {
            led.iter().for_each(|led| led.lock().upload.on_indexed());
        }
        let (round, error) = {
            let mut rounds = context.rounds.lock();
            rounds.on_index_written(context.now(), written);
            (rounds.indexed(), rounds.error().map(str::to_owned))
        };
        let mut backup_state = context.remote.backup_state.lock();
        backup_state.indexed_round = round.map(|round| round.began);
        backup_state.index_error = error;
    }
}

impl IndexWriter {
    async fn write(
        &mut self,
        context: &Context,
        signer: Writer,
        sampled: Timestamp,
        partitions: Vec<IndexedPartition>,
    ) -> Result<(), ArchiveError> {
        let archive = &context.archive;
        let folder = Folder::Node(context.node.config.node_id);
        let (catalog, lists) = {
            let backup_state = context.remote.backup_state.lock();
            let snapshots = backup_state
                .snapshots
                .iter()
                .map(|(id, version)| (*id, *version));
            (backup_state.catalog, (snapshots.collect(), partitions))
        };
        if self.newest.is_none() {
            self.newest = archive.versions_with_copies(folder).await?.pop_last();
        }
        let mut index = NodeIndex {
            sampled,
            catalog,
            ..NodeIndex::default()
        };
        if let Some((base, _)) = self.base
            && context
                .needs_rewrite::<NodeIndex>(folder, base, &mut self.read_back)
                .await?
        {
            self.base = None;
        }
        match &self.base {
            Some((base, same)) if *same == lists && archive.has(folder, *base).await? => {
                index.base = Some(*base);
            }
            // Write the lists in full, and forget the old base index. The sweep assumes that an index refers only to
            // the most recent base index, never to an older one.
            _ => (self.base, (index.groups, index.partitions)) = (None, lists),
        }
        let version = signer
            .sign(
                context,
                context.next_version(self.newest, LeaderEpoch::new(0)),
            )
            .await;
        // The version is recorded first, because a failed write may still have stored the object.
        self.newest = Some(version);
        context.put_twice(folder, version, &index).await?;
        if index.base.is_none() {
            self.read_back = context.next_read_back();
            self.base = Some((version, (index.groups, index.partitions)));
        }
        Ok(())
    }
}
