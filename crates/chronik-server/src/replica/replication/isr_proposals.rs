//! The queue of ISR changes that leaders propose; `tasks::alter_partition` sends them.
//!
//! A partition has one proposal at a time, so the queue is bounded.

use std::collections::BTreeMap;

use chronik_controller::MAX_RECORDS_PER_USER_REQUEST;
use chronik_io::sync::{Mutex, MutexGuard};
use chronik_replication::IsrProposal;
use chronik_types::CollectBTree;
use tokio::sync::Notify;

use super::TopicIdPartition;

pub(crate) type Waiting = BTreeMap<TopicIdPartition, IsrProposal>;

/// The ISR changes that wait to be sent.
#[derive(Debug, Default)]
pub(crate) struct Proposals {
    waiting: Mutex<Waiting>,
    wake: Notify,
}

impl Proposals {
    fn lock(&self) -> MutexGuard<'_, Waiting> {
        self.waiting.lock()
    }

    pub(crate) fn add(&self, key: TopicIdPartition, proposal: IsrProposal) {
        self.lock().insert(key, proposal);
        self.wake.notify_one();
    }

    /// Waits for a proposal, then takes as many queued proposals as fit in one request.
    pub(crate) async fn take(&self) -> Waiting {
        loop {
            let taken: Waiting = {
                let mut waiting = self.lock();
                let first = std::iter::from_fn(|| waiting.pop_first());
                first.take(MAX_RECORDS_PER_USER_REQUEST).collect_btree()
            };
            if !taken.is_empty() {
                return taken;
            }
            self.wake.notified().await;
        }
    }
}
