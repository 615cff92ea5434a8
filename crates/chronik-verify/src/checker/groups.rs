//! The rules of groups: committed offsets (I9), owners and generations, and stability (I10).
//!
//! A commit with an unknown outcome may still take effect at any time until the group has a newer generation. From then
//! on, the coordinator rejects the commit. Every fetched offset is compared with all commits of its group and
//! partition.

use super::Anomaly;
use crate::history::{Entry, Operation, Outcome, TopicPartition};
use std::collections::{BTreeMap, BTreeSet};

/// Appends every group anomaly to `found`, ordered by rule.
pub(super) fn check(entries: &[Entry], found: &mut Vec<Anomaly>) {
    let facts = HistoryIndex::gather(entries);
    for (key, offsets) in &facts.offsets {
        check_committed_offsets(*key, offsets, found);
    }
    for (group, owned) in &facts.owned {
        let commits = facts.offsets.range(keys_from(group));
        let commits = commits
            .take_while(|((of, _), _)| of == group)
            .flat_map(|(_, offsets)| &offsets.commits);
        let acknowledged = commits.clone().filter(|commit| commit.certain);
        let first_commit_ns = acknowledged.map(|commit| commit.returned_ns).min();
        let incarnations = incarnations(owned, first_commit_ns);
        for incarnation in &incarnations {
            check_owners(group, incarnation, found);
        }
        let last = incarnations.last().map_or(&[][..], Vec::as_slice);
        check_stale_commits(group, last, commits, found);
    }
    for liveness in &facts.liveness {
        let owned = facts
            .owned
            .get(liveness.group)
            .map_or(&[][..], Vec::as_slice);
        if !liveness.becomes_stable(owned) {
            found.push(Anomaly::StalledGroup {
                group: liveness.group.to_owned(),
                entry: liveness.entry,
            });
        }
    }
}

type GroupPartition<'a> = (&'a str, &'a TopicPartition);

/// Returns the range of keys that starts at the group's first partition.
fn keys_from<'a>(group: &'a str) -> impl std::ops::RangeBounds<GroupPartition<'a>> {
    const FIRST: &TopicPartition = &TopicPartition {
        topic: String::new(),
        partition: 0,
    };
    (group, FIRST)..
}

/// An offset commit that did not fail, or a successful offset fetch.
struct OffsetEvent {
    entry: usize,
    invoked_ns: u64,
    returned_ns: u64,
    generation: Option<u32>,
    offset: Option<u64>,
    certain: bool,
    reset: bool,
}

/// The commits and fetches of one group for one partition.
#[derive(Default)]
struct Offsets {
    commits: Vec<OffsetEvent>,
    fetches: Vec<OffsetEvent>,
}

/// One member's partitions in one generation.
#[derive(Clone, Copy)]
struct Owned<'a> {
    entry: usize,
    join_began_ns: u64,
    from_ns: u64,
    until_ns: u64,
    generation: u32,
    member: &'a str,
    partitions: &'a [TopicPartition],
}

struct LivenessPeriod<'a> {
    entry: usize,
    group: &'a str,
    from_ns: u64,
    until_ns: u64,
    partitions: &'a [TopicPartition],
}

/// The history, indexed for the rules.
#[derive(Default)]
struct HistoryIndex<'a> {
    offsets: BTreeMap<GroupPartition<'a>, Offsets>,
    owned: BTreeMap<&'a str, Vec<Owned<'a>>>,
    liveness: Vec<LivenessPeriod<'a>>,
}

impl<'a> HistoryIndex<'a> {
    fn gather(entries: &'a [Entry]) -> Self {
        let mut facts = Self::default();
        for (index, entry) in entries.iter().enumerate() {
            facts.add(index, entry);
        }
        facts
    }

