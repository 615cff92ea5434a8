//! The backup of one partition that this node leads: decides when to store chunks, and publishes manifests.
//!
//! Keeps: a chunk has only records below the last stable offset, and a compacted topic's manifest reaches
//! the cleaner's offset, because a shorter one would lack keys. Absent: what a manifest lists (`chronik-remote`).

mod tiered;

use std::sync::Arc;

use chronik_remote::{Cause, Draft, Folder, IndexedPartition, Manifest, Place, Resumed, Version};
use chronik_types::{LeaderEpoch, Offset, Timestamp};
use chronik_variants::BrokenVariant;

use super::chunks::{self, Stop, view};
use super::claims::{Claim, Request};
use super::{Attempt, Context};
use crate::replica::partition::{Partition, Positions, other_store};
use crate::telemetry::backup::Coverage;

/// How long a loss of records is reported after the partition has gone on.
const LOSS_SHOWN_MS: i64 = 24 * 3_600_000;

/// The high watermark at a time.
#[derive(Clone, Copy)]
struct Sample {
    time: Timestamp,
    offset: Offset,
}

enum State {
    /// The store has not been read yet.
    Unread,
    /// The log is a part of this manifest, and ended at this offset.
    Shorter(Version, Box<Manifest>, Offset),
    Drafting(Box<Draft>),
}

pub(super) struct Upload {
    pub(super) attempt: Attempt,
    partition: Arc<Partition>,
    /// The leader epoch since which this node leads.
    since: LeaderEpoch,
    state: State,
    /// The greatest version in the store.
    newest: Option<Version>,
    /// The greatest that this node has tried to store. A write that fails may land later.
    attempted: Option<Version>,
    /// The store has the log's committed records below this offset.
    end: Offset,
    /// It has all that were committed before this time.
    covered: Option<Timestamp>,
    /// As `covered`, but it also advances between rounds.
    whole_at: Timestamp,
    /// The oldest and the newest sample that are not covered.
    goals: Vec<Sample>,
    needs_sample: bool,
    /// Whether this round's manifest is outstanding.
    wants_manifest: bool,
    /// Whether a long upload may still publish its progress in this round.
    may_publish_part: bool,
    /// The log's size at the last look, and its growth that is not uploaded.
    size: u64,
    grown: u64,
    /// Reads below it are throttled. Later records are not, or the backup could never catch up.
    backlog_end: Offset,
    /// When the newest generation began.
    lost_at: Option<Timestamp>,
}

#[derive(Default)]
pub(super) struct Step {
    pub(super) has_more: bool,
    pub(super) changes_index: bool,
}

impl Upload {
    pub(super) fn new(
        context: &Context,
        partition: Arc<Partition>,
        since: LeaderEpoch,
        now: Timestamp,
    ) -> Self {
        context
            .claims
            .begin(&partition, (since, context.node.env.clock.now()));
        Self {
            attempt: Attempt::default(),
            since,
            state: State::Unread,
            newest: None,
            attempted: None,
            end: Offset::ZERO,
            covered: None,
            whole_at: now,
            goals: Vec::new(),
            needs_sample: true,
            wants_manifest: true,
            may_publish_part: false,
            size: partition.size_bytes(),
            grown: 0,
            backlog_end: partition.high_watermark(),
            lost_at: None,
            partition,
        }
    }

    pub(super) fn place(&self) -> Place {
        self.partition.key()
    }

    pub(super) const fn has_manifest(&self) -> bool {
        self.newest.is_some()
    }

    pub(super) fn is_of(&self, partition: &Arc<Partition>, since: LeaderEpoch) -> bool {
        Arc::ptr_eq(&self.partition, partition) && self.since == since
    }

    /// `None` if another node has led since.
    fn positions(&self) -> Option<Positions> {
        let positions = self.partition.positions(None).ok()?;
        (self.partition.led_since() == Some(self.since)).then_some(positions)
    }

    /// Called in every pass; makes no request.
    pub(super) fn observe(&mut self, context: &Context, now: Timestamp, is_round: bool) {
        let is_round = is_round | self.is_awaited(context);
        let size = self.partition.size_bytes();
        self.grown += size.saturating_sub(std::mem::replace(&mut self.size, size));
        self.needs_sample |= is_round;
        self.wants_manifest |= is_round;
        self.may_publish_part |= is_round && self.newest_is_read();
        let Some(positions) = self.positions().filter(|it| it.has_caught_up) else {
            return;
        };
        if self.covered.is_some() && positions.high_watermark <= self.end {
            self.whole_at = now;
        }
        if std::mem::take(&mut self.needs_sample) {
            self.goals.truncate(1);
            self.goals.push(Sample {
                time: now,
                offset: positions.high_watermark,
            });
        }
    }

