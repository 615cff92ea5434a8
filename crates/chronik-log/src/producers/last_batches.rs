//! Records the last batch of each producer at one moment. Compaction must keep these batches (I7).

use std::sync::Arc;

use chronik_types::{Offset, ProducerEpoch, ProducerId};
use imbl::OrdMap;

use super::{Producer, Producers};

/// A view of the last batch of each producer. It shares its memory with the producer state that it was taken from.
#[derive(Clone, Debug, Default)]
pub(crate) struct LastBatches(OrdMap<ProducerId, Arc<Producer>>);

impl LastBatches {
    pub(super) fn of(producers: &Producers) -> Self {
        Self(producers.by_id.clone())
    }

    /// Returns a producer's epoch, and the offset of the producer's last data batch. For a producer without data
    /// batches, the offset of the last marker is returned instead. If the offset is `None`, compaction treats every
    /// marker of that epoch as the last batch.
    pub(crate) fn get(&self, id: &ProducerId) -> Option<(&ProducerEpoch, Option<&Offset>)> {
        let known = self.0.get(id)?;
        Some((&known.epoch, known.last_offset()))
    }

    #[cfg(test)]
    pub(crate) fn new() -> Self {
        Self::default()
    }
}

#[cfg(test)]
impl<const N: usize> From<[(ProducerId, (ProducerEpoch, Option<Offset>)); N]> for LastBatches {
    fn from(entries: [(ProducerId, (ProducerEpoch, Option<Offset>)); N]) -> Self {
        let producer = |epoch, last_marker_offset| Producer {
            epoch,
            batches: std::collections::VecDeque::new(),
            last_timestamp: 0,
            seen: 0,
            coordinator_epoch: -1,
            txn_first_offset: None,
            last_marker: 0,
            guards_from: 0,
            last_marker_offset,
        };
        let mut by_id = OrdMap::new();
        for (id, (epoch, last)) in entries {
            by_id.insert(id, Arc::new(producer(epoch, last)));
        }
        Self(by_id)
    }
}
