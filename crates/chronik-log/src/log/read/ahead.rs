//! Loads the records that consumers are about to fetch into the page cache (decision 0009).

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;

use chronik_io::fs::File;
use chronik_types::Offset;

use super::cursor::ReadCursor;
use crate::log::PartitionLog;

/// The most bytes that are requested from the device at once.
const STEP_BYTES: u64 = 256 << 10;
/// The most steps that one caller has in flight. A commit of the journal can wait behind them.
const STEPS_MAX: usize = 4;

/// Bytes of a log that a consumer will read soon.
#[derive(Clone, Debug)]
pub struct UpcomingRead {
    /// The log.
    pub log: Arc<PartitionLog>,
    /// The consumer's offset.
    pub from: Offset,
    /// The file position of `from`, if it is known.
    pub cursor: ReadCursor,
    /// The bytes, counted from the batch that contains `from`. They end with its segment at the latest.
    pub bytes: Range<usize>,
}

/// Loads the bytes in the given order, several ranges at a time, and waits for the device. Stops once the disk is
/// busy. Errors are left to the reads that follow.
pub fn read_ahead(reads: &[UpcomingRead]) {
    let wait = |(file, last): (Arc<dyn File>, u64)| _ = file.read_at(&mut [0], last);
    let mut in_flight = VecDeque::new();
    for read in reads {
        let Some((file, range)) = read.missing() else {
            continue;
        };
        let shared = &read.log.shared;
        for start in range.clone().step_by(STEP_BYTES as usize) {
            if in_flight.len() == STEPS_MAX {
                in_flight.drain(..1).for_each(wait);
            }
            if shared.journal.is_disk_busy(shared.env.clock.now()) {
                return;
            }
            let end = range.end.min(start + STEP_BYTES);
            file.will_need(start, end - start);
            in_flight.push_back((Arc::clone(&file), end - 1));
        }
    }
    in_flight.into_iter().for_each(wait);
}

impl UpcomingRead {
    /// The file and the range in it, unless all of the range is in the page cache.
    fn missing(&self) -> Option<(Arc<dyn File>, Range<u64>)> {
        let log = &self.log;
        let position_of = |cursor: ReadCursor| {
            let mark = log.lock().valid_mark(&cursor, self.from)?;
            Some(mark.position)
        };
        let position = position_of(self.cursor).or_else(|| position_of(log.locate(self.from)?))?;
        let segment = log.find(self.from, Offset::new(i64::MAX)).ok()??;
        let at = |bytes: usize| position.saturating_add(bytes as u64).min(segment.size);
        let range = at(self.bytes.start)..at(self.bytes.end);
        let len = usize::try_from(range.end - range.start).ok()?;
        (len > 0 && !segment.file.is_resident(range.start, len)).then_some((segment.file, range))
    }
}
