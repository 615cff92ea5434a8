//! Deletes the copied offsets that the source no longer has.
//!
//! Invariant: an offset is deleted only after the group's coordinator has confirmed that it is gone. A group's absence
//! from ListGroups is not enough, because groups are not listed while their coordinator moves. An offset is kept if the
//! target's consumers have changed it, or if the source has deleted its topic.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use chronik_client::{Client, ClientError, Commits, ListedGroup};
use chronik_types::CollectBTree;

use super::{Failures, Offsets, counts};
use crate::error::Error;
use crate::groups::{for_each, has_members};
use crate::migration::Migration;
use crate::topic_copy::TopicCopy;

/// The maximum number of groups whose offsets are deleted in one round, so that many deletions do not delay copying the
/// offsets of other groups.
const GROUPS_PER_ROUND: usize = 256;

impl Migration<'_> {
    /// Before a promotion, deletes the copied offsets that the source no longer has. `at_source` has the source's group
    /// offsets for these topics. Any offset that remains is reported by the later comparison of the clusters.
    pub(crate) async fn delete_vanished_offsets(
        &self,
        topics: &[Arc<TopicCopy>],
        at_source: &BTreeMap<String, Commits>,
    ) -> Result<(), Error> {
        let mut offsets = Offsets::default();
        let existing = offsets.recall(&self.target, topics).await?;
        for (name, commits) in at_source {
            offsets.note_copied((name.clone(), commits.clone()));
        }
        for _ in 0..offsets.vanished.len().div_ceil(GROUPS_PER_ROUND) {
            (offsets.delete_vanished(self, topics, &existing, &mut Failures::default())).await?;
        }
        Ok(())
    }
}

impl Offsets {
    /// Deletes at the target the copied offsets that the source no longer has. `existing` has the target's groups.
    pub(super) async fn delete_vanished(
        &mut self,
        migration: &Migration<'_>,
        topics: &[Arc<TopicCopy>],
        existing: &BTreeMap<String, ListedGroup>,
        failures: &mut Failures,
    ) -> Result<(), Error> {
        let Migration { source, target, .. } = migration;
        let is_idle = |name: &String| existing.get(name).is_some_and(|group| !has_members(group));
        self.vanished
            .retain(|name, commits| !commits.is_empty() && is_idle(name));
        let groups: Vec<_> = self
            .vanished
            .keys()
            .take(GROUPS_PER_ROUND)
            .map(|name| existing[name].clone())
            .collect();
        if groups.is_empty() {
            return Ok(());
        }
        let read = |client: Client, name: String| async move {
            let positions = async {
                client
                    .group_positions(&client.describe_group(&name).await?)
                    .await
            };
            let positions = positions.await;
            Ok((name, positions))
        };
        let kept = for_each(
            &source.client,
            groups.iter().map(|group| group.group.clone()),
            read,
        )
        .await;
        // Refresh the source's topics after reading the groups. Deleting a topic also deletes its offsets, and offsets
        // that vanished for that reason must be kept at the target.
        source.client.all_topics().await.map_err(Error::Source)?;
        let followed: Vec<_> = counts(source, topics)
            .into_keys()
            .map(str::to_owned)
            .collect();
        let importing = target.importing(&followed).await?;
        let names: BTreeSet<_> = importing.iter().map(String::as_str).collect_btree();
        let mut here = target.client.commits_of(&groups, &names, false).await;
        for (name, kept) in kept.map_err(Error::Source)? {
            let (kept, here) = match (kept, here.remove(&name).transpose()) {
                (Ok(kept), Ok(here)) => (kept.offsets, here.unwrap_or_default()),
                (Err(error), _) => {
                    failures.add(source, &name, &error);
                    continue;
                }
                (_, Err(error)) => {
                    failures.add(target, &name, &error);
                    continue;
                }
            };
            let mut gone = self.vanished[&name].clone();
            gone.retain(|partition_key, copied| {
                !kept.contains_key(partition_key) && here.get(partition_key) == Some(copied)
            });
            match delete(&target.client, &existing[&name], &gone).await {
                // The offsets that the source still has are remembered, so that their later deletion is noticed.
                Ok(()) => {
                    let mut rest = self.vanished.remove(&name).unwrap_or_default();
                    rest.retain(|partition_key, _| kept.contains_key(partition_key));
                    self.seen.entry(name).or_default().extend(rest);
                }
                Err(error) => failures.add(target, &name, &error),
            }
        }
        Ok(())
    }
}

/// Deletes the offsets in `gone`, and then the group itself if it has no offsets left.
async fn delete(client: &Client, group: &ListedGroup, gone: &Commits) -> Result<(), ClientError> {
    let name = &group.group;
    let partition_keys = gone.keys().collect::<Vec<_>>();
    for partition_keys in partition_keys.chunk_by(|a, b| a.0 == b.0) {
        let topic = &partition_keys[0].0;
        let ids: Vec<_> = partition_keys.iter().map(|key| key.1).collect();
        if group.is_share_group() {
            client.delete_share_group_offsets(name, topic).await?
        } else {
            client.delete_group_offsets(name, topic, &ids).await?
        }
    }
    if !gone.is_empty()
        && client
            .group_positions(&client.describe_group(name).await?)
            .await?
            .offsets
            .is_empty()
    {
        // Ignore a failure, such as a missing permission to delete the group, because an empty group expires by itself.
        let _ = client.delete_group(name).await;
    }
    Ok(())
}
