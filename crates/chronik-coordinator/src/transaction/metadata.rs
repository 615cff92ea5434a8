//! The metadata that `__transaction_state` stores for one transactional id.

use std::collections::BTreeSet;
use std::time::Duration;

use chronik_types::{
    ErrorCode, ProducerEpoch, ProducerId, Timestamp, TopicPartition, TransactionResult,
    TransactionVersion,
};

use super::eviction::Owner;

/// The highest epoch that a producer is given. The next epoch is reserved for markers.
pub(super) const EPOCH_MAX: ProducerEpoch = ProducerEpoch::new(i16::MAX - 1);

/// A producer id with its epoch.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Producer {
    /// The producer id.
    pub id: ProducerId,
    /// The producer epoch.
    pub epoch: ProducerEpoch,
}

impl Producer {
    /// The same id with the next epoch.
    pub(super) const fn bumped(self) -> Self {
        Self {
            id: self.id,
            epoch: ProducerEpoch::new(self.epoch.get().saturating_add(1)),
        }
    }

    /// Whether a producer may be given this epoch and write with it.
    pub(super) fn is_usable(self) -> bool {
        self.epoch <= EPOCH_MAX
    }
}

/// The state of a transactional id's latest transaction.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum TransactionState {
    /// No transaction has started since InitProducerId.
    Empty,
    /// The transaction has partitions and can time out.
    Ongoing,
    /// The result is decided, and its markers are being written.
    Prepare(TransactionResult),
    /// Every partition has the marker.
    Complete(TransactionResult),
}

impl TransactionState {
    /// Every state. The index is the state's number in Kafka's records.
    pub const ALL: [Self; 6] = [
        Self::Empty,
        Self::Ongoing,
        Self::Prepare(TransactionResult::Commit),
        Self::Prepare(TransactionResult::Abort),
        Self::Complete(TransactionResult::Commit),
        Self::Complete(TransactionResult::Abort),
    ];

    /// Kafka's name of the state.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Empty => "Empty",
            Self::Ongoing => "Ongoing",
            Self::Prepare(TransactionResult::Commit) => "PrepareCommit",
            Self::Prepare(TransactionResult::Abort) => "PrepareAbort",
            Self::Complete(TransactionResult::Commit) => "CompleteCommit",
            Self::Complete(TransactionResult::Abort) => "CompleteAbort",
        }
    }

    /// Whether a partition may hold records of the transaction without a marker.
    pub const fn is_open(self) -> bool {
        matches!(self, Self::Ongoing | Self::Prepare(_))
    }
}

/// The value of a transactional id's latest record.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct TransactionMetadata {
    /// The current producer id and epoch. In the prepare states, these are the id and epoch that the markers carry.
    pub producer: Producer,
    /// The producer id and epoch before the last epoch bump. They identify a retry from a producer that missed the
    /// response with the new epoch. `None` once a new transaction has started, or if the bump fenced that producer.
    pub previous: Option<Producer>,
    /// The id and epoch that replace `producer` once the markers are written. Set only in the prepare states.
    pub next: Option<Producer>,
    /// The producer's `transaction.timeout.ms`.
    pub timeout: Duration,
    /// The state.
    pub state: TransactionState,
    /// The partitions of the transaction. Empty unless the transaction is open.
    pub partitions: BTreeSet<TopicPartition>,
    /// When the latest transaction started.
    pub started: Option<Timestamp>,
    /// When the state last changed or EndTxn was retried. The expiration of the transactional id counts from this time.
    pub updated: Timestamp,
    /// The transaction protocol version of the request that last changed the state.
    pub version: TransactionVersion,
    /// The principal that the id's memory counts against.
    pub owner: Owner,
    /// For an imported transactional id, its producer id in the source cluster. Until InitProducerId, `producer` has
    /// that id with [`ProducerId::IMPORTED_BIT`] set, and such an id cannot write.
    pub source_id: Option<ProducerId>,
}

impl TransactionMetadata {
    /// Checks that a request comes from the current producer.
    pub(super) fn check_producer(&self, producer: Producer) -> Result<(), ErrorCode> {
        if producer.id != self.producer.id && Some(producer.id) == self.source_id {
            Err(ErrorCode::ProducerFenced)
        } else if producer.id != self.producer.id || producer.id.is_imported() {
            Err(ErrorCode::InvalidProducerIdMapping)
        } else if producer.epoch != self.producer.epoch || !producer.is_usable() {
            Err(ErrorCode::ProducerFenced)
        } else {
            Ok(())
        }
    }

    /// An estimate of the memory that the entry of `transactional_id` takes.
    pub(super) fn memory_bytes(&self, transactional_id: &str) -> usize {
        /// The fixed memory cost of an entry: the entry itself, its share of the map's nodes, and its timer.
        const ENTRY_BYTES: usize = 320;
        /// The memory for one partition, in this entry and in the marker queue.
        const PARTITION_BYTES: usize = 96;
        let mut topics: Vec<_> = self.partitions.iter().map(|p| &p.topic).collect();
        topics.dedup();
        let names: usize = topics.iter().map(|topic| topic.as_str().len()).sum();
        ENTRY_BYTES + transactional_id.len() + names + self.partitions.len() * PARTITION_BYTES
    }
}

/// The time from `earlier` to `now`; zero if the clock was set back.
pub(super) fn elapsed(earlier: Timestamp, now: Timestamp) -> Duration {
    let millis = now.as_millis().saturating_sub(earlier.as_millis());
    Duration::from_millis(u64::try_from(millis).unwrap_or(0))
}
