//! Every setting of a node in one table: Kafka's name, flag, default, kind and meaning.
//!
//! The command line, the environment, the TOML file, `chronik config reference` and
//! DescribeConfigs are all made from [`SETTINGS`]; nothing else names a setting.
//! Absent: reading the environment or files (the binary does), topic settings (the controller's
//! `topic_config` has those).

mod access;
pub mod advertised;
pub mod authorization;
pub mod broker;
mod cluster;
mod console;
mod endpoint;
mod entry_points;
pub mod features;
mod groups;
pub mod in_force;
pub mod internal_topics;
mod listeners;
pub mod loggers;
mod names;
mod node_config;
pub mod quotas;
#[cfg(test)]
mod reference;
mod restrictions;
pub mod sasl;
mod session_timing;
mod spelling;
pub mod startup_topics;
#[cfg(test)]
mod testing;
mod tls;
pub mod topic;
mod transactions;
mod unenforced;
mod weaknesses;

use std::fmt;
use std::sync::LazyLock;

use chronik_controller::broker_config::{broker_config, broker_effect};
use chronik_controller::topic_config::Effect;

pub use access::{HttpClient, HttpLogin};
pub use cluster::ANY_NODE;
pub use cluster::Voter;
pub use console::ExternalRegistry;
pub use endpoint::{Endpoint, InvalidEndpoint, parse_endpoints};
pub use entry_points::EntryPoint;
pub use groups::{GroupProtocolConfig, OfGroup};
pub use listeners::parse_protocol_map;
pub use names::{RENAMED, Scope, nearest, without_effect};
pub use node_config::{GroupConfig, NodeConfig};
pub use restrictions::{check_dynamic_restriction, check_unknown_restriction};
pub use session_timing::SessionTiming;
pub use spelling::{plain_value, quota_value, without_unit};
pub use tls::{HTTP_LISTENER, INTERNAL_LISTENER, InternalTls, REGISTRY_LISTENER};
pub use transactions::TransactionConfig;
pub use weaknesses::Weakness;

/// What a setting's text must look like.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Kind {
    /// Anything, also nothing.
    Text,
    /// A path.
    Path,
    /// `true` or `false`.
    Bool,
    /// A whole number within these bounds, both included.
    Int(i64, i64),
    /// A number from 0 to 1.
    Ratio,
    /// As [`Self::Int`], or nothing.
    Optional(i64, i64),
    /// One of these words.
    Choice(&'static [&'static str]),
    /// `[NAME=]HOST:PORT` or `NAME://HOST:PORT`, comma separated.
    Endpoints,
    /// `ID@HOST:PORT`, comma separated.
    Voters,
    /// The cluster secret. Shown nowhere, also not where it is refused.
    Secret,
    /// Any text that is shown nowhere. [`NodeConfig::unmasked`] returns it.
    Password,
}

impl Kind {
    /// Kafka's name of the type, as DescribeConfigs and reference pages use it.
    pub const fn type_name(self) -> &'static str {
        match self {
            Self::Text | Self::Path | Self::Choice(_) => "string",
            Self::Bool => "boolean",
            Self::Ratio => "double",
            Self::Int(_, max) | Self::Optional(_, max) if max <= i32::MAX as i64 => "int",
            Self::Int(..) | Self::Optional(..) => "long",
            Self::Endpoints | Self::Voters => "list",
            Self::Secret | Self::Password => "password",
        }
    }

    /// Whether values must not be shown.
    pub const fn is_sensitive(self) -> bool {
        matches!(self, Self::Secret | Self::Password)
    }

    pub fn check(self, text: &str) -> Result<(), String> {
        match self {
            Self::Text | Self::Path => Ok(()),
            Self::Bool if matches!(text, "true" | "false") => Ok(()),
            Self::Bool => Err("must be true or false".to_owned()),
            Self::Optional(..) if text.is_empty() => Ok(()),
            Self::Int(min, max) | Self::Optional(min, max) => match text.parse::<i64>() {
                Ok(n) if (min..=max).contains(&n) => Ok(()),
                _ => Err(format!("must be an integer from {min} to {max}")),
            },
            Self::Ratio => match text.parse::<f64>() {
                Ok(ratio) if (0.0..=1.0).contains(&ratio) => Ok(()),
                _ => Err("must be a number from 0 to 1".to_owned()),
            },
            Self::Choice(words) if words.contains(&text) => Ok(()),
            Self::Choice(words) => Err(format!("must be one of {}", words.join(", "))),
            Self::Endpoints => parse_endpoints(text)
                .map(drop)
                .map_err(|error| error.to_string()),
            Self::Voters => cluster::check_voters(text),
            Self::Secret => cluster::check_secret(text.trim().as_bytes()),
            // Taken literally, the reference would become a password that can be guessed.
            Self::Password if has_provider_reference(text) => {
                Err("config providers (${PROVIDER:...}) are not supported".to_owned())
            }
            Self::Password => Ok(()),
        }
    }
}

