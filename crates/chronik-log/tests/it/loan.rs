//! Ranges that are lent instead of read: what is in them, and what becomes of them.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use chronik_io::fs::{Disk, OpenMode};
use chronik_log::{Loan, LogConfig, LogManager, LogManagerOptions, PartitionLog};
use chronik_types::{Durability, Offset};
use tokio::time::sleep;

use crate::support::*;

const ALL: usize = 1 << 30;
const SEGMENT: &str = "/data/t-0/00000000000000000000.log";

/// A log with a batch of two records for each of these sizes of a value.
async fn log_of(sizes: &[usize]) -> (SimWorld, LogManager, Arc<PartitionLog>) {
    let world = SimWorld::new();
    let options = LogManagerOptions {
        delete_step_bytes: 16 << 10,
        ..options()
    };
    let (manager, _) = world.open_with(options).await;
    let config = LogConfig {
        segment_bytes: 500_000,
        ..LogConfig::default()
    };
    let log = manager.create(key("t", 0), Durability::QuorumMemory, config);
    let log = log.unwrap();
    for (size, fill) in sizes.iter().zip((1..=u8::MAX).cycle()) {
        write(&log, 2, &vec![fill; *size]);
    }
    manager.flush().await;
    (world, manager, log)
}

fn lend_all(log: &PartitionLog) -> Option<Loan> {
    log.lend(Offset::ZERO, ALL, log.offsets().log_end)
}

#[tokio::test(start_paused = true)]
async fn a_loan_has_what_a_read_returns() {
    let sizes = [[10; 600].as_slice(), &[40_000, 1, 3000, 700, 9000]].concat();
    let (_world, _manager, log) = log_of(&sizes.repeat(5)).await;
    let (end, mut lent) = (log.offsets().log_end, 0);
    for from in (0..end.get()).step_by(101).map(Offset::new) {
        for (bytes_max, records) in [(70_000, 9000), (200_000, 9000), (ALL, 1301), (ALL, 9000)] {
            let (mut from, upto) = (from, from.plus(records).min(end));
            // The second one begins at the mark of the first.
            for is_first in [true, false] {
                let loan = log.lend(from, bytes_max, upto);
                let read = log.read(from, bytes_max, upto, false).unwrap();
                match loan {
                    Some(loan) => {
                        assert!(loan.read(ALL).unwrap() == read.batches, "{from} to {upto}");
                        lent += 1;
                    }
                    None => assert!(is_first || read.batches.len() < 64 << 10, "{from}"),
                }
                from = read.next_offset;
            }
        }
    }
    assert!(lent > 100, "{lent}");
}

#[tokio::test(start_paused = true)]
async fn loans_follow_each_other_and_only_headers_are_read_for_them() {
    let (world, _manager, log) = log_of(&[10_000; 20]).await;
    let lend = |n: i64| log.lend(Offset::new(n * 10), 110_000, Offset::new(40));
    let loans = [0, 1, 2, 3].map(|n| lend(n).unwrap());
    // Each but the last has also looked at the batch that did not fit.
    assert_eq!(world.disk.counters("*.log").bytes_read, 23 * 61);
    assert!(loans.map(|loan| loan.read(ALL).unwrap()).concat() == read_all(&log));
}

#[tokio::test(start_paused = true)]
async fn a_loan_ends_before_a_damaged_header_and_needs_memory() {
    // In the base offset, the length and the format's number.
    for byte in [2, 8, 16] {
        let (world, manager, log) = log_of(&[10_000; 10]).await;
        log.set_class(Durability::QuorumFsync).await.unwrap();
        manager.checkpoint().await.unwrap();
        let half = log.size_bytes() / 2;
        assert!(world.disk.flip_bit(Path::new(SEGMENT), half + byte, 0));
        read_file(&world.disk, Path::new(SEGMENT));
        assert_eq!(lend_all(&log).unwrap().len() as u64, half);
        assert!(log.lend(Offset::new(10), ALL, Offset::new(20)).is_none());
        world.disk.evict("*.log");
        assert!(lend_all(&log).is_none());
    }
}

#[tokio::test(start_paused = true)]
async fn a_truncation_makes_a_loan_void_if_it_reaches_it() {
    let (_world, _manager, log) = log_of(&[10_000; 10]).await;
    let loan = log.lend(Offset::ZERO, ALL, Offset::new(18)).unwrap();
    log.truncate(Offset::new(18)).await.unwrap();
    assert!(loan.read(ALL).unwrap() == read_all(&log));
    log.truncate(Offset::new(16)).await.unwrap();
    write(&log, 2, &[99; 10_000]);
    assert!(!loan.is_good() && loan.read(ALL).is_err());
    assert!(lend_all(&log).unwrap().read(ALL).unwrap() == read_all(&log));
}

