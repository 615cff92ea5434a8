//! Maintenance settings that change while the logs are open, and the progress of a compaction.

use std::sync::Arc;
use std::time::Duration;

use chronik_log::{LogConfig, LogManager, LogManagerOptions, MaintenanceOptions, PartitionLog};
use chronik_protocol::Codec;
use chronik_types::Durability;

use crate::compact::keyed;
use crate::support::*;

/// Returns a log with a few closed segments, all of which are dirty. The records use ten different keys.
fn dirty_log(manager: &LogManager) -> Arc<PartitionLog> {
    let config = LogConfig {
        segment_bytes: 4096,
        cleanup_compact: true,
        cleanup_delete: false,
        ..LogConfig::default()
    };
    let log = manager
        .create(key("t", 0), Durability::QuorumFsync, config)
        .unwrap();
    for n in 0..100 {
        let record = (format!("key {}", n % 10), Some("x".repeat(100)));
        append(&log, keyed(Codec::None, None, &[record])).unwrap();
    }
    log
}

#[tokio::test(start_paused = true)]
async fn a_running_compaction_reports_its_progress_and_adopts_a_new_rate() {
    let world = SimWorld::new();
    let options = LogManagerOptions {
        cleaner_enable: false,
        maintenance: MaintenanceOptions {
            cleaner_bytes_per_second: Some(1),
            ..MaintenanceOptions::default()
        },
        ..options()
    };
    let (manager, _) = world.open_with(options).await;
    let log = dirty_log(&manager);
    manager.checkpoint().await.unwrap();
    let before = log.compaction();
    assert_eq!(before.running, None);
    let cleaner = manager.clone();
    let of = log.key().clone();
    let cleaning = tokio::spawn(async move { cleaner.clean(of.topic_id, of.partition).await });
    tokio::time::sleep(Duration::from_secs(60)).await;
    let running = log.compaction().running.unwrap();
    // Compaction reads the dirty part twice: once to collect the keys, and once to rewrite the segments.
    assert_eq!(running.total_bytes, before.dirty_bytes * 2);
    assert!(
        running.read_bytes > 0 && running.read_bytes < before.dirty_bytes,
        "{running:?}"
    );
    let began = tokio::time::Instant::now();
    manager.set_maintenance(MaintenanceOptions {
        cleaner_bytes_per_second: None,
        ..manager.maintenance()
    });
    assert!(cleaning.await.unwrap().unwrap().is_some());
    assert!(began.elapsed() < Duration::from_secs(1));
    assert_eq!(log.compaction().running, None);
}

#[tokio::test(start_paused = true)]
async fn a_shorter_cleaner_backoff_applies_to_the_current_wait() {
    let world = SimWorld::new();
    let maintenance = MaintenanceOptions {
        cleaner_backoff: Duration::from_secs(24 * 3600),
        ..MaintenanceOptions::default()
    };
    let options = LogManagerOptions {
        maintenance,
        ..options()
    };
    let (manager, _) = world.open_with(options).await;
    let log = dirty_log(&manager);
    tokio::time::sleep(Duration::from_secs(60)).await;
    assert_eq!(log.compaction().last_run, None);
    manager.set_maintenance(MaintenanceOptions {
        cleaner_backoff: Duration::from_secs(1),
        ..maintenance
    });
    tokio::time::sleep(Duration::from_secs(60)).await;
    assert!(log.compaction().last_run.is_some());
}

#[tokio::test(start_paused = true)]
async fn an_idle_producer_expires_by_the_current_expiration_setting() {
    let world = SimWorld::new();
    let (manager, _) = world.open().await;
    let log = manager
        .create(key("t", 0), Durability::QuorumFsync, LogConfig::default())
        .unwrap();
    append(&log, batch(1, b"a", 5, Some((9, 0, 0)))).unwrap();
    tokio::time::sleep(Duration::from_secs(60)).await;
    assert_eq!(log.producers().len(), 1);
    manager.set_maintenance(MaintenanceOptions {
        producer_expiration_ms: 59_000,
        ..manager.maintenance()
    });
    manager.close().await.unwrap();
    assert!(log.producers().is_empty());
}
