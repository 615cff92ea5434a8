//! Decides when a partition may safely remove tombstones and transaction markers, and rebuilds a stale replica from its
//! leader (decision 0032).
//!
//! Upholds invariants I8 and I11. Out of scope: the rules for removal (`chronik-replication`) and the log's files
//! (`chronik-log`).

use std::sync::Arc;
use std::time::Duration;

use chronik_log::{LogError, ReplicaStanding};
use chronik_replication::{Absences, CleanupNotice, CleanupReport, CleanupStep, Compacted};
use chronik_types::{Instant, NodeId, Offset};

use super::{AfterFetch, Partition, PartitionError, Role, State};

/// The backoff after a failed rebuild step, for example on a full disk.
const RETRY: Duration = Duration::from_secs(1);

/// A partition's state for removing tombstones and markers, and for rebuilds.
#[derive(Default)]
pub(super) struct Cleanup {
    /// The cleanup report that this replica had at the last call of [`Partition::review_cleanup`].
    reported: CleanupReport,
    /// On the leader: whether a follower outside the ISR holds the removal offset back.
    is_held: bool,
    /// On the leader: the last removal offset that was announced to the followers.
    announced: Offset,
    /// How often this process has begun to replace the log's records.
    pub(super) rebuilds: u64,
    /// Whether the rebuild may fetch now. The rebuilds of a node take turns, and `tasks::rebuilds` assigns the turns.
    has_turn: bool,
    /// The size of the last fetch response that the rebuild discarded for lack of disk space.
    refused_bytes: u64,
    /// On the leader: the offset from which the backup needs the tombstones and markers, and the time of the backup's
    /// last progress.
    pub(super) backup_hold: (Offset, Instant),
}

/// A step of a rebuild that changes the log. The follower does not fetch while a step runs.
#[derive(Clone, Copy)]
pub(super) enum RebuildStep {
    Adopt(Offset),
    Begin,
    Finish,
}

impl Partition {
    /// Returns this replica's cleaned offset and removal offset.
    pub(crate) fn compacted(&self) -> Compacted {
        let offsets = self.log.cleanup_offsets();
        Compacted {
            cleaned: offsets.cleaned,
            removal: offsets.removal,
        }
    }

    /// Whether a rebuild is in progress. A replica keeps its old log until the rebuild has finished.
    pub(crate) fn is_rebuilding(&self) -> bool {
        self.log.cleanup_offsets().has_old_log
    }

    /// The directory and the size of the old log of a rebuild.
    pub(crate) fn old_log_size(&self) -> (std::path::PathBuf, u64) {
        self.log.old_log_size()
    }

    /// Returns the size of a rebuild's new log, and the size of the last fetch response that the rebuild discarded for
    /// lack of disk space. Returns `None` while there is no leader to fetch from.
    pub(crate) fn rebuild_progress(&self) -> Option<(u64, u64)> {
        let state = self.lock();
        state.source.as_ref().filter(|_| !self.log.is_offline())?;
        Some((self.log.size_bytes(), state.cleanup.refused_bytes))
    }

    /// Lets the rebuild fetch, or makes it wait.
    pub(crate) fn set_rebuild_turn(&self, has_turn: bool) {
        let mut state = self.lock();
        let had_turn = std::mem::replace(&mut state.cleanup.has_turn, has_turn);
        if let Some(source) = state.source.as_ref().filter(|_| has_turn && !had_turn) {
            source.dirty.mark(self.key());
        }
    }

    /// Whether a rebuild must wait for its turn before it fetches. If so, this also requests a turn.
    pub(super) fn waits_for_turn(&self, state: &State) -> bool {
        let waits = !state.cleanup.has_turn && self.is_rebuilding();
        if waits {
            self.replication.rebuilds.mark(self.key());
        }
        waits
    }

    /// Whether a rebuild must discard a fetch response that has `bytes` bytes of records. The response is discarded if
    /// it is not this rebuild's turn, or if the records do not fit on the disk. Space can run out during a turn,
    /// because the leader's log may be larger than this replica's old log.
    pub(super) fn must_drop_rebuild_response(&self, state: &mut State, bytes: usize) -> bool {
        if bytes > 0 && state.cleanup.has_turn && self.is_rebuilding() {
            let bytes = bytes as u64;
            let disk = &self.replication.disk_space;
            let fits = bytes <= disk.free_bytes_for_rebuild(self.log.size_bytes());
            state.cleanup.has_turn = fits;
            state.cleanup.refused_bytes = if fits { 0 } else { bytes };
        }
        self.waits_for_turn(state)
    }

    /// Returns the rebuild counter. A reader can compare two values: if they differ, a rebuild may have replaced the
    /// records that were read in between.
    pub(crate) fn rebuilds(&self) -> u64 {
        self.lock().cleanup.rebuilds
    }

