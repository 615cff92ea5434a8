//! What the tests of this crate share: metadata images, made of records as real ones are, and a node's
//! partitions with what they need.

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

/// Brokers 1 and 2, unfenced. Entry 2 registers them, so that is the incarnation of both.
pub(crate) fn two_brokers() -> MetadataImage {
    let brokers = [1, 2].map(|node| MetadataRecord::BrokerRegistered(broker(NodeId::new(node))));
    let mut image = MetadataImage::default();
    apply(&mut image, brokers.into());
    image
}

/// The registration of an unfenced broker about which nothing else matters.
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

/// Applies one decision. An empty image is given a barrier first, as entry 1: a decision rests on an
/// earlier entry.
pub(crate) fn apply(image: &mut MetadataImage, records: Vec<MetadataRecord>) {
    let last = image.applied().unwrap_or_else(|| {
        image.apply(LogIndex::new(1), &MetadataEntry::barrier());
        LogIndex::new(1)
    });
    image.apply(last.next(), &MetadataEntry::decided(last, records));
}

/// What a compacted topic asks of batches.
pub(crate) fn rules() -> ProduceConfig {
    ProduceConfig {
        min_isr: MinIsr(1),
        is_importing: false,
        backup_patience: None,
        table_patience: None,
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

/// What the partitions of a node share whose data directory is `dir`.
pub(crate) fn replication(node: NodeId, env: &Env, dir: &Path) -> Arc<Replication> {
    replication_with(node, env, dir, None)
}

/// The same, where so many bytes of the disk are not for records of users.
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

/// The machine's own disk and clocks.
pub(crate) fn env() -> Env {
    Env {
        disk: Arc::new(RealDisk::new()),
        clock: Clock::real(),
        rng: Rng::from_entropy(),
        // A test that fails takes the logs away under their tasks.
        exit: Exit::with(|_, _| {}),
        waits: chronik_io::Waits::default(),
    }
}

/// The partitions of a node that reaches no other one. It is registered as [`broker`] says.
pub(crate) async fn replica_manager(node: NodeId, env: &Env, dir: &Path) -> Arc<ReplicaManager> {
    replica_manager_with(node, env, dir, None).await
}

/// The same, where so many bytes of the disk are not for records of users.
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
    let (rng, clock) = (env.rng.clone(), env.clock.clone());
    let peers = Peers::new(member, no_cluster, Secret::new(b""), rng, clock);
    ReplicaManager::new(
        logs,
        Arc::new(NodeConfig::resolve([]).unwrap()),
        replication_with(node, env, dir, reserve),
        Fetchers::new(env.clone(), Arc::new(peers)),
        Uuid::ZERO,
    )
}

/// The page of `/metrics` with what `add` puts there.
pub(crate) fn scraped(add: impl FnOnce(&mut Scrape)) -> String {
    let mut scrape = Scrape::default();
    add(&mut scrape);
    scrape.encode()
}
