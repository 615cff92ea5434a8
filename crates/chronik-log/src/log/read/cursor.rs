//! A consumer's own position in a log's files. With this position, a waiting fetch can compute its backlog without
//! reading the log.

use chronik_types::Offset;

use super::{Mark, Start, Wanted};
use crate::log::{PartitionLog, State};

/// The file position of a consumer's next record. A cursor is ignored if it was set for a different offset, or if the
/// log was truncated since.
#[derive(Clone, Copy, Debug, Default)]
pub struct ReadCursor {
    mark: Option<Mark>,
    /// Whether the batch at the mark's file position may begin before the mark's offset. If so, a read must not start
    /// from this mark.
    is_within_batch: bool,
}

impl PartitionLog {
    /// Returns the number of bytes from the batch that contains `from` to the end of the log, or `u64::MAX` if that
    /// batch is in a closed segment. Returns `None` if the batch's file position is unknown; [`Self::locate`] or a read
    /// will find it. Does no I/O.
    ///
    /// This also moves the cursor to `from`. To advance the cursor after a read, call it with the offset at which the
    /// read ended.
    pub fn backlog_bytes(&self, from: Offset, cursor: &mut ReadCursor) -> Option<u64> {
        let state = self.lock();
        if state.valid_mark(cursor, from).is_none() {
            *cursor = ReadCursor {
                mark: state.known_position(from),
                is_within_batch: false,
            };
        }
        let active = state.segments.back()?;
        if from < active.base {
            return Some(u64::MAX);
        }
        Some(active.size.saturating_sub(cursor.mark?.position))
    }

    /// Makes the next read at offset `from` start at the cursor's file position. This works even if other readers have
    /// displaced this reader's mark from the log's list of marks.
    pub fn resume(&self, from: Offset, cursor: &ReadCursor) {
        let mut state = self.lock();
        if let Some(mark) = state
            .valid_mark(cursor, from)
            .filter(|_| !cursor.is_within_batch)
        {
            state.mark(from, mark);
        }
    }

    /// Finds the batch that holds `from`. On an error it returns `None`, and the following read reports the error. May
    /// wait for the disk.
    #[must_use]
    pub fn locate(&self, from: Offset) -> Option<ReadCursor> {
        let _waiting = self.shared.env.waiting_for(chronik_io::WaitCause::DiskRead);
        let wanted = Wanted {
            bytes_max: 0,
            upto: Offset::new(i64::MAX),
            at_least_one: false,
            may_wait: true,
            omits_empty_batches: false,
        };
        let segment = self.find(from, wanted.upto).ok()??;
        let base = segment.base;
        let generations = segment.generations;
        let (_, position) = self.read_segment(segment, from, wanted).ok()??;
        Some(ReadCursor {
            mark: Some(Mark {
                next: from,
                base,
                position,
                generations,
            }),
            is_within_batch: true,
        })
    }

    /// Whether a read of this size may have to wait for the device.
    #[must_use]
    pub fn needs_device(&self, from: Offset, bytes_max: usize) -> bool {
        let Ok(Some(segment)) = self.find(from, Offset::new(i64::MAX)) else {
            return false;
        };
        let (Start::At(position) | Start::Behind(position)) = segment.start else {
            return true;
        };
        let left = usize::try_from(segment.size.saturating_sub(position)).unwrap_or(usize::MAX);
        !segment.file.is_resident(position, left.min(bytes_max))
    }
}

impl State {
    pub(super) fn valid_mark(&self, cursor: &ReadCursor, from: Offset) -> Option<Mark> {
        let base = self.segments.get(self.segment_of(from)?)?.base;
        cursor.mark.filter(|mark| {
            mark.next == from && mark.base == base && mark.generations == self.generations()
        })
    }

    fn known_position(&self, from: Offset) -> Option<Mark> {
        let segment = self.segments.get(self.segment_of(from)?)?;
        let position = if from == segment.base {
            0
        } else if from == self.log_end {
            segment.size
        } else {
            return self.marked(from).filter(|mark| mark.base == segment.base);
        };
        Some(Mark {
            next: from,
            base: segment.base,
            position,
            generations: self.generations(),
        })
    }
}
