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
    /// From a producer, or from a partition leader on its behalf.
    Producer(ProducerRequest),
    /// DescribeTransactions, for one transactional id.
    Describe(Str),
    /// ListTransactions.
    List(ListFilter),
    /// Removes one batch of the ids that the plan includes.
    Evict(EvictionPlan),
    /// Waits for prepared transactions. It changes nothing, so it can be repeated if its response is lost.
    TakeMarkers {
        /// The last sequence number that the caller has; 0 at first.
        after: u64,
    },
    /// Every partition of a prepared transaction has its marker.
    MarkersWritten {
        /// From [`PreparedTransaction::sequence`].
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
    /// A producer id that was never used, after [`Reply::NeedsProducerId`].
    pub unused_id: Option<ProducerId>,
    /// The caller, who becomes the id's owner with [`Operation::Init`].
    pub owner: Owner,
}

/// What a [`ProducerRequest`] does.
#[derive(Clone, Debug)]
pub enum Operation {
    /// InitProducerId.
    Init {
        /// The producer's `transaction.timeout.ms`.
        timeout_ms: i32,
        /// The id and epoch of a running producer that asks for a new epoch (KIP-360).
        expected: Option<Producer>,
    },
    /// Adds partitions to the transaction, and starts it if necessary.
    Add {
        /// The caller.
        producer: Producer,
        /// The partitions.
        partitions: Vec<TopicPartition>,
        /// The caller's protocol.
        version: TransactionVersion,
    },
    /// Checks which partitions are in the ongoing transaction.
    Verify {
        /// The caller.
        producer: Producer,
        /// The partitions.
        partitions: Vec<TopicPartition>,
    },
    /// Takes over the id's last transaction from another cluster, so that its producer can repeat EndTxn.
    Import {
        /// As that cluster has it.
        producer: Producer,
        /// `None` if the producer has begun no transaction.
        result: Option<TransactionResult>,
        /// When the transaction began.
        started: Option<Timestamp>,
    },
    /// EndTxn.
    End {
        /// The caller.
        producer: Producer,
        /// Commit or abort.
        result: TransactionResult,
        /// The caller's protocol.
        version: TransactionVersion,
    },
}

/// Which transactional ids to list. `None` matches all.
#[derive(Clone, Debug, Default)]
pub struct ListFilter {
    /// Those in one of these states.
    pub states: Option<BTreeSet<TransactionState>>,
    /// Those with one of these producer ids.
    pub producer_ids: Option<BTreeSet<ProducerId>>,
    /// Those whose latest transaction started longer ago than this. As in Kafka, an id without a
    /// transaction matches.
    pub longer_than: Option<Duration>,
}

/// A shard's response.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Reply {
    /// To `Init` and `End`: what the producer continues with.
    Producer(Producer),
    /// To `Import`: false if the id was used here since.
    Imported(bool),
    /// To `Add` and `MarkersWritten`.
    Done,
    /// To `Verify`: for each partition, whether it is in the transaction.
    Verified(Vec<bool>),
    /// To `Describe`.
    Described(Box<TransactionMetadata>),
    /// To `List`.
    Listed(Vec<ListedTransaction>),
    /// To `Evict`: the number of ids that were removed; 0 once none is left.
    Evicted(usize),
    /// To `TakeMarkers`, in the order of their sequence numbers.
    Markers(Vec<PreparedTransaction>),
    /// Nothing was done: repeat the request with [`ProducerRequest::unused_id`].
    NeedsProducerId,
    /// Nothing was done: the memory budget of transactions is used up.
    MemoryFull,
    /// The request failed.
    Failed(ErrorCode),
}

/// One entry of ListTransactions.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ListedTransaction {
    /// The transactional id.
    pub transactional_id: Str,
    /// Its producer id.
    pub producer_id: ProducerId,
    /// Its state.
    pub state: TransactionState,
}

/// A transaction whose prepare record is committed, so that its markers may be written.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PreparedTransaction {
    /// Counts the prepared transactions of a shard since it was loaded, from 1.
    pub sequence: u64,
    /// The transactional id.
    pub transactional_id: Str,
    /// The id and epoch of the markers.
    pub producer: Producer,
    /// Commit or abort.
    pub result: TransactionResult,
    /// The protocol of the markers.
    pub version: TransactionVersion,
    /// The partitions that need a marker.
    pub partitions: Vec<TopicPartition>,
    /// Why it ends.
    pub cause: EndCause,
}

/// Why a transaction ends.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum EndCause {
    /// Its producer sent EndTxn.
    Requested,
    /// It was open for longer than its timeout.
    TimedOut,
    /// InitProducerId replaced its producer or its epoch.
    Fenced,
    /// An earlier coordinator prepared it.
    Loaded,
}
