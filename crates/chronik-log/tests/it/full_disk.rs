//! Tests on a completely full disk. Recovery, deletions and the journal must work without any new space.

use std::sync::Arc;
use std::time::Duration;

use chronik_io::fs::Disk;
use chronik_io::fs::sim::Fault;
use chronik_io::{Rng, WaitCause};
use chronik_log::{LogConfig, LogManager, LogManagerOptions, PartitionLog};
use chronik_types::{Durability, LeaderEpoch, Offset, Timestamp};

use crate::support::*;

const FSYNC: Durability = Durability::QuorumFsync;

impl SimWorld {
    fn used(&self) -> u64 {
        let space = self.disk.space(DIR.as_ref()).unwrap();
        space.total - space.available
    }

    /// Fills the disk, as if another program had taken every free byte.
    pub(crate) fn fill(&self) {
        self.disk.set_capacity(Some(self.used()));
    }
}

/// Lets the background tasks finish.
async fn settle() {
    tokio::time::sleep(Duration::from_secs(1)).await;
}

async fn in_time<T>(what: &str, wait: impl Future<Output = T>) -> T {
    let done = tokio::time::timeout(Duration::from_secs(60), wait).await;
    done.unwrap_or_else(|_| panic!("{what} hangs"))
}

fn get(manager: &LogManager, partition: i32) -> Arc<PartitionLog> {
    let key = key("t", partition);
    manager.get(key.topic_id, key.partition).unwrap()
}

/// Three logs with two leader epochs each, and with records that no checkpoint covers.
async fn written(world: &SimWorld, batches: usize) -> (LogManager, Vec<bytes::Bytes>) {
    let (manager, _) = world.open().await;
    settle().await;
    let create = |n| manager.create(key("t", n), FSYNC, LogConfig::default());
    let logs: Vec<_> = (0..3).map(|n| create(n).unwrap()).collect();
    for epoch in [1, 2] {
        for log in &logs {
            log.start_epoch(LeaderEpoch::new(epoch));
            for _ in 0..batches {
                write(log, 1, &[7; 5000]);
            }
            manager.flush().await;
        }
    }
    settle().await;
    (manager, logs.iter().map(|log| read_all(log)).collect())
}

#[tokio::test(start_paused = true)]
async fn recovery_needs_no_free_space_however_often_it_runs() {
    for batches in [1, 8, 40] {
        let world = SimWorld::new();
        let (mut manager, before) = written(&world, batches).await;
        for _ in 0..4 {
            drop(manager);
            world.disk.kill();
            world.fill();
            manager = world.open().await.0;
            for (partition, before) in (0..).zip(&before) {
                let log = get(&manager, partition);
                assert!(read_all(&log) == before, "{batches} batches");
                let second = Offset::new(i64::try_from(batches).unwrap());
                assert_eq!(log.epoch_at(second), Some(LeaderEpoch::new(2)));
            }
            settle().await;
        }
        assert_eq!(*world.ended.lock().unwrap(), []);
    }
}

