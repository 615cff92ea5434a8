//! Finds where the last record that a `read_committed` consumer can read ends. Many consumers never commit past the
//! transaction markers and aborted records that follow it, and that is not a lag.

use chronik_findings::Now;
use chronik_log::{AbortedTransaction, StableView};
use chronik_protocol::BatchHeader;
use chronik_types::Offset;

use super::Partition;

/// The limits of one search. The next search continues where it stopped.
const BATCHES_MAX: usize = 512;
const BYTES_MAX: usize = 8 << 20;
/// Producer state is kept for much longer than this many rounds after a producer's last write.
const RECENT_ROUNDS: i64 = 10;

/// The result of a search: the offsets from `start` up to `end` hold no readable record.
#[derive(Clone, Copy)]
pub(super) struct UnreadableTail {
    pub(super) start: Offset,
    pub(super) end: Offset,
    /// Whether a readable record, or the start of the log, lies directly before `start`.
    is_complete: bool,
    at_ms: i64,
}

impl Partition {
    /// Searches backwards from the last stable offset, skipping what the `previous` search has covered. May wait for
    /// the disk.
    pub(super) fn unreadable_tail(
        &self,
        now: Now,
        view: StableView,
        previous: Option<UnreadableTail>,
    ) -> UnreadableTail {
        let end = view.last_stable_offset;
        let mut tail = UnreadableTail {
            start: end,
            end,
            is_complete: false,
            at_ms: now.ms,
        };
        // A busy log without transactions needs no read: if a marker were new, its producer would still be known.
        if previous.is_some_and(|previous| {
            previous.end < end && now.is_within(RECENT_ROUNDS, previous.at_ms)
        }) && !self.log.has_transactional_producer()
        {
            return UnreadableTail {
                is_complete: true,
                ..tail
            };
        }
        let mut aborted = Vec::new();
        let mut bytes = 0;
        for _ in 0..BATCHES_MAX {
            if let Some(previous) =
                previous.filter(|previous| (previous.start..=previous.end).contains(&tail.start))
            {
                tail.start = previous.start;
                tail.is_complete = previous.is_complete;
            }
            tail.is_complete |= tail.start <= view.log_start;
            if tail.is_complete || bytes > BYTES_MAX {
                break;
            }
            let last = Offset::new(tail.start.get() - 1);
            let Ok(read) = self.log.read(last, 0, end, true) else {
                break;
            };
            bytes += read.batches.len();
            // Compaction may have removed the batch, so that a later one is returned, or none.
            let header = BatchHeader::parse(&read.batches).ok();
            let Some(header) = header.filter(|header| header.base_offset <= last.get()) else {
                tail.start = last;
                continue;
            };
            if header.is_control()
                || header.count == 0
                || self.is_aborted(&header, view, &mut aborted)
            {
                tail.start = Offset::new(header.base_offset);
            } else {
                tail.is_complete = true;
                break;
            }
        }
        tail
    }

    /// Whether a batch belongs to an aborted transaction. `known` holds the result of the last lookup, which usually
    /// covers the preceding batch too.
    fn is_aborted(
        &self,
        header: &BatchHeader,
        view: StableView,
        known: &mut Vec<AbortedTransaction>,
    ) -> bool {
        let offset = Offset::new(header.base_offset);
        if !header.is_transactional() || !view.may_have_aborted(offset) {
            return false;
        }
        let covers = |transaction: &AbortedTransaction| {
            transaction.producer_id.get() == header.producer_id
                && (transaction.first_offset..transaction.last_offset).contains(&offset)
        };
        if !known.iter().any(covers) {
            let offsets = offset..Offset::new(header.last_offset() + 1);
            *known = self
                .log
                .read_aborted(offsets, view)
                .ok()
                .flatten()
                .unwrap_or_default();
        }
        known.iter().any(covers)
    }
}