    fn add(&mut self, index: usize, entry: &'a Entry) {
        let event = |generation, offset, reset| OffsetEvent {
            entry: index,
            invoked_ns: entry.invoked_ns,
            returned_ns: entry.returned_ns,
            generation,
            offset,
            certain: entry.outcome == Outcome::Ok,
            reset,
        };
        match &entry.operation {
            Operation::CommitOffset {
                group,
                at,
                offset,
                generation,
                reset,
            } if entry.outcome != Outcome::Fail => {
                let event = event(*generation, Some(*offset), *reset);
                self.offsets
                    .entry((group, at))
                    .or_default()
                    .commits
                    .push(event);
            }
            Operation::FetchOffset {
                group,
                at,
                generation,
                offset,
            } if entry.outcome == Outcome::Ok => {
                let event = event(*generation, *offset, false);
                self.offsets
                    .entry((group, at))
                    .or_default()
                    .fetches
                    .push(event);
            }
            Operation::Own {
                group,
                generation,
                member,
                from_ns,
                partitions,
            } if entry.outcome == Outcome::Ok => {
                self.owned.entry(group).or_default().push(Owned {
                    entry: index,
                    join_began_ns: entry.invoked_ns,
                    from_ns: *from_ns,
                    until_ns: entry.returned_ns,
                    generation: *generation,
                    member,
                    partitions,
                });
            }
            Operation::GroupLives { group, partitions } => self.liveness.push(LivenessPeriod {
                entry: index,
                group,
                from_ns: entry.invoked_ns,
                until_ns: entry.returned_ns,
                partitions,
            }),
            _ => {}
        }
    }
}

/// Checks that every fetched offset was committed, and is not below an offset that was known before the fetch (I9).
fn check_committed_offsets(key: GroupPartition<'_>, offsets: &Offsets, found: &mut Vec<Anomaly>) {
    let (group, at) = key;
    let commits = offsets.commits.iter();
    let lowering: Vec<&OffsetEvent> = commits.filter(|c| c.reset || !c.certain).collect();
    for fetch in &offsets.fetches {
        let floor = offsets
            .commits
            .iter()
            .chain(&offsets.fetches)
            .filter(|known| known.certain && known.returned_ns < fetch.invoked_ns)
            .filter_map(|known| Some((least_since(&lowering, known, fetch)?, known.entry)))
            .max_by_key(|(offset, _)| *offset);
        if let Some((known_offset, known)) = floor
            && fetch.offset.is_none_or(|offset| offset < known_offset)
        {
            found.push(Anomaly::CommitWentBack {
                group: group.to_owned(),
                at: at.clone(),
                known,
                known_offset,
                query: fetch.entry,
                found: fetch.offset,
            });
        }
        let committed = |commit: &OffsetEvent| {
            commit.offset == fetch.offset && commit.invoked_ns < fetch.returned_ns
        };
        if let Some(offset) = fetch.offset
            && !offsets.commits.iter().any(committed)
        {
            found.push(Anomaly::NeverCommitted {
                group: group.to_owned(),
                at: at.clone(),
                query: fetch.entry,
                found: offset,
            });
        }
    }
}

/// Returns the lowest offset that `fetch` may return, given that `known` was committed before the fetch. The result is
/// below the offset of `known` only if a commit in `lowering` allows that. `lowering` holds the resets and the commits
/// with an unknown outcome.
fn least_since(lowering: &[&OffsetEvent], known: &OffsetEvent, fetch: &OffsetEvent) -> Option<u64> {
    let lowered = lowering.iter().filter(|commit| {
        let late_enough = !commit.certain || commit.returned_ns >= known.invoked_ns;
        let early_enough = commit.invoked_ns <= fetch.returned_ns;
        late_enough && early_enough && commit.may_lower(known)
    });
    lowered
        .filter_map(|commit| commit.offset)
        .chain(known.offset)
        .min()
        .filter(|_| known.offset.is_some())
}

impl OffsetEvent {
    /// Whether this commit may have taken effect after `known`, even with a lower offset.
    fn may_lower(&self, known: &OffsetEvent) -> bool {
        let fenced = matches!(
            (self.generation, known.generation),
            (Some(own), Some(known)) if own < known
        );
        self.reset || (!self.certain && !fenced)
    }
}

