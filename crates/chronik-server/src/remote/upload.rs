//! Sends the store requests of a partition's upload. Out of scope: the choice of the next request (`chronik-remote`:
//! `upload`).

mod chunks;

use std::pin::pin;
use std::sync::Arc;

use chronik_remote::{
    ArchiveError, Cause, Effect, Failure, Folder, Manifest, Outcome, Page, PartitionView,
    Publication, Step, StoredManifest, Track, Version,
};
use chronik_types::Offset;
use chronik_variants::BrokenVariant;

use super::context::Context;
use super::jobs::Jobs;
use super::led::{LedPartition, Machines};
use crate::replica::partition::Positions;

/// The offset up to which records are uploaded.
pub(super) fn stable_end(positions: Positions) -> Offset {
    if BrokenVariant::UploadPastLastStableOffset.is_active() {
        positions.high_watermark
    } else {
        positions.stable.last_stable_offset
    }
}

/// Starts a job if the upload's main track has a step to run. The main track uploads new records.
pub(super) fn start_main<'a>(
    context: &'a Context,
    jobs: &Jobs<'a>,
    led: &Arc<LedPartition>,
    machines: &mut Machines,
    view: &PartitionView,
) {
    if let Some(step) = next_main_step(led, machines, view) {
        jobs.start(run(context, Arc::clone(led), step));
    }
}

/// Starts a job if the upload's replacement track has a step to run. The replacement track rewrites chunks that are
/// already stored.
pub(super) fn start_replacement<'a>(
    context: &'a Context,
    jobs: &Jobs<'a>,
    led: &Arc<LedPartition>,
    machines: &mut Machines,
    view: &PartitionView,
) {
    if let Some(step) = machines.upload.next_replacement_step(view) {
        jobs.start(run(context, Arc::clone(led), step));
    }
}

fn next_main_step(
    led: &LedPartition,
    machines: &mut Machines,
    view: &PartitionView,
) -> Option<(Track, Step)> {
    let epoch_at = |offset| led.partition.epoch_at(offset);
    Some((Track::Main, machines.upload.next_step(view, epoch_at)?))
}

/// Runs steps until the upload has no further step. Each step waits for its own slot, so partitions take turns.
async fn run(context: &Context, led: Arc<LedPartition>, first: (Track, Step)) {
    let led = &*led;
    let mut next = Some(first);
    while let Some((track, step)) = next {
        let job = Job {
            context,
            led,
            track,
        };
        let outcome = Box::pin(job.perform(step)).await;
        if matches!(outcome, Err(Failure::Refused(_))) {
            context
                .gate
                .lock()
                .on_refused(context.now(), context.stored());
        }
        let waits_for_tick = matches!(outcome, Err(Failure::Overtaken));
        let ended = led.update(context, |machines, view| {
            machines.upload.on_step_ended(view, track, outcome);
            match track {
                _ if waits_for_tick => None,
                Track::Main => next_main_step(led, machines, view),
                Track::Replacement(_) => machines.upload.next_replacement_step(view),
            }
        });
        next = ended.unwrap_or_else(|| {
            led.lock().upload.on_step_dropped(track);
            None
        });
    }
}

pub(super) fn carry_out(context: &Context, led: &LedPartition, effect: Effect) {
    let partition = &led.partition;
    match effect {
        Effect::Newest(manifest) => partition.set_manifest(led.since, manifest),
        Effect::HoldRemoval(offset) => partition.hold_removal(offset),
        Effect::LowerRemovalHold(offset) => partition.lower_removal_hold(offset),
        Effect::IndexChanged => context.on_index_changed(),
        Effect::Lost(offset) => context.remote.note_lost(partition, offset),
        Effect::Repairing(offset) => {
            tracing::warn!(
                event = "remote_backup_damaged",
                partition = %partition.name(),
                %offset,
                "an object of the backup is missing or corrupt; uploading its records again"
            );
        }
        Effect::Longer(backup_end) => {
            tracing::warn!(
                event = "remote_backup_longer",
                partition = %partition.name(),
                log_end = %partition.log_offsets().log_end,
                %backup_end,
                "the log has lost records that the backup has; they stay there, and `chronik backup restore --as` \
                 returns them"
            );
        }
    }
}

/// One step of an upload.
#[derive(Clone, Copy)]
struct Job<'a> {
    context: &'a Context,
    led: &'a LedPartition,
    track: Track,
}

fn failed(error: ArchiveError) -> Failure {
    Failure::Other(error.to_string())
}

