//! Topic defaults, retention and compaction.

use super::*;

rows! {
    Node NUM_PARTITIONS = "num.partitions": i32 = int(1, 10000).default("1"),
        "Default number of partitions of a new topic.";
    Node AUTO_CREATE_TOPICS_ENABLE = "auto.create.topics.enable": bool = boolean().default("true"),
        "Whether a topic is created automatically when a client first uses it.";
    Node DELETE_TOPIC_ENABLE = "delete.topic.enable": bool = boolean().default("true"),
        "Whether topics can be deleted.";
    Topic MAX_MESSAGE_BYTES = "max.message.bytes", Node MESSAGE_MAX_BYTES = "message.max.bytes":
        usize = int(0, MAX).default("1048588").live(),
        "Maximum size of a record batch after compression, in bytes.";
    Topic SEGMENT_BYTES = "segment.bytes", Node LOG_SEGMENT_BYTES = "log.segment.bytes":
        u64 = int(1_048_576, MAX).default("1073741824").live(),
        "Maximum size of a log segment, in bytes; capped at a 64th of the volume.";
    Topic SEGMENT_MS = "segment.ms", Node LOG_ROLL_MS = "log.roll.ms":
        u64 = long(1, MAX).default("604800000").live().null_on_brokers(true),
        "Age at which a new log segment is rolled even if the active one is not full, in milliseconds.";
    Topic RETENTION_MS = "retention.ms", Node LOG_RETENTION_MS = "log.retention.ms":
        i64 = long(-1, MAX).default("604800000").live().can_delete().null_on_brokers(true),
        "Retention time after which log segments are deleted, in milliseconds; -1 is unlimited. It counts from a \
         record's timestamp, or from its arrival if that is later.";
    Topic RETENTION_BYTES = "retention.bytes", Node LOG_RETENTION_BYTES = "log.retention.bytes":
        i64 = long(MIN, MAX).default("-1").live().can_delete(),
        "Partition size above which the oldest log segments are deleted, in bytes; -1 is unlimited.";
    Node LOG_RETENTION_CHECK_INTERVAL_MS = "log.retention.check.interval.ms": Duration = long(1, MAX).default("300000"),
        "Interval between checks for log segments past their retention, in milliseconds.";
    Node LOG_CLEANER_BACKOFF_MS = "log.cleaner.backoff.ms": Duration = long(0, MAX).default("15000").live(),
        "Time before the log cleaner retries a compaction that a time limit or a full disk postponed, in \
         milliseconds.";
    Node LOG_CLEANER_DEDUPE_BUFFER_SIZE = "log.cleaner.dedupe.buffer.size":
        i64 = long(MIN, MAX).default("134217728").live(),
        "Limit for the log cleaner's key map, in bytes, allocated only as a compaction needs it. Each key takes about \
         25 bytes; with more keys than fit, the log is read several times. Unless it is set, it follows the memory: \
         half of the memory budget, plus a sixteenth of the memory above 1 GiB.";
    Node LOG_CLEANER_IO_MAX_BYTES_PER_SECOND = "log.cleaner.io.max.bytes.per.second":
        f64 = double(MIN, MAX).default("0").live(),
        "Throttle for the log cleaner's reads and writes, in bytes per second; 0 is unlimited.";
    Topic MIN_CLEANABLE_DIRTY_RATIO = "min.cleanable.dirty.ratio",
    Node LOG_CLEANER_MIN_CLEANABLE_RATIO = "log.cleaner.min.cleanable.ratio": f64 = double(0, 1).default("0.5").live(),
        "Minimum dirty (uncompacted) fraction of a log that triggers compaction.";
    Topic MIN_COMPACTION_LAG_MS = "min.compaction.lag.ms",
    Node LOG_CLEANER_MIN_COMPACTION_LAG_MS = "log.cleaner.min.compaction.lag.ms":
        u64 = long(0, MAX).default("0").live().can_delete(),
        "Minimum time a record stays uncompacted, in milliseconds.";
    Topic MAX_COMPACTION_LAG_MS = "max.compaction.lag.ms",
    Node LOG_CLEANER_MAX_COMPACTION_LAG_MS = "log.cleaner.max.compaction.lag.ms":
        u64 = long(1, MAX).default(NEVER).live(),
        "Maximum time a record stays uncompacted, in milliseconds.";
    Topic DELETE_RETENTION_MS = "delete.retention.ms",
    Node LOG_CLEANER_DELETE_RETENTION_MS = "log.cleaner.delete.retention.ms":
        u64 = long(0, MAX).default("86400000").live().can_delete(),
        "Time a tombstone is retained after its first compaction, in milliseconds.";
    Topic SEGMENT_JITTER_MS = "segment.jitter.ms", Node LOG_ROLL_JITTER_MS = "log.roll.jitter.ms":
        u64 = long(0, MAX).default("0").live().null_on_brokers(true).unset_on_nodes(),
        "Maximum random jitter subtracted from segment.ms so that segments do not all roll at once, in milliseconds.";
    Topic INDEX_INTERVAL_BYTES = "index.interval.bytes", Node LOG_INDEX_INTERVAL_BYTES = "log.index.interval.bytes":
        u64 = int(0, MAX).default("4096").live(),
        "Bytes of log between two offset index entries.";
    Topic SEGMENT_INDEX_BYTES = "segment.index.bytes", Node LOG_INDEX_SIZE_MAX_BYTES = "log.index.size.max.bytes":
        u64 = int(4, MAX).default("10485760").live(),
        "Maximum size of a segment's index, in bytes.";
    Topic CLEANUP_POLICY = "cleanup.policy", Node LOG_CLEANUP_POLICY = "log.cleanup.policy":
        String = list_of("compact|delete").default("delete").live().can_delete(),
        "Whether old log segments are deleted by time and size, compacted to the latest value of each key, or both.";
    Topic MESSAGE_TIMESTAMP_TYPE = "message.timestamp.type",
    Node LOG_MESSAGE_TIMESTAMP_TYPE = "log.message.timestamp.type":
        String = choice("CreateTime|LogAppendTime").default("CreateTime").live(),
        "Whether records keep the producer's timestamp (CreateTime) or get the broker's append time (LogAppendTime).";
    Topic MESSAGE_TIMESTAMP_BEFORE_MAX_MS = "message.timestamp.before.max.ms",
    Node LOG_MESSAGE_TIMESTAMP_BEFORE_MAX_MS = "log.message.timestamp.before.max.ms":
        i64 = long(0, MAX).default(NEVER).live(),
        "Maximum time by which a record's timestamp can be behind the broker's clock, in milliseconds.";
    Topic MESSAGE_TIMESTAMP_AFTER_MAX_MS = "message.timestamp.after.max.ms",
    Node LOG_MESSAGE_TIMESTAMP_AFTER_MAX_MS = "log.message.timestamp.after.max.ms":
        i64 = long(0, MAX).default("3600000").live(),
        "Maximum time by which a record's timestamp can be ahead of the broker's clock, in milliseconds.";
    Topic | Node COMPRESSION_TYPE = "compression.type":
        String = choice("uncompressed|zstd|lz4|snappy|gzip|producer").default("producer").live(),
        "Compression codec of stored record batches; producer keeps the producer's codec.";
    Topic | Node COMPRESSION_GZIP_LEVEL = "compression.gzip.level": i32 = gzip_level().default("-1").live(),
        "Compression level when compression.type is gzip: 1 to 9, or -1 for gzip's default.";
    Topic | Node COMPRESSION_ZSTD_LEVEL = "compression.zstd.level": i32 = int(-131_072, 22).default("3").live(),
        "Compression level when compression.type is zstd.";
    Node DEFAULT_REPLICATION_FACTOR = "default.replication.factor": Option<i16> = int(1, 32767),
        "Replication factor of a topic created without one. Default: the number of brokers, up to 3, growing with the \
         cluster.";
    Node PRODUCER_ID_EXPIRATION_CHECK_INTERVAL_MS = "producer.id.expiration.check.interval.ms":
        Duration = int(1, MAX).default("600000"),
        "Longest interval between checks for expired producer IDs, in milliseconds. None expires within this time \
         after a start.";
    Node PRODUCER_ID_EXPIRATION_MS = "producer.id.expiration.ms": u64 = int(1, MAX).default("86400000").live(),
        "Time without a write after which an idempotent producer's ID expires, in milliseconds; as little as one hour \
         while producer state exceeds half of the memory budget.";
    Topic DISK_FULL_RETENTION_MS = "chronik.disk.full.retention.ms",
    Node LOG_DISK_FULL_RETENTION_MS = "chronik.log.disk.full.retention.ms":
        i64 = long(-1, MAX).default("-1").live().can_delete().listed(Feature).needs(SafeDefaults),
        "When a disk is nearly full, the oldest records give way, but none that is younger than this, in \
         milliseconds. With -1 none does, and writes stop instead.";
    Node TRASH_MS = "chronik.trash.ms": u64 = long(0, MAX).default("86400000").live().can_delete(),
        "How long deleted topics, removed records and former offsets are kept for `chronik undo`, in milliseconds; 0 \
         keeps nothing. The trash gives way earlier to a disk that fills.";
    Topic | Node MAX_DECOMPRESSED_MESSAGE_BYTES = "max.decompressed.message.bytes":
        usize = int(1, 2_147_483_639).default("2147483639").live().cluster_only(),
        "Maximum size of one record of a compressed batch after decompression, in bytes.";
    Topic COMPRESSION_LZ4_LEVEL = "compression.lz4.level":
        u64 = int(1, 17).default("9").inherits("compression.lz4.level").without_effect(reason::LZ4),
        "Compression level when compression.type is lz4.";
    Topic FILE_DELETE_DELAY_MS = "file.delete.delay.ms":
        u64 = long(0, MAX).default("60000").inherits("log.segment.delete.delay.ms").without_effect(reason::DELETION),
        "Time before the file of a deleted log segment is removed from disk, in milliseconds.";
    Topic FLUSH_MESSAGES = "flush.messages": u64 = long(1, MAX).default(NEVER).inherits("log.flush.interval.messages"),
        "1 selects quorum-fsync unless the topic sets chronik.durability; other values have no effect.";
    Topic FLUSH_MS = "flush.ms":
        u64 = long(0, MAX).default(NEVER).inherits("log.flush.interval.ms").without_effect(reason::DURABILITY),
        "Time after which an fsync is forced, in milliseconds.";
    Topic INTERNAL_SEGMENT_BYTES = "internal.segment.bytes": u64 = int(14, MAX).default("1073741824").listed(Internal),
        "For tests: replaces segment.bytes, also with less than 1 MiB. Listed only where it is set.";
    Topic PREALLOCATE = "preallocate":
        bool = boolean().default("false").inherits("log.preallocate").without_effect(reason::JOURNAL),
        "Whether the file of a new log segment is preallocated.";
}
