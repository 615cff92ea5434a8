//! The errors that prevent a node from starting. Their messages tell the operator what to do.

use std::fmt;
use std::path::PathBuf;

use chronik_io::{MOVE_ASIDE, is_device_error};
use chronik_log::{FileError, OpenError};
use chronik_raft::RaftStartError;
use chronik_settings::Endpoint;
use chronik_settings::Voter;
use chronik_types::NodeId;

use crate::metadata::formation;
use crate::net::bind::BindError;
use crate::resources::data_dir::DataDirError;

/// Why a node did not start.
#[derive(Debug)]
pub enum StartError {
    /// The data directory cannot be used.
    DataDir(DataDirError),
    /// The logs cannot be recovered.
    Log(OpenError),
    /// The metadata log cannot be used.
    Metadata(RaftStartError),
    /// The data directory has partitions but no metadata log. Starting with a new metadata log would delete the
    /// partitions.
    NoMetadata(PathBuf),
    /// An address cannot be listened on.
    Bind(BindError),
    /// A SASL setting names a file or a URL that cannot be used.
    Sasl(String),
    /// A URL for alerts is invalid.
    Alerts(String),
    /// The internal listener has no cluster secret but is reachable from other machines. A process on such a machine
    /// could impersonate a node.
    NoSecret(Endpoint),
    /// A key store, a trust store or another TLS setting cannot be used.
    Tls(String),
    /// The data directory is empty, and this node is not in the list of voters.
    NotListed(NodeId, Vec<Voter>),
}

impl fmt::Display for StartError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::DataDir(error @ DataDirError::Io(_, _, cause)) if is_device_error(cause) => {
                write!(f, "{error}. {MOVE_ASIDE}")
            }
            Self::Log(OpenError::File(error)) => with_remedy(f, error, &error.source),
            Self::Metadata(error @ RaftStartError::Io { error: cause, .. }) => {
                with_remedy(f, error, cause)
            }
            Self::DataDir(error) => error.fmt(f),
            Self::Log(error) => error.fmt(f),
            Self::Metadata(error) => error.fmt(f),
            Self::Alerts(why) | Self::Sasl(why) => f.write_str(why),
            Self::NoMetadata(dir) => write!(
                f,
                "{} has partitions, but its metadata log is missing or empty. {MOVE_ASIDE}",
                dir.display()
            ),
            Self::Bind(error) => error.fmt(f),
            Self::Tls(why) => f.write_str(why),
            Self::NoSecret(endpoint) => write!(
                f,
                "the internal listener {endpoint} is not on a loopback address and needs a cluster secret; give all \
                 nodes the same --cluster-secret-file"
            ),
            Self::NotListed(node, voters) => write!(
                f,
                "the data directory belongs to no cluster, and node {node} is not among the initial voters {}; pass \
                 --join HOST:PORT of a node of the cluster, or a different --node-id",
                formation::list(voters)
            ),
        }
    }
}

impl std::error::Error for StartError {}

impl StartError {
    /// Whether the process lacks permission for a file of the data directory, for example after an earlier run as root.
    #[must_use]
    pub fn is_permission_denied(&self) -> bool {
        matches!(
            self,
            Self::DataDir(DataDirError::Io(_, _, cause))
            | Self::Log(OpenError::File(FileError { source: cause, .. }))
            | Self::Metadata(RaftStartError::Io { error: cause, .. })
                if cause.kind() == std::io::ErrorKind::PermissionDenied
        )
    }
}

fn with_remedy(
    f: &mut fmt::Formatter<'_>,
    error: &dyn fmt::Display,
    cause: &std::io::Error,
) -> fmt::Result {
    if is_device_error(cause) {
        write!(f, "{error}. {MOVE_ASIDE}")
    } else {
        error.fmt(f)
    }
}
