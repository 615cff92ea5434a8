//! A partition as leader: serves its followers, and proposes ISR changes.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use chronik_controller::PartitionRegistration;
use chronik_log::{ARRIVAL_TOLERANCE_MS, Arrival, ReadError};
use chronik_protocol::BatchIter;
use chronik_replication::{
    Diverging, EpochRefused, FetchRefused, FollowerFetch, IsrProposal, Leader, LeaderEffects,
    LeaderFetchResponse, LongerLog, Registration,
};
use chronik_types::{BrokerEpoch, ErrorCode, LeaderEpoch, NodeId, Offset};
use chronik_variants::BrokenVariant;

use super::{Partition, PartitionError, State};
use crate::replica::error_code::{of_log, of_partition, of_read};
use crate::replica::replication::wire::{Begin, FollowerOffsets};
use crate::replica::replication::{DirtySet, LiveBrokers};

/// The link from a partition to the session of one follower.
pub(crate) struct FollowerHandle {
    pub(crate) node: NodeId,
    pub(crate) broker_epoch: BrokerEpoch,
    /// The partition's index in the session.
    pub(crate) index: u32,
    /// Marked after an append, and when the leader epoch ends.
    pub(crate) records: Arc<DirtySet<u32>>,
    /// Marked when the high watermark or the log start offset advances.
    pub(crate) offset_updates: Arc<DirtySet<u32>>,
}

/// Why a follower gets no records.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum ReplicaFetchError {
    Code(ErrorCode),
    /// The follower's log diverges from the leader's.
    Diverges(Diverging),
    /// The fetch offset is outside the leader's log.
    OutOfRange {
        log_start: Offset,
    },
}

impl From<PartitionError> for ReplicaFetchError {
    fn from(error: PartitionError) -> Self {
        Self::Code(of_partition(&error))
    }
}

impl ReplicaFetchError {
    pub(crate) fn read(error: &ReadError, log_start: Offset) -> Self {
        match of_read(error) {
            ErrorCode::OffsetOutOfRange => Self::OutOfRange { log_start },
            code => Self::Code(code),
        }
    }

    pub(crate) fn answer(self) -> LeaderFetchResponse {
        let (error, diverging, log_start) = match self {
            Self::Code(code) => (code, None, None),
            Self::Diverges(diverging) => (ErrorCode::None, Some(diverging), None),
            Self::OutOfRange { log_start } => (ErrorCode::OffsetOutOfRange, None, Some(log_start)),
        };
        LeaderFetchResponse {
            error,
            diverging,
            high_watermark: None,
            log_start,
            has_records: false,
        }
    }
}

impl From<FetchRefused> for ReplicaFetchError {
    fn from(refused: FetchRefused) -> Self {
        Self::Code(match refused {
            FetchRefused::NotReplica => ErrorCode::UnknownLeaderEpoch,
            FetchRefused::StaleBrokerEpoch => ErrorCode::NotLeaderOrFollower,
            FetchRefused::BeyondEnd => ErrorCode::OffsetOutOfRange,
        })
    }
}

