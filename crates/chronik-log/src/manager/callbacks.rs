//! The callbacks through which the manager's tasks report durable offsets to the server, and ask it for high
//! watermarks.

use std::sync::{Arc, Weak};

use chronik_io::sync::Mutex;
use chronik_types::Offset;

use crate::log::{PartitionLog, ReplicaStanding};

/// Called after each group commit.
pub trait DurableListener: std::fmt::Debug + Send + Sync {
    /// Reports that the durable end offsets of these logs have advanced to the given offsets (exclusive). This method
    /// is called on the journal's task with no lock held, and must not block.
    fn on_durable(&self, advanced: &[(Arc<PartitionLog>, Offset)]);
}

/// Supplies a log's high watermark and compaction limit.
pub trait StableOffsets: std::fmt::Debug + Send + Sync {
    /// Returns the high watermark (exclusive), or `None` if this node does not know it at the moment. The log derives
    /// its last stable offset from the high watermark, and compaction stays below the high watermark. Called without
    /// locks.
    fn stable_end(&self, log: &PartitionLog) -> Option<Offset>;

    /// Returns the offset at which compaction must stop. This offset is lower than the high watermark if a reader still
    /// needs some earlier records uncompacted. Called without locks.
    fn cleanable_end(&self, log: &PartitionLog) -> Option<Offset> {
        self.stable_end(log)
    }

    /// How the log relates to the other replicas of its partition. Called without locks.
    fn standing(&self, _log: &PartitionLog) -> ReplicaStanding {
        ReplicaStanding::Sole
    }
}

/// The registered callbacks. They are held weakly, because they may own the logs. No callback is called under a lock.
#[derive(Debug, Default)]
pub(super) struct Callbacks {
    listener: Mutex<Option<Weak<dyn DurableListener>>>,
    stable_offsets: Mutex<Option<Weak<dyn StableOffsets>>>,
}

impl Callbacks {
    pub(super) fn set_listener(&self, listener: Weak<dyn DurableListener>) {
        *self.listener.lock() = Some(listener);
    }

    pub(super) fn notify_listener(&self, advanced: &[(Arc<PartitionLog>, Offset)]) {
        let listener = self.listener.lock().as_ref().and_then(Weak::upgrade);
        if let Some(listener) = listener {
            listener.on_durable(advanced);
        }
    }

    pub(super) fn set_stable_offsets(&self, stable_offsets: Weak<dyn StableOffsets>) {
        *self.stable_offsets.lock() = Some(stable_offsets);
    }

    pub(super) fn standing(&self, log: &PartitionLog) -> ReplicaStanding {
        let source = self.stable_offsets.lock().clone();
        match source.map(|source| source.upgrade()) {
            Some(Some(source)) => source.standing(log),
            Some(None) => ReplicaStanding::Behind,
            None => ReplicaStanding::Sole,
        }
    }

    /// Returns the offset up to which a log may be compacted (exclusive), or `None` if that offset is currently
    /// unknown.
    pub(super) fn cleanable_end(&self, log: &PartitionLog) -> Option<Offset> {
        let source = self.stable_offsets.lock().clone();
        source.map_or_else(
            || self.stable_end(log),
            |source| source.upgrade()?.cleanable_end(log),
        )
    }

    /// See [`StableOffsets::stable_end`].
    pub(super) fn stable_end(&self, log: &PartitionLog) -> Option<Offset> {
        let source = self.stable_offsets.lock().clone();
        match source {
            Some(source) => source.upgrade()?.stable_end(log),
            None => Some(log.offsets().durable_end),
        }
    }
}
