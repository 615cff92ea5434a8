//! The requests that a transaction shard serves, and its responses.

use std::collections::BTreeSet;
use std::time::Duration;

use chronik_protocol::Str;
use chronik_types::{
    ErrorCode, ProducerId, Timestamp, TopicPartition, TransactionResult, TransactionVersion,
};

use super::eviction::{EvictionPlan, Owner};
use super::metadata::{Producer, TransactionMetadata, TransactionState};

/// A request to a shard.
#[derive(Clone, Debug)]
pub enum Request {
    /// A request from a producer, or from a partition leader on the producer's behalf.
    Producer(ProducerRequest),
    /// DescribeTransactions, for one transactional id.
    Describe(Str),
    /// ListTransactions.
    List(ListFilter),
    /// Removes one batch of the ids that the plan includes.
    Evict(EvictionPlan),
    /// Waits until there are prepared transactions and returns them. The request changes nothing, so it can be repeated
    /// if its response is lost.
    TakeMarkers {
        /// The last sequence number that the caller has received, or 0 in the first request.
        after: u64,
    },
    /// Reports that the marker of a prepared transaction has been written to all its partitions.
    MarkersWritten {
        /// The transaction's [`PreparedTransaction::sequence`].
        sequence: u64,
    },
}

/// A request about the transaction of one transactional id.
#[derive(Clone, Debug)]
pub struct ProducerRequest {
    /// The transactional id.
    pub transactional_id: Str,
    /// What to do.
    pub operation: Operation,
    /// A newly allocated producer id. It is set when the request is repeated after [`Reply::NeedsProducerId`].
    pub unused_id: Option<ProducerId>,
    /// The caller's principal. [`Operation::Init`] makes it the owner of the transactional id.
    pub owner: Owner,
}

/// What a [`ProducerRequest`] does.
#[derive(Clone, Debug)]
pub enum Operation {
    /// InitProducerId.
    Init {
        /// The producer's `transaction.timeout.ms`.
        timeout_ms: i32,
        /// The current id and epoch of a running producer that requests a new epoch (KIP-360).
        expected: Option<Producer>,
    },
    /// Adds partitions to the transaction, and starts it if necessary.
    Add {
        /// The caller's producer id and epoch.
        producer: Producer,
        /// The partitions.
        partitions: Vec<TopicPartition>,
        /// The caller's transaction protocol version.
        version: TransactionVersion,
    },
    /// Checks which partitions are in the ongoing transaction.
    Verify {
        /// The caller's producer id and epoch.
        producer: Producer,
        /// The partitions.
        partitions: Vec<TopicPartition>,
    },
    /// Imports the id's last transaction from another cluster, so that its producer can repeat EndTxn here.
    Import {
        /// The producer id and epoch in the source cluster.
        producer: Producer,
        /// The result of the last transaction, or `None` if the producer has not begun one.
        result: Option<TransactionResult>,
        /// When the transaction began.
        started: Option<Timestamp>,
    },
    /// EndTxn.
    End {
        /// The caller's producer id and epoch.
        producer: Producer,
        /// Commit or abort.
        result: TransactionResult,
        /// The caller's transaction protocol version.
        version: TransactionVersion,
    },
}

/// Selects the transactional ids to list. A field that is `None` matches all ids.
#[derive(Clone, Debug, Default)]
pub struct ListFilter {
    /// Matches ids in one of these states.
    pub states: Option<BTreeSet<TransactionState>>,
    /// Matches ids with one of these producer ids.
    pub producer_ids: Option<BTreeSet<ProducerId>>,
    /// Matches ids whose latest transaction started longer ago than this. As in Kafka, an id without a transaction also
    /// matches.
    pub longer_than: Option<Duration>,
}

/// A shard's response.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Reply {
    /// The response to `Init` and `End`: the id and epoch that the producer must use from now on.
    Producer(Producer),
    /// The response to `Import`. False if the import was skipped because the id is in use in this cluster.
    Imported(bool),
    /// The response to `Add` and `MarkersWritten`.
    Done,
    /// The response to `Verify`: for each partition, whether it is in the transaction.
    Verified(Vec<bool>),
    /// The response to `Describe`.
    Described(Box<TransactionMetadata>),
    /// The response to `List`.
    Listed(Vec<ListedTransaction>),
    /// The response to `Evict`: the number of ids that were removed, which is 0 once the plan is complete.
    Evicted(usize),
    /// The response to `TakeMarkers`: the prepared transactions, ordered by sequence number.
    Markers(Vec<PreparedTransaction>),
    /// The request had no effect. The caller must repeat it with [`ProducerRequest::unused_id`] set.
    NeedsProducerId,
    /// The request had no effect, because the memory budget for transactions is used up.
    MemoryFull,
    /// The request failed.
    Failed(ErrorCode),
}

/// One entry of ListTransactions.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ListedTransaction {
    /// The transactional id.
    pub transactional_id: Str,
    /// The current producer id.
    pub producer_id: ProducerId,
    /// The state of the latest transaction.
    pub state: TransactionState,
}

/// A transaction whose prepare record is committed, so that its markers may be written.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PreparedTransaction {
    /// The transaction's number among the prepared transactions of its shard. Numbering restarts at 1 whenever the
    /// shard is loaded.
    pub sequence: u64,
    /// The transactional id.
    pub transactional_id: Str,
    /// The id and epoch of the markers.
    pub producer: Producer,
    /// Commit or abort.
    pub result: TransactionResult,
    /// The transaction protocol version of the markers.
    pub version: TransactionVersion,
    /// When the result was decided. It is the same after the shard has been loaded again.
    pub decided_at: chronik_types::Timestamp,
    /// The partitions that need a marker.
    pub partitions: Vec<TopicPartition>,
    /// Why the transaction ends.
    pub cause: EndCause,
}

/// Why a transaction ends.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum EndCause {
    /// The producer sent EndTxn.
    Requested,
    /// The transaction was open for longer than its timeout.
    TimedOut,
    /// InitProducerId replaced the transaction's producer or bumped its epoch.
    Fenced,
    /// An earlier coordinator prepared the transaction.
    Loaded,
}
