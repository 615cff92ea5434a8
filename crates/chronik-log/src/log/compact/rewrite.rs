//! The second phase of a pass: writes a group of segments through the filter into one new file.

use std::path::PathBuf;
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use chronik_io::fs::File;

use super::filter::{Filter, Verdict};
use super::source::{CleanError, Walk};
use crate::batch::{Batches, Header};
use crate::error::FileError;
use crate::log::Shared;
use crate::log::segment::Segment;

/// The largest size of a log file, because Kafka's index stores positions as i32.
const LOG_BYTES_MAX: u64 = (u32::MAX >> 1) as u64;

/// An open file and its path.
type NamedFile = (PathBuf, Arc<dyn File>);

/// The rewrite of one group of segments into a new segment.
#[derive(Debug)]
pub(super) struct Rewrite {
    pub(super) shared: Arc<Shared>,
    pub(super) walk: Walk,
    pub(super) cleaned: Segment,
    /// `index.interval.bytes`
    pub(super) index_interval: u64,
}

impl Rewrite {
    /// Rewrites about one chunk. Returns the bytes read and written, or `None` at the end.
    pub(super) fn step(&mut self, filter: &mut Filter) -> Result<Option<(u64, u64)>, CleanError> {
        let scanned = self.walk.next()?;
        if scanned.is_empty() {
            self.cleaned.finish(&self.shared)?;
            return Ok(None);
        }
        let mut out = BytesMut::new();
        let mut read = 0;
        for scanned in scanned {
            read += scanned.batch.len() as u64;
            let verdict = filter.evaluate(&scanned.header, &scanned.batch);
            let source = &self.walk.sources[scanned.source];
            match verdict.map_err(|error| source.malformed(scanned.position, &error))? {
                Verdict::Keep => out.extend_from_slice(&scanned.batch),
                Verdict::Replace(batch) => out.extend_from_slice(&batch),
                Verdict::Drop => {}
            }
            if self.cleaned.size + out.len() as u64 > LOG_BYTES_MAX {
                return Err(source.corrupt(
                    scanned.position,
                    "the compacted segment would exceed the maximum segment size",
                ));
            }
        }
        let written = out.len() as u64;
        self.write(out.freeze())?;
        Ok(Some((read, written)))
    }

    fn write(&mut self, bytes: Bytes) -> Result<(), FileError> {
        if bytes.is_empty() {
            return Ok(());
        }
        let batches = Batches::verbatim(bytes);
        let at = self.cleaned.size;
        self.cleaned.write(&self.shared, &batches)?;
        for (header, _) in batches.iter() {
            self.note(&header)?;
        }
        let file = self.cleaned.file_to_write(&self.shared)?;
        // Writeback is spread over the pass, so that the final sync does not have to write everything at once.
        file.start_writeback(at, self.cleaned.size - at);
        Ok(())
    }

    fn note(&mut self, header: &Header) -> Result<(), FileError> {
        self.cleaned.note(&self.shared, header, self.index_interval)
    }

    /// Returns the files to sync. Creates each file that does not exist yet because nothing was written to it.
    pub(super) fn files(&mut self) -> Result<Vec<NamedFile>, FileError> {
        let disk = &*self.shared.env.disk;
        let path = &self.cleaned.path;
        let indexes = [
            self.cleaned.offsets.whole_file(disk)?,
            self.cleaned.times.whole_file(disk)?,
        ];
        let mut files: Vec<_> = indexes.map(|file| (path.clone(), file)).into();
        files.push((path.clone(), self.cleaned.file_to_write(&self.shared)?));
        Ok(files)
    }
}
