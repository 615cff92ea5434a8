//! Copies one partition back to the source.
//!
//! The target's committed records are written to the source without gaps, so the n-th record since the promotion gets
//! the n-th offset from a base offset. The base offset is the source's end offset at the promotion, moved past any
//! later abort markers and past the tombstones that [`super::deleted`] adds.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use bytes::Bytes;
use chronik_protocol::{Codec, Record};
use chronik_types::IsolationLevel::{ReadCommitted, ReadUncommitted};

use super::deleted::Keys;
use super::writer::Writer;
use crate::endpoint::Endpoint;
use crate::error::Error;
use crate::migration::Migration;
use crate::reader::{ReadError, Reader};
use crate::route::{Bounds, Partition};

/// The type field of a commit marker, which follows the version in the key of a control record.
const COMMIT_MARKER: [u8; 2] = [0, 1];

pub(super) struct PartitionCopyBack {
    pub(super) partition: Partition,
    /// Whether the target's log start offset is beyond the end offset at the promotion.
    pub(super) is_trimmed: bool,
    /// The target's offset range whose records the source still lacks.
    rest: Range<i64>,
    /// The source's offset range of the records that have been copied back.
    copied: Range<i64>,
    promoted_end: i64,
    /// The keys that need a new tombstone.
    deleted: BTreeSet<Bytes>,
    /// The groups' offsets at the target that are not translated yet, because copying has not reached them.
    positions: BTreeSet<i64>,
    translated: BTreeMap<i64, i64>,
}

fn text(error: ReadError) -> String {
    match error {
        ReadError::Trimmed => "retention deleted records while they were read".to_owned(),
        ReadError::Failed(text) => text,
    }
}

async fn next(reader: &mut Reader<'_>) -> Result<Option<Record>, String> {
    reader.next_whole().await.map_err(text)
}

/// Whether two records are equal. Timestamps are not compared, because the source may have replaced them.
fn is_same(a: &Record, b: &Record) -> bool {
    (&a.key, &a.value, &a.headers) == (&b.key, &b.value, &b.headers)
}

impl PartitionCopyBack {
    /// Compares the partition in both clusters, and finds where copying back continues. The error says why the source's
    /// partition cannot be continued.
    pub(super) async fn compare(
        migration: &Migration<'_>,
        partition: &Partition,
        original: Bounds,
        copy: Bounds,
        mut positions: BTreeSet<i64>,
    ) -> Result<Self, String> {
        let Migration { source, target, .. } = migration;
        let promoted_end = partition
            .topic
            .promoted_end(partition.id.get())
            .unwrap_or(0);
        if original.end < promoted_end {
            return Err(format!(
                "the source was truncated: it ends at offset {}, and was copied up to {promoted_end}",
                original.end
            ));
        }
        let gained = promoted_end.max(original.start)..original.end;
        let mut theirs = Reader::new(source, partition, ReadCommitted, gained.clone());
        let mut their_next = next(&mut theirs).await?;
        let first = their_next
            .as_ref()
            .map_or(original.end, |record| record.offset);
        let aborted_end = aborted_end(source, partition, gained.start..first).await?;
        let mut base = aborted_end.unwrap_or(promoted_end);
        let mut deleted = BTreeSet::new();
        let keys = Keys::of_target(target, partition, copy, promoted_end).await;
        if let Some(keys) = keys.map_err(text)? {
            while let Some(tombstone) = their_next.take_if(|record| keys.is_new_tombstone(record)) {
                (base, their_next) = (tombstone.offset + 1, next(&mut theirs).await?);
            }
            if base == original.end {
                let found = keys.deleted(source, partition, original.start..base).await;
                deleted = found.map_err(text)?;
            }
        }
        let mut this = Self {
            partition: partition.clone(),
            is_trimmed: copy.start > promoted_end,
            rest: promoted_end.max(copy.start)..copy.end,
            copied: base..base,
            promoted_end,
            deleted,
            positions: positions.split_off(&promoted_end),
            translated: BTreeMap::new(),
        };
        let mut ours = Reader::new(target, partition, ReadCommitted, this.rest.clone());
        while this.copied.end < original.end {
            let offset = this.copied.end;
            let their = their_next.take_if(|record| record.offset == offset);
            let our = next(&mut ours).await?.filter(|our| match &their {
                Some(their) => is_same(our, their),
                // The source has no record at this offset. Assume that retention or compaction removed it, but only if
                // a later record still exists.
                None => their_next.is_some(),
            });
            let Some(our) = our else {
                let cause = if this.is_trimmed || partition.topic.tombstone_retention.is_some() {
                    ", or the target has deleted records that an earlier run copied back"
                } else {
                    ""
                };
                return Err(format!(
                    "the source has had other writes since the promotion, at offset {offset} or later{cause}"
                ));
            };
            this.map_next_record(our.offset);
            if their.is_some() {
                their_next = next(&mut theirs).await?;
            }
        }
        Ok(this)
    }