/// Splits a group's history at each point where the coordinator deleted the group. Kafka deletes a group that has
/// neither members nor offsets, so a deletion is possible only before the first acknowledged commit. After a deletion,
/// the group has new members and its generation numbers start again.
fn incarnations<'a>(owned: &[Owned<'a>], first_commit_ns: Option<u64>) -> Vec<Vec<Owned<'a>>> {
    let mut by_request = owned.to_vec();
    by_request.sort_by_key(|owner| owner.join_began_ns);
    let mut incarnations: Vec<Vec<Owned<'a>>> = vec![Vec::new()];
    let mut of_member: BTreeMap<&str, usize> = BTreeMap::new();
    for owner in by_request {
        let index = *of_member.entry(owner.member).or_insert_with(|| {
            let starts_again = first_commit_ns.is_none_or(|ns| owner.join_began_ns <= ns)
                && incarnations.last().into_iter().flatten().any(|earlier| {
                    earlier.from_ns < owner.join_began_ns && earlier.generation >= owner.generation
                });
            if starts_again {
                incarnations.push(Vec::new());
            }
            incarnations.len() - 1
        });
        incarnations[index].push(owner);
    }
    incarnations
}

/// Checks that no commit of a generation is acknowledged once a later generation is known (I9).
fn check_stale_commits<'a>(
    group: &str,
    owned: &[Owned<'_>],
    commits: impl Iterator<Item = &'a OffsetEvent>,
    found: &mut Vec<Anomaly>,
) {
    for commit in commits.filter(|commit| commit.certain) {
        let Some(generation) = commit.generation else {
            continue;
        };
        let later = owned
            .iter()
            .find(|later| later.generation > generation && later.from_ns < commit.invoked_ns);
        if let Some(later) = later {
            found.push(Anomaly::StaleCommit {
                group: group.to_owned(),
                commit: commit.entry,
                generation,
                later: later.entry,
                later_generation: later.generation,
            });
        }
    }
}

/// Checks that a partition has one owner per generation, and that generations only increase (I10).
fn check_owners(group: &str, owned: &[Owned<'_>], found: &mut Vec<Anomaly>) {
    let mut owners: BTreeMap<(u32, &TopicPartition), &Owned<'_>> = BTreeMap::new();
    for owner in owned {
        for at in owner.partitions {
            let first = *owners.entry((owner.generation, at)).or_insert(owner);
            if first.member != owner.member {
                found.push(Anomaly::DoubleOwner {
                    group: group.to_owned(),
                    at: at.clone(),
                    generation: owner.generation,
                    first: first.entry,
                    second: owner.entry,
                });
            }
        }
    }
    for later in owned {
        let earlier = owned.iter().find(|earlier| {
            earlier.from_ns < later.join_began_ns && earlier.generation > later.generation
        });
        if let Some(earlier) = earlier {
            found.push(Anomaly::GenerationWentBack {
                group: group.to_owned(),
                earlier: earlier.entry,
                earlier_generation: earlier.generation,
                later: later.entry,
                later_generation: later.generation,
            });
        }
    }
}

impl LivenessPeriod<'_> {
    /// Whether some generation that was active within this period had an owner for every partition.
    fn becomes_stable(&self, owned: &[Owned<'_>]) -> bool {
        let mut held: BTreeMap<u32, BTreeSet<&TopicPartition>> = BTreeMap::new();
        for owner in owned {
            if owner.from_ns <= self.until_ns && owner.until_ns >= self.from_ns {
                let partitions = held.entry(owner.generation).or_default();
                partitions.extend(owner.partitions);
            }
        }
        let all = |held: &BTreeSet<_>| self.partitions.iter().all(|at| held.contains(at));
        held.values().any(all)
    }
}

#[cfg(test)]
mod tests;