    const fn newest_is_read(&self) -> bool {
        !matches!(self.state, State::Unread)
    }

    /// Whether a transaction was open at this sample, and still is.
    fn is_held(&self, goal: &Sample) -> bool {
        (self.positions()).is_none_or(|it| it.stable.last_stable_offset < goal.offset)
    }

    pub(super) fn waits_for_transaction(&self) -> bool {
        self.goals.last().is_some_and(|goal| self.is_held(goal))
    }

    pub(super) fn is_due(&self, context: &Context) -> bool {
        let is_reachable = || self.goals.first().is_some_and(|goal| !self.is_held(goal));
        (self.wants_manifest || self.grown >= context.sizes.chunk_bytes || is_reachable())
            && !self.attempt.is_paused(context)
            && !self.is_throttled(context)
    }

    pub(super) fn coverage(&self, now: Timestamp) -> Coverage {
        let is_recent =
            |at: Timestamp| now.as_millis().saturating_sub(at.as_millis()) < LOSS_SHOWN_MS;
        Coverage {
            end: self.end,
            whole_at: self.whole_at,
            is_complete: self.covered.is_some(),
            is_shortened: matches!(self.state, State::Shorter(..))
                || self.lost_at.is_some_and(is_recent),
        }
    }

    /// `None` while a restore could not tell whether the partition has records.
    pub(super) fn indexed(&self, sampled: Timestamp) -> Option<IndexedPartition> {
        let covered = self.covered.unwrap_or_default();
        (self.newest.is_some() || self.covered.is_some()).then(|| IndexedPartition {
            place: self.place(),
            manifest: self.newest,
            covered: (covered < sampled).then_some(covered),
        })
    }

    /// Uploads at most one chunk, and publishes a manifest if one is due.
    pub(super) async fn step(&mut self, context: &Context) -> Step {
        let before = (self.newest, self.covered);
        let outcome = match Box::pin(self.try_step(context)).await {
            Ok(()) => Ok(true),
            Err(Stop::Overtaken) => Ok(false),
            Err(Stop::Failed(error)) => Err(format!("{}: {error}", self.partition.name())),
        };
        let has_progressed = self.attempt.note(context, outcome) == Some(true);
        let coverage = self.coverage(context.now());
        (context.node.backup.facts.lock().partitions).insert(self.place(), coverage);
        Step {
            has_more: has_progressed && self.is_due(context),
            changes_index: before != (self.newest, self.covered),
        }
    }

    async fn try_step(&mut self, context: &Context) -> Result<(), Stop> {
        let offline = |_| Stop::Failed("its log is offline".to_owned());
        self.partition.check_online().map_err(offline)?;
        let is_absent = |id: &_| !context.store_ids.lock().contains(id);
        if let Some(id) = self.partition.store().filter(is_absent) {
            return Err(Stop::Failed(other_store(id)));
        }
        self.resume(context).await?;
        Box::pin(self.follow_log(context)).await?;
        let (time, mut positions) = (context.now(), self.positions().ok_or(Stop::Overtaken)?);
        if BrokenVariant::UploadPastLastStableOffset.is_active() {
            positions.stable.last_stable_offset = positions.high_watermark;
        }
        let present = positions.has_caught_up.then_some(Sample {
            time,
            offset: positions.high_watermark,
        });
        let State::Drafting(draft) = &mut self.state else {
            (self.wants_manifest, self.grown) = (false, 0);
            self.goals.clear();
            self.cover(time);
            return Ok(());
        };
        let (partition, upto) = (&self.partition, positions.stable.last_stable_offset);
        let stored = draft.manifest().bytes();
        if draft.position() < upto {
            let is_backlog = draft.position() < self.backlog_end;
            chunks::upload(context, partition, draft, positions, is_backlog).await?;
            if partition.led_since() != Some(self.since) {
                return Err(Stop::Overtaken);
            }
            partition.hold_removal(draft.position().min(self.end));
        }
        if let Some(page) = draft.full_page(context.sizes) {
            let (place, suffix) = (partition.key(), context.node.env.rng.next_u64());
            let put = context.archive.put_page(place, &page, suffix);
            draft.on_page_stored(context.claims.protect((place, suffix), put).await?);
        }
        let (position, log) = (draft.position(), view(partition));
        let is_at_end = position >= upto;
        self.grown = if is_at_end {
            0
        } else {
            (self.grown).saturating_sub(draft.manifest().bytes().saturating_sub(stored))
        };
        let reached = (self.goals.iter().copied().chain(present)).rfind(|it| it.offset <= position);
        let has_goal = self
            .goals
            .first()
            .is_some_and(|goal| goal.offset <= position);
        let has_all_goals = self
            .goals
            .last()
            .is_some_and(|goal| goal.offset <= position);
        // A running compaction may have removed values for any record below the last stable offset.
        let is_valid = position >= self.end.max(log.cleaned) && (is_at_end || !log.is_compacted);
        let is_done = is_at_end || has_all_goals;
        self.wants_manifest |= position < self.end || has_goal;
        if self.wants_manifest && is_valid && (is_done || has_goal || self.may_publish_part) {
            self.publish(context, positions.leader_epoch, reached.map(|it| it.time))
                .await?;
            self.goals.retain(|goal| goal.offset > position);
            (self.wants_manifest, self.may_publish_part) = (!is_done, false);
            // Without a sweep the merged chunk would only be a second copy.
            if let (State::Drafting(draft), Some(_)) = (&mut self.state, context.horizon())
                && let Some(offset) = chunks::merge(context, &self.partition, draft).await
            {
                Box::pin(self.repair(context, offset)).await?;
            }
        } else if is_at_end && !is_valid {
            return Err(Stop::Overtaken);
        }
        Ok(())
    }

