//! Completes the logs that `chronik log salvage` has truncated, by appending the records that the store still has.
//!
//! This runs at startup, before this node can lead any of these partitions. A new record therefore never gets an offset
//! that is already used in the store. If the store is unavailable, the startup waits. Its first new record also
//! makes a salvaged log skip the offsets of records that no store has, as after a restore.
//!
//! A damaged block in the store is replaced by an empty batch, so that later records keep their offsets. The damaged
//! block may have contained transaction markers. A new marker is therefore written for each transaction that is open
//! before the block. The store's index tells whether that transaction was committed or aborted.
//!
//! Out of scope: a log with a different history than the store. Such a log is left unchanged.

use std::ops::Range;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use chronik_controller::record_losses;
use chronik_io::Env;
use chronik_io::store::Store;
use chronik_log::{LogManager, LogRead, PartitionLog, SalvagedLogs};
use chronik_protocol::{BatchIter, filler_batch, marker_batch, rewrite_base_offset_and_epoch};
use chronik_remote::Archive;
use chronik_types::{
    AnyError, ClusterId, LeaderEpoch, Offset, Timestamp, TransactionMarker, TransactionResult,
    TransactionVersion,
};
use futures_util::StreamExt as _;

use super::repair_source::{StoreError, StoredLog};

const RETRY: Duration = Duration::from_secs(2);
/// Consecutive failures are logged once per this many attempts.
const ATTEMPTS_PER_LINE: u32 = 30;
const LOGS_AT_ONCE: usize = 16;
const PIECE_BYTES: usize = 1 << 20;

/// Returns once every salvaged log is complete, or an operator has deleted the file that lists the salvaged logs.
pub(crate) async fn complete_salvaged_logs(
    env: &Env,
    data_dir: &Path,
    logs: &LogManager,
    backup: Option<(&Store, ClusterId)>,
) {
    let list = SalvagedLogs::of(data_dir);
    let archive = backup.map(|(store, cluster)| Archive::new(store, cluster, Arc::default()));
    for attempt in 0.. {
        let Err(error) = complete_listed(env, &list, logs, archive.as_ref()).await else {
            return note_ends(env, &list.ends(), logs).await;
        };
        if attempt % ATTEMPTS_PER_LINE == 0 {
            tracing::error!(
                event = "salvage_waits_for_store",
                %error,
                "the start waits, because the backup may have records that the salvaged logs have lost. To give them \
                 up, delete {}",
                list.path().display()
            );
        }
        tokio::time::sleep(RETRY).await;
    }
}

/// Tells each salvaged log where it ended. The file stays until every log has grown beyond that.
async fn note_ends(env: &Env, list: &SalvagedLogs, logs: &LogManager) {
    let Ok(Some(ends)) = list.read(&*env.disk) else {
        return;
    };
    let ends = ends
        .into_iter()
        .filter_map(|(topic, partition, end)| Some((logs.get(topic, partition)?, end)));
    let ends: Vec<_> = ends
        .filter(|(log, end)| log.offsets().log_end <= *end)
        .collect();
    if ends.is_empty() {
        // A file that stays has no effect.
        let _ = list.remove(&*env.disk).await;
    }
    // A later salvage may have added a second end for a log, and the greater one counts.
    ends.into_iter()
        .rev()
        .for_each(|(log, end)| log.note_salvaged(end));
}

async fn complete_listed(
    env: &Env,
    list: &SalvagedLogs,
    logs: &LogManager,
    archive: Option<&Archive>,
) -> Result<(), AnyError> {
    let Some(mut keys) = list.read(&*env.disk)? else {
        return Ok(());
    };
    // The list is sorted, so this keeps the lowest start of a log that was salvaged twice.
    keys.dedup_by_key(|(topic, partition, _)| (*topic, *partition));
    let listed = keys
        .into_iter()
        .filter_map(|(topic, partition, start)| Some((logs.get(topic, partition)?, start)));
    let listed: Vec<_> = listed
        .filter(|(log, _)| !log.is_offline() && !log.key().topic.is_internal())
        .collect();
    if let Some(archive) = archive {
        let mut completions = futures_util::stream::iter(listed.clone())
            .map(|(log, start)| complete(env, archive, log, start))
            .buffered(LOGS_AT_ONCE);
        let mut result = Ok(());
        while let Some(completed) = completions.next().await {
            result = result.and(completed);
        }
        result?;
        for (log, _) in &listed {
            log.flush_to_disk().await?;
        }
    }
    let ends = listed
        .iter()
        .map(|(log, _)| log)
        .filter(|log| !record_losses::holds_ids(&log.key().topic));
    let ends = ends.map(|log| {
        (
            log.key().topic_id,
            log.key().partition,
            log.offsets().log_end,
        )
    });
    list.ends().add(&*env.disk, ends).await?;
    Ok(list.remove(&*env.disk).await?)
}

