//! The state in which the previous process left the data directory. The broker reports this state when it registers.

use std::sync::atomic::{AtomicBool, Ordering};

use chronik_types::{BrokerEpoch, PartitionId, TopicId};

/// The results of log recovery that the controller needs in order to choose leaders.
pub(crate) struct PreviousRun {
    /// The previous process's broker epoch, if it stopped cleanly.
    pub(super) broker_epoch: Option<BrokerEpoch>,
    /// Partitions whose logs were found damaged during recovery.
    pub(super) damaged: Vec<(TopicId, PartitionId)>,
    /// Partitions whose newest records may have been lost in a crash.
    pub(super) unsynced: Vec<(TopicId, PartitionId)>,
    /// Whether this process has sent a registration, which the controller may have committed.
    is_reported: AtomicBool,
}

impl PreviousRun {
    pub(crate) fn new(
        broker_epoch: Option<BrokerEpoch>,
        damaged: Vec<(TopicId, PartitionId)>,
        unsynced: Vec<(TopicId, PartitionId)>,
    ) -> Self {
        Self {
            broker_epoch,
            damaged,
            unsynced,
            is_reported: AtomicBool::new(false),
        }
    }

    /// Called before a registration is sent.
    pub(super) fn mark_reported(&self) {
        self.is_reported.store(true, Ordering::Relaxed);
    }

    /// Returns the previous process's broker epoch. Returns `None` once this process has sent a registration, because
    /// the registration may have replaced that epoch.
    pub(crate) fn unreplaced_broker_epoch(&self) -> Option<BrokerEpoch> {
        let is_reported = self.is_reported.load(Ordering::Relaxed);
        self.broker_epoch.filter(|_| !is_reported)
    }
}