    /// The store has lost the records from `offset` on. They are uploaded as in a first backup, so the status
    /// and a restore say that it is not finished, and a new leader continues it.
    async fn repair(&mut self, context: &Context, offset: Offset) -> Result<(), Stop> {
        let (State::Drafting(draft), partition) = (&mut self.state, &self.partition) else {
            return Ok(());
        };
        let is_tiered = draft.manifest().may_have_evicted;
        if is_tiered && !tiered::discard_from(context, partition, draft, offset).await? {
            return Ok(());
        }
        tracing::warn!(event = "remote_backup_damaged", partition = %partition.name(), %offset, "an object of the backup is missing or corrupt; uploading its records again");
        // Another replica may have evicted more than this one, so a tiered partition's manifest never gets shorter.
        if !is_tiered {
            draft.discard_from(offset, &view(partition));
            self.end = draft.position();
        }
        self.backlog_end = partition.high_watermark();
        (self.covered, self.wants_manifest) = (None, true);
        Ok(())
    }

    /// Applies the sweep's request and retention to the draft.
    async fn follow_log(&mut self, context: &Context) -> Result<(), Stop> {
        // The sweep waits until the request's manifest is published.
        let take = |claim: &mut Claim| {
            claim
                .request
                .as_mut()
                .map(|it| std::mem::replace(it, Request::Manifest))
        };
        let request = context.claims.with(self.place(), take).flatten();
        if let Some(Request::Repair(offset)) = request {
            self.repair(context, offset).await?;
        }
        self.follow_tiering(context).await?;
        let (State::Drafting(draft), partition) = (&mut self.state, &self.partition) else {
            return Ok(());
        };
        if request.is_some() {
            draft.touch();
        }
        let log = view(partition);
        draft.follow(&log);
        if let Some(horizon) = context.horizon() {
            draft.expire_generations(&log, partition.expired_before(horizon.now));
        }
        partition.lower_removal_hold(draft.position());
        Ok(())
    }

    /// Reads the newest manifest once, and compares it with the log until that has records of its own.
    async fn resume(&mut self, context: &Context) -> Result<(), Stop> {
        let log = view(&self.partition);
        let (version, manifest) = match &self.state {
            State::Drafting(_) => return Ok(()),
            State::Shorter(_, _, end) if *end == log.end && !log.awaits_trim => {
                return Ok(());
            }
            State::Shorter(version, manifest, _) => (*version, Manifest::clone(manifest)),
            State::Unread => match self.read_newest(context).await? {
                Some(stored) => stored,
                None => {
                    self.state = State::Drafting(Box::new(tiered::first_draft(&self.partition)));
                    return Ok(());
                }
            },
        };
        let (log, now) = (view(&self.partition), context.now());
        self.partition.set_manifest(self.since, &manifest);
        let epoch_at = |offset| self.partition.epoch_at(offset);
        let mut resumed = Draft::resume((version, &manifest), &log, epoch_at, now);
        if let Resumed::Uncut(draft, offset) = &mut resumed {
            tiered::cut(context, self.place(), draft, *offset).await?;
        }
        if !matches!(resumed, Resumed::Continued(_)) && !self.newest_is_read() {
            tracing::warn!(event = "remote_backup_longer", partition = %self.partition.name(), log_end = %log.end, backup_end = %manifest.end(), "the log has lost records that the backup has; they stay there, and `chronik remote restore --as` returns them");
        }
        if self.covered.is_none() && manifest.covered > Timestamp::default() {
            (self.covered, self.whole_at) = (Some(manifest.covered), manifest.covered);
        }
        self.state = match resumed {
            Resumed::Shorter => {
                self.end = log.end;
                State::Shorter(version, Box::new(manifest), log.end)
            }
            Resumed::Continued(draft) | Resumed::Diverged(draft) | Resumed::Uncut(draft, _) => {
                self.end = draft.position();
                self.lost_at = draft.manifest().earlier.last().map(|it| it.ended);
                State::Drafting(Box::new(draft))
            }
        };
        Ok(())
    }

