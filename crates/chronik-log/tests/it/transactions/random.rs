//! Runs random transactions, truncations, deletions, compactions and power cuts. After each operation, the test checks
//! the last stable offset and `read_committed` reads against the batches in the log (I8). It checks the producers'
//! sequences in the same way (I7).

use std::collections::BTreeMap;

use chronik_io::Rng;
use chronik_log::{AppendError, LogConfig, LogManagerOptions, MaintenanceOptions};
use chronik_types::{Durability, Offset, TransactionResult, TransactionVersion};
use proptest::prelude::*;

use super::fixture::*;
use crate::compact::manual_cleaner;
use crate::support::SimWorld;

#[derive(Clone, Copy, Debug)]
enum Op {
    /// A write with a producer id and a key. If it opens a transaction, the flag decides whether that transaction
    /// commits.
    Write(i64, u8, bool),
    End(i64),
    /// Aborts enough transactions to fill a block of the index.
    AbortMany(i64),
    Plain(u8),
    Truncate(i64),
    DeleteTenths(i64),
    Reset,
    Compact,
    Checkpoint,
}

fn op() -> impl Strategy<Value = Op> {
    let id = 0..4_i64;
    let key = 0..6_u8;
    prop_oneof![
        40 => (id.clone(), key.clone(), any::<bool>()).prop_map(|(id, key, c)| Op::Write(id, key, c)),
        30 => id.clone().prop_map(Op::End),
        1 => id.prop_map(Op::AbortMany),
        8 => key.prop_map(Op::Plain),
        4 => (1..9_i64).prop_map(Op::Truncate),
        // Larger truncations reach back into earlier segments and their snapshots.
        2 => (9..60_i64).prop_map(Op::Truncate),
        2 => (0..8_i64).prop_map(Op::DeleteTenths),
        1 => Just(Op::Reset),
        5 => Just(Op::Compact),
        5 => Just(Op::Checkpoint),
    ]
}

/// The test's transaction coordinator, whose state survives the power cuts.
#[derive(Default)]
struct Coordinator {
    /// The outcome of each record's transaction, by the offset of the record.
    decided: BTreeMap<Offset, TransactionResult>,
    /// Compaction has relied on the records below this offset, so the test never truncates them.
    high_watermark: Offset,
}

impl Coordinator {
    /// Returns the planned outcome of the producer's open transaction.
    fn result(&mut self, node: &Node, id: i64) -> Option<TransactionResult> {
        self.decided.split_off(&node.log.offsets().log_end);
        let known = node.log.producers().into_iter().find(|p| p.id.get() == id);
        let first = known?.txn_first_offset?;
        Some(self.decided[&first])
    }

    fn write(&mut self, node: &Node, id: i64, key: u8, commits: bool) -> Result<(), AppendError> {
        let open = self.result(node, id);
        let result = open.unwrap_or_else(|| TransactionResult::from_committed(commits));
        let at = node.log.offsets().log_end;
        self.decided.insert(at, result);
        node.try_write(id, &key.to_string(), result).map(drop)
    }

    fn end(&mut self, node: &Node, id: i64) -> Result<(), AppendError> {
        let result = self.result(node, id).unwrap_or(TransactionResult::Abort);
        let marker = marker(id, 0, result, TransactionVersion::V1);
        node.mark(marker).map(drop)
    }

    /// Runs one operation, and returns whether it succeeded.
    async fn run(&mut self, node: &Node, op: Op) -> bool {
        let log = &node.log;
        let offsets = node.log.offsets();
        let start = offsets.log_start;
        let end = offsets.log_end;
        match op {
            Op::Write(id, key, commits) => self.write(node, id, key, commits).is_ok(),
            Op::End(id) => self.end(node, id).is_ok(),
            Op::AbortMany(id) => (0..140)
                .all(|_| self.write(node, id, 0, false).is_ok() && self.end(node, id).is_ok()),
            Op::Plain(key) => node.try_plain(&key.to_string()).is_ok(),
            Op::Truncate(back) => {
                let to = Offset::new(end.get() - back).max(self.high_watermark);
                log.truncate(to.max(start)).await.is_ok() && sync_removals(node).await
            }
            Op::DeleteTenths(tenths) => {
                let start = start.plus((end.get() - start.get()) * tenths / 10);
                log.set_log_start(start).await.is_ok()
            }
            Op::Reset => log.reset(end.plus(10)).await.is_ok(),
            Op::Compact => self.compact(node).await,
            Op::Checkpoint => node.manager.checkpoint().await.is_ok(),
        }
    }

