//! Applies committed entries to the image, and builds and installs snapshots of it.
//!
//! Maintains I4: only entries that openraft reports as committed are applied, in order, and every published image is
//! built here. A failure here is fatal: openraft stops, and the node exits.

use std::io;
use std::sync::Arc;

use chronik_controller::{ApplyOutcome, MetadataDelta, MetadataImage};
use chronik_io::sync::{Mutex, MutexGuard};
use chronik_types::LogIndex;
use futures_util::{Stream, StreamExt as _};
use openraft::storage::{EntryResponder, RaftStateMachine};
use openraft::{EntryPayload, OptionalSend, RaftSnapshotBuilder, Snapshot};

use crate::feed::Publisher;
use crate::snapshots::{SnapshotBytes, SnapshotStore};
use crate::types::{ApplyResult, LogId, SnapshotMeta, StoredMembership, TypeConfig};

type MetadataSnapshot = openraft::type_config::alias::SnapshotOf<TypeConfig, SnapshotBytes>;

/// The current image, with the last applied entry, the membership and the latest snapshot.
#[derive(Debug)]
pub(crate) struct StateMachine {
    image: Arc<MetadataImage>,
    applied: Option<LogId>,
    membership: StoredMembership,
    publisher: Publisher,
    snapshots: SnapshotStore,
    snapshot: Arc<Mutex<Option<(SnapshotMeta, SnapshotBytes)>>>,
}

impl StateMachine {
    /// Starts from the newest snapshot.
    pub(crate) fn new(
        snapshots: SnapshotStore,
        snapshot: Option<(SnapshotMeta, SnapshotBytes)>,
    ) -> io::Result<Self> {
        let mut machine = Self {
            image: Arc::new(MetadataImage::default()),
            applied: None,
            membership: StoredMembership::default(),
            publisher: Publisher::new(Arc::new(MetadataImage::default())),
            snapshots,
            snapshot: Arc::default(),
        };
        if let Some((meta, bytes)) = snapshot {
            machine.load_snapshot(&meta, &bytes)?;
            *machine.newest() = Some((meta, bytes));
        }
        Ok(machine)
    }

    pub(crate) fn publisher(&self) -> &Publisher {
        &self.publisher
    }

    fn newest(&self) -> MutexGuard<'_, Option<(SnapshotMeta, SnapshotBytes)>> {
        self.snapshot.lock()
    }

    fn load_snapshot(&mut self, meta: &SnapshotMeta, bytes: &SnapshotBytes) -> io::Result<()> {
        let image = MetadataImage::decode(bytes).map_err(|error| {
            io::Error::other(format!("cannot decode a metadata snapshot: {error}"))
        })?;
        let image = Arc::new(image);
        let delta = MetadataDelta::between(&self.image, &image);
        self.image = image;
        self.applied = meta.last_log_id;
        self.membership = meta.last_membership.clone();
        self.publisher.publish(self.image.clone(), &delta);
        Ok(())
    }
}

impl RaftStateMachine<TypeConfig> for StateMachine {
    type SnapshotData = SnapshotBytes;
    type SnapshotBuilder = SnapshotBuilder;

    async fn applied_state(&mut self) -> io::Result<(Option<LogId>, StoredMembership)> {
        Ok((self.applied, self.membership.clone()))
    }

