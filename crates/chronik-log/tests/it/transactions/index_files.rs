//! The files that transactions add: their stored format, and what happens when these files or the segments are corrupt.

use std::path::Path;

use chronik_io::fs::Disk;
use chronik_io::fs::sim::Fault;
use chronik_log::inspect::inspect;
use chronik_log::{LogConfig, LogError, ReadError};
use chronik_types::Offset;
use chronik_types::TransactionResult::{Abort, Commit};

use super::fixture::*;
use crate::compact::compacted;
use crate::damage::scrub;
use crate::support::{DIR, SimWorld, read_file};

/// Sample files that were written at feature level 4. Every later release must be able to read these files, so never
/// regenerate them.
const SAMPLES: [(i64, &str, &[u8]); 2] = [
    (0, "txnindex", include_bytes!("../../data/level-4.txnindex")),
    (3, "snapshot", include_bytes!("../../data/level-4.snapshot")),
];

#[tokio::test(start_paused = true)]
async fn the_stored_samples_are_written_read_and_shown() {
    let node = Node::new(LogConfig::default()).await;
    node.write(1, "a", Abort);
    node.write(2, "b", Commit);
    node.end(1, Abort);
    let node = node.restart().await;
    for (base, suffix, sample) in SAMPLES {
        assert_eq!(read_file(&node.world.disk, &file(base, suffix)), sample);
    }
    assert_eq!((node.aborted(0..1), node.rebuilds()), (vec![(1, 0)], 0));
    assert_eq!(node.log.first_open_transaction(), Some(Offset::new(1)));
    let mut dump = String::new();
    let found = inspect(&node.world.disk, Path::new(DIR), &mut |line| {
        dump += &format!("{line}\n");
    });
    assert_eq!(found.unwrap().damage, []);
    for line in [
        "producer 2 epoch 0 sequence 0 transactional\n",
        "producer 1 epoch 0 sequence -1 marker ABORT coordinator epoch 9\n",
        "producer 1 aborted offsets 0..=2 last stable offset 1\n",
        "open transaction from offset 1\n",
        "transaction index of segment 0: entries 1 last offset 2",
    ] {
        assert!(dump.contains(line), "{line} in {dump}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_log_without_aborts_has_no_transaction_index() {
    let node = Node::new(small_segments()).await;
    for _ in 0..200 {
        node.write(1, "a", Commit);
        node.end(1, Commit);
    }
    let node = node.restart().await;
    let files = node.world.disk.list(&Path::new(DIR).join("t-0")).unwrap();
    assert!(files.iter().all(|file| !file.name.contains("txnindex")));
    let view = node.log.stable_view(node.log.offsets().log_end);
    assert!(!view.may_have_aborted(Offset::ZERO));
}

/// Returns a node whose log has two segments and one open transaction. The first segment's transaction index has a full
/// block of entries.
async fn with_aborts() -> Node {
    let node = Node::new(small_segments()).await;
    node.write(1, "long", Abort);
    node.abort_many(2, 200);
    node.end(1, Abort);
    node.write(2, "committed", Commit);
    node.end(2, Commit);
    node.write(3, "open", Commit);
    node
}

type Change = fn(&SimWorld);

fn change_index(world: &SimWorld, change: fn(&mut Vec<u8>)) {
    assert!(world.disk.damage(&file(0, "txnindex"), change));
}

const CHANGES: [Change; 5] = [
    |world| world.disk.remove_file(&file(0, "txnindex")).unwrap(),
    |world| change_index(world, Vec::clear),
    |world| change_index(world, |bytes| bytes.truncate(34 * 100)),
    |world| change_index(world, |bytes| bytes[34 * 5..34 * 9].fill(0)),
    // Changes a producer id, so that the entry still looks valid.
    |world| change_index(world, |bytes| bytes[34 * 7 + 9] ^= 4),
];

#[tokio::test(start_paused = true)]
async fn a_start_rebuilds_a_lost_truncated_or_corrupt_index() {
    let mut node = with_aborts().await.restart().await;
    assert_eq!(node.rebuilds(), 0);
    let intact = read_file(&node.world.disk, &file(0, "txnindex"));
    for change in CHANGES {
        node = node.restart_after(change).await;
        assert_eq!(node.rebuilds(), 1);
        assert_eq!(read_file(&node.world.disk, &file(0, "txnindex")), intact);
        node.check();
    }
    let node = node.restart().await;
    assert_eq!(node.rebuilds(), 0);
    let lose_everything = |world: &SimWorld| {
        let dir = Path::new(DIR).join("t-0");
        for entry in world.disk.list(&dir).unwrap() {
            if entry.name.ends_with("index") || entry.name.ends_with(".snapshot") {
                world.disk.remove_file(&dir.join(entry.name)).unwrap();
            }
        }
    };
    node.restart_after(lose_everything).await.check();
}

#[tokio::test(start_paused = true)]
async fn a_read_rebuilds_an_index_that_was_damaged_while_the_node_ran() {
    let node = with_aborts().await;
    for (change, rebuilds) in CHANGES.into_iter().zip(1..) {
        assert!(node.log.flush_to_disk().await.unwrap());
        change(&node.world);
        let view = node.log.stable_view(node.log.offsets().log_end);
        let offsets = Offset::ZERO..Offset::new(9);
        let found = node.log.aborted_transactions(offsets, view).await;
        assert_eq!((found.unwrap(), node.rebuilds()), (None, rebuilds));
        node.check();
    }
}

#[tokio::test(start_paused = true)]
async fn entries_stay_in_memory_while_their_file_cannot_be_written() {
    let node = Node::new(LogConfig::default()).await;
    let fault = node.world.disk.inject("*.txnindex", Fault::ShortWrite);
    node.abort_many(1, 300);
    node.check();
    node.world.disk.heal(fault);
    let node = node.restart().await;
    assert_eq!(node.rebuilds(), 0);
    node.check();
}

async fn repair(node: &Node, other: &Node) {
    scrub(&node.log);
    while let Some(finding) = node.log.findings().pop() {
        let damage = node.log.locate_damage(finding.from).unwrap().unwrap();
        let offsets = damage.offsets.clone();
        let intact = other.log.read_verified(offsets.start, 1 << 20, offsets.end);
        match node.log.repair(damage, intact.unwrap()).await {
            Err(LogError::Busy) => node.manager.checkpoint().await.unwrap(),
            repaired => repaired.unwrap(),
        }
    }
}

#[tokio::test(start_paused = true)]
async fn no_outcome_is_guessed_from_a_corrupt_marker_and_a_repair_restores_it() {
    let other = with_aborts().await;
    let stored = stored_batches(&other.log);
    let at = stored[0].1.len() + stored[1].1.len();
    // Each iteration corrupts one byte of the first marker. The first iteration changes the marker's type, so that it
    // reads as a commit. The second iteration changes the magic byte.
    for byte in [at + 69, at + 16] {
        let damage = |world: &SimWorld| {
            assert!(world.disk.damage(&file(0, "log"), |bytes| bytes[byte] ^= 1));
            CHANGES[0](world);
        };
        let mut node = with_aborts().await.restart_after(damage).await;
        for _ in 0..2 {
            let view = node.log.stable_view(node.log.offsets().log_end);
            let found = node.log.read_aborted(Offset::ZERO..Offset::new(2), view);
            assert!(matches!(found, Err(ReadError::UnknownOutcomes { .. })));
            // Append and restart, so that the second iteration starts from a new snapshot. That snapshot must record
            // that its transactions are unverified.
            node.plain("more");
            node = node.restart().await;
        }
        repair(&node, &other).await;
        node.check();
        node.restart().await.check();
    }
}

#[tokio::test(start_paused = true)]
async fn aborted_records_that_a_repair_brings_back_stay_hidden() {
    let filled = async || {
        let node = Node::new(compacted()).await;
        node.plain("first");
        node.write(1, "a", Abort);
        node.end(1, Abort);
        node.write(1, "b", Commit);
        node.end(1, Commit);
        for _ in 0..80 {
            node.plain("filler");
        }
        node
    };
    let node = filled().await;
    let other = filled().await;
    node.compact().await;
    assert_eq!(node.aborted(0..3), []);
    let zero = |bytes: &mut Vec<u8>| bytes[70..100].fill(0xff);
    assert!(node.world.disk.damage(&file(0, "log"), zero));
    repair(&node, &other).await;
    assert_eq!(node.aborted(0..3), [(1, 1)]);
    node.check();
    node.restart().await.check();
}
