//! The group epoch and the target assignment: when they change, and from which inputs.

use std::hash::BuildHasher;
use std::time::Duration;

use chronik_types::{GroupProtocol, Instant};

use super::assignor::{self, Assignee};
use super::layout::Layout;
use super::state::{Change, GroupEpoch, TargetEpoch};
use super::{Outcome, RETRY, StreamsGroup};
use crate::clock::Now;
use crate::deadlines::Kind;
use crate::group::names::Seeded;
use crate::group::shared::Shared;

impl StreamsGroup {
    /// A new group epoch, if `outcome` has a reason for one or the tasks have changed. `topology` is the
    /// epoch of the topology that `layout` is of.
    pub(super) fn next_epoch(
        &self,
        sh: &Shared,
        layout: &Layout,
        topology: Option<i32>,
        outcome: &mut Outcome,
    ) -> Option<GroupEpoch> {
        let config = sh.cluster.streams_config(&self.id);
        // It is stored. A coordinator that computes it differently causes one rebalance.
        let hash = Seeded(0).hash_one((&layout.tasks, config.standby_replicas, &config.rack_tags));
        let hash = i64::from_be_bytes(hash.to_be_bytes());
        let validated = topology.filter(|_| layout.problem.is_none());
        let stored = self.state.group_epoch.map(|it| (it.hash, it.validated));
        if stored != Some((hash, validated)) {
            let reason = || "the topics or the group's configuration changed".to_owned();
            outcome.rebalance.get_or_insert_with(reason);
        }
        let epoch = self.state.epoch().max(self.state.assignment_epoch());
        outcome.rebalance.as_ref().map(|_| GroupEpoch {
            epoch: epoch.saturating_add(1),
            hash,
            validated,
        })
    }

    /// When the initial delay and `streams.assignment.interval.ms` allow the next assignment.
    pub(super) fn assignment_time(&self, sh: &Shared, now: Now) -> Instant {
        let timing = sh.cluster.timing(GroupProtocol::Streams, &self.id);
        let wait = self.state.target_epoch.map_or(Duration::ZERO, |target| {
            // The wall clock of another coordinator may have been ahead.
            let elapsed = now.wall.as_millis().abs_diff(target.at.as_millis());
            timing
                .assignment_interval
                .saturating_sub(Duration::from_millis(elapsed))
        });
        self.assigns_from.max(now.instant + wait)
    }

    pub(super) fn schedule_assignment(&self, sh: &mut Shared, now: Now) {
        if self.state.is_target_stale() {
            sh.arm(&self.id, Kind::Assign, self.assignment_time(sh, now));
        }
    }

    /// Gathers the targets that differ from the stored ones.
    pub(super) fn assign(&mut self, sh: &mut Shared, now: Now, outcome: &mut Outcome) {
        if !self.state.is_target_stale() {
            return;
        }
        // Without metadata all topics would seem to be missing.
        if sh.cluster.version() == 0 {
            return sh.arm(&self.id, Kind::Assign, now.instant + RETRY);
        }
        let layout = self.layout(sh);
        let members = self.state.members.iter().map(|(id, member)| Assignee {
            member,
            previous: self.state.target(id),
            offsets: &self.reports.of(id).offsets,
        });
        let config = sh.cluster.streams_config(&self.id);
        let targets = assignor::assign(&layout.tasks, &members.collect::<Vec<_>>(), &config);
        let targets = self.state.members.keys().zip(targets);
        let changed = targets.filter(|(id, target)| self.state.targets.get(*id) != Some(target));
        let changes: Vec<_> = changed
            .map(|(id, target)| Change::Target(id.clone(), Some(target)))
            .collect();
        if self.check_memory(sh, &changes, false).is_err() {
            return sh.arm(&self.id, Kind::Assign, now.instant + RETRY);
        }
        for (written, change) in changes.iter().enumerate() {
            // The epoch stays stale, so the timer writes more. Until then two targets may overlap,
            // which is safe: a member takes only tasks that are free.
            if written > 0 && sh.is_batch_half_full() {
                return;
            }
            self.write(sh, change);
        }
        let topology = self.state.topology.as_ref().map(|it| it.value.epoch);
        let next = self.next_epoch(sh, &layout, topology, outcome);
        if next.is_some() {
            self.write(sh, &Change::GroupEpoch(next));
        }
        let (epoch, at) = (
            next.map_or_else(|| self.state.epoch(), |it| it.epoch),
            now.wall,
        );
        self.write(sh, &Change::TargetEpoch(Some(TargetEpoch { epoch, at })));
    }
}
