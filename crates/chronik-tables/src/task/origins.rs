//! Tracks which records a table is expected to get from each partition: those that the partition had when the writer
//! first saw it, and all later ones.
//!
//! Records that compaction had removed before then do not count as a gap.

use std::collections::BTreeMap;

use chronik_iceberg::Metadata;
use chronik_types::{Offset, PartitionId};

use crate::progress::{Gap, Log, Position, Progress};

/// The table property that lists `partition:high watermark when it was first seen`, separated by commas. A partition
/// that is not listed was empty.
const FIRST_ENDS: &str = "chronik.first-ends";

/// The bounds of each partition's log when this writer first saw it. They are kept in memory, because the store may not
/// accept the first commit until much later.
#[derive(Default)]
pub(super) struct Origins(BTreeMap<PartitionId, Log>);

impl Origins {
    pub(super) fn observe(&mut self, logs: &BTreeMap<PartitionId, Log>) {
        for (partition, log) in logs {
            self.0.entry(*partition).or_insert(*log);
        }
    }

    /// Adds the partitions that the table does not have yet.
    pub(super) fn add_new(&self, progress: &mut Progress, metadata: &mut Metadata) {
        let mut ends = first_ends(metadata);
        for (partition, log) in &self.0 {
            progress.positions.entry(*partition).or_insert_with(|| {
                ends.insert(*partition, log.high_watermark);
                Position {
                    offset: log.start,
                    epoch: log.epoch,
                }
            });
        }
        ends.retain(|partition, end| {
            progress
                .positions
                .get(partition)
                .is_some_and(|position| position.offset < *end)
        });
        let texts: Vec<_> = ends
            .iter()
            .map(|(partition, end)| format!("{partition}:{end}"))
            .collect();
        if texts.is_empty() {
            metadata.properties.remove(FIRST_ENDS);
        } else {
            metadata
                .properties
                .insert(FIRST_ENDS.to_owned(), texts.join(","));
        }
    }
}

/// Returns the parts of the `compacted` ranges that count as gaps: those whose records were written after the writer
/// first saw the partition.
pub(super) fn lost(metadata: &Metadata, mut compacted: Vec<Gap>) -> Vec<Gap> {
    let ends = first_ends(metadata);
    compacted.retain_mut(|gap| {
        gap.from = gap
            .from
            .max(ends.get(&gap.partition).copied().unwrap_or_default());
        gap.from < gap.to
    });
    compacted
}

fn first_ends(metadata: &Metadata) -> BTreeMap<PartitionId, Offset> {
    let parse = |text: &str| {
        let (partition, end) = text.split_once(':')?;
        Some((
            PartitionId::new(partition.parse().ok()?),
            Offset::new(end.parse().ok()?),
        ))
    };
    metadata
        .properties
        .get(FIRST_ENDS)
        .into_iter()
        .flat_map(|list| list.split(','))
        .filter_map(parse)
        .collect()
}
