//! The handle through which the marker sender reaches one shard. A handle is valid for one term, which is an unbroken
//! period in which this node is the shard's coordinator.

use std::sync::{Arc, Weak};

use chronik_coordinator::transaction::{PreparedTransaction, Reply, Request, TransactionShard};
use chronik_types::{ErrorCode, LeaderEpoch};
use tokio::sync::oneshot;

use super::super::Shard;
use super::super::shard::Command;
use super::{TransactionCoordinator, unexpected};

/// A weak handle to a shard. The handle does not keep the shard running, and is valid for one coordinator term only. It
/// must never reach the shard of a later term, because that shard reuses the same sequence numbers for other
/// transactions.
#[derive(Clone)]
pub(crate) struct MarkerSource {
    shard: Weak<Shard<TransactionShard>>,
    /// The coordinator epoch that is written into each marker. A partition refuses a marker if the partition has
    /// already seen a newer coordinator epoch.
    pub(crate) coordinator_epoch: LeaderEpoch,
}

impl PartialEq for MarkerSource {
    fn eq(&self, other: &Self) -> bool {
        self.shard.ptr_eq(&other.shard)
    }
}

impl TransactionCoordinator {
    /// A handle to each shard that this node serves.
    pub(crate) fn marker_sources(&self) -> Vec<MarkerSource> {
        let shards = self.runtime.lock_read();
        let sources = shards.values().map(|shard| MarkerSource {
            shard: Arc::downgrade(shard),
            coordinator_epoch: shard.since,
        });
        sources.collect()
    }
}

impl MarkerSource {
    /// Waits for committed prepare records with a sequence number above `after`. Returns `None` once the term has
    /// ended.
    pub(crate) async fn take(&self, after: u64) -> Option<Vec<PreparedTransaction>> {
        loop {
            match self.submit(Request::TakeMarkers { after }).await? {
                Ok(Reply::Markers(transactions)) => return Some(transactions),
                Ok(Reply::Failed(_)) | Err(ErrorCode::NotCoordinator) => return None,
                Ok(other) => unexpected(&other),
                // The prepare records are not committed yet, so send the request again.
                Err(_) => {}
            }
        }
    }

    /// Reports that a transaction's marker has been written to all partitions of the transaction.
    pub(crate) async fn complete(&self, sequence: u64) {
        // The result is ignored: if this node is no longer the coordinator, the next coordinator sends the markers
        // again.
        self.submit(Request::MarkersWritten { sequence }).await;
    }

    /// Sends a request to the shard. If the shard is loading, the request waits in its queue.
    async fn submit(&self, request: Request) -> Option<Result<Reply, ErrorCode>> {
        let commands = self.shard.upgrade()?.commands.clone();
        let (respond, response) = oneshot::channel();
        let command = Command::Request(Box::new(request), respond, None, None);
        commands.send(command).await.ok()?;
        drop(commands);
        response.await.ok()
    }
}
