//! Checks whether the groups that consume the copied topics are idle, and copies their offsets.
//!
//! Invariant: offsets are written only for the topics that are being moved. They replace any offsets left by a trial
//! run, because reading a record twice does less harm than skipping it.

use std::collections::{BTreeMap, BTreeSet};

use chronik_client::lag::NamedPartition;
use chronik_client::{Client, ClientError, Commits, JobAction, ListedGroup};
use chronik_types::words::some_of;
use chronik_types::{CONSUMER_OFFSETS, CollectBTree};
use tokio::task::JoinSet;

use crate::endpoint::Endpoint;
use crate::error::Error;
use crate::observer::Observer;

pub(crate) const GROUPS_AT_ONCE: usize = 16;

/// The state of a cluster's groups with respect to a set of topics.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Groups {
    /// The committed offsets by group. Only groups with offsets for these topics are included.
    pub(crate) commits: BTreeMap<String, Commits>,
    /// The groups that have members, regardless of which topics the members consume.
    pub(crate) with_members: BTreeSet<String>,
    /// The share groups. Their entries in `commits` are start offsets instead of committed offsets.
    pub(crate) shares: BTreeSet<String>,
    /// The share groups whose start offsets could not be read, each with the reason.
    unread: Vec<String>,
}

pub(crate) fn has_members(group: &ListedGroup) -> bool {
    !matches!(group.state.as_str(), "Empty" | "Dead")
}

/// Fills in missing states with DescribeGroups, because ListGroups returns no states before Kafka 2.6.
async fn add_states(client: &Client, listed: &mut [ListedGroup]) -> Result<(), ClientError> {
    let unknown = listed
        .iter()
        .enumerate()
        .filter(|(_, group)| group.state.is_empty());
    let unknown: Vec<_> = unknown
        .map(|(at, group)| (at, group.group.clone()))
        .collect();
    let describe = |client: Client, (at, name): (usize, String)| async move {
        Ok((at, client.describe_group(&name).await?.state))
    };
    for (at, state) in for_each(client, unknown.into_iter(), describe).await? {
        listed[at].state = state;
    }
    Ok(())
}

impl Groups {
    /// Reads the groups and their offsets. Fails with a retriable error while an open transaction has pending offsets
    /// for these topics.
    pub(crate) async fn read(
        client: &Client,
        topics: &BTreeSet<&str>,
    ) -> Result<Self, ClientError> {
        let mut listed = client.list_groups().await?;
        let mut groups = Self::default();
        add_states(client, &mut listed).await?;
        for group in &listed {
            let name = || group.group.clone();
            groups.with_members.extend(has_members(group).then(name));
            groups.shares.extend(group.is_share_group().then(name));
        }
        for (name, commits) in client.commits_of(&listed, topics, true).await {
            match commits {
                Ok(commits) if commits.is_empty() => {}
                Ok(commits) => drop(groups.commits.insert(name, commits)),
                Err(error) if groups.shares.contains(&name) && !error.is_retriable() => {
                    groups.unread.push(format!("{name} ({error})"));
                }
                Err(error) => return Err(error),
            }
        }
        Ok(groups)
    }

    /// Like [`Self::read`], but also fails while a partition of `__consumer_offsets` has no leader, because the groups
    /// stored in that partition would be missing from the result. This check has no effect if the user may not describe
    /// `__consumer_offsets`.
    pub(crate) async fn read_whole(
        client: &Client,
        topics: &BTreeSet<&str>,
    ) -> Result<Self, ClientError> {
        let groups = Self::read(client, topics).await?;
        let (cluster, _) = client.metadata(&[CONSUMER_OFFSETS]).await?;
        let shards = cluster.topics.get(CONSUMER_OFFSETS).into_iter();
        for id in shards.flat_map(|topic| topic.partitions.keys()) {
            cluster.leader(CONSUMER_OFFSETS, *id)?;
        }
        Ok(groups)
    }

