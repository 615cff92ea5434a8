//! Copies the groups' offsets while the source's consumers run.
//!
//! ```text
//! for some groups at a time: read the target ─► read the source ─► do the topics still import? ─► write
//! ```
//! Keeps: only the source's own offsets are written, also beyond the copy's end, and never for a group that has members.
//! A promotion's offsets are not overwritten by older ones: it writes them after the source was quiet for its
//! idle time, and nothing is sent here later than [`FRESH`] after it was read.
//! Absent: a fence for a commit that was sent in time, but hangs in the target during a whole promotion.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use chronik_client::health::some_of;
use chronik_client::{ClientError, Commits, ListedGroup};
use chronik_types::{CollectBTree, ErrorCode};
use futures_util::StreamExt as _;

use super::{Warnings, may_pass};
use crate::endpoint::Endpoint;
use crate::groups::{GROUPS_AT_ONCE, has_members, set_start_offsets};
use crate::{Error, Migration, TopicCopy};

/// Half of a promotion's default idle time.
const FRESH: Duration = Duration::from_secs(1);
const GROUPS_PER_STEP: usize = 4 * GROUPS_AT_ONCE;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Outcome {
    Complete,
    /// The next attempt may copy the rest.
    Delayed,
    Refused,
}

/// The groups that were not copied in a round.
#[derive(Default)]
struct Failures {
    is_delayed: bool,
    /// By the error.
    refused: BTreeMap<String, Vec<String>>,
}

impl Failures {
    fn add(&mut self, endpoint: &Endpoint, group: &str, error: &ClientError) {
        use ErrorCode::{NonEmptyGroup, RebalanceInProgress, UnknownMemberId};
        let reason = match error.code() {
            // A member has joined meanwhile.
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

/// What to write of a group's offsets at the `source`. One that has not changed there since it was `seen` stays as
/// it is at the target, where its consumers may have moved.
fn changes(source: &Commits, seen: Option<&Commits>, target: Option<&Commits>) -> Commits {
    let changed = source.iter().filter(|(place, commit)| {
        let (seen, target) = (
            seen.and_then(|it| it.get(*place)),
            target.and_then(|it| it.get(*place)),
        );
        match (seen, target) {
            (_, None) => true,
            (None, Some(target)) => target.offset < commit.offset,
            (Some(seen), Some(target)) => seen != *commit && target != *commit,
        }
    });
    (changed.map(|(place, commit)| (place.clone(), commit.clone()))).collect_btree()
}

/// Of the importing copies whose originals the source still has.
fn counts<'a>(source: &Endpoint, topics: &'a [Arc<TopicCopy>]) -> Counts<'a> {
    let originals = source.client.cluster();
    let followed = topics.iter().filter(|copy| {
        !copy.is_promoted()
            && originals
                .topics
                .get(&copy.name)
                .is_some_and(|it| copy.is_copy_of(it))
    });
    (followed.map(|copy| (copy.name.as_str(), copy.partitions))).collect_btree()
}

#[derive(Default)]
pub(super) struct Offsets {
    /// The source's offsets when they were last copied, by group.
    seen: BTreeMap<String, Commits>,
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
        let mut groups = source.client.list_groups().await.map_err(Error::Source)?;
        groups.retain(|group| brings_share_groups || !group.is_share_group());
        // The list is sorted by name.
        (self.seen).retain(|name, _| groups.binary_search_by(|it| it.group.cmp(name)).is_ok());
        if groups.is_empty() {
            return Ok(Outcome::Complete);
        }
        let existing = target.client.list_groups().await.map_err(Error::Target)?;
        let existing: BTreeMap<_, _> =
            (existing.into_iter().map(|it| (it.group.clone(), it))).collect_btree();
        groups.retain(|group| !existing.get(&group.group).is_some_and(has_members));
        // A step then waits for one coordinator of the source.
        groups.sort_by_key(|group| group.coordinator);
        let mut failures = Failures::default();
        let counts = counts(source, topics);
        for groups in groups.chunks(GROUPS_PER_STEP) {
            let here = groups
                .iter()
                .filter_map(|it| existing.get(&it.group).cloned());
            let groups = (groups, &here.collect::<Vec<_>>()[..]);
            self.copy_some(migration, groups, &counts, &mut failures)
                .await?;
        }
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

    /// `groups` are the source's, and those of them that the target has.
    async fn copy_some(
        &mut self,
        migration: &Migration<'_>,
        (groups, here): (&[ListedGroup], &[ListedGroup]),
        counts: &Counts<'_>,
        failures: &mut Failures,
    ) -> Result<(), Error> {
        let Migration { source, target, .. } = migration;
        let topics: BTreeSet<_> = counts.keys().copied().collect_btree();
        let before = target.client.commits_of(here, &topics, false).await;
        let deadline = source.clock.now() + FRESH;
        let mut read = source.client.commits_of(groups, &topics, false).await;
        let (mut writes, mut current) = (Vec::new(), BTreeMap::new());
        for group in groups {
            let name = &group.group;
            match (
                read.remove(name),
                before.get(name).map(Result::as_ref).transpose(),
            ) {
                (None, _) => {}
                (Some(Err(error)), _) => failures.add(source, name, &error),
                (Some(Ok(_)), Err(error)) => failures.add(target, name, error),
                (Some(Ok(mut commits)), Ok(before)) => {
                    commits.retain(|(topic, id), _| {
                        counts
                            .get(topic.as_str())
                            .is_some_and(|count| id.get() < *count)
                    });
                    writes.push((group, changes(&commits, self.seen.get(name), before)));
                    current.insert(name, commits);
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
            let (client, name) = (&target.client, &group.group);
            let write = async {
                match group.is_share_group() {
                    true => set_start_offsets(client, name, commits).await,
                    false => client.commit_offsets(name, commits).await,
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
                Some(Err(error)) => failures.add(target, name, &error),
                None => failures.is_delayed = true,
            }
            current.remove(name);
        }
        (self.seen).extend(
            current
                .into_iter()
                .map(|(name, commits)| (name.clone(), commits)),
        );
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use chronik_client::Commit;
    use chronik_types::{Offset, PartitionId};

    use super::*;

    fn commits(offsets: &[(i32, i64)]) -> Commits {
        let commits = offsets.iter().map(|(partition, offset)| {
            let (offset, metadata) = (Offset::new(*offset), String::new());
            let place = ("t".to_owned(), PartitionId::new(*partition));
            (place, Commit { offset, metadata })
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
