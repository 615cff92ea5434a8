//! Finds chunks by listing their names, for when the manifest or page that refers to them is damaged.
//!
//! Chunks contain only committed records, so any chunk that begins where the previous one ends can be used. Each chunk
//! is read in full to find its footer, because a listing does not include object sizes. Invariant: the leader epochs in
//! the result never decrease.
//!
//! Out of scope: preventing the chunks of two generations (the histories before and after a loss of records) from being
//! joined. That can happen if the damaged manifest is the first one after such a loss.

use std::ops::Range;

use chronik_protocol::BatchIter;
use chronik_types::{LeaderEpoch, Offset, Timestamp};

use crate::archive::{Archive, ArchiveError, CHUNKS, Cause, prefix_of};
use crate::chunk::Footer;
use crate::damage::OnDamage;
use crate::manifest::{Entry, Manifest, Name};
use crate::object::{PartitionKey, checksum, find_sealed};

/// Returns a placeholder entry for a chunk whose footer cannot be found. Reading that entry reports the chunk as
/// corrupt.
fn unreadable(name: Name, end: Offset, last_epoch: LeaderEpoch) -> Entry {
    Entry {
        base: name.base,
        end,
        bytes: 0,
        footer_bytes: 1,
        max_timestamp: Timestamp::from_millis(-1),
        arrived: None,
        last_epoch,
        suffix: name.suffix,
    }
}

/// Reconstructs a chunk's entry from its contents. `next` is the base offset of the following chunk, which is used as
/// the end if the last block is corrupt.
fn entry_of(key: &str, name: Name, object: &[u8], next: Option<Offset>) -> Option<Entry> {
    let (bytes, footer) = find_sealed::<Footer>(key, object)?;
    let last = footer.blocks.last()?;
    let batches = object.get(bytes.checked_sub(last.bytes as usize)?..bytes)?;
    let end = if checksum([batches]) == last.crc {
        let batches = bytes::Bytes::copy_from_slice(batches);
        let headers = BatchIter::new(&batches).map_while(Result::ok);
        Offset::new(headers.last()?.1.next_offset())
    } else {
        next.unwrap_or_default().max(last.first_offset.next())
    };
    Some(Entry {
        base: name.base,
        end,
        bytes: bytes as u64,
        footer_bytes: u32::try_from(object.len() - bytes).ok()?,
        max_timestamp: footer
            .blocks
            .iter()
            .map(|block| block.max_timestamp)
            .max()?,
        arrived: None,
        last_epoch: footer.epochs.last()?.0,
        suffix: name.suffix,
    })
}

impl Archive {
    /// The error for a missing chunk of which only the first offset is known.
    pub(crate) fn missing_chunk(&self, partition_key: PartitionKey, base: Offset) -> ArchiveError {
        let cluster = self.cluster();
        let prefix = prefix_of(partition_key, CHUNKS);
        let key = format!("{cluster}/{prefix}/{:020}-*", base.get());
        self.error(&key, Cause::Missing)
    }

    /// Finds the chunks that cover `offsets` and follow `previous`. They may overlap or leave gaps.
    pub(crate) async fn find_by_name(
        &self,
        partition_key: PartitionKey,
        previous: Option<&Entry>,
        offsets: Range<Offset>,
    ) -> Result<Vec<Entry>, ArchiveError> {
        let names = self.names(partition_key, CHUNKS, 0).await?;
        let mut epoch = previous.map_or(LeaderEpoch::new(-1), |chunk| chunk.last_epoch);
        let mut found = Vec::new();
        let mut position = offsets.start;
        let mut rest = &names[..];
        while let Some(first) = rest
            .first()
            .filter(|chunk| chunk.base.max(position) < offsets.end)
        {
            // The candidates are the chunks with the highest base offset up to `position`, or else the first chunks
            // after a gap.
            let reached = rest.partition_point(|chunk| chunk.base <= position.max(first.base));
            let (before, later) = rest.split_at(reached);
            let same = before.partition_point(|chunk| chunk.base < before[reached - 1].base);
            let name = before[same];
            let next = later.first().map(|chunk| chunk.base);
            let mut intact = Vec::new();
            for name in &before[same..] {
                intact.extend(self.examine_chunk(partition_key, *name, next).await?);
            }
            let best = if intact.is_empty() {
                Some(unreadable(
                    name,
                    next.unwrap_or_else(|| name.base.next()),
                    epoch,
                ))
            } else {
                intact
                    .into_iter()
                    .filter(|chunk| chunk.last_epoch >= epoch)
                    .max_by_key(|chunk| (chunk.end, chunk.last_epoch))
            };
            if let Some(mut chunk) = best.filter(|chunk| chunk.end > position) {
                chunk.end = chunk.end.min(offsets.end);
                position = chunk.end;
                epoch = chunk.last_epoch;
                found.push(chunk);
            }
            rest = later;
        }
        Ok(found)
    }

    async fn examine_chunk(
        &self,
        partition_key: PartitionKey,
        name: Name,
        next: Option<Offset>,
    ) -> Result<Option<Entry>, ArchiveError> {
        let key = format!(
            "{}/{}/{name}",
            self.cluster(),
            prefix_of(partition_key, CHUNKS)
        );
        let lane = usize::from(name.suffix.to_le_bytes()[0]) % self.whole_reads.len();
        let _turn = self.whole_reads[lane].lock().await;
        let read = self.get_range(&key, 0..u64::MAX).await;
        let object = OnDamage::Skip.pass(read, &mut Vec::new())?;
        Ok(object.and_then(|object| entry_of(&key, name, &object, next)))
    }

    /// Adds the chunks that were uploaded after a manifest. Returns true if at least one was found and there is no gap.
    pub(crate) async fn extend(
        &self,
        partition_key: PartitionKey,
        manifest: &mut Manifest,
    ) -> Result<bool, ArchiveError> {
        let last = manifest.entries().next_back().copied();
        let mut end = manifest.end();
        let found =
            (self.find_by_name(partition_key, last.as_ref(), end..Offset::new(i64::MAX))).await?;
        if let (None, Some(first)) = (last, found.first()) {
            end = end.max(first.base);
            manifest.log_start = end;
        }
        let mut is_next = |chunk: &Entry| chunk.base <= std::mem::replace(&mut end, chunk.end);
        let is_whole =
            !found.is_empty() && found.iter().all(|chunk| is_next(chunk) && chunk.bytes > 0);
        manifest.chunks.extend(found);
        Ok(is_whole)
    }

    /// As [`Self::chunk_at`], but searches by name if the page is damaged.
    pub async fn find_chunk_at(
        &self,
        partition_key: PartitionKey,
        manifest: &Manifest,
        offset: Offset,
    ) -> Result<Option<Entry>, ArchiveError> {
        match self.chunk_at(partition_key, manifest, offset).await {
            Err(error) if error.is_damage() => {
                let found = self
                    .find_by_name(partition_key, None, offset..offset.next())
                    .await?;
                found.first().copied().map(Some).ok_or(error)
            }
            read => read,
        }
    }
}