#[tokio::test(start_paused = true)]
async fn a_power_cut_during_a_recovery_without_space_loses_nothing() {
    for operations in 1.. {
        let world = SimWorld::new();
        let (manager, before) = written(&world, 2).await;
        drop(manager);
        world.disk.kill();
        world.fill();
        world.disk.crash_after_ops(operations);
        let env = world.env();
        tokio::select! {
            _ = LogManager::open(&env, DIR.as_ref(), options()) => {}
            () = world.disk.stopped() => {}
        }
        let was_cut_off = world.disk.is_stopped();
        world.disk.crash(&Rng::seeded(operations));
        world.disk.set_capacity(None);
        let (manager, report) = world.open().await;
        assert_eq!((report.hole, report.offline), (None, Vec::new()));
        let after: Vec<_> = (0..3).map(|n| read_all(&get(&manager, n))).collect();
        assert!(after == before, "cut after {operations} operations");
        if !was_cut_off {
            assert!(operations > 20, "the recovery ended after {operations}");
            break;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn the_journal_is_recycled_and_deleted_records_are_freed_without_space() {
    let world = SimWorld::new();
    let (manager, _) = world.open().await;
    let log = manager.create(key("t", 0), FSYNC, LogConfig::default());
    let log = log.unwrap();
    log.start_epoch(LeaderEpoch::new(1));
    write(&log, 500, b"value");
    settle().await;
    world.fill();
    let used = world.used();
    // Each deletion writes one journal frame, and together the frames exceed the journal's capacity several times.
    for start in 1..=500 {
        let moved = in_time("a deletion", log.set_log_start(Offset::new(start))).await;
        assert!(moved.unwrap());
    }
    let now = Timestamp::from_millis(0);
    let end = Offset::new(500);
    let rolled = log.apply_retention(now, end).await.unwrap();
    assert!(rolled.wants_checkpoint);
    manager.checkpoint().await.unwrap();
    let freed = log.apply_retention(now, end).await.unwrap().freed;
    settle().await;
    assert!(freed > 5000 && world.used() < used, "{freed}");
    assert_eq!(*world.ended.lock().unwrap(), []);
    drop((manager, log));
    world.disk.crash_losing_unsynced();
    let (manager, _) = world.open().await;
    let offsets = get(&manager, 0).offsets();
    assert_eq!((offsets.log_start, offsets.log_end), (end, end));
}

#[tokio::test(start_paused = true)]
async fn a_batch_larger_than_a_journal_file_takes_no_space_in_the_journal() {
    let world = SimWorld::new();
    let (manager, _) = world.open().await;
    let create = |n| manager.create(key("t", n), FSYNC, LogConfig::default());
    let logs = [create(0).unwrap(), create(1).unwrap()];
    settle().await;
    let large = vec![7; 2 << 20];
    world
        .disk
        .set_capacity(Some(world.used() + 3 * large.len() as u64 + (1 << 20)));
    for _ in 0..3 {
        write(&logs[0], 1, b"before");
        write(&logs[0], 1, &large);
        write(&logs[1], 1, b"other");
        write(&logs[0], 1, b"after");
        in_time("a large batch", manager.flush()).await;
    }
    assert_eq!(logs[0].offsets().durable_end, Offset::new(9));
    let before = logs.each_ref().map(|log| read_all(log));
    drop((manager, logs));
    world.disk.crash_losing_unsynced();
    world.disk.set_capacity(None);
    let (manager, _) = world.open().await;
    assert!([0, 1].map(|n| read_all(&get(&manager, n))) == before);
}

#[tokio::test(start_paused = true)]
async fn a_log_is_deleted_while_its_large_batch_waits() {
    let world = SimWorld::new();
    let (manager, _) = world.open().await;
    let key = key("t", 0);
    let log = manager.create(key.clone(), FSYNC, LogConfig::default());
    let log = log.unwrap();
    write(&log, 1, &vec![7; 2 << 20]);
    write(&log, 1, b"after");
    let deleted = in_time("the deletion", manager.delete(key.topic_id, key.partition));
    deleted.await.unwrap();
    assert_eq!(manager.stats().pending_bytes, 0);
}

#[tokio::test(start_paused = true)]
async fn a_wait_for_the_journal_is_recorded_with_its_cause() {
    let world = SimWorld::new();
    world.make_dir().await;
    let env = world.env();
    let opened = LogManager::open(&env, DIR.as_ref(), options()).await;
    let manager = opened.unwrap().0;
    let log = manager.create(key("t", 0), FSYNC, LogConfig::default());
    let log = log.unwrap();
    for (path, bytes, cause) in [
        ("*/journal/*", 10, WaitCause::JournalWrite),
        ("*.log", 2 << 20, WaitCause::JournalSpace),
    ] {
        let hung = world.disk.inject(path, Fault::HungSync);
        write(&log, 1, &vec![7; bytes]);
        settle().await;
        assert!(env.waits.oldest(cause).is_some(), "{cause}");
        world.disk.heal(hung);
        settle().await;
        assert_eq!(env.waits.oldest(cause), None, "{cause}");
    }
}

#[tokio::test(start_paused = true)]
async fn an_append_that_is_refused_a_descriptor_causes_files_to_be_closed() {
    for durability in [FSYNC, Durability::QuorumMemory] {
        let world = SimWorld::new();
        let few = LogManagerOptions {
            open_files_max: 8,
            ..options()
        };
        let (manager, _) = world.open_with(few).await;
        let create = |n| manager.create(key("t", n), durability, LogConfig::default());
        let logs: Vec<_> = (0..30).map(|n| create(n).unwrap()).collect();
        for _ in 0..2 {
            for log in &logs {
                if append(log, batch(1, b"x", 5, None)).is_err() {
                    settle().await;
                    write(log, 1, b"x");
                }
            }
            // Read every log before the next round of appends, because reads also leave files open.
            manager.checkpoint().await.unwrap();
            for log in &logs {
                read_all(log);
            }
        }
    }
}
