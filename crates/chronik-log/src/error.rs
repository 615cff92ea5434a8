//! The errors of the log, with one enum per operation.

use std::fmt;
use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};

use chronik_types::{LeaderEpoch, Offset, ProducerEpoch, ProducerId, Sequence, TopicPartition};

/// A failed file operation, with the action and the path.
#[derive(Debug)]
pub struct FileError {
    /// The operation, such as "write".
    pub action: &'static str,
    /// The file or directory.
    pub path: PathBuf,
    /// The operating system's error.
    pub source: io::Error,
}

impl FileError {
    pub(crate) fn new(action: &'static str, path: &Path, source: io::Error) -> Self {
        Self {
            action,
            path: path.to_owned(),
            source,
        }
    }

    /// Whether disk space, a quota or file descriptors ran out. Nothing is corrupt, and the operation can be retried.
    #[must_use]
    pub fn is_full(&self) -> bool {
        self.is_out_of_space() || self.lacks_descriptor()
    }

    /// Whether the process had no file descriptor left.
    pub(crate) fn lacks_descriptor(&self) -> bool {
        chronik_io::is_too_many_open_files(&self.source)
    }

    /// Whether the disk or a quota is full.
    pub(crate) fn is_out_of_space(&self) -> bool {
        chronik_io::is_out_of_space(&self.source)
    }

    /// Whether the device itself failed. Other errors do not indicate corruption, and may be transient.
    #[must_use]
    pub fn is_device_failure(&self) -> bool {
        chronik_io::is_device_error(&self.source)
    }
}

/// Converts an out-of-space error to `None`. Use this for a write that may be skipped on a full disk.
pub(crate) fn unless_out_of_space<T>(
    written: Result<T, FileError>,
) -> Result<Option<T>, FileError> {
    match written {
        Err(error) if error.is_out_of_space() => Ok(None),
        written => written.map(Some),
    }
}

/// Whether a file cannot be opened for writing because of an attribute, as after `chattr +i`.
pub(crate) fn is_immutable(error: &std::io::Error) -> bool {
    const EPERM: i32 = 1;
    error.raw_os_error() == Some(EPERM)
}

/// Tolerates a failure to delete an obsolete file. The failure is logged, and the next start retries the deletion.
pub(crate) fn tolerate_failed_deletion(deleted: Result<(), FileError>) -> Result<(), FileError> {
    match deleted {
        Err(error) if chronik_io::fs::log_refused_deletion(&error.path, &error.source) => Ok(()),
        deleted => deleted,
    }
}

impl fmt::Display for FileError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "cannot {} {}: {}",
            self.action,
            self.path.display(),
            self.source
        )
    }
}

impl std::error::Error for FileError {
    fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
        Some(&self.source)
    }
}

/// Why a data directory's logs cannot be opened.
#[derive(Debug)]
pub enum OpenError {
    /// A file operation failed.
    File(FileError),
    /// The journal was written by a newer release.
    NewerJournal {
        /// The journal file.
        path: PathBuf,
        /// Its format version.
        version: u32,
    },
    /// The journal cannot be read at all.
    DamagedJournal {
        /// The journal file.
        path: PathBuf,
        /// What is wrong.
        reason: String,
    },
}

impl From<FileError> for OpenError {
    fn from(error: FileError) -> Self {
        Self::File(error)
    }
}

impl fmt::Display for OpenError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::File(error) => error.fmt(f),
            Self::NewerJournal { path, version } => write!(
                f,
                "{} has journal format {version}, which this version cannot read; start a newer Chronik",
                path.display()
            ),
            Self::DamagedJournal { path, reason } => {
                write!(f, "{} is corrupt: {reason}", path.display())
            }
        }
    }
}

impl std::error::Error for OpenError {}

