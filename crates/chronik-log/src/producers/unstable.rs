//! The transactions that hold back a log's last stable offset. These are the open transactions, and the ended
//! transactions whose marker is not yet below the high watermark. Maintains I8.

use std::collections::{BTreeSet, VecDeque};

use chronik_types::{Offset, ProducerId};

/// The maximum number of unreplicated transactions that are tracked. Above this limit, the two oldest transactions are
/// merged into one entry. Merging is safe, because it can only delay the last stable offset.
const UNREPLICATED_MAX: usize = 1024;

/// A transaction whose marker has been appended.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Ended {
    pub(super) first_offset: Offset,
    pub(super) marker_offset: Offset,
}

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(super) struct UnstableTransactions {
    /// The open transactions, ordered by first offset.
    open: BTreeSet<(Offset, ProducerId)>,
    /// The ended transactions whose markers are not replicated yet. Both the first offsets and the marker offsets
    /// ascend. A transaction is omitted if a transaction that ended later spans its whole offset range, because the
    /// enclosing transaction already holds back the last stable offset.
    unreplicated: VecDeque<Ended>,
}

impl UnstableTransactions {
    pub(super) fn begin(&mut self, producer: ProducerId, first_offset: Offset) {
        self.open.insert((first_offset, producer));
    }

    pub(super) fn end(&mut self, producer: ProducerId, ended: Ended) {
        self.open.remove(&(ended.first_offset, producer));
        self.add_unreplicated(ended);
    }

    pub(super) fn add_unreplicated(&mut self, ended: Ended) {
        let waiting = &mut self.unreplicated;
        waiting.truncate(waiting.partition_point(|old| old.first_offset < ended.first_offset));
        waiting.push_back(ended);
        if waiting.len() > UNREPLICATED_MAX {
            waiting[1].first_offset = waiting[0].first_offset;
            waiting.pop_front();
        }
    }

    /// The open transactions, oldest first.
    pub(super) fn open(&self) -> impl Iterator<Item = (Offset, ProducerId)> {
        self.open.iter().copied()
    }

    pub(super) fn unreplicated(&self) -> &VecDeque<Ended> {
        &self.unreplicated
    }

    /// Forgets the transactions whose markers are below the high watermark.
    pub(super) fn release(&mut self, high_watermark: Offset) {
        let replicated = self.replicated(high_watermark);
        self.unreplicated.drain(..replicated);
    }

    pub(super) fn last_stable_offset(&self, high_watermark: Offset) -> Offset {
        let ended = self.unreplicated.get(self.replicated(high_watermark));
        let ended = ended.map(|ended| ended.first_offset);
        let open = self.open.first().map(|(first_offset, _)| *first_offset);
        let firsts = ended.into_iter().chain(open);
        firsts.fold(high_watermark, Offset::min)
    }

    fn replicated(&self, high_watermark: Offset) -> usize {
        self.unreplicated
            .partition_point(|ended| ended.marker_offset < high_watermark)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_backlog_of_markers_is_bounded_and_never_raises_the_last_stable_offset() {
        let mut unstable = UnstableTransactions::default();
        let count = 3 * UNREPLICATED_MAX as i64;
        for n in 0..count {
            unstable.add_unreplicated(Ended {
                first_offset: Offset::new(2 * n),
                marker_offset: Offset::new(2 * n + 1),
            });
        }
        assert_eq!(unstable.unreplicated().len(), UNREPLICATED_MAX);
        let stable = |at| unstable.last_stable_offset(Offset::new(at)).get();
        assert!((0..2 * count).all(|at| stable(at) <= at - at % 2));
        assert_eq!(stable(2 * count - 1), 2 * count - 2);
        assert_eq!(stable(2 * count), 2 * count);
    }
}