    /// Whether this node leads, and keeps tombstones and markers for a follower outside the ISR.
    pub(crate) fn is_removal_held(&self) -> bool {
        let mut state = self.lock();
        state.leader().is_ok() && state.cleanup.is_held
    }

    /// Whether the partition is backed up: this node has a backup store, and the topic has not opted out.
    pub(crate) fn is_backed_up(&self) -> bool {
        self.lock().rules.backup_wait_max.is_some()
    }

    /// Records that the backup has made progress, and needs the tombstones and markers from `offset` on.
    pub(crate) fn hold_removal(&self, offset: Offset) {
        self.lock().cleanup.backup_hold = (offset, self.replication.clock.now());
    }

    /// Lowers the offset from which the log keeps tombstones and markers for the backup. The call has no effect unless
    /// `offset` is below the current value. Unlike [`Self::hold_removal`], this call does not count as backup progress,
    /// so it does not extend the time for which the log waits for the backup.
    pub(crate) fn lower_removal_hold(&self, offset: Offset) {
        let held = &mut self.lock().cleanup.backup_hold.0;
        *held = offset.min(*held);
    }

    /// Returns the offset from which tombstones and markers are kept for the backup. Returns `None` if there is no
    /// backup, or if the backup has made no progress within its timeout. After that timeout the log stops waiting for
    /// the backup, just as it stops waiting for an absent replica. The backup must then upload the whole log again.
    fn backup_hold(&self, state: &State) -> Option<Offset> {
        let timeout = state.rules.backup_wait_max?;
        let (offset, since) = state.cleanup.backup_hold;
        (self.replication.clock.now().since(since) < timeout).then_some(offset)
    }

    pub(in crate::replica) fn standing(&self) -> ReplicaStanding {
        let state = self.lock();
        match &state.role {
            Role::Leader(leader) if leader.is_sole() && self.backup_hold(&state).is_none() => {
                ReplicaStanding::Sole
            }
            Role::Leader(_) => ReplicaStanding::CaughtUp,
            Role::Follower { follower, .. } if follower.is_caught_up() => ReplicaStanding::CaughtUp,
            Role::Follower { .. } | Role::Unassigned(_) | Role::Gone => ReplicaStanding::Behind,
        }
    }

    /// Returns the compaction state that this follower reports to its leader.
    pub(in crate::replica) fn cleanup_report(&self) -> CleanupReport {
        let offsets = self.log.cleanup_offsets();
        CleanupReport {
            cleaned: offsets.cleaned,
            is_rebuilding: offsets.has_old_log,
        }
    }

    /// On the leader: returns the cleanup notice to send to a follower. Call this after reading the records for the
    /// same response.
    pub(in crate::replica) fn cleanup_notice(
        &self,
        follower: NodeId,
    ) -> Result<Option<CleanupNotice>, PartitionError> {
        let mut state = self.lock();
        Ok(state.leader()?.cleanup_notice(follower, self.compacted()))
    }

    /// On the leader: returns the offset up to which a follower must have compacted to join the ISR.
    pub(super) fn removal_offset_to_join(&self) -> Offset {
        self.compacted().removal
    }

    /// Called periodically. A leader raises the removal offset, and a follower reports its compaction progress if that
    /// has changed.
    pub(crate) fn review_cleanup(&self, absences: Absences<'_>) {
        let mut state = self.lock();
        let report = self.cleanup_report();
        let has_changed = std::mem::replace(&mut state.cleanup.reported, report) != report;
        if let Some(source) = state.source.as_ref().filter(|_| has_changed) {
            source.dirty.mark(self.key());
        }
        let hold = self.backup_hold(&state);
        let Ok(leader) = state.leader() else { return };
        let now = self.replication.clock.now();
        let review = leader.review_removal(now, report.cleaned, absences);
        self.log
            .raise_removal_offset(hold.map_or(review.offset, |hold| hold.min(review.offset)));
        let removal = self.compacted().removal;
        leader.set_removal_offset(removal);
        state.cleanup.is_held = review.is_held;
        for node in review.given_up {
            tracing::warn!(
                event = "replica_absent_too_long",
                partition = %self.name(),
                %node,
                "a replica has been absent for longer than chronik.replica.absence.max.ms; tombstones and markers \
                 are no longer kept for it, and it will be rebuilt when it returns"
            );
        }
        if std::mem::replace(&mut state.cleanup.announced, removal) != removal {
            for handle in &state.followers {
                handle.offset_updates.mark(handle.index);
            }
        }
    }

    /// On the follower: returns the rebuild step, if any, that must run before the records of a response are appended.
    pub(super) fn step_before_append(&self, notice: &CleanupNotice) -> Option<RebuildStep> {
        let offsets = self.log.offsets();
        match notice.step(self.compacted(), offsets.log_start..offsets.log_end) {
            CleanupStep::Continue => {
                self.log.raise_removal_offset(notice.leader.removal);
                None
            }
            CleanupStep::Adopt => Some(RebuildStep::Adopt(notice.leader.removal)),
            CleanupStep::Rebuild => Some(RebuildStep::Begin),
        }
    }

