//! A partition as follower: appends, truncates, and reports its offsets.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use chronik_controller::PartitionRegistration;
use chronik_log::{AppendError, BacklogPermit, LogError, PartitionLog};
use chronik_protocol::BatchIter;
use chronik_replication::{
    Checked, EpochRefused, FetchPosition, FetchedBatches, Follower, FollowerEffect, FollowerLog,
    Progress,
};
use chronik_types::{Durability, Instant, LeaderEpoch, NodeId, Offset};
use chronik_variants::BrokenVariant;

use super::cleanup::RebuildStep;
use super::{CurrentLeader, Partition, PartitionError, Positions, Role, State};
use crate::replica::replication::fetcher::Source;
use crate::replica::replication::wire::ReplicaFetchPartition;
use crate::resources::disk_space::ReserveUse;

/// The backoff on a full disk. Each retry fetches records that may be discarded again.
const DISK_FULL_PAUSE: Duration = Duration::from_secs(1);

/// What the fetcher requests next for a partition.
pub(crate) enum NextFetch {
    From(FetchPosition),
    /// The log is changing, or fetching is paused.
    Later,
    /// This replica no longer follows the fetcher's leader node.
    Elsewhere,
}

/// Tells the fetcher what applying a fetch response has done.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum AfterFetch {
    /// The log has grown, which the fetcher must report.
    Appended,
    Nothing,
    /// The stream has ended. The partition is marked dirty when a new stream may begin.
    Changing,
    /// The stream has ended, and a new one begins at this time.
    Pause(Instant),
    /// Like `Pause`, but caused by a batch with a wrong CRC.
    Corrupt(Instant),
}

/// A snapshot of the log's offsets, from which a [`FollowerLog`] is built.
struct View<'a> {
    log: &'a PartitionLog,
    log_start: Offset,
    log_end: Offset,
    durable_end: Option<Offset>,
    last_epoch: Option<LeaderEpoch>,
}

impl<'a> View<'a> {
    fn new(log: &'a PartitionLog) -> Self {
        let offsets = log.offsets();
        let last = offsets.log_end.get() - 1;
        Self {
            log,
            log_start: offsets.log_start,
            log_end: offsets.log_end,
            // Only `quorum-fsync` reports a durable end, because in `quorum-memory` that offset does not mean that the
            // records are synced.
            durable_end: (log.durability() == Durability::QuorumFsync)
                .then_some(offsets.durable_end),
            last_epoch: (offsets.log_end > offsets.log_start)
                .then(|| log.epoch_at(Offset::new(last)))
                .flatten(),
        }
    }

    fn with<T>(&self, call: impl FnOnce(&FollowerLog<'_>) -> T) -> T {
        call(&FollowerLog {
            log_start: self.log_start,
            durable_end: self.durable_end,
            log_end: self.log_end,
            last_epoch: self.last_epoch,
            epoch_end: &|epoch| self.log.epoch_end(epoch),
        })
    }
}

impl Partition {
    /// Whether this replica follows the given leader in the given leader epoch.
    pub(crate) fn follows(&self, leader: CurrentLeader) -> bool {
        matches!(&self.lock().role, Role::Follower { leader: known, .. } if *known == leader)
    }

    /// Whether the leader lacks records that this follower knows to be committed.
    pub(crate) fn is_ahead(&self) -> bool {
        matches!(&self.lock().role, Role::Follower { follower, .. } if follower.is_ahead())
    }

