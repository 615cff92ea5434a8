//! Stores the chunks of a draft: new ones from the log, and merged ones from the store.

use chronik_log::ReadError;
use chronik_remote::{Aborted, ArchiveError, Cause, ChunkBuilder, Draft, Entry, LogView};
use chronik_types::Offset;

use super::Context;
use crate::replica::partition::{Partition, Positions};

/// A chunk is read in this many parts.
const READS_PER_CHUNK: u64 = 16;

/// Why a step ended early.
pub(super) enum Stop {
    /// The log or its leader has changed; the next step finds out how.
    Overtaken,
    Failed(String),
}

impl From<ArchiveError> for Stop {
    fn from(error: ArchiveError) -> Self {
        Self::Failed(error.to_string())
    }
}

pub(super) fn view(partition: &Partition) -> LogView {
    let (offsets, compacted) = (partition.log_offsets(), partition.compacted());
    LogView {
        start: offsets.log_start,
        end: offsets.log_end,
        bytes: partition.size_bytes(),
        is_compacted: partition.is_compacted(),
        cleaned: compacted.cleaned,
        removal: compacted.removal,
        awaits_trim: partition.unapplied_trim().is_some() && partition.trim_wanted() > Offset::ZERO,
    }
}

/// Reads from the draft's position until the chunk is full or the last stable offset is reached.
pub(super) async fn upload(
    context: &Context,
    partition: &Partition,
    draft: &mut Draft,
    positions: Positions,
    is_backlog: bool,
) -> Result<(), Stop> {
    let (node, upto) = (&context.node, positions.stable.last_stable_offset);
    let (clock, throttle) = (&node.env.clock, &node.cold_reads);
    let (suffix, full) = (node.env.rng.next_u64(), context.sizes.chunk_bytes);
    let read_bytes = usize::try_from(full / READS_PER_CHUNK).unwrap_or(usize::MAX);
    let mut chunk = ChunkBuilder::new(draft.manifest().end(), suffix);
    let (mut from, mut _large) = (draft.position(), None);
    while from < upto && chunk.bytes() < full {
        if chunk.bytes() > 0 && _large.is_none() {
            _large = context.large_chunk.acquire().await.ok();
        }
        let turn = if is_backlog {
            throttle.turn(clock).await
        } else {
            None
        };
        let read = match partition
            .read_for_follower(from..upto, read_bytes, false)
            .await
        {
            Ok(read) => read,
            Err(ReadError::OutOfRange { .. } | ReadError::Closed) => return Err(Stop::Overtaken),
            Err(
                error @ (ReadError::Corrupt { .. }
                | ReadError::File(_)
                | ReadError::UnknownOutcomes { .. }),
            ) => {
                return Err(Stop::Failed(error.to_string()));
            }
        };
        if turn.is_some() {
            throttle.spend(clock.now(), read.batches.len());
        }
        drop(turn);
        if read.batches.is_empty() {
            // Compaction has removed the rest.
            from = upto;
            break;
        }
        let outcomes = partition
            .copy_with_aborted(read.batches, from, positions)
            .await;
        let failed = |code| {
            Stop::Failed(format!(
                "cannot read the outcomes of its transactions ({code})"
            ))
        };
        let (batches, aborted) = outcomes.map_err(failed)?;
        if batches.is_empty() {
            return Err(Stop::Overtaken);
        }
        let aborted = aborted.into_iter().map(|it| Aborted {
            first_offset: it.first_offset,
            last_offset: it.last_offset,
            producer_id: it.producer_id,
        });
        chunk.push(batches, aborted);
        from = read.next_offset;
    }
    if draft.is_stale(&view(partition)) {
        return Err(Stop::Overtaken);
    }
    let entry = match chunk.bytes() {
        0 => None,
        _ => Some(put(context, partition, chunk, suffix).await?),
    };
    draft.advance(entry, from);
    Ok(())
}

/// Replaces small chunks by one, if that is due. After a failed request the next round tries again.
///
/// The batches come from the store, because compaction may have changed the log since. Returns the first
/// offset of a chunk that is missing or corrupt.
pub(super) async fn merge(
    context: &Context,
    partition: &Partition,
    draft: &mut Draft,
) -> Option<Offset> {
    let run = draft.small_run(context.sizes, partition.retention().0)?;
    let bytes: u64 = run.iter().map(|chunk| chunk.bytes).sum();
    let _large = match bytes > context.sizes.chunk_bytes / READS_PER_CHUNK {
        true => context.large_chunk.acquire().await.ok(),
        false => None,
    };
    let (suffix, start) = (context.node.env.rng.next_u64(), draft.manifest().log_start);
    let mut merged = ChunkBuilder::new(run[0].base, suffix);
    for chunk in &run {
        let copied = context
            .archive
            .copy_chunk(partition.key(), (chunk, start), &mut merged);
        if let Err(error) = copied.await {
            return matches!(error.cause, Cause::Missing | Cause::Corrupt(_)).then_some(chunk.base);
        }
    }
    if let Ok(entry) = put(context, partition, merged, suffix).await {
        draft.on_merged(entry);
    }
    None
}

async fn put(
    context: &Context,
    partition: &Partition,
    chunk: ChunkBuilder,
    suffix: u64,
) -> Result<Entry, ArchiveError> {
    if partition.tiering().is_some() {
        let node = &context.node;
        (node.replicas.replication().tier.uploads).spend(node.env.clock.now(), chunk.bytes());
    }
    let put = context.archive.put_chunk(partition.key(), chunk);
    context.claims.protect((partition.key(), suffix), put).await
}
