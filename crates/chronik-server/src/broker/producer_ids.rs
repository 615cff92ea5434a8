//! Hands out producer ids from blocks that the controller granted.
//!
//! A block is allocated in the metadata log before its first id is handed out, so no id is handed out twice. A restart
//! loses only the unused ids of the current block. Invariant I7 (each sequence number is stored exactly once) relies on
//! unique producer ids.

use chronik_controller::AllocateProducerIds;
use chronik_types::{ErrorCode, ProducerId};
use chronik_variants::BrokenVariant;
use tokio::sync::Mutex;

use crate::broker::Broker;

/// The longest time that a client waits for its producer id, in ms.
const TIMEOUT_MS: i32 = 30_000;

/// The unused ids of the current block.
#[derive(Default)]
pub(crate) struct ProducerIds {
    // The lock is async because it is held while the next block is fetched.
    block: Mutex<std::ops::Range<i64>>,
}

impl ProducerIds {
    /// Returns a producer id that has never been handed out.
    pub(crate) async fn next(&self, node: &Broker) -> Result<ProducerId, ErrorCode> {
        let mut block = self.block.lock().await;
        if block.is_empty() {
            let broker_epoch = node
                .broker_epoch()
                .ok_or(ErrorCode::CoordinatorLoadInProgress)?;
            let request = AllocateProducerIds(node.config.node_id, broker_epoch);
            let granted = node.submit(request, TIMEOUT_MS).await;
            // Clients expect a coordinator to assign the id, so a failure is reported as a coordinator error.
            let granted = granted.map_err(|_| ErrorCode::CoordinatorLoadInProgress)?;
            let granted = granted.map_err(|error| error.code)?;
            let end = ProducerId::new(granted.start.get() + i64::from(granted.len));
            // Skip the ids that already appear in the local logs. The controller can grant a block a second time if the
            // metadata was restored from an older copy. If an id were reused, a log would treat the new producer's
            // batches as duplicates.
            let logs = node.replicas.logs().all();
            let used = logs
                .iter()
                .filter_map(|log| log.last_producer_among(granted.start..end))
                .max()
                .filter(|_| !BrokenVariant::ProducerIdsReused.is_active());
            *block = used.map_or_else(|| granted.start.get(), |id| id.get() + 1)..end.get();
        }
        let id = block.next().ok_or(ErrorCode::CoordinatorLoadInProgress)?;
        Ok(ProducerId::new(id))
    }
}
