//! Writes the offsets of the groups that this node coordinates, for each shard in which they have changed.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};

use chronik_remote::{ArchiveError, Cause, Folder, GroupOffsets, Snapshot, Version};
use chronik_settings::internal_topics::CONSUMER_OFFSETS;
use chronik_types::{LeaderEpoch, PartitionId, Timestamp};

use super::{Attempt, Context};

#[derive(Default)]
pub(super) struct OffsetsWriter {
    pub(super) attempt: Attempt,
    shards: BTreeMap<PartitionId, Shard>,
}

struct Shard {
    /// The leader epoch of its partition.
    epoch: LeaderEpoch,
    is_due: bool,
    /// Whether it was still due when a round began.
    is_overdue: bool,
    /// The newest snapshot and the digest of its groups; `None` until the store has been read.
    stored: Option<(Option<Version>, u64)>,
}

fn digest(groups: &[GroupOffsets]) -> u64 {
    let mut hasher = DefaultHasher::new();
    groups.hash(&mut hasher);
    hasher.finish()
}

impl OffsetsWriter {
    pub(super) fn newest(&self) -> Vec<(PartitionId, Version)> {
        let shards = self.shards.iter();
        (shards.filter_map(|(id, shard)| Some((*id, shard.stored?.0?)))).collect()
    }

    /// Whether the store has every shard as of this round.
    pub(super) fn is_settled(&self) -> bool {
        self.shards.values().all(|shard| !shard.is_due)
    }

    /// Returns whether it has written a snapshot.
    pub(super) async fn write_due(&mut self, context: &Context, is_round: bool) -> bool {
        let (node, image) = (&context.node, context.node.image());
        let (mut before, topic) = (
            std::mem::take(&mut self.shards),
            image.topic(CONSUMER_OFFSETS),
        );
        for id in node.groups.shards() {
            let Some(state) = topic.and_then(|topic| topic.partition(id)) else {
                continue;
            };
            let (epoch, known) = (state.leader_epoch, before.remove(&id));
            let mut shard = known.filter(|it| it.epoch == epoch).unwrap_or(Shard {
                epoch,
                is_due: false,
                is_overdue: false,
                stored: None,
            });
            shard.is_overdue = shard.is_due && (shard.is_overdue || is_round);
            shard.is_due |= is_round || shard.stored.is_none();
            if state.leader == Some(node.config.node_id) {
                self.shards.insert(id, shard);
            }
        }
        if self.attempt.is_paused(context) {
            return false;
        }
        let (mut read, mut has_written) = (Vec::new(), false);
        let mut outcome = Ok(());
        for (id, shard) in self.shards.iter_mut().filter(|(_, shard)| shard.is_due) {
            match node.groups.offsets_to_back_up(*id, image.clone()).await {
                Ok(groups) => read.push((Folder::Groups(*id), shard, groups)),
                Err(code) if shard.is_overdue => {
                    outcome = Err(format!(
                        "cannot read the groups of {CONSUMER_OFFSETS}-{id} ({code})"
                    ));
                }
                // It is loading, and stays due.
                Err(_) => {}
            }
        }
        let now = context.now();
        for (folder, shard, groups) in read {
            let written = shard.write(context, folder, groups, now).await;
            has_written |= written == Ok(true);
            outcome = written.map_err(|error| error.to_string()).and(outcome);
        }
        self.attempt.note(context, outcome);
        has_written
    }
}

impl Shard {
    async fn write(
        &mut self,
        context: &Context,
        folder: Folder,
        groups: Vec<GroupOffsets>,
        time: Timestamp,
    ) -> Result<bool, ArchiveError> {
        // Taken, because a write that fails may have stored the object.
        let (previous, before) = match self.stored.take() {
            Some(stored) => stored,
            None => newest(context, folder).await?,
        };
        let (mut stored, now) = (previous, digest(&groups));
        if now != before {
            let mut version = context.next_version(previous, self.epoch);
            // The coordinator's state counts even if a recovery has lowered the leader epoch.
            version.epoch = version.epoch.max(previous.map_or(0, |it| it.epoch));
            version.time = time;
            (context
                .archive
                .put(folder, version, &Snapshot { previous, groups }))
            .await?;
            stored = Some(version);
        }
        (self.stored, self.is_due) = (Some((stored, now)), false);
        Ok(now != before)
    }
}

async fn newest(context: &Context, folder: Folder) -> Result<(Option<Version>, u64), ArchiveError> {
    let Some(version) = context.archive.versions(folder).await?.pop_last() else {
        return Ok((None, digest(&[])));
    };
    match context.archive.get::<Snapshot>(folder, version).await {
        Err(error) if matches!(error.cause, Cause::Corrupt(_)) => Ok((Some(version), 0)),
        read => Ok((Some(version), digest(&read?.groups))),
    }
}
