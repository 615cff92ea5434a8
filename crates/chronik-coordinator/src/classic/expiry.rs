//! Retention (KIP-211): when offsets expire, and when a group is nothing any more.
//!
//! Offsets of a group without members expire `offsets.retention.minutes` after it became empty;
//! of a stable group of consumers, and of a group that only stores offsets, that long after their
//! commit; never those of topics that consumers subscribe to. A group with offsets is checked once in
//! every `offsets.retention.check.interval.ms`, as in Kafka: retention goes by the wall clock, which can jump.
//! An open transaction keeps its group and the offsets that it may replace (KAFKA-19163).

use std::time::Duration;

use chronik_protocol::EncodeError;
use chronik_protocol::generated::GroupMetadataKey;
use chronik_types::{PartitionId, Timestamp};

use super::{Group, GroupState};
use crate::deadlines::Kind;
use crate::encoding::Record;
use crate::offsets::{self, Committed};
use crate::shared::Shared;
use crate::{Now, encoding};

/// The most tombstones in one batch of expired offsets or of a deleted topic.
pub(crate) const TOMBSTONES_MAX: usize = 1000;

/// From when on the retention of an offset counts.
enum Base {
    /// From when the group became empty; where that is unknown, from the commit.
    Empty(Option<Timestamp>),
    Commit,
    /// While members come and go, or where subscriptions cannot be read, nothing expires.
    Never,
}

impl Group {
    /// Looks at retention `within` this time at the latest.
    pub(crate) fn look_at_retention(&mut self, sh: &mut Shared, now: Now, within: Duration) {
        let at = now.instant + within;
        let at = self.expiry_at.map_or(at, |earlier| earlier.min(at));
        self.expiry_at = Some(at);
        sh.arm(&self.id, Kind::Expiry, at);
    }

    /// Gathers tombstones of what has expired.
    pub(crate) fn expiry_is_due(&mut self, sh: &mut Shared, now: Now) {
        match self.expiry_at {
            None => return,
            Some(at) if at > now.instant => {
                sh.arm(&self.id, Kind::Expiry, at);
                return;
            }
            Some(_) => self.expiry_at = None,
        }
        let interval = sh.settings.offsets_retention_check_interval;
        if now.is_expiry_suspended {
            return self.look_at_retention(sh, now, interval);
        }
        let expired = self.expired(sh, now);
        let all = expired.len() == self.offsets.len() && !sh.pending_offsets.has_group(&self.id);
        let mut some = 0;
        for (topic, partition) in expired.iter().take(TOMBSTONES_MAX) {
            let key = offsets::key(&self.id, topic, *partition);
            if !sh.record_if_it_fits(encoding::offset_tombstone(&key)) {
                break;
            }
            some += 1;
        }
        if some < expired.len() {
            // With room for not even one there is no use in trying at once.
            let wait = if some > 0 { Duration::ZERO } else { interval };
            self.look_at_retention(sh, now, wait);
            return;
        }
        let is_idle = self.state == GroupState::Empty && self.pending.is_empty();
        if all && is_idle {
            if self.stored && !sh.record_if_it_fits(self.tombstone()) {
                let wait = if some > 0 { Duration::ZERO } else { interval };
                self.look_at_retention(sh, now, wait);
            }
        } else if !all || self.state == GroupState::Empty {
            self.look_at_retention(sh, now, interval);
        }
    }

    /// The record that keeps a group until the next retention check although its offsets are deleted,
    /// as in Kafka. `None` if the group stays without it.
    pub(crate) fn keeping_record(&self, now: Now) -> Option<Result<Record, EncodeError>> {
        let is_idle = self.state == GroupState::Empty && self.pending.is_empty();
        (is_idle && !self.stored).then(|| {
            let (key, value) = Self::first_record(&self.id, now);
            encoding::group(&key, Some(&value))
        })
    }

    /// The tombstone of the group.
    pub(crate) fn tombstone(&self) -> Result<Record, EncodeError> {
        let key = GroupMetadataKey {
            group: self.id.clone(),
        };
        encoding::group(&key, None)
    }

    /// The offsets that have expired.
    fn expired(&self, sh: &Shared, now: Now) -> Vec<(String, PartitionId)> {
        let base = self.base();
        let mut expired = Vec::new();
        for topic in self.offsets.topics() {
            if matches!(base, Base::Never) || self.is_subscribed_to(topic) {
                continue;
            }
            for (partition, committed) in self.offsets.of(topic) {
                let expires = expires(&committed, &base, sh.settings.offsets_retention);
                if expires <= now.wall && !sh.pending_offsets.has(&self.id, topic, partition) {
                    expired.push((topic.to_owned(), partition));
                }
            }
        }
        expired
    }

    fn base(&self) -> Base {
        match self.state {
            _ if self.protocol_type.is_none() => Base::Commit,
            GroupState::Empty => Base::Empty(self.state_since),
            GroupState::Stable if self.is_of_consumers() && self.subscribed.is_some() => {
                Base::Commit
            }
            GroupState::Stable
            | GroupState::PreparingRebalance
            | GroupState::CompletingRebalance => Base::Never,
        }
    }
}

fn expires(committed: &Committed, base: &Base, retention: Duration) -> Timestamp {
    if let Some(at) = committed.expires_at {
        return at;
    }
    let base = match base {
        Base::Empty(Some(since)) => *since,
        Base::Empty(None) | Base::Commit | Base::Never => committed.committed_at,
    };
    let retention = i64::try_from(retention.as_millis()).unwrap_or(i64::MAX);
    Timestamp::from_millis(base.as_millis().saturating_add(retention))
}