async fn complete(
    env: &Env,
    archive: &Archive,
    log: Arc<PartitionLog>,
    former_start: Offset,
) -> Result<(), AnyError> {
    let partition = log.key().topic_partition();
    let named = |error: &dyn std::fmt::Display| format!("{partition}: {error}");
    let key = (log.key().topic_id, log.key().partition);
    let Some(stored) = StoredLog::open(archive, key, None)
        .await
        .map_err(|error| named(&error))?
    else {
        return Ok(());
    };
    let from = log.offsets().log_end;
    let upto = stored.offsets().end;
    // A tiered topic's older records need not be restored, because consumers read them from the store.
    let lacks_all = log.offsets().log_start == from && !stored.manifest.may_have_evicted;
    let needed_from = if lacks_all {
        former_start.max(stored.offsets().start).min(from)
    } else {
        from
    };
    if needed_from >= upto {
        return Ok(());
    }
    let mut next = match find_start(&stored, &log, needed_from).await {
        Ok(Start::Append) => from,
        Ok(Start::Replace(start)) => {
            log.reset(start).await.map_err(|error| named(&error))?;
            start
        }
        Ok(Start::Diverged) => return Ok(()),
        Err(reason) => return Err(named(&reason).into()),
    };
    let end = upto.max(from);
    while next < end {
        let read = stored.read(next..upto, PIECE_BYTES).await;
        let piece = match read.and_then(|piece| piece.ok_or(StoreError::Damaged { next: end })) {
            Ok(piece) => piece.read,
            Err(StoreError::Damaged { next: intact }) => {
                let lost = next..intact
                    .clamp(next.next(), end)
                    .min(next.plus(i32::MAX.into()));
                tracing::warn!(
                    event = "corrupt_range_dropped",
                    %partition,
                    from = %lost.start,
                    upto = %lost.end,
                    "neither a salvaged log nor the backup has these offsets intact"
                );
                let markers = lost_markers(&stored, &log, lost.start)
                    .await
                    .map_err(|reason| named(&reason))?;
                filler(&stored, &log, lost, &markers, env.clock.wall())
            }
            Err(StoreError::Unavailable(reason)) => return Err(named(&reason).into()),
        };
        log.wait_for_journal_space().await;
        log.append_as_follower(env.clock.wall(), piece.batches)
            .map_err(|error| named(&error))?;
        next = piece.next_offset;
    }
    log.raise_removal_offset(stored.removal_offset());
    tracing::warn!(
        event = "salvaged_log_completed",
        %partition,
        %from,
        upto = %log.offsets().log_end,
        "appended the records that the backup has to a salvaged log"
    );
    Ok(())
}

/// Returns a marker for each transaction that is open at the offset `lost`, with the abort markers first. A transaction
/// whose outcome is unknown is aborted.
async fn lost_markers(
    stored: &StoredLog<'_>,
    log: &PartitionLog,
    lost: Offset,
) -> Result<Vec<TransactionMarker>, AnyError> {
    let mut markers = Vec::new();
    for open in log.producers_in_transactions() {
        let result = match stored.is_aborted(open.id, lost.plus(-1)).await {
            Ok(false) => TransactionResult::Commit,
            Ok(true) | Err(StoreError::Damaged { .. }) => TransactionResult::Abort,
            Err(StoreError::Unavailable(reason)) => return Err(reason.into()),
        };
        markers.push(TransactionMarker {
            producer_id: open.id,
            producer_epoch: open.epoch,
            coordinator_epoch: -1,
            result,
            version: TransactionVersion::V1,
            decided_at: None,
        });
    }
    markers.sort_by_key(|marker| marker.result == TransactionResult::Commit);
    Ok(markers)
}

