//! Repairs a log from the store, as an alternative to the other replicas (decision 0016).
//!
//! Upholds invariant I2: batches are returned only if the store and the local log have the same history. The histories
//! match if both have the same leader epoch at some offset at or after the end of the batches.
//!
//! Upholds invariant I11: if a compacted log has removed a tombstone, a repair does not restore the deleted value. The
//! only exception is when the store's copy of the tombstone is damaged.
//!
//! Out of scope: a partition's earlier generations in the store. Each of those holds a history that an unclean election
//! has ended.

use std::ops::Range;

use bytes::{Bytes, BytesMut};
use chronik_io::task::blocking;
use chronik_log::LogRead;
use chronik_protocol::BatchIter;
use chronik_remote::{Archive, ArchiveError, Manifest, PartitionKey};
use chronik_types::{AnyError, LeaderEpoch, Offset, ProducerId, Uuid};

use super::Remote;
use super::obsolete_records::ObsoleteRecords;
use super::reader::RESPONSE_MAX;
use crate::replica::partition::Partition;

/// The size of one read request to the store.
const SPAN_BYTES: u64 = 2 << 20;
const SCAN_BYTES: usize = 2 << 20;

/// Why the store has returned no batches.
#[derive(Debug)]
pub(crate) enum StoreError {
    /// The store does not respond, or refuses the request. It may still have the records.
    Unavailable(String),
    /// The object with the records is missing or corrupt. The records from `next` on may be intact.
    Damaged { next: Offset },
}

/// The newest intact manifest of one partition, and its chunks.
pub(crate) struct StoredLog<'a> {
    archive: &'a Archive,
    key: PartitionKey,
    pub(super) manifest: Manifest,
}

/// Batches read from the store. `later_epochs` holds pairs of an offset and its leader epoch, for offsets at or after
/// the end of the batches. Comparing these pairs with the local log shows whether both have the same history.
pub(super) struct StoredBatches {
    pub(super) read: LogRead,
    later_epochs: Vec<(Offset, LeaderEpoch)>,
}

impl Remote {
    /// Whether this partition is backed up to the store.
    pub(crate) fn backs_up(&self, partition: &Partition) -> bool {
        self.archive().is_some()
            && !partition.topic.is_internal()
            && self.node.image().is_backed_up(&partition.topic)
    }

    /// The store's copy of a partition, if it has one.
    pub(crate) async fn stored_log(
        &self,
        partition: &Partition,
    ) -> Result<Option<StoredLog<'_>>, AnyError> {
        let Some(archive) = self.archive().filter(|_| !partition.topic.is_internal()) else {
            return Ok(None);
        };
        match StoredLog::open(archive, partition.key(), partition.store()).await {
            // An unavailable store is ignored if the partition's backup is turned off. The store might still have an
            // older copy, but the repair should not wait for that.
            Err(_) if !self.backs_up(partition) => Ok(None),
            opened => opened,
        }
    }
}

impl<'a> StoredLog<'a> {
    /// Opens a partition in the store. `store_id` is the id that the topic has recorded, if the topic is tiered. Fails
    /// if the store has no id or a different id. Both cases suggest that this is the wrong store, such as an empty
    /// mount point.
    pub(super) async fn open(
        archive: &'a Archive,
        key: PartitionKey,
        store_id: Option<Uuid>,
    ) -> Result<Option<Self>, AnyError> {
        let requests = async {
            tokio::try_join!(biased; archive.store_ids(), archive.newest_intact_manifest(key))
        };
        let (ids, manifest) = with_timeout(requests, Offset::ZERO)
            .await
            .map_err(|error| match error {
                StoreError::Unavailable(reason) => reason,
                StoreError::Damaged { .. } => "its listing is damaged".to_owned(),
            })?;
        if ids.least().is_none() {
            return Err(
                "it has no backup of this cluster; check chronik.remote.url and its mount".into(),
            );
        }
        store_id.map_or(Ok(()), |id| ids.check(id))?;
        Ok(manifest.map(|manifest| Self {
            archive,
            key,
            manifest,
        }))
    }

    /// The range of offsets in the store.
    pub(crate) fn offsets(&self) -> Range<Offset> {
        self.manifest.log_start..self.manifest.end()
    }