fn has_provider_reference(text: &str) -> bool {
    let mut references = text.split("${").skip(1);
    references.any(|rest| {
        rest.split_once('}')
            .is_some_and(|(inner, _)| inner.contains(':'))
    })
}

/// One row of the table.
#[derive(Clone, Copy, Debug)]
pub struct Setting {
    /// Kafka's name where Kafka has one, else `chronik.…`.
    pub name: &'static str,
    /// The flag of `chronik start` without dashes, if it has one.
    pub flag: Option<&'static str>,
    /// What a value looks like in `--help`.
    pub value_name: &'static str,
    /// The default in text form; empty means unset, or computed at startup as `doc` says after "Default: ".
    pub default: &'static str,
    /// What the text must look like.
    pub kind: Kind,
    /// What it does, with unit.
    pub doc: &'static str,
}

impl Setting {
    /// The environment variable: `CHRONIK_` and the name with dots and dashes as underscores.
    pub fn variable(&self) -> String {
        let name = self.name.strip_prefix("chronik.").unwrap_or(self.name);
        format!("CHRONIK_{}", name.replace(['.', '-'], "_").to_uppercase())
    }

    /// Finds a row by its name.
    pub fn by_name(name: &str) -> Option<&'static Self> {
        SETTINGS.iter().find(|setting| setting.name == name)
    }
}

/// What a broker setting of Kafka's, one that has no row here, does in Chronik; `None` for a name
/// that Kafka does not have.
pub fn broker_setting_effect(name: &str) -> Option<&'static str> {
    broker_effect(name).map(Effect::words)
}

/// Whether a broker setting of Kafka's has no row here, and an effect all the same: the cluster keeps
/// it, for all of its brokers.
pub fn is_kept_by_cluster(name: &str) -> bool {
    let row = broker_config(name).filter(|_| Setting::by_name(name).is_none());
    row.is_some_and(|row| row.effect == Effect::Dynamic)
}

/// Where a value came from; a later one wins over an earlier one.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Source {
    /// The table.
    Default,
    /// The configuration file.
    File,
    /// `KAFKA_*`, as in Kafka's container image.
    KafkaEnvironment,
    /// `CHRONIK_*`.
    Environment,
    /// The command line.
    Flag,
}

impl fmt::Display for Source {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Default => "default",
            Self::File => "file",
            Self::KafkaEnvironment => "KAFKA_* variable",
            Self::Environment => "environment",
            Self::Flag => "command line",
        })
    }
}

/// A setting that cannot be used, with what to do about it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct InvalidSetting {
    /// The setting's name as it was written.
    pub name: String,
    /// Where it was written.
    pub source: Source,
    /// What is wrong.
    pub problem: String,
}

impl fmt::Display for InvalidSetting {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} ({}): {}", self.name, self.source, self.problem)
    }
}

impl std::error::Error for InvalidSetting {}

const MIB: i64 = 1 << 20;
/// Kafka's name for reading from a replica of the consumer's rack (KIP-392).
const RACK_SELECTOR: &str = "org.apache.kafka.common.replica.RackAwareReplicaSelector";
const LONG: Kind = Kind::Int(-1, i64::MAX);

const fn flag(
    name: &'static str,
    flag: &'static str,
    value_name: &'static str,
    default: &'static str,
    kind: Kind,
    doc: &'static str,
) -> Setting {
    Setting {
        name,
        flag: Some(flag),
        value_name,
        default,
        kind,
        doc,
    }
}

const fn plain(
    name: &'static str,
    default: &'static str,
    kind: Kind,
    doc: &'static str,
) -> Setting {
    Setting {
        name,
        flag: None,
        value_name: "VALUE",
        default,
        kind,
        doc,
    }
}

