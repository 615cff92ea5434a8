//! The backup and tiered storage: everything that this node does with the store of `chronik.remote.url`
//! (decision 0042).
//!
//! - `supervisor`: starts the backup rounds, checks the partitions, and starts the jobs that are due.
//! - `led`: the state machines of one partition. `upload`, `eviction` and `sweep` send their requests to the store.
//! - `store_check`, `catalog`, `offsets`, `index`, `store_marks`: the objects that belong to a node or the cluster.
//! - `reader`: reads evicted records for clients.
//! - `flush`: runs a backup round on request.
//! - `status`: the state that operators see.
//!
//! Invariant: no partition waits for another partition's request to the store, except to get a free request slot (see
//! the `lane` module). Apart from the backup, only three operations wait for the store: reads of evicted records, the
//! removal of tombstones (for a limited time), and any deletion from tiered topics. Out of scope: the decision logic
//! (`chronik-remote`).
//!
//! Backup: `supervisor` periodically begins a backup round, and `chronik-remote` decides what each partition uploads
//! next. `upload/chunks.rs` reads the records below the last stable offset and uploads them as chunks. `sweep` deletes
//! a chunk once no restore within the restore window needs it.
//!
//! Tiering: `eviction` verifies that the records are in the store and that this node is still the leader.
//! `replica/partition/tiering.rs` then advances the start offset of the local log, which followers adopt. A fetch below
//! that offset waits while `reader` loads the blocks from the store.

mod catalog;
mod context;
mod eviction;
mod flush;
mod index;
mod jobs;
mod lane;
mod led;
mod logged_failure;
mod obsolete_records;
mod offsets;
mod ownership;
mod reader;
mod repair_source;
mod salvaged;
mod status;
mod store_check;
mod store_marks;
mod supervisor;
mod sweep;
mod upload;

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};

use chronik_controller::MetadataImage;
use chronik_io::store::Store;
use chronik_io::sync::Mutex;
use chronik_remote::{Archive, ArchiveError, CatalogTopic, Counters, PartitionKey};
use chronik_types::AnyError;
use tokio::sync::Notify;

pub(crate) use self::flush::Unflushed;
use self::led::LedPartition;
use self::reader::Reader;
pub(crate) use self::reader::{Read, search_deadline};
pub(crate) use self::repair_source::StoreError;
pub(crate) use self::salvaged::complete_salvaged_logs;
use self::status::BackupState;
pub(crate) use self::supervisor::run;
use crate::broker::Broker;

/// The backup and the tiered storage of one node. On a node without a store, it serves only local records.
pub(crate) struct Remote {
    node: Arc<Broker>,
    store: Option<Store>,
    archive: OnceLock<Archive>,
    requests: Arc<Counters>,
    /// The partitions that this node leads and backs up, as of the last check.
    led: Mutex<BTreeMap<PartitionKey, Arc<LedPartition>>>,
    backup_state: Mutex<BackupState>,
    /// Wakes the supervisor, so that it checks the partitions without waiting for the next tick.
    wake: Notify,
    reader: Reader,
}

impl Remote {
    pub(crate) fn new(node: Arc<Broker>, store: Option<Store>) -> Self {
        Self {
            reader: Reader::new(node.config.memory_budget() as u64 / 4),
            node,
            store,
            archive: OnceLock::new(),
            requests: Arc::default(),
            led: Mutex::default(),
            backup_state: Mutex::default(),
            wake: Notify::new(),
        }
    }

    pub(crate) const fn has_store(&self) -> bool {
        self.store.is_some()
    }

    /// Returns this cluster's part of the store. Returns `None` if no store is configured, or if the cluster has no id
    /// yet.
    fn archive(&self) -> Option<&Archive> {
        self.archive.get().or_else(|| {
            let store = self.store.as_ref()?;
            let cluster = self.node.image().cluster_id()?;
            let open = || Archive::new(store, cluster, Arc::clone(&self.requests));
            Some(self.archive.get_or_init(open))
        })
    }

    /// The topics in the store's newest catalog, or the reason why it cannot be read.
    pub(crate) async fn restorable_topics(&self) -> Result<Vec<CatalogTopic>, AnyError> {
        let archive = self.archive().ok_or("the node has no chronik.remote.url")?;
        let topics = catalog::restorable_topics(archive).await;
        Ok(topics?)
    }

    /// The newest readable metadata of each other cluster in the store.
    pub(crate) async fn other_backups(&self) -> Result<Vec<MetadataImage>, ArchiveError> {
        match &self.store {
            Some(store) => catalog::other_images(store, self.node.cluster_id()).await,
            None => Ok(Vec::new()),
        }
    }

    fn all_led(&self) -> Vec<Arc<LedPartition>> {
        self.led.lock().values().cloned().collect()
    }
}