impl Job<'_> {
    async fn perform(self, step: Step) -> Result<Outcome, Failure> {
        let requests = &self.context.requests;
        let archive = &self.context.archive;
        match step {
            Step::ReadManifest => requests.run(self.read_manifest()).await,
            Step::ReadPage(entry) => {
                let page = requests
                    .run(archive.page(self.led.partition_key(), &entry))
                    .await;
                page.map(Outcome::Page).map_err(failed)
            }
            Step::StoreChunks(plan) => Box::pin(self.store_chunks(plan)).await,
            Step::StorePage(page) => requests.run(self.store_page(page)).await,
            Step::Publish(publication) => requests.run(self.publish(publication)).await,
            Step::Merge(run, start) => Box::pin(self.merge(run, start)).await,
        }
    }

    /// Awaits `wait`, which is a wait for the rate limit or for a slot. Gives up with `Overtaken` if a deletion of
    /// records needs a new manifest first, or if another node has become the leader.
    async fn unless_overtaken<T>(self, wait: impl Future<Output = T>) -> Result<T, Failure> {
        let mut wait = pin!(wait);
        loop {
            if let Ok(result) = tokio::time::timeout(self.context.settings.tick(), &mut wait).await
            {
                return Ok(result);
            }
            let is_overtaken = self.led.update(self.context, |machines, view| {
                self.track == Track::Main && machines.upload.is_overtaken(view)
            });
            if is_overtaken != Some(false) {
                return Err(Failure::Overtaken);
            }
        }
    }

    fn protect(self, suffix: u64) {
        self.led.lock().upload.protect(self.track, suffix);
    }

    async fn read_manifest(self) -> Result<Outcome, Failure> {
        let archive = &self.context.archive;
        let folder = Folder::Manifests(self.led.partition_key());
        let versions = archive.versions(folder).await.map_err(failed)?;
        let Some(&newest) = versions.last() else {
            return Ok(Outcome::Manifest(None));
        };
        self.check_epoch(newest).await?;
        let mut stored = StoredManifest {
            newest,
            is_corrupt: false,
            manifest: Manifest::default(),
        };
        for version in versions.into_iter().rev() {
            match archive.get(folder, version).await {
                Err(error) if matches!(error.cause, Cause::Corrupt(_)) => {
                    tracing::warn!(
                        event = "remote_manifest_corrupt",
                        partition = %self.led.partition.name(),
                        %error,
                        "continuing from the manifest before it"
                    );
                    stored.is_corrupt = true;
                }
                read => {
                    stored.manifest = read.map_err(failed)?;
                    break;
                }
            }
        }
        Ok(Outcome::Manifest(Some(stored)))
    }

    /// Fails if the newest manifest has a later leader epoch than the partition has on this node. In that case, either
    /// this node has not learned of a new leader yet, or the cluster's metadata is older than the backup.
    async fn check_epoch(self, newest: Version) -> Result<(), Failure> {
        let epoch = || self.led.positions().map(|positions| positions.leader_epoch);
        let before = epoch().ok_or(Failure::Overtaken)?;
        if i64::from(newest.epoch) <= before.get().into() {
            return Ok(());
        }
        if self.context.node.confirm_metadata().await && epoch() == Some(before) {
            Err(Failure::Other(
                "the backup is from a later leader epoch, as after a rollback of the nodes' disks; \
                 restore what is needed from it, and then set another chronik.remote.url"
                    .to_owned(),
            ))
        } else {
            Err(Failure::Overtaken)
        }
    }

    async fn store_page(self, page: Page) -> Result<Outcome, Failure> {
        let suffix = self.context.suffix();
        self.protect(suffix);
        let put = self
            .context
            .archive
            .put_page(self.led.partition_key(), &page, suffix);
        put.await.map(Outcome::Stored).map_err(failed)
    }

    async fn publish(self, publication: Publication) -> Result<Outcome, Failure> {
        let archive = &self.context.archive;
        let folder = Folder::Manifests(self.led.partition_key());
        if let Some(previous) = publication.previous
            && !archive.has(folder, previous).await.map_err(failed)?
        {
            return Err(Failure::ManifestGone);
        }
        self.led.positions().ok_or(Failure::Overtaken)?;
        // Put the current time into the version, because a point-in-time restore treats the manifest as valid from that
        // time on.
        let version = Version {
            time: publication.version.time.max(self.context.wall()),
            suffix: self.context.suffix(),
            ..publication.version
        };
        let put = archive.put(folder, version, &*publication.manifest);
        put.await
            .map(|()| Outcome::Published(version))
            .map_err(failed)
    }
}