    /// Makes this replica a follower that replicates through `source`. If the leader epoch is unchanged, the call only
    /// updates the ISR. For a new leader epoch, call [`Self::stop_following`] first.
    pub(crate) fn follow(
        self: &Arc<Self>,
        registration: &PartitionRegistration,
        source: Option<Arc<Source>>,
    ) {
        let leader = CurrentLeader::of(registration);
        let mut state = self.lock();
        state.followed_isr.clone_from(&registration.isr);
        state.is_confirmed |= registration.isr.contains(&self.replication.node);
        if let Role::Follower { leader: known, .. } = &state.role
            && *known == leader
        {
            return;
        }
        let mut committed = self.committed(&state);
        if !BrokenVariant::CommittedForgotten.is_active() {
            committed = committed.max(state.high_watermarks.take(&self.log));
        }
        // A replica that a reassignment is adding treats no records as committed, so that it can truncate any records
        // that the leader lacks. Such a replica can have an old log with an outdated high watermark. That happens if
        // the partition was moved away from this node and back again while the node was down.
        let known = if registration.adding.contains(&self.replication.node) {
            Offset::ZERO
        } else {
            // Cap the offset at the log end offset, because a log reset at the end of the last leader epoch can leave
            // the log end below the old high watermark.
            committed.min(self.log.offsets().log_end)
        };
        state.leave(self.key());
        state.committed = known;
        let follower = Follower::new(leader.epoch, registration.unclean_epoch, known);
        state.role = Role::Follower { leader, follower };
        state.source = source;
        self.restart_backlog_sync(
            &mut state,
            registration.adding.contains(&self.replication.node),
        );
        state.check_invariants();
        let source = state.source.clone();
        drop(state);
        if let Some(source) = source {
            source.add(self);
        }
    }

    /// The offsets for consumers, on a leader or a follower. A follower serves records up to its own high watermark
    /// (KIP-392).
    pub(crate) fn readable(
        &self,
        current: Option<LeaderEpoch>,
    ) -> Result<Positions, PartitionError> {
        let led = self.positions(current);
        let state = self.lock();
        let Role::Follower { leader, follower } = &state.role else {
            return led;
        };
        match current {
            Some(epoch) if epoch < leader.epoch => {
                Err(PartitionError::Epoch(EpochRefused::Fenced, *leader))
            }
            Some(epoch) if epoch > leader.epoch => {
                Err(PartitionError::Epoch(EpochRefused::Unknown, *leader))
            }
            _ if leader.node.is_none() => led,
            _ => {
                let stable = self.log.stable_view(follower.high_watermark());
                let log_start = stable.log_start;
                Ok(Positions {
                    stable,
                    start: self.visible_start(&state, state.follower_start(log_start)),
                    is_withheld: state.is_withheld(),
                    readable_end: state.rules.trash.readable_end,
                    log_start,
                    high_watermark: follower.high_watermark().max(log_start),
                    leader_epoch: leader.epoch,
                    has_caught_up: false,
                })
            }
        }
    }

    pub(crate) fn next_fetch(&self, leader: NodeId) -> NextFetch {
        let state = self.lock();
        let Some(follower) = state.follower_of(leader) else {
            return NextFetch::Elsewhere;
        };
        if self.log.is_offline() {
            // An offline log must not fetch: if the partition is empty, the fetch would add this damaged replica to the
            // ISR.
            return NextFetch::Later;
        }
        if self.waits_for_turn(&state) {
            return NextFetch::Later;
        }
        let now = self.replication.clock.now();
        let position = View::new(&self.log).with(|log| follower.next_fetch(now, log));
        let Some(mut position) = position else {
            return NextFetch::Later;
        };
        if state.backlog_sync.is_pending() {
            position.durable_offset.get_or_insert(Offset::ZERO);
        }
        NextFetch::From(position)
    }

    /// Applies the leader's response. Records are appended before this returns. `permit` is set for a backlog.
    pub(crate) fn on_fetch_response(
        self: &Arc<Self>,
        leader: NodeId,
        epoch: LeaderEpoch,
        part: &ReplicaFetchPartition,
        permit: Option<&BacklogPermit>,
    ) -> AfterFetch {
        let state = &mut *self.lock();
        let after = self.apply_response(state, leader, epoch, part, permit);
        let is_applied = matches!(after, AfterFetch::Appended | AfterFetch::Nothing);
        match &part.cleanup {
            Some(notice) if is_applied && self.has_caught_up(notice) => {
                self.start_step(state, leader, RebuildStep::Finish)
            }
            _ => after,
        }
    }

