//! The transaction types that the transaction coordinator, partitions, the group coordinator and clients share.

use crate::{ProducerEpoch, ProducerId};

/// The internal topic of the transaction coordinator.
pub const TRANSACTION_STATE: &str = "__transaction_state";

/// Which records a consumer reads.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
#[repr(i8)]
pub enum IsolationLevel {
    /// Every record below the high watermark.
    #[default]
    ReadUncommitted = 0,
    /// Records below the last stable offset, except those of aborted transactions.
    ReadCommitted = 1,
}

impl IsolationLevel {
    /// The level with this number in Fetch and ListOffsets.
    pub const fn from_id(id: i8) -> Option<Self> {
        match id {
            0 => Some(Self::ReadUncommitted),
            1 => Some(Self::ReadCommitted),
            _ => None,
        }
    }
}

/// How a transaction ended. The numbers are Kafka's control record types.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
#[repr(i16)]
pub enum TransactionResult {
    /// `read_committed` consumers skip its records.
    Abort = 0,
    /// All consumers read its records.
    Commit = 1,
}

impl TransactionResult {
    /// The result that the `committed` flag of EndTxn and WriteTxnMarkers names.
    pub const fn from_committed(committed: bool) -> Self {
        if committed { Self::Commit } else { Self::Abort }
    }

    /// Whether the transaction committed.
    pub const fn is_commit(self) -> bool {
        matches!(self, Self::Commit)
    }
}

/// The transaction protocol. The numbers are the levels of the feature `transaction.version`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
#[repr(i16)]
pub enum TransactionVersion {
    /// The client adds each partition, and the epoch stays the same between transactions.
    V1 = 1,
    /// KIP-890: the leader adds the partition, and every transaction ends with a new epoch.
    V2 = 2,
}

impl TransactionVersion {
    /// The feature's name.
    pub const NAME: &str = "transaction.version";

    /// The protocol of a feature level. Levels 0 and 1 differ only in the coordinator's record format.
    pub const fn from_level(level: i16) -> Self {
        if level >= 2 { Self::V2 } else { Self::V1 }
    }
}

/// The end of a transaction, as its coordinator sends it to each partition.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct TransactionMarker {
    /// The producer whose transaction ends.
    pub producer_id: ProducerId,
    /// The epoch of the control batch. In [`TransactionVersion::V2`] it is above the epoch of the records.
    pub producer_epoch: ProducerEpoch,
    /// The leader epoch of the coordinator's `__transaction_state` partition, or -1 if an operator aborted the
    /// transaction.
    pub coordinator_epoch: i32,
    /// Commit or abort.
    pub result: TransactionResult,
    /// The protocol in which the transaction ended.
    pub version: TransactionVersion,
    /// When the coordinator decided the result. It is the timestamp of all markers of the transaction, so that a
    /// restore can cut every partition at the same transactions. With `None`, each partition uses its own time.
    pub decided_at: Option<crate::Timestamp>,
}
