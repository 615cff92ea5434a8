//! Compaction of replicated logs: which tombstones and markers are kept until all replicas have compacted. Also tests
//! rebuilding a replica from the leader, during which its old log is kept as a fallback.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use chronik_io::fs::Disk;
use chronik_io::{Rng, WallReference};
use chronik_log::{
    ControlRecord, LogConfig, LogManager, PartitionLog, ReplicaStanding, StableOffsets,
};
use chronik_protocol::{BatchBuilder, BatchIter, Codec, ProducerStamp};
use chronik_types::{Durability, Offset, Timestamp};

use crate::compact::{Records, clean, compacted, fill, keyed, manual_cleaner, records_of};
use crate::support::*;

const DURABILITIES: [Durability; 2] = [Durability::QuorumFsync, Durability::QuorumMemory];

#[derive(Debug)]
struct Replicated;

impl StableOffsets for Replicated {
    fn stable_end(&self, log: &PartitionLog) -> Option<Offset> {
        Some(log.offsets().log_end)
    }

    fn standing(&self, _: &PartitionLog) -> ReplicaStanding {
        ReplicaStanding::CaughtUp
    }
}

fn config(delete_retention_ms: u64) -> LogConfig {
    LogConfig {
        delete_retention_ms,
        ..compacted()
    }
}

fn log_of(manager: &LogManager) -> Arc<PartitionLog> {
    let key = key("t", 0);
    manager.get(key.topic_id, key.partition).unwrap()
}

fn put(log: &Arc<PartitionLog>, key: &str, value: Option<&str>) {
    let record = (key.to_owned(), value.map(str::to_owned));
    append(log, keyed(Codec::None, None, &[record])).unwrap();
}

/// Closes the active segment, and compacts all closed segments.
async fn roll_and_clean(manager: &LogManager, log: &Arc<PartitionLog>) {
    for _ in 0..2 {
        put(log, "filler", Some(&"x".repeat(3000)));
    }
    manager.checkpoint().await.unwrap();
    clean(manager).await.unwrap();
}

fn values_of(log: &PartitionLog, key: &str) -> Vec<Option<String>> {
    let records = records_of(&read_all(log)).into_values();
    let of_key = records.filter(|record| record.0 == key);
    of_key.map(|record| record.1).collect()
}

#[tokio::test(start_paused = true)]
async fn an_expired_tombstone_stays_until_the_removal_offset_has_passed_it() {
    let world = SimWorld::new();
    let others = Arc::new(Replicated);
    let (manager, _) = world.open_with(manual_cleaner()).await;
    manager.set_stable_offsets(Arc::<Replicated>::downgrade(&others));
    let log = manager
        .create(key("t", 0), DURABILITIES[0], config(0))
        .unwrap();
    put(&log, "deleted", Some("value"));
    put(&log, "deleted", None);
    for offset in [0, 0, 1] {
        log.raise_removal_offset(Offset::new(offset));
        roll_and_clean(&manager, &log).await;
        assert_eq!(values_of(&log, "deleted"), [None]);
    }
    assert_eq!(clean(&manager).await, None);

    assert!(log.raise_removal_offset(Offset::new(i64::MAX)));
    let offsets = log.cleanup_offsets();
    assert_eq!(offsets.removal, log.compaction().cleaned_offset);
    assert!(clean(&manager).await.is_some(), "without further writes");
    assert_eq!(values_of(&log, "deleted"), []);
    assert_eq!(clean(&manager).await, None);

    manager.abort().await;
    world.disk.crash_losing_unsynced();
    let (manager, _) = world.open_with(manual_cleaner()).await;
    assert_eq!(log_of(&manager).cleanup_offsets(), offsets);
}

#[tokio::test(start_paused = true)]
async fn a_tombstone_expires_on_an_idle_log_after_a_restart() {
    let world = SimWorld::new();
    let (manager, _) = world.open_with(manual_cleaner()).await;
    let log = manager.create(key("t", 0), DURABILITIES[0], config(60_000));
    let log = log.unwrap();
    put(&log, "deleted", None);
    roll_and_clean(&manager, &log).await;
    manager.close().await.unwrap();

    let (manager, _) = world.open().await;
    let log = log_of(&manager);
    log.set_config(config(60_000));
    for (seconds, left) in [(30, 1), (90, 0)] {
        tokio::time::sleep(Duration::from_secs(seconds)).await;
        assert_eq!(values_of(&log, "deleted").len(), left);
    }
}

