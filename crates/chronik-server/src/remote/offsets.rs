//! Backs up the committed offsets of the groups that this node coordinates. The offsets are stored per shard (a
//! partition of `__consumer_offsets`), and only for the shards whose offsets have changed.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;

use chronik_io::sync::Mutex;
use chronik_remote::{ArchiveError, Backoff, Cause, Folder, GroupOffsets, Snapshot, Version};
use chronik_settings::internal_topics::CONSUMER_OFFSETS;
use chronik_types::{CollectBTree, Instant, LeaderEpoch, PartitionId, Timestamp};

use super::context::Context;

#[derive(Default)]
pub(super) struct OffsetsWriter {
    shards: BTreeMap<PartitionId, Arc<Mutex<Shard>>>,
    /// The start time of the current backup round.
    round: Timestamp,
}

struct Shard {
    /// The leader epoch of the shard's partition.
    epoch: LeaderEpoch,
    /// The start time of the last round for which the store has this shard's offsets.
    round: Option<Timestamp>,
    /// Set while the shard's groups cannot be read. Holds the first round in which the read failed, and the error.
    unreadable: Option<(Timestamp, String)>,
    /// The shard's newest snapshot in the store. `None` until the store has been read, and after a failed write.
    stored: Option<Stored>,
    is_writing: bool,
    backoff: Backoff,
}

/// The newest snapshot, and the digest of its groups.
#[derive(Clone, Copy)]
struct Stored {
    version: Option<Version>,
    digest: u64,
    read_back: Instant,
}

/// A pending write of the group offsets that were read from one shard.
pub(super) struct Write {
    id: PartitionId,
    shard: Arc<Mutex<Shard>>,
    groups: Vec<GroupOffsets>,
    round: Timestamp,
    time: Timestamp,
}

fn digest(groups: &[GroupOffsets]) -> u64 {
    let mut hasher = DefaultHasher::new();
    groups.hash(&mut hasher);
    hasher.finish()
}

impl OffsetsWriter {
    fn follow_coordinators(&mut self, context: &Context) {
        let node = &context.node;
        let image = context.node.image();
        let topic = image.topic(CONSUMER_OFFSETS);
        let mut before = std::mem::take(&mut self.shards);
        for id in node.groups.shards() {
            let state = topic.and_then(|topic| topic.partition(id));
            let Some(state) = state.filter(|state| state.leader == Some(node.config.node_id))
            else {
                continue;
            };
            let known = before.remove(&id).filter(|shard| {
                let shard = shard.lock();
                shard.epoch == state.leader_epoch || shard.is_writing
            });
            let shard = known.unwrap_or_else(|| {
                Arc::new(Mutex::new(Shard {
                    epoch: state.leader_epoch,
                    round: None,
                    unreadable: None,
                    stored: None,
                    is_writing: false,
                    backoff: Backoff::for_interval(context.settings.interval),
                }))
            });
            self.shards.insert(id, shard);
        }
    }

    /// Reads the offsets of each shard that has not been backed up in this round yet. Makes no request to the store.
    pub(super) async fn read_due(&mut self, context: &Context, round: Timestamp) -> Vec<Write> {
        self.round = round;
        self.follow_coordinators(context);
        let node = &context.node;
        let mut writes = Vec::new();
        for (id, shard) in &self.shards {
            let is_due = |shard: &Shard| {
                shard.round != Some(round)
                    && !shard.is_writing
                    && !shard.backoff.is_paused(context.now())
            };
            if !is_due(&shard.lock()) {
                continue;
            }
            let read = node.groups.offsets_to_back_up(*id, node.image()).await;
            let mut state = shard.lock();
            let unreadable = state.unreadable.take();
            match read {
                Ok(groups)
                    if state.stored.is_some_and(|stored| {
                        stored.digest == digest(&groups)
                            && (stored.version.is_none() || context.now() < stored.read_back)
                    }) =>
                {
                    state.round = Some(round);
                }
                Ok(groups) => {
                    state.is_writing = true;
                    writes.push(Write {
                        id: *id,
                        shard: Arc::clone(shard),
                        groups,
                        round,
                        time: context.wall(),
                    });
                }
                // The shard may still be loading. It stays due, so it is read again.
                Err(code) => {
                    let error =
                        format!("cannot read the groups of {CONSUMER_OFFSETS}-{id} ({code})");
                    state.unreadable = Some((unreadable.map_or(round, |(since, _)| since), error));
                }
            }
        }
        writes
    }

