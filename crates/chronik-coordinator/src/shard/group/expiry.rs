//! Retention (KIP-211): when offsets expire, and when the group itself is deleted.
//!
//! An offset is kept for `offsets.retention.minutes`, or for its topic's retention if the cluster says so.
//!
//! The offsets of a group without members expire that long after the group became empty. In a stable
//! group of consumers, and in a group that only stores offsets, the retention counts from the commit. Offsets of
//! subscribed topics never expire. Retention uses the wall clock, which can jump, so a group with offsets is checked
//! once per `offsets.retention.check.interval.ms`, as in Kafka. While a transaction is open, neither its group nor the
//! offsets that it may replace expire (KAFKA-19163). The state of a share group expires as a whole, once the group has
//! been empty and unchanged for the retention time.

use std::time::Duration;

use chronik_protocol::EncodeError;
use chronik_types::{PartitionId, Timestamp};

use super::{Group, GroupKind};
use crate::classic::{ClassicGroup, ClassicState};
use crate::clock::Now;
use crate::deadlines::Kind;
use crate::encoding;
use crate::encoding::Record;
use crate::group::events::Notice;
use crate::group::offsets::{self, Committed};
use crate::group::shared::Shared;
use crate::group::view::GroupState;

/// The maximum number of tombstones in one batch, for expired offsets or for the offsets of a deleted topic.
pub(crate) const TOMBSTONES_MAX: usize = 1000;

/// The start of an offset's retention period.
enum RetentionStart {
    /// The time when the group became empty, or the commit time if that is unknown.
    Empty(Option<Timestamp>),
    Commit,
    /// The commit time or this time, whichever is later.
    CommitOr(Timestamp),
    /// No offset expires while the group is rebalancing, or if its subscriptions cannot be parsed.
    Never,
}

impl Group {
    /// Collects the tombstones of expired offsets, and those of the group itself once it has no members or offsets
    /// left.
    pub(crate) fn expiry_is_due(&self, shared: &mut Shared, now: Now) {
        let interval = shared.settings.offsets_retention_check_interval;
        if now.is_expiry_suspended {
            return shared.arm(&self.id, Kind::Expiry, now.instant + interval);
        }
        if let GroupKind::Share(group) = &self.kind
            && group.has_state()
        {
            let mut expired = group.expired(shared, now, TOMBSTONES_MAX).into_iter();
            let has_some = expired
                .next()
                .is_some_and(|first| shared.record_if_it_fits(first));
            expired.all(|tombstone| shared.record_if_it_fits(tombstone));
            let wait = if has_some { Duration::ZERO } else { interval };
            return shared.arm(&self.id, Kind::Expiry, now.instant + wait);
        }
        let expired = self.expired(shared, now);
        let all_expired =
            expired.len() == self.offsets.len() && !shared.pending_offsets.has_group(&self.id);
        let mut removed = 0;
        for (topic, partition) in expired.iter().take(TOMBSTONES_MAX) {
            let key = offsets::key(&self.id, topic, *partition);
            if !shared.record_if_it_fits(encoding::offset_tombstone(&key)) {
                break;
            }
            removed += 1;
        }
        if removed > 0 {
            shared.notify(Notice::OffsetsExpired {
                group: self.id.clone(),
                count: removed,
            });
        }
        if removed < expired.len() {
            // If not even one tombstone fitted into the batch, an immediate retry would fail too.
            let wait = if removed > 0 {
                Duration::ZERO
            } else {
                interval
            };
            shared.arm(&self.id, Kind::Expiry, now.instant + wait);
            return;
        }
        if all_expired && self.is_idle() {
            let mut tombstones = self.tombstones().into_iter();
            if self.is_stored() && !tombstones.all(|record| shared.record_if_it_fits(record)) {
                let wait = if removed > 0 {
                    Duration::ZERO
                } else {
                    interval
                };
                shared.arm(&self.id, Kind::Expiry, now.instant + wait);
            }
        } else if !all_expired || self.state() == GroupState::Empty {
            shared.arm(&self.id, Kind::Expiry, now.instant + interval);
        }
    }

