//! The recent events of a group, which explain its rebalances. They are not stored.

use std::collections::VecDeque;

use chronik_protocol::Str;
use chronik_types::Timestamp;
use chronik_types::group_event::REBALANCE_STARTED;

use crate::clock::Now;
use crate::group::request::truncated;
use crate::group::shared::Shared;

/// Events kept per group.
const EVENTS_MAX: usize = 64;
/// The longest text of an event, in bytes.
const EVENT_MAX: usize = 512;

/// A human-readable event in a group's history.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct GroupEvent {
    /// When it happened.
    pub at: Timestamp,
    /// The generation or group epoch at that moment.
    pub generation: i32,
    /// What happened.
    pub what: String,
}

/// A group event for the node to log.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Notice {
    /// A rebalance has started.
    Rebalance {
        /// The group id.
        group: Str,
        /// The generation or group epoch.
        generation: i32,
        /// The reason for the rebalance.
        reason: String,
    },
    /// Offsets have expired after `offsets.retention.minutes`.
    OffsetsExpired {
        /// The group id.
        group: Str,
        /// The number of expired offsets.
        count: usize,
    },
}

impl GroupEvent {
    fn weight(&self) -> usize {
        size_of::<Self>() + self.what.len()
    }
}

/// Returns the event text for a new group epoch. An epoch that begins during a rebalance is reported as a continuation,
/// so that members that start together count as one rebalance, as in a classic group.
pub(crate) fn rebalance(is_under_way: bool, reason: &str) -> String {
    if is_under_way {
        format!("rebalance continues: {reason}")
    } else {
        format!("{REBALANCE_STARTED}{reason}")
    }
}

/// The latest events, the oldest first.
#[derive(Debug, Default)]
pub(crate) struct Events(VecDeque<GroupEvent>);

impl Events {
    pub(crate) fn push(
        &mut self,
        shared: &mut Shared,
        now: Now,
        (group, generation): (&Str, i32),
        what: String,
    ) {
        if let Some(reason) = what.strip_prefix(REBALANCE_STARTED) {
            shared.notify(Notice::Rebalance {
                group: group.clone(),
                generation,
                reason: truncated(reason, EVENT_MAX).to_owned(),
            });
        }
        if self.0.len() == EVENTS_MAX
            && let Some(oldest) = self.0.remove(self.first_to_evict())
        {
            shared.charge.change(oldest.weight(), 0);
        }
        let event = GroupEvent {
            at: now.wall,
            generation,
            what: truncated(&what, EVENT_MAX).to_owned(),
        };
        shared.charge.change(0, event.weight());
        self.0.push_back(event);
    }

    /// Returns the index of the event to evict, normally the oldest. The most recent "rebalance started" events are
    /// skipped. A large group produces one event per member in each rebalance, which would otherwise push them out.
    fn first_to_evict(&self) -> usize {
        const STARTS_KEPT: usize = 10;
        let is_start = |event: &GroupEvent| event.what.starts_with(REBALANCE_STARTED);
        if self.iter().filter(|event| is_start(event)).count() > STARTS_KEPT {
            return 0;
        }
        self.iter().position(|event| !is_start(event)).unwrap_or(0)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &GroupEvent> {
        self.0.iter()
    }

    pub(crate) fn weight(&self) -> usize {
        self.iter().map(GroupEvent::weight).sum()
    }
}