    /// On the follower: whether the new log of a rebuild has all committed records.
    pub(super) fn has_caught_up(&self, notice: &CleanupNotice) -> bool {
        self.is_rebuilding() && self.log.offsets().log_end >= notice.join_offset
    }

    /// Whether `to` is below the cleaned offset. Truncating to `to` could then remove the newest record of a key whose
    /// older records were already removed by compaction.
    pub(super) fn is_compacted_beyond(&self, to: Offset) -> bool {
        to < self.compacted().cleaned
    }

    /// Starts a rebuild step in its own task. The follower fetches again when the step has ended.
    pub(super) fn start_step(
        self: &Arc<Self>,
        state: &mut State,
        leader: NodeId,
        step: RebuildStep,
    ) -> AfterFetch {
        let Some(follower) = state.follower_of_mut(leader) else {
            return AfterFetch::Changing;
        };
        // The guard is taken under the partition's lock, so that a role change waits for the step.
        let Ok(guard) = Arc::clone(&self.changing).try_lock_owned() else {
            return AfterFetch::Pause(follower.on_failed(self.replication.clock.now()));
        };
        let epoch = follower.leader_epoch();
        follower.begin_change();
        if let RebuildStep::Begin = step {
            follower.forget_committed(self.log.offsets().log_start);
            state.cleanup.rebuilds += 1;
        }
        let partition = Arc::clone(self);
        chronik_io::task::spawn(async move {
            let done = partition.run_step(step).await;
            drop(guard);
            if let Err(error) = done {
                if !matches!(
                    error,
                    LogError::Busy | LogError::NotFound | LogError::Closed
                ) {
                    tracing::warn!(
                        event = "rebuild_put_off",
                        partition = %partition.name(),
                        %error,
                        "cannot change the replica's files; retrying"
                    );
                }
                let clock = &partition.replication.clock;
                clock.sleep_until(clock.now() + RETRY).await;
            }
            let current = partition.current_leader();
            if current.is_some_and(|current| current.epoch == epoch) {
                partition.on_changed(leader, Ok(())).await;
            }
        });
        AfterFetch::Changing
    }

    async fn run_step(&self, step: RebuildStep) -> Result<(), LogError> {
        let log_end = self.log.offsets().log_end;
        match step {
            RebuildStep::Adopt(offset) => self.log.set_removal_offset(offset).await?,
            RebuildStep::Begin => {
                self.log.begin_rebuild().await?;
                tracing::warn!(
                    event = "replica_rebuilding",
                    partition = %self.name(),
                    %log_end,
                    "compaction has removed records that this replica needs to follow the leader; replicating the \
                     partition again, and keeping the old log until that is done"
                );
            }
            RebuildStep::Finish => {
                if !self.log.flush_to_disk().await? {
                    return Err(LogError::Busy);
                }
                self.log.finish_rebuild().await?;
                self.replication.rebuilds.mark(self.key());
                tracing::info!(
                    event = "replica_rebuilt",
                    partition = %self.name(),
                    %log_end,
                    "the rebuilt replica has caught up; deleting its old log"
                );
            }
        }
        Ok(())
    }

    /// Prepares the log for leadership, and returns whether the replica may lead. Call this between
    /// [`Self::stop_following`] and [`Self::lead`].
    ///
    /// A replica that is being rebuilt can become the leader only through an unclean election. The replica then
    /// restores its old log, unless the new log is already further ahead than the old log.
    pub(crate) async fn prepare_to_lead(&self) -> bool {
        if self.is_rebuilding() && !self.log.is_offline() {
            let _guard = self.changing.lock().await;
            match self.log.restore_old_log().await {
                Ok(false) => {}
                Ok(true) => {
                    let mut state = self.lock();
                    state.committed = Offset::ZERO;
                    state.cleanup.rebuilds += 1;
                    tracing::warn!(
                        event = "old_log_restored",
                        partition = %self.name(),
                        log_end = %self.log.offsets().log_end,
                        "this replica was elected before its rebuild had ended; it leads with its old log"
                    );
                }
                Err(error) => {
                    tracing::error!(
                        event = "old_log_not_restored",
                        partition = %self.name(),
                        %error,
                        "cannot restore the old log, so the partition is not served; remove the cause and restart \
                         this node"
                    );
                    return false;
                }
            }
        }
        let log_end = self.log.offsets().log_end;
        if self.compacted().removal > log_end {
            // Lower the removal offset to the log end offset, because this incomplete replica would otherwise append
            // new records below its removal offset. If the change fails, the followers will be rebuilt, so the error is
            // ignored.
            let _ = self.log.set_removal_offset(log_end).await;
        }
        true
    }
}