    /// Publishes the state of the stored snapshots. The backup status and the node's index both include this state.
    pub(super) fn report(&self, context: &Context) {
        let mut round = Some(self.round);
        let mut error = None;
        let mut snapshots = Vec::new();
        for (id, shard) in &self.shards {
            let shard = shard.lock();
            round = round.min(shard.round);
            let overdue = shard
                .unreadable
                .as_ref()
                .filter(|(since, _)| *since != self.round);
            let own = shard
                .backoff
                .error()
                .or_else(|| overdue.map(|(_, error)| error.as_str()));
            error = error.or_else(|| own.map(str::to_owned));
            snapshots.extend(
                shard
                    .stored
                    .and_then(|stored| stored.version)
                    .map(|version| (*id, version)),
            );
        }
        let snapshots = snapshots.into_iter().collect_btree();
        let mut backup_state = context.remote.backup_state.lock();
        backup_state.offsets_round = backup_state.offsets_round.max(round);
        backup_state.offsets_error = error;
        if backup_state.snapshots != snapshots {
            backup_state.snapshots = snapshots;
            drop(backup_state);
            context.on_index_changed();
        }
    }
}

impl Write {
    pub(super) async fn run(self, context: &Context) {
        let shard = Arc::clone(&self.shard);
        let round = self.round;
        let written = context.requests.run(self.write(context)).await;
        let mut shard = shard.lock();
        // After a failure the stored snapshot is unknown, because a failed write may still have stored the object.
        shard.stored = shard.backoff.note(context.now(), written);
        shard.round = shard.stored.map(|_| round).or(shard.round);
        shard.is_writing = false;
    }

    async fn write(self, context: &Context) -> Result<Stored, ArchiveError> {
        let folder = Folder::Groups(self.id);
        let digest = digest(&self.groups);
        let (known, epoch) = {
            let shard = self.shard.lock();
            (shard.stored, shard.epoch)
        };
        let mut before = match known {
            Some(stored) => stored,
            None => newest(context, folder).await?,
        };
        if digest == before.digest {
            let Some(version) = before.version else {
                return Ok(before);
            };
            if !context
                .needs_rewrite::<Snapshot>(folder, version, &mut before.read_back)
                .await?
            {
                return Ok(before);
            }
        }
        let previous = before.version;
        let groups = self.groups;
        let mut version = context.next_version(previous, epoch);
        // Versions are ordered by epoch first, so the epoch must not decrease. This keeps the new snapshot the newest
        // version even if a recovery has lowered the leader epoch.
        version.epoch = version
            .epoch
            .max(previous.map_or(0, |previous| previous.epoch));
        version.time = self.time;
        context
            .put_twice(folder, version, &Snapshot { previous, groups })
            .await?;
        Ok(Stored {
            version: Some(version),
            digest,
            read_back: context.next_read_back(),
        })
    }
}

async fn newest(context: &Context, folder: Folder) -> Result<Stored, ArchiveError> {
    let version = context
        .archive
        .versions_with_copies(folder)
        .await?
        .pop_last();
    let digest = match version {
        None => digest(&[]),
        Some(version) => match context.archive.get::<Snapshot>(folder, version).await {
            Err(error) if matches!(error.cause, Cause::Corrupt(_)) => 0,
            read => digest(&read?.groups),
        },
    };
    // The snapshot is verified at once, because the node that wrote it may have failed before storing the second copy.
    Ok(Stored {
        version,
        digest,
        read_back: context.now(),
    })
}