    async fn compact(&mut self, node: &Node) -> bool {
        if !matches!(node.log.flush_to_disk().await, Ok(true)) {
            return false;
        }
        self.high_watermark = node.log.offsets().log_end;
        let key = node.log.key();
        let before = with_power(node, latest_values);
        let mut cleaned = node.manager.clean(key.topic_id, key.partition).await;
        // A pass ends early if background work changes the log under it. The cleaner then runs another pass.
        if matches!(cleaned, Err(chronik_log::LogError::Busy)) {
            cleaned = node.manager.clean(key.topic_id, key.partition).await;
        }
        if let Some(after) = with_power(node, latest_values) {
            assert_eq!(Some(after), before);
        }
        cleaned.is_ok()
    }
}

/// Syncs the log if it is `quorum-memory`, so that a power cut cannot bring back truncated records. In a cluster,
/// replication would truncate such records again. In this test, the records would remain although the test's
/// coordinator has forgotten their transactions.
async fn sync_removals(node: &Node) -> bool {
    node.log.durability() == Durability::QuorumFsync || node.log.flush_to_disk().await.is_ok()
}

/// Runs `read` while the scheduled power cut is suspended, so that a background thread cannot trigger the cut during
/// the read. Returns `None` if the power is already cut.
fn with_power<T>(node: &Node, read: impl FnOnce(&Node) -> T) -> Option<T> {
    let disk = &node.world.disk;
    let ops_left = disk.cancel_crash()?;
    let value = read(node);
    disk.crash_after_ops(ops_left);
    Some(value)
}

/// Returns the offset of each key's last committed record.
fn latest_values(node: &Node) -> BTreeMap<String, i64> {
    let consumed = node.consume(node.log.offsets().log_start, 1 << 20);
    let by_key = consumed.into_iter().map(|(offset, (key, _))| (key, offset));
    by_key.collect()
}

/// Checks each producer that has data in the log. The sequence in the producer state must match the producer's last
/// batch in the log.
fn check_sequences(node: &Node) {
    let stored = stored_batches(&node.log);
    let headers = stored.iter().map(|(header, _)| header);
    let data = headers.filter(|header| header.is_transactional() && !header.is_control());
    let expected: BTreeMap<_, _> = data
        .map(|header| (header.producer_id, header.base_sequence))
        .collect();
    let known = node.log.producers();
    for (id, sequence) in expected {
        let known = known.iter().find(|known| known.id.get() == id);
        let last = known.and_then(|known| known.last_sequence);
        assert_eq!(last.map(|last| last.get()), Some(sequence), "producer {id}");
    }
}

async fn run(rounds: Vec<(Vec<Op>, u64)>, seed: u64) {
    let config = LogConfig {
        cleanup_compact: seed & 1 == 0,
        delete_retention_ms: 0,
        segment_bytes: if seed & 6 == 0 { 30_000 } else { 900 },
        index_interval_bytes: 300,
        ..LogConfig::default()
    };
    let durability = match seed & 24 {
        0 => Durability::QuorumMemory,
        _ => Durability::QuorumFsync,
    };
    let options = LogManagerOptions {
        maintenance: MaintenanceOptions {
            cleaner_bytes_per_second: None,
            ..MaintenanceOptions::default()
        },
        // With this value, the snapshot of a few producers counts as large.
        index_sync_bytes: 600,
        bypass_bytes: (seed & 32 == 0).then_some(1),
        ..manual_cleaner()
    };
    let mut world = SimWorld::new();
    let rng = Rng::seeded(seed);
    let mut coordinator = Coordinator::default();
    for (ops, cut_at) in rounds.into_iter().chain([(Vec::new(), 1)]) {
        let node = Node::open(world, durability, config.clone(), options.clone()).await;
        node.check();
        check_sequences(&node);
        assert!(sync_removals(&node).await);
        let disk = node.world.disk.clone();
        disk.crash_after_ops(cut_at);
        for op in ops {
            let is_done = tokio::select! {
                is_done = coordinator.run(&node, op) => is_done,
                () = disk.stopped() => false,
            };
            if disk.is_stopped() {
                break;
            }
            assert!(is_done, "{op:?}");
            if matches!(op, Op::Truncate(_) | Op::DeleteTenths(_) | Op::Compact) {
                with_power(&node, Node::check);
                with_power(&node, check_sequences);
            }
        }
        world = node.world;
        drop((node.manager, node.log));
        disk.crash(&rng);
    }
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: std::env::var("CHRONIK_LOG_CASES").ok().and_then(|n| n.parse().ok()).unwrap_or(50),
        max_shrink_iters: 400,
        failure_persistence: None,
        ..ProptestConfig::default()
    })]
    #[test]
    fn read_committed_returns_exactly_the_committed_records_whatever_happens_to_the_log(
        rounds in proptest::collection::vec((proptest::collection::vec(op(), 1..90), 1..600_u64), 1..4),
        seed in any::<u64>(),
    ) {
        let mut runtime = tokio::runtime::Builder::new_current_thread();
        runtime.enable_time().start_paused(true).build().unwrap().block_on(run(rounds, seed));
    }
}