    /// A corrupt manifest is superseded by the newest intact one, so that its chunks and generations stay.
    async fn read_newest(
        &mut self,
        context: &Context,
    ) -> Result<Option<(Version, Manifest)>, Stop> {
        let (archive, folder) = (&context.archive, Folder::Manifests(self.place()));
        let versions = archive.versions(folder).await?;
        let Some(&newest) = versions.last() else {
            return Ok(None);
        };
        let epoch = self.positions().ok_or(Stop::Overtaken)?.leader_epoch;
        if i64::from(newest.epoch) > epoch.get().into() {
            return Err(self.later_epoch(context).await);
        }
        let (mut manifest, mut version) = (Manifest::default(), newest);
        for stored in versions.into_iter().rev() {
            match archive.get(folder, stored).await {
                Err(error) if matches!(error.cause, Cause::Corrupt(_)) => {
                    tracing::warn!(event = "remote_manifest_corrupt", partition = %self.partition.name(), %error, "continuing from the manifest before it");
                    version = context.next_version(self.attempted.max(Some(newest)), epoch);
                }
                read => {
                    manifest = read?;
                    break;
                }
            }
        }
        if version != newest {
            tiered::check_fallback(&self.partition, &manifest, newest)?;
            self.attempted = Some(version);
            archive.put(folder, version, &manifest).await?;
        }
        self.newest = Some(version);
        Ok(Some((version, manifest)))
    }

    /// Either this node has not heard of the new leader yet, or the metadata is older than the backup.
    async fn later_epoch(&self, context: &Context) -> Stop {
        let epoch = self.positions().map(|it| it.leader_epoch);
        match context.node.confirm_metadata().await && self.positions().map(|it| it.leader_epoch) == epoch {
            true => Stop::Failed(
                "the backup is from a later leader epoch, as after a rollback of the nodes' disks; \
                 restore what is needed from it, and then set another chronik.remote.url"
                    .to_owned(),
            ),
            false => Stop::Overtaken,
        }
    }

    async fn publish(
        &mut self,
        context: &Context,
        epoch: LeaderEpoch,
        covered: Option<Timestamp>,
    ) -> Result<(), Stop> {
        let (archive, folder) = (&context.archive, Folder::Manifests(self.place()));
        let State::Drafting(draft) = &mut self.state else {
            unreachable!("only a draft is published");
        };
        if let Some(manifest) = draft.to_publish(covered.or(self.covered).unwrap_or_default()) {
            if let Some(newest) = self.newest
                && !archive.has(folder, newest).await?
            {
                // The partition's objects were removed, so the draft names chunks that are gone.
                *self = Self::new(
                    context,
                    Arc::clone(&self.partition),
                    self.since,
                    self.whole_at,
                );
                return Err(Stop::Overtaken);
            }
            let version = context.next_version(self.newest.max(self.attempted), epoch);
            self.attempted = Some(version);
            archive.put(folder, version, manifest).await?;
            self.partition.set_manifest(self.since, manifest);
            let published = (manifest.may_have_evicted)
                .then(|| (Arc::new(manifest.clone()), context.node.env.clock.now()));
            draft.on_published();
            self.newest = Some(version);
            context.claims.with(self.partition.key(), |claim| {
                (claim.published, claim.is_awaited) = (published, false);
                claim.own = Some(version);
                claim.unpublished.clear();
                claim.request.take_if(|it| *it == Request::Manifest);
            });
        }
        self.end = draft.position();
        self.partition.hold_removal(self.end);
        covered.into_iter().for_each(|time| self.cover(time));
        Ok(())
    }

    fn cover(&mut self, time: Timestamp) {
        (self.covered, self.whole_at) = (Some(time), self.whole_at.max(time));
    }
}
