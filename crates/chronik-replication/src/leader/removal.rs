//! Computes the leader's removal offset, below which tombstones and transaction markers may be removed. It is the
//! lowest offset up to which the leader and all its followers have compacted (decision 0032).
//!
//! A follower outside the ISR and the ELR also holds the removal offset back, until it has been absent for too long. A
//! follower is absent while its broker is down or its log does not grow.

use std::time::Duration;

use chronik_types::{Instant, NodeId, Offset};

use super::Leader;
use crate::cleanup::{CleanupNotice, CleanupReport, Compacted};

/// The inputs that decide how long the leader waits for an absent follower.
#[derive(Clone, Copy)]
pub struct Absences<'a> {
    /// `chronik.replica.absence.max.ms`
    pub limit: Duration,
    /// Returns how long a node's broker has been down, including time before this leader epoch.
    pub down_for: &'a dyn Fn(NodeId) -> Duration,
}

/// The result of [`Leader::review_removal`].
#[derive(Clone, PartialEq, Eq, Debug, Default)]
#[must_use]
pub struct RemovalReview {
    /// The removal offset may be raised to this offset.
    pub offset: Offset,
    /// Whether a follower outside the ISR keeps the removal offset below the leader's cleaned offset.
    pub is_held: bool,
    /// The followers that the leader has stopped waiting for in this review, because they were absent for too long.
    pub given_up: Vec<NodeId>,
}

impl Leader {
    /// Whether the partition has no other replica.
    pub fn is_sole(&self) -> bool {
        self.followers.is_empty()
    }

    /// Sets the removal offset of the leader's log. A follower joins the ISR only if it has compacted that far.
    pub const fn set_removal_offset(&mut self, offset: Offset) {
        self.removal = offset;
    }

    /// Finds the removal offset for a leader that has compacted below `cleaned`. Call it at intervals.
    pub fn review_removal(
        &mut self,
        now: Instant,
        cleaned: Offset,
        absences: Absences<'_>,
    ) -> RemovalReview {
        let mut review = RemovalReview {
            offset: cleaned,
            ..RemovalReview::default()
        };
        for at in 0..self.followers.len() {
            let node = self.followers[at].node;
            let is_counted = self.counts_on(node);
            let is_in_sync = self.may_be_in_sync(node);
            let follower = &mut self.followers[at];
            if is_counted {
                follower.active_at = now;
            }
            let absent_for = now.since(follower.active_at).max((absences.down_for)(node));
            let is_behind = follower.cleanup.cleaned < cleaned;
            let is_given_up = !is_counted && absent_for > absences.limit && is_behind;
            if !std::mem::replace(&mut follower.is_given_up, is_given_up) && is_given_up {
                review.given_up.push(node);
            }
            if !is_given_up {
                review.offset = review.offset.min(follower.cleanup.cleaned);
                review.is_held |= is_behind && !is_in_sync;
            }
        }
        review
    }

    /// Returns the notice for a follower, or `None` if neither log has compaction state to compare.
    pub fn cleanup_notice(&self, node: NodeId, own: Compacted) -> Option<CleanupNotice> {
        let report = self.followers.iter().find(|f| f.node == node)?.cleanup;
        let is_needed = own.removal > Offset::ZERO || report != CleanupReport::default();
        is_needed.then(|| CleanupNotice {
            leader: own,
            join_offset: self.high_watermark.max(self.epoch_start),
            is_stale: !self.counts_on(node) && report.cleaned < own.removal,
        })
    }
}

impl std::fmt::Debug for Absences<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Absences")
            .field("limit", &self.limit)
            .finish_non_exhaustive()
    }
}
