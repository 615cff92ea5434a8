//! Applies every kind of damage to every derived file, and checks that the log returns the same results as without the
//! damage.

use std::fmt::Write as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use chronik_io::fs::Disk as _;
use chronik_log::{LogConfig, LogManager, PartitionLog};
use chronik_types::{Durability, LeaderEpoch, Offset, Timestamp};

use crate::support::*;

const BATCHES: i32 = 70;
const END: i64 = 2 * BATCHES as i64;

/// The derived files to damage. The segment at offset 0 is closed and has 26 batches. The segment at offset 104 is the
/// active segment.
const FILES: [&str; 13] = [
    "orders-0/00000000000000000000.index",
    "orders-0/00000000000000000000.timeindex",
    "orders-0/00000000000000000104.index",
    "orders-0/00000000000000000104.timeindex",
    "orders-0/00000000000000000140.snapshot",
    "orders-0/leader-epoch-checkpoint",
    "orders-0/partition.metadata",
    "orders-0/cleaner-offset",
    "recovery-point-offset-checkpoint",
    "log-start-offset-checkpoint",
    "replication-offset-checkpoint",
    "cleaner-offset-checkpoint",
    ".kafka_cleanshutdown",
];

#[derive(Clone, Copy, Debug)]
enum Damage {
    Missing,
    Empty,
    /// A valid file that lacks some entries.
    Stale,
    Garbage,
    /// A well-formed file with a wrong number in it.
    Plausible,
}

#[derive(Clone, Copy, Debug)]
enum Probe {
    Lookups,
    Retention,
    Truncation,
}

fn config() -> LogConfig {
    LogConfig {
        segment_bytes: 4100,
        index_interval_bytes: 300,
        retention_ms: Some(1000),
        ..LogConfig::default()
    }
}

/// Returns the timestamp of batch `n`. Timestamps ascend, except for a peak in the second half of each segment.
fn timestamp(n: i32) -> i64 {
    i64::from(n * 10 + if n % 26 == 14 { 5000 } else { 0 })
}

fn nth(n: i32) -> bytes::BytesMut {
    batch(2, &[1; 40], timestamp(n), Some((9, 0, n * 2)))
}

fn path(name: &str) -> PathBuf {
    Path::new(DIR).join(name)
}

/// Returns the data directory of a cleanly stopped node. Also returns the bytes of an older producer snapshot, which
/// the tests use as a stale file.
async fn stopped() -> (SimWorld, Vec<u8>) {
    let world = SimWorld::new();
    let (manager, _) = world.open().await;
    let log = manager.create(key("orders", 0), Durability::QuorumFsync, config());
    let log = log.unwrap();
    for n in 0..BATCHES {
        let batch = placed(nth(n), i64::from(n) * 2, 1 + n / 20 * 2);
        let now = Timestamp::from_millis(1_700_000_000_000);
        log.append_as_follower(now, batch).unwrap();
    }
    manager.close().await.unwrap();
    let older = read_file(&world.disk, &path("orders-0/00000000000000000104.snapshot"));
    write_file(&world.disk, &path(FILES[7]), b"0\n0\n".to_vec()).await;
    (world, older)
}

async fn damage_file(world: &SimWorld, name: &str, damage: Damage, older_snapshot: &[u8]) {
    let mut bytes = read_file(&world.disk, &path(name));
    let entry_bytes = if name.ends_with(".index") { 8 } else { 12 };
    let is_epochs = name.ends_with("leader-epoch-checkpoint");
    match damage {
        Damage::Missing => return world.disk.remove_file(&path(name)).unwrap(),
        Damage::Empty => bytes.clear(),
        Damage::Stale if is_epochs => bytes = b"0\n3\n1 0\n5 80\n7 120\n".to_vec(),
        Damage::Stale if name.ends_with(".snapshot") => bytes = older_snapshot.to_vec(),
        Damage::Stale => bytes.truncate(2 * entry_bytes),
        Damage::Garbage => {
            for (byte, n) in bytes.iter_mut().zip(1_u32..) {
                *byte = n.wrapping_mul(2_654_435_761).to_be_bytes()[0];
            }
        }
        Damage::Plausible if is_epochs => bytes = b"0\n4\n1 0\n3 44\n5 80\n7 120\n".to_vec(),
        Damage::Plausible if name.ends_with(".index") => {
            // Overwrite the file position in each index entry with the position from the next entry.
            for at in (4..bytes.len() - 8).step_by(8) {
                bytes.copy_within(at + 8..at + 12, at);
            }
        }
        Damage::Plausible if name.ends_with(".timeindex") => {
            for entry in bytes.chunks_exact_mut(12) {
                let halved = i64::from_be_bytes(entry[..8].try_into().unwrap()) / 2;
                entry[..8].copy_from_slice(&halved.to_be_bytes());
            }
        }
        Damage::Plausible => {
            let at = bytes.len() - 2;
            bytes[at] ^= 1;
        }
    }
    write_file(&world.disk, &path(name), bytes).await;
}