    /// The groups with a member that reads one of these topics, or may do so after a rebalance.
    pub(crate) async fn readers(
        &self,
        client: &Client,
        topics: &BTreeSet<&str>,
    ) -> Result<Vec<String>, ClientError> {
        let describe = |client: Client, name: String| async move {
            let described = client.describe_group(&name).await;
            described.map(|described| (name, described))
        };
        let described = for_each(client, self.with_members.iter().cloned(), describe).await?;
        let readers = described.into_iter().filter(|(name, group)| {
            let mut assigned = group.members.iter().flat_map(|member| &member.assigned);
            let is_known = group.state == "Stable" && assigned.clone().next().is_some();
            assigned.any(|(topic, ids)| topics.contains(topic.as_str()) && !ids.is_empty())
                || (!is_known && self.commits.contains_key(name))
        });
        let mut readers: Vec<_> = readers.map(|(name, _)| name).collect();
        readers.sort();
        Ok(readers)
    }

    /// Decides which offsets of these source groups must be set at the target.
    pub(crate) fn plan(&self, target: &Self) -> Plan {
        let mut plan = Plan::default();
        for (group, commits) in &self.commits {
            let existing =
                |partition_key: &_| Some(target.commits.get(group)?.get(partition_key)?.offset);
            let is_behind = commits
                .iter()
                .any(|(at, commit)| existing(at) < Some(commit.offset));
            let is_ahead = commits
                .iter()
                .any(|(at, commit)| existing(at) > Some(commit.offset));
            match (target.with_members.contains(group), is_behind) {
                (true, true) => plan.busy.push(group.clone()),
                // The group's consumers have already moved to the target.
                (true, false) => plan.kept.extend(is_ahead.then(|| group.clone())),
                (false, _) => {
                    plan.replaced.extend(is_ahead.then(|| group.clone()));
                    plan.commits.insert(group.clone(), commits.clone());
                }
            }
        }
        plan
    }
}

#[derive(Debug, Default)]
pub(crate) struct Plan {
    pub(crate) commits: BTreeMap<String, Commits>,
    /// Groups that need offsets, but have members at the target.
    pub(crate) busy: Vec<String>,
    /// Groups that have members and later offsets at the target.
    pub(crate) kept: Vec<String>,
    /// The groups in `commits` whose later offsets at the target will be overwritten.
    pub(crate) replaced: Vec<String>,
}

impl Endpoint {
    /// Sets this cluster's group offsets for these topics to the offsets in `from`. If that is not possible yet,
    /// returns a description of what to wait for.
    pub(crate) async fn set_offsets(
        &self,
        from: &Groups,
        topics: &BTreeSet<&str>,
        observer: &dyn Observer,
    ) -> Result<Option<String>, Error> {
        let client = &self.client;
        let side = self.side;
        let here = if from.commits.is_empty() {
            Ok(Groups::default())
        } else {
            Groups::read(client, topics).await
        };
        let mut plan = match here {
            Ok(here) => from.plan(&here),
            Err(error) if error.is_retriable() => {
                return Ok(Some(format!("the {side}'s groups ({error})")));
            }
            Err(error) => return Err(self.error(error)),
        };
        if !plan.busy.is_empty() {
            return Ok(Some(format!(
                "the consumers of {} to stop at the {side}, where their offsets must be set",
                some_of(plan.busy)
            )));
        }
        let mut unset = from.unread.clone();
        for name in &from.shares {
            if let Some(starts) = plan.commits.remove(name)
                && let Err(error) = set_start_offsets(client, name, &starts).await
            {
                // The cluster may not support share groups at all. A non-retriable error therefore only causes a
                // warning, so that the topics can still be moved.
                if error.root().is_retriable() {
                    return Err(self.error(error));
                }
                unset.push(format!("{name} ({error})"));
            }
        }
        commit(client, plan.commits)
            .await
            .map_err(|error| self.error(error))?;
        let warnings = [
            (plan.kept, format!("these groups are running at the {side}, and keep their later offsets")),
            (plan.replaced, format!("the copied offsets replace later ones at the {side}")),
            (unset, "the positions of these share groups are not copied; set them with `chronik group reset-offsets` \
                     before their consumers start".to_owned()),
        ];
        for (names, text) in warnings.iter().filter(|(names, _)| !names.is_empty()) {
            observer.warning(&format!("{text}: {}", some_of(names)));
        }
        Ok(None)
    }
}

