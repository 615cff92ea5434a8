//! The sticky task assignor.
//!
//! The number of active tasks differs by at most one between members, and so does the number of stateful active tasks.
//! Within that constraint, a task stays with its member. A task that must move goes to a process that has its state:
//! one with a standby replica, or else the one that reports the highest offset for the task (a restarted process still
//! has state on disk). Standby replicas go to different processes and, where possible, to members with different rack
//! tag values.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use chronik_protocol::Str;

use super::layout::TaskGroup;
use super::offsets::TaskOffsets;
use super::state::{Member, Role, Task, Tasks};
use crate::cluster::StreamsConfig;

pub(super) struct Assignee<'a> {
    pub(super) member: &'a Member,
    /// The member's previous target assignment.
    pub(super) previous: &'a Tasks,
    /// The offsets of the task state that the member's process has on disk.
    pub(super) offsets: &'a TaskOffsets,
}

/// The reason to prefer a member for a task. The strongest claim sorts first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Claim {
    Active,
    Standby(Reverse<Option<i64>>),
    Reported(Reverse<i64>),
}

/// The members that may get a task in one round of the assignment.
#[derive(Clone, Copy)]
enum Round {
    Owner,
    /// The members of one process: the process that has the strongest claim on the task, not counting the previous
    /// owner's claim.
    Successor,
    AnyWithState,
}

/// Returns the tasks of each member, in the order of `members`.
pub(super) fn assign(
    groups: &[TaskGroup],
    members: &[Assignee<'_>],
    config: &StreamsConfig,
) -> Vec<Tasks> {
    if members.is_empty() {
        return Vec::new();
    }
    let mut plan = Plan::new(members);
    let stateful = tasks(groups, true);
    let stateless = tasks(groups, false);
    plan.assign_active(&stateful, stateful.len());
    plan.assign_active(&stateless, stateful.len() + stateless.len());
    plan.assign_standbys(&stateful, config);
    plan.assigned
}

/// Returns the stateful or the stateless tasks. They are sorted by partition, so that the tasks of a subtopology are
/// spread over the members.
fn tasks(groups: &[TaskGroup], is_stateful: bool) -> Vec<Task> {
    let groups = groups
        .iter()
        .filter(|group| group.is_stateful == is_stateful);
    let tasks = groups.flat_map(|group| {
        (0..).take(group.tasks).map(|partition| Task {
            subtopology: group.subtopology.clone(),
            partition,
        })
    });
    let mut tasks: Vec<Task> = tasks.collect();
    tasks.sort_by_key(|task| task.partition);
    tasks
}

struct Plan<'a> {
    members: &'a [Assignee<'a>],
    assigned: Vec<Tasks>,
    /// The members of each process.
    processes: BTreeMap<&'a Str, Vec<usize>>,
    /// For each task, the members that had it before or that have its state.
    claims: BTreeMap<&'a Task, BTreeSet<(Claim, usize)>>,
    /// For each task, the members that it has been assigned to so far.
    holders: BTreeMap<Task, Vec<usize>>,
    /// The members ordered by load, as (number of tasks, rank within its process, member index). The first entry has
    /// the fewest tasks. Sorting by rank makes members with equal load alternate between processes.
    by_load: BTreeSet<(usize, usize, usize)>,
    ranks: Vec<usize>,
}

