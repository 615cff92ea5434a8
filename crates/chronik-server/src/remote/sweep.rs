//! Deletes the objects that have left the restore window. Each leader sweeps its own partitions, and the controller
//! sweeps everything else.
//!
//! Before deleting, a node records the horizon (the start of the restore window) in the store, as an object called a
//! mark. A full store accepts neither a mark nor a catalog. If the store refuses these writes, the node therefore
//! deletes the objects anyway. Until the mark and the catalog are written, an attempt to restore the deleted data fails
//! with an error about a missing object, not about the restore window.
//!
//! Out of scope: when a partition is swept, and what its leader may delete (`chronik-remote`: `sweep/schedule.rs`).

use std::future::ready;
use std::sync::Arc;

use chronik_remote::{
    ArchiveError, Backoff, Horizon, PageListing, PartitionKey, Sweep, SweepDecision, SweepEnd,
    repeated_error, sweep_backoff,
};
use chronik_types::{Instant, Timestamp, TopicId};
use futures_util::{StreamExt, stream};
use tokio::sync::SemaphorePermit;

use super::context::Context;
use super::led::LedPartition;
use crate::metadata::quorum::LEADER_CONTACT_TIMEOUT;

const TOPICS_AT_ONCE: usize = 4;
/// The most partitions of one deleted topic that are swept concurrently.
const PARTITIONS_AT_ONCE: usize = 4;

pub(super) fn log_failure(error: &str) {
    tracing::warn!(event = "remote_sweep_failed", %error, "cannot delete expired objects from the backup; retrying");
}

/// Returns the horizon up to which this node may delete now. This is the last horizon that the node has recorded in the
/// store. A horizon that the store has refused to record also counts.
pub(super) fn marked_horizon(context: &Context) -> Option<Horizon> {
    let horizon = context.horizon()?;
    let time = context.remote.backup_state.lock().marked?;
    (time <= horizon.time).then_some(Horizon { time, ..horizon })
}

/// Schedules work that is done once for each horizon, and at most once in each upload interval.
struct PerHorizon {
    /// The last horizon for which the work succeeded, and the value of `store_changes` at that time. `store_changes`
    /// counts how often the store was emptied or replaced.
    done: Option<(Timestamp, u64)>,
    not_before: Instant,
    backoff: Backoff,
    /// The value of `BackupState::recoveries` at the last attempt. That counter increases whenever uploads recover from
    /// a failure.
    recoveries: u64,
}

impl PerHorizon {
    fn new(context: &Context, backoff: Backoff) -> Self {
        Self {
            done: None,
            not_before: context.now() + context.settings.interval,
            backoff,
            recoveries: 0,
        }
    }

    /// Runs the work if it is due. Returns true if it ran and succeeded.
    async fn run_if_due(
        &mut self,
        context: &Context,
        due: (Timestamp, u64),
        work: impl Future<Output = Result<(), ArchiveError>>,
    ) -> bool {
        let now = context.now();
        let recoveries = context.remote.backup_state.lock().recoveries;
        let has_recovered = std::mem::replace(&mut self.recoveries, recoveries) != recoveries;
        let is_paused = now < self.not_before || self.backoff.is_paused(now);
        if self.done == Some(due) || (is_paused && !(has_recovered && self.backoff.failures() > 0))
        {
            return false;
        }
        self.not_before = now + context.settings.interval;
        let result = Box::pin(work).await;
        self.done = self.backoff.note(context.now(), result).map(|()| due);
        self.done.is_some()
    }

    fn error(&self) -> Option<String> {
        repeated_error(&self.backoff).map(str::to_owned)
    }
}

/// Records each new horizon in the store. On the controller, this task also deletes the expired objects that belong to
/// no existing partition. Runs until it is aborted.
pub(super) async fn run(context: &Context) {
    tokio::join!(biased; mark(context), sweep_cluster(context));
}

async fn mark(context: &Context) {
    let mut ticks = context.subscribe();
    let interval = context.settings.interval;
    let mut marks = PerHorizon::new(context, Backoff::new(interval, interval));
    loop {
        let tick = ticks.next().await;
        let horizon = context.horizon();
        if let Some(horizon) = horizon {
            let has_failed = marks.backoff.failures() > 0;
            let mut is_refused = false;
            let put = async {
                let stored = context.archive.mark(horizon.time, context.suffix()).await;
                is_refused =
                    stored.is_err() && has_failed && context.archive.horizon().await.is_ok();
                stored
            };
            let due = (horizon.time, tick.store_changes);
            if marks.run_if_due(context, due, put).await || is_refused {
                let mut backup_state = context.remote.backup_state.lock();
                backup_state.marked =
                    (backup_state.store_changes == tick.store_changes).then_some(horizon.time);
            }
        }
        context.remote.backup_state.lock().mark_error = horizon.and_then(|_| marks.error());
    }
}

async fn sweep_cluster(context: &Context) {
    let backoff = sweep_backoff(context.settings.interval);
    let mut ticks = context.subscribe();
    let mut sweeps = PerHorizon::new(context, backoff);
    loop {
        let tick = ticks.next().await;
        let horizon = marked_horizon(context).filter(|_| context.is_controller());
        if let Some(horizon) = horizon {
            let sweep = &Sweep::after_mark(&context.archive, horizon);
            let work = async {
                let versions = sweep.delete_versions(context.suffix());
                let (versions, topics) =
                    tokio::join!(biased; versions, delete_topics(context, sweep, horizon));
                versions.and(topics)
            };
            sweeps
                .run_if_due(context, (horizon.time, tick.store_changes), work)
                .await;
        }
        context.remote.backup_state.lock().sweep_error = horizon.and_then(|_| sweeps.error());
    }
}