    fn apply_response(
        self: &Arc<Self>,
        state: &mut State,
        leader: NodeId,
        epoch: LeaderEpoch,
        part: &ReplicaFetchPartition,
        permit: Option<&BacklogPermit>,
    ) -> AfterFetch {
        let now = self.replication.clock.now();
        let isr = &state.followed_isr;
        let min_isr = state.rules.min_isr.0;
        let is_in_isr = isr.contains(&self.replication.node);
        let is_needed = self.replication.others_with_disk_space(isr) < min_isr;
        let is_compacted = state.rules.keys_required;
        let is_held_back = self.must_drop_rebuild_response(state, part.records.len());
        let follower = state.follower_of_mut(leader);
        let Some(follower) = follower.filter(|f| f.leader_epoch() == epoch) else {
            return AfterFetch::Changing;
        };
        let view = View::new(&self.log);
        // Reconstruct the fetch position from the current log end offset. This is valid because the responses of a
        // stream are contiguous.
        let Some(request) = view.with(|log| follower.next_fetch(now, log)) else {
            return AfterFetch::Changing;
        };
        if is_held_back {
            return AfterFetch::Pause(follower.on_failed(now));
        }
        if let Some(step) = part
            .cleanup
            .and_then(|notice| self.step_before_append(&notice))
        {
            return self.start_step(state, leader, step);
        }
        let may_have_gaps = is_compacted || part.cleanup.is_some();
        let batches = describe_batches(&part.records, view.log_end, may_have_gaps);
        let response = match follower.check_response(&part.answer, batches.as_ref(), view.log_end) {
            Checked::Apply(response) => response,
            Checked::Ignore => return AfterFetch::Nothing,
            Checked::Confirm => return AfterFetch::Pause(now),
            Checked::Refuse(reason) => {
                tracing::warn!(
                    event = "leader_response_refused",
                    partition = %self.name(),
                    reason,
                    "refused a response of the leader that cannot be true; fetching again"
                );
                return AfterFetch::Pause(follower.on_failed(now));
            }
        };
        let effect = view.with(|log| follower.on_response(now, &request, &response, log));
        match effect {
            FollowerEffect::None => AfterFetch::Nothing,
            FollowerEffect::Advance(progress) => {
                self.advance_to(state, progress);
                AfterFetch::Nothing
            }
            FollowerEffect::Append { epoch_max } => {
                let records = up_to_epoch(&part.records, epoch_max);
                // A follower outside the ISR uses the disk reserve only for records that let it join the ISR.
                let may_use_reserve = || is_needed && (is_in_isr || reaches_high_watermark(part));
                let appended = if self.has_disk_space(&records, is_compacted, may_use_reserve) {
                    self.append_replicated(records, part.arrival, permit)
                } else {
                    Err(NotAppended::NoSpace)
                };
                // Update the follower's offsets even after a failed append, because adopting the leader's log start
                // offset frees disk space.
                let progress = View::new(&self.log).with(|log| follower.on_changed(log));
                let after = match appended {
                    Ok(()) => AfterFetch::Appended,
                    Err(NotAppended::NoSpace) => {
                        AfterFetch::Pause(follower.on_failed(now) + DISK_FULL_PAUSE)
                    }
                    Err(NotAppended::Corrupt) => AfterFetch::Corrupt(follower.on_failed(now)),
                    Err(NotAppended::Other) => AfterFetch::Pause(follower.on_failed(now)),
                };
                self.on_replicated(state, view.log_end, &part.answer);
                if let Some(progress) = progress {
                    self.advance_to(state, progress);
                }
                after
            }
            FollowerEffect::TruncateTo(to) if self.is_compacted_beyond(to) => {
                self.start_step(state, leader, RebuildStep::Begin)
            }
            FollowerEffect::TruncateTo(to) => self.change(follower, leader, Change::Truncate(to)),
            FollowerEffect::ResetTo(to) => self.change(follower, leader, Change::Reset(to)),
            FollowerEffect::Pause(until) => AfterFetch::Pause(until),
            FollowerEffect::AwaitMetadata => AfterFetch::Changing,
            FollowerEffect::CommittedDataMissing {
                truncate_to,
                high_watermark,
            } => {
                tracing::error!(
                    event = "committed_data_missing",
                    partition = %self.name(),
                    %truncate_to,
                    %high_watermark,
                    "the leader lacks committed records that this follower has; refusing to truncate the log. To \
                     give them up, move this node's data directory aside and restart it"
                );
                AfterFetch::Changing
            }
        }
    }

