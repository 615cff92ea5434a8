//! The store as a source for the repair of a log, beside the other replicas (decision 0016).
//!
//! Keeps I2: batches are returned only if the store and the log have one leader epoch at or behind their end, and so the
//! same history. Keeps I11: a compacted log gets no value whose tombstone it has removed.
//! Absent: the store's earlier generations, which are histories that an unclean election has ended.

use std::ops::Range;

use bytes::BytesMut;
use chronik_log::LogRead;
use chronik_protocol::BatchIter;
use chronik_remote::{Archive, ArchiveError, Manifest, PartitionKey};
use chronik_replication::Compacted;
use chronik_types::{LeaderEpoch, Offset};

use super::Remote;
use super::reader::RESPONSE_MAX;
use crate::replica::partition::Partition;

/// Of one request to the store.
const SPAN_BYTES: u64 = 2 << 20;

/// Why the store has returned no batches.
#[derive(Debug)]
pub(crate) enum StoreError {
    /// It does not respond, or refuses the request. It may have the records.
    Unavailable(String),
    /// The object with them is missing or corrupt. Those from this offset on may be intact.
    Damaged { next: Offset },
}

/// The newest manifest of one partition, and its chunks.
pub(crate) struct StoredLog<'a> {
    archive: &'a Archive,
    key: PartitionKey,
    pub(super) manifest: Manifest,
}

/// Batches of the store, with the offset and leader epoch of records at or behind their end.
pub(super) struct StoredBatches {
    pub(super) read: LogRead,
    witnesses: Vec<(Offset, LeaderEpoch)>,
}

impl Remote {
    /// The store's copy of a partition, if it has one.
    pub(crate) async fn stored_log(
        &self,
        partition: &Partition,
    ) -> Result<Option<StoredLog<'_>>, String> {
        let is_backed_up = self.node.image().is_backed_up(&partition.topic);
        let Some(archive) = self.archive().filter(|_| !partition.topic.is_internal()) else {
            return Ok(None);
        };
        match StoredLog::open(archive, partition.key()).await {
            // The store may have it from before the backup was turned off, but it is not waited for.
            Err(_) if !is_backed_up => Ok(None),
            opened => opened,
        }
    }
}

impl<'a> StoredLog<'a> {
    pub(super) async fn open(
        archive: &'a Archive,
        key: PartitionKey,
    ) -> Result<Option<Self>, String> {
        let manifest = match in_time(archive.newest_manifest(key), Offset::ZERO).await {
            Ok(manifest) => manifest,
            Err(StoreError::Unavailable(reason)) => return Err(reason),
            // The upload replaces it.
            Err(StoreError::Damaged { .. }) => {
                return Err("the partition's newest manifest is corrupt".to_owned());
            }
        };
        Ok(manifest.map(|manifest| Self {
            archive,
            key,
            manifest,
        }))
    }

    /// The offsets that it has.
    pub(crate) fn offsets(&self) -> Range<Offset> {
        self.manifest.log_start..self.manifest.end()
    }

    /// The batches may lack tombstones and markers below this offset.
    pub(crate) const fn removal_offset(&self) -> Offset {
        self.manifest.removal
    }

    /// Whether its batches from `start` on may be mixed with those of a log that has compacted so far.
    fn may_mix(&self, log: Compacted, start: Offset) -> bool {
        let stored = Compacted {
            cleaned: self.manifest.removal,
            removal: self.manifest.removal,
        };
        stored.may_mix(log, start)
    }

    /// About `bytes_max` from the start of a corrupt range; `None` if the store cannot supply that.
    pub(crate) async fn read_for(
        &self,
        partition: &Partition,
        offsets: Range<Offset>,
        bytes_max: usize,
    ) -> Result<Option<LogRead>, StoreError> {
        if !self.may_mix(partition.compacted(), offsets.start) {
            return Ok(None);
        }
        let log_end = partition.log_offsets().log_end;
        let is_in_log = |(offset, epoch): &(Offset, LeaderEpoch)| {
            *offset < log_end && partition.epoch_at(*offset) == Some(*epoch)
        };
        let stored = self.read(offsets, bytes_max).await?;
        Ok(stored
            .filter(|stored| stored.witnesses.iter().any(is_in_log))
            .map(|stored| stored.read))
    }

    /// The first offset of a corrupt range from which the store can repair it.
    pub(crate) async fn first_intact(
        &self,
        partition: &Partition,
        offsets: Range<Offset>,
    ) -> Result<Option<Offset>, String> {
        let mut from = offsets.start.max(self.manifest.log_start);
        while from < offsets.end {
            match self.read_for(partition, from..offsets.end, 1).await {
                Ok(read) => return Ok(read.map(|_| from)),
                Err(StoreError::Damaged { next }) => from = next.max(from.next()),
                Err(StoreError::Unavailable(reason)) => return Err(reason),
            }
        }
        Ok(None)
    }

    /// The whole batches from the one with the start of `offsets` on, up to a damaged block or about `bytes_max`.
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
        let mut witnesses = Vec::new();
        let mut span_bytes = SPAN_BYTES.min(bytes_max as u64);
        while next < end && batches.len() < bytes_max {
            let (span, span_end) = match self.read_span(next, span_bytes).await {
                Ok(read) => read,
                // Single blocks show which ones are intact.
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
                    witnesses.clear();
                }
                witnesses.push((last, LeaderEpoch::new(header.partition_leader_epoch)));
            }
            next = span_end.min(end);
        }
        let last = BatchIter::new(&batches).map_while(Result::ok).last();
        let last_end = last.map(|(_, header)| Offset::new(header.next_offset()));
        // Only the last piece of a repair may end in a gap.
        let Some(next_offset) = (next == offsets.end).then_some(next).or(last_end) else {
            return Ok(None);
        };
        let later = self
            .manifest
            .entries()
            .filter(|entry| entry.end >= next_offset);
        witnesses.extend(later.map(|entry| (entry.end.plus(-1), entry.last_epoch)));
        let read = LogRead {
            batches: batches.freeze(),
            next_offset,
        };
        Ok(Some(StoredBatches { read, witnesses }))
    }

    /// The batches of some blocks, and the offset at which the next block begins.
    async fn read_span(
        &self,
        from: Offset,
        bytes: u64,
    ) -> Result<(bytes::Bytes, Offset), StoreError> {
        let end = self.manifest.end();
        let chunk = in_time(
            self.archive.find_chunk_at(self.key, &self.manifest, from),
            end,
        )
        .await?;
        let chunk = chunk.ok_or(StoreError::Damaged { next: end })?;
        let index = in_time(self.archive.chunk_index(self.key, &chunk), chunk.end).await?;
        let span = index.span(from, bytes);
        if span.end <= from {
            return Err(StoreError::Damaged { next: chunk.end });
        }
        Ok((
            in_time(self.archive.read_span(&index, &span), span.end).await?,
            span.end,
        ))
    }
}

/// `next` is the offset behind the records that the request is about.
async fn in_time<T>(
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
