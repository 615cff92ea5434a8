//! Topic configurations: their names, types, defaults and bounds, as in Kafka, plus the schema registry's
//! configurations.
//!
//! One table is used both to validate values here and to respond to DescribeConfigs in the server. The documented
//! differences from Kafka are:
//! - the additional configuration `chronik.durability`;
//! - the configurations for the schema registry, imports, backups, tiering and Iceberg tables;
//! - the default of `min.insync.replicas` ([`crate::durability::effective_min_isr`]).
//!
//! Out of scope: the effects of the values, which the log implements.

use chronik_types::ErrorCode;

use crate::config_def::Hazard::{CanDelete, Keeps};
use crate::config_def::{Bounds, check_value};
pub use crate::config_def::{ConfigType, Effect, Hazard, list};
use crate::error::ApiError;
use crate::schema_validation::{self as schemas, DEFAULT_STRATEGY, STRATEGIES};
use crate::{table, tiering, topic_import};

/// The age from which records give way on a disk that is nearly full.
pub const FULL_DISK_RETENTION: &str = "chronik.disk.full.retention.ms";
/// The topic configuration that overrides `segment.bytes` and allows much smaller segments.
pub const INTERNAL_SEGMENT_BYTES: &str = "internal.segment.bytes";

/// One configuration of a topic.
#[derive(Clone, Copy, PartialEq, Debug)]
pub struct TopicConfig {
    /// The configuration's name.
    pub name: &'static str,
    /// Whether changing the value can delete data.
    pub hazard: Hazard,
    /// The type of the value.
    pub kind: ConfigType,
    /// The default value.
    pub default: &'static str,
    /// The broker configuration that gives topics their default.
    pub broker_synonym: Option<&'static str>,
    /// A human-readable description.
    pub doc: &'static str,
    bounds: Bounds,
}

const fn row(
    name: &'static str,
    hazard: Hazard,
    kind: ConfigType,
    default: &'static str,
    bounds: Bounds,
    broker_synonym: &'static str,
    doc: &'static str,
) -> TopicConfig {
    TopicConfig {
        name,
        hazard,
        kind,
        default,
        broker_synonym: if broker_synonym.is_empty() {
            None
        } else {
            Some(broker_synonym)
        },
        doc,
        bounds,
    }
}

use Bounds::{Any, GzipLevel, ManyOf, OneOf, ThrottledReplicas};
use ConfigType::{Boolean, Double, Int, List, Long, String as Text};

const fn at_least(min: f64) -> Bounds {
    Bounds::Range(Some(min), None)
}

const fn between(min: f64, max: f64) -> Bounds {
    Bounds::Range(Some(min), Some(max))
}

const MAX: &str = "9223372036854775807";