/// Builds the batches that replace the lost offsets. The markers come first, as many as fit into the lost range. An
/// empty batch covers the remaining offsets. If no stored record follows the lost range, the batches get the last
/// leader epoch in the store, so that uploads can continue after them.
fn filler(
    stored: &StoredLog<'_>,
    log: &PartitionLog,
    lost: Range<Offset>,
    markers: &[TransactionMarker],
    now: Timestamp,
) -> LogRead {
    let own = log.epochs().last().map(|(epoch, _)| *epoch);
    let epoch = own.max(last_epoch(stored).filter(|_| lost.end == stored.offsets().end));
    let mut markers = markers.iter();
    let mut batches = Vec::new();
    let mut next = lost.start;
    while next < lost.end {
        let rest = i32::try_from(lost.end.get() - next.get()).unwrap_or(i32::MAX);
        let (batch, offsets) = markers.next().map_or_else(
            || (filler_batch(rest), rest),
            |marker| (marker_batch(marker, now), 1),
        );
        let at = batches.len();
        batches.extend_from_slice(&batch);
        rewrite_base_offset_and_epoch(
            &mut batches[at..],
            next.get(),
            epoch.map_or(0, LeaderEpoch::get),
        );
        next = next.plus(offsets.into());
    }
    LogRead {
        batches: batches.into(),
        next_offset: lost.end,
    }
}

fn last_epoch(stored: &StoredLog<'_>) -> Option<LeaderEpoch> {
    stored
        .manifest
        .entries()
        .map(|entry| entry.last_epoch)
        .max()
}

/// How to complete a log that ends before its backup does.
enum Start {
    Append,
    /// The log is emptied and refilled from this offset, because every record of the log is also in the store.
    Replace(Offset),
    Diverged,
}

/// Decides how to complete a log. Fails if the store is unavailable.
async fn find_start(
    stored: &StoredLog<'_>,
    log: &PartitionLog,
    needed_from: Offset,
) -> Result<Start, AnyError> {
    let own = log.offsets();
    let manifest = &stored.manifest;
    if own.log_start == own.log_end || own.log_end <= manifest.log_start {
        let last_chunk = manifest.chunks.last().filter(|_| manifest.may_have_evicted);
        let start = last_chunk
            .map_or(manifest.log_start, |chunk| {
                chunk.base.max(manifest.log_start)
            })
            .max(needed_from);
        return Ok(Start::Replace(
            first_batch(stored, start)
                .await?
                .map_or(start, |(base, _)| base),
        ));
    }
    let last = own.log_end.plus(-1);
    let has_same_history = match first_batch(stored, last).await? {
        Some((base, epoch)) if base <= last => log.epoch_at(last) == Some(epoch),
        // In a compacted topic, compaction may have removed the offset `last` from the store. In that case, compare
        // with the next batch in the store: the histories match unless the log has a newer leader epoch than that
        // batch.
        Some((_, epoch)) => log.epoch_at(last) <= Some(epoch),
        None => log.epoch_at(last) <= last_epoch(stored),
    };
    if !has_same_history {
        return Ok(Start::Diverged);
    }
    // The store may have removed tombstones at offsets after the end of the local log. Appending could then leave a
    // deleted value in the log, so the whole log is replaced. If the store is damaged, the log is kept instead, because
    // a stale value does less harm than lost records.
    if manifest.removal > own.log_end && is_intact(stored, manifest.log_start..own.log_end).await? {
        return Ok(Start::Replace(manifest.log_start));
    }
    Ok(Start::Append)
}

async fn is_intact(stored: &StoredLog<'_>, mut offsets: Range<Offset>) -> Result<bool, AnyError> {
    while !offsets.is_empty() {
        let Some(piece) = read_intact(stored, offsets.start, PIECE_BYTES).await? else {
            return Ok(false);
        };
        offsets.start = piece.next_offset;
    }
    Ok(true)
}

/// Returns the base offset and the leader epoch of the first stored batch that ends after `offset`. Returns `None` if
/// that batch is damaged.
async fn first_batch(
    stored: &StoredLog<'_>,
    offset: Offset,
) -> Result<Option<(Offset, LeaderEpoch)>, AnyError> {
    let piece = read_intact(stored, offset, 1).await?;
    let first = piece.and_then(|piece| BatchIter::new(&piece.batches).next()?.ok());
    Ok(first.map(|(_, header)| {
        (
            Offset::new(header.base_offset),
            LeaderEpoch::new(header.partition_leader_epoch),
        )
    }))
}

async fn read_intact(
    stored: &StoredLog<'_>,
    from: Offset,
    bytes_max: usize,
) -> Result<Option<LogRead>, AnyError> {
    match stored.read(from..stored.offsets().end, bytes_max).await {
        Ok(piece) => Ok(piece.map(|piece| piece.read)),
        Err(StoreError::Damaged { .. }) => Ok(None),
        Err(StoreError::Unavailable(reason)) => Err(reason.into()),
    }
}