fn lookups(log: &PartitionLog) -> String {
    let end = log.offsets().log_end;
    let mut text = String::new();
    // Read the offsets in descending order, so that no read begins where the previous read ended.
    for offset in (0..end.get()).rev().map(Offset::new) {
        let read = log.read(offset, 1, end, true).map(|read| read.next_offset);
        writeln!(text, "{offset}: {read:?} {:?}", log.epoch_at(offset)).unwrap();
    }
    for time in (0..700).step_by(15).chain([5100, 5300, 5600, 6000]) {
        let found = log.offset_for_timestamp(Timestamp::from_millis(time), end);
        writeln!(text, "at {time}: {found:?}").unwrap();
    }
    for upto in (0..=END).step_by(10).map(Offset::new) {
        writeln!(text, "below {upto}: {:?}", log.max_timestamp(upto)).unwrap();
    }
    text
}

async fn probe_results(manager: &LogManager, log: &Arc<PartitionLog>, probe: Probe) -> String {
    match probe {
        Probe::Lookups => {
            let ends: Vec<_> = (0..9).map(|e| log.epoch_end(LeaderEpoch::new(e))).collect();
            let retried = append(log, nth(BATCHES - 2));
            format!("{ends:?} {retried:?} {}", lookups(log))
        }
        Probe::Retention => {
            let mut starts = Vec::new();
            for now in [6000, 6200] {
                let now = Timestamp::from_millis(now);
                log.apply_retention(now, Offset::new(END)).await.unwrap();
                starts.push(log.offsets().log_start);
            }
            format!("{starts:?}")
        }
        Probe::Truncation => {
            let mut text = String::new();
            for to in [122, 22] {
                let end = log.truncate(Offset::new(to)).await;
                let checkpoint = manager.checkpoint().await;
                let size = log.size_bytes();
                writeln!(text, "{end:?} {checkpoint:?} {size} {}", lookups(log)).unwrap();
            }
            text
        }
    }
}

async fn probed(world: &SimWorld, probe: Probe) -> String {
    let (manager, _) = world.open().await;
    let key = key("orders", 0);
    let log = manager.get(key.topic_id, key.partition).unwrap();
    log.set_config(config());
    // The timeout is needed because the probe never returns if the node exits.
    let probe_results = tokio::time::timeout(
        Duration::from_secs(3600),
        probe_results(&manager, &log, probe),
    );
    probe_results.await.unwrap_or_default()
}

#[tokio::test(start_paused = true)]
async fn a_scrub_rebuilds_every_damaged_index_once() {
    use Damage::*;
    let (intact, _) = stopped().await;
    for name in &FILES[..4] {
        for damage in [Missing, Empty, Garbage, Plausible, Stale] {
            let world = intact.copy().await;
            match damage {
                Stale => assert!(world.disk.damage(&path(name), |bytes| bytes.truncate(12))),
                _ => damage_file(&world, name, damage, &[]).await,
            }
            let (manager, _) = world.open().await;
            let log = manager.all().remove(0);
            log.set_config(config());
            crate::damage::scrub(&log);
            crate::damage::scrub(&log);
            let rebuilt = manager.integrity_stats().indexes_rebuilt;
            assert_eq!(rebuilt, 1, "{name} {damage:?}");
            let [found, expected] = [&world, &intact].map(|w| read_file(&w.disk, &path(name)));
            assert_eq!(found, expected, "{name} {damage:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_shortened_time_index_of_a_long_active_segment_hides_no_timestamp() {
    let (world, _) = stopped().await;
    damage_file(&world, FILES[3], Damage::Stale, &[]).await;
    // The peak timestamp is at batch 66, and recovery reads only the batches after it.
    let mut options = options();
    options.index_sync_bytes = 100;
    let (manager, _) = world.open_with(options).await;
    let found = manager.all()[0].max_timestamp(Offset::new(END)).unwrap();
    assert_eq!(found.unwrap().1.as_millis(), timestamp(66) + 1);
    assert_eq!(manager.take_scrub_request().unwrap().1, Offset::new(104));
}

#[tokio::test(start_paused = true)]
async fn a_node_starts_on_a_full_disk_without_its_partition_metadata() {
    let (world, _) = stopped().await;
    damage_file(&world, FILES[6], Damage::Missing, &[]).await;
    world.fill();
    let (manager, _) = world.open().await;
    world.disk.set_capacity(None);
    append(&manager.all()[0], nth(BATCHES)).unwrap();
    manager.close().await.unwrap();
    assert_eq!(*world.ended.lock().unwrap(), []);
}

#[tokio::test(start_paused = true)]
async fn no_damage_to_a_derived_file_changes_a_result() {
    use Damage::*;
    let (intact, older_snapshot) = stopped().await;
    let mut wrong = Vec::new();
    for probe in [Probe::Lookups, Probe::Retention, Probe::Truncation] {
        let expected = probed(&intact.copy().await, probe).await;
        assert!(
            !expected.is_empty() && !expected.contains("Err"),
            "{expected}"
        );
        for name in FILES {
            for damage in [Missing, Empty, Stale, Garbage, Plausible] {
                let world = intact.copy().await;
                damage_file(&world, name, damage, &older_snapshot).await;
                if probed(&world, probe).await != expected {
                    wrong.push(format!("{name} {damage:?} {probe:?}"));
                }
            }
        }
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
}
