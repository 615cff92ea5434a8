//! Groups and offsets.

use super::*;

rows! {
    Node OFFSETS_TOPIC_NUM_PARTITIONS = "offsets.topic.num.partitions": i32 = int(1, 10000).default("50"),
        "Number of partitions of __consumer_offsets, fixed when that topic is created.";
    Node OFFSETS_TOPIC_REPLICATION_FACTOR = "offsets.topic.replication.factor":
        i16 = int(1, 32767).reported_as(Short).default("3"),
        "Replication factor of __consumer_offsets, capped at the number of brokers and raised as brokers are added.";
    Node OFFSETS_TOPIC_SEGMENT_BYTES = "offsets.topic.segment.bytes": i64 = int(1_048_576, MAX).default("104857600"),
        "Maximum size of a log segment of __consumer_offsets, in bytes; capped at a 64th of the volume.";
    Node OFFSETS_RETENTION_MINUTES = "offsets.retention.minutes": u64 = int(1, MAX).default("10080"),
        "Time committed offsets are retained after their group becomes empty, in minutes. Default: their topic's \
         retention, and at least 7 days.";
    Node OFFSETS_RETENTION_CHECK_INTERVAL_MS = "offsets.retention.check.interval.ms":
        Duration = long(1, MAX).default("600000"),
        "Interval between checks for expired committed offsets, in milliseconds.";
    Node OFFSET_METADATA_MAX_BYTES = "offset.metadata.max.bytes": usize = int(0, MAX).default("4096"),
        "Maximum size of the metadata of a committed offset, in bytes.";
    Node GROUP_INITIAL_REBALANCE_DELAY_MS = "group.initial.rebalance.delay.ms": Duration = int(0, MAX).default("3000"),
        "Time the first rebalance of an empty group waits for more members, in milliseconds.";
    Node GROUP_MIN_SESSION_TIMEOUT_MS = "group.min.session.timeout.ms": Duration = int(0, MAX).default("6000"),
        "Minimum session timeout that a group member can request, in milliseconds.";
    Node GROUP_MAX_SESSION_TIMEOUT_MS = "group.max.session.timeout.ms": Duration = int(0, MAX).default("1800000"),
        "Maximum session timeout that a group member can request, in milliseconds.";
    Node GROUP_MAX_SIZE = "group.max.size": usize = int(1, MAX).default(UNLIMITED),
        "Maximum number of members of a group.";
    Node GROUP_COORDINATOR_REBALANCE_PROTOCOLS = "group.coordinator.rebalance.protocols":
        String = text().reported_as(List).default("classic,consumer,streams"),
        "Protocols that groups may use: consumer and streams can be left out. Classic and share groups are always \
         served.";
    Node GROUP_CONSUMER_ASSIGNORS = "group.consumer.assignors":
        String = text().reported_as(List).default("uniform,range"),
        "Assignors that members of consumer groups can choose from; the first is the default. Custom Java classes are \
         ignored.";
    Node GROUP_CONSUMER_MIGRATION_POLICY = "group.consumer.migration.policy": String = text().default("bidirectional"),
        "Whether a group with members can change from the classic to the consumer protocol and back: bidirectional, \
         upgrade, downgrade or disabled.";
    Group STREAMS_RACK_AWARE_ASSIGNMENT_TAGS = "streams.rack.aware.assignment.tags",
    Node GROUP_STREAMS_RACK_AWARE_ASSIGNMENT_TAGS = "group.streams.rack.aware.assignment.tags":
        String = text().reported_as(List).null_on_brokers(false),
        "Client tags over whose values the standby replicas of a task are spread.";
    Group CONSUMER_ASSIGNMENT_INTERVAL_MS = "consumer.assignment.interval.ms",
    Node GROUP_CONSUMER_ASSIGNMENT_INTERVAL_MS = "group.consumer.assignment.interval.ms":
        Duration = int(0, MAX).default("1000").live(),
        "Minimum time between assignments of a consumer group, in milliseconds.";
    Group CONSUMER_HEARTBEAT_INTERVAL_MS = "consumer.heartbeat.interval.ms",
    Node GROUP_CONSUMER_HEARTBEAT_INTERVAL_MS = "group.consumer.heartbeat.interval.ms":
        Duration = int(1, MAX).default("5000"),
        "Heartbeat interval of the members of a consumer group, in milliseconds.";
    Node GROUP_CONSUMER_MAX_ASSIGNMENT_INTERVAL_MS = "group.consumer.max.assignment.interval.ms":
        u64 = int(0, MAX).default("15000"),
        "Maximum assignment interval that a consumer group can set, in milliseconds.";
    Node GROUP_CONSUMER_MAX_HEARTBEAT_INTERVAL_MS = "group.consumer.max.heartbeat.interval.ms":
        u64 = int(1, MAX).default("15000"),
        "Maximum heartbeat interval that a consumer group can set, in milliseconds.";
    Node GROUP_CONSUMER_MAX_SESSION_TIMEOUT_MS = "group.consumer.max.session.timeout.ms":
        u64 = int(1, MAX).default("60000"),
        "Maximum session timeout that a consumer group can set, in milliseconds.";
    Node GROUP_CONSUMER_MAX_SIZE = "group.consumer.max.size": u64 = int(1, MAX).default(UNLIMITED),
        "Maximum number of members of a consumer group.";
    Node GROUP_CONSUMER_MIN_ASSIGNMENT_INTERVAL_MS = "group.consumer.min.assignment.interval.ms":
        u64 = int(0, MAX).default("0"),
        "Minimum assignment interval that a consumer group can set, in milliseconds.";
    Node GROUP_CONSUMER_MIN_HEARTBEAT_INTERVAL_MS = "group.consumer.min.heartbeat.interval.ms":
        u64 = int(1, MAX).default("5000"),
        "Minimum heartbeat interval that a consumer group can set, in milliseconds.";
    Node GROUP_CONSUMER_MIN_SESSION_TIMEOUT_MS = "group.consumer.min.session.timeout.ms":
        u64 = int(1, MAX).default("45000"),
        "Minimum session timeout that a consumer group can set, in milliseconds.";
    Group CONSUMER_SESSION_TIMEOUT_MS = "consumer.session.timeout.ms",
    Node GROUP_CONSUMER_SESSION_TIMEOUT_MS = "group.consumer.session.timeout.ms":
        Duration = int(1, MAX).default("45000"),
        "Time without a heartbeat after which a member of a consumer group is removed, in milliseconds.";
    Group SHARE_ASSIGNMENT_INTERVAL_MS = "share.assignment.interval.ms",
    Node GROUP_SHARE_ASSIGNMENT_INTERVAL_MS = "group.share.assignment.interval.ms":
        Duration = int(0, MAX).default("1000").live(),
        "Minimum time between assignments of a share group, in milliseconds.";
    Node GROUP_SHARE_DELIVERY_COUNT_LIMIT = "group.share.delivery.count.limit": u64 = int(2, 10).default("10"),
        "Maximum number of delivery attempts for a record.";
    Group SHARE_HEARTBEAT_INTERVAL_MS = "share.heartbeat.interval.ms",
    Node GROUP_SHARE_HEARTBEAT_INTERVAL_MS = "group.share.heartbeat.interval.ms":
        Duration = int(1, MAX).default("5000"),
        "Heartbeat interval of the members of a share group, in milliseconds.";
    Node GROUP_SHARE_MAX_ASSIGNMENT_INTERVAL_MS = "group.share.max.assignment.interval.ms":
        u64 = int(0, MAX).default("15000"),
        "Maximum assignment interval that a share group can set, in milliseconds.";
    Node GROUP_SHARE_MAX_DELIVERY_COUNT_LIMIT = "group.share.max.delivery.count.limit": u64 = int(5, 25).default("10"),
        "Maximum delivery count that a share group can set.";
    Node GROUP_SHARE_MAX_HEARTBEAT_INTERVAL_MS = "group.share.max.heartbeat.interval.ms":
        u64 = int(1, MAX).default("15000"),
        "Maximum heartbeat interval that a share group can set, in milliseconds.";
    Node GROUP_SHARE_MAX_PARTITION_MAX_RECORD_LOCKS = "group.share.max.partition.max.record.locks":
        u64 = int(2000, 10000).default("4000"),
        "Maximum number of locks that a share group can set.";
    Node GROUP_SHARE_MAX_RECORD_LOCK_DURATION_MS = "group.share.max.record.lock.duration.ms":
        u64 = int(30000, 3_600_000).default("60000"),
        "Maximum lock duration that a share group can set, in milliseconds.";
    Node GROUP_SHARE_MAX_RELEASE_BACKOFF_MS = "group.share.max.release.backoff.ms": u64 = int(1, MAX).default("60000"),
        "Longest wait of a released record that a share group can set, in milliseconds.";
    Node GROUP_SHARE_MAX_SESSION_TIMEOUT_MS = "group.share.max.session.timeout.ms": u64 = int(1, MAX).default("60000"),
        "Maximum session timeout that a share group can set, in milliseconds.";
    Node GROUP_SHARE_MAX_SHARE_SESSIONS = "group.share.max.share.sessions": u64 = int(1, MAX).default("2000"),
        "Maximum number of share sessions of a broker.";
    Node GROUP_SHARE_MAX_SIZE = "group.share.max.size": u64 = int(1, 1000).default("200"),
        "Maximum number of members of a share group.";
    Node GROUP_SHARE_MIN_ASSIGNMENT_INTERVAL_MS = "group.share.min.assignment.interval.ms":
        u64 = int(0, MAX).default("0"),
        "Minimum assignment interval that a share group can set, in milliseconds.";
    Node GROUP_SHARE_MIN_DELIVERY_COUNT_LIMIT = "group.share.min.delivery.count.limit": u64 = int(2, 5).default("2"),
        "Minimum delivery count that a share group can set.";
    Node GROUP_SHARE_MIN_HEARTBEAT_INTERVAL_MS = "group.share.min.heartbeat.interval.ms":
        u64 = int(1, MAX).default("5000"),
        "Minimum heartbeat interval that a share group can set, in milliseconds.";
    Node GROUP_SHARE_MIN_PARTITION_MAX_RECORD_LOCKS = "group.share.min.partition.max.record.locks":
        u64 = int(100, 2000).default("100"),
        "Minimum number of locks that a share group can set.";
    Node GROUP_SHARE_MIN_RECORD_LOCK_DURATION_MS = "group.share.min.record.lock.duration.ms":
        u64 = int(1000, 30000).default("15000"),
        "Minimum lock duration that a share group can set, in milliseconds.";
    Node GROUP_SHARE_MIN_SESSION_TIMEOUT_MS = "group.share.min.session.timeout.ms": u64 = int(1, MAX).default("45000"),
        "Minimum session timeout that a share group can set, in milliseconds.";
    Node GROUP_SHARE_PARTITION_MAX_RECORD_LOCKS = "group.share.partition.max.record.locks":
        u64 = int(100, 10000).default("2000"),
        "Maximum number of record locks per share partition.";
    Node GROUP_SHARE_RECORD_LOCK_DURATION_MS = "group.share.record.lock.duration.ms":
        u64 = int(1000, 3_600_000).default("30000"),
        "Duration of a record's acquisition lock, in milliseconds.";
    Group SHARE_SESSION_TIMEOUT_MS = "share.session.timeout.ms",
    Node GROUP_SHARE_SESSION_TIMEOUT_MS = "group.share.session.timeout.ms": Duration = int(1, MAX).default("45000"),
        "Time without a heartbeat after which a member of a share group is removed, in milliseconds.";
    Group STREAMS_ASSIGNMENT_INTERVAL_MS = "streams.assignment.interval.ms",
    Node GROUP_STREAMS_ASSIGNMENT_INTERVAL_MS = "group.streams.assignment.interval.ms":
        Duration = int(0, MAX).default("1000").live(),
        "Minimum time between assignments of a streams group, in milliseconds.";
    Group STREAMS_HEARTBEAT_INTERVAL_MS = "streams.heartbeat.interval.ms",
    Node GROUP_STREAMS_HEARTBEAT_INTERVAL_MS = "group.streams.heartbeat.interval.ms":
        Duration = int(1, MAX).default("5000"),
        "Heartbeat interval of the members of a streams group, in milliseconds.";
    Group STREAMS_INITIAL_REBALANCE_DELAY_MS = "streams.initial.rebalance.delay.ms",
    Node GROUP_STREAMS_INITIAL_REBALANCE_DELAY_MS = "group.streams.initial.rebalance.delay.ms":
        Duration = int(0, MAX).default("3000"),
        "How long a streams group's first rebalance waits for members, in milliseconds.";
    Node GROUP_STREAMS_MAX_ASSIGNMENT_INTERVAL_MS = "group.streams.max.assignment.interval.ms":
        u64 = int(0, MAX).default("15000"),
        "Maximum assignment interval that a streams group can set, in milliseconds.";
    Node GROUP_STREAMS_MAX_HEARTBEAT_INTERVAL_MS = "group.streams.max.heartbeat.interval.ms":
        u64 = int(1, MAX).default("15000"),
        "Maximum heartbeat interval that a streams group can set, in milliseconds.";
    Node GROUP_STREAMS_MAX_SESSION_TIMEOUT_MS = "group.streams.max.session.timeout.ms":
        u64 = int(1, MAX).default("60000"),
        "Maximum session timeout that a streams group can set, in milliseconds.";
    Node GROUP_STREAMS_MAX_SIZE = "group.streams.max.size": u64 = int(1, MAX).default(UNLIMITED),
        "Maximum number of members of a streams group.";
    Node GROUP_STREAMS_MAX_STANDBY_REPLICAS = "group.streams.max.standby.replicas": u64 = int(0, MAX).default("2"),
        "Maximum number of standby replicas that a streams group can set.";
    Node GROUP_STREAMS_MIN_ASSIGNMENT_INTERVAL_MS = "group.streams.min.assignment.interval.ms":
        u64 = int(0, MAX).default("0"),
        "Minimum assignment interval that a streams group can set, in milliseconds.";
    Node GROUP_STREAMS_MIN_HEARTBEAT_INTERVAL_MS = "group.streams.min.heartbeat.interval.ms":
        u64 = int(1, MAX).default("5000"),
        "Minimum heartbeat interval that a streams group can set, in milliseconds.";
    Node GROUP_STREAMS_MIN_SESSION_TIMEOUT_MS = "group.streams.min.session.timeout.ms":
        u64 = int(1, MAX).default("45000"),
        "Minimum session timeout that a streams group can set, in milliseconds.";
    Group STREAMS_NUM_STANDBY_REPLICAS = "streams.num.standby.replicas",
    Node GROUP_STREAMS_NUM_STANDBY_REPLICAS = "group.streams.num.standby.replicas": usize = int(0, MAX).default("0"),
        "Number of standby replicas of each task.";
    Group STREAMS_SESSION_TIMEOUT_MS = "streams.session.timeout.ms",
    Node GROUP_STREAMS_SESSION_TIMEOUT_MS = "group.streams.session.timeout.ms": Duration = int(1, MAX).default("45000"),
        "Time without a heartbeat after which a member of a streams group is removed, in milliseconds.";
    Node ERRORS_DEADLETTERQUEUE_AUTO_CREATE_TOPICS_ENABLE = "errors.deadletterqueue.auto.create.topics.enable":
        bool = boolean().default("false").live().cluster_only(),
        "Whether the missing dead-letter topic of a share group is created automatically.";
    Node ERRORS_DEADLETTERQUEUE_TOPIC_NAME_PREFIX = "errors.deadletterqueue.topic.name.prefix":
        String = text().default("dlq.").live().cluster_only(),
        "Prefix that the names of dead-letter topics must have; empty allows any name.";
    Topic ERRORS_DEADLETTERQUEUE_GROUP_ENABLE = "errors.deadletterqueue.group.enable":
        bool = boolean().default("false"),
        "Whether share groups may use the topic as their dead-letter topic.";
    Group SHARE_ORDER = "chronik.share.order": String = choice("off|key").default("off"),
        "With key, a share group gets a record only after all earlier records with that key in its partition are \
         finished.";
    Group ERRORS_DEADLETTERQUEUE_COPY_RECORD_ENABLE = "errors.deadletterqueue.copy.record.enable":
        bool = boolean().default("false"),
        "Whether a dead letter has the key, the value and the headers of its record, and not only the headers that \
         locate it.";
    Group ERRORS_DEADLETTERQUEUE_TOPIC_NAME = "errors.deadletterqueue.topic.name": String = text(),
        "Topic that receives the records that a share group rejects or fails to process.";
    Group SHARE_AUTO_OFFSET_RESET = "share.auto.offset.reset": String = text().default("latest"),
        "Where a share group starts in a partition: latest, earliest, or by_duration: and an ISO 8601 duration.";
    Group SHARE_DELIVERY_COUNT_LIMIT = "share.delivery.count.limit":
        u64 = int(2, MAX).default("10").inherits(name::GROUP_SHARE_DELIVERY_COUNT_LIMIT),
        "Maximum number of delivery attempts for a record.";
    Group SHARE_ISOLATION_LEVEL = "share.isolation.level":
        String = choice("read_committed|read_uncommitted").default("read_committed"),
        "Whether a share group sees records of open and aborted transactions.";
    Group SHARE_PARTITION_MAX_RECORD_LOCKS = "share.partition.max.record.locks":
        i64 = int(100, MAX).default("2000").inherits(name::GROUP_SHARE_PARTITION_MAX_RECORD_LOCKS),
        "Maximum number of unfinished records per share partition.";
    Group SHARE_RECORD_LOCK_DURATION_MS = "share.record.lock.duration.ms":
        Duration = int(1000, MAX).default("30000").inherits(name::GROUP_SHARE_RECORD_LOCK_DURATION_MS),
        "Duration of a record's acquisition lock, in milliseconds.";
    Group SHARE_RELEASE_BACKOFF_MAX_MS = "share.release.backoff.max.ms":
        Duration = int(1, MAX).default("60000").inherits(name::GROUP_SHARE_MAX_RELEASE_BACKOFF_MS),
        "Longest wait of a released record before its next delivery, in milliseconds.";
    Group SHARE_RELEASE_BACKOFF_MODE = "share.release.backoff.mode":
        String = choice("off|fixed|exponential|exponential_after_first").default("exponential_after_first"),
        "Whether a released record waits before its next delivery: off, fixed, exponential, which doubles the wait \
         each time, or exponential_after_first, which does so after one immediate retry.";
    Group SHARE_RELEASE_BACKOFF_MS = "share.release.backoff.ms": Duration = int(1, MAX).default("2000"),
        "First wait of a released record before its next delivery, in milliseconds.";
    Group SHARE_RENEW_ACKNOWLEDGE_ENABLE = "share.renew.acknowledge.enable": bool = boolean().default("true"),
        "Whether members can renew the acquisition lock of a record.";
    Group STREAMS_ASSIGNOR_NAME = "streams.assignor.name":
        String = choice("sticky").default("sticky").inherits("group.streams.assignors"),
        "Task assignor of a streams group.";
}