#[tokio::test(start_paused = true)]
async fn a_log_is_compacted_but_keeps_its_tombstones_while_the_clock_is_not_trusted() {
    let world = SimWorld::new();
    let env = world.env();
    world.make_dir().await;
    let opened = LogManager::open(&env, Path::new(DIR), manual_cleaner()).await;
    let (manager, _) = opened.unwrap();
    let log = manager.create(key("t", 0), DURABILITIES[0], config(60_000));
    let log = log.unwrap();
    put(&log, "early", None);
    roll_and_clean(&manager, &log).await;

    env.clock.set_reference(WallReference::Unknown);
    env.clock.step_wall(86_400_000);
    put(&log, "late", Some("value"));
    put(&log, "late", None);
    for _ in 0..2 {
        roll_and_clean(&manager, &log).await;
    }
    let left = || ["early", "late"].map(|key| values_of(&log, key).len());
    assert_eq!(left(), [1, 1]);
    env.clock.set_reference(WallReference::None);
    roll_and_clean(&manager, &log).await;
    assert_eq!(left(), [0, 1]);
}

/// Replicates a committed transaction with one record.
fn commit(log: &Arc<PartitionLog>, key: &str) {
    let marker: (&[u8], &[u8]) = (&[0, 0, 0, 1], &[0; 6]);
    for (base_sequence, (key, value)) in [(0, (key.as_bytes(), &b"value"[..])), (-1, marker)] {
        let mut builder = BatchBuilder::new(Codec::None)
            .base_offset(log.offsets().log_end.get())
            .producer(ProducerStamp {
                producer_id: 7,
                producer_epoch: i16::try_from(log.offsets().log_end.get() / 2).unwrap(),
                base_sequence,
            })
            .transactional();
        if base_sequence < 0 {
            builder = builder.control();
        }
        let now = 1_700_000_000_000;
        builder.push(now, Some(key), Some(value), &[]).unwrap();
        let batch = builder.build().unwrap();
        let batch = placed(batch[..].into(), log.offsets().log_end.get(), 0);
        let appended = log.append_as_follower(Timestamp::from_millis(now), batch);
        appended.unwrap();
    }
}

fn markers(log: &PartitionLog) -> usize {
    let bytes = read_all(log);
    let batches = BatchIter::new(&bytes).map(Result::unwrap);
    let control = batches.filter(|(_, header)| header.is_control());
    let markers = control.filter_map(|(at, h)| ControlRecord::of_batch(&bytes[at..at + h.size()]));
    markers.count()
}

#[tokio::test(start_paused = true)]
async fn a_marker_stays_until_every_replica_has_compacted_its_data_away() {
    let world = SimWorld::new();
    let others = Arc::new(Replicated);
    let (manager, _) = world.open_with(manual_cleaner()).await;
    manager.set_stable_offsets(Arc::<Replicated>::downgrade(&others));
    let log = manager
        .create(key("t", 0), DURABILITIES[0], config(0))
        .unwrap();
    commit(&log, "superseded");
    commit(&log, "kept");
    roll_and_clean(&manager, &log).await;
    // The other replicas have compacted past the marker, but not past the record that supersedes the transaction's
    // data. The marker must therefore stay.
    log.raise_removal_offset(log.offsets().log_end);
    put(&log, "superseded", Some("later"));
    for _ in 0..5 {
        roll_and_clean(&manager, &log).await;
    }
    assert_eq!(values_of(&log, "superseded"), [Some("later".to_owned())]);
    assert_eq!(markers(&log), 2);
    for _ in 0..5 {
        log.raise_removal_offset(log.offsets().log_end);
        roll_and_clean(&manager, &log).await;
    }
    assert_eq!(markers(&log), 1);
}

