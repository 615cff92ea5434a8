//! Replication between nodes.
//!
//! ```text
//! leader's node                                  follower's node
//! Partition (leading) ─► follower_session ─records─► fetcher ─► Partition (following) ─► log
//!    ▲                        ▲                      │                                 │
//!    │ high watermark         └──── offsets ─────────┴──────────── durable ◄───────────┘
//!    └─► proposals ─► the controller's AlterPartition
//! ```
//!
//! One connection from a follower's node to a leader's node carries all partitions, each as a stream (see the `wire`
//! module). The connection also serves as the fetch session: the leader remembers each stream's next offset, and both
//! sides send only changes, so an idle partition costs nothing. `chronik-replication` decides on the ISR and the high
//! watermark. Out of scope: which partitions are replicated (`manager`).

mod bulk;
mod deadlines;
mod dirty_set;
pub(crate) mod fetcher;
pub(crate) mod follower_session;
pub(crate) mod isr_proposals;
mod recently_fenced;
pub(crate) mod throttle;
mod waiting_backlog;
pub(crate) mod wire;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::time::Duration;

use chronik_controller::{BrokerRegistration, MetadataImage};
use chronik_io::Clock;
use chronik_io::sync::RwLock;
use chronik_types::{
    BrokerEpoch, CollectBTree, DiskFault, NodeId, PartitionId, TopicId, TopicName,
};

pub(crate) use bulk::{BulkTransfers, Transfer};
pub(crate) use deadlines::Deadlines;
pub(crate) use dirty_set::DirtySet;
pub(crate) use isr_proposals::Proposals;
use recently_fenced::RecentlyFenced;
use throttle::Throttles;

use crate::replica::high_watermark_checkpoint::HighWatermarks;
use crate::resources::disk_space::DiskSpace;
use crate::resources::read_threads::ReadThreads;
use crate::telemetry::partition_changes::PartitionChanges;

pub(crate) type TopicIdPartition = (TopicId, PartitionId);

/// The active brokers, with their broker epochs.
pub(crate) type LiveBrokers = Arc<BTreeMap<NodeId, BrokerEpoch>>;

/// The replication state that all partitions of a node share.
pub(crate) struct Replication {
    pub(crate) node: NodeId,
    pub(crate) clock: Clock,
    /// `replica.lag.time.max.ms`.
    pub(crate) lag_max: Duration,
    pub(crate) disk_space: Arc<DiskSpace>,
    /// The high watermark checkpoint.
    pub(crate) high_watermarks: Arc<HighWatermarks>,
    live: RwLock<LiveBrokers>,
    /// The live brokers that have not reported a fault.
    without_fault: RwLock<LiveBrokers>,
    /// The brokers of `without_fault` whose disks are not full.
    with_disk_space: RwLock<LiveBrokers>,
    /// The live brokers that have reported a fault but can still store records, for example on a slow disk.
    slow: RwLock<LiveBrokers>,
    /// The live brokers whose disks are full.
    full: RwLock<Vec<NodeId>>,
    recently_fenced: RwLock<RecentlyFenced>,
    pub(crate) proposals: Proposals,
    /// The deadlines of the leaders' ISR checks.
    pub(crate) deadlines: Deadlines,
    /// The partitions that may have begun to wait for a follower since the health monitor last sampled them.
    pub(crate) unsampled: DirtySet<TopicIdPartition>,
    pub(crate) read_threads: ReadThreads,
    pub(crate) bulk: BulkTransfers,
    /// The throttles for replicas that are not in sync.
    pub(crate) throttles: Arc<Throttles>,
    /// Counts of ISR changes and elections.
    pub(crate) changes: PartitionChanges,
    /// The replicas whose rebuild has ended or is waiting for its turn.
    pub(crate) rebuilds: DirtySet<TopicIdPartition>,
    /// Set while no rebuild has enough disk space to continue. The pair holds the bytes that the smallest rebuild
    /// needs, and the bytes that are available to that rebuild.
    pub(crate) rebuild_shortage: RwLock<Option<(u64, u64)>>,
    /// The number of requests and responses on the connections to followers.
    pub(crate) messages: AtomicU64,
    /// Whether the feature level allows arrival times in replica fetches.
    pub(super) sends_arrivals: AtomicBool,
}

