//! The task offsets that members report: how much of each task's state their process has on disk.
//!
//! These offsets are not stored. A member sends them again to a new coordinator, and until then the assignor uses only
//! the previous assignment. A change of the offsets does not cause a rebalance.

use std::collections::BTreeMap;

use chronik_protocol::Str;
use chronik_protocol::generated::streams_group_heartbeat_request::TaskOffset;
use chronik_types::ErrorCode;

use super::request::StreamsHeartbeat;
use super::state::Task;
use crate::group::refusal::Refusal;
use crate::group::shared::Shared;

/// For each task, the sum of the offsets of its changelogs.
pub(super) type TaskOffsets = BTreeMap<Task, i64>;

#[derive(Clone, Debug, Default)]
pub(super) struct Report {
    pub(super) offsets: TaskOffsets,
    pub(super) end_offsets: TaskOffsets,
}

static NO_REPORT: Report = Report {
    offsets: TaskOffsets::new(),
    end_offsets: TaskOffsets::new(),
};

impl Report {
    fn weight(&self) -> usize {
        let tasks = self.offsets.keys().chain(self.end_offsets.keys());
        tasks
            .map(|task| 160 + task.subtopology.len())
            .sum::<usize>()
            + 512
    }
}

/// The latest report of each member.
#[derive(Debug, Default)]
pub(super) struct Reports {
    members: BTreeMap<Str, Report>,
    bytes: usize,
}

impl Reports {
    pub(super) fn of(&self, member: &Str) -> &Report {
        self.members.get(member).unwrap_or(&NO_REPORT)
    }

    pub(super) const fn bytes(&self) -> usize {
        self.bytes
    }

    /// Keeps the offsets that a heartbeat reports, if they fit into the memory budget for members (I14).
    pub(super) fn update(&mut self, shared: &mut Shared, member: &Str, beat: &StreamsHeartbeat) {
        if beat.is_join() {
            self.remove(shared, member);
        }
        if beat.offsets.is_none() && beat.end_offsets.is_none() {
            return;
        }
        let before = self.remove(shared, member);
        let report = Report {
            offsets: beat.offsets.clone().unwrap_or(before.offsets),
            end_offsets: beat.end_offsets.clone().unwrap_or(before.end_offsets),
        };
        if shared.check_growth(report.weight(), Some(0)).is_ok() {
            shared.hold(0, report.weight());
            self.bytes += report.weight();
            self.members.insert(member.clone(), report);
        }
    }

    pub(super) fn remove(&mut self, shared: &mut Shared, member: &Str) -> Report {
        let report = self.members.remove(member);
        let weight = report.as_ref().map_or(0, Report::weight);
        shared.hold(weight, 0);
        self.bytes -= weight;
        report.unwrap_or_default()
    }

    /// Panics unless every report belongs to a member and is included in the byte count.
    pub(super) fn check_invariants(&self, is_member: impl Fn(&Str) -> bool) {
        assert!(self.members.keys().all(is_member), "a report has no member");
        let weights = self.members.values().map(Report::weight);
        assert_eq!(self.bytes, weights.sum::<usize>());
    }
}

/// Converts a heartbeat's list of task offsets. The ids are copied, so that the result does not keep the request's
/// buffer alive.
pub(super) fn read(list: Vec<TaskOffset>) -> Result<TaskOffsets, Refusal> {
    let mut offsets = TaskOffsets::new();
    for entry in list {
        let id = entry.subtopology_id;
        let partition = entry.partition;
        let task = Task {
            subtopology: id.detached(),
            partition,
        };
        if offsets.insert(task, entry.offset).is_some() {
            let message = format!(
                "The task offsets name the task {:.64}_{partition} twice.",
                id.as_str()
            );
            return Err(Refusal::new(ErrorCode::InvalidRequest, message));
        }
    }
    Ok(offsets)
}
