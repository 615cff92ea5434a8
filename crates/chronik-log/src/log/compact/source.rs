//! Reads closed segments batch by batch, and verifies every batch so that compaction never rewrites corrupt data.

use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;

use bytes::Bytes;
use chronik_io::fs::{Disk, File, OpenMode, read_up_to};
use chronik_protocol::BatchError;
use chronik_types::Offset;

use crate::batch::{Header, headers};
use crate::error::{FileError, LogError};
use crate::index::open_if_exists;

/// Bytes read at a time; a larger batch is read whole.
pub(super) const CHUNK_BYTES: usize = 1 << 20;

/// Why a log was not compacted.
#[derive(Debug)]
pub(crate) enum CleanError {
    /// A file operation failed.
    File(FileError),
    /// A segment is corrupt.
    Corrupt(Corruption),
    /// The log was truncated, deleted or closed during the pass. This is not a fault.
    Changed,
}

/// What is wrong with a segment.
#[derive(Debug)]
pub(crate) struct Corruption {
    /// The segment's base offset.
    pub(super) segment: Offset,
    path: PathBuf,
    position: u64,
    reason: String,
}

impl From<FileError> for CleanError {
    fn from(error: FileError) -> Self {
        Self::File(error)
    }
}

impl From<CleanError> for LogError {
    fn from(error: CleanError) -> Self {
        match error {
            CleanError::File(error) => Self::File(error),
            CleanError::Changed => Self::Busy,
            CleanError::Corrupt(corruption) => Self::Corrupt(corruption.to_string()),
        }
    }
}

impl fmt::Display for CleanError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::File(error) => error.fmt(f),
            Self::Corrupt(corruption) => corruption.fmt(f),
            Self::Changed => f.write_str("the log changed during compaction"),
        }
    }
}

impl fmt::Display for Corruption {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let path = self.path.display();
        let position = self.position;
        write!(f, "{path}: byte {position}: {}", self.reason)
    }
}

/// A segment's file as it was when the pass was planned. It is opened only when the pass reaches it, because a log may
/// have more segments than there are file descriptors.
#[derive(Clone, Debug)]
pub(super) struct Source {
    pub(super) base: Offset,
    pub(super) path: PathBuf,
    /// Bytes of whole batches.
    pub(super) size: u64,
    /// The offset at which the segment's last batch must end. It is checked so that compaction does not hide a missing
    /// segment.
    pub(super) required_end: Option<Offset>,
}

impl Source {
    pub(super) fn corrupt(&self, position: u64, reason: impl Into<String>) -> CleanError {
        CleanError::Corrupt(Corruption {
            segment: self.base,
            path: self.path.clone(),
            position,
            reason: reason.into(),
        })
    }

    pub(super) fn malformed(&self, position: u64, error: &BatchError) -> CleanError {
        self.corrupt(position, error.to_string())
    }

    fn open(&self, disk: &dyn Disk) -> Result<Arc<dyn File>, CleanError> {
        let file = open_if_exists(disk, &self.path, OpenMode::Read)?;
        file.ok_or(CleanError::Changed)
    }

    /// Reads whole batches from `position` on, at least one.
    fn read(&self, file: &dyn File, position: u64) -> Result<Bytes, CleanError> {
        let left = usize::try_from(self.size - position).unwrap_or(usize::MAX);
        let mut want = CHUNK_BYTES.min(left);
        loop {
            let bytes = read_up_to(file, position, want)
                .map_err(|e| FileError::new("read", &self.path, e))?;
            let whole: usize = headers(&bytes).map(|(_, header)| header.size).sum();
            if whole > 0 {
                return Ok(bytes.slice(..whole));
            }
            match Header::parse(&bytes) {
                Some(header) if header.size > want && header.size <= left => want = header.size,
                Some(_) => return Err(self.corrupt(position, "truncated batch")),
                None => return Err(self.corrupt(position, "invalid batch header")),
            }
        }
    }
}

/// Reads the segments in order, one chunk at a time.
#[derive(Debug)]
pub(super) struct Walk {
    pub(super) sources: Vec<Source>,
    disk: Arc<dyn Disk>,
    at: usize,
    file: Option<Arc<dyn File>>,
    position: u64,
    /// Where the last batch ended.
    end: Offset,
}

/// A batch that was read. `source` is an index into the list of source segments, and `position` is the batch's position
/// in that segment's file.
pub(super) struct ScannedBatch {
    pub(super) source: usize,
    pub(super) position: u64,
    pub(super) header: Header,
    pub(super) batch: Bytes,
}

impl Walk {
    pub(super) fn new(disk: &Arc<dyn Disk>, sources: Vec<Source>) -> Self {
        Self {
            sources,
            disk: Arc::clone(disk),
            at: 0,
            file: None,
            position: 0,
            end: Offset::ZERO,
        }
    }

    /// Returns the next batches, all from one segment. The result is empty at the end.
    pub(super) fn next(&mut self) -> Result<Vec<ScannedBatch>, CleanError> {
        while let Some(source) = self.sources.get(self.at) {
            if self.position >= source.size {
                if let Some(end) = source.required_end.filter(|end| self.end < *end) {
                    return Err(source.corrupt(
                        source.size,
                        format!("records are missing before offset {end}"),
                    ));
                }
                self.at += 1;
                self.position = 0;
                self.file = None;
                continue;
            }
            let file = match &self.file {
                Some(file) => Arc::clone(file),
                None => source.open(&*self.disk)?,
            };
            let bytes = source.read(&*file, self.position)?;
            let next = self.position + bytes.len() as u64;
            if next < source.size {
                file.will_need(next, (source.size - next).min(CHUNK_BYTES as u64));
            }
            self.file = Some(file);
            let mut scanned = Vec::new();
            for (at, header) in headers(&bytes) {
                let position = self.position + at as u64;
                let batch = bytes.slice(at..at + header.size);
                if !header.checksum_matches(&batch) {
                    return Err(source.corrupt(position, "batch checksum mismatch"));
                }
                if header.base_offset < self.end.max(source.base) {
                    let reason = format!(
                        "offset {} is out of order: expected at least {}",
                        header.base_offset, self.end
                    );
                    return Err(source.corrupt(position, reason));
                }
                self.end = header.next_offset();
                scanned.push(ScannedBatch {
                    source: self.at,
                    position,
                    header,
                    batch,
                });
            }
            self.position += bytes.len() as u64;
            return Ok(scanned);
        }
        Ok(Vec::new())
    }
}
