//! Tests that reads at the end of a log are served from memory, and return the same bytes as reads from the file.

use chronik_io::Rng;
use chronik_log::{LogConfig, LogManagerOptions};
use chronik_types::{Durability, Offset};

use crate::support::*;

#[tokio::test(start_paused = true)]
async fn a_log_caches_its_batches_only_while_it_is_read() {
    let world = SimWorld::new();
    let (manager, _) = world.open().await;
    let log = manager
        .create(key("t", 0), Durability::QuorumFsync, LogConfig::default())
        .unwrap();
    let is_cached = || {
        let written = write(&log, 2, b"value");
        log.read_cached(written.base_offset, 1 << 20, written.last_offset.next())
            .is_some()
    };
    assert!(!is_cached());
    assert!((0..100).all(|_| is_cached()));
    for _ in 0..20 {
        write(&log, 1, b"unread");
    }
    assert_eq!([is_cached(), is_cached()], [false, true]);
}

#[tokio::test(start_paused = true)]
async fn cached_reads_equal_the_file_through_rolls_truncations_and_overwrites() {
    let world = SimWorld::new();
    let rng = Rng::seeded(1);
    let (manager, _) = world
        .open_with(LogManagerOptions {
            recent_bytes: 16 * 3000,
            ..options()
        })
        .await;
    let config = LogConfig {
        segment_bytes: 40_000,
        ..LogConfig::default()
    };
    let logs = [0, 1].map(|partition| {
        manager
            .create(key("t", partition), Durability::QuorumFsync, config.clone())
            .unwrap()
    });
    let mut hits = 0;
    for round in 0..3000_u32 {
        let log = &logs[rng.below(2) as usize];
        let len = if rng.below(40) == 0 {
            1000
        } else {
            rng.below(100) as usize
        };
        let end = write(log, 1, &round.to_be_bytes().repeat(1 + len))
            .last_offset
            .next();
        log.durable(end).await;
        let back =
            |most| Offset::new((log.offsets().log_end.get() - rng.below(most) as i64).max(0));
        if rng.below(20) == 0 {
            log.truncate(back(4)).await.unwrap();
        }
        let from = back(12);
        let upto = back(3);
        let bytes_max = rng.below(3000) as usize;
        let Some(cached) = log.read_cached(from, bytes_max, upto) else {
            continue;
        };
        hits += 1;
        // Do this read before the others, so that it starts at the file position that `read_cached` has just stored.
        let rest = read_from(log, cached.next_offset);
        assert_eq!([&cached.batches[..], &rest].concat(), read_from(log, from));
        assert_eq!(cached, log.read(from, bytes_max, upto, false).unwrap());
    }
    assert!((500..2000).contains(&hits), "{hits}");
}