/// The parts of the table.
const PARTS: &[&[Setting]] = &[
    GENERAL,
    groups::SETTINGS,
    transactions::SETTINGS,
    quotas::SETTINGS,
    tls::SETTINGS,
    sasl::SETTINGS,
    console::SETTINGS,
];

/// The table.
pub static SETTINGS: LazyLock<Vec<Setting>> = LazyLock::new(|| PARTS.concat());

const GENERAL: &[Setting] = &[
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
        "Addresses to listen on for Kafka clients; the flag is repeatable. An empty host (:9092) binds all IPv4 and IPv6 interfaces, and port 0 picks a free port.",
    ),
    flag(
        "advertised.listeners",
        "advertise",
        "[NAME=]HOST:PORT",
        "",
        Kind::Endpoints,
        "Addresses advertised to clients, matched to listeners by name. Default: the listener's address; for a wildcard listener, this node's internal host in a multi-machine cluster, otherwise the host name.",
    ),
    flag(
        "chronik.internal.listener",
        "internal-listen",
        "HOST:PORT",
        "",
        Kind::Endpoints,
        "Address to listen on for inter-broker and controller traffic; a single node opens it only if this is set. Default: this node's entry in chronik.voters, on all interfaces if that entry is a host name.",
    ),
    flag(
        "chronik.internal.advertised.listener",
        "internal-advertise",
        "HOST:PORT",
        "",
        Kind::Endpoints,
        "Internal address that other nodes connect to, if it differs from the internal listener (NAT, port forwarding); must equal this node's entry in chronik.voters.",
    ),
    flag(
        "chronik.voters",
        "voters",
        "ID@HOST:PORT,...",
        "",
        Kind::Voters,
        "Controller quorum voters that form a new cluster, with their internal addresses; identical on every voter. Once the cluster exists, its metadata log defines the membership. Unset, the node is a single-node cluster.",
    ),
    flag(
        "chronik.form.with.majority",
        "form-with-majority",
        "BOOL",
        "false",
        Kind::Bool,
        "Form a new cluster with a majority of the voters instead of waiting for all. Use for the first start only: otherwise voters that lose their disks could form a second cluster.",
    ),
    flag(
        "chronik.join",
        "join",
        "HOST:PORT",
        "",
        Kind::Endpoints,
        "Internal addresses of an existing cluster to join as a broker that does not vote in the quorum. Used only with an empty data directory, and takes precedence over chronik.voters.",
    ),
    flag(
        "chronik.cluster.secret.file",
        "cluster-secret-file",
        "FILE",
        "",
        Kind::Path,
        "File with the shared secret (at least 16 bytes, identical on every node) that nodes authenticate each other with; required unless the internal listener is on loopback, and to add a node to a cluster with authentication or ACLs.",
    ),
    flag(
        "chronik.http.listener",
        "http",
        "HOST:PORT",
        "127.0.0.1:9080",
        Kind::Endpoints,
        "HTTP address for the web console, the health checks (/livez, /readyz), Prometheus metrics (/metrics) and /groups; an empty value disables it.",
    ),
    flag(
        "chronik.registry.listener",
        "registry",
        "HOST:PORT",
        "",
        Kind::Endpoints,
        "HTTP address of the schema registry, which is off by default. The flag alone means port 8081 on the host of the first Kafka listener.",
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
        "Take node.id from the number that ends the host name, as in the pod chronik-2 of a StatefulSet. A node whose ID is not in chronik.voters joins the cluster of those voters.",
    ),
    startup_topics::SETTING,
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
        "Default durability of acknowledged writes: quorum-fsync (synced to disk) or quorum-memory (in the page cache, as in Kafka). Applied only when the cluster is formed; topics can override it.",
    ),
    flag(
        "chronik.log.level",
        "log-level",
        "LEVEL",
        "info",
        Kind::Text,
        "Level of the server log: error, warn, info, debug, trace, or a filter such as info,chronik_log::journal=debug.",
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
        "The cluster secret as a value, for use in an environment variable instead of chronik.cluster.secret.file; never displayed or logged.",
    ),
    plain(
        cluster::PREVIOUS_SECRET,
        "",
        Kind::Password,
        "The cluster secret that is being replaced, or `none` while a cluster gets its first one. Set it with the new secret for one rolling restart, and remove it in a second one.",
    ),
    plain(
        cluster::PREVIOUS_SECRET_FILE,
        "",
        Kind::Path,
        "File that contains chronik.cluster.previous.secret.",
    ),
    plain(
        "replica.selector.class",
        "",
        Kind::Choice(&["", RACK_SELECTOR]),
        "Set to Kafka's RackAwareReplicaSelector to let consumers fetch from an in-sync follower in their own rack; unset, they fetch from the leader.",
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
        "Retention time after which log segments are deleted, in milliseconds; -1 is unlimited (topic override: retention.ms).",
    ),
    plain(
        "log.retention.bytes",
        "-1",
        LONG,
        "Partition size above which the oldest log segments are deleted, in bytes; -1 is unlimited (topic override: retention.bytes).",
    ),
    plain(
        "log.local.retention.ms",
        "-2",
        Kind::Int(-2, i64::MAX),
        "Age after which the records of a tiered topic leave the disks, in milliseconds; -2 means log.retention.ms (topic override: local.retention.ms).",
    ),
    plain(
        "log.local.retention.bytes",
        "-2",
        Kind::Int(-2, i64::MAX),
        "Size above which the oldest records of a tiered partition leave the disks, in bytes; -2 means log.retention.bytes (topic override: local.retention.bytes).",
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
        "16777216",
        Kind::Int(1024, 1 << 40),
        "Memory for the log cleaner's offset map, in bytes, allocated only during a compaction. Each key takes 32 bytes; more keys than fit need several passes. Unless it is set, it is capped at a quarter of the memory budget.",
    ),
    plain(
        "log.cleaner.io.max.bytes.per.second",
        "67108864",
        Kind::Int(0, i64::MAX),
        "Throttle for the log cleaner's reads and writes, in bytes per second; 0 is unlimited.",
    ),
    plain(
        "log.cleaner.min.cleanable.ratio",
        "0.5",
        Kind::Ratio,
        "Minimum dirty (uncompacted) fraction of a log that triggers compaction (topic override: min.cleanable.dirty.ratio).",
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
        "Time a tombstone is retained after its first compaction, in milliseconds (topic override: delete.retention.ms).",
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
        "Whether records keep the producer's timestamp or get the broker's append time (topic override: message.timestamp.type).",
    ),
    plain(
        "log.message.timestamp.before.max.ms",
        "9223372036854775807",
        Kind::Int(0, i64::MAX),
        "Maximum time by which a record's timestamp can be behind the broker's clock, in milliseconds (topic override: message.timestamp.before.max.ms).",
    ),
    plain(
        "log.message.timestamp.after.max.ms",
        "3600000",
        Kind::Int(0, i64::MAX),
        "Maximum time by which a record's timestamp can be ahead of the broker's clock, in milliseconds (topic override: message.timestamp.after.max.ms).",
    ),
    plain(
        "compression.type",
        "producer",
        Kind::Choice(&["producer", "uncompressed", "gzip", "snappy", "lz4", "zstd"]),
        "Compression codec of stored record batches; producer keeps the producer's codec (topic override: compression.type).",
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
        "Replication factor of a topic created without one. Default: the number of brokers, up to 3.",
    ),
    plain(
        "producer.id.expiration.check.interval.ms",
        "600000",
        Kind::Int(1, i32::MAX as i64),
        "Longest interval between checks for expired producer IDs, in milliseconds. None expires within this time after a start.",
    ),
    plain(
        "producer.id.expiration.ms",
        "86400000",
        Kind::Int(1, i32::MAX as i64),
        "Time without a write after which an idempotent producer's ID expires, in milliseconds; as little as one hour while producer state exceeds half of the memory budget.",
    ),
    plain(
        "min.insync.replicas",
        "",
        Kind::Optional(1, i32::MAX as i64),
        "Minimum ISR size for writes with acks=all; in a node's configuration it only initialises the cluster-wide value. Default: 2 for a replication factor of 3 or more, otherwise 1.",
    ),
    plain(
        "broker.heartbeat.interval.ms",
        "200",
        Kind::Int(1, i32::MAX as i64),
        "Interval between a broker's heartbeats to the controller, in milliseconds; capped at a third of broker.session.timeout.ms.",
    ),
    plain(
        "broker.session.timeout.ms",
        "1500",
        Kind::Int(1, i32::MAX as i64),
        "Time without a heartbeat after which the controller fences a broker and its partitions fail over, in milliseconds; identical on every node. If not set, it is at least 20 times chronik.quorum.round.trip.max.ms and 4.5 times broker.heartbeat.interval.ms.",
    ),
    plain(
        "chronik.quorum.round.trip.max.ms",
        "75",
        // With more, ordinary elections would outlast `quorum::UNHEARD_MAX`.
        Kind::Int(75, 250),
        "Maximum round-trip time between quorum voters, in milliseconds; identical on every voter. Raise it for voters in several regions: controller failover takes 5 to 15 times this value.",
    ),
    plain(
        "initial.broker.registration.timeout.ms",
        "60000",
        Kind::Int(1, i32::MAX as i64),
        "Time a node waits while another process is registered with its node.id before it exits with code 7, in milliseconds; must exceed broker.session.timeout.ms.",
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
        "Time for which compaction keeps tombstones and transaction markers for a replica that is down or makes no progress, in milliseconds. A replica that returns later is rebuilt from its leader.",
    ),
    plain(
        "chronik.moves.bytes.per.second",
        "52428800",
        Kind::Int(0, i64::MAX),
        "Throttle for the replicas that Chronik's own moves add (drain, rebalance, reassign), in bytes per second that each node sends and that each node receives; 0 is unlimited.",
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
        "Whether the controller rebalances replicas by itself when a node joins, or has been down for chronik.auto.rebalance.dead.ms.",
    ),
    plain(
        "chronik.auto.rebalance.dead.ms",
        "900000",
        Kind::Int(1, i64::MAX),
        "Time that a node must be down before an automatic rebalance moves its replicas to other nodes, in milliseconds.",
    ),
    plain(
        "chronik.moves.concurrent.max",
        "32",
        Kind::Int(1, i32::MAX as i64),
        "Maximum number of partitions that Chronik's own moves replicate at a time in the whole cluster; the others are queued.",
    ),
    plain(
        "chronik.partitions.per.node.max",
        "50000",
        Kind::Int(1, i32::MAX as i64),
        "Maximum number of partition replicas on one node; creating or reassigning partitions beyond it is refused, except for internal topics. The active controller's value applies.",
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
        "Maximum size of the records in one fetch response, in bytes; capped at 8% of the memory budget, which is 20 MiB by default.",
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
        "Time committed offsets are retained after their group becomes empty, in minutes.",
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
        "Memory limit for client requests, responses and connections, in bytes; consumer groups get a separate limit of the same size. 0 means 256 MiB or a quarter of the memory, whichever is smaller, and lets connections take a sixteenth of the memory above 1 GiB.",
    ),
    plain(
        "chronik.produce.pipeline.max",
        "256",
        Kind::Int(1, 1000),
        "Maximum number of in-flight produce requests per connection. They are also limited to 8 MiB together, or less with a small memory budget.",
    ),
    plain(
        "chronik.journal.dir",
        "",
        Kind::Path,
        "Existing directory for the journal, on a device of its own; the journal is moved at the next start when this changes. Default: the data directory.",
    ),
    plain(
        "chronik.journal.bypass.bytes",
        "524288",
        Kind::Int(0, i64::MAX),
        "Bytes for one partition in one group commit from which they are synced in their segment instead of being written to the journal too. On a saturated disk the node lowers this to a sixteenth while it measures that to be faster. 0 journals everything.",
    ),
    plain(
        "chronik.remote.url",
        "",
        Kind::Text,
        "Store to which all topics and group offsets are backed up, as s3://BUCKET/PREFIX, gs://BUCKET/PREFIX, az://CONTAINER/PREFIX, or file:///PATH of a directory that all nodes share. Default: no backup.",
    ),
    plain(
        "chronik.remote.instance.credentials",
        "false",
        Kind::Bool,
        "Whether a node without other credentials for its bucket asks the cloud's instance-metadata service for the machine's identity.",
    ),
    plain(
        "chronik.remote.upload.interval.ms",
        "300000",
        Kind::Int(100, 86_400_000),
        "Interval at which the backup is brought up to date, in milliseconds; about as much is lost with the cluster.",
    ),
    plain(
        "chronik.remote.restore.window.ms",
        "86400000",
        Kind::Int(-1, i64::MAX),
        "How far back a restore can go, in milliseconds. Deleted records and topics leave the backup after this time; -1 deletes nothing. At least twice chronik.remote.upload.interval.ms is used.",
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
        "chronik.old.reads.bytes.per.second",
        "",
        Kind::Optional(0, i64::MAX),
        "Throttle shared by all cold reads (consumers far behind the log end) while the node is taking writes, in bytes per second; 0 is unlimited. Default: 40 MB/s per CPU core.",
    ),
    plain(
        "chronik.scrub.bytes.per.second",
        "4194304",
        Kind::Int(0, i64::MAX),
        "Throttle for the scrub, which verifies all segments and indexes in the background, in bytes per second; 0 turns the scrub off.",
    ),
    plain(
        "chronik.scrub.interval.ms",
        "3600000",
        Kind::Int(1, i64::MAX),
        "Pause between two passes of the scrub, in milliseconds. The first pass begins within 15 seconds after the node is ready.",
    ),
    plain(
        "chronik.journal.file.bytes",
        "134217728",
        Kind::Int(MIB, 1 << 40),
        "Size of each file of the journal, the write-ahead log shared by all partitions, in bytes; capped so that all journal files together take a sixteenth of the volume.",
    ),
    plain(
        "chronik.journal.burst.bytes",
        "2147483648",
        Kind::Int(0, 1 << 40),
        "Size to which the journal grows after a burst, in bytes; it then absorbs bursts of half that size. Capped at a sixteenth of the volume, a sixth of the memory and 64 files. 0 turns this off, which is the default if chronik.journal.dir, chronik.journal.file.bytes, chronik.journal.files.max or chronik.checkpoint.max.bytes is set.",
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
        "Journal data that can await a checkpoint outside of a burst, in bytes; a larger value lengthens crash recovery. Capped at a sixteenth of the volume divided by twice chronik.journal.files.max.",
    ),
    plain(
        "chronik.disk.reserve.bytes",
        "0",
        Kind::Int(0, i64::MAX),
        "Free disk space below which produce requests are rejected, in bytes; 0 means 1 GiB or 5% of the file system, whichever is smaller.",
    ),
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_default_is_legal_and_every_name_flag_and_variable_is_unique() {
        let mut seen = std::collections::BTreeSet::new();
        for setting in SETTINGS.iter() {
            if !setting.default.is_empty() {
                assert_eq!(
                    setting.kind.check(setting.default),
                    Ok(()),
                    "{}",
                    setting.name
                );
            }
            assert!(seen.insert(setting.name.to_owned()), "{}", setting.name);
            assert!(seen.insert(setting.variable()), "{}", setting.name);
            if let Some(flag) = setting.flag {
                assert!(seen.insert(format!("--{flag}")), "{flag}");
            }
        }
        assert_eq!(
            Setting::by_name("node.id")
                .map(Setting::variable)
                .as_deref(),
            Some("CHRONIK_NODE_ID")
        );
    }

    #[test]
    fn kafkas_table_says_at_start_of_the_settings_that_count_and_of_no_others() {
        use chronik_controller::broker_config::BROKER_CONFIGS;
        for row in BROKER_CONFIGS.iter() {
            let setting = Setting::by_name(row.name);
            match row.effect {
                Effect::AtStart => assert!(setting.is_some(), "{}", row.name),
                Effect::None(_) => assert!(setting.is_none(), "{}", row.name),
                Effect::Dynamic => {
                    let ours = setting.map(|setting| setting.default);
                    let ours = ours.filter(|default| !default.is_empty());
                    let both = row.default.zip(ours);
                    assert!(both.is_none_or(|(told, ours)| told == ours), "{}", row.name);
                }
            }
        }
    }

    #[test]
    fn a_kind_refuses_what_it_cannot_be() {
        assert!(Kind::Int(0, 9).check("10").is_err());
        assert!(Kind::Bool.check("yes").is_err());
        assert!(Kind::Ratio.check("1.1").is_err() && Kind::Ratio.check("NaN").is_err());
        assert!(Kind::Choice(&["a"]).check("b").is_err());
        assert!(Kind::Endpoints.check("nowhere").is_err());
    }
}
