//! A cached summary of a log's closed segments, so that neither a checkpoint nor a size query has to iterate over all
//! of them.
//!
//! Every change to a closed segment also changes [`State::versions`], which invalidates the summary.

use super::State;
use super::recover::Versions;
use super::segment::Segment;

/// A summary of a log's closed segments.
#[derive(Debug, Default)]
pub(super) struct ClosedSegments {
    versions: Option<Versions>,
    /// `bytes` is the total size of this many segments, starting with the oldest.
    counted: usize,
    bytes: u64,
    /// This many segments, starting with the oldest, have nothing to write or sync.
    synced: usize,
}

impl State {
    /// Bytes of all segments.
    pub(super) fn size_bytes(&mut self) -> u64 {
        let count = self.validate_closed();
        let added = self.segments.range(self.closed.counted..count);
        self.closed.bytes += added.map(|segment| segment.size).sum::<u64>();
        self.closed.counted = count;
        let bytes = self.closed.bytes + self.segments.back().map_or(0, |active| active.size);
        chronik_types::debug_check!(bytes == self.segments.iter().map(|s| s.size).sum::<u64>());
        bytes
    }

    /// The index of the first segment that may have work for a checkpoint.
    pub(super) fn first_unsynced_segment(&mut self) -> usize {
        let count = self.validate_closed();
        let unchecked = self.segments.range(self.closed.synced..count);
        self.closed.synced += unchecked.take_while(|s| is_settled(s)).count();
        chronik_types::debug_check!(self.segments.range(..self.closed.synced).all(is_settled));
        self.closed.synced
    }

    /// Resets the summary if it is stale, and returns the number of closed segments.
    fn validate_closed(&mut self) -> usize {
        let versions = Some(self.versions());
        if self.closed.versions != versions {
            self.closed = ClosedSegments {
                versions,
                ..ClosedSegments::default()
            };
        }
        self.segments.len().saturating_sub(1)
    }
}

fn is_settled(segment: &Segment) -> bool {
    let aborted = segment.aborted.as_ref();
    segment.is_synced() && aborted.is_none_or(|index| index.is_synced())
}