#[tokio::test(start_paused = true)]
async fn a_marker_that_was_replicated_without_its_data_waits_for_the_end_of_the_log() {
    let world = SimWorld::new();
    let others = Arc::new(Replicated);
    let (manager, _) = world.open_with(manual_cleaner()).await;
    manager.set_stable_offsets(Arc::<Replicated>::downgrade(&others));
    let source = manager.create(key("source", 0), DURABILITIES[0], LogConfig::default());
    let source = source.unwrap();
    let log = manager
        .create(key("t", 0), DURABILITIES[0], config(0))
        .unwrap();
    roll_and_clean(&manager, &log).await;
    source.reset(log.offsets().log_end).await.unwrap();
    commit(&source, "superseded");
    let both = read_all(&source);
    let (marker, _) = BatchIter::new(&both).nth(1).unwrap().unwrap();
    let now = Timestamp::from_millis(1_700_000_000_000);
    log.append_as_follower(now, both[marker..].to_vec().into())
        .unwrap();
    commit(&log, "kept");
    for _ in 0..2 {
        put(&log, "filler", Some(&"x".repeat(3000)));
    }
    // On the leader, a later record has superseded the transaction's data. On this replica, that record is still in the
    // active segment.
    let superseding = log.offsets().log_end;
    put(&log, "superseded", Some("later"));
    manager.checkpoint().await.unwrap();
    clean(&manager).await.unwrap();
    for _ in 0..5 {
        log.raise_removal_offset(superseding);
        roll_and_clean(&manager, &log).await;
    }
    assert_eq!(markers(&log), 2);
    for _ in 0..3 {
        log.raise_removal_offset(log.offsets().log_end);
        roll_and_clean(&manager, &log).await;
    }
    assert_eq!(markers(&log), 1);
}

/// Returns a simulated node directory with a log that was compacted once, and the records of that log.
async fn stale_log(durability: Durability) -> (SimWorld, Records) {
    let world = SimWorld::new();
    let (manager, _) = world.open_with(manual_cleaner()).await;
    let log = manager
        .create(key("t", 0), durability, compacted())
        .unwrap();
    fill(&log, 40, &mut Records::new());
    manager.checkpoint().await.unwrap();
    clean(&manager).await.unwrap();
    let records = records_of(&read_all(&log));
    manager.close().await.unwrap();
    (world, records)
}

/// Begins a rebuild and replicates one record. Then finishes the rebuild or abandons it.
async fn rebuild(log: &Arc<PartitionLog>, finishes: bool) -> Option<()> {
    log.begin_rebuild().await.ok()?;
    log.set_removal_offset(Offset::new(500)).await.ok()?;
    let record = ("new".to_owned(), None);
    append(log, keyed(Codec::None, None, &[record])).ok()?;
    log.flush_to_disk().await.ok()?;
    if finishes {
        log.finish_rebuild().await.ok()
    } else {
        log.restore_old_log().await.ok().map(drop)
    }
}

fn stale_directories(world: &SimWorld) -> usize {
    directories(world, "-stale").len()
}

fn directories(world: &SimWorld, suffix: &str) -> Vec<String> {
    let entries = world.disk.list(Path::new(DIR)).unwrap();
    let names = entries.into_iter().map(|entry| entry.name);
    names.filter(|name| name.ends_with(suffix)).collect()
}

#[tokio::test(start_paused = true)]
async fn an_abandoned_rebuild_keeps_the_unused_log_as_a_stray() {
    let (before, old) = stale_log(DURABILITIES[0]).await;
    for (batches, removal, is_restored) in [(10, 0, true), (80, 9000, true), (80, 5, false)] {
        let world = before.copy().await;
        let (manager, _) = world.open_with(manual_cleaner()).await;
        let log = log_of(&manager);
        log.begin_rebuild().await.unwrap();
        log.set_removal_offset(Offset::new(removal)).await.unwrap();
        fill(&log, batches, &mut Records::new());
        let new = records_of(&read_all(&log));
        let (_, end) = log.end_as_leader().unwrap();
        assert_eq!(log.restore_old_log().await.unwrap(), is_restored);
        assert_eq!(log.offsets().log_end, end);
        manager.abort().await;
        world.disk.crash_losing_unsynced();

        let (manager, _) = world.open_with(manual_cleaner()).await;
        let found = records_of(&read_all(&log_of(&manager)));
        assert_eq!(&found, if is_restored { &old } else { &new });
        assert_eq!(stale_directories(&world), 0);
        let strays = directories(&world, "-stray");
        assert_eq!(strays.len(), 1);
        let files = world.disk.list(&Path::new(DIR).join(&strays[0])).unwrap();
        assert!(files.iter().any(|file| file.name.contains(".log")));
    }
}

