//! Transactions.

use super::*;

rows! {
    Node TRANSACTION_MAX_TIMEOUT_MS = "transaction.max.timeout.ms": Duration = int(1, MAX).default("900000"),
        "Maximum transaction.timeout.ms that a producer may request, in milliseconds.";
    Node TRANSACTION_ABORT_TIMED_OUT_TRANSACTION_CLEANUP_INTERVAL_MS =
        "transaction.abort.timed.out.transaction.cleanup.interval.ms": Duration = int(1, MAX).default("10000"),
        "A transaction is aborted as soon as it times out; if __transaction_state is not writable then, the interval \
         between further attempts, in milliseconds.";
    Node TRANSACTIONAL_ID_EXPIRATION_MS = "transactional.id.expiration.ms": Duration = int(1, MAX).default("604800000"),
        "Time without a transaction after which a transactional id is removed, in milliseconds.";
    Node TRANSACTION_REMOVE_EXPIRED_TRANSACTION_CLEANUP_INTERVAL_MS =
        "transaction.remove.expired.transaction.cleanup.interval.ms": Duration = int(1, MAX).default("3600000"),
        "Interval between checks for expired transactional ids, in milliseconds.";
    Node TRANSACTION_STATE_LOG_NUM_PARTITIONS = "transaction.state.log.num.partitions":
        i32 = int(1, 10000).default("50"),
        "Number of partitions of __transaction_state, fixed when that topic is created.";
    Node TRANSACTION_STATE_LOG_REPLICATION_FACTOR = "transaction.state.log.replication.factor":
        i16 = int(1, 32767).reported_as(Short).default("3"),
        "Replication factor of __transaction_state, capped at the number of brokers and raised as brokers are added.";
    Node TRANSACTION_STATE_LOG_MIN_ISR = "transaction.state.log.min.isr": Option<i32> = int(1, MAX),
        "The min.insync.replicas that __transaction_state is created with. Default: as for any topic, 2 for a \
         replication factor of 3 or more, otherwise 1.";
    Node TRANSACTION_STATE_LOG_SEGMENT_BYTES = "transaction.state.log.segment.bytes":
        i64 = int(1_048_576, MAX).default("104857600"),
        "Maximum size of a log segment of __transaction_state, in bytes; capped at a 64th of the volume.";
}