impl Endpoint {
    /// The share groups and partitions that have failed jobs in this cluster.
    pub(crate) async fn with_failed_jobs(
        &self,
        groups: &Groups,
    ) -> Result<Vec<(String, NamedPartition)>, Error> {
        let mut found = Vec::new();
        for (name, starts) in groups
            .commits
            .iter()
            .filter(|(name, _)| groups.shares.contains(*name))
        {
            let positions = async {
                self.client
                    .group_positions(&self.client.describe_group(name).await?)
                    .await
            };
            let positions = Box::pin(positions)
                .await
                .map_err(|error| self.error(error))?;
            let partitions = positions
                .failed_jobs
                .into_keys()
                .filter(|partition| starts.contains_key(partition));
            found.extend(partitions.map(|partition| (name.clone(), partition)));
        }
        Ok(found)
    }

    /// Gives this cluster the failed jobs that the share groups have in `from`. They must have their start offsets
    /// here.
    pub(crate) async fn copy_failed_jobs(&self, from: &Self, groups: &Groups) -> Result<(), Error> {
        for (name, partition) in from.with_failed_jobs(groups).await? {
            let jobs = from
                .client
                .failed_jobs(&name, &partition)
                .await
                .map_err(|error| from.error(error))?;
            let copied = self
                .client
                .change_jobs(&name, &partition, JobAction::Restore, &jobs)
                .await;
            copied.map_err(|error| self.error(error))?;
        }
        Ok(())
    }
}

/// Sets the start offsets of a share group that has no members.
pub(crate) async fn set_start_offsets(
    client: &Client,
    group: &str,
    starts: &Commits,
) -> Result<(), ClientError> {
    let starts = starts
        .iter()
        .map(|(partition_key, commit)| (partition_key.clone(), commit.offset));
    (client.set_share_group_offsets(group, &starts.collect_btree())).await
}

/// Commits offsets for groups that have no members.
pub(crate) async fn commit(
    client: &Client,
    commits: BTreeMap<String, Commits>,
) -> Result<(), ClientError> {
    let commit = |client: Client, (group, commits): (String, Commits)| async move {
        let committed = client.commit_offsets(&group, &commits).await;
        committed.map_err(|error| match error {
            ClientError::Refused {
                api,
                subject,
                code,
                message,
            } => {
                let subject = format!("{subject} of group {group}");
                ClientError::Refused {
                    api,
                    subject,
                    code,
                    message,
                }
            }
            other => other,
        })
    };
    for_each(client, commits.into_iter(), commit)
        .await
        .map(drop)
}

/// Runs `call` for each item, several at a time, and stops at the first failure.
pub(crate) async fn for_each<A, T: Send + 'static, F>(
    client: &Client,
    mut items: impl Iterator<Item = A>,
    call: impl Fn(Client, A) -> F,
) -> Result<Vec<T>, ClientError>
where
    F: Future<Output = Result<T, ClientError>> + Send + 'static,
{
    let mut running = JoinSet::new();
    let mut results = Vec::new();
    loop {
        for item in items.by_ref().take(GROUPS_AT_ONCE - running.len()) {
            running.spawn(call(client.clone(), item));
        }
        match running.join_next().await {
            Some(joined) => results.push(joined.expect("a request does not panic")?),
            None => return Ok(results),
        }
    }
}
