//! Shared helpers for this crate's tests. They build metadata images from records, in the same way as a real node, and
//! create a node's replica manager with its dependencies.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use chronik_controller::{BrokerRegistered, MetadataEntry, MetadataImage, MetadataRecord};
use chronik_io::fs::RealDisk;
use chronik_io::{Clock, Env, Exit, Rng};
use chronik_log::{LogManager, LogManagerOptions};
use chronik_metrics::Scrape;
use chronik_raft::Member;
use chronik_replication::MinIsr;
use chronik_settings::NodeConfig;
use chronik_settings::topic::{ProduceConfig, TimestampBounds};
use chronik_types::{DirectoryId, LogIndex, NodeId, Uuid};

use crate::peer::{Peers, Secret};
use crate::replica::high_watermark_checkpoint::HighWatermarks;
use crate::replica::manager::ReplicaManager;
use crate::replica::replication::Replication;
use crate::replica::replication::fetcher::Fetchers;
use crate::resources::disk_space::DiskSpace;

/// An image with the unfenced brokers 1 and 2. Both are registered by metadata log entry 2, so both have broker epoch
/// 2.
pub(crate) fn two_brokers() -> MetadataImage {
    let brokers = [1, 2].map(|node| MetadataRecord::BrokerRegistered(broker(NodeId::new(node))));
    let mut image = MetadataImage::default();
    apply(&mut image, brokers.into());
    image
}

/// A minimal registration of an unfenced broker.
pub(crate) fn broker(node: NodeId) -> BrokerRegistered {
    BrokerRegistered {
        node,
        directory_id: DirectoryId::new(Uuid::ZERO),
        incarnation_id: Uuid::ZERO,
        amends: None,
        listeners: Vec::new(),
        rack: None,
        features: Vec::new(),
        fenced: false,
    }
}

/// Applies the records as one metadata entry, like a decision of the controller. An empty image first gets a barrier as
/// entry 1, because a decision must be based on an earlier entry.
pub(crate) fn apply(image: &mut MetadataImage, records: Vec<MetadataRecord>) {
    let last = image.applied().unwrap_or_else(|| {
        image.apply(LogIndex::new(1), &MetadataEntry::barrier());
        LogIndex::new(1)
    });
    image.apply(last.next(), &MetadataEntry::decided(last, records));
}

/// The produce configuration of a compacted topic.
pub(crate) fn rules() -> ProduceConfig {
    ProduceConfig {
        min_isr: MinIsr(1),
        is_importing: false,
        trash: chronik_controller::TrashRules::default(),
        kept_until: None,
        recovered_end: None,
        backup_wait_max: None,
        table_wait_limit: None,
        tiering: None,
        max_message_bytes: 1 << 30,
        max_decompressed_record_bytes: usize::MAX,
        keys_required: true,
        log_append_time: false,
        timestamps: TimestampBounds {
            before_ms: i64::MAX,
            after_ms: i64::MAX,
        },
        segment_bytes: 1 << 30,
        compression: None,
        schemas: chronik_settings::topic::SchemaRules::default(),
        schema_context: None,
    }
}

/// The replication state that a node's partitions share. `dir` is the data directory.
pub(crate) fn replication(node: NodeId, env: &Env, dir: &Path) -> Arc<Replication> {
    replication_with(node, env, dir, None)
}

/// Like [`replication`], with `reserve` bytes of the disk that user records may not fill.
fn replication_with(node: NodeId, env: &Env, dir: &Path, reserve: Option<u64>) -> Arc<Replication> {
    let lag_max = Duration::from_secs(30);
    let disk_space = DiskSpace::new(env.clone(), dir.to_owned(), reserve);
    let high_watermarks = HighWatermarks::read(env.clone(), dir.to_owned(), lag_max);
    Replication::new(
        node,
        env.clock.clone(),
        lag_max,
        Arc::new(disk_space),
        Arc::new(high_watermarks),
    )
}

/// An environment with the real disk and clocks.
pub(crate) fn env() -> Env {
    Env {
        disk: Arc::new(RealDisk::new()),
        clock: Clock::real(),
        rng: Rng::from_entropy(),
        // Calls to exit the process are ignored, because a failing test removes the logs while their tasks still run.
        exit: Exit::with(|_, _| {}),
        waits: chronik_io::Waits::default(),
    }
}

/// Creates the replica manager of a node that cannot reach any other node. The node's ids match the registration that
/// [`broker`] returns.
pub(crate) async fn replica_manager(node: NodeId, env: &Env, dir: &Path) -> Arc<ReplicaManager> {
    replica_manager_with(node, env, dir, None).await
}

/// Like [`replica_manager`], with `reserve` bytes of the disk that user records may not fill.
pub(crate) async fn replica_manager_with(
    node: NodeId,
    env: &Env,
    dir: &Path,
    reserve: Option<u64>,
) -> Arc<ReplicaManager> {
    let options = LogManagerOptions::default();
    let opened = LogManager::open_with_progress(env, dir, options, Arc::default());
    let (logs, _) = opened.await.unwrap();
    let member = Member {
        node_id: node,
        directory_id: DirectoryId::new(Uuid::ZERO),
    };
    let (_, no_cluster) = tokio::sync::watch::channel(None);
    let rng = env.rng.clone();
    let clock = env.clock.clone();
    let peers = Peers::new(member, no_cluster, Secret::new(b""), rng, clock);
    ReplicaManager::new(
        logs,
        Arc::new(NodeConfig::resolve([]).unwrap()),
        replication_with(node, env, dir, reserve),
        Fetchers::new(env.clone(), Arc::new(peers), 0),
        Uuid::ZERO,
    )
}

/// Returns the `/metrics` page with the metrics that `add` adds.
pub(crate) fn scraped(add: impl FnOnce(&mut Scrape)) -> String {
    let mut scrape = Scrape::default();
    add(&mut scrape);
    scrape.encode()
}
