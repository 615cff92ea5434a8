//! The groups that read the copied topics: whether they are idle, and their offsets.
//!
//! Keeps: offsets are written only for the topics that are being promoted. They replace those that a trial
//! has left at the target, because records that are read twice do less harm than skipped ones.

use std::collections::{BTreeMap, BTreeSet};

use chronik_client::{Client, ClientError, Commits, ListedGroup};
use chronik_types::{CollectBTree, GroupProtocol};
use tokio::task::JoinSet;

const GROUPS_AT_ONCE: usize = 16;

/// What a cluster's groups do with some topics.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Groups {
    /// Only the groups that have offsets of these topics.
    pub(crate) commits: BTreeMap<String, Commits>,
    /// The groups that have members, whatever those read.
    pub(crate) with_members: BTreeSet<String>,
}

fn has_members(group: &ListedGroup) -> bool {
    !matches!(group.state.as_str(), "Empty" | "Dead")
}

pub(crate) fn is_share_group(group: &ListedGroup) -> bool {
    group.group_type == GroupProtocol::Share.name()
}

impl Groups {
    /// Fails with a retriable error while a transaction holds offsets of these topics.
    pub(crate) async fn read(
        client: &Client,
        topics: &BTreeSet<&str>,
    ) -> Result<Self, ClientError> {
        let mut listed = client.list_groups().await?;
        let with_members = listed.iter().filter(|group| has_members(group));
        let with_members = with_members
            .map(|group| group.group.clone())
            .collect_btree();
        listed.retain(|group| !is_share_group(group));
        Ok(Self {
            commits: client.stable_commits(&listed, topics).await?,
            with_members,
        })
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
            let mut assigned = group.members.iter().flat_map(|it| &it.assigned);
            let is_known = group.state == "Stable" && assigned.clone().next().is_some();
            assigned.any(|(topic, ids)| topics.contains(topic.as_str()) && !ids.is_empty())
                || (!is_known && self.commits.contains_key(name))
        });
        let mut readers: Vec<_> = readers.map(|(name, _)| name).collect();
        readers.sort();
        Ok(readers)
    }

    /// What the target needs of these groups of the source.
    pub(crate) fn plan(&self, target: &Self) -> Plan {
        let mut plan = Plan::default();
        for (group, commits) in &self.commits {
            let existing = |place: &_| Some(target.commits.get(group)?.get(place)?.offset);
            let is_behind = commits
                .iter()
                .any(|(at, it)| existing(at) < Some(it.offset));
            let is_ahead = commits
                .iter()
                .any(|(at, it)| existing(at) > Some(it.offset));
            match (target.with_members.contains(group), is_behind) {
                (true, true) => plan.busy.push(group.clone()),
                // Its consumers have moved already.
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
    /// Groups of `commits` that have later offsets at the target.
    pub(crate) replaced: Vec<String>,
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

/// Makes several calls at a time, up to the first failure.
async fn for_each<A, T: Send + 'static, F>(
    client: &Client,
    mut items: impl Iterator<Item = A>,
    call: impl Fn(Client, A) -> F,
) -> Result<Vec<T>, ClientError>
where
    F: Future<Output = Result<T, ClientError>> + Send + 'static,
{
    let (mut running, mut results) = (JoinSet::new(), Vec::new());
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