/// Why a partition's log cannot be created or changed.
#[derive(Debug)]
pub enum LogError {
    /// The log already exists.
    Exists(TopicPartition),
    /// The log's directory belongs to another topic with the same name, which still exists.
    NameTaken(TopicPartition),
    /// The filesystem is case-insensitive, and another partition already uses the directory. The second field names
    /// that partition.
    CaseConflict(TopicPartition, String),
    /// Recovery found the log corrupt. The reason is in the recovery report.
    Offline(TopicPartition),
    /// The log does not exist.
    NotFound,
    /// The offset is outside the log.
    OutOfRange {
        /// The requested offset.
        asked: Offset,
        /// The log start offset.
        log_start: Offset,
        /// The log end offset (exclusive).
        log_end: Offset,
    },
    /// A truncation, reset, deletion or durability change is in progress.
    Busy,
    /// A file operation failed.
    File(FileError),
    /// A segment is corrupt; the text gives the position and the cause.
    Corrupt(String),
    /// The manager is closed.
    Closed,
}

impl From<FileError> for LogError {
    fn from(error: FileError) -> Self {
        Self::File(error)
    }
}

impl fmt::Display for LogError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Exists(partition) => write!(f, "the log of {partition} exists already"),
            Self::CaseConflict(partition, other) => write!(
                f,
                "{partition} and {other} would share a directory, because the filesystem ignores case; delete one of \
                 the topics"
            ),
            Self::NameTaken(partition) => {
                write!(
                    f,
                    "the directory of {partition} belongs to a different topic"
                )
            }
            Self::Offline(partition) => write!(f, "the log of {partition} is corrupt"),
            Self::NotFound => f.write_str("no such log"),
            Self::OutOfRange {
                asked,
                log_start,
                log_end,
            } => write!(f, "offset {asked} is out of range {log_start}..{log_end}"),
            Self::Busy => {
                f.write_str("the log is being truncated or deleted, or its durability is changing")
            }
            Self::File(error) => error.fmt(f),
            Self::Corrupt(what) => f.write_str(what),
            Self::Closed => f.write_str("the log manager is closed"),
        }
    }
}

impl std::error::Error for LogError {}

/// Why a batch was not appended.
#[derive(Debug)]
pub enum AppendError {
    /// The bytes are malformed. A leader's append requires exactly one batch, and a follower's append requires
    /// consecutive batches.
    Malformed,
    /// A follower's batch, or an import, does not start at the log's end.
    NotContiguous {
        /// The log end offset.
        log_end: Offset,
        /// The batch's base offset.
        base_offset: Offset,
    },
    /// An idempotent producer's batch does not have the next expected sequence number.
    OutOfOrderSequence {
        /// The producer.
        producer_id: ProducerId,
        /// The next valid sequence number.
        expected: Sequence,
        /// The batch's base sequence.
        got: Sequence,
    },
    /// A newer instance of this idempotent producer has already written to the log.
    InvalidProducerEpoch {
        /// The producer.
        producer_id: ProducerId,
        /// The newest epoch seen.
        current: ProducerEpoch,
        /// The batch's epoch.
        got: ProducerEpoch,
    },
    /// The batch does not match its producer's transaction state. Either a transactional batch belongs to an unverified
    /// transaction, or a producer with an open transaction sent a non-transactional batch.
    InvalidTxnState {
        /// The producer.
        producer_id: ProducerId,
        /// Whether the batch is transactional.
        is_transactional: bool,
    },
    /// A newer transaction coordinator has written a marker for the producer.
    CoordinatorFenced {
        /// The producer.
        producer_id: ProducerId,
        /// The newest coordinator epoch seen.
        current: i32,
        /// The marker's coordinator epoch.
        got: i32,
    },
    /// The log has seen a newer leader epoch.
    StaleLeaderEpoch {
        /// The log's latest leader epoch.
        latest: LeaderEpoch,
    },
    /// The batch is larger than a segment may be.
    LargerThanSegment {
        /// Bytes of the batch.
        bytes: u64,
        /// `segment.bytes`.
        max: u64,
    },
    /// The disk is full, and no part of the batch was written.
    Storage(FileError),
    /// The node is stopping because the disk failed.
    Fatal,
    /// A truncation, reset, deletion or durability change is in progress.
    Busy,
    /// The log was deleted or is closed.
    Closed,
}

