//! Why a call of a transactional producer failed, and what that means for the transaction.

use std::fmt;

use chronik_types::ErrorCode;

use crate::ClientError;

/// A failed call of a transactional producer.
#[derive(Clone, PartialEq, Debug)]
pub struct TransactionError {
    /// The effect on the transaction.
    pub kind: TransactionErrorKind,
    /// The last failure.
    pub cause: ClientError,
}

/// The effect of a failed call on the transaction. A failed commit has definitely not taken effect, unless the kind is
/// `Unknown`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum TransactionErrorKind {
    /// The call did not end the transaction, and may be repeated.
    Failed,
    /// The transaction will not commit. After an abort the producer can continue.
    Abortable,
    /// A newer producer has the transactional id, or the coordinator aborted the transaction after
    /// its timeout. The transaction will not commit, and every further call fails.
    Fenced,
    /// EndTxn may have taken effect. The caller must repeat the same call or start a new producer.
    Unknown,
}

impl TransactionErrorKind {
    pub(super) fn because(self, cause: ClientError) -> TransactionError {
        TransactionError { kind: self, cause }
    }
}

/// Whether a coordinator rejected the producer's id or epoch.
pub(super) fn is_fenced(error: &ClientError) -> bool {
    matches!(
        error.code(),
        Some(
            ErrorCode::ProducerFenced
                | ErrorCode::InvalidProducerEpoch
                | ErrorCode::InvalidProducerIdMapping
        )
    )
}

impl fmt::Display for TransactionError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let consequence = match self.kind {
            TransactionErrorKind::Failed => "",
            TransactionErrorKind::Abortable => "; the transaction must be aborted",
            TransactionErrorKind::Fenced => "; the producer is fenced",
            TransactionErrorKind::Unknown => "; the outcome of the transaction is unknown",
        };
        write!(f, "{}{consequence}", self.cause)
    }
}

impl std::error::Error for TransactionError {}
