//! The rows of the settings table that belong to no other part of it.

use crate::setting::{Kind, MIB, Setting, flag, plain};
use crate::{authorization, startup_topics};

pub(crate) const PREVIOUS_SECRET: &str = "chronik.cluster.previous.secret";
pub(crate) const PREVIOUS_SECRET_FILE: &str = "chronik.cluster.previous.secret.file";

/// Kafka's selector class that lets a consumer read from a replica in its own rack (KIP-392).
const RACK_SELECTOR: &str = "org.apache.kafka.common.replica.RackAwareReplicaSelector";

const LONG: Kind = Kind::Int(-1, i64::MAX);

pub(super) const SETTINGS: &[Setting] = &[
    flag(
        "log.dirs",
        "data-dir",
        "DIR",
        "./chronik-data",
        Kind::Path,
        "Data directory for all partition logs, the journal and the metadata log; created with mode 0750 if missing.",
    ),
    flag(
        "listeners",
        "listen",
        "[NAME=]HOST:PORT",
        "127.0.0.1:9092",
        Kind::Endpoints,
        "Addresses to listen on for Kafka clients; the flag is repeatable. An empty host (:9092) binds all IPv4 and \
         IPv6 interfaces, and port 0 picks a free port.",
    ),
    flag(
        "advertised.listeners",
        "advertise",
        "[NAME=]HOST:PORT",
        "",
        Kind::Endpoints,
        "Addresses advertised to clients, matched to listeners by name. Default: the listener's address; for a \
         wildcard listener, this node's internal host in a multi-machine cluster, otherwise the host name.",
    ),
    flag(
        "chronik.internal.listener",
        "internal-listen",
        "HOST:PORT",
        "",
        Kind::Endpoints,
        "Address to listen on for inter-broker and controller traffic; a single node opens it only if this is set. \
         Default: this node's entry in chronik.voters, on all interfaces if that entry is a host name; port 9192 \
         on all interfaces for a node that joins other machines.",
    ),
    flag(
        "chronik.internal.advertised.listener",
        "internal-advertise",
        "HOST:PORT",
        "",
        Kind::Endpoints,
        "Internal address that other nodes connect to, if it differs from the internal listener (NAT, port \
         forwarding); must equal this node's entry in chronik.voters.",
    ),
    flag(
        "chronik.voters",
        "voters",
        "ID@HOST:PORT,...",
        "",
        Kind::Voters,
        "Controller quorum voters that form a new cluster, with their internal addresses; identical on every voter. \
         Once the cluster exists, its metadata log defines the membership. Unset, the node is a single-node cluster.",
    ),
    flag(
        "chronik.form.with.majority",
        "form-with-majority",
        "BOOL",
        "false",
        Kind::Bool,
        "Form a new cluster with a majority of the voters instead of waiting for all. Use for the first start only: \
         otherwise voters that lose their disks could form a second cluster.",
    ),
    flag(
        "chronik.join",
        "join",
        "HOST:PORT",
        "",
        Kind::Endpoints,
        "Internal addresses of an existing cluster to join as a broker that does not vote in the quorum. Used only \
         with an empty data directory, and takes precedence over chronik.voters.",
    ),
    flag(
        "chronik.cluster.secret.file",
        "cluster-secret-file",
        "FILE",
        "",
        Kind::Path,
        "File with the shared secret (at least 16 bytes, identical on every node) that nodes authenticate each other \
         with; required unless the internal listener is on loopback, and to add a node to a cluster with \
         authentication or ACLs.",
    ),
    flag(
        "chronik.http.listener",
        "http",
        "HOST:PORT",
        "127.0.0.1:9080",
        Kind::Endpoints,
        "HTTP address for the web console, the health checks (/livez, /readyz), Prometheus metrics (/metrics) and \
         /groups; an empty value disables it.",
    ),
    flag(
        "chronik.registry.listener",
        "registry",
        "HOST:PORT",
        "",
        Kind::Endpoints,
        "HTTP address of the schema registry, which is off by default. The flag alone means port 8081 on the host of \
         the first Kafka listener.",
    ),
    flag(
        "node.id",
        "node-id",
        "ID",
        "1",
        Kind::Int(0, i32::MAX as i64),
        "Broker ID of this node, unique in the cluster.",
    ),
    flag(
        "chronik.node.id.from.hostname",
        "node-id-from-hostname",
        "BOOL",
        "false",
        Kind::Bool,
        "Take node.id from the number that ends the host name, as in the pod chronik-2 of a StatefulSet. A node \
         whose ID is not in chronik.voters joins the cluster of those voters.",
    ),
    startup_topics::SETTING,
    startup_topics::APPLY,
    flag(
        "broker.rack",
        "rack",
        "RACK",
        "",
        Kind::Text,
        "Rack of this broker, for rack-aware replica placement.",
    ),
    flag(
        "chronik.durability",
        "durability",
        "MODE",
        "quorum-fsync",
        Kind::Choice(&["quorum-fsync", "quorum-memory"]),
        "Default durability of acknowledged writes: quorum-fsync (synced to disk) or quorum-memory (in the page \
         cache, as in Kafka). Applied only when the cluster is formed; topics can override it.",
    ),
    flag(
        "chronik.log.level",
        "log-level",
        "LEVEL",
        "info",
        Kind::Text,
        "Level of the server log: error, warn, info, debug, trace, or a filter such as \
         info,chronik_log::journal=debug.",
    ),
    flag(
        "chronik.log.format",
        "log-format",
        "FORMAT",
        "text",
        Kind::Choice(&["text", "json"]),
        "Format of the server log on standard error: text or json.",
    ),
    authorization::CLASS_NAME,
    authorization::SUPER_USERS,
    authorization::ALLOW_EVERYONE,
    plain(
        "chronik.cluster.secret",
        "",
        Kind::Secret,
        "The cluster secret as a value, for use in an environment variable instead of chronik.cluster.secret.file; \
         never displayed or logged.",
    ),
    plain(
        PREVIOUS_SECRET,
        "",
        Kind::Password,
        "The cluster secret that is being replaced, or `none` while a cluster gets its first one. Set it with the \
         new secret for one rolling restart, and remove it in a second one.",
    ),
    plain(
        PREVIOUS_SECRET_FILE,
        "",
        Kind::Path,
        "File that contains chronik.cluster.previous.secret.",
    ),
    plain(
        "replica.selector.class",
        "",
        Kind::Choice(&["", RACK_SELECTOR]),
        "Set to Kafka's RackAwareReplicaSelector to let consumers fetch from an in-sync follower in their own rack; \
         unset, they fetch from the leader.",
    ),
    plain(
        "num.partitions",
        "1",
        Kind::Int(1, 10_000),
        "Default number of partitions of a new topic.",
    ),
    plain(
        "auto.create.topics.enable",
        "true",
        Kind::Bool,
        "Whether a topic is created automatically when a client first uses it.",
    ),
    plain(
        "delete.topic.enable",
        "true",
        Kind::Bool,
        "Whether topics can be deleted.",
    ),
    plain(
        "message.max.bytes",
        "1048588",
        Kind::Int(0, i32::MAX as i64),
        "Maximum size of a record batch, in bytes (topic override: max.message.bytes).",
    ),
    plain(
        "log.segment.bytes",
        "1073741824",
        Kind::Int(MIB, i32::MAX as i64),
        "Maximum size of a log segment, in bytes; capped at a 64th of the volume (topic override: segment.bytes).",
    ),
    plain(
        "log.roll.ms",
        "604800000",
        Kind::Int(1, i64::MAX),
        "Age at which a new log segment is rolled, in milliseconds (topic override: segment.ms).",
    ),
    plain(
        "log.retention.ms",
        "604800000",
        LONG,
        "Retention time after which log segments are deleted, in milliseconds; -1 is unlimited (topic override: \
         retention.ms).",
    ),
    plain(
        "log.retention.bytes",
        "-1",
        LONG,
        "Partition size above which the oldest log segments are deleted, in bytes; -1 is unlimited (topic override: \
         retention.bytes).",
    ),
    plain(
        "log.local.retention.ms",
        "-2",
        Kind::Int(-2, i64::MAX),
        "Age after which the records of a tiered topic leave the disks, in milliseconds; -2 means log.retention.ms \
         (topic override: local.retention.ms).",
    ),
    plain(
        "log.local.retention.bytes",
        "-2",
        Kind::Int(-2, i64::MAX),
        "Size above which the oldest records of a tiered partition leave the disks, in bytes; -2 means \
         log.retention.bytes (topic override: local.retention.bytes).",
    ),
    plain(
        "log.retention.check.interval.ms",
        "300000",
        Kind::Int(1, i64::MAX),
        "Interval between checks for log segments past their retention, in milliseconds.",
    ),
    plain(
        "log.cleaner.backoff.ms",
        "15000",
        Kind::Int(1, i64::MAX),
        "Time before the log cleaner retries a compaction that a time limit or a full disk postponed, in milliseconds.",
    ),
    plain(
        "log.cleaner.dedupe.buffer.size",
        "134217728",
        Kind::Int(1024, 1 << 40),
        "Limit for the log cleaner's key map, in bytes, allocated only as a compaction needs it. Each key takes \
         about 25 bytes; with more keys than fit, the log is read several times. Unless it is set, it follows the \
         memory: half of the memory budget, plus a sixteenth of the memory above 1 GiB.",
    ),
    plain(
        "log.cleaner.io.max.bytes.per.second",
        "0",
        Kind::Int(0, i64::MAX),
        "Throttle for the log cleaner's reads and writes, in bytes per second; 0 is unlimited.",
    ),
    plain(
        "log.cleaner.min.cleanable.ratio",
        "0.5",
        Kind::Ratio,
        "Minimum dirty (uncompacted) fraction of a log that triggers compaction (topic override: \
         min.cleanable.dirty.ratio).",
    ),
    plain(
        "log.cleaner.min.compaction.lag.ms",
        "0",
        Kind::Int(0, i64::MAX),
        "Minimum time a record stays uncompacted, in milliseconds (topic override: min.compaction.lag.ms).",
    ),
    plain(
        "log.cleaner.max.compaction.lag.ms",
        "9223372036854775807",
        Kind::Int(1, i64::MAX),
        "Maximum time a record stays uncompacted, in milliseconds (topic override: max.compaction.lag.ms).",
    ),
    plain(
        "log.cleaner.delete.retention.ms",
        "86400000",
        Kind::Int(0, i64::MAX),
        "Time a tombstone is retained after its first compaction, in milliseconds (topic override: \
         delete.retention.ms).",
    ),
    plain(
        "log.roll.jitter.ms",
        "",
        Kind::Optional(0, i64::MAX),
        "Maximum random jitter subtracted from log.roll.ms, in milliseconds (topic override: segment.jitter.ms).",
    ),
    plain(
        "log.index.interval.bytes",
        "4096",
        Kind::Int(0, i32::MAX as i64),
        "Bytes of log between two offset index entries (topic override: index.interval.bytes).",
    ),
    plain(
        "log.index.size.max.bytes",
        "10485760",
        Kind::Int(4, i32::MAX as i64),
        "Maximum size of a segment's index, in bytes (topic override: segment.index.bytes).",
    ),
    plain(
        "log.cleanup.policy",
        "delete",
        Kind::Choice(&["delete", "compact", "compact,delete", "delete,compact", ""]),
        "Whether old log segments are deleted, compacted, or both (topic override: cleanup.policy).",
    ),
    plain(
        "log.message.timestamp.type",
        "CreateTime",
        Kind::Choice(&["CreateTime", "LogAppendTime"]),
        "Whether records keep the producer's timestamp or get the broker's append time (topic override: \
         message.timestamp.type).",
    ),
    plain(
        "log.message.timestamp.before.max.ms",
        "9223372036854775807",
        Kind::Int(0, i64::MAX),
        "Maximum time by which a record's timestamp can be behind the broker's clock, in milliseconds (topic \
         override: message.timestamp.before.max.ms).",
    ),
    plain(
        "log.message.timestamp.after.max.ms",
        "3600000",
        Kind::Int(0, i64::MAX),
        "Maximum time by which a record's timestamp can be ahead of the broker's clock, in milliseconds (topic \
         override: message.timestamp.after.max.ms).",
    ),
    plain(
        "compression.type",
        "producer",
        Kind::Choice(&["producer", "uncompressed", "gzip", "snappy", "lz4", "zstd"]),
        "Compression codec of stored record batches; producer keeps the producer's codec (topic override: \
         compression.type).",
    ),
    plain(
        "compression.gzip.level",
        "-1",
        Kind::Int(-1, 9),
        "Compression level when compression.type is gzip: 1 to 9, or -1 for gzip's default.",
    ),
    plain(
        "compression.zstd.level",
        "3",
        Kind::Int(-131_072, 22),
        "Compression level when compression.type is zstd.",
    ),
    plain(
        "default.replication.factor",
        "",
        Kind::Optional(1, i16::MAX as i64),
        "Replication factor of a topic created without one. Default: the number of brokers, up to 3, growing with the \
         cluster.",
    ),
    plain(
        "producer.id.expiration.check.interval.ms",
        "600000",
        Kind::Int(1, i32::MAX as i64),
        "Longest interval between checks for expired producer IDs, in milliseconds. None expires within this time \
         after a start.",
    ),
    plain(
        "producer.id.expiration.ms",
        "86400000",
        Kind::Int(1, i32::MAX as i64),
        "Time without a write after which an idempotent producer's ID expires, in milliseconds; as little as one \
         hour while producer state exceeds half of the memory budget.",
    ),
    plain(
        "min.insync.replicas",
        "",
        Kind::Optional(1, i32::MAX as i64),
        "Minimum ISR size for writes with acks=all; in a node's configuration it only initialises the cluster-wide \
         value. Default: 2 for a replication factor of 3 or more, otherwise 1.",
    ),
    plain(
        "broker.heartbeat.interval.ms",
        "200",
        Kind::Int(1, i32::MAX as i64),
        "Interval between a broker's heartbeats to the controller, in milliseconds; capped at a third of \
         broker.session.timeout.ms.",
    ),
    plain(
        "broker.session.timeout.ms",
        "1500",
        Kind::Int(1, i32::MAX as i64),
        "Time without a heartbeat after which the controller fences a broker and its partitions fail over, in \
         milliseconds; identical on every node. If not set, it is at least 20 times chronik.quorum.round.trip.max.ms \
         and 4.5 times broker.heartbeat.interval.ms.",
    ),
    plain(
        "chronik.quorum.round.trip.max.ms",
        "75",
        // The upper bound is 250 ms, because with longer round trips an ordinary election would outlast
        // `quorum::LEADER_CONTACT_TIMEOUT`.
        Kind::Int(75, 250),
        "Maximum round-trip time between quorum voters, in milliseconds; identical on every voter. Raise it for \
         voters in several regions: controller failover takes 5 to 15 times this value.",
    ),
    plain(
        "initial.broker.registration.timeout.ms",
        "60000",
        Kind::Int(1, i32::MAX as i64),
        "Time a node waits while another process is registered with its node.id before it exits with code 7, in \
         milliseconds; it waits at least twice broker.session.timeout.ms.",
    ),
    plain(
        "replica.lag.time.max.ms",
        "30000",
        Kind::Int(1, i64::MAX),
        "Time without catching up after which a follower is removed from the ISR, in milliseconds.",
    ),
    plain(
        "chronik.replica.absence.max.ms",
        "604800000",
        Kind::Int(1, i64::MAX),
        "Time for which compaction keeps tombstones and transaction markers for a replica that is down or makes no \
         progress, in milliseconds. A replica that returns later is rebuilt from its leader.",
    ),
    plain(
        "chronik.step.aside.enable",
        "true",
        Kind::Bool,
        "Whether a node that holds up the others steps aside, and whether a node that is cut off sends its clients \
         to other nodes. Faults are reported either way.",
    ),
    plain(
        "chronik.moves.bytes.per.second",
        "52428800",
        Kind::Int(0, i64::MAX),
        "Throttle for the replicas that Chronik's own moves add (drain, rebalance, reassign), in bytes per second \
         that each node sends and that each node receives; 0 is unlimited. Unless it is set, records that are \
         written during a move do not count.",
    ),
    plain(
        "replica.high.watermark.checkpoint.interval.ms",
        "5000",
        Kind::Int(1, i64::MAX),
        "Delay between a change of a high watermark and its checkpoint to disk, in milliseconds.",
    ),
    plain(
        "auto.leader.rebalance.enable",
        "true",
        Kind::Bool,
        "Whether leadership returns automatically to the preferred replica.",
    ),
    plain(
        "leader.imbalance.check.interval.seconds",
        "300",
        Kind::Int(1, i64::MAX),
        "Interval between automatic preferred leader elections, in seconds.",
    ),
    plain(
        "chronik.auto.rebalance",
        "false",
        Kind::Bool,
        "Whether the controller rebalances replicas by itself when a node joins, or has been down for \
         chronik.auto.rebalance.dead.ms.",
    ),
    plain(
        "chronik.auto.rebalance.dead.ms",
        "900000",
        Kind::Int(1, i64::MAX),
        "Time that a node must be down before an automatic rebalance moves its replicas to other nodes, in \
         milliseconds.",
    ),
    plain(
        "chronik.moves.concurrent.max",
        "32",
        Kind::Int(1, i32::MAX as i64),
        "Maximum number of partitions that Chronik's own moves replicate at a time in the whole cluster; the others \
         are queued.",
    ),
    plain(
        "chronik.partitions.per.node.max",
        "50000",
        Kind::Int(1, i32::MAX as i64),
        "Maximum number of partition replicas on one node; creating or reassigning partitions beyond it is refused, \
         except for internal topics. The active controller's value applies.",
    ),
    plain(
        "socket.receive.buffer.bytes",
        "102400",
        Kind::Int(-1, i32::MAX as i64),
        "Receive buffer of new client connections, in bytes, once a node has too many for the kernel to grow their \
         buffers freely; -1 always leaves it to the kernel.",
    ),
    plain(
        "socket.request.max.bytes",
        "104857600",
        Kind::Int(1024, i32::MAX as i64),
        "Maximum size of a request, in bytes; capped at 39% of the memory budget, which is 100 MiB by default.",
    ),
    plain(
        "connections.max.idle.ms",
        "600000",
        LONG,
        "Idle time after which a connection is closed, in milliseconds; -1 disables the timeout.",
    ),
    plain(
        "fetch.max.bytes",
        "57671680",
        Kind::Int(1024, i32::MAX as i64),
        "Maximum size of the records in one fetch response, in bytes; capped at 8% of the memory budget, which is 20 \
         MiB by default.",
    ),
    plain(
        "max.incremental.fetch.session.cache.slots",
        "1000",
        Kind::Int(0, 1_000_000),
        "Maximum number of cached incremental fetch sessions.",
    ),
    plain(
        "offsets.topic.num.partitions",
        "50",
        Kind::Int(1, 10_000),
        "Number of partitions of __consumer_offsets, fixed when that topic is created.",
    ),
    plain(
        "offsets.topic.replication.factor",
        "3",
        Kind::Int(1, i16::MAX as i64),
        "Replication factor of __consumer_offsets, capped at the number of brokers and raised as brokers are added.",
    ),
    plain(
        "offsets.topic.segment.bytes",
        "104857600",
        Kind::Int(MIB, i32::MAX as i64),
        "Maximum size of a log segment of __consumer_offsets, in bytes; capped at a 64th of the volume.",
    ),
    plain(
        "offsets.retention.minutes",
        "10080",
        Kind::Int(1, i32::MAX as i64),
        "Time committed offsets are retained after their group becomes empty, in minutes. Default: their topic's \
         retention, and at least 7 days.",
    ),
    plain(
        "offsets.retention.check.interval.ms",
        "600000",
        Kind::Int(1, i64::MAX),
        "Interval between checks for expired committed offsets, in milliseconds.",
    ),
    plain(
        "offset.metadata.max.bytes",
        "4096",
        Kind::Int(0, i32::MAX as i64),
        "Maximum size of the metadata of a committed offset, in bytes.",
    ),
    plain(
        "group.initial.rebalance.delay.ms",
        "3000",
        Kind::Int(0, i32::MAX as i64),
        "Time the first rebalance of an empty group waits for more members, in milliseconds.",
    ),
    plain(
        "group.min.session.timeout.ms",
        "6000",
        Kind::Int(0, i32::MAX as i64),
        "Minimum session timeout that a group member can request, in milliseconds.",
    ),
    plain(
        "group.max.session.timeout.ms",
        "1800000",
        Kind::Int(0, i32::MAX as i64),
        "Maximum session timeout that a group member can request, in milliseconds.",
    ),
    plain(
        "group.max.size",
        "2147483647",
        Kind::Int(1, i32::MAX as i64),
        "Maximum number of members of a group.",
    ),
    plain(
        "chronik.memory.budget.bytes",
        "0",
        Kind::Int(0, i64::MAX),
        "Memory limit for client requests and responses, in bytes; consumer groups get a separate limit of the same \
         size, and connections one of half that. 0 means 256 MiB or a quarter of the memory, whichever is smaller, \
         and lets connections also take a sixteenth of the memory above 1 GiB.",
    ),
    plain(
        "chronik.produce.pipeline.max",
        "256",
        Kind::Int(1, 1000),
        "Maximum number of in-flight produce requests per connection. They are also limited to 8 MiB together, or \
         less with a small memory budget.",
    ),
    plain(
        "chronik.journal.dir",
        "",
        Kind::Path,
        "Existing directory for the journal, on a device of its own; the journal is moved at the next start when \
         this changes. Default: the data directory.",
    ),
    plain(
        "chronik.journal.bypass.bytes",
        "524288",
        Kind::Int(0, i64::MAX),
        "Bytes for one partition in one group commit from which they are synced in their segment instead of being \
         written to the journal too. On a saturated disk the node lowers this to a sixteenth while it measures that \
         to be faster. 0 journals everything.",
    ),
    plain(
        "chronik.remote.url",
        "",
        Kind::Text,
        "Store to which all topics and group offsets are backed up, as s3://BUCKET/PREFIX, gs://BUCKET/PREFIX, \
         az://CONTAINER/PREFIX, or file:///PATH of a directory that all nodes share. Default: no backup.",
    ),
    plain(
        "chronik.paths.relative.to.file",
        "false",
        Kind::Bool,
        "Whether the relative paths in the configuration file start at that file's directory, instead of the working \
         directory.",
    ),
    plain(
        "chronik.remote.instance.credentials",
        "false",
        Kind::Bool,
        "Whether a node without other credentials for its bucket asks the cloud's instance-metadata service for the \
         machine's identity.",
    ),
    plain(
        "chronik.remote.upload.interval.ms",
        "300000",
        Kind::Int(100, 86_400_000),
        "Interval at which the backup is brought up to date, in milliseconds; about as much is lost with the cluster.",
    ),
    plain(
        "chronik.log.disk.full.retention.ms",
        "-1",
        Kind::Int(-1, i64::MAX),
        "Default age from which a topic's oldest records give way when a disk is nearly full, in milliseconds. With \
         -1 none does, and writes stop instead.",
    ),
    plain(
        "chronik.trash.ms",
        "86400000",
        Kind::Int(0, i64::MAX),
        "How long deleted topics, removed records and former offsets are kept for `chronik undo`, in milliseconds; 0 \
         keeps nothing. The trash gives way earlier to a disk that fills.",
    ),
    plain(
        "chronik.remote.restore.window.ms",
        "432000000",
        Kind::Int(-1, i64::MAX),
        "How far back a restore can go, in milliseconds. Deleted records and topics leave the backup after this \
         time; -1 deletes nothing. At least twice chronik.remote.upload.interval.ms is used.",
    ),
    plain(
        "remote.log.manager.copy.max.bytes.per.second",
        "9223372036854775807",
        Kind::Int(1, i64::MAX),
        "Limit for a node's uploads of tiered topics, in bytes per second.",
    ),
    plain(
        "remote.log.manager.fetch.max.bytes.per.second",
        "9223372036854775807",
        Kind::Int(1, i64::MAX),
        "Limit for a node's reads of evicted records from the store, in bytes per second.",
    ),
    plain(
        "chronik.table.url",
        "",
        Kind::Text,
        "Store for the Iceberg tables of topics with chronik.table, in the forms of chronik.remote.url and with its \
         credentials, but apart from it. Default: no tables.",
    ),
    plain(
        "chronik.table.writers",
        "1",
        Kind::Int(1, 64),
        "Threads of low priority that write this node's tables. Each serves one table at a time, and takes up to \
         128 MiB.",
    ),
    plain(
        "chronik.table.wait.max.ms",
        "604800000",
        Kind::Int(0, i64::MAX),
        "How long compaction and retention wait for a table that does not advance, beyond its interval, in \
         milliseconds. Deleting records or the topic waits at most 15 seconds.",
    ),
    plain(
        "chronik.old.reads.bytes.per.second",
        "",
        Kind::Optional(0, i64::MAX),
        "Throttle shared by all cold reads (consumers far behind the log end) while the node is taking writes, in \
         bytes per second; 0 is unlimited. Default: unlimited.",
    ),
    plain(
        "chronik.scrub.bytes.per.second",
        "4194304",
        Kind::Int(0, i64::MAX),
        "Throttle for the scrub, which verifies all segments and indexes in the background, in bytes per second; 0 \
         turns the scrub off. Unless it is set, it is raised so that a pass takes at most a week.",
    ),
    plain(
        "chronik.scrub.interval.ms",
        "3600000",
        Kind::Int(1, i64::MAX),
        "Pause between two passes of the scrub, in milliseconds. The first pass begins within 15 seconds after the \
         node is ready.",
    ),
    plain(
        "chronik.journal.file.bytes",
        "134217728",
        Kind::Int(MIB, 1 << 40),
        "Size of each file of the journal, the write-ahead log shared by all partitions, in bytes; capped so that \
         all journal files together take a sixteenth of the volume.",
    ),
    plain(
        "chronik.journal.burst.bytes",
        "2147483648",
        Kind::Int(0, 1 << 40),
        "Size to which the journal grows after a burst, in bytes; it then absorbs bursts of half that size. Capped \
         at a sixteenth of the volume, a sixth of the memory and 64 files. 0 turns this off, which is the default if \
         chronik.journal.dir, chronik.journal.file.bytes, chronik.journal.files.max or chronik.checkpoint.max.bytes \
         is set.",
    ),
    plain(
        "chronik.journal.burst.min.bytes.per.second",
        "8388608",
        Kind::Int(1, i64::MAX),
        "Write rate of the node from which the journal absorbs it as a burst.",
    ),
    plain(
        "chronik.journal.files.max",
        "4",
        Kind::Int(2, 64),
        "Maximum number of journal files, apart from those for bursts.",
    ),
    plain(
        "chronik.checkpoint.max.bytes",
        "134217728",
        Kind::Int(MIB / 16, 1 << 40),
        "Journal data that can await a checkpoint outside of a burst, in bytes; a larger value lengthens crash \
         recovery. Capped at a sixteenth of the volume divided by twice chronik.journal.files.max.",
    ),
    plain(
        "chronik.disk.reserve.bytes",
        "0",
        Kind::Int(0, i64::MAX),
        "Free disk space below which produce requests are rejected, in bytes; 0 means 1 GiB or 5% of the file \
         system, whichever is smaller.",
    ),
];
