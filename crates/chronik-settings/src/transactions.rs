//! The settings of the transaction coordinator and of `__transaction_state`.

use std::time::Duration;

use chronik_config::key;
use chronik_types::ProducerEpoch;

use crate::reader::Reader;
use crate::setting::InvalidSetting;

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
            timeout_max: read.get(&key::TRANSACTION_MAX_TIMEOUT_MS),
            abort_retry_interval: read
                .get(&key::TRANSACTION_ABORT_TIMED_OUT_TRANSACTION_CLEANUP_INTERVAL_MS),
            id_expiration: read.get(&key::TRANSACTIONAL_ID_EXPIRATION_MS),
            id_expiration_check_interval: read
                .get(&key::TRANSACTION_REMOVE_EXPIRED_TRANSACTION_CLEANUP_INTERVAL_MS),
            log_partitions: read.get(&key::TRANSACTION_STATE_LOG_NUM_PARTITIONS),
            log_replication_factor: read.get(&key::TRANSACTION_STATE_LOG_REPLICATION_FACTOR),
            log_min_isr: read.get(&key::TRANSACTION_STATE_LOG_MIN_ISR),
            log_segment_bytes: read.get(&key::TRANSACTION_STATE_LOG_SEGMENT_BYTES),
            first_epoch: ProducerEpoch::new(0),
        })
    }
}
