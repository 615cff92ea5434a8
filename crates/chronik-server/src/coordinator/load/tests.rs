//! Tests of loading a log from a disk that fails or has corrupt data. The content of the records does not matter here.

use std::path::Path;

use chronik_coordinator::{GroupShard, Settings};
use chronik_io::fs::sim::Fault;
use chronik_io::fs::{Disk, SimDisk};
use chronik_io::{Env, Exit, Rng};
use chronik_log::{AppendAsLeader, LogConfig, LogManager, LogManagerOptions, PartitionKey};
use chronik_protocol::{BatchBuilder, Codec};
use chronik_replication::Registration;
use chronik_types::{
    BrokerEpoch, Durability, NodeId, PartitionEpoch, PartitionId, Timestamp, TopicId, TopicName,
    Uuid,
};

use super::*;
use crate::replica::replication::wire::FollowerOffsets;
use crate::testing;

const NODE: NodeId = NodeId::new(1);
const OTHER: NodeId = NodeId::new(2);
const EPOCH: LeaderEpoch = LeaderEpoch::new(0);
const LOG: &str = "/data/t-0/00000000000000000000.log";

/// A partition that this node leads. Its log has two batches of one record each, and the follower has replicated both
/// batches.
struct LedPartition {
    disk: SimDisk,
    clock: Clock,
    partition: Arc<Partition>,
    /// Kept because dropping the manager ends its tasks.
    _logs: LogManager,
}

impl LedPartition {
    async fn new(isr: &[NodeId], elr: &[NodeId]) -> Self {
        Self::with_config(isr, elr, LogConfig::default()).await
    }

    async fn with_config(isr: &[NodeId], elr: &[NodeId], config: LogConfig) -> Self {
        let disk = SimDisk::new();
        let dir = Path::new("/data");
        disk.create_dir_all(dir).unwrap();
        let env = Env {
            disk: Arc::new(disk.clone()),
            clock: Clock::simulated(Timestamp::from_millis(0)),
            rng: Rng::seeded(1),
            exit: Exit::with(|code, reason| panic!("ended with {code:?}: {reason}")),
            waits: chronik_io::Waits::default(),
        };
        let options = LogManagerOptions {
            journal_first_file_bytes: 128 << 10,
            journal_file_bytes: 256 << 10,
            journal_frame_bytes_max: 16 << 10,
            ..LogManagerOptions::default()
        };
        let key = PartitionKey {
            topic: TopicName::new("t").unwrap(),
            topic_id: TopicId::new(Uuid::from_bytes([1; 16])),
            partition: PartitionId::new(0),
        };
        let (logs, _) = LogManager::open(&env, dir, options.clone()).await.unwrap();
        let class = Durability::QuorumFsync;
        let log = logs.create(key.clone(), class, config);
        let log = log.unwrap();
        for _ in 0..2 {
            let mut batch = BatchBuilder::new(Codec::None);
            batch.push(0, None, Some(b"a record"), &[]).unwrap();
            let append = AppendAsLeader {
                now: Timestamp::from_millis(0),
                leader_epoch: EPOCH,
                batch: batch.build().unwrap(),
            };
            log.append(append).unwrap();
        }
        logs.close().await.unwrap();

        // No file stays open, so that every read has to open the file.
        let options = LogManagerOptions {
            open_files_max: 0,
            ..options
        };
        let (logs, _) = LogManager::open(&env, dir, options).await.unwrap();
        let log = logs.get(key.topic_id, key.partition).unwrap();
        let end = log.offsets().log_end;
        let partition = Arc::new(Partition::new(
            key.topic,
            key.partition,
            log,
            Arc::new(testing::rules()),
            testing::replication(NODE, &env, dir),
            Arc::default(),
        ));
        let led = Self {
            disk,
            clock: env.clock,
            partition,
            _logs: logs,
        };
        led.register(0, isr, elr);
        let held = FollowerOffsets {
            log_start: Offset::ZERO,
            log_end: end,
            durable_end: Some(end),
            high_watermark: Offset::ZERO,
            cleanup: chronik_replication::CleanupReport::default(),
        };
        let copied = led
            .partition
            .on_follower_offsets(OTHER, BrokerEpoch::new(1), EPOCH, &held);
        copied.unwrap();
        led
    }

    /// Applies a new partition state, as a metadata change would.
    fn register(&self, partition_epoch: i32, isr: &[NodeId], elr: &[NodeId]) {
        let registration = Registration {
            leader_epoch: EPOCH,
            partition_epoch: PartitionEpoch::new(partition_epoch),
            replicas: vec![NODE, OTHER],
            isr: isr.to_vec(),
            elr: elr.to_vec(),
        };
        self.partition.lead(&registration, None);
    }

