//! Zero-copy reads: which bytes a `FileRegion` contains, and how truncation and deletion affect it.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use chronik_io::fs::{Disk, OpenMode};
use chronik_log::{FileRegion, LogConfig, LogManager, LogManagerOptions, PartitionLog};
use chronik_types::{Durability, Offset};
use tokio::time::sleep;

use crate::support::*;

const ALL: usize = 1 << 30;
const SEGMENT: &str = "/data/t-0/00000000000000000000.log";

/// Returns a log with one batch of two records for each value size in `sizes`.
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

fn whole_region(log: &PartitionLog) -> Option<FileRegion> {
    log.read_zero_copy(Offset::ZERO, ALL, log.offsets().log_end)
}

#[tokio::test(start_paused = true)]
async fn a_region_has_the_same_bytes_as_a_regular_read() {
    let sizes = [[10; 600].as_slice(), &[40_000, 1, 3000, 700, 9000]].concat();
    let (_world, _manager, log) = log_of(&sizes.repeat(5)).await;
    let end = log.offsets().log_end;
    let mut zero_copy_reads = 0;
    for from in (0..end.get()).step_by(101).map(Offset::new) {
        for (bytes_max, records) in [(70_000, 9000), (200_000, 9000), (ALL, 1301), (ALL, 9000)] {
            let upto = from.plus(records).min(end);
            let mut from = from;
            // The second read begins at the file position that the first read has cached.
            for is_first in [true, false] {
                let region = log.read_zero_copy(from, bytes_max, upto);
                let read = log.read(from, bytes_max, upto, false).unwrap();
                match region {
                    Some(region) => {
                        assert!(
                            region.clone().read(ALL).unwrap() == read.batches,
                            "{from} to {upto}"
                        );
                        zero_copy_reads += 1;
                    }
                    None => assert!(is_first || read.batches.len() < 64 << 10, "{from}"),
                }
                from = read.next_offset;
            }
        }
    }
    assert!(zero_copy_reads > 100, "{zero_copy_reads}");
}

#[tokio::test(start_paused = true)]
async fn consecutive_regions_are_contiguous_and_read_only_batch_headers() {
    let (world, _manager, log) = log_of(&[10_000; 20]).await;
    let read_zero_copy = |n: i64| log.read_zero_copy(Offset::new(n * 10), 110_000, Offset::new(40));
    let regions = [0, 1, 2, 3].map(|n| read_zero_copy(n).unwrap());
    // The reads cover 20 batch headers of 61 bytes. Each of the first three reads also reads the header of the next
    // batch, which does not fit. That makes 23 headers.
    assert_eq!(world.disk.counters("*.log").bytes_read, 23 * 61);
    assert!(regions.map(|mut region| region.read(ALL).unwrap()).concat() == read_all(&log));
}

#[tokio::test(start_paused = true)]
async fn a_region_ends_before_a_corrupt_header_and_needs_the_page_cache() {
    // The corrupt byte is in the base offset, the length or the magic byte.
    for byte in [2, 8, 16] {
        let (world, manager, log) = log_of(&[10_000; 10]).await;
        log.set_durability(Durability::QuorumFsync).await.unwrap();
        manager.checkpoint().await.unwrap();
        let half = log.size_bytes() / 2;
        assert!(world.disk.flip_bit(Path::new(SEGMENT), half + byte, 0));
        read_file(&world.disk, Path::new(SEGMENT));
        assert_eq!(whole_region(&log).unwrap().len() as u64, half);
        assert!(
            log.read_zero_copy(Offset::new(10), ALL, Offset::new(20))
                .is_none()
        );
        world.disk.evict("*.log");
        assert!(whole_region(&log).is_none());
    }
}

#[tokio::test(start_paused = true)]
async fn a_truncation_invalidates_a_region_that_it_overlaps() {
    let (_world, _manager, log) = log_of(&[10_000; 10]).await;
    let mut region = log
        .read_zero_copy(Offset::ZERO, ALL, Offset::new(18))
        .unwrap();
    log.truncate(Offset::new(18)).await.unwrap();
    assert!(region.read(ALL).unwrap() == read_all(&log));
    log.truncate(Offset::new(16)).await.unwrap();
    write(&log, 2, &[99; 10_000]);
    assert!(!region.is_valid() && region.read(ALL).is_err());
    assert!(whole_region(&log).unwrap().read(ALL).unwrap() == read_all(&log));
}