impl Replication {
    pub(crate) fn new(
        node: NodeId,
        clock: Clock,
        lag_max: Duration,
        disk_space: Arc<DiskSpace>,
        high_watermarks: Arc<HighWatermarks>,
    ) -> Arc<Self> {
        Arc::new(Self {
            node,
            clock,
            lag_max,
            disk_space,
            high_watermarks,
            live: RwLock::default(),
            read_threads: ReadThreads::default(),
            bulk: BulkTransfers::default(),
            without_fault: RwLock::default(),
            with_disk_space: RwLock::default(),
            slow: RwLock::default(),
            full: RwLock::default(),
            recently_fenced: RwLock::default(),
            proposals: Proposals::default(),
            deadlines: Deadlines::default(),
            unsampled: DirtySet::default(),
            throttles: Arc::default(),
            changes: PartitionChanges::default(),
            rebuilds: DirtySet::default(),
            rebuild_shortage: RwLock::default(),
            messages: AtomicU64::new(0),
            sends_arrivals: AtomicBool::new(false),
        })
    }

    /// The brokers that may join the ISRs of a topic.
    pub(crate) fn isr_eligible_brokers(&self, topic: &TopicName) -> LiveBrokers {
        if topic.is_internal() {
            return Arc::clone(&self.without_fault.read());
        }
        let with_disk_space = self.with_disk_space.read();
        Arc::clone(&with_disk_space)
    }

    /// Returns the brokers that may join an ISR that has only one member. The result includes slow brokers, because a
    /// slow second replica is better than none.
    pub(crate) fn second_replica_brokers(&self, topic: &TopicName) -> LiveBrokers {
        let mut brokers = self.isr_eligible_brokers(topic);
        for (node, broker_epoch) in self.slow.read().iter() {
            Arc::make_mut(&mut brokers).insert(*node, *broker_epoch);
        }
        brokers
    }

    /// Returns all live brokers. Brokers with a full disk are included, because they keep their records and may still
    /// be in sync.
    pub(crate) fn all_live_brokers(&self) -> LiveBrokers {
        Arc::clone(&self.live.read())
    }

    /// How many of `nodes` are neither this node nor known to have a full disk.
    pub(crate) fn others_with_disk_space(&self, nodes: &[NodeId]) -> usize {
        let full = self.full.read();
        let others = nodes.iter().filter(|node| **node != self.node);
        others.filter(|node| !full.contains(node)).count()
    }

    /// The live brokers whose disks are full. Allocates nothing while there is none.
    pub(crate) fn full_brokers(&self) -> Vec<NodeId> {
        self.full.read().clone()
    }

    /// Updates the sets of brokers from the metadata image. `was_broker` is whether this process was already registered
    /// before this image. If it was not, no broker is recorded as recently fenced, because the image may show a fencing
    /// that happened long ago.
    pub(crate) fn set_brokers(&self, image: &MetadataImage, was_broker: bool) {
        let active = || image.brokers().filter(|broker| broker.is_active());
        let set = |of: &RwLock<LiveBrokers>, brokers: BTreeMap<NodeId, BrokerEpoch>| {
            *of.write() = Arc::new(brokers);
        };
        let broker_epoch = |broker: &BrokerRegistration| (broker.node, broker.broker_epoch);
        let live: BTreeMap<_, _> = active().map(broker_epoch).collect_btree();
        if was_broker {
            let before = self.all_live_brokers();
            let mut recently_fenced = self.recently_fenced.write();
            recently_fenced.note(&before, &live, self.clock.now());
        }
        set(&self.live, live);
        let full = active().filter(|broker| broker.disk_full);
        *self.full.write() = full.map(|broker| broker.node).collect();
        let without_fault = active().filter(|broker| !broker.has_fault());
        set(
            &self.without_fault,
            without_fault.map(broker_epoch).collect_btree(),
        );
        let slow = active().filter(|broker| {
            broker.has_fault()
                && !broker.disk_full
                && broker.disk_fault.is_none_or(DiskFault::is_slowness)
        });
        set(&self.slow, slow.map(broker_epoch).collect_btree());
        let with_disk_space = active().filter(|broker| broker.is_healthy());
        set(
            &self.with_disk_space,
            with_disk_space.map(broker_epoch).collect_btree(),
        );
    }

    /// Whether a fenced broker is still listed in Metadata responses.
    pub(crate) fn is_recently_fenced(&self, node: NodeId) -> bool {
        let recently_fenced = self.recently_fenced.read();
        recently_fenced.has(node, self.clock.now())
    }
}