/// All topic configurations, sorted by name.
#[rustfmt::skip]
pub const TOPIC_CONFIGS: &[TopicConfig] = &[
    row(FULL_DISK_RETENTION, CanDelete, Long, "-1", at_least(-1.0), "chronik.log.disk.full.retention.ms",
        "When a disk is nearly full, the oldest records give way, but none that is younger than this, in milliseconds. \
         With -1 none does, and writes stop instead. Listed only where it is set."),
    row("chronik.durability", Keeps, Text, "quorum-fsync", OneOf("quorum-fsync|quorum-memory"), "",
        "Durability of acknowledged writes: quorum-fsync (synced to disk) or quorum-memory (in the page cache, as in \
         Kafka). Defaults to the cluster's value."),
    row(topic_import::GROUPS, Keeps, Text, "", Any, "",
        "Checksums of the groups whose offsets of an importing topic chronik migrate has copied. The promotion \
         removes it."),
    row(topic_import::LEADER_EPOCH, Keeps, Int, "0", between(0.0, 2e9), "",
        "The first leader epoch of an importing topic's partitions, which lies above those of its source. The \
         promotion removes it."),
    row(topic_import::PROMOTED, Keeps, Text, "", Any, "",
        "Where a topic was imported from, and its end offsets when chronik migrate promote opened it for writes. \
         Listed only for a client that names it."),
    row(topic_import::RECOVERED, Keeps, Text, "", Any, "",
        "When a restore or a forced promotion opened the topic for writes. Nothing is deleted by age for a day, and \
         new records skip offsets. Listed only for a client that names it."),
    row(topic_import::SETTINGS, Keeps, Text, "", Any, "",
        "The source's own settings when chronik migrate last copied them to an importing topic. The promotion \
         removes it."),
    row(topic_import::SOURCE, Keeps, Text, "", Any, "",
        "The topic that chronik migrate copy or chronik remote restore is importing. Until the promotion the topic \
         refuses writes, and only the source's log start deletes records. Listed only where it is set."),
    row(crate::registry_topic::OWNED, Keeps, Boolean, "false", Any, "",
        "Whether the built-in schema registry owns the topic, so that clients can only read it. Only for _schemas, \
         and listed only where it is set."),
    row(crate::backup::ENABLED, Keeps, Boolean, "true", Any, "",
        "Whether the topic is backed up to the nodes' chronik.remote.url. Listed only where it is set."),
    row(tiering::STORE, Keeps, Text, "", Any, "",
        "The id of the store that has a tiered topic's evicted records. The cluster sets it. Listed only for a \
         client that names it."),
    row(schemas::PAYLOAD_VALIDATION, Keeps, Boolean, "false", Any, "",
        "Whether a key or value whose schema id is validated must also conform to that schema. Listed only where it \
         is set."),
    row(table::MODE, CanDelete, Text, table::OFF, OneOf("off|append"), "",
        "With append, each committed record becomes a row of an Iceberg table in the nodes' chronik.table.url. \
         Turning it on also needs the Read permission. Listed only where it is set."),
    row(table::ERASURES, Keeps, Text, "", Any, "",
        "The last erasure of the topic's rows; chronik table erase sets it. A new table waits until its store lists \
         the erased rows, or until this is unset. Listed only where it is set."),
    row(table::HISTORY, Keeps, Long, table::DEFAULT_HISTORY, at_least(1_000.0), "",
        "Time for which a table keeps a superseded snapshot and its files, in milliseconds; a query must end within \
         it. Listed only where it is set."),
    row(table::INTERVAL, Keeps, Long, table::DEFAULT_INTERVAL, between(100.0, 86_400_000.0), "",
        "Interval at which a table takes the new records, in milliseconds. Listed only where it is set."),
    row(table::RESUME, Keeps, Text, "", Any, "",
        "The former topic of this name whose table this one continues; chronik table resume sets it. Listed only \
         where it is set."),
    row(table::RETENTION, CanDelete, Long, table::DEFAULT_RETENTION, at_least(-1.0), "",
        "Time after its record's timestamp at which a row is deleted from the table, in milliseconds; -1 is \
         unlimited. Listed only where it is set."),
    row("cleanup.policy", CanDelete, List, "delete", ManyOf("compact|delete"), "log.cleanup.policy",
        "Whether old log segments are deleted by time and size, compacted to the latest value of each key, or both."),
    row("compression.gzip.level", Keeps, Int, "-1", GzipLevel, "compression.gzip.level",
        "Compression level when compression.type is gzip."),
    row("compression.lz4.level", Keeps, Int, "9", between(1.0, 17.0), "compression.lz4.level",
        "Compression level when compression.type is lz4."),
    row("compression.type", Keeps, Text, "producer", OneOf("uncompressed|zstd|lz4|snappy|gzip|producer"),
        "compression.type",
        "Compression codec of stored record batches; producer keeps the producer's codec."),
    row("compression.zstd.level", Keeps, Int, "3", between(-131_072.0, 22.0), "compression.zstd.level",
        "Compression level when compression.type is zstd."),
    row(schemas::KEY_VALIDATION, Keeps, Boolean, "false", Any, "",
        "Whether the key of a produced record must have the id of a schema of its subject in the built-in schema \
         registry. Listed only where it is set."),
    row(schemas::KEY_STRATEGY, Keeps, Text, DEFAULT_STRATEGY, OneOf(STRATEGIES), "",
        "How validation derives the subject of a key: TopicNameStrategy, RecordNameStrategy or \
         TopicRecordNameStrategy, with the package of the default. Listed only where it is set."),
    row(schemas::CONTEXT, Keeps, Text, schemas::DEFAULT_CONTEXT, Any, "",
        "The context of the schema registry that has the subjects for validation, such as .eu. Listed only where it \
         is set."),
    row(schemas::VALUE_VALIDATION, Keeps, Boolean, "false", Any, "",
        "Whether the value of a produced record must have the id of a schema of its subject in the built-in schema \
         registry. Listed only where it is set."),
    row(schemas::VALUE_STRATEGY, Keeps, Text, DEFAULT_STRATEGY, OneOf(STRATEGIES), "",
        "How validation derives the subject of a value: TopicNameStrategy, RecordNameStrategy or \
         TopicRecordNameStrategy, with the package of the default. Listed only where it is set."),
    row("delete.retention.ms", CanDelete, Long, "86400000", at_least(0.0), "log.cleaner.delete.retention.ms",
        "Time a tombstone is retained in a compacted topic, in milliseconds."),
    row("errors.deadletterqueue.group.enable", Keeps, Boolean, "false", Any, "",
        "Whether share groups may use the topic as their dead-letter topic."),
    row("file.delete.delay.ms", Keeps, Long, "60000", at_least(0.0), "log.segment.delete.delay.ms",
        "Time before the file of a deleted log segment is removed from disk, in milliseconds."),
    row("flush.messages", Keeps, Long, MAX, at_least(1.0), "log.flush.interval.messages",
        "1 selects quorum-fsync unless the topic sets chronik.durability; other values have no effect."),
    row("flush.ms", Keeps, Long, MAX, at_least(0.0), "log.flush.interval.ms",
        "Time after which an fsync is forced, in milliseconds."),
    row("follower.replication.throttled.replicas", Keeps, List, "", ThrottledReplicas, "",
        "Replicas whose replication is throttled on the follower: partition:broker pairs, or *."),
    row("index.interval.bytes", Keeps, Int, "4096", at_least(0.0), "log.index.interval.bytes",
        "Bytes of log between two offset index entries."),
    row(INTERNAL_SEGMENT_BYTES, Keeps, Int, "1073741824", at_least(14.0), "",
        "For tests: replaces segment.bytes, also with less than 1 MiB. Listed only where it is set."),
    row("leader.replication.throttled.replicas", Keeps, List, "", ThrottledReplicas, "",
        "Replicas whose replication is throttled on the leader: partition:broker pairs, or *."),
    row("local.retention.bytes", Keeps, Long, "-2", at_least(-2.0), "log.local.retention.bytes",
        "Local retention size of a partition with tiered storage, in bytes; -2 means retention.bytes."),
    row("local.retention.ms", Keeps, Long, "-2", at_least(-2.0), "log.local.retention.ms",
        "Local retention time of a partition with tiered storage, in milliseconds; -2 means retention.ms."),
    row("max.compaction.lag.ms", Keeps, Long, MAX, at_least(1.0), "log.cleaner.max.compaction.lag.ms",
        "Maximum time a record stays uncompacted, in milliseconds."),
    row("max.decompressed.message.bytes", Keeps, Int, "2147483639", between(1.0, 2_147_483_639.0),
        "max.decompressed.message.bytes",
        "Maximum size of one record of a compressed batch after decompression, in bytes."),
    row("max.message.bytes", Keeps, Int, "1048588", at_least(0.0), "message.max.bytes",
        "Maximum size of a record batch after compression, in bytes."),
    row("message.timestamp.after.max.ms", Keeps, Long, "3600000", at_least(0.0), "log.message.timestamp.after.max.ms",
        "Maximum time by which a record's timestamp can be ahead of the broker's clock, in milliseconds."),
    row("message.timestamp.before.max.ms", Keeps, Long, MAX, at_least(0.0), "log.message.timestamp.before.max.ms",
        "Maximum time by which a record's timestamp can be behind the broker's clock, in milliseconds."),
    row("message.timestamp.type", Keeps, Text, "CreateTime", OneOf("CreateTime|LogAppendTime"),
        "log.message.timestamp.type",
        "Whether records keep the producer's timestamp (CreateTime) or get the broker's append time (LogAppendTime)."),
    row("min.cleanable.dirty.ratio", Keeps, Double, "0.5", between(0.0, 1.0), "log.cleaner.min.cleanable.ratio",
        "Minimum dirty (uncompacted) fraction of a log that triggers compaction."),
    row("min.compaction.lag.ms", CanDelete, Long, "0", at_least(0.0), "log.cleaner.min.compaction.lag.ms",
        "Minimum time a record stays uncompacted, in milliseconds."),
    row("min.insync.replicas", Keeps, Int, "1", at_least(1.0), "min.insync.replicas",
        "Minimum ISR size for writes with acks=all. Default: 2 for a replication factor of 3 or more, otherwise 1."),
    row("preallocate", Keeps, Boolean, "false", Any, "log.preallocate",
        "Whether the file of a new log segment is preallocated."),
    row("remote.copy.lag.bytes", Keeps, Long, "-1", at_least(-1.0), "log.remote.copy.lag.bytes",
        "Bytes of newer records after which a segment is uploaded to tiered storage."),
    row("remote.copy.lag.ms", Keeps, Long, "0", at_least(-1.0), "log.remote.copy.lag.ms",
        "Age after which a segment is uploaded to tiered storage, in milliseconds."),
    row("remote.log.copy.disable", Keeps, Boolean, "false", Any, "",
        "Whether a tiered topic stops evicting records from the disks. Its backup continues."),
    row("remote.log.delete.on.disable", Keeps, Boolean, "false", Any, "",
        "Whether remote.storage.enable can be turned off, which deletes the records that have left the disks."),
    row("remote.storage.enable", CanDelete, Boolean, "false", Any, "",
        "Whether old records may leave the disks and be read from the store of chronik.remote.url."),
    row("retention.bytes", CanDelete, Long, "-1", Any, "log.retention.bytes",
        "Partition size above which the oldest log segments are deleted, in bytes; -1 is unlimited."),
    row("retention.ms", CanDelete, Long, "604800000", at_least(-1.0), "log.retention.ms",
        "Retention time after which log segments are deleted, in milliseconds; -1 is unlimited. It counts from a \
         record's timestamp, or from its arrival if that is later."),
    row("segment.bytes", Keeps, Int, "1073741824", at_least(1_048_576.0), "log.segment.bytes",
        "Maximum size of a log segment, in bytes."),
    row("segment.index.bytes", Keeps, Int, "10485760", at_least(4.0), "log.index.size.max.bytes",
        "Maximum size of a segment's index, in bytes."),
    row("segment.jitter.ms", Keeps, Long, "0", at_least(0.0), "log.roll.jitter.ms",
        "Maximum random jitter subtracted from segment.ms so that segments do not all roll at once, in milliseconds."),
    row("segment.ms", Keeps, Long, "604800000", at_least(1.0), "log.roll.ms",
        "Age at which a new log segment is rolled even if the active one is not full, in milliseconds."),
    row("unclean.leader.election.enable", CanDelete, Boolean, "false", Any, "unclean.leader.election.enable",
        "Whether a replica outside the ISR can be elected leader as a last resort (unclean election), which can lose \
         records."),
];

