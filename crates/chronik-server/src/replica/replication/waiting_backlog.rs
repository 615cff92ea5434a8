//! The backlog that a follower has received and not yet appended.
//!
//! The log admits a backlog only as fast as the disk can sync it beside other appends. Until then the records wait
//! here, while the records of in-sync partitions pass them. Waiting records are not confirmed to the leader, so the
//! flow-control window limits their memory.

use std::collections::{BTreeMap, VecDeque};
use std::pin::Pin;
use std::sync::Arc;

use chronik_log::{BacklogPermit, PartitionLog};

use super::wire::ReplicaFetchPartition;

/// The most responses that wait. The window does not limit those that have offsets but no records.
const RESPONSES_MAX: usize = 1024;

#[derive(Default)]
pub(super) struct WaitingBacklog {
    responses: VecDeque<Response>,
    /// The number of waiting parts, by stream index.
    counts: BTreeMap<u32, usize>,
}

/// The parts of one response that have to wait.
struct Response {
    /// The bytes of records that the connection had received before this response.
    position: u64,
    parts: Vec<ReplicaFetchPartition>,
    /// Is polled only while this response is the oldest.
    admission: Pin<Box<dyn Future<Output = Option<BacklogPermit>> + Send>>,
}

impl WaitingBacklog {
    /// Whether parts of a stream are waiting. Its later parts must then wait too, to stay in order.
    pub(super) fn has_stream(&self, index: u32) -> bool {
        self.counts.contains_key(&index)
    }

    pub(super) fn is_full(&self) -> bool {
        self.responses.len() >= RESPONSES_MAX
    }

    /// Adds the parts of a response. `log` is any log of the node.
    pub(super) fn push(
        &mut self,
        position: u64,
        parts: Vec<ReplicaFetchPartition>,
        log: Arc<PartitionLog>,
    ) {
        for part in &parts {
            *self.counts.entry(part.index).or_default() += 1;
        }
        let bytes = parts.iter().map(|part| part.records.len()).sum();
        let admission = Box::pin(async move {
            match bytes {
                0 => None,
                _ => Some(log.admit_backlog(bytes).await),
            }
        });
        self.responses.push_back(Response {
            position,
            parts,
            admission,
        });
    }

    /// How many of the `received` bytes may be confirmed.
    pub(super) fn confirmable(&self, received: u64) -> u64 {
        self.responses
            .front()
            .map_or(received, |oldest| oldest.position)
    }

    /// Waits until the oldest parts may be appended, and takes them. Dropping the future loses nothing.
    pub(super) async fn next(&mut self) -> (Vec<ReplicaFetchPartition>, Option<BacklogPermit>) {
        let Some(oldest) = self.responses.front_mut() else {
            return std::future::pending().await;
        };
        let permit = oldest.admission.as_mut().await;
        let parts = std::mem::take(&mut oldest.parts);
        self.responses.pop_front();
        for part in &parts {
            match self.counts.get_mut(&part.index) {
                Some(count) if *count > 1 => *count -= 1,
                _ => drop(self.counts.remove(&part.index)),
            }
        }
        (parts, permit)
    }
}