#[tokio::test(start_paused = true)]
async fn a_deleted_file_waits_for_its_own_loans_but_not_for_ever() {
    for is_given_back in [true, false] {
        let (world, manager, log) = log_of(&[10_000; 30]).await;
        let files = log.segments().into_iter().map(|segment| {
            let path = format!("/data/t-0/{:020}.log", segment.base_offset.get());
            world.disk.open(path.as_ref(), OpenMode::Read).unwrap()
        });
        let files: Vec<_> = files.collect();
        let is_cut = |n: usize| files[n].len().unwrap() == 16 << 10;
        let loan = lend_all(&log).unwrap();
        drop(lend_all(&log));
        let key = log.key();
        manager.delete(key.topic_id, key.partition).await.unwrap();
        sleep(Duration::from_secs(1)).await;
        assert!(loan.read(ALL).is_ok() && is_cut(1));
        if is_given_back {
            drop(loan);
            sleep(Duration::from_secs(1)).await;
        } else {
            sleep(Duration::from_secs(60)).await;
            assert!(loan.read(ALL).is_err());
        }
        assert!(is_cut(0));
    }
}

#[tokio::test(start_paused = true)]
async fn loans_take_an_eighth_as_many_descriptors_as_logs() {
    let (_world, _manager, log) = log_of(&[40_000]).await;
    let mut loans: Vec<_> = (0..5000).map_while(|_| lend_all(&log)).collect();
    assert_eq!(loans.len(), options().open_files_max / 8);
    loans.pop();
    assert!(lend_all(&log).is_some());
}

/// On the machine's own files and sockets: what a socket has taken is not the log's to change.
#[cfg(target_os = "linux")]
#[tokio::test]
async fn what_lies_in_a_socket_outlives_a_truncation_and_other_records_in_its_place() {
    use chronik_io::net::{bind, connect, send_file};
    use tokio::io::AsyncReadExt;

    // Beside the build: `/tmp` may be in memory, where nothing is lent.
    let dir = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let env = env(Arc::new(chronik_io::fs::RealDisk::new()));
    let (manager, _) = LogManager::open(&env, dir.path(), options()).await.unwrap();
    let log = manager.create(key("t", 0), Durability::QuorumMemory, LogConfig::default());
    let log = log.unwrap();
    write(&log, 1, b"stays");
    write(&log, 1, &[1; 70_000]);
    let listener = bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let mut client = connect(&address).await.unwrap();
    let (_, socket) = listener.accept().await.unwrap().0.into_split();
    let (loan, all) = (lend_all(&log).unwrap(), read_all(&log));
    let sent = send_file(&socket, loan.place().0, 0, loan.len(), || true).await;
    let mut came = vec![0; sent.unwrap().unwrap()];
    log.truncate(Offset::new(1)).await.unwrap();
    assert!(all.starts_with(&read_all(&log)));
    write(&log, 1, &[2; 70_000]);
    client.read_exact(&mut came).await.unwrap();
    assert!(came.len() > 4096 && all.starts_with(&came));
}

#[tokio::test(start_paused = true)]
async fn recovery_after_a_kill_takes_no_byte_away_that_it_writes_again() {
    let (world, manager, log) = log_of(&[100]).await;
    log.set_class(Durability::QuorumFsync).await.unwrap();
    manager.checkpoint().await.unwrap();
    write(&log, 1, b"may lie in a socket");
    manager.flush().await;
    let all = read_all(&log);
    write(&log, 1, b"not in the journal");
    drop((manager, log));
    world.disk.kill();
    // Wherever a recovery stands.
    for steps in 1.. {
        world.disk.crash_after_ops(steps);
        let env = world.env();
        let open = LogManager::open(&env, Path::new(DIR), options());
        let opened = tokio::time::timeout(Duration::from_secs(60), open).await;
        world.disk.kill();
        let there = read_file(&world.disk, Path::new(SEGMENT));
        assert!(there.starts_with(&all), "after {steps} steps");
        if matches!(opened, Ok(Ok(_))) {
            assert_eq!(there.len(), all.len());
            break;
        }
    }
}
