//! The errors of this crate, with their details.

use std::fmt;
use std::io;
use std::path::PathBuf;

use chronik_controller::EntryTooLarge;
use chronik_io::MOVE_ASIDE;
use chronik_types::codec::DecodeError;

use crate::types::Member;

/// Why a node cannot start from its directory.
#[derive(Debug)]
pub enum RaftStartError {
    /// The directory cannot be read or written.
    Io {
        /// The operation that failed.
        doing: &'static str,
        /// The affected file or directory.
        path: PathBuf,
        /// The error from the operating system.
        error: io::Error,
    },
    /// The log is corrupt before its end: the bytes differ from those that were written.
    Damaged {
        /// The corrupt file or directory.
        path: PathBuf,
        /// The byte position of the corruption.
        offset: u64,
        /// A description of the corruption.
        why: String,
    },
    /// The log or a snapshot contains a newer format, or a value that is invalid.
    Unreadable {
        /// The file that cannot be decoded.
        path: PathBuf,
        /// The decoding error.
        error: DecodeError,
    },
    /// openraft rejected the stored state.
    Refused(String),
}

impl fmt::Display for RaftStartError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Io { doing, path, error } => {
                write!(f, "cannot {doing} {}: {error}", path.display())
            }
            Self::Damaged { path, offset, why } => write!(
                f,
                "the metadata log is corrupt: {} at byte {offset}: {why}. {MOVE_ASIDE}",
                path.display()
            ),
            Self::Unreadable {
                path,
                error: error @ DecodeError::UnsupportedVersion { .. },
            } => {
                write!(
                    f,
                    "cannot read {}: {error}. If no newer Chronik has run here, the file is corrupt. {MOVE_ASIDE}",
                    path.display()
                )
            }
            Self::Unreadable { path, error } => {
                write!(f, "cannot read {}: {error}", path.display())
            }
            Self::Refused(why) => write!(f, "the metadata log cannot be used: {why}. {MOVE_ASIDE}"),
        }
    }
}

impl std::error::Error for RaftStartError {}

/// Why a proposal failed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ProposeError {
    /// The entry was committed but applied as a no-op, because another metadata change was committed after the image
    /// that the entry was based on (I15).
    Conflict,
    /// This node is no longer the leader of the proposal's term. The outcome is unknown.
    NotLeader {
        /// The current leader, if it is known.
        leader: Option<Member>,
    },
    /// The entry was not appended, because no majority has responded to this leader within its lease, or because the
    /// leader is transferring its leadership.
    Refused,
    /// The entry exceeds the maximum size.
    TooLarge(EntryTooLarge),
    /// A step of the proposal timed out. The outcome is unknown.
    Stalled {
        /// The step that timed out: `persist`, `commit`, `apply` or `answer`.
        step: &'static str,
    },
    /// The node is stopping.
    Stopped,
}

impl fmt::Display for ProposeError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Conflict => f.write_str("a concurrent metadata change was committed first"),
            Self::NotLeader {
                leader: Some(leader),
            } => write!(f, "not the quorum leader; the leader is {leader}"),
            Self::NotLeader { leader: None } => f.write_str("not the quorum leader"),
            Self::Refused => f.write_str("the quorum leader takes no writes at the moment"),
            Self::TooLarge(error) => error.fmt(f),
            Self::Stalled { step } => write!(f, "the {step} step timed out"),
            Self::Stopped => f.write_str("the node is shutting down"),
        }
    }
}

impl std::error::Error for ProposeError {}

/// Why a read barrier failed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ReadBarrierError {
    /// This node is not the leader, or no majority confirmed its leadership.
    NotLeader,
    /// The node is stopping.
    Stopped,
}

impl fmt::Display for ReadBarrierError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::NotLeader => {
                "not the quorum leader, or a majority did not confirm its leadership"
            }
            Self::Stopped => "the node is shutting down",
        })
    }
}

impl std::error::Error for ReadBarrierError {}

/// Why a request from another member was rejected.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RpcError {
    /// The request is addressed to another cluster, node or directory.
    Misdirected(String),
    /// The request cannot be decoded.
    Malformed(DecodeError),
    /// A snapshot chunk is not the expected one, for the given reason. Its sender starts the transfer again.
    UnexpectedChunk(&'static str),
    /// The sender's log lacks committed entries, or has different entries at their indexes.
    DivergedHistory,
    /// The node is stopping.
    Stopped,
}

impl fmt::Display for RpcError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Misdirected(why) => write!(f, "misdirected message: {why}"),
            Self::Malformed(error) => write!(f, "malformed message: {error}"),
            Self::DivergedHistory => {
                f.write_str("the sender's metadata log lacks committed entries")
            }
            Self::UnexpectedChunk(why) => write!(f, "unexpected snapshot chunk: {why}"),
            Self::Stopped => f.write_str("the node is shutting down"),
        }
    }
}

impl std::error::Error for RpcError {}

/// Whether a file operation failed for lack of disk space or file descriptors, so that it may succeed later.
pub(crate) fn is_transient(error: &std::io::Error) -> bool {
    chronik_io::is_out_of_space(error) || chronik_io::is_too_many_open_files(error)
}
