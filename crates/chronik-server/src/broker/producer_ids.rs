//! Hands out producer ids from blocks that the controller granted.
//!
//! A block is allocated in the metadata log before its first id is given away, so no id is given
//! twice, also not after a restart, which simply loses the rest of a block. Keeps I7's premise.

use chronik_controller::AllocateProducerIds;
use chronik_types::{ErrorCode, ProducerId};
use chronik_variants::BrokenVariant;
use tokio::sync::Mutex;

use crate::broker::Broker;

/// Clients wait for their producer id at most this long, in ms.
const TIMEOUT_MS: i32 = 30_000;

/// The rest of the current block.
#[derive(Default)]
pub(crate) struct ProducerIds {
    // An async lock: the next block is fetched while others wait for it.
    block: Mutex<std::ops::Range<i64>>,
}

impl ProducerIds {
    /// An id that nobody had before.
    pub(crate) async fn next(&self, node: &Broker) -> Result<ProducerId, ErrorCode> {
        let mut block = self.block.lock().await;
        if block.is_empty() {
            let broker_epoch = node
                .broker_epoch()
                .ok_or(ErrorCode::CoordinatorLoadInProgress)?;
            let request = AllocateProducerIds(node.config.node_id, broker_epoch);
            let granted = node.submit(request, TIMEOUT_MS).await;
            // The id is a coordinator's to give in the client's eyes.
            let granted = granted.map_err(|_| ErrorCode::CoordinatorLoadInProgress)?;
            let granted = granted.map_err(|error| error.code)?;
            let end = ProducerId::new(granted.start.get() + i64::from(granted.len));
            // An older copy of the metadata grants a block again. A log would take a new producer's batches for duplicates.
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