impl Partition {
    /// Starts replicating to a follower from its log end offset; `handle` is notified of new records.
    pub(crate) fn add_follower(
        &self,
        handle: FollowerHandle,
        begin: &Begin,
    ) -> Result<(), ReplicaFetchError> {
        self.check_online()?;
        let offsets = &begin.offsets;
        let log_start = self.log.offsets().log_start;
        let first = (offsets.log_end <= log_start).then(|| self.replication_start(log_start));
        let mut state = self.lock();
        self.check_follower_epoch(&mut state, begin.leader_epoch)?;
        if let Some(first) = first.filter(|first| *first != offsets.log_end) {
            return Err(match begin.last_fetched_epoch {
                // A log that ends inside one of the leader's batches has diverged.
                Some(epoch) if first < offsets.log_end => ReplicaFetchError::Diverges(Diverging {
                    epoch,
                    end_offset: first,
                }),
                _ => ReplicaFetchError::OutOfRange { log_start: first },
            });
        }
        if let Some(last) = begin.last_fetched_epoch {
            // The leader adds its own epoch to its log before it serves fetches. The follower's last epoch is therefore
            // never higher than the last epoch in the leader's log.
            let (epoch, end_offset) = self
                .log
                .epoch_end(last)
                .ok_or(ReplicaFetchError::OutOfRange { log_start })?;
            let longer = LongerLog {
                node: handle.node,
                broker_epoch: handle.broker_epoch,
                diverges_at: end_offset,
                high_watermark: offsets.high_watermark,
            };
            if end_offset < offsets.log_end && self.yields_to(&mut state, &longer) {
                // Respond with an error instead of the diverging offset, so that the follower keeps its extra records
                // and fetches again.
                return Err(ReplicaFetchError::Code(ErrorCode::NotLeaderOrFollower));
            }
            let diverges = epoch < last || end_offset < offsets.log_end;
            if diverges && !BrokenVariant::NoTruncation.is_active() {
                return Err(ReplicaFetchError::Diverges(Diverging { epoch, end_offset }));
            }
        }
        let node = handle.node;
        let broker_epoch = handle.broker_epoch;
        // If a follower's log is empty and may have deleted too much, make the follower restart at the leader's log
        // start offset. The divergence check above misses this case, because an empty log has no epoch. After an
        // unclean election, this leader may have acknowledged new records at offsets that the follower has already
        // deleted. Without the restart, the follower would never fetch those records (I1).
        let has_deleted_more =
            offsets.log_start == offsets.log_end && offsets.log_start > log_start;
        if has_deleted_more && state.had_unclean_election && !state.leader()?.counts_on(node) {
            return Err(ReplicaFetchError::OutOfRange { log_start });
        }
        let fetched = self.on_fetch(&mut state, node, broker_epoch, offsets, log_start);
        fetched.map_err(|refused| match refused {
            FetchRefused::BeyondEnd => ReplicaFetchError::OutOfRange { log_start },
            other => other.into(),
        })?;
        state.followers.retain(|other| other.node != handle.node);
        state.followers.push(handle);
        Ok(())
    }

    /// See [`Leader::commits_acks_one`].
    pub(crate) fn commits_acks_one(&self) -> bool {
        self.lock()
            .leader()
            .is_ok_and(|leader| leader.commits_acks_one())
    }

    /// Hands the leadership to a follower that has a longer log, if this node may have lost the follower's extra
    /// records. The leadership is kept after an unclean election, because the leader's log is then expected to be
    /// shorter. Returns whether this node gives up the leadership.
    fn yields_to(&self, state: &mut State, longer: &LongerLog) -> bool {
        let now = self.replication.clock.now();
        let live = self.replication.all_live_brokers();
        let is_confirmed = state.is_confirmed;
        let is_explained = state.had_unclean_election;
        let leader = state.leader().ok().filter(|_| !is_explained);
        let Some(effects) = leader.and_then(|leader| {
            leader.yield_to(now, longer, is_confirmed, &|node| live.get(&node).copied())
        }) else {
            return false;
        };
        if effects.proposal.is_some() && longer.high_watermark > longer.diverges_at {
            tracing::error!(
                event = "leader_incomplete",
                partition = %self.name(),
                log_end = %longer.diverges_at,
                successor = %longer.node,
                "this node's disk has lost committed records; handing the leadership to a replica that has them"
            );
        }
        self.apply_effects(state, effects);
        true
    }