#[tokio::test(start_paused = true)]
async fn the_removal_of_a_file_waits_for_its_regions_for_a_limited_time() {
    for is_dropped in [true, false] {
        let (world, manager, log) = log_of(&[10_000; 30]).await;
        let files = log.segments().into_iter().map(|segment| {
            let path = format!("/data/t-0/{:020}.log", segment.base_offset.get());
            world.disk.open(path.as_ref(), OpenMode::Read).unwrap()
        });
        let files: Vec<_> = files.collect();
        let is_cut = |n: usize| files[n].len().unwrap() == 16 << 10;
        let mut region = whole_region(&log).unwrap();
        drop(whole_region(&log));
        let key = log.key();
        manager.delete(key.topic_id, key.partition).await.unwrap();
        sleep(Duration::from_secs(1)).await;
        assert!(region.read(ALL).is_ok() && is_cut(1));
        if is_dropped {
            drop(region);
            sleep(Duration::from_secs(1)).await;
        } else {
            sleep(Duration::from_secs(60)).await;
            assert!(region.read(ALL).is_err());
        }
        assert!(is_cut(0));
    }
}

#[tokio::test(start_paused = true)]
async fn regions_are_limited_to_an_eighth_of_the_open_file_limit() {
    let (_world, _manager, log) = log_of(&[40_000]).await;
    let mut regions: Vec<_> = (0..5000).map_while(|_| whole_region(&log)).collect();
    assert_eq!(regions.len(), options().open_files_max / 8);
    regions.pop();
    assert!(whole_region(&log).is_some());
}

#[tokio::test(start_paused = true)]
async fn no_region_ends_in_a_short_tail_that_recovery_may_truncate_in_place() {
    let (_world, manager, log) = log_of(&[40_000]).await;
    log.set_durability(Durability::QuorumFsync).await.unwrap();
    manager.checkpoint().await.unwrap();
    assert!(whole_region(&log).is_some());
    write(&log, 1, b"value");
    assert!(whole_region(&log).is_none());
    write(&log, 256, &[1; 1024]);
    assert!(whole_region(&log).is_some());
}

/// Tests on real files and sockets: the log must not change bytes that were already passed to a socket.
#[cfg(target_os = "linux")]
mod in_a_socket {
    use chronik_io::fs::{File, RealDisk};
    use chronik_io::net::{TcpStream, bind, connect, send_file};
    use tokio::io::AsyncReadExt;

    use super::*;

    async fn open(dir: &Path) -> LogManager {
        let env = env(Arc::new(RealDisk::new()));
        LogManager::open(&env, dir, options()).await.unwrap().0
    }

    /// Returns a log with one record. The log is created in the build directory, because `/tmp` may be a memory
    /// filesystem, where zero-copy reads are not used.
    async fn one_record() -> (tempfile::TempDir, LogManager, Arc<PartitionLog>) {
        let dir = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
        let manager = open(dir.path()).await;
        let log = manager.create(key("t", 0), Durability::QuorumFsync, LogConfig::default());
        let log = log.unwrap();
        write(&log, 1, b"stays");
        (dir, manager, log)
    }

    /// Sends the beginning of `file` into a socket. Returns the receiving end, and the bytes that were sent.
    async fn send(file: &dyn File) -> (TcpStream, Vec<u8>) {
        let listener = bind("127.0.0.1:0").await.unwrap();
        let client = connect(&listener.local_addr().unwrap().to_string()).await;
        let (_, socket) = listener.accept().await.unwrap().0.into_split();
        let mut bytes = vec![0; 8192];
        // The kernel may drop the page cache at any moment, so the test reads the pages back in and tries twice.
        for _ in 0..2 {
            file.read_at(&mut bytes, 0).unwrap();
            let sent = send_file(&socket, file, 0, bytes.len(), || true).await;
            if sent.unwrap().is_some() {
                return (client.unwrap(), bytes);
            }
        }
        panic!("nothing is sent from the page cache")
    }

    async fn assert_received((mut client, sent): (TcpStream, Vec<u8>)) {
        let mut received = Vec::new();
        client.read_to_end(&mut received).await.unwrap();
        assert!(received == sent);
    }

    #[tokio::test]
    async fn sent_records_are_unchanged_by_a_truncation_and_later_appends() {
        let (_dir, _manager, log) = one_record().await;
        let stays = read_all(&log);
        write(&log, 1, &[1; 70_000]);
        let region = (0..2).find_map(|_| {
            read_all(&log);
            whole_region(&log)
        });
        let sent = send(region.unwrap().place().0).await;
        log.truncate(Offset::new(1)).await.unwrap();
        assert_eq!(read_all(&log), stays);
        write(&log, 1, &[2; 70_000]);
        assert_received(sent).await;
    }

    #[tokio::test]
    async fn a_sent_tail_is_unchanged_by_the_recovery_that_truncates_it() {
        let (dir, manager, log) = one_record().await;
        let stays = read_all(&log);
        manager.close().await.unwrap();
        drop((manager, log));
        let path = dir.path().join("t-0/00000000000000000000.log");
        let file = RealDisk::new().open(&path, OpenMode::ReadWrite).unwrap();
        let tail = [vec![1; 256 << 10].into()];
        file.write_at(&tail, stays.len() as u64).unwrap();
        let sent = send(&*file).await;
        let _manager = open(dir.path()).await;
        assert_eq!(std::fs::read(path).unwrap(), stays);
        assert_received(sent).await;
    }
}
