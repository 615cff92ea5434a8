//! How the manager's tasks call the server: for durable offsets and for high watermarks.

use std::sync::{Arc, Weak};

use chronik_io::sync::Mutex;
use chronik_types::Offset;

use crate::log::{PartitionLog, ReplicaStanding};

/// Called after each group commit.
pub trait DurableListener: std::fmt::Debug + Send + Sync {
    /// These logs' durable ends have moved forward to the given offsets (exclusive). Called on
    /// the journal's task, without locks: it must not block.
    fn on_durable(&self, advanced: &[(Arc<PartitionLog>, Offset)]);
}

/// Supplies a log's high watermark and compaction limit.
pub trait StableOffsets: std::fmt::Debug + Send + Sync {
    /// The high watermark (exclusive), from which the log derives its last stable offset, or `None` while this node
    /// does not know it. Compaction stays below it. Called without locks.
    fn stable_end(&self, log: &PartitionLog) -> Option<Offset>;

    /// The offset at which compaction must stop. It is below the high watermark if a reader still needs every record
    /// from an earlier offset on. Called without locks.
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

    /// Up to where a log may be compacted (exclusive); `None` if that is not known now.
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