    /// The fetch offset for an empty follower: the base offset of the batch that contains the log start offset.
    pub(crate) fn replication_start(&self, log_start: Offset) -> Offset {
        let end = self.log.offsets().log_end;
        // Find the first batch only if the log start offset may be inside it. Most logs start at zero, so they need no
        // read.
        let may_be_inside = Offset::ZERO < log_start && log_start < end;
        let read = may_be_inside.then(|| self.log.read(log_start, 1, end, true));
        // An error is ignored here, because the follower's first read reports it.
        let batches = read.and_then(Result::ok).map(|read| read.batches);
        let first = batches.and_then(|bytes| BatchIter::new(&bytes).next()?.ok());
        first.map_or(log_start, |(_, header)| {
            Offset::new(header.base_offset).min(log_start)
        })
    }

    /// The arrival of the records in `from..end`, unless the follower can assume that they have just arrived.
    pub(crate) fn arrival_for_follower(&self, from: Offset, end: Offset) -> Option<Arrival> {
        let is_enabled = self.replication.sends_arrivals.load(Ordering::Relaxed);
        let arrival = self.log.arrival(from, end).filter(|_| is_enabled)?;
        let age_ms = self.replication.clock.wall().as_millis() - arrival.time.as_millis();
        (arrival.starts_segment || age_ms > ARRIVAL_TOLERANCE_MS).then_some(arrival)
    }

    /// Handles the offsets that a follower reports on an open stream.
    pub(crate) fn on_follower_offsets(
        &self,
        node: NodeId,
        broker_epoch: BrokerEpoch,
        epoch: LeaderEpoch,
        offsets: &FollowerOffsets,
    ) -> Result<(), ReplicaFetchError> {
        let log_start = self.log.offsets().log_start;
        let mut state = self.lock();
        self.check_follower_epoch(&mut state, epoch)?;
        self.on_fetch(&mut state, node, broker_epoch, offsets, log_start)?;
        Ok(())
    }

    fn check_follower_epoch(
        &self,
        state: &mut State,
        epoch: LeaderEpoch,
    ) -> Result<(), ReplicaFetchError> {
        let checked = state.leader()?.check_epoch(Some(epoch));
        checked.map_err(|refused| {
            ReplicaFetchError::Code(match refused {
                EpochRefused::Fenced => ErrorCode::FencedLeaderEpoch,
                EpochRefused::Unknown => ErrorCode::UnknownLeaderEpoch,
            })
        })
    }

    fn on_fetch(
        &self,
        state: &mut State,
        node: NodeId,
        broker_epoch: BrokerEpoch,
        offsets: &FollowerOffsets,
        log_start: Offset,
    ) -> Result<(), FetchRefused> {
        let fetch = FollowerFetch {
            node,
            broker_epoch,
            fetch_offset: offsets.log_end,
            durable_offset: offsets.durable_end,
            log_start: offsets.log_start,
            cleanup: offsets.cleanup,
        };
        let now = self.replication.clock.now();
        let live = self.isr_candidates(state, None);
        let Ok(leader) = state.leader() else {
            return Err(FetchRefused::NotReplica);
        };
        leader.set_removal_offset(self.removal_offset_to_join());
        let effects = leader.on_fetch(now, &fetch, log_start, &|node| live.get(&node).copied())?;
        self.apply_effects(state, effects);
        state.deletions.notify_waiters();
        Ok(())
    }

    /// Deletes the records below `start` on this node, and returns whether there were any. Consumers and followers are
    /// notified at once, and the change is durable after the logs are flushed. In a tiered partition, the records are
    /// deleted a few seconds later, when the next manifest is stored.
    pub(crate) fn delete_records(&self, start: Offset) -> Result<bool, ErrorCode> {
        if self.store().is_some() {
            let log_start = self.log.offsets().log_start;
            return Ok(self.lock().request_trim(start, log_start));
        }
        let moved = self.log.begin_log_start(start);
        let moved = moved.map_err(|error| of_log(&error))?;
        if moved {
            self.on_deleted();
        }
        Ok(moved)
    }

