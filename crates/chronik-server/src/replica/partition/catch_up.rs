//! The backlog of a replica that is not in sync: the committed records that it still has to fetch. This file chooses
//! the throttles that apply to the backlog. In `quorum-memory`, it also syncs a follower's backlog to disk before the
//! follower joins the ISR (I1).

use std::sync::Arc;
use std::time::Duration;

use chronik_replication::{FollowerProgress, LeaderFetchResponse, Replicated};
use chronik_types::{Durability, Instant, NodeId, Offset};

use super::{Partition, State};
use crate::replica::replication::Transfer;
use crate::replica::replication::throttle::{ThrottleSet, ThrottledReplicas};
use crate::replica::replication::wire::ReplicaFetchPartition;

/// The backoff after a backlog could not be synced, for example on a full disk.
const SYNC_RETRY: Duration = Duration::from_secs(1);

impl Partition {
    pub(crate) fn set_throttled(&self, throttled: ThrottledReplicas) {
        let mut state = self.lock();
        if state.throttled != throttled {
            state.throttled = throttled;
            state.mark_followers();
        }
    }

    /// On the leader: returns the throttles of a follower. A follower is not throttled while the high watermark waits
    /// for it, because the throttle would delay producers.
    pub(crate) fn follower_throttles(&self, follower: NodeId) -> ThrottleSet {
        let mut state = self.lock();
        let throttles = state.throttled.get(follower);
        match state.leader() {
            Ok(leader) if !leader.waits_for(follower) => throttles,
            Ok(_) | Err(_) => ThrottleSet::NONE,
        }
    }

    /// On the leader: whether a follower's next records are already committed, and the high watermark does not wait for
    /// that follower.
    pub(crate) fn is_backlog(&self, follower: NodeId, next: Offset) -> bool {
        self.lock()
            .leader()
            .is_ok_and(|leader| next < leader.high_watermark() && !leader.waits_for(follower))
    }

    /// On the leader: whether a throttle limits a follower.
    pub(crate) fn is_follower_throttled(&self, follower: NodeId) -> bool {
        self.follower_throttles(follower) != ThrottleSet::NONE
    }

    /// On the leader: returns a follower's replication progress.
    pub(crate) fn follower_progress(&self, follower: NodeId) -> Option<FollowerProgress> {
        self.lock().leader().ok()?.follower_progress(follower)
    }

    /// On the follower: whether the records in `part` were already committed when this replica received them. Call this
    /// before appending the records. The result is never true for an in-sync follower, because such a follower already
    /// has every record below the high watermark.
    pub(crate) fn receives_backlog(&self, part: &ReplicaFetchPartition) -> bool {
        !part.records.is_empty() && Some(self.log.offsets().log_end) < part.answer.high_watermark
    }

    /// On the follower: returns the receiving throttles that the next backlog records count against.
    pub(crate) fn backlog_throttles(&self, backlog_end: Option<Offset>) -> ThrottleSet {
        let log_end = Some(self.log.offsets().log_end);
        let throttles = self.lock().throttled.get(self.replication.node);
        let throttles = throttles.intersection(ThrottleSet::RECEIVING);
        if log_end < backlog_end {
            throttles
        } else {
            self.replication.throttles.of_new_records(throttles)
        }
    }

    /// Adds `bytes` of received backlog to the [`Transfer::CatchUp`] meter. The backlog is the records that were
    /// committed before this replica had them.
    pub(crate) fn count_backlog(&self, bytes: usize, now: Instant) {
        self.replication.bulk.record(Transfer::CatchUp, now, bytes);
    }

    /// Called after the follower has appended the records of `response`. `start` is the log end offset before the
    /// append. Starts syncing the backlog if a sync is due.
    pub(super) fn on_replicated(
        self: &Arc<Self>,
        state: &mut State,
        start: Offset,
        response: &LeaderFetchResponse,
    ) {
        if self.log.durability() != Durability::QuorumMemory {
            return;
        }
        let records = Replicated {
            start,
            end: self.log.offsets().log_end,
            high_watermark: response.high_watermark.unwrap_or(Offset::ZERO),
        };
        let now = self.replication.clock.now();
        if state.backlog_sync.on_append(now, records) {
            chronik_io::task::spawn(Arc::clone(self).sync_backlog());
        }
    }

    /// Restarts the sync of the backlog after the follower has changed its leader or truncated its log. `is_added`
    /// means that a reassignment is adding this replica. Such a replica has never been in sync, so all its records
    /// count as backlog, including those from before a node restart.
    pub(super) fn restart_backlog_sync(self: &Arc<Self>, state: &mut State, is_added: bool) {
        let may_have_backlog = is_added
            && self.log.durability() == Durability::QuorumMemory
            && self.log.size_bytes() > 0;
        if state.backlog_sync.on_restart(may_have_backlog) {
            chronik_io::task::spawn(Arc::clone(self).sync_backlog());
        }
    }

    async fn sync_backlog(self: Arc<Self>) {
        let clock = &self.replication.clock;
        loop {
            match self.log.flush_to_disk().await {
                Ok(true) => break,
                Ok(false) => clock.sleep_until(clock.now() + SYNC_RETRY).await,
                // The log is deleted, offline or closed, so this replica stays out of the ISR.
                Err(_) => return,
            }
        }
        let mut state = self.lock();
        state.backlog_sync.on_synced(clock.now());
        if let Some(source) = &state.source {
            source.dirty.mark(self.key());
        }
    }
}

impl State {
    /// Makes the followers' sessions check this partition again.
    pub(super) fn mark_followers(&self) {
        for handle in &self.followers {
            handle.records.mark(handle.index);
        }
    }
}