    /// Returns a group record to write when offsets are deleted from a group that consists only of offsets. As in
    /// Kafka, the group then exists until the next retention check. Returns `None` if the group would remain without
    /// this record.
    pub(crate) fn keep_alive_record(&self, now: Now) -> Option<Result<Record, EncodeError>> {
        (self.is_idle() && !self.is_stored()).then(|| {
            let (key, value) = ClassicGroup::first_record(&self.id, now);
            encoding::group(&key, Some(&value))
        })
    }

    /// Returns the time at which the group's last offset expires. Returns `None` if the group has members or nothing
    /// that can expire.
    pub(crate) fn expires_at(&self, shared: &Shared) -> Option<Timestamp> {
        self.ends_after(|topic| shared.offsets_retention(Some(topic)), shared)
            .filter(|at| at.as_millis() < i64::MAX)
    }

    /// Returns the time from which the group is kept only for its topics' retention, and may be deleted to free memory.
    pub(crate) fn evictable_at(&self, shared: &Shared) -> Option<Timestamp> {
        let least = shared.offsets_retention(None);
        self.ends_after(|_| least, shared)
            .filter(|_| !shared.pending_offsets.has_group(&self.id))
    }

    /// The time at which the last position of a group without members ends, if each is kept for its `retention`.
    fn ends_after(
        &self,
        retention: impl Fn(&str) -> Duration,
        shared: &Shared,
    ) -> Option<Timestamp> {
        let base = self.base();
        match &self.kind {
            _ if self.members() > 0 || matches!(base, RetentionStart::Never) => None,
            GroupKind::Share(group) => Some(after(
                group.last_use()?,
                group.longest_retention(shared, retention)?,
            )),
            _ => {
                let last_of = |topic| {
                    let retention = retention(topic);
                    self.offsets
                        .of(topic)
                        .map(|(_, committed)| expires(&committed, &base, retention))
                        .max()
                };
                self.offsets.topics().filter_map(last_of).max()
            }
        }
    }

    /// The offsets that have expired.
    fn expired(&self, shared: &Shared, now: Now) -> Vec<(String, PartitionId)> {
        let base = self.base();
        let mut expired = Vec::new();
        for topic in self.offsets.topics() {
            if matches!(base, RetentionStart::Never) || self.is_subscribed_to(topic) {
                continue;
            }
            let retention = shared.offsets_retention(Some(topic));
            for (partition, committed) in self.offsets.of(topic) {
                let expires = expires(&committed, &base, retention);
                if expires <= now.wall && !shared.pending_offsets.has(&self.id, topic, partition) {
                    expired.push((topic.to_owned(), partition));
                }
            }
        }
        expired
    }

    fn base(&self) -> RetentionStart {
        match &self.kind {
            GroupKind::Classic(group) if group.protocol_type.is_none() => RetentionStart::Commit,
            GroupKind::Classic(group) if group.state == ClassicState::Empty => {
                RetentionStart::Empty(group.state_since)
            }
            GroupKind::Classic(group) if group.has_known_subscriptions() => RetentionStart::Commit,
            GroupKind::Classic(_) => RetentionStart::Never,
            GroupKind::Consumer(group) => group
                .empty_since()
                .map_or(RetentionStart::Commit, RetentionStart::CommitOr),
            GroupKind::Streams(group) => group
                .empty_since()
                .map_or(RetentionStart::Commit, RetentionStart::CommitOr),
            GroupKind::Share(_) => RetentionStart::Commit,
        }
    }
}

fn expires(committed: &Committed, base: &RetentionStart, retention: Duration) -> Timestamp {
    if let Some(at) = committed.expires_at {
        return at;
    }
    let base = match base {
        RetentionStart::Empty(Some(since)) => *since,
        RetentionStart::CommitOr(since) => committed.committed_at.max(*since),
        RetentionStart::Empty(None) | RetentionStart::Commit | RetentionStart::Never => {
            committed.committed_at
        }
    };
    after(base, retention)
}

fn after(base: Timestamp, retention: Duration) -> Timestamp {
    let retention = i64::try_from(retention.as_millis()).unwrap_or(i64::MAX);
    Timestamp::from_millis(base.as_millis().saturating_add(retention))
}
