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
    /// Whether `aborted` is what the whole log says.
    pub(super) knows_aborted: bool,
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
    /// There are transactions, and which were aborted is not known.
    AskAborted,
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
            if met.header.is_transactional() && !self.knows_aborted {
                return Ok(Step::AskAborted);
            }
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

/// Reads a whole log for the transactions that were aborted.
#[derive(Debug)]
pub(super) struct FindAborted {
    pub(super) walk: Walk,
    pub(super) aborted: Aborted,
}

impl FindAborted {
    /// Reads about a chunk.
    pub(super) fn step(&mut self) -> Result<Step, CleanError> {
        let met = self.walk.next()?;
        if met.is_empty() {
            return Ok(Step::Done);
        }
        let mut bytes = 0;
        for met in met {
            bytes += met.batch.len() as u64;
            if self.aborted.read(&met.header, &met.batch).is_err() {
                let source = &self.walk.sources[met.source];
                return Err(source.corrupt(met.position, "too many aborted transactions"));
            }
        }
        Ok(Step::More(bytes))
    }
}
