//! Appends to the logs that `chronik log salvage` has cut short what the store still has of them.
//!
//! It runs during the start, before any of them can lead, so that no new record gets the offset of an uploaded one. The
//! start waits for a store that is unavailable. Absent: a log whose history differs from the store's, which stays as it is.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use chronik_io::Env;
use chronik_io::store::Store;
use chronik_log::{LogManager, PartitionLog, SalvagedLogs};
use chronik_protocol::BatchIter;
use chronik_remote::Archive;
use chronik_types::{ClusterId, LeaderEpoch, Offset};
use futures_util::StreamExt as _;

use super::repair_source::{StoreError, StoredLog};

const RETRY: Duration = Duration::from_secs(2);
/// Failures in a row are logged at every so many attempts.
const ATTEMPTS_PER_LINE: u32 = 30;
const LOGS_AT_ONCE: usize = 16;
const PIECE_BYTES: usize = 1 << 20;

/// Returns once every salvaged log is complete, or an operator has removed their list.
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
            return;
        };
        if attempt % ATTEMPTS_PER_LINE == 0 {
            tracing::error!(event = "salvage_waits_for_store", %error, "the start waits, because the backup may have records that the salvaged logs have lost. To give them up and let new records take their offsets, delete {}", list.path().display());
        }
        tokio::time::sleep(RETRY).await;
    }
}

async fn complete_listed(
    env: &Env,
    list: &SalvagedLogs,
    logs: &LogManager,
    archive: Option<&Archive>,
) -> Result<(), String> {
    let Some(keys) = list.read(&*env.disk).map_err(|error| error.to_string())? else {
        return Ok(());
    };
    if let Some(archive) = archive {
        let listed = keys
            .into_iter()
            .filter_map(|(topic, partition)| logs.get(topic, partition));
        let listed: Vec<_> = listed
            .filter(|log| !log.is_offline() && !log.key().topic.is_internal())
            .collect();
        let mut completions = futures_util::stream::iter(listed.clone())
            .map(|log| complete(env, archive, log))
            .buffered(LOGS_AT_ONCE);
        let mut result = Ok(());
        while let Some(completed) = completions.next().await {
            result = result.and(completed);
        }
        result?;
        for log in listed {
            log.flush_to_disk()
                .await
                .map_err(|error| error.to_string())?;
        }
    }
    list.remove(&*env.disk)
        .await
        .map_err(|error| error.to_string())
}

async fn complete(env: &Env, archive: &Archive, log: Arc<PartitionLog>) -> Result<(), String> {
    let partition = log.key().topic_partition();
    let named = |error: &dyn std::fmt::Display| format!("{partition}: {error}");
    let key = (log.key().topic_id, log.key().partition);
    let Some(stored) = StoredLog::open(archive, key)
        .await
        .map_err(|error| named(&error))?
    else {
        return Ok(());
    };
    let (from, upto) = (log.offsets().log_end, stored.offsets().end);
    if from >= upto {
        return Ok(());
    }
    let mut next = match find_start(&stored, &log).await {
        Ok(Start::Append) => from,
        Ok(Start::Replace(start)) => {
            log.reset(start).await.map_err(|error| named(&error))?;
            start
        }
        Ok(Start::Diverged) | Err(StoreError::Damaged { .. }) => return Ok(()),
        Err(StoreError::Unavailable(reason)) => return Err(named(&reason)),
    };
    while next < upto {
        match stored.read(next..upto, PIECE_BYTES).await {
            Ok(Some(piece)) => {
                log.wait_for_journal_space().await;
                log.append_as_follower(env.clock.wall(), piece.read.batches)
                    .map_err(|error| named(&error))?;
                next = piece.read.next_offset;
            }
            Ok(None) | Err(StoreError::Damaged { .. }) => break,
            Err(StoreError::Unavailable(reason)) => return Err(named(&reason)),
        }
    }
    log.raise_removal_offset(stored.removal_offset());
    tracing::warn!(event = "salvaged_log_completed", %partition, %from, upto = %log.offsets().log_end, "appended the records that the backup has to a salvaged log");
    Ok(())
}

/// How a log that ends before its backup gets the rest.
enum Start {
    Append,
    /// It begins again at this offset, and the store has all that it had.
    Replace(Offset),
    Diverged,
}

async fn find_start(stored: &StoredLog<'_>, log: &PartitionLog) -> Result<Start, StoreError> {
    let (own, manifest) = (log.offsets(), &stored.manifest);
    if own.log_start == own.log_end || own.log_end <= manifest.log_start {
        // Consumers read a tiered topic's older records from the store.
        let last_chunk = manifest.chunks.last().filter(|_| manifest.may_have_evicted);
        let start = last_chunk.map_or(manifest.log_start, |chunk| {
            chunk.base.max(manifest.log_start)
        });
        return first_batch(stored, start.max(own.log_end))
            .await
            .map(|batch| batch.map_or(Start::Diverged, |(base, _)| Start::Replace(base)));
    }
    let last = own.log_end.plus(-1);
    let has_same_history = first_batch(stored, last)
        .await?
        .is_some_and(|(base, epoch)| {
            // In a compacted topic, the store may have only a later batch.
            if base <= last {
                log.epoch_at(last) == Some(epoch)
            } else {
                log.epoch_at(last) <= Some(epoch)
            }
        });
    if !has_same_history {
        return Ok(Start::Diverged);
    }
    // Otherwise the log may have a value whose tombstone the store no longer has.
    if manifest.removal <= own.log_end {
        return Ok(Start::Append);
    }
    Ok(Start::Replace(manifest.log_start))
}

/// The base offset and the leader epoch of the first stored batch that ends after an offset.
async fn first_batch(
    stored: &StoredLog<'_>,
    offset: Offset,
) -> Result<Option<(Offset, LeaderEpoch)>, StoreError> {
    let piece = stored.read(offset..stored.offsets().end, 1).await?;
    let first = piece.and_then(|piece| BatchIter::new(&piece.read.batches).next()?.ok());
    Ok(first.map(|(_, header)| {
        (
            Offset::new(header.base_offset),
            LeaderEpoch::new(header.partition_leader_epoch),
        )
    }))
}
