//! Applies metadata changes to this node's partitions, then publishes the new image to request handlers.
//!
//! This order ensures that a request that sees a topic in the image also finds the topic's local partitions. Upholds
//! invariant I4: images are published in the order of the metadata log.

use std::sync::Arc;
use std::time::Duration;

use chronik_controller::MetadataImage;
use chronik_raft::MetadataFeed;
use tokio::sync::watch;

use super::protection_guard::ProtectionGuard;
use crate::coordinator::registry::RegistryCoordinator;
use crate::coordinator::{GroupCoordinator, TransactionCoordinator};
use crate::peer::Peers;
use crate::replica::manager::ReplicaManager;
use crate::telemetry::clients::Clients;

/// The backoff after a failed attempt to apply a new durability setting to a log.
const DURABILITY_RETRY: Duration = Duration::from_secs(1);

/// The coordinators that follow the metadata.
pub(crate) struct Coordinators {
    pub(crate) groups: Arc<GroupCoordinator>,
    pub(crate) transactions: Arc<TransactionCoordinator>,
    pub(crate) registry: Option<Arc<RegistryCoordinator>>,
}

/// Runs until the metadata log ends.
pub(crate) async fn publish(
    mut feed: MetadataFeed,
    replicas: Arc<ReplicaManager>,
    coordinators: Coordinators,
    peers: Arc<Peers>,
    clients: Clients,
    mut guard: ProtectionGuard,
    image: watch::Sender<Arc<MetadataImage>>,
) {
    let mut retry = tokio::time::interval(DURABILITY_RETRY);
    loop {
        let update = tokio::select! {
            biased;
            _ = retry.tick(), if replicas.has_pending_durability() => {
                // The retry runs in this task, so that it cannot overlap with a metadata change.
                let published = Arc::clone(&image.borrow());
                replicas.apply_configs(&published).await;
                retry.reset();
                continue;
            }
            update = feed.next() => update,
        };
        let Some(update) = update else { return };
        if replicas.broker_epoch(&update.image).is_some() {
            guard.check(&update.image).await;
        }
        if !update.delta.brokers.is_empty() {
            peers.set_addresses(&update.image);
        }
        replicas.apply(&update.image, &update.delta).await;
        // Count ISR changes, elections and deletions only after this process has registered, because earlier changes
        // are only being replayed.
        if replicas.broker_epoch(&update.before).is_some() {
            let replication = replicas.replication();
            let images = [&*update.before, &*update.image];
            let changes = &replication.changes;
            changes.count(replication.node, images, &update.delta);
            clients.note_deleted_topics(images, &update.delta);
        }
        coordinators.groups.apply(&update.image, &update.delta);
        coordinators
            .transactions
            .apply(&update.image, &update.delta);
        if let Some(registry) = &coordinators.registry {
            registry.apply(&update.image);
        }
        tracing::trace!(
            target: "chronik::metadata",
            index = update.image.applied().map(chronik_types::LogIndex::get),
            "published"
        );
        image.send_replace(update.image);
    }
}