    /// Maps the target's record at `offset` to the next offset of the source, and translates the groups' offsets up to
    /// that record.
    fn map_next_record(&mut self, offset: i64) {
        while let Some(position) = self
            .positions
            .first()
            .copied()
            .filter(|position| *position <= offset)
        {
            self.positions.remove(&position);
            self.translated.insert(position, self.copied.end);
        }
        self.rest.start = offset + 1;
        self.copied.end += 1;
    }

    pub(super) const fn records_at_source(&self) -> u64 {
        self.copied.end.abs_diff(self.copied.start)
    }

    pub(super) async fn write_rest(
        &mut self,
        target: &Endpoint,
        mut writer: Writer<'_>,
    ) -> Result<(), Error> {
        let partition = self.partition.clone();
        let failed = |text: String| Error::Failed(format!("{partition}: {text}"));
        for key in std::mem::take(&mut self.deleted) {
            let tombstone = Record {
                offset: self.copied.end,
                timestamp: target.clock.wall().as_millis(),
                key: Some(key),
                value: None,
                headers: Vec::new(),
            };
            writer
                .push(self.copied.end, &tombstone, Codec::None)
                .await?;
            self.copied.end += 1;
        }
        let mut ours = Reader::new(target, &partition, ReadCommitted, self.rest.clone());
        while let Some(record) = next(&mut ours).await.map_err(failed)? {
            writer.push(self.copied.end, &record, ours.codec()).await?;
            self.map_next_record(record.offset);
        }
        writer.flush().await
    }

    /// Translates a group's offset at the target to the source's offset. It is valid only after all records are
    /// written.
    pub(super) fn translate(&self, offset: i64) -> i64 {
        match self.translated.get(&offset) {
            _ if offset < self.promoted_end => offset,
            Some(translated) => *translated,
            None => self.copied.end,
        }
    }
}

/// Returns the offset after the last abort marker in `range`, which must contain no committed record. Such markers
/// exist after a forced promotion, when the source aborts the transactions that were open.
async fn aborted_end(
    source: &Endpoint,
    partition: &Partition,
    range: Range<i64>,
) -> Result<Option<i64>, String> {
    let mut reader = Reader::new(source, partition, ReadUncommitted, range);
    let mut end = None;
    while let Some(batch) = reader.next_batch().await.map_err(text)? {
        if !batch.header.is_control() {
            continue;
        }
        let markers = reader.records_of(&batch).map_err(text)?;
        let mut keys = markers.iter().filter_map(|marker| marker.key.as_ref());
        if keys.any(|key| key.get(2..4) == Some(&COMMIT_MARKER[..])) {
            return Err(format!(
                "the source has committed a transaction since the promotion, at offset {}",
                batch.header.base_offset
            ));
        }
        end = Some(batch.header.next_offset());
    }
    Ok(end)
}
