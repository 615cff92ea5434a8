//! Share groups on the leaders of their partitions: which records each member holds.
//!
//! - `partition`: one group's delivery state for one partition, and the reads from its log.
//! - `key_memory`: the share of the memory for keys that each partition with key order gets.
//! - `sessions`: the partitions that each member fetches.
//! - `store`: loads and saves the state through the group's coordinator (I16); `wire` has the peer messages.
//! - `dead_letters`: writes a group's failed jobs to its dead-letter topic.
//! - `dead_letter_topic`: whether a topic may receive dead letters.
//! - `activity`: each group's counts of delivered and dropped records on this node, for the status and the console.
//!
//! A ShareFetch finds its session in `sessions`. `partition` reads the log, and `chronik-coordinator` applies the
//! acknowledgements and acquires records. `store` sends a snapshot to the group's shard, and the response waits for its
//! commit. `tasks/share.rs` times out locks and writes dead letters (decision 0038).

mod activity;
mod config;
mod dead_letter_topic;
mod dead_letters;
mod key_memory;
mod partition;
mod sessions;
mod store;
mod wire;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use chronik_io::sync::Mutex;
use chronik_metrics::Scrape;
use chronik_protocol::Str;
use chronik_types::{LogIndex, PartitionId, TopicId};
use prometheus_client::metrics::MetricType;
use tokio::sync::Notify;

use self::activity::Activities;
pub(crate) use self::activity::describe_delivery;
pub(crate) use self::config::ShareConfig;
use self::key_memory::KeyMemory;
pub(crate) use self::partition::{Acquisition, SharePartition, Wanted};
use self::sessions::Sessions;
pub(crate) use self::sessions::{SessionRequest, ShareConnection};
use crate::broker::Broker;
use crate::registry::Registry;
use crate::remote::Remote;
use crate::telemetry::log_once::LogOnce;

pub(crate) type PartitionKey = (TopicId, PartitionId);

/// The share groups that have members or state on this node.
pub(crate) struct Shares {
    pub(crate) node: Arc<Broker>,
    /// Validates dead letters.
    registry: Arc<Registry>,
    /// Reads records, including evicted ones.
    remote: Arc<Remote>,
    groups: Mutex<BTreeMap<Str, Arc<ShareGroup>>>,
    sessions: Mutex<Sessions>,
    /// Notified when a group is added.
    pub(crate) in_use: Notify,
    /// Notified when a record waits for the dead-letter topic.
    pub(crate) dead_letters_waiting: Notify,
    pub(crate) key_memory: KeyMemory,
    counters: Counters,
    activities: Mutex<Activities>,
    /// The number of record acquisitions on this node so far. It serves as a logical clock that orders partitions by
    /// their last acquisition.
    turns: AtomicU64,
    /// Suppresses repeated warnings for each group.
    warnings: LogOnce<String>,
}

/// The record counts for this node's metrics.
#[derive(Default)]
struct Counters {
    delivered: AtomicU64,
    timed_out: AtomicU64,
    failed: AtomicU64,
    dead_letters_written: AtomicU64,
    dead_letters_dropped: AtomicU64,
}

fn count(counter: &AtomicU64, records: impl TryInto<u64>) {
    counter.fetch_add(records.try_into().unwrap_or(0), Ordering::Relaxed);
}

/// One group's partitions on this node.
pub(crate) struct ShareGroup {
    pub(crate) id: Str,
    /// The cached configuration, with the index of the metadata that it was read from.
    config: Mutex<Option<(Option<LogIndex>, Arc<ShareConfig>)>>,
    partitions: Mutex<BTreeMap<PartitionKey, Arc<SharePartition>>>,
    /// Held while partitions are loaded. Loads must not overlap, because a second load of a partition would fence the
    /// first load.
    loading: tokio::sync::Mutex<()>,
}

impl ShareGroup {
    pub(crate) fn config(&self, node: &Broker) -> Arc<ShareConfig> {
        let image = node.image();
        let mut cached = self.config.lock();
        match &*cached {
            Some((index, config)) if *index == image.applied() => Arc::clone(config),
            _ => {
                let config = Arc::new(ShareConfig::of(&image, &node.config, &self.id));
                *cached = Some((image.applied(), Arc::clone(&config)));
                config
            }
        }
    }