    async fn apply<S>(&mut self, mut entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<TypeConfig>>> + Unpin + OptionalSend,
    {
        while let Some(next) = entries.next().await {
            let (entry, responder) = next?;
            let index = LogIndex::new(entry.log_id.index);
            // The clone is cheap, because the maps share their contents and copy only what changes.
            let mut image = MetadataImage::clone(&self.image);
            let outcome = match &entry.payload {
                EntryPayload::Normal(metadata) => image.apply(index, metadata),
                EntryPayload::Blank => {
                    image.skip(index);
                    ApplyOutcome::Applied(MetadataDelta::default())
                }
                EntryPayload::Membership(membership) => {
                    image.skip(index);
                    self.membership = StoredMembership::new(Some(entry.log_id), membership.clone());
                    ApplyOutcome::Applied(MetadataDelta::default())
                }
            };
            self.image = Arc::new(image);
            self.applied = Some(entry.log_id);
            let (delta, conflict) = match outcome {
                ApplyOutcome::Applied(delta) => (delta, false),
                ApplyOutcome::Conflict => (MetadataDelta::default(), true),
            };
            tracing::trace!(target: "chronik::metadata", index = index.get(), conflict, step = "apply");
            self.publisher.publish(self.image.clone(), &delta);
            if let Some(responder) = responder {
                responder.send(ApplyResult {
                    image: self.image.clone(),
                    conflict,
                });
            }
        }
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> SnapshotBuilder {
        SnapshotBuilder {
            meta: SnapshotMeta {
                last_log_id: self.applied,
                last_membership: self.membership.clone(),
            },
            image: self.image.clone(),
            snapshots: self.snapshots.clone(),
            newest: self.snapshot.clone(),
        }
    }

    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMeta,
        snapshot: SnapshotBytes,
    ) -> io::Result<()> {
        self.snapshots.save(meta, &snapshot).await?;
        self.load_snapshot(meta, &snapshot)?;
        let index = meta.last_log_id.map(|id| id.index);
        let bytes = snapshot.len();
        tracing::info!(
            event = "metadata_snapshot_installed",
            index,
            bytes,
            "installed a metadata snapshot from the quorum leader"
        );
        *self.newest() = Some((meta.clone(), snapshot));
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<MetadataSnapshot>> {
        Ok(self
            .newest()
            .clone()
            .map(|(meta, snapshot)| Snapshot { meta, snapshot }))
    }
}

/// Builds a snapshot of the image as it was when the builder was created.
#[derive(Debug)]
pub(crate) struct SnapshotBuilder {
    meta: SnapshotMeta,
    image: Arc<MetadataImage>,
    snapshots: SnapshotStore,
    newest: Arc<Mutex<Option<(SnapshotMeta, SnapshotBytes)>>>,
}

impl RaftSnapshotBuilder<TypeConfig> for SnapshotBuilder {
    type SnapshotData = SnapshotBytes;

    async fn build_snapshot(&mut self) -> io::Result<MetadataSnapshot> {
        let bytes = self.image.encode();
        self.snapshots.save(&self.meta, &bytes).await?;
        let mut newest = self.newest.lock();
        // A newer snapshot from the leader may have been installed meanwhile. It must be kept, because the log before
        // it is purged.
        let is_newest = newest
            .as_ref()
            .is_none_or(|(newest, _)| newest.last_log_id <= self.meta.last_log_id);
        if is_newest {
            *newest = Some((self.meta.clone(), bytes.clone()));
        }
        drop(newest);
        Ok(Snapshot {
            meta: self.meta.clone(),
            snapshot: bytes,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{dir, disk, env, no_exit};
    use crate::wire::log_id;

    #[tokio::test]
    async fn a_slowly_built_snapshot_does_not_replace_a_newer_installed_one() {
        let env = env(&disk(), no_exit());
        env.disk.create_dir_all(&dir()).expect("a new disk");
        let (snapshots, newest) = SnapshotStore::open(env, dir()).await.expect("opens");
        let mut machine = StateMachine::new(snapshots, newest).expect("starts");
        let mut builder = machine.get_snapshot_builder().await;
        let mut image = MetadataImage::default();
        image.skip(LogIndex::new(5));
        let meta = SnapshotMeta {
            last_log_id: Some(log_id(1, 5)),
            last_membership: StoredMembership::default(),
        };
        let installed = machine.install_snapshot(&meta, image.encode()).await;
        installed.expect("the snapshot is valid");
        builder.build_snapshot().await.expect("written");
        let newest = machine.get_current_snapshot().await.expect("readable");
        assert_eq!(newest.map(|snapshot| snapshot.meta), Some(meta));
    }
}
