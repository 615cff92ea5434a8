//! The settings of the transaction coordinator and of `__transaction_state`.

use std::time::Duration;

use chronik_types::ProducerEpoch;

use crate::reader::Reader;
use crate::setting::{InvalidSetting, Kind, MIB, Setting, plain};

const INT_MAX: i64 = i32::MAX as i64;
const POSITIVE: Kind = Kind::Int(1, INT_MAX);

pub(crate) const SETTINGS: &[Setting] = &[
    plain(
        "transaction.max.timeout.ms",
        "900000",
        POSITIVE,
        "Maximum transaction.timeout.ms that a producer may request, in milliseconds.",
    ),
    plain(
        "transaction.abort.timed.out.transaction.cleanup.interval.ms",
        "10000",
        POSITIVE,
        "A transaction is aborted as soon as it times out; if __transaction_state is not writable then, the interval \
         between further attempts, in milliseconds.",
    ),
    plain(
        "transactional.id.expiration.ms",
        "604800000",
        POSITIVE,
        "Time without a transaction after which a transactional id is removed, in milliseconds.",
    ),
    plain(
        "transaction.remove.expired.transaction.cleanup.interval.ms",
        "3600000",
        POSITIVE,
        "Interval between checks for expired transactional ids, in milliseconds.",
    ),
    plain(
        "transaction.state.log.num.partitions",
        "50",
        Kind::Int(1, 10_000),
        "Number of partitions of __transaction_state, fixed when that topic is created.",
    ),
    plain(
        "transaction.state.log.replication.factor",
        "3",
        Kind::Int(1, i16::MAX as i64),
        "Replication factor of __transaction_state, capped at the number of brokers and raised as brokers are added.",
    ),
    plain(
        "transaction.state.log.min.isr",
        "",
        Kind::Optional(1, INT_MAX),
        "The min.insync.replicas that __transaction_state is created with. Default: as for any topic, 2 for a \
         replication factor of 3 or more, otherwise 1.",
    ),
    plain(
        "transaction.state.log.segment.bytes",
        "104857600",
        Kind::Int(MIB, INT_MAX),
        "Maximum size of a log segment of __transaction_state, in bytes; capped at a 64th of the volume.",
    ),
];

/// The transaction coordinator's settings.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct TransactionConfig {
    /// `transaction.max.timeout.ms`
    pub timeout_max: Duration,
    /// `transaction.abort.timed.out.transaction.cleanup.interval.ms`
    pub abort_retry_interval: Duration,
    /// `transactional.id.expiration.ms`
    pub id_expiration: Duration,
    /// `transaction.remove.expired.transaction.cleanup.interval.ms`
    pub id_expiration_check_interval: Duration,
    /// `transaction.state.log.num.partitions`
    pub log_partitions: i32,
    /// `transaction.state.log.replication.factor`, which applies if the cluster has that many nodes.
    pub log_replication_factor: i16,
    /// `transaction.state.log.min.isr`
    pub log_min_isr: Option<i32>,
    /// `transaction.state.log.segment.bytes`
    pub log_segment_bytes: i64,
    /// The epoch with which each new producer id of a transactional id starts. It is 0, except in the simulation.
    pub first_epoch: ProducerEpoch,
}

impl TransactionConfig {
    pub(crate) fn read(read: &Reader<'_>) -> Result<Self, InvalidSetting> {
        Ok(Self {
            timeout_max: read.millis("transaction.max.timeout.ms")?,
            abort_retry_interval: read
                .millis("transaction.abort.timed.out.transaction.cleanup.interval.ms")?,
            id_expiration: read.millis("transactional.id.expiration.ms")?,
            id_expiration_check_interval: read
                .millis("transaction.remove.expired.transaction.cleanup.interval.ms")?,
            log_partitions: read.parsed("transaction.state.log.num.partitions")?,
            log_replication_factor: read.parsed("transaction.state.log.replication.factor")?,
            log_min_isr: read.optional("transaction.state.log.min.isr")?,
            log_segment_bytes: read.parsed("transaction.state.log.segment.bytes")?,
            first_epoch: ProducerEpoch::new(0),
        })
    }
}