    /// Waits until all live replicas have deleted the records below `start`, and returns the low watermark.
    pub(crate) async fn deleted_everywhere(&self, start: Offset) -> Result<Offset, ErrorCode> {
        let deletions = Arc::clone(&self.lock().deletions);
        loop {
            // The future is created before the check, so that no notification is missed.
            let changed = deletions.notified();
            let (low, visible_start) = {
                let mut state = self.lock();
                let live = self.replication.all_live_brokers();
                let leader = state.leader().map_err(|error| of_partition(&error))?;
                let own = self.log.offsets().log_start;
                let low = leader.low_watermark(own, &|node| live.get(&node).copied());
                let visible_start = state.start(own).unwrap_or(start);
                (low, (!state.awaits_trim(start)).then_some(visible_start))
            };
            if let Some(visible_start) = visible_start.filter(|_| low >= start) {
                return Ok(low.min(visible_start));
            }
            changed.await;
        }
    }

    /// Unregisters a follower's fetch session, which is identified by its `records` set.
    pub(crate) fn remove_follower(&self, records: &Arc<DirtySet<u32>>) {
        let mut state = self.lock();
        state
            .followers
            .retain(|handle| !Arc::ptr_eq(&handle.records, records));
    }

    /// Checks the ISR. Called at the deadline of the ISR check, and after a broker was registered, fenced or unfenced.
    pub(crate) fn check_followers(&self) {
        let live = self.isr_candidates(&mut self.lock(), None);
        self.with_leader(|leader| {
            leader.check(self.replication.clock.now(), &|n| live.get(&n).copied())
        });
        // Wake the waiting DeleteRecords requests, because they do not wait for a broker that is now fenced.
        self.lock().deletions.notify_waiters();
    }

    /// Hands the leadership to another in-sync replica because this log is damaged; `tasks::repair` then repairs the
    /// log. The proposal may fail, so repeat the call while this node leads.
    pub(crate) fn resign(&self) {
        self.with_leader(Leader::resign);
    }

    /// The leader epoch in which this node has called [`Self::resign`].
    #[cfg(test)]
    pub(crate) fn resigned_in(&self) -> Option<LeaderEpoch> {
        let mut state = self.lock();
        let leader = state.leader().ok()?;
        leader.has_resigned().then(|| leader.epoch())
    }

    /// Handles the response to AlterPartition, or its timeout.
    pub(crate) fn on_proposal_response(
        &self,
        proposal: &IsrProposal,
        response: Result<&PartitionRegistration, ErrorCode>,
    ) {
        let isr = response.ok().map(|registration| &registration.isr[..]);
        let live = self.isr_candidates(&mut self.lock(), isr);
        let now = self.replication.clock.now();
        let registration = response.map(registration);
        let response = registration.as_ref().map_err(|code| *code);
        self.with_leader(|leader| {
            leader.on_response(now, proposal, response, &|n| live.get(&n).copied())
        });
    }

    /// Returns the brokers that may join the ISR. `isr` is the new ISR, if one is about to be applied. A broker with a
    /// full disk may join only while the ISR is smaller than `min.insync.replicas`. The broker is needed then, because
    /// an ISR that small cannot commit transaction markers.
    pub(super) fn isr_candidates(&self, state: &mut State, isr: Option<&[NodeId]>) -> LiveBrokers {
        let min_isr = state.rules.min_isr.0;
        let isr = isr.or_else(|| state.leader().ok().map(|leader| leader.isr()));
        match isr.map(<[NodeId]>::len) {
            Some(members) if members < min_isr => self.replication.all_live_brokers(),
            Some(1) => self.replication.second_replica_brokers(&self.topic),
            Some(_) | None => self.replication.isr_eligible_brokers(&self.topic),
        }
    }