    fn append_replicated(
        &self,
        records: Bytes,
        arrival: Option<chronik_log::Arrival>,
        permit: Option<&BacklogPermit>,
    ) -> Result<(), NotAppended> {
        let wall = self.replication.clock.latest_wall();
        let arrival = arrival.unwrap_or_else(|| chronik_log::Arrival::at(wall));
        let appended = self
            .log
            .append_backlog(wall, arrival, records, permit.cloned());
        appended.map(drop).map_err(|error| {
            tracing::warn!(
                event = "copy_not_appended",
                partition = %self.name(),
                %error,
                "cannot append records replicated from the leader; retrying"
            );
            match error {
                AppendError::Storage(_) => NotAppended::NoSpace,
                AppendError::Malformed => NotAppended::Corrupt,
                _ => NotAppended::Other,
            }
        })
    }

    /// Whether the disk has space for the records.
    ///
    /// With a full disk, a follower still accepts the same kinds of records as a leader does: records of internal
    /// topics, markers, and records of compacted topics (which may be tombstones). If too few other replicas have
    /// space, the follower also accepts ordinary records. The leader appended those records before it learned of the
    /// full disk. If the follower refused them, no later marker could be committed.
    fn has_disk_space(
        &self,
        records: &Bytes,
        is_compacted: bool,
        may_use_reserve: impl Fn() -> bool,
    ) -> bool {
        let disk = &self.replication.disk_space;
        let now = self.replication.clock.latest_wall().as_millis();
        if self.topic.is_internal() || disk.admits(now, records.len()) {
            return true;
        }
        let headers = || BatchIter::new(records).map_while(Result::ok);
        let purpose = if headers().any(|(_, header)| header.is_transactional()) {
            ReserveUse::TransactionReplication
        } else {
            ReserveUse::Replication
        };
        let admits = |purpose| disk.admits_from_reserve(purpose, records.len());
        headers().all(|(_, header)| header.is_control())
            || (may_use_reserve() && admits(purpose))
            || (is_compacted && admits(ReserveUse::CompactedReplication))
    }

    fn advance_to(self: &Arc<Self>, state: &mut State, progress: Progress) {
        if progress.log_start > self.log.stable_view(progress.high_watermark).log_start {
            let partition = Arc::clone(self);
            let source = state.source.clone();
            // Move the log start offset before waking consumers. Consumers must not read the records below the new log
            // start offset, because those records were never compared with the leader's log (I2). An error is ignored
            // here, because the task below logs it.
            let _ = self.log.begin_log_start(progress.log_start);
            // Make the new log start offset durable and report it to the leader, because a DeleteRecords request may be
            // waiting for all replicas to do so.
            chronik_io::task::spawn(async move {
                match partition.log.set_log_start(progress.log_start).await {
                    Ok(_) => {
                        if let Some(source) = source {
                            source.dirty.mark(partition.key());
                        }
                    }
                    Err(error) => {
                        tracing::debug!(
                            event = "log_start_not_moved",
                            partition = %partition.name(),
                            %error,
                            "cannot advance the log start offset; retrying when the leader sends it again"
                        );
                    }
                }
            });
        }
        state.high_watermarks.on_moved();
        state.wake_fetches();
    }

    /// Truncates or resets the log in a task, which then notifies the fetcher.
    fn change(
        self: &Arc<Self>,
        follower: &mut Follower,
        leader: NodeId,
        change: Change,
    ) -> AfterFetch {
        // The guard is taken under the partition's lock, so that a role change waits for the truncation.
        let Ok(guard) = Arc::clone(&self.changing).try_lock_owned() else {
            // Another task holds the guard while it changes the log's durability. Pause and retry; the next fetch gets
            // the same response from the leader.
            return AfterFetch::Pause(follower.on_failed(self.replication.clock.now()));
        };
        let partition = Arc::clone(self);
        chronik_io::task::spawn(async move {
            let done = match change {
                Change::Truncate(to) => {
                    tracing::info!(
                        event = "truncating",
                        partition = %partition.name(),
                        %to,
                        "truncating the log to where it diverges from the leader's"
                    );
                    partition.log.truncate(to).await.map(drop)
                }
                Change::Reset(to) => {
                    tracing::info!(
                        event = "resetting",
                        partition = %partition.name(),
                        %to,
                        "truncating the whole log to restart at the leader's log start offset"
                    );
                    partition.log.reset(to).await
                }
            };
            drop(guard);
            partition.on_changed(leader, done).await;
        });
        AfterFetch::Changing
    }

