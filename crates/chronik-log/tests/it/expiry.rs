//! Tests that a producer id expires based on the time of its last write, even on an idle log and across restarts.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use chronik_io::fs::Disk;
use chronik_io::{Clock, Env};
use chronik_log::{AppendAsLeader, LogConfig, LogManager, LogManagerOptions, PartitionLog};
use chronik_types::{Durability, LeaderEpoch};

use crate::support::*;

/// The number of producers that fit into the memory budget.
const PRODUCERS_MAX: usize = 6000;

/// A node whose clock keeps running while it is down. Producers expire after 24 hours.
struct Node {
    world: SimWorld,
    clock: Clock,
    manager: LogManager,
    log: Arc<PartitionLog>,
}

async fn hours(count: u64) {
    tokio::time::sleep(Duration::from_secs(count * 3600)).await;
}

impl Node {
    async fn new() -> Self {
        let world = SimWorld::new();
        world.make_dir().await;
        let clock = world.env().clock;
        Self::open(world, clock).await
    }

    async fn open(world: SimWorld, clock: Clock) -> Self {
        let env = Env {
            clock: clock.clone(),
            ..world.env()
        };
        let options = LogManagerOptions {
            producer_memory_bytes: PRODUCERS_MAX * 256,
            ..options()
        };
        let (manager, _) = LogManager::open(&env, Path::new(DIR), options)
            .await
            .unwrap();
        let create = || manager.create(key("t", 0), Durability::QuorumFsync, LogConfig::default());
        let log = manager.all().pop().unwrap_or_else(|| create().unwrap());
        Self {
            world,
            clock,
            manager,
            log,
        }
    }

    async fn restart(self, is_clean: bool) -> Self {
        if is_clean {
            self.manager.close().await.unwrap()
        } else {
            self.manager.flush().await
        }
        drop((self.manager, self.log));
        self.world.disk.crash_losing_unsynced();
        Self::open(self.world, self.clock).await
    }

    /// Appends a record whose timestamp is `skew_hours` away from the node's clock.
    fn send(&self, id: i64, skew_hours: i64) {
        let now = self.clock.wall();
        let timestamp = now.as_millis() + skew_hours * 3_600_000;
        let append = AppendAsLeader {
            now,
            leader_epoch: LeaderEpoch::new(0),
            batch: batch(1, b"value", timestamp, Some((id, 0, 0))).freeze(),
        };
        self.log.append(append).unwrap();
    }

    async fn remaining(&self) -> Vec<i64> {
        self.manager.expire_producers().await;
        let producers = self.log.producers();
        producers.iter().map(|known| known.id.get()).collect()
    }
}

#[tokio::test(start_paused = true)]
async fn producers_expire_on_a_log_that_gets_no_appends() {
    let node = Node::new().await;
    node.send(1, 0);
    hours(10).await;
    node.send(2, 0);
    hours(13).await;
    assert_eq!(node.remaining().await, [1, 2]);
    hours(2).await;
    assert_eq!(node.remaining().await, [2]);
    hours(10).await;
    assert_eq!(node.remaining().await, [0; 0]);
}