    /// Whether new records could only be committed by using the disk reserve of a follower with a full disk. The
    /// reserve is kept for writes and transactions that are already in progress.
    pub(crate) fn needs_full_follower(&self) -> bool {
        let full = self.replication.full_brokers();
        if full.is_empty() {
            return false;
        }
        let mut state = self.lock();
        let min_isr = state.rules.min_isr.0;
        state.leader().is_ok_and(|leader| {
            // The leader's own disk is not counted here, because the metadata may be outdated and this node checks its
            // own disk directly.
            let is_full = |node: &&NodeId| **node != leader.node() && full.contains(node);
            let full = leader.isr().iter().filter(is_full).count();
            full > 0 && leader.isr().len() - full < min_isr
        })
    }

    fn with_leader(&self, event: impl FnOnce(&mut Leader) -> LeaderEffects) {
        let mut state = self.lock();
        state.isr_check_at = None;
        if let Ok(leader) = state.leader() {
            let effects = event(leader);
            self.apply_effects(&mut state, effects);
            if !state.throttled.is_empty() {
                // Make the follower sessions check the partition again. The high watermark may have begun to wait for a
                // throttled follower, which lifts that follower's throttles.
                state.mark_followers();
            }
        }
    }

    pub(super) fn apply_effects(&self, state: &mut State, effects: LeaderEffects) {
        if let Some(high_watermark) = effects.high_watermark {
            state.release_committed(high_watermark);
        }
        state.release_acks_one();
        if let Some(proposal) = effects.proposal {
            self.replication.proposals.add(self.key(), proposal);
        }
        self.schedule_isr_check(state);
        state.check_invariants();
    }

    /// Schedules the next ISR check.
    pub(super) fn schedule_isr_check(&self, state: &mut State) {
        let Ok(leader) = state.leader() else { return };
        // Move the deadline only to an earlier time. Moving it to a later time would update the timer queue on every
        // append. A check that runs too early costs little.
        if let Some(next) = leader.next_check()
            && state.isr_check_at.is_none_or(|at| next < at)
        {
            let deadlines = &self.replication.deadlines;
            deadlines.set(state.isr_check_at, next, self.key());
            state.isr_check_at = Some(next);
        }
        if state.isr_check_at.is_some() && !std::mem::replace(&mut state.is_unsampled, true) {
            self.replication.unsampled.mark(self.key());
        }
    }
}

pub(crate) fn registration(of: &PartitionRegistration) -> Registration {
    Registration {
        leader_epoch: of.leader_epoch,
        partition_epoch: of.partition_epoch,
        replicas: of.replicas.clone(),
        isr: of.isr.clone(),
        elr: of.elr.clone(),
    }
}

impl Partition {
    /// Tells the replica state and the followers that the leader has appended to the log.
    pub(super) fn on_append(
        &self,
        state: &mut super::State,
        offsets: chronik_log::LogOffsets,
    ) -> Result<(), PartitionError> {
        state
            .leader()?
            .on_append(self.replication.clock.now(), offsets.log_end);
        // Advance the durable end here, because with `quorum-memory` an append counts as durable at once and the
        // journal never calls `on_durable` for it.
        state.advance(offsets.durable_end);
        if BrokenVariant::AckBeforeSync.is_active() {
            state.advance(offsets.log_end);
        }
        for handle in &state.followers {
            handle.records.mark(handle.index);
        }
        self.schedule_isr_check(state);
        Ok(())
    }

    /// Skips the offsets that lost records may have had, unless the log has grown beyond `end` already. A consumer that
    /// has stored such an offset would otherwise miss new records.
    pub(super) fn skip_lost_offsets(
        &self,
        state: &mut super::State,
        end: Offset,
    ) -> Result<(), super::ProduceError> {
        while self.log.offsets().log_end <= end {
            let filler = chronik_log::AppendAsLeader {
                now: self.replication.clock.latest_wall(),
                leader_epoch: state.leader()?.epoch(),
                batch: chronik_protocol::filler_batch(chronik_protocol::RECOVERY_GAP),
            };
            self.log.append(filler).map_err(super::ProduceError::Log)?;
            self.on_append(state, self.log.offsets())?;
        }
        Ok(())
    }
}
