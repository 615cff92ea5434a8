//! What the trash means for one partition: records behind the start offset that clients see, and a topic that clients
//! may not read.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use chronik_controller::trash::HiddenRange;
use chronik_settings::topic::{ProduceConfig, Retention};
use chronik_types::{Offset, ProducerId, Timestamp};

use super::{Partition, State};

impl State {
    pub(super) fn is_withheld(&self) -> bool {
        self.rules.trash.is_hidden || self.rules.trash.is_rejoining
    }
}

impl Partition {
    pub(super) fn replace_rules(&self, state: &mut State, rules: Arc<ProduceConfig>) {
        let before = std::mem::replace(&mut state.rules, rules);
        if before.trash != state.rules.trash {
            self.log.set_hidden_end(state.rules.trash.hidden_end);
            let is_hidden = state.rules.trash.is_hidden;
            self.traffic.is_trashed.store(is_hidden, Ordering::Relaxed);
            state.wake_fetches();
        }
    }

    /// The start offset that clients see, given the offset from which the records are stored.
    pub(super) fn visible_start(&self, state: &State, stored: Option<Offset>) -> Option<Offset> {
        match state.rules.trash.hidden_end {
            Some(_) => Some(stored?.max(self.log.hidden_end())),
            None => stored,
        }
    }

    /// The end of the records that clients no longer see, or 0.
    pub(crate) fn hidden_end(&self) -> Offset {
        self.log.hidden_end()
    }

    /// Whether the topic is in the trash.
    pub(crate) fn is_trashed(&self) -> bool {
        self.lock().rules.trash.is_hidden
    }

    /// Whether no client may read the partition.
    pub(crate) fn is_withheld(&self) -> bool {
        self.lock().is_withheld()
    }

    pub(crate) fn has_open_transaction(&self, producer: ProducerId) -> bool {
        let open = self.producers_in_transactions();
        open.iter().any(|open| open.id == producer)
    }

    /// The bytes on this node that only the trash needs.
    pub(crate) fn trash_bytes(&self) -> u64 {
        let trash = self.lock().rules.trash;
        match trash.hidden_end {
            _ if trash.is_hidden => self.size_bytes(),
            Some(_) => self.bytes_within(Offset::ZERO..self.log.hidden_end()),
            None => 0,
        }
    }

    /// The records that clients lose if the start offset moves to `to`. Returns `None` if there are none, or if this
    /// node is not the leader.
    pub(crate) fn range_to_hide(&self, to: Offset) -> Option<HiddenRange> {
        let positions = self.positions(None).ok()?;
        let from = positions.start.unwrap_or_default();
        let epoch = positions.leader_epoch;
        (from < to).then_some(HiddenRange { from, to, epoch })
    }

    /// For each segment with records, its end offset, the time from which its age counts, and its size.
    pub(crate) fn segment_ages(&self) -> Vec<(Offset, Timestamp, u64)> {
        self.log.segment_ages()
    }

    /// The records that `limits` would delete at `now`, as far as clients still see them.
    pub(crate) fn expired_range(&self, limits: Retention, now: Timestamp) -> Option<HiddenRange> {
        let log_start = self.log.offsets().log_start;
        let manifest = self.manifest();
        let stored = manifest.iter().flat_map(|manifest| manifest.entries());
        let evicted = stored.filter(|entry| entry.end <= log_start);
        let evicted = evicted.map(|entry| (entry.end, entry.newest(), entry.bytes));
        let parts: Vec<_> = evicted.chain(self.log.segment_ages()).collect();
        let mut total: u64 = parts.iter().map(|(.., bytes)| bytes).sum();
        let upto = self.high_watermark().min(self.removable_end());
        let expired = parts.into_iter().take_while(|(end, newest, bytes)| {
            total -= bytes;
            let age = u64::try_from(now.as_millis().saturating_sub(newest.as_millis())).ok();
            let is_too_old = limits.ms.is_some_and(|most| age > Some(most));
            *end <= upto && (is_too_old || limits.bytes.is_some_and(|most| total >= most))
        });
        self.range_to_hide(expired.last()?.0)
    }
}