    /// Changes the log's durability once no truncation is running. During a truncation the log would refuse the change,
    /// and stay less durable than its topic requires (I1).
    pub(crate) async fn set_durability(&self, durability: Durability) -> Result<(), LogError> {
        let _guard = self.changing.lock().await;
        self.log.set_durability(durability).await
    }

    pub(super) async fn on_changed(self: &Arc<Self>, leader: NodeId, done: Result<(), LogError>) {
        let clock = &self.replication.clock;
        let (until, source) = {
            let mut state = self.lock();
            let source = state.source.clone();
            let Some(follower) = state.follower_of_mut(leader) else {
                return;
            };
            let until = match &done {
                Ok(()) => {
                    let _ = View::new(&self.log).with(|log| follower.on_changed(log));
                    None
                }
                Err(_) => Some(follower.on_failed(clock.now())),
            };
            self.restart_backlog_sync(&mut state, false);
            (until, source)
        };
        if let Err(error) = done {
            tracing::warn!(
                event = "log_not_cut",
                partition = %self.name(),
                %error,
                "cannot truncate the log; retrying"
            );
        }
        if let Some(until) = until {
            clock.sleep_until(until + Duration::from_millis(1)).await;
        }
        if let Some(source) = source {
            source.dirty.mark(self.key());
        }
    }

    /// Leaves the follower role and waits for a running truncation, so that the next epoch starts from the final log
    /// end offset.
    pub(crate) async fn stop_following(&self) {
        {
            let mut state = self.lock();
            let Role::Follower { leader, .. } = &state.role else {
                return;
            };
            let leader = *leader;
            state.committed = self.committed(&state);
            state.leave(self.key());
            state.role = Role::Unassigned(leader);
            state.check_invariants();
        }
        let _idle = self.changing.lock().await;
    }

    /// Simulates a running truncation until the guard is dropped.
    #[cfg(test)]
    pub(crate) async fn hold(&self) -> tokio::sync::OwnedMutexGuard<()> {
        Arc::clone(&self.changing).lock_owned().await
    }
}

enum Change {
    Truncate(Offset),
    Reset(Offset),
}

/// Why replicated records were not appended.
enum NotAppended {
    /// The disk is full, or the process is out of file descriptors.
    NoSpace,
    Corrupt,
    Other,
}

/// Returns the end of the first batch and the largest offset gap in `records`, or `None` if no batch is readable.
fn describe_batches(
    records: &Bytes,
    log_end: Offset,
    is_compacted: bool,
) -> Option<FetchedBatches> {
    let mut headers = BatchIter::new(records).map_while(Result::ok).peekable();
    let first_end = Offset::new(headers.peek()?.1.next_offset());
    let mut end = log_end;
    let gaps = headers.map(|(_, header)| {
        let gap = end..Offset::new(header.base_offset);
        end = Offset::new(header.next_offset());
        gap
    });
    let gap = gaps
        .filter(|gap| !gap.is_empty())
        .max_by_key(|gap| gap.end.get().saturating_sub(gap.start.get()));
    Some(FetchedBatches {
        first_end,
        gap,
        is_compacted,
    })
}

/// Returns the batches that precede the first batch with a leader epoch above `epoch_max`.
fn up_to_epoch(records: &Bytes, epoch_max: LeaderEpoch) -> Bytes {
    let later = BatchIter::new(records)
        .map_while(Result::ok)
        .find(|(_, header)| header.partition_leader_epoch > epoch_max.get());
    later.map_or_else(|| records.clone(), |(start, _)| records.slice(..start))
}

fn reaches_high_watermark(part: &ReplicaFetchPartition) -> bool {
    let last = BatchIter::new(&part.records).map_while(Result::ok).last();
    let end = last.map(|(_, header)| Offset::new(header.next_offset()));
    end >= part.answer.high_watermark
}
