//! Copies the groups' offsets while the source's consumers run.
//!
//! ```text
//! for some groups of each coordinator: read the target ─► read the source ─► do the topics still import? ─► write
//! ```
//! Invariants:
//! - Only offsets that were committed at the source are written. They may be beyond the records copied so far.
//! - No offsets are written for a group that has members at the target.
//! - Stale offsets never overwrite those that a promotion writes. A promotion first waits until the source has been
//!   quiet for the idle time, and this module sends an offset only within [`OFFSET_AGE_MAX`] of reading it.
//!
//! Out of scope: fencing a commit that was sent in time, but is stuck in the target during a whole promotion.

mod deleted;
mod recorded;

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use chronik_client::{ClientError, Commits, ListedGroup};
use chronik_types::words::some_of;
use chronik_types::{CollectBTree, ErrorCode};
use futures_util::StreamExt as _;

use super::{Warnings, may_pass};
use crate::endpoint::Endpoint;
use crate::error::Error;
use crate::groups::{GROUPS_AT_ONCE, has_members, set_start_offsets};
use crate::migration::Migration;
use crate::topic_copy::TopicCopy;

/// The maximum time between reading an offset at the source and sending it to the target. It is half the time for which
/// a promotion waits by default for an idle source, so that a stale offset cannot overwrite the promotion's offsets.
const OFFSET_AGE_MAX: Duration = Duration::from_secs(1);
const GROUPS_PER_STEP: usize = 4 * GROUPS_AT_ONCE;
const STEPS_AT_ONCE: usize = 8;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Outcome {
    Complete,
    /// Some offsets were not copied, and the next attempt may copy them.
    Delayed,
    Refused,
}

/// The groups that were not copied in a round.
#[derive(Default)]
struct Failures {
    is_delayed: bool,
    /// The groups whose offsets were rejected, keyed by the error.
    refused: BTreeMap<String, Vec<String>>,
}

impl Failures {
    fn add(&mut self, endpoint: &Endpoint, group: &str, error: &ClientError) {
        use ErrorCode::{NonEmptyGroup, RebalanceInProgress, UnknownMemberId};
        let reason = match error.code() {
            // A member has joined the group meanwhile, so the group is skipped without a failure.
            Some(UnknownMemberId | NonEmptyGroup | RebalanceInProgress) => return,
            _ if may_pass(error) => return self.is_delayed = true,
            Some(code) => code.to_string(),
            None => error.to_string(),
        };
        let groups = self.refused.entry(format!("{}: {reason}", endpoint.side));
        groups.or_default().push(group.to_owned());
    }
}

/// The partition counts of the copies, by name.
type Counts<'a> = BTreeMap<&'a str, i32>;

/// Returns the offsets in `source` that must be written to the target. `seen` has the source's offsets when they were
/// last copied. An offset that has not changed since then is skipped, because the group's consumers may have moved it
/// at the target.
fn changes(source: &Commits, seen: Option<&Commits>, target: Option<&Commits>) -> Commits {
    let changed = source.iter().filter(|(partition_key, commit)| {
        let seen = seen.and_then(|commits| commits.get(*partition_key));
        let target = target.and_then(|commits| commits.get(*partition_key));
        match (seen, target) {
            (_, None) => true,
            (None, Some(target)) => target.offset < commit.offset,
            (Some(seen), Some(target)) => seen != *commit && target != *commit,
        }
    });
    changed
        .map(|(partition_key, commit)| (partition_key.clone(), commit.clone()))
        .collect_btree()
}

/// Returns the partition counts of the copies that are still importing and whose originals the source still has.
fn counts<'a>(source: &Endpoint, topics: &'a [Arc<TopicCopy>]) -> Counts<'a> {
    let originals = source.client.cluster();
    let followed = topics.iter().filter(|copy| {
        !copy.is_promoted()
            && originals
                .topics
                .get(&copy.name)
                .is_some_and(|original| copy.is_copy_of(original))
    });
    followed
        .map(|copy| (copy.name.as_str(), copy.partitions))
        .collect_btree()
}