/// Looks up a topic configuration by name.
#[must_use]
pub fn topic_config(name: &str) -> Option<&'static TopicConfig> {
    TOPIC_CONFIGS
        .binary_search_by(|row| row.name.cmp(name))
        .ok()
        .map(|at| &TOPIC_CONFIGS[at])
}

/// The topic configurations that have no effect in Chronik. Each has a keyword that [`Effect::by_word`] maps to an
/// explanation.
const WITHOUT_EFFECT: &[(&str, &str)] = &[
    ("compression.lz4.level", "lz4"),
    ("file.delete.delay.ms", "deletion"),
    ("flush.ms", "durability"),
    ("preallocate", "journal"),
    ("remote.copy.lag.bytes", "tiering"),
    ("remote.copy.lag.ms", "tiering"),
];

impl TopicConfig {
    /// Validates a value, using Kafka's error messages.
    pub fn validate(&self, value: &str) -> Result<(), ApiError> {
        check_value(self.name, self.kind, self.bounds, value)
            .map_err(|why| ApiError::new(ErrorCode::InvalidConfig, why))
    }

    /// Whether the default is reported for a topic that does not set this configuration.
    #[must_use]
    pub fn applies_to_all_topics(&self) -> bool {
        let own = [
            crate::backup::ENABLED,
            crate::registry_topic::OWNED,
            tiering::STORE,
            FULL_DISK_RETENTION,
            INTERNAL_SEGMENT_BYTES,
        ];
        !own.contains(&self.name)
            && !topic_import::NAMES.contains(&self.name)
            && !table::NAMES.contains(&self.name)
            && !schemas::NAMES.contains(&self.name)
    }

