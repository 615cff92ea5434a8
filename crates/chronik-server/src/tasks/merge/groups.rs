//! Gives the groups of a merge their offsets.
//!
//! A group goes on at the first record that it has not finished. If that is an older record and it has finished newer
//! ones, it first gets some time to read the older ones alone. A group that still has some then skips nothing, and
//! processes the newer ones again.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use chronik_client::jobs::push_failed;
use chronik_client::{ClientError, Commit, Commits, DescribedGroup, JobAction, ListedGroup};
use chronik_controller::TopicImage;
use chronik_controller::trash::{Merge, Phase};
use chronik_protocol::ApiKey;
use chronik_types::{LogIndex, Offset, PartitionId};
use chronik_variants::BrokenVariant;

use super::copy::{Round, index};
use super::{POLL, Step, in_phase};
use crate::broker::trash::coordinators;

/// How long running groups get to commit the end of the newer topic. Most commit every 5 seconds.
const FINISH_MAX: Duration = Duration::from_secs(6);
/// How long removed members get to notice it.
const REJOIN_MAX: Duration = Duration::from_secs(10);
/// Partition leaders drop the state of share groups within this time.
const REJOIN_MIN: Duration = Duration::from_millis(600);
const CATCH_UP_MAX: Duration = Duration::from_secs(30);

/// A group that reads one of the two topics.
struct Reader {
    group: DescribedGroup,
    commits: Commits,
    /// Whether it had members, which an earlier attempt of this step may have removed.
    was_running: bool,
}

impl Reader {
    fn commit(&self, topic: &TopicImage, partition: PartitionId) -> Option<&Commit> {
        self.commits.get(&(topic.name.to_string(), partition))
    }

    fn has_commits(&self, topic: &TopicImage) -> bool {
        self.commits
            .keys()
            .any(|(name, _)| name == topic.name.as_str())
    }

    fn is_running(&self) -> bool {
        self.was_running || !self.group.members.is_empty()
    }
}

