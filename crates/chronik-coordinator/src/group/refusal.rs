//! The error of a request to a consumer, share or Streams group.

use chronik_protocol::Str;
use chronik_types::ErrorCode;

use crate::decision::AppendFailed;
use crate::group::request::truncated;

/// An error code with its cause.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Refusal {
    /// The error code.
    pub code: ErrorCode,
    /// The error message; empty if the code needs no explanation.
    pub message: String,
}

impl Refusal {
    /// An error with a message.
    pub fn new(code: ErrorCode, message: impl Into<String>) -> Self {
        let message = message.into();
        Self { code, message }
    }

    pub(crate) fn too_many_groups() -> Self {
        let message = "The coordinator has too many groups. Delete unused groups.";
        Self::new(ErrorCode::GroupMaxSizeReached, message)
    }

    pub(crate) fn of_append(failed: AppendFailed) -> Self {
        let message = match failed {
            AppendFailed::TooLarge => {
                "The change does not fit into one batch of __consumer_offsets. Split the group."
            }
            _ => "The coordinator cannot write to __consumer_offsets.",
        };
        Self::new(failed.coordinator_error(), message)
    }

    /// The message for a response. It is truncated, because it may quote long ids and must fit into a protocol string.
    pub fn text(&self) -> Option<Str> {
        (!self.message.is_empty()).then(|| truncated(&self.message, 4096).into())
    }
}

impl From<ErrorCode> for Refusal {
    fn from(code: ErrorCode) -> Self {
        Self::new(code, "")
    }
}
