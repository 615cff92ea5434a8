//! What a benchmark run does, and which combinations of options are invalid.

use std::time::Duration;

use chronik_client::{Acks, ClientOptions, ConnectionOptions};
use chronik_protocol::Codec;
use chronik_types::TransactionVersion;

use crate::payload::HEADER_BYTES;

/// A broker remembers the sequence numbers of this many batches per producer and partition.
const IDEMPOTENT_IN_FLIGHT_MAX: usize = 5;

/// What is measured.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Workload {
    /// Only the producers are measured.
    Produce,
    /// Only the consumers are measured, on a topic that was filled beforehand.
    Consume,
    /// Like [`Self::Consume`], but the consumers are members of a share group.
    Share,
    /// The time from a producer to a consumer, at a fixed rate.
    EndToEnd,
    /// Producers write while consumers read the new records.
    Mixed,
    /// Like [`Self::EndToEnd`], but a fault is injected during the run.
    Failover,
    /// Transactional producers, and a `read_committed` read-back.
    Transactions(TransactionLoad),
}

/// The transactions of [`Workload::Transactions`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TransactionLoad {
    /// The number of records in each transaction.
    pub records: u32,
    /// The number of partitions that the records of a transaction are spread over.
    pub partitions: u32,
    /// The percentage of transactions that are aborted. Must be below 100.
    pub abort_percent: u8,
    /// The transaction protocol. `None` uses the cluster's finalised `transaction.version`.
    pub protocol: Option<TransactionVersion>,
}

impl TransactionLoad {
    /// Ten records in one partition, always committed, in the cluster's protocol.
    pub const DEFAULT: Self = Self {
        records: 10,
        partitions: 1,
        abort_percent: 0,
        protocol: None,
    };

    fn check(self, partitions: i32) -> Result<(), String> {
        let width = self.partitions;
        if i64::from(width) > i64::from(partitions) {
            return Err(format!(
                "--transaction-partitions {width} is more than --partitions {partitions}"
            ));
        }
        if width > self.records {
            return Err(format!(
                "--transaction-partitions {width} is more than --transaction-records {}",
                self.records
            ));
        }
        Ok(())
    }
}

impl Workload {
    /// Every workload.
    pub const ALL: [Self; 7] = [
        Self::Produce,
        Self::Consume,
        Self::Share,
        Self::EndToEnd,
        Self::Mixed,
        Self::Failover,
        Self::Transactions(TransactionLoad::DEFAULT),
    ];

    /// The name of the workload's subcommand.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Produce => "produce",
            Self::Consume => "consume",
            Self::Share => "share",
            Self::EndToEnd => "e2e",
            Self::Mixed => "mixed",
            Self::Failover => "failover",
            Self::Transactions(_) => "txn",
        }
    }

    pub(crate) const fn consumes_while_producing(self) -> bool {
        matches!(self, Self::EndToEnd | Self::Mixed | Self::Failover)
    }
}

/// When the producers stop. The warm-up does not count towards the limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Limit {
    /// After this time.
    Duration(Duration),
    /// After this many records, over all producers.
    Records(u64),
}

/// The options of a run. Counts and rates are at least 1.
#[derive(Clone, Debug)]
pub struct Options {
    /// What is measured.
    pub workload: Workload,
    /// The acknowledgements that producers require.
    pub acks: Acks,
    /// Whether producers are idempotent.
    pub idempotent: bool,
    /// The size of each value in bytes.
    pub record_size: usize,
    /// The number of distinct keys; with 0, records have no key.
    pub keys: u64,
    /// Whether records with a key are partitioned like those without one.
    pub ignore_keys: bool,
    /// The percentage of each value that is zeros; the rest is random.
    pub compressibility: u8,
    /// The compression of batches.
    pub codec: Codec,
    /// The maximum size in bytes, before compression, of a batch that has several records.
    pub batch_size: usize,
    /// No further batch is added to a request once it has this many bytes.
    pub request_size: usize,
    /// How long a batch waits for more records.
    pub linger: Duration,
    /// The maximum number of Produce requests in flight on a connection.
    pub max_in_flight: usize,
    /// The number of producers, each with its own connections.
    pub producers: u32,
    /// The number of consumers, which divide the partitions between them.
    pub consumers: u32,
    /// Records per second over all producers. `None` means as fast as possible.
    pub rate: Option<u64>,
    /// At a fixed rate, this many records of a producer are due at the same time.
    pub burst: u64,
    /// How long the clients run before the measurement starts.
    pub warmup: Duration,
    /// The length of the measurement.
    pub limit: Limit,
    /// How long a response may take before the request is retried.
    pub request_timeout: Duration,
    /// How long a partition may make no progress before the run fails.
    pub timeout: Duration,
    /// A free-text label that is copied into the result.
    pub label: Option<String>,
}

impl Options {
    /// Fails with the reason if the options contradict each other.
    pub fn check(&self, partitions: i32) -> Result<(), String> {
        if self.record_size < HEADER_BYTES {
            return Err(format!(
                "--record-size must be at least {HEADER_BYTES}: a value holds its number, send time and checksum"
            ));
        }
        if self.idempotent && self.acks != Acks::All {
            return Err("--idempotence true requires --acks all".to_owned());
        }
        if self.idempotent && self.max_in_flight > IDEMPOTENT_IN_FLIGHT_MAX {
            return Err(format!(
                "--max-in-flight above {IDEMPOTENT_IN_FLIGHT_MAX} requires --idempotence false"
            ));
        }
        if self.workload != Workload::Share && i64::from(self.consumers) > i64::from(partitions) {
            return Err(format!(
                "--consumers {} is more than --partitions {partitions}: a partition has one consumer",
                self.consumers
            ));
        }
        match self.workload {
            Workload::Transactions(load) => load.check(partitions),
            _ => Ok(()),
        }
    }

    /// The options of every client of a run.
    pub fn client(&self) -> ClientOptions {
        ClientOptions {
            connection: ConnectionOptions {
                client_id: "chronik-bench".to_owned(),
                connect_timeout: self.request_timeout.min(Duration::from_secs(5)),
                request_timeout: self.request_timeout,
                ..ConnectionOptions::default()
            },
            patience: self.timeout,
            unknown_topic_timeout: self.timeout,
            backoff_min: Duration::from_millis(10),
            backoff_max: Duration::from_millis(100),
            ..ClientOptions::default()
        }
    }
}