impl Step<'_> {
    /// Fails while a coordinator is missing or changes, because ListGroups then leaves out its groups without an error.
    async fn all_groups(&self) -> Result<Vec<ListedGroup>, ClientError> {
        let groups = self.client.list_groups().await?;
        let before = coordinators(self.image);
        if before.iter().all(|(leader, _)| leader.is_some())
            && before == coordinators(&self.node.image())
        {
            return Ok(groups);
        }
        Err(ClientError::Incomplete {
            api: ApiKey::ListGroups,
            subject: "the groups of a coordinator that is not available".to_owned(),
        })
    }

    async fn readers(&self) -> Result<Vec<Reader>, ClientError> {
        let topics = BTreeSet::from([self.deleted, self.newer].map(|topic| topic.name.as_str()));
        let groups = self.all_groups().await?;
        let mut commits = self.client.commits_of(&groups, &topics, true).await;
        let mut readers = Vec::new();
        for listed in groups {
            let commits = commits
                .remove(&listed.group)
                .transpose()?
                .unwrap_or_default();
            if commits.is_empty() && listed.state == "Empty" {
                continue;
            }
            let group = self.client.describe_group(&listed.group).await?;
            let mut assigned = group
                .members
                .iter()
                .flat_map(|member| member.assigned.keys());
            if !commits.is_empty() || assigned.any(|topic| topics.contains(topic.as_str())) {
                let was_running = self.merge.phase == Phase::Rejoining
                    && self.merge.lagging.contains(&group.group);
                readers.push(Reader {
                    group,
                    commits,
                    was_running,
                });
            }
        }
        Ok(readers)
    }

    /// The partitions in which a group has not finished all records below `ends`.
    async fn unfinished(
        &self,
        reader: &Reader,
        topic: &TopicImage,
        ends: &[Offset],
    ) -> Result<BTreeMap<PartitionId, Offset>, ClientError> {
        let starts = self.starts(topic).await?;
        let mut unfinished = BTreeMap::new();
        for ((id, _), (start, end)) in topic.partitions().zip(starts.into_iter().zip(ends)) {
            let from = reader
                .commit(topic, id)
                .map_or(start, |commit| commit.offset.max(start));
            if self.has_records(topic, id, from..*end).await? {
                unfinished.insert(id, from);
            }
        }
        Ok(unfinished)
    }

    /// Waits up to `limit` until the running groups that `is_awaited` selects have finished the records below `ends`.
    async fn await_groups(
        &self,
        (topic, ends): (&TopicImage, &[Offset]),
        limit: Duration,
        is_awaited: impl Fn(&Reader) -> bool,
    ) -> Result<(), ClientError> {
        let clock = &self.node.env.clock;
        let deadline = clock.now() + limit;
        while clock.now() < deadline {
            let mut is_done = true;
            for reader in self.readers().await? {
                if is_done && reader.is_running() && is_awaited(&reader) {
                    is_done = self.unfinished(&reader, topic, ends).await?.is_empty();
                }
            }
            if is_done {
                break;
            }
            tokio::time::sleep(POLL).await;
        }
        Ok(())
    }

    /// Lets the groups commit what they have processed of the newer topic. Returns the running ones.
    pub(super) async fn let_groups_finish(
        &self,
        ends: &[Offset],
    ) -> Result<Vec<String>, ClientError> {
        self.await_groups((self.newer, ends), FINISH_MAX, |_| true)
            .await?;
        let running = self.readers().await?.into_iter().filter(Reader::is_running);
        Ok(running.map(|reader| reader.group.group).collect())
    }

    pub(super) async fn let_groups_catch_up(&self) -> Result<(), ClientError> {
        let is_lagging = |reader: &Reader| self.merge.lagging.contains(&reader.group.group);
        let old = (self.deleted, &self.merge.targets[0][..]);
        Box::pin(self.await_groups(old, CATCH_UP_MAX, is_lagging)).await
    }

    /// For each group and partition of the deleted topic, the offset of its first unfinished newer record.
    async fn translate(&self, readers: &[Reader]) -> Result<Vec<Vec<Offset>>, ClientError> {
        let Merge {
            sources, targets, ..
        } = self.merge;
        let positions = readers.iter().map(|reader| {
            let commit = |(id, _)| {
                reader
                    .commit(self.newer, id)
                    .map_or(Offset::ZERO, |commit| commit.offset)
            };
            self.newer.partitions().map(commit).collect::<Vec<_>>()
        });
        let positions: Vec<_> = positions.collect();
        let mut translated = vec![targets[targets.len() - 1].clone(); readers.len()];
        for number in 0..sources.len() - 1 {
            let is_within = |own: &Vec<Offset>| {
                own.iter()
                    .zip(&sources[number + 1])
                    .any(|(at, end)| at < end)
            };
            if !positions.iter().any(is_within) {
                continue;
            }
            let mut round = Round::new(self, number);
            while let Some((record, partition, offset)) = round.next().await? {
                for (own, translated) in positions.iter().zip(&mut translated) {
                    let first = &mut translated[index(partition)];
                    if record.offset >= own[index(record.partition)] {
                        *first = offset.min(*first);
                    }
                }
            }
        }
        Ok(translated)
    }

    /// Fails unless every node has this step's metadata. A coordinator without it would report the offsets of the newer
    /// topic under the name.
    async fn check_all_nodes_know(&self) -> Result<(), ClientError> {
        let active = self.image.brokers().filter(|broker| !broker.fenced);
        let nodes: Vec<_> = active.map(|broker| broker.node).collect();
        let reports = self.client.trash_on_nodes(&nodes).await;
        let applied = self.image.applied().map_or(0, LogIndex::get);
        if reports
            .iter()
            .filter(|report| report.metadata_index >= applied)
            .count()
            == nodes.len()
        {
            return Ok(());
        }
        Err(ClientError::Incomplete {
            api: ApiKey::DescribeTrash,
            subject: "a node that lacks metadata".to_owned(),
        })
    }

    /// Makes the members drop their positions, and commits the translated offsets.
    pub(super) async fn rejoin(&self) -> Result<Merge, ClientError> {
        let is_first = self.merge.phase == Phase::Rejoining;
        self.check_all_nodes_know().await?;
        let mut readers = self.readers().await?;
        readers.retain(|reader| {
            let is_moved = reader.is_running() || reader.has_commits(self.newer);
            is_moved && (is_first || self.merge.lagging.contains(&reader.group.group))
        });
        let mut next = in_phase(self.merge, Phase::CatchingUp);
        next.lagging.clear();
        let mut may_catch_up = false;
        for (reader, translated) in readers
            .iter()
            .zip(Box::pin(self.translate(&readers)).await?)
        {
            self.client.remove_members(&reader.group).await?;
            if !Box::pin(self.move_group(reader, translated)).await? {
                next.lagging.push(reader.group.group.clone());
                may_catch_up |= is_first && reader.is_running();
            }
            if is_first && reader.group.is_share_group() {
                Box::pin(self.move_failed_jobs(reader)).await?;
            }
        }
        self.await_members(&readers).await?;
        if !may_catch_up {
            next.phase = Phase::Done;
        }
        Ok(next)
    }

    /// Commits a group's offsets, and returns whether it will get no finished record again.
    async fn move_group(
        &self,
        reader: &Reader,
        translated: Vec<Offset>,
    ) -> Result<bool, ClientError> {
        let old_ends = &self.merge.targets[0];
        let mut unread = BTreeMap::new();
        if reader.has_commits(self.deleted) && !BrokenVariant::MergeSkipsUnread.is_active() {
            unread = self.unfinished(reader, self.deleted, old_ends).await?;
        }
        let mut commits = Commits::new();
        let mut is_exact = true;
        for ((id, _), (translated, old_end)) in self
            .deleted
            .partitions()
            .zip(translated.into_iter().zip(old_ends))
        {
            is_exact &= !unread.contains_key(&id) || translated == *old_end;
            let before = reader.commit(self.deleted, id);
            let offset = unread.get(&id).copied().unwrap_or(translated);
            if before.is_none_or(|before| before.offset < offset) {
                let metadata = before
                    .map(|commit| commit.metadata.clone())
                    .unwrap_or_default();
                commits.insert(
                    (self.deleted.name.to_string(), id),
                    Commit { offset, metadata },
                );
            }
        }
        let group = &reader.group;
        if !commits.is_empty() {
            self.client
                .set_positions(&group.group, group.is_share_group(), &commits)
                .await?;
        }
        Ok(is_exact)
    }

    /// Gives a share group's failed jobs of the newer topic their new offsets.
    async fn move_failed_jobs(&self, reader: &Reader) -> Result<(), ClientError> {
        let group = &reader.group.group;
        let mut failed = Vec::new();
        for (id, _) in self.newer.partitions() {
            failed.push(match reader.commit(self.newer, id) {
                Some(_) => {
                    self.client
                        .failed_jobs(group, &(self.newer.name.to_string(), id))
                        .await?
                }
                None => Vec::new(),
            });
        }
        let mut moved = BTreeMap::new();
        for number in
            (0..self.merge.sources.len() - 1).filter(|_| failed.iter().any(|jobs| !jobs.is_empty()))
        {
            let mut round = Round::new(self, number);
            while let Some((record, partition, offset)) = round.next().await? {
                let jobs = &failed[index(record.partition)];
                let old = record.offset.get();
                let next = jobs.get(jobs.partition_point(|(offsets, _)| offsets.end <= old));
                if let Some((_, failure)) = next.filter(|(offsets, _)| offsets.contains(&old)) {
                    push_failed(moved.entry(partition).or_default(), offset.get(), *failure);
                }
            }
        }
        for (id, jobs) in moved {
            self.client
                .change_jobs(
                    group,
                    &(self.deleted.name.to_string(), id),
                    JobAction::Restore,
                    &jobs,
                )
                .await?;
        }
        Ok(())
    }

    /// Waits until the removed members have rejoined. One that has not noticed its removal would read from its old
    /// position.
    async fn await_members(&self, readers: &[Reader]) -> Result<(), ClientError> {
        let clock = &self.node.env.clock;
        let deadline = clock.now() + REJOIN_MAX;
        tokio::time::sleep(REJOIN_MIN).await;
        for Reader {
            group, was_running, ..
        } in readers
        {
            while clock.now() < deadline
                && self
                    .client
                    .describe_group(&group.group)
                    .await?
                    .members
                    .len()
                    < group.members.len().max(usize::from(*was_running))
            {
                tokio::time::sleep(POLL).await;
            }
        }
        Ok(())
    }
}