    /// The offset below which compaction may have removed tombstones and transaction markers from the stored batches.
    pub(crate) const fn removal_offset(&self) -> Offset {
        self.manifest.removal
    }

    /// Reads replacement batches for the corrupt range `offsets` of the local log. The read begins at the start of the
    /// range and returns about `bytes_max` bytes. Returns `None` if the store cannot supply the batches.
    pub(crate) async fn read_for(
        &self,
        partition: &Partition,
        offsets: Range<Offset>,
        bytes_max: usize,
    ) -> Result<Option<LogRead>, StoreError> {
        let start = offsets.start;
        let log = partition.compacted();
        match self.read_matching(partition, offsets, bytes_max).await? {
            Some(read) if log.removal > self.manifest.removal.max(start) => self
                .compact(read, log.cleaned.max(log.removal))
                .await
                .map(Some),
            read => Ok(read),
        }
    }

    /// Removes the obsolete (superseded or aborted) records from `read`. To find those records, this method scans the
    /// stored batches up to the offset `cleaned`.
    async fn compact(&self, read: LogRead, cleaned: Offset) -> Result<LogRead, StoreError> {
        let LogRead {
            mut batches,
            next_offset,
        } = read;
        let invalid = |_| StoreError::Damaged { next: next_offset };
        let own = batches.clone();
        let mut obsolete = blocking(move || ObsoleteRecords::among(own))
            .await
            .map_err(invalid)?;
        let mut next = next_offset;
        let end = self.manifest.end();
        loop {
            obsolete = blocking(move || obsolete.observe(&batches).map(|()| obsolete))
                .await
                .map_err(invalid)?;
            if next >= cleaned.min(end) {
                let batches = blocking(move || obsolete.remove()).await.map_err(invalid)?;
                return Ok(LogRead {
                    batches,
                    next_offset,
                });
            }
            (batches, next) = match self.read(next..end, SCAN_BYTES).await {
                Ok(later) => later.map_or((Bytes::new(), end), |later| {
                    (later.read.batches, later.read.next_offset)
                }),
                Err(StoreError::Damaged { next: intact }) => {
                    (Bytes::new(), intact.max(next.next()))
                }
                Err(unavailable) => return Err(unavailable),
            };
        }
    }

    /// Reads batches from the store without compacting them. Returns `None` if the store and the local log have
    /// different histories, or if the store may have removed a tombstone that the local log still needs.
    async fn read_matching(
        &self,
        partition: &Partition,
        offsets: Range<Offset>,
        bytes_max: usize,
    ) -> Result<Option<LogRead>, StoreError> {
        if self.manifest.removal > partition.compacted().cleaned.max(offsets.start) {
            return Ok(None);
        }
        let log_end = partition.log_offsets().log_end;
        let is_in_log = |(offset, epoch): &(Offset, LeaderEpoch)| {
            *offset < log_end && partition.epoch_at(*offset) == Some(*epoch)
        };
        let stored = self.read(offsets, bytes_max).await?;
        Ok(stored
            .filter(|stored| stored.later_epochs.iter().any(is_in_log))
            .map(|stored| stored.read))
    }

    /// Returns the first offset in the corrupt range `offsets` for which the store can supply intact batches.
    pub(crate) async fn first_intact(
        &self,
        partition: &Partition,
        offsets: Range<Offset>,
    ) -> Result<Option<Offset>, AnyError> {
        let mut from = offsets.start.max(self.manifest.log_start);
        while from < offsets.end {
            match self.read_matching(partition, from..offsets.end, 1).await {
                Ok(read) => return Ok(read.map(|_| from)),
                Err(StoreError::Damaged { next }) => from = next.max(from.next()),
                Err(StoreError::Unavailable(reason)) => return Err(reason.into()),
            }
        }
        Ok(None)
    }

