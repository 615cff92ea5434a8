//! Expires the idle producers of all logs, and keeps the producer state within its memory budget.
//!
//! Producers are never rejected for lack of memory. Instead, if the state exceeds the budget, logs with a large
//! producer state get a shorter expiration time. The time is halved repeatedly, but not below [`EXPIRATION_MS_MIN`].
//! Only those logs can then store a batch twice although it was retried within `producer.id.expiration.ms` (I7).

use std::collections::VecDeque;
use std::sync::Arc;

use chronik_io::task::blocking;

use super::LogManager;
use crate::log::PartitionLog;

/// The shortest expiration under memory pressure: thirty times the default of `delivery.timeout.ms`.
const EXPIRATION_MS_MIN: u64 = 3_600_000;
/// The number of logs that one job on the blocking thread pool checks.
const LOGS_PER_STEP: usize = 256;

impl LogManager {
    /// Expires the idle producers of all logs. This must be called periodically.
    pub async fn expire_producers(&self) {
        let mut expiration_ms = self.maintenance().producer_expiration_ms;
        expire_after(self.all(), expiration_ms).await;
        let (before, budget) = self.producer_memory();
        if before <= budget {
            return;
        }
        let all = self.all().into_iter();
        let large: Vec<_> = blocking(|| all.filter(|log| log.has_many_producers()).collect()).await;
        while self.producer_memory().0 > budget && expiration_ms > EXPIRATION_MS_MIN {
            expiration_ms = (expiration_ms / 2).max(EXPIRATION_MS_MIN);
            expire_after(large.clone(), expiration_ms).await;
        }
        let freed = before.saturating_sub(self.producer_memory().0);
        if freed > 0 {
            tracing::warn!(
                event = "producers_expired_early",
                idle_ms = expiration_ms,
                freed,
                "expired idle producer ids before producer.id.expiration.ms, because their state exceeds its memory \
                 budget; reuse producers, or raise chronik.memory.budget.bytes"
            );
        }
    }

    /// The bytes that producer state takes, and its budget.
    #[must_use]
    pub fn producer_memory(&self) -> (usize, usize) {
        let shared = &*self.shared;
        let budget = shared.options.producer_memory_bytes;
        (shared.producer_memory.bytes(), budget)
    }
}

/// Expires producers on the thread pool, because the holder of a log's lock may be waiting for the disk.
async fn expire_after(logs: Vec<Arc<PartitionLog>>, expiration_ms: u64) {
    let mut unfinished = VecDeque::from(logs);
    while !unfinished.is_empty() {
        let count = unfinished.len().min(LOGS_PER_STEP);
        let mut logs: Vec<_> = unfinished.drain(..count).collect();
        let step = move || {
            logs.retain(|log| !log.expire_producers(expiration_ms));
            logs
        };
        unfinished.extend(blocking(step).await);
    }
}