    fn load(&self) -> tokio::task::JoinHandle<Option<Loaded<GroupShard>>> {
        let clock = self.clock.clone();
        let partition = Arc::clone(&self.partition);
        tokio::spawn(async move {
            load::<GroupShard>(&clock, &partition, Settings::default(), None, None).await
        })
    }
}

/// Sleeps until a load would have used up its retries after a device error.
async fn pause() {
    tokio::time::sleep(RETRY * (RETRIES + 5)).await;
}

#[tokio::test(start_paused = true)]
async fn a_transient_read_error_skips_no_records_however_long_it_lasts() {
    for (fault, isr, resigns) in [
        (Fault::NoDescriptor, vec![NODE], false),
        (Fault::NoDescriptor, vec![NODE, OTHER], false),
        (Fault::ReadError, vec![NODE, OTHER], true),
    ] {
        let led = LedPartition::new(&isr, &[]).await;
        let fault_id = led.disk.inject(LOG, fault);
        let loading = led.load();
        pause().await;
        assert!(!loading.is_finished(), "{fault:?} {isr:?}");
        let resigned_in = led.partition.resigned_in();
        assert_eq!(resigned_in, resigns.then_some(EPOCH), "{fault:?} {isr:?}");
        led.disk.heal(fault_id);
        let loaded = loading.await.unwrap().expect("this node leads");
        assert_eq!((loaded.records, loaded.damaged), (2, 0));
    }
}

#[tokio::test(start_paused = true)]
async fn a_corrupt_range_is_skipped_only_if_no_other_replica_may_have_it() {
    let led = LedPartition::new(&[NODE], &[OTHER]).await;
    let damaged = led.disk.damage(Path::new(LOG), |bytes| {
        *bytes.last_mut().unwrap() ^= 1;
    });
    assert!(damaged);
    let loading = led.load();
    pause().await;
    assert!(!loading.is_finished(), "the ELR member may come back");
    assert_eq!(
        led.partition.resigned_in(),
        None,
        "the ELR member cannot lead yet"
    );

    led.register(1, &[NODE, OTHER], &[]);
    pause().await;
    assert!(!loading.is_finished());
    assert_eq!(led.partition.resigned_in(), Some(EPOCH));

    led.register(2, &[NODE], &[]);
    pause().await;
    assert!(!loading.is_finished(), "the repair has not given up");

    led.partition.set_range_lost(Offset::new(1), true);
    let loaded = loading.await.unwrap().expect("this node leads");
    assert_eq!((loaded.records, loaded.damaged), (1, 1));
}

#[tokio::test(start_paused = true)]
async fn the_only_in_sync_replica_loads_what_the_repair_restores() {
    let led = LedPartition::new(&[NODE], &[]).await;
    let log = led.partition.inspect().log;
    let last = Offset::new(1);
    let intact = log.read_verified(last, 1, last.next()).unwrap();
    let flip = |bytes: &mut Vec<u8>| *bytes.last_mut().unwrap() ^= 1;
    assert!(led.disk.damage(Path::new(LOG), flip));
    let loading = led.load();
    pause().await;
    let damage = log.locate_damage(last).unwrap().unwrap();
    log.repair(damage, intact).await.unwrap();
    let loaded = loading.await.unwrap().expect("this node leads");
    assert_eq!((loaded.records, loaded.damaged), (2, 0));
}

#[tokio::test(start_paused = true)]
async fn a_standby_pauses_while_a_leader_epoch_is_corrupt_and_continues_after_the_repair() {
    const LEADER_EPOCH_LOW_BYTE: usize = 15;
    let one_batch_per_segment = LogConfig {
        segment_bytes: 100,
        ..LogConfig::default()
    };
    let led = LedPartition::with_config(&[NODE], &[], one_batch_per_segment).await;
    let flip = |bytes: &mut Vec<u8>| bytes[LEADER_EPOCH_LOW_BYTE] ^= 1;
    assert!(led.disk.damage(Path::new(LOG), flip));
    let clock = led.clock.clone();
    let partition = Arc::clone(&led.partition);
    let (stop, stopped) = oneshot::channel();
    let standby = tokio::spawn(async move {
        keep_warm::<GroupShard>(&clock, &partition, &Settings::default(), stopped).await
    });

    // The test's timeout runs in real time. Tokio's paused clock advances only while every task waits, so that clock
    // would never advance if the `standby` task were in a busy loop.
    let (expire, expired) = oneshot::channel();
    std::thread::spawn(|| {
        std::thread::sleep(Duration::from_secs(30));
        expire.send(())
    });
    tokio::select! {
        () = pause() => {}
        _ = expired => panic!("the standby replays its log without a pause"),
    }
    assert!(led.disk.damage(Path::new(LOG), flip));
    pause().await;
    drop(stop);
    let loaded = standby
        .await
        .unwrap()
        .expect("the standby has not given up");
    assert_eq!((loaded.records, loaded.damaged), (2, 0));
}