    /// Reads whole batches, starting with the one that contains the start of `offsets`. Stops at a damaged block or
    /// after about `bytes_max` bytes.
    pub(super) async fn read(
        &self,
        offsets: Range<Offset>,
        bytes_max: usize,
    ) -> Result<Option<StoredBatches>, StoreError> {
        if !self.offsets().contains(&offsets.start) {
            return Ok(None);
        }
        let end = offsets.end.min(self.manifest.end());
        let mut batches = BytesMut::new();
        let mut next = offsets.start;
        let mut later_epochs = Vec::new();
        let mut span_bytes = SPAN_BYTES.min(bytes_max as u64);
        while next < end && batches.len() < bytes_max {
            let (span, span_end) = match self.read_span(next, span_bytes).await {
                Ok(read) => read,
                // Retry one block at a time, to find out which blocks are intact.
                Err(StoreError::Damaged { .. }) if span_bytes > 1 => {
                    span_bytes = 1;
                    continue;
                }
                Err(error) if batches.is_empty() => return Err(error),
                Err(_) => break,
            };
            for (at, header) in BatchIter::new(&span).map_while(Result::ok) {
                let last = Offset::new(header.next_offset() - 1);
                if last >= next && last < end {
                    batches.extend_from_slice(&span[at..at + header.size()]);
                    later_epochs.clear();
                }
                later_epochs.push((last, LeaderEpoch::new(header.partition_leader_epoch)));
            }
            next = span_end.min(end);
        }
        let last = BatchIter::new(&batches).map_while(Result::ok).last();
        let last_end = last.map(|(_, header)| Offset::new(header.next_offset()));
        // If the read has reached the end of `offsets`, the result ends at that offset, even if the offset lies in a
        // gap between batches. If the read stopped earlier, the result ends with the last batch that was read.
        let Some(next_offset) = (next == offsets.end).then_some(next).or(last_end) else {
            return Ok(None);
        };
        let later = self
            .manifest
            .entries()
            .filter(|entry| entry.end >= next_offset);
        later_epochs.extend(later.map(|entry| (entry.end.plus(-1), entry.last_epoch)));
        let read = LogRead {
            batches: batches.freeze(),
            next_offset,
        };
        Ok(Some(StoredBatches { read, later_epochs }))
    }

    /// Returns whether the producer's transaction that contains the given offset was aborted. The outcome is always
    /// decided, because the store holds only completed transactions.
    pub(super) async fn is_aborted(
        &self,
        producer: ProducerId,
        offset: Offset,
    ) -> Result<bool, StoreError> {
        let chunk = with_timeout(
            self.archive.find_chunk_at(self.key, &self.manifest, offset),
            offset,
        )
        .await?;
        let chunk = chunk.ok_or(StoreError::Damaged { next: offset })?;
        let index = with_timeout(self.archive.chunk_index(self.key, &chunk), offset).await?;
        Ok(index.aborted().find(producer, offset).is_some())
    }

    /// Reads the batches of the blocks starting at `from`, and returns them with the offset at which the next block
    /// begins.
    async fn read_span(&self, from: Offset, bytes: u64) -> Result<(Bytes, Offset), StoreError> {
        let end = self.manifest.end();
        let chunk = with_timeout(
            self.archive.find_chunk_at(self.key, &self.manifest, from),
            end,
        )
        .await?;
        let chunk = chunk.ok_or(StoreError::Damaged { next: end })?;
        let index = with_timeout(self.archive.chunk_index(self.key, &chunk), chunk.end).await?;
        let span = index.span(from, bytes);
        if span.end <= from {
            return Err(StoreError::Damaged { next: chunk.end });
        }
        Ok((
            with_timeout(self.archive.read_span(&index, &span), span.end).await?,
            span.end,
        ))
    }
}

/// Runs a request with a timeout. `next` is the offset after the requested records. If those records are damaged, the
/// error includes `next`.
async fn with_timeout<T>(
    request: impl Future<Output = Result<T, ArchiveError>>,
    next: Offset,
) -> Result<T, StoreError> {
    match tokio::time::timeout(RESPONSE_MAX, Box::pin(request)).await {
        Ok(Ok(response)) => Ok(response),
        Ok(Err(error)) if error.is_damage() => Err(StoreError::Damaged { next }),
        Ok(Err(error)) => Err(StoreError::Unavailable(error.to_string())),
        Err(_) => Err(StoreError::Unavailable("it does not respond".to_owned())),
    }
}