#[derive(Default)]
pub(super) struct Offsets {
    /// The source's offsets when they were last copied, by group.
    seen: BTreeMap<String, Commits>,
    /// The copied offsets that the source no longer reports, by group.
    vanished: BTreeMap<String, Commits>,
    /// Each topic's value of `chronik.import.groups`, or `None` until these values have been read.
    recorded: Option<BTreeMap<String, String>>,
}

impl Offsets {
    pub(super) async fn copy(
        &mut self,
        migration: &Migration<'_>,
        topics: &[Arc<TopicCopy>],
        brings_share_groups: bool,
        warnings: &mut Warnings<'_>,
    ) -> Result<Outcome, Error> {
        let Migration { source, target, .. } = migration;
        self.recall(target, topics).await?;
        let mut groups = source.client.list_groups().await.map_err(Error::Source)?;
        groups.retain(|group| brings_share_groups || !group.is_share_group());
        // `groups` is sorted by name, which the binary search relies on.
        self.seen.retain(|name, commits| {
            let is_listed = groups
                .binary_search_by(|group| group.group.cmp(name))
                .is_ok();
            if !is_listed {
                self.vanished
                    .entry(name.clone())
                    .or_default()
                    .append(commits);
            }
            is_listed
        });
        if groups.is_empty() && self.vanished.is_empty() {
            return Ok(Outcome::Complete);
        }
        let existing = target.client.list_groups().await.map_err(Error::Target)?;
        let existing: BTreeMap<_, _> = existing
            .into_iter()
            .map(|group| (group.group.clone(), group))
            .collect_btree();
        groups.retain(|group| !existing.get(&group.group).is_some_and(has_members));
        // Sort by coordinator, so that each step waits for only one coordinator of the source.
        groups.sort_by_key(|group| group.coordinator);
        let failures = RefCell::<Failures>::default();
        let counts = counts(source, topics);
        let steps = groups
            .chunk_by(|a, b| a.coordinator == b.coordinator)
            .flat_map(|groups| groups.chunks(GROUPS_PER_STEP));
        let steps =
            steps.map(|groups| self.copy_some(migration, groups, &existing, &counts, &failures));
        let steps =
            futures_util::stream::iter(steps.collect::<Vec<_>>()).buffer_unordered(STEPS_AT_ONCE);
        let copied = steps.collect::<Vec<_>>().await;
        let mut result = Ok(());
        for step in copied {
            match step {
                Ok(groups) => groups
                    .into_iter()
                    .for_each(|copied| self.note_copied(copied)),
                Err(error) => result = Err(error),
            }
        }
        result?;
        let mut failures = failures.into_inner();
        self.delete_vanished(migration, topics, &existing, &mut failures)
            .await?;
        self.record(target, topics).await;
        for (error, groups) in &failures.refused {
            warnings.add(format!(
                "the offsets of {} are not copied ({error})",
                some_of(groups)
            ));
        }
        Ok(match failures {
            Failures {
                is_delayed: true, ..
            } => Outcome::Delayed,
            Failures { refused, .. } if refused.is_empty() => Outcome::Complete,
            Failures { .. } => Outcome::Refused,
        })
    }

    fn note_copied(&mut self, (name, commits): (String, Commits)) {
        let mut gone = self.seen.remove(&name).unwrap_or_default();
        gone.extend(self.vanished.remove(&name).unwrap_or_default());
        gone.retain(|partition_key, _| !commits.contains_key(partition_key));
        self.vanished
            .extend((!gone.is_empty()).then(|| (name.clone(), gone)));
        self.seen.insert(name, commits);
    }