    /// Returns a partition if it is loaded and this node still owns it, as far as the node knows.
    pub(crate) fn partition(&self, key: PartitionKey) -> Option<Arc<SharePartition>> {
        self.last_loaded(key)
            .filter(|partition| partition.is_current())
    }

    /// Returns a partition that may be outdated, or withheld from members during a restore or an undo.
    pub(crate) fn last_loaded(&self, key: PartitionKey) -> Option<Arc<SharePartition>> {
        self.partitions.lock().get(&key).cloned()
    }

    pub(crate) fn partitions(&self) -> Vec<Arc<SharePartition>> {
        self.partitions.lock().values().cloned().collect()
    }

    /// Drops the partitions that this node no longer owns.
    pub(crate) fn drop_outdated(&self) {
        self.partitions
            .lock()
            .retain(|_, partition| partition.is_current());
    }
}

impl Shares {
    pub(crate) fn new(node: Arc<Broker>, registry: Arc<Registry>, remote: Arc<Remote>) -> Self {
        Self {
            key_memory: KeyMemory::new(&node.budgets.connections),
            node,
            registry,
            remote,
            groups: Mutex::default(),
            sessions: Mutex::default(),
            in_use: Notify::new(),
            dead_letters_waiting: Notify::new(),
            counters: Counters::default(),
            activities: Mutex::default(),
            turns: AtomicU64::new(0),
            warnings: LogOnce::default(),
        }
    }

    pub(crate) fn group(&self, id: &str) -> Arc<ShareGroup> {
        let mut groups = self.groups.lock();
        if let Some(group) = groups.get(id) {
            return Arc::clone(group);
        }
        let group = Arc::new(ShareGroup {
            id: id.into(),
            config: Mutex::default(),
            partitions: Mutex::default(),
            loading: tokio::sync::Mutex::default(),
        });
        groups.insert(group.id.clone(), Arc::clone(&group));
        self.in_use.notify_one();
        group
    }

    /// Drops the groups that have neither partitions nor running requests, and returns the remaining groups.
    pub(crate) fn groups(&self) -> Vec<Arc<ShareGroup>> {
        let mut groups = self.groups.lock();
        groups
            .retain(|_, group| Arc::strong_count(group) > 1 || !group.partitions.lock().is_empty());
        groups.values().cloned().collect()
    }

    pub(crate) fn add_metrics(&self, scrape: &mut Scrape) {
        let groups = self.groups();
        let partitions: Vec<_> = groups.iter().flat_map(|group| group.partitions()).collect();
        scrape.gauge(
            "share_sessions",
            "Open share sessions.",
            self.node.budgets.share_sessions.used(),
        );
        let help = "Pairs of a share group and a partition whose state this node has loaded as the leader.";
        scrape.gauge("share_partitions", help, partitions.len());
        let acquired: i64 = partitions
            .iter()
            .map(|partition| partition.acquired_records())
            .sum();
        scrape.gauge(
            "share_acquired_records",
            "Records that members of share groups hold.",
            acquired,
        );
        let help = "Records of share groups, by what happened to them.";
        let records = scrape.family(MetricType::Counter, "share_records", help);
        for (event, counter) in [
            ("delivered", &self.counters.delivered),
            ("lock_timed_out", &self.counters.timed_out),
            ("failed", &self.counters.failed),
            ("dead_letter_written", &self.counters.dead_letters_written),
            ("dead_letter_dropped", &self.counters.dead_letters_dropped),
        ] {
            records.add(&[("event", event)], counter.load(Ordering::Relaxed));
        }
    }

    pub(crate) fn count_delivered(&self, group: &str, acquisition: &Acquisition) {
        count(&self.counters.delivered, acquisition.records(1));
        self.activities.lock().change(group, |activity| {
            activity.delivered += acquisition.records(1);
            activity.redelivered += acquisition.records(2);
        });
    }

    fn next_turn(&self) -> u64 {
        self.turns.fetch_add(1, Ordering::Relaxed) + 1
    }
}
