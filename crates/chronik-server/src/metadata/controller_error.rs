//! Why a request to the controller has no response.

use std::fmt;

use chronik_types::{ErrorCode, NodeId};

/// Why a change was not decided, or its outcome is unknown.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum ControllerError {
    /// The node is not the active controller. If `leader` is set, nothing was decided. If it is `None`, the outcome is
    /// unknown. Retriable.
    NotController { leader: Option<NodeId> },
    /// The request would produce more records than fit in one log entry.
    TooLarge,
    /// The node is stopping.
    Stopping,
}

impl ControllerError {
    /// The Kafka error code for this error.
    pub(crate) fn code(self) -> ErrorCode {
        match self {
            Self::NotController { .. } | Self::Stopping => ErrorCode::NotController,
            Self::TooLarge => ErrorCode::PolicyViolation,
        }
    }
}

impl fmt::Display for ControllerError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NotController {
                leader: Some(leader),
            } => {
                write!(f, "node {leader} is the controller")
            }
            Self::NotController { leader: None } => {
                f.write_str("this node is not the controller and knows of none")
            }
            Self::TooLarge => f.write_str(
                "the request produces more metadata records than fit in one log entry; split it",
            ),
            Self::Stopping => f.write_str("the node is shutting down"),
        }
    }
}

impl std::error::Error for ControllerError {}