    /// Whether this configuration lets users turn on or tune an optional feature. Such a configuration is reported only
    /// for topics that set it.
    #[must_use]
    pub fn is_optional_feature(&self) -> bool {
        [crate::backup::ENABLED, FULL_DISK_RETENTION].contains(&self.name)
            || schemas::NAMES.contains(&self.name)
            || (table::NAMES.contains(&self.name)
                && ![table::ERASURES, table::RESUME].contains(&self.name))
    }

    /// Whether the configuration has an effect in Chronik.
    #[must_use]
    pub fn effect(&self) -> Effect {
        WITHOUT_EFFECT
            .iter()
            .find(|(name, _)| *name == self.name)
            .and_then(|(_, reason)| Effect::by_word(reason))
            .unwrap_or(Effect::Dynamic)
    }
}

/// Validates the explicitly set configurations of one topic, individually and in combination.
pub fn validate_topic<'a>(
    configs: impl Iterator<Item = (&'a str, &'a str)>,
) -> Result<(), ApiError> {
    let mut min_lag = 0;
    let mut max_lag = i64::MAX;
    for (name, value) in configs {
        let config = topic_config(name).ok_or_else(|| {
            ApiError::new(
                ErrorCode::InvalidConfig,
                format!("Unknown topic config name: {name}"),
            )
        })?;
        config.validate(value)?;
        match name {
            "min.compaction.lag.ms" => min_lag = value.trim().parse().unwrap_or(min_lag),
            "max.compaction.lag.ms" => max_lag = value.trim().parse().unwrap_or(max_lag),
            _ => {}
        }
    }
    if min_lag > max_lag {
        return Err(ApiError::new(
            ErrorCode::InvalidConfig,
            format!(
                "conflict topic config setting min.compaction.lag.ms ({min_lag}) > \
                 max.compaction.lag.ms ({max_lag})"
            ),
        ));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_table_is_sorted_and_its_defaults_are_legal() {
        assert!(TOPIC_CONFIGS.is_sorted_by(|a, b| a.name < b.name));
        for (name, reason) in WITHOUT_EFFECT {
            assert!(topic_config(name).is_some(), "{name}");
            assert!(Effect::by_word(reason).is_some(), "{name}");
        }
        for config in TOPIC_CONFIGS {
            assert_eq!(config.validate(config.default), Ok(()), "{}", config.name);
            assert_eq!(topic_config(config.name), Some(config));
        }
    }

    #[test]
    fn invalid_values_are_refused_with_kafkas_messages() {
        let refused = |name, value| {
            validate_topic([(name, value)].into_iter())
                .expect_err("refused")
                .message
                .expect("has a message")
        };
        expect_test::expect![[r#"
            Unknown topic config name: nope
            Invalid value abc for configuration retention.ms: Not a number of type LONG
            Invalid value 1 for configuration segment.bytes: Value must be at least 1048576
            Invalid value brotli for configuration compression.type: String must be one of: uncompressed, zstd, lz4, snappy, gzip, producer
            Invalid value yes for configuration preallocate: Expected value to be either true or false
            Invalid value 1.5 for configuration min.cleanable.dirty.ratio: Value must be no more than 1
            Invalid value shred for configuration cleanup.policy: String must be one of: compact, delete
            Configuration 'cleanup.policy' values must not be empty.
            Invalid value 0 for configuration compression.gzip.level: Value must be between 1 and 9 or equal to -1
            Invalid value strong for configuration chronik.durability: String must be one of: quorum-fsync, quorum-memory"#]]
        .assert_eq(
            &[
                refused("nope", "1"),
                refused("retention.ms", "abc"),
                refused("segment.bytes", "1"),
                refused("compression.type", "brotli"),
                refused("preallocate", "yes"),
                refused("min.cleanable.dirty.ratio", "1.5"),
                refused("cleanup.policy", "compact,shred"),
                refused("cleanup.policy", "delete,"),
                refused("compression.gzip.level", "0"),
                refused("chronik.durability", "strong"),
            ]
            .join("\n"),
        );
    }

    #[test]
    fn a_cleanup_policy_may_be_empty_or_contain_duplicates() {
        for value in ["", " ", "delete", "compact, delete", "delete,delete"] {
            let policy = [("cleanup.policy", value)];
            assert_eq!(validate_topic(policy.into_iter()), Ok(()), "{value:?}");
        }
    }

    #[test]
    fn a_minimum_lag_above_the_maximum_is_refused() {
        let both = [
            ("min.compaction.lag.ms", "10"),
            ("max.compaction.lag.ms", "5"),
        ];
        assert!(validate_topic(both.into_iter()).is_err());
    }
}