    /// Copies the offsets of the source's `groups`. `existing` has the target's groups. Returns the source's offsets of
    /// the groups that were copied.
    async fn copy_some(
        &self,
        migration: &Migration<'_>,
        groups: &[ListedGroup],
        existing: &BTreeMap<String, ListedGroup>,
        counts: &Counts<'_>,
        failures: &RefCell<Failures>,
    ) -> Result<BTreeMap<String, Commits>, Error> {
        let here = groups
            .iter()
            .filter_map(|group| existing.get(&group.group).cloned());
        let here = &here.collect::<Vec<_>>();
        let Migration { source, target, .. } = migration;
        let topics: BTreeSet<_> = counts.keys().copied().collect_btree();
        let before = target.client.commits_of(here, &topics, false).await;
        let deadline = source.clock.now() + OFFSET_AGE_MAX;
        let mut read = source.client.commits_of(groups, &topics, false).await;
        let mut writes = Vec::new();
        let mut current = BTreeMap::new();
        for group in groups {
            let name = &group.group;
            match (
                read.remove(name),
                before.get(name).map(Result::as_ref).transpose(),
            ) {
                (None, _) => {}
                (Some(Err(error)), _) => failures.borrow_mut().add(source, name, &error),
                (Some(Ok(_)), Err(error)) => failures.borrow_mut().add(target, name, error),
                (Some(Ok(mut commits)), Ok(before)) => {
                    commits.retain(|(topic, id), _| {
                        counts
                            .get(topic.as_str())
                            .is_some_and(|count| id.get() < *count)
                    });
                    writes.push((group, changes(&commits, self.seen.get(name), before)));
                    current.insert(name.clone(), commits);
                }
            }
        }
        let changed = writes.iter().flat_map(|(_, commits)| commits.keys());
        let changed: BTreeSet<_> = changed.map(|(topic, _)| topic.clone()).collect_btree();
        let importing = target.importing(&Vec::from_iter(changed)).await?;
        writes.retain_mut(|(_, commits)| {
            commits.retain(|(topic, _), _| importing.contains(topic));
            !commits.is_empty()
        });
        let written = writes.iter().map(|(group, commits)| async move {
            let client = &target.client;
            let name = &group.group;
            let write = async {
                if group.is_share_group() {
                    set_start_offsets(client, name, commits).await
                } else {
                    client.commit_offsets(name, commits).await
                }
            };
            let is_fresh = source.clock.now() < deadline;
            tokio::select! {
                biased;
                () = source.clock.sleep_until(deadline) => (name, None),
                result = write, if is_fresh => (name, Some(result)),
            }
        });
        let mut written = futures_util::stream::iter(written).buffer_unordered(GROUPS_AT_ONCE);
        while let Some((name, result)) = written.next().await {
            match result {
                Some(Ok(())) => continue,
                Some(Err(error)) => failures.borrow_mut().add(target, name, &error),
                None => failures.borrow_mut().is_delayed = true,
            }
            current.remove(name);
        }
        Ok(current)
    }
}

#[cfg(test)]
mod tests {
    use chronik_client::Commit;
    use chronik_types::{Offset, PartitionId};

    use super::*;

    fn commits(offsets: &[(i32, i64)]) -> Commits {
        let commits = offsets.iter().map(|(partition, offset)| {
            let offset = Offset::new(*offset);
            let metadata = String::new();
            let partition_key = ("t".to_owned(), PartitionId::new(*partition));
            (partition_key, Commit { offset, metadata })
        });
        commits.collect_btree()
    }

    #[test]
    fn only_a_change_at_the_source_moves_a_group_back() {
        let source = commits(&[(0, 5), (1, 5), (2, 5), (3, 5), (4, 5), (5, 5)]);
        let seen = commits(&[(0, 5), (1, 5), (2, 8), (3, 5)]);
        let target = commits(&[(0, 9), (1, 1), (2, 8), (4, 9), (5, 1)]);
        let expected = commits(&[(2, 5), (3, 5), (5, 5)]);
        assert_eq!(changes(&source, Some(&seen), Some(&target)), expected);
    }
}