#[tokio::test(start_paused = true)]
async fn restarts_neither_delay_an_expiry_nor_let_record_timestamps_decide_it() {
    for is_clean in [true, false] {
        let mut node = Node::new().await;
        for (id, skew_hours) in [(1, 0), (2, -1000), (3, 1000)] {
            node.send(id, skew_hours);
        }
        for round in 1..=5 {
            node.log.set_config(LogConfig::default());
            hours(4).await;
            let old = node.remaining().await.into_iter().filter(|id| *id <= 3);
            assert_eq!(old.count(), if round < 5 { 3 } else { 0 }, "round {round}");
            hours(1).await;
            node.send(10 + round, 0);
            if round == 4 {
                hours(1).await;
            }
            node = node.restart(is_clean).await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn nothing_expires_until_a_recovered_log_has_been_served_for_a_while() {
    let node = Node::new().await;
    node.send(1, 0);
    let node = node.restart(true).await;
    hours(25).await;
    assert_eq!(node.remaining().await, [1]);
    node.log.set_config(LogConfig::default());
    tokio::time::sleep(Duration::from_secs(599)).await;
    assert_eq!(node.remaining().await, [1]);
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert_eq!(node.remaining().await, [0; 0]);
}

#[tokio::test(start_paused = true)]
async fn a_snapshot_without_times_does_not_expire_producers_by_their_record_timestamps() {
    let node = Node::new().await;
    node.send(1, -1000);
    node.manager.close().await.unwrap();
    // Rewrite the snapshot in the format of release 0.1.0. To do so, remove the first of the two entries, which stores
    // the producer's last write time.
    let path = Path::new(DIR).join("t-0/00000000000000000001.snapshot");
    let mut bytes = read_file(&node.world.disk, &path);
    bytes.drain(10..56);
    bytes[9] = 1;
    let crc = chronik_log::checksum(&bytes[6..]);
    bytes[2..6].copy_from_slice(&crc.to_be_bytes());
    write_file(&node.world.disk, &path, bytes).await;
    let node = Node::open(node.world, node.clock).await;
    node.log.set_config(LogConfig::default());
    hours(23).await;
    assert_eq!(node.remaining().await, [1]);
    hours(2).await;
    assert_eq!(node.remaining().await, [0; 0]);
}

#[tokio::test(start_paused = true)]
async fn a_start_does_not_load_a_large_state_that_has_expired() {
    let node = Node::new().await;
    for id in 0..6000 {
        node.manager.wait_for_journal_space().await;
        node.send(id, 0);
    }
    let node = node.restart(true).await;
    node.log.set_config(LogConfig::default());
    hours(25).await;
    assert_eq!(node.remaining().await, [0; 0]);
    hours(1).await;
    let node = node.restart(false).await;
    assert_eq!(node.log.producers(), []);
    let files = node.world.disk.list(&Path::new(DIR).join("t-0")).unwrap();
    let snapshots = files.iter().filter(|file| file.name.ends_with(".snapshot"));
    assert_eq!(snapshots.map(|file| file.len).collect::<Vec<_>>(), [10]);
}

#[tokio::test(start_paused = true)]
async fn over_their_budget_the_longest_idle_producers_expire_early_but_none_within_an_hour() {
    let node = Node::new().await;
    let send = async |ids: std::ops::Range<i64>| {
        for id in ids {
            node.manager.wait_for_journal_space().await;
            node.send(id, 0);
        }
    };
    let first_and_count = async || {
        let remaining = node.remaining().await;
        assert_eq!(node.manager.producer_memory().0, remaining.len() * 256);
        (remaining[0], remaining.len())
    };
    send(0..10).await;
    hours(7).await;
    send(10..6000).await;
    assert_eq!(first_and_count().await, (0, 6000));
    hours(2).await;
    send(6000..6005).await;
    assert_eq!(first_and_count().await, (10, 5995));
    send(6005..12_010).await;
    assert_eq!(first_and_count().await, (6000, 6010));
    node.log.reset(node.log.offsets().log_end).await.unwrap();
    assert_eq!(node.manager.producer_memory().0, 0);
}

#[tokio::test(start_paused = true)]
async fn producers_of_a_log_with_few_do_not_expire_early_because_of_another_log() {
    let node = Node::new().await;
    node.send(1, 0);
    let durability = Durability::QuorumFsync;
    let config = LogConfig::default();
    let crowded = node
        .manager
        .create(key("u", 0), durability, config)
        .unwrap();
    for id in 0..6001 {
        node.manager.wait_for_journal_space().await;
        append(&crowded, batch(1, b"value", 0, Some((id, 0, 0)))).unwrap();
    }
    hours(2).await;
    assert_eq!(node.remaining().await, [1]);
    assert_eq!(crowded.producers().len(), 0);
}