/// Runs all futures, `at_once` at a time, and returns the first error. A failure does not stop the other futures.
async fn all<F: Future<Output = Result<(), ArchiveError>>>(
    work: Vec<F>,
    at_once: usize,
) -> Result<(), ArchiveError> {
    let results = stream::iter(work).buffer_unordered(at_once);
    results
        .fold(Ok(()), |first, result| ready(first.and(result)))
        .await
}

async fn delete_topics(
    context: &Context,
    sweep: &Sweep,
    horizon: Horizon,
) -> Result<(), ArchiveError> {
    let mut topics = sweep.expired_topics().await?;
    let unrecorded = context
        .remote
        .backup_state
        .lock()
        .unrecorded
        .clone()
        .into_iter();
    topics.extend(unrecorded.filter_map(|(id, deleted)| (deleted < horizon.time).then_some(id)));
    topics.sort();
    topics.dedup();
    // Existing topics are skipped, because a rollback of the nodes' disks may have brought a deleted topic back.
    topics.retain(|topic| context.node.image().topic_by_id(*topic).is_none());
    let deletions = topics
        .into_iter()
        .map(|topic| delete_topic(context, sweep, topic));
    all(deletions.collect(), TOPICS_AT_ONCE).await
}

async fn delete_topic(
    context: &Context,
    sweep: &Sweep,
    topic: TopicId,
) -> Result<(), ArchiveError> {
    let partitions = context.archive.partitions(topic).await?.into_iter();
    let deletions = partitions.map(|id| Box::pin(delete_partition(context, sweep, (topic, id))));
    all(deletions.collect(), PARTITIONS_AT_ONCE).await
}

async fn delete_partition(
    context: &Context,
    sweep: &Sweep,
    partition_key: PartitionKey,
) -> Result<(), ArchiveError> {
    let pages = sweep.list_pages(partition_key).await?;
    let _large = turn_if_large(context, &pages).await;
    sweep.delete_partition(pages).await
}

async fn turn_if_large<'a>(
    context: &'a Context,
    pages: &PageListing,
) -> Option<SemaphorePermit<'a>> {
    if pages.is_large() {
        context.large_sweep.acquire().await.ok()
    } else {
        None
    }
}

/// Sweeps one partition. The caller must already have recorded the start of the sweep in the partition's sweep
/// schedule.
pub(super) async fn partition(context: &Context, led: Arc<LedPartition>, horizon: Horizon) {
    let end = Box::pin(examine_and_delete(context, &led, horizon)).await;
    let end = end.map_err(|error| error.to_string());
    led.lock().sweep.on_ended(context.now(), end);
}

async fn examine_and_delete(
    context: &Context,
    led: &LedPartition,
    horizon: Horizon,
) -> Result<SweepEnd, ArchiveError> {
    let node = &context.node;
    let partition_key = led.partition_key();
    let sweep = Sweep::after_mark(&context.archive, horizon);
    let pages = context.sweeps.run(sweep.list_pages(partition_key)).await?;
    let _large = turn_if_large(context, &pages).await;
    let slot = context.sweeps.enter(1).await;
    // Check the horizon again, because the restore window may have been extended while the sweep waited for its slot.
    let Some(present) = marked_horizon(context).filter(|present| present.time >= horizon.time)
    else {
        return Ok(SweepEnd::Postponed);
    };
    let sweep = Sweep::after_mark(&context.archive, present);
    let examined = slot.hold(async {
        let mut listing = sweep.list(pages).await?;
        let claim = led.lock().upload.claim();
        let claimed = context.now();
        if led.partition.store().is_some() {
            listing.evicted_end = led.partition.log_offsets().log_start;
        }
        let mut found = sweep.examine(listing, &claim).await?;
        if led.lock().upload.cannot_store_manifest() {
            sweep.spare_unnamed(partition_key, &mut found).await?;
        }
        Ok::<_, ArchiveError>((found, claim, claimed))
    });
    let (found, claim, claimed) = examined.await?;
    let epoch = || led.positions().map(|positions| positions.leader_epoch);
    let done = found.end(present.time);
    let decision = found.decide(&mut led.lock().upload, &claim, epoch());
    match decision {
        SweepDecision::Postpone => return Ok(SweepEnd::Postponed),
        SweepDecision::Skip => return Ok(done),
        SweepDecision::Delete => {}
    }
    if !found.garbage.is_empty() {
        // Wait before confirming the leadership, because an isolated controller can keep confirming outdated metadata
        // for `LEADER_CONTACT_TIMEOUT`.
        node.env
            .clock
            .sleep_until(claimed + LEADER_CONTACT_TIMEOUT)
            .await;
        let is_confirmed = node.confirm_metadata().await;
        if !found.may_delete(epoch().filter(|_| is_confirmed)) {
            return Ok(SweepEnd::Postponed);
        }
    }
    let deleted = async {
        sweep.delete(partition_key, &found.garbage).await?;
        sweep.clean(partition_key, false).await
    };
    context.sweeps.run(deleted).await?;
    Ok(found.lost.map_or(done, |offset| {
        context.remote.note_lost(&led.partition, offset);
        SweepEnd::Lost
    }))
}
