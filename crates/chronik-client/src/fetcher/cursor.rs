//! How far one partition has been read.

use std::ops::Range;

use bytes::Bytes;
use chronik_protocol::{BatchError, BatchHeader};
use chronik_types::Offset;

/// The read state of one partition. Invariant: `position` never decreases.
#[derive(Debug)]
pub(super) struct Cursor {
    /// The next offset to read.
    pub(super) position: Offset,
    /// The offset at which reading stops (exclusive), or `None` to read forever.
    stop: Option<Offset>,
    pub(super) high_watermark: Option<Offset>,
    pub(super) last_stable_offset: Option<Offset>,
    /// Whether a fetch for this partition is in flight.
    pub(super) in_flight: bool,
    /// The number of fetched batches that are not decompressed yet.
    pub(super) buffered: usize,
    /// The smallest range that covers all offsets at which the log had no record.
    pub(super) missing: Option<Range<Offset>>,
}

impl Cursor {
    pub(super) fn new(position: Offset, stop: Option<Offset>) -> Self {
        Self {
            position,
            stop,
            high_watermark: None,
            last_stable_offset: None,
            in_flight: false,
            buffered: 0,
            missing: None,
        }
    }

    pub(super) fn is_done(&self) -> bool {
        self.stop.is_some_and(|stop| self.position >= stop)
    }

    /// Whether the partition is ready for another fetch.
    pub(super) fn needs_fetch(&self) -> bool {
        !self.in_flight && self.buffered == 0 && !self.is_done()
    }

    /// Advances to `offset`, and records the skipped offsets as missing from the log.
    pub(super) fn skip_to(&mut self, offset: Offset) {
        if offset > self.position {
            self.missing.get_or_insert(self.position..offset).end = offset;
            self.position = offset;
        }
    }

    /// Advances past a batch without decoding it. Any gap before the batch is recorded as missing. If the batch is
    /// empty, its own offsets are recorded as missing too, unless it is the gap that follows a recovery.
    pub(super) fn pass(&mut self, header: &BatchHeader) {
        self.skip_to(Offset::new(
            if header.count == 0 && header.last_offset_delta != chronik_protocol::RECOVERY_GAP - 1 {
                header.next_offset()
            } else {
                header.base_offset
            },
        ));
        self.position = self.position.max(Offset::new(header.next_offset()));
    }
}

/// Checks the CRC of exactly one batch.
pub fn check_crc(header: &BatchHeader, batch: &Bytes) -> Result<(), BatchError> {
    const ATTRIBUTES_AT: usize = 21;
    let covered = batch.get(ATTRIBUTES_AT..).unwrap_or_default();
    let computed = crc_fast::crc32_iscsi(covered);
    if computed == header.crc {
        return Ok(());
    }
    Err(BatchError::Crc {
        stored: header.crc,
        computed,
    })
}