#[tokio::test(start_paused = true)]
async fn a_crash_at_any_step_of_a_rebuild_leaves_the_old_log_or_the_complete_new_one() {
    for (durability, finishes) in DURABILITIES
        .into_iter()
        .flat_map(|c| [(c, false), (c, true)])
    {
        let (before, old) = stale_log(durability).await;
        let new = Records::from([(0, ("new".to_owned(), None))]);
        for operations in 0.. {
            let world = before.copy().await;
            let (manager, _) = world.open_with(manual_cleaner()).await;
            let log = log_of(&manager);
            world.disk.crash_after_ops(operations);
            let has_ended = tokio::select! {
                ended = rebuild(&log, finishes) => ended.is_some(),
                () = world.disk.stopped() => false,
            };
            assert!(has_ended || world.disk.is_stopped());
            manager.abort().await;
            world.disk.crash(&Rng::seeded(operations));

            let case = format!("{durability}, finishes: {finishes}, {operations} operations");
            let (manager, report) = world.open_with(manual_cleaner()).await;
            assert_eq!(report.offline, [], "{case}");
            let log = log_of(&manager);
            let is_restored = log.restore_old_log().await.unwrap();
            assert!(!(has_ended && is_restored), "{case}");
            let found = records_of(&read_all(&log));
            let is_new = found == new && log.cleanup_offsets().removal == Offset::new(500);
            match (finishes, has_ended) {
                (true, true) => assert!(is_new, "{case}"),
                (true, false) => assert!(is_new || found == old, "{case}"),
                (false, _) => assert_eq!(found, old, "{case}"),
            }
            assert_eq!(stale_directories(&world), 0, "{case}");
            manager.abort().await;
            if has_ended {
                break;
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn an_election_compares_the_old_log_of_a_rebuild_and_the_epoch_of_deleted_records() {
    let (world, _) = stale_log(DURABILITIES[0]).await;
    let (manager, _) = world.open_with(manual_cleaner()).await;
    let log = log_of(&manager);
    let end = (log.latest_epoch(), log.offsets().log_end);
    assert!(end.0.is_some());
    assert_eq!(log.end_as_leader().unwrap(), end);
    log.begin_rebuild().await.unwrap();
    put(&log, "partial", None);
    assert_eq!(log.end_as_leader().unwrap(), end);
    assert!(log.restore_old_log().await.unwrap());
    log.set_log_start(end.1).await.unwrap();
    assert_eq!(log.end_as_leader().unwrap(), end);
}

#[tokio::test(start_paused = true)]
async fn a_restored_log_takes_writes_and_a_deleted_one_leaves_no_old_log() {
    let (world, mut records) = stale_log(DURABILITIES[0]).await;
    let (manager, _) = world.open_with(manual_cleaner()).await;
    let log = log_of(&manager);
    let offsets = log.cleanup_offsets();
    log.begin_rebuild().await.unwrap();
    put(&log, "partial", None);
    // The second rebuild must not mistake the partially replicated log for the old log.
    rebuild(&log, false).await.unwrap();
    assert_eq!(log.cleanup_offsets(), offsets);
    fill(&log, 10, &mut records);
    manager.flush().await;
    manager.abort().await;
    world.disk.crash_losing_unsynced();

    let (manager, _) = world.open_with(manual_cleaner()).await;
    let log = log_of(&manager);
    assert_eq!(records_of(&read_all(&log)), records);
    log.begin_rebuild().await.unwrap();
    assert_eq!(stale_directories(&world), 1);
    let key = key("t", 0);
    manager.delete(key.topic_id, key.partition).await.unwrap();
    assert_eq!(stale_directories(&world), 0);
}
