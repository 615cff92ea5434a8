//! The group epoch and the target assignment: when they change, and from which inputs.

use std::hash::BuildHasher;
use std::time::Duration;

use chronik_types::{ErrorCode, GroupProtocol, Instant};

use super::assignor::{self, Assignee};
use super::layout::Layout;
use super::state::Inputs;
use super::{Draft, StreamsGroup};
use crate::clock::Now;
use crate::group::names::Seeded;
use crate::group::refusal::Refusal;
use crate::group::shared::Shared;

impl StreamsGroup {
    /// The earliest time of the next assignment, given the initial rebalance delay and
    /// `streams.assignment.interval.ms`.
    pub(super) fn assignment_time(&self, shared: &Shared, now: Now) -> Instant {
        let timing = shared.cluster.timing(GroupProtocol::Streams, &self.id);
        let wait = self.state.target_epoch.map_or(Duration::ZERO, |target| {
            // Use the absolute difference, because the timestamp may come from a previous coordinator whose wall clock
            // was ahead.
            let elapsed = now.wall.as_millis().abs_diff(target.at.as_millis());
            timing
                .assignment_interval
                .saturating_sub(Duration::from_millis(elapsed))
        });
        self.soft.initial_delay_end.max(now.instant + wait)
    }
}

impl Draft<'_> {
    /// Starts a new group epoch if a rebalance is needed or the tasks have changed.
    pub(super) fn advance_epoch(&mut self, layout: &Layout) {
        let config = self.shared.cluster.streams_config(&self.outcome.group);
        // This hash is stored in the log. If a new coordinator computes it differently, the group rebalances once.
        let hash = Seeded(0).hash_one((&layout.tasks, config.standby_replicas, &config.rack_tags));
        let topology = self.state.topology().filter(|_| layout.problem.is_none());
        let inputs = Inputs {
            hash: hash.cast_signed(),
            validated: topology.map(|topology| topology.value.epoch),
        };
        self.advance_epoch_with(inputs, "the topics or the group's configuration changed");
    }

    /// Computes the target assignment if it is stale, and stores the members' targets that have changed.
    pub(super) fn assign(&mut self, layout: &Layout) -> Result<(), Refusal> {
        if !self.state.is_target_stale() {
            return Ok(());
        }
        // Do not assign before the metadata has loaded, because all topics would seem to be missing.
        if self.shared.cluster.version() == 0 {
            return Err(ErrorCode::CoordinatorLoadInProgress.into());
        }
        let state = &*self.state;
        let members = state.members.iter().map(|(id, member)| Assignee {
            member,
            previous: state.target(id),
            offsets: &self.soft.reports.of(id).offsets,
        });
        let config = self.shared.cluster.streams_config(&self.outcome.group);
        let targets = assignor::assign(&layout.tasks, &members.collect::<Vec<_>>(), &config);
        let targets = state.members.keys().cloned().zip(targets);
        let changed = targets.filter(|(id, target)| state.targets.get(id) != Some(target));
        let changed = changed.collect();
        if self.write_targets(changed) {
            self.advance_epoch(layout);
            self.write_target_epoch();
        }
        Ok(())
    }
}
