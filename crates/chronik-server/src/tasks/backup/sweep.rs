//! Deletes what has left the restore window: each leader in its partitions, the controller everything else.
//!
//! ```text
//! partition:  list the chunks ─ read the claim ─ read the manifests ─ confirm the leadership ─ delete
//! ```
//! Keeps: a leader deletes only after it has stored a manifest, and has confirmed that it still led then. So
//! every later leader continues that manifest, and none had uploaded a chunk of the listing.
//!
//! Absent: a manifest that lands after a greater one may name deleted chunks. Only a restore of a time
//! between the two reads it, and fails.

use std::future::ready;

use chronik_remote::{ArchiveError, Horizon, Place, Sweep};
use chronik_types::Timestamp;
use futures_util::{StreamExt, stream};

use super::Context;
use super::claims::{Claim, Request};
use crate::metadata::quorum::UNHEARD_MAX;

const PARTITIONS_AT_ONCE: usize = 8;
/// A sweep that keeps failing is repeated after at most this many intervals, because it reads many manifests.
const PAUSE_INTERVALS_MAX: u32 = 16;

/// The horizons of the last mark, and of the last complete sweep as the controller.
#[derive(Default)]
struct Progress {
    marked: Option<Timestamp>,
    controlled: Option<Timestamp>,
}

/// Runs until it is aborted.
pub(super) async fn run(context: &Context) {
    let (node, mut progress, mut intervals) = (&context.node, Progress::default(), 1);
    loop {
        tokio::time::sleep(node.config.upload_interval * intervals).await;
        let Some(horizon) = context.horizon() else {
            (node.backup.facts.lock().sweep_error, intervals) = (None, 1);
            continue;
        };
        let error = pass(context, horizon, &mut progress).await.err();
        intervals = error
            .as_ref()
            .map_or(1, |_| PAUSE_INTERVALS_MAX.min(intervals * 2));
        // One failed request is no news.
        let error = error.filter(|_| intervals > 2).map(|it| it.to_string());
        let before = std::mem::replace(&mut node.backup.facts.lock().sweep_error, error.clone());
        if let (None, Some(error)) = (before, error) {
            tracing::warn!(event = "remote_sweep_failed", %error, "cannot delete expired objects from the backup; retrying");
        }
    }
}

async fn pass(
    context: &Context,
    horizon: Horizon,
    progress: &mut Progress,
) -> Result<(), ArchiveError> {
    let (node, rng) = (&context.node, &context.node.env.rng);
    let sweep = Sweep::begin(&context.archive, horizon, progress.marked, rng.next_u64()).await?;
    progress.marked = Some(horizon.time);
    // The last writes of the previous leader have an interval to land.
    let is_settled =
        |claim: &Claim| node.env.clock.now() >= claim.since.1 + node.config.upload_interval;
    let due = (context.claims).places(|claim| claim.is_due(horizon.time) && is_settled(claim));
    let partitions = all(due, |place| partition(context, &sweep, place));
    let others = async {
        let is_controller = node.controller.current_leader() == Some(node.config.node_id);
        if is_controller && progress.controlled != Some(horizon.time) {
            let versions = sweep.delete_versions(rng.next_u64()).await;
            versions.and(topics(context, &sweep).await)?;
            progress.controlled = Some(horizon.time);
        }
        Ok(())
    };
    let (partitions, others) = tokio::join!(partitions, others);
    partitions.and(others)
}

/// A partition that fails does not stop the others.
async fn all<F: Future<Output = Result<(), ArchiveError>>>(
    places: Vec<Place>,
    sweep: impl Fn(Place) -> F,
) -> Result<(), ArchiveError> {
    let results = stream::iter(places)
        .map(sweep)
        .buffer_unordered(PARTITIONS_AT_ONCE);
    results
        .fold(Ok(()), |first, result| ready(first.and(result)))
        .await
}

async fn topics(context: &Context, sweep: &Sweep) -> Result<(), ArchiveError> {
    let mut places = Vec::new();
    for topic in sweep.expired_topics().await? {
        // A rollback of the nodes' disks may have brought it back.
        if context.node.image().topic_by_id(topic).is_none() {
            let partitions = context.archive.partitions(topic).await?;
            places.extend(partitions.into_iter().map(|id| (topic, id)));
        }
    }
    all(places, |place| sweep.delete_partition(place)).await
}

async fn partition(context: &Context, sweep: &Sweep, place: Place) -> Result<(), ArchiveError> {
    let (node, mut listing) = (&context.node, sweep.list(place).await?);
    let Some(claim) = context.claims.with(place, |claim| claim.clone()) else {
        return Ok(());
    };
    if claim.partition.store().is_some() {
        listing.evicted_end = claim.partition.log_offsets().log_start;
    }
    let claimed = node.env.clock.now();
    let found = sweep
        .examine(listing, (claim.own, &claim.unpublished))
        .await?;
    let update = |change: &dyn Fn(&mut Claim)| {
        (context.claims).with(place, |now| (now.since == claim.since).then(|| change(now)));
    };
    let finish = || update(&|claim| claim.swept = Some((sweep.horizon(), found.next)));
    let leads = || {
        let epoch = claim
            .partition
            .positions(None)
            .map(|it| i64::from(it.leader_epoch.get()));
        let is_greatest = |epoch| found.newest.is_none_or(|it| i64::from(it.epoch) <= epoch);
        epoch.is_ok_and(is_greatest) && claim.partition.led_since() == Some(claim.since.0)
    };
    let request = match found.damage {
        Some(offset) => Some(Request::Repair(offset)),
        None if found.newest < claim.own => Some(Request::Manifest),
        None if claim.own.is_none() && !found.garbage.is_empty() => Some(Request::Manifest),
        None => None,
    };
    if request.is_some() {
        match leads() {
            true => update(&|claim| claim.request = request),
            false => finish(),
        }
        return Ok(());
    }
    if !found.garbage.is_empty() {
        // A controller that is cut off still responds for this long.
        node.env.clock.sleep_until(claimed + UNHEARD_MAX).await;
        if !node.confirm_metadata().await || !leads() {
            return Ok(());
        }
    }
    sweep.delete(found.garbage).await?;
    sweep.clean(place, false).await?;
    match found.lost {
        // The next pass looks again, so the alert lasts as long as its cause.
        Some(offset) => claim.partition.note_lost(offset),
        None => finish(),
    }
    Ok(())
}