impl<'a> Plan<'a> {
    fn new(members: &'a [Assignee<'a>]) -> Self {
        let mut plan = Self {
            members,
            assigned: vec![Tasks::new(); members.len()],
            processes: BTreeMap::new(),
            claims: BTreeMap::new(),
            holders: BTreeMap::new(),
            by_load: BTreeSet::new(),
            ranks: Vec::new(),
        };
        for (index, assignee) in members.iter().enumerate() {
            let process = plan
                .processes
                .entry(&assignee.member.process_id)
                .or_default();
            plan.ranks.push(process.len());
            plan.by_load.insert((0, process.len(), index));
            process.push(index);
            let held = assignee.previous.iter().map(|(task, role)| match role {
                Role::Active => (task, Claim::Active),
                Role::Standby => (
                    task,
                    Claim::Standby(Reverse(assignee.offsets.get(task).copied())),
                ),
            });
            let reported = assignee
                .offsets
                .iter()
                .filter(|(task, _)| !assignee.previous.contains_key(task));
            let reported = reported.map(|(task, offset)| (task, Claim::Reported(Reverse(*offset))));
            for (task, claim) in held.chain(reported) {
                plan.claims.entry(task).or_default().insert((claim, index));
            }
        }
        plan
    }

    fn load(&self, member: usize) -> usize {
        self.assigned[member].len()
    }

    fn give(&mut self, task: &Task, role: Role, member: usize) {
        self.by_load
            .remove(&(self.load(member), self.ranks[member], member));
        self.assigned[member].insert(task.clone(), role);
        self.by_load
            .insert((self.load(member), self.ranks[member], member));
        self.holders.entry(task.clone()).or_default().push(member);
    }

    fn claims(&self, task: &Task) -> impl Iterator<Item = (Claim, usize)> + Clone {
        self.claims.get(task).into_iter().flatten().copied()
    }

    /// Returns the members that have a claim on the task, followed by all members of their processes, because the
    /// members of a process share a state directory.
    fn with_state(&self, task: &Task) -> impl Iterator<Item = usize> + Clone {
        let claimants = self.claims(task).map(|claim| claim.1);
        let others = claimants.clone().flat_map(|member| self.process_of(member));
        claimants.chain(others)
    }

    fn process_of(&self, member: usize) -> impl Iterator<Item = usize> + Clone {
        self.processes[&self.members[member].member.process_id]
            .iter()
            .copied()
    }

    fn find_active(
        &self,
        task: &Task,
        round: Round,
        fits: impl Fn(&usize) -> bool,
    ) -> Option<usize> {
        let mut claims = self.claims(task);
        match round {
            Round::Owner => claims
                .take_while(|claim| claim.0 == Claim::Active)
                .map(|claim| claim.1)
                .find(fits),
            Round::Successor => {
                let (_, best) = claims.find(|claim| claim.0 != Claim::Active)?;
                [best].into_iter().chain(self.process_of(best)).find(fits)
            }
            Round::AnyWithState => self.with_state(task).find(fits),
        }
    }

    /// Assigns `tasks` as active tasks. `total` is the number of tasks in the whole group once these are assigned.
    fn assign_active(&mut self, tasks: &[Task], total: usize) {
        let quota = total / self.members.len();
        let extra = total % self.members.len();
        let above = (0..self.members.len())
            .filter(|member| self.load(*member) > quota)
            .count();
        let mut extra = extra.saturating_sub(above);
        let mut left: Vec<&Task> = tasks.iter().collect();
        // Order the tasks so that those best suited to move come last, because an overloaded owner gives up its last
        // tasks. Best suited are tasks whose state is also on an underloaded member, and next those for which the owner
        // reports the lowest offset.
        let mut owned: Vec<usize> = (0..self.members.len())
            .map(|member| self.load(member))
            .collect();
        for (claim, member) in tasks.iter().flat_map(|task| self.claims(task)) {
            owned[member] += usize::from(claim == Claim::Active);
        }
        left.sort_by_cached_key(|task| {
            let mut others = self.claims(task).filter(|claim| claim.0 != Claim::Active);
            let owner = self
                .claims(task)
                .next()
                .filter(|claim| claim.0 == Claim::Active);
            let offset = owner.and_then(|claim| self.members[claim.1].offsets.get(*task).copied());
            (
                others.any(|claim| owned[claim.1] < quota.max(1)),
                Reverse(offset),
            )
        });
        // Only `extra` members may get one task more than the quota. The first round is for the previous owners, so
        // they get that chance first.
        for round in [Round::Owner, Round::Successor, Round::AnyWithState] {
            for limit in [quota, quota + 1] {
                left.retain(|task| {
                    let fits = |candidate: &usize| {
                        self.load(*candidate) < limit
                            && (self.load(*candidate) < quota || extra > 0)
                    };
                    let found = self.find_active(task, round, fits);
                    if let Some(member) = found {
                        extra -= usize::from(self.load(member) == quota);
                        self.give(task, Role::Active, member);
                    }
                    found.is_none()
                });
            }
        }
        // Sorts by subtopology, so that the tasks of each subtopology are dealt out in turn to members with the same
        // load.
        left.sort_unstable();
        for task in left {
            let (.., member) = *self.by_load.first().expect("the group has members");
            self.give(task, Role::Active, member);
        }
    }

    fn assign_standbys(&mut self, tasks: &[Task], config: &StreamsConfig) {
        let replicas = config.standby_replicas.min(self.processes.len() - 1);
        let active: usize = self.assigned.iter().map(Tasks::len).sum();
        let quota = (active + replicas * tasks.len()).div_ceil(self.members.len());
        let tags = &config.rack_tags;
        // The first pass assigns standbys only to members that already have the task's state. Otherwise new replicas
        // could fill those members' quotas, and their state would go unused.
        for is_sticky in [true, false] {
            for task in tasks {
                while self.holders[task].len() <= replicas {
                    let Some(member) = self.find_standby(task, tags, is_sticky.then_some(quota))
                    else {
                        break;
                    };
                    self.give(task, Role::Standby, member);
                }
            }
        }
    }

    /// Chooses a member for a standby replica of the task. If `quota` is given, the member must be below the quota and
    /// have the task's state.
    fn find_standby(&self, task: &Task, tags: &[Str], quota: Option<usize>) -> Option<usize> {
        let holders = || {
            self.holders[task]
                .iter()
                .map(|holder| self.members[*holder].member)
        };
        let is_elsewhere = |candidate: &usize| {
            holders().all(|other| other.process_id != self.members[*candidate].member.process_id)
        };
        let shared_tags = |candidate: &usize| {
            let own = self.members[*candidate].member.client_tags.iter();
            let own = own.filter(|tag| tags.contains(&tag.key));
            own.filter(|tag| holders().any(|other| other.client_tags.contains(tag)))
                .count()
        };
        let mut best: Option<(usize, usize)> = None;
        for member in self
            .by_load
            .iter()
            .map(|entry| entry.2)
            .filter(is_elsewhere)
        {
            let shared = shared_tags(&member);
            if best.is_none_or(|(least, _)| shared < least) {
                best = Some((shared, member));
            }
            if shared == 0 {
                break;
            }
        }
        let (least, member) = best?;
        let Some(quota) = quota else {
            return Some(member);
        };
        let mut candidates = self.with_state(task).filter(is_elsewhere);
        candidates
            .find(|candidate| self.load(*candidate) < quota && shared_tags(candidate) == least)
    }
}