impl fmt::Display for AppendError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Malformed => f.write_str("not a valid record batch"),
            Self::NotContiguous {
                log_end,
                base_offset,
            } => write!(
                f,
                "the batch's base offset {base_offset} does not match the log end offset {log_end}"
            ),
            Self::OutOfOrderSequence {
                producer_id,
                expected,
                got,
            } => write!(
                f,
                "out-of-order sequence number: producer {producer_id} sent {}, expected {}",
                got.get(),
                expected.get()
            ),
            Self::InvalidProducerEpoch {
                producer_id,
                current,
                got,
            } => write!(
                f,
                "producer {producer_id} is fenced: its epoch {got} is older than {current}"
            ),
            Self::InvalidTxnState {
                producer_id,
                is_transactional: true,
            } => write!(
                f,
                "producer {producer_id} has no ongoing transaction with this partition"
            ),
            Self::InvalidTxnState {
                producer_id,
                is_transactional: false,
            } => write!(
                f,
                "producer {producer_id} has an open transaction, but the batch is not transactional"
            ),
            Self::CoordinatorFenced {
                producer_id,
                current,
                got,
            } => write!(
                f,
                "the coordinator of producer {producer_id} is fenced: its epoch {got} is older than {current}"
            ),
            Self::StaleLeaderEpoch { latest } => {
                write!(f, "stale leader epoch: the log has leader epoch {latest}")
            }
            Self::LargerThanSegment { bytes, max } => write!(
                f,
                "a batch of {bytes} bytes exceeds segment.bytes, which is {max}"
            ),
            Self::Storage(error) => error.fmt(f),
            Self::Fatal => f.write_str("the node is exiting because its disk failed"),
            Self::Busy => {
                f.write_str("the log is being truncated or deleted, or its durability is changing")
            }
            Self::Closed => f.write_str("the log is closed"),
        }
    }
}

impl std::error::Error for AppendError {}

/// Why a range could not be read.
#[derive(Debug)]
pub enum ReadError {
    /// The offset is below the log start offset or above the log end offset.
    OutOfRange {
        /// The requested offset.
        asked: Offset,
        /// The log start offset.
        log_start: Offset,
        /// The log end offset (exclusive).
        log_end: Offset,
    },
    /// The outcome of some transactions in the range is unknown, because their commit or abort markers may have been in
    /// corrupt batches.
    UnknownOutcomes {
        /// The partition's directory.
        path: PathBuf,
        /// The affected offsets.
        offsets: Range<Offset>,
    },
    /// A segment is corrupt.
    Corrupt {
        /// The file.
        path: PathBuf,
        /// The position at which a valid batch was expected but not found.
        position: u64,
    },
    /// A file operation failed.
    File(FileError),
    /// The log was deleted.
    Closed,
}

impl From<FileError> for ReadError {
    fn from(error: FileError) -> Self {
        Self::File(error)
    }
}

impl fmt::Display for ReadError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::OutOfRange {
                asked,
                log_start,
                log_end,
            } => write!(f, "offset {asked} is out of range {log_start}..{log_end}"),
            Self::UnknownOutcomes { path, offsets } => write!(
                f,
                "{}: the outcome of transactions at offsets {}..{} is unknown until corrupt batches are repaired",
                path.display(),
                offsets.start,
                offsets.end
            ),
            Self::Corrupt { path, position } => {
                write!(
                    f,
                    "{} is corrupt: no valid batch at byte {position}",
                    path.display()
                )
            }
            Self::File(error) => error.fmt(f),
            Self::Closed => f.write_str("the log is closed"),
        }
    }
}

impl std::error::Error for ReadError {}
