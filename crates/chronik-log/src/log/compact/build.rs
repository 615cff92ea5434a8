//! The first reading of a pass: the last offset of every key in the dirty part.

use chronik_protocol::{StoredRecord, for_each_record, read_demand};
use chronik_types::Offset;

use super::offset_map::OffsetMap;
use super::source::{CleanError, Met, Walk};
use super::transactions::Aborted;
use crate::codec_pool::CodecPool;

/// Reads the dirty segments into the map.
#[derive(Debug)]
pub(super) struct Build {
    pub(super) walk: Walk,
    pub(super) codecs: CodecPool,
    pub(super) map: OffsetMap,
    pub(super) aborted: Aborted,
    /// The dirty part begins here.
    pub(super) first: Offset,
    /// The map knows every key of the dirty part below (exclusive).
    pub(super) upto: Offset,
    /// The dirty part ends here (exclusive).
    pub(super) end: Offset,
}

/// How a step ended.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Step {
    /// So many bytes were read; there is more.
    More(u64),
    /// There is nothing more, or the map is full.
    Done,
}

impl Build {
    /// Reads about a chunk.
    pub(super) fn step(&mut self) -> Result<Step, CleanError> {
        let met = self.walk.next()?;
        if met.is_empty() {
            self.upto = self.end;
            return Ok(Step::Done);
        }
        let mut bytes = 0;
        for met in met {
            bytes += met.batch.len() as u64;
            let counts = !met.header.is_control()
                && met.header.next_offset() > self.first
                && !self.aborted.contains(&met.header);
            if counts && !self.put(&met) {
                return Ok(Step::Done);
            }
            self.upto = self.upto.max(met.header.next_offset());
        }
        Ok(Step::More(bytes))
    }

    /// False once the map is full.
    fn put(&mut self, met: &Met) -> bool {
        let (map, upto) = (&mut self.map, &mut self.upto);
        let mut has_room = true;
        // A batch that is read again in a larger lane goes on where it stopped.
        let mut visit = |record: StoredRecord<'_>| {
            let offset = Offset::new(record.offset);
            if !has_room || offset < *upto {
                return;
            }
            has_room = record.key.is_none_or(|key| map.put(key, offset));
            if has_room {
                *upto = offset.next();
            }
        };
        let read = self.codecs.run_blocking(read_demand(&met.batch), |limits| {
            for_each_record(&met.batch, limits, &mut visit)
        });
        // The filter keeps a batch that cannot be read, so the keys read before the error are valid.
        has_room || read.is_err()
    }
}
