//! A topic's effective settings on this node.
//!
//! A value is looked up on the topic, then among the dynamic defaults of this broker and the cluster, then in the
//! node's own settings under its broker synonym, and finally in the table of defaults.

use std::sync::Arc;
use std::time::Duration;

use chronik_config::{Key, Value, key, list, name, topic_config};
use chronik_controller::schema_validation::{self as schemas, SubjectStrategy};
use chronik_controller::{ConfigResource, MetadataImage, TopicImage, TrashRules};
use chronik_log::{LocalRetention, LogConfig, TimestampType};
use chronik_protocol::{Codec, Compression};
use chronik_replication::MinIsr;
use chronik_types::{Offset, PartitionId, Timestamp, TopicName, Uuid};

use crate::broker::{BrokerSettings, Effective, Origin};
use crate::node_config::NodeConfig;

/// A topic's requirements for the batches that are written to it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ProduceConfig {
    pub min_isr: MinIsr,
    /// Whether the topic accepts only imported batches, and no ordinary writes.
    pub is_importing: bool,
    /// See [`MetadataImage::trash_rules`].
    pub trash: TrashRules,
    /// See [`MetadataImage::kept_until`].
    pub kept_until: Option<Timestamp>,
    /// See [`MetadataImage::recovered_end`].
    pub recovered_end: Option<Offset>,
    /// How long the topic's tombstones are kept for a backup that makes no progress. `None` if the topic is not backed
    /// up.
    pub backup_wait_max: Option<Duration>,
    /// How long the topic's records are kept for a table that makes no progress. `None` if the topic has no table.
    pub table_wait_limit: Option<Duration>,
    /// Set if the topic has `remote.storage.enable=true`.
    pub tiering: Option<Tiering>,
    /// `max.message.bytes`
    pub max_message_bytes: usize,
    /// `max.decompressed.message.bytes`
    pub max_decompressed_record_bytes: usize,
    /// Whether `cleanup.policy` has `compact`.
    pub keys_required: bool,
    /// Whether `message.timestamp.type` is `LogAppendTime`.
    pub log_append_time: bool,
    pub timestamps: TimestampBounds,
    /// `segment.bytes`: a batch must fit into a segment.
    pub segment_bytes: usize,
    /// `compression.type` with its level; `None` keeps the producer's compression.
    pub compression: Option<Compression>,
    pub schemas: SchemaRules,
    /// `confluent.schema.validation.context.name`; `None` is the default context.
    pub schema_context: Option<Arc<str>>,
}

/// The limits beyond which a partition's oldest records are deleted.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Retention {
    /// `retention.ms`
    pub ms: Option<u64>,
    /// `retention.bytes`
    pub bytes: Option<u64>,
}

impl Retention {
    /// The limits that keep all records which either of the two keeps.
    #[must_use]
    pub fn or_longer(self, other: Self) -> Self {
        let greater = |a: Option<u64>, b: Option<u64>| Some(a?.max(b?));
        Self {
            ms: greater(self.ms, other.ms),
            bytes: greater(self.bytes, other.bytes),
        }
    }
}

/// The settings of tiered storage.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Tiering {
    /// `chronik.remote.store.id`. Nothing is evicted before it is set.
    pub store: Option<Uuid>,
    /// The local retention, or `None` with `remote.log.copy.disable=true`.
    pub local: Option<LocalRetention>,
}

/// Which parts of a record are validated against the schema registry.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct SchemaRules {
    /// The subject name strategy for keys, or `None` if keys are not validated.
    pub key: Option<SubjectStrategy>,
    /// The subject name strategy for values, or `None` if values are not validated.
    pub value: Option<SubjectStrategy>,
    /// `chronik.schema.payload.validation`
    pub decodes: bool,
}

/// How far a timestamp may be from the broker's clock, in milliseconds.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct TimestampBounds {
    /// `message.timestamp.before.max.ms`
    pub before_ms: i64,
    /// `message.timestamp.after.max.ms`
    pub after_ms: i64,
}

impl TimestampBounds {
    #[inline]
    pub fn contains(&self, timestamp: i64, now: i64) -> bool {
        timestamp >= now.saturating_sub(self.before_ms)
            && timestamp <= now.saturating_add(self.after_ms)
    }
}

/// Returns the effective value of a topic setting, or `None` if the name is unknown.
pub fn effective<'a>(
    image: &'a MetadataImage,
    config: &'a NodeConfig,
    topic: &TopicName,
    name: &str,
) -> Option<Effective<'a>> {
    let row = topic_config(name)?;
    let found = |value, origin| Some(Effective { value, origin });
    if let Some(value) = image.config(&ConfigResource::Topic(topic.clone()), name) {
        return found(value, Origin::Topic);
    }
    if name == name::DURABILITY {
        // Report the cluster's durability, which comes from `--durability`, as static or default, never as dynamic.
        // MirrorMaker 2 copies dynamic values to its target cluster, and a Kafka target would reject this setting's
        // name.
        let durability = image.durability(topic).as_str();
        let origin = if durability == row.default {
            Origin::Default
        } else {
            Origin::StaticBroker
        };
        return found(durability, origin);
    }
    let broker = BrokerSettings { image, config };
    let given = row.broker_synonym.and_then(|name| broker.used(name).next());
    given.or_else(|| found(row.default, Origin::Default))
}

struct Reader<'a> {
    image: &'a MetadataImage,
    config: &'a NodeConfig,
    topic: &'a TopicName,
}

impl Reader<'_> {
    fn get<T: Value>(&self, key: &Key<T>) -> T {
        key.read(effective(self.image, self.config, self.topic, key.name).map(|found| found.value))
    }

    fn segment_bytes(&self) -> u64 {
        let own = ConfigResource::Topic(self.topic.clone());
        match self.image.config(&own, name::INTERNAL_SEGMENT_BYTES) {
            Some(_) => self.get(&key::INTERNAL_SEGMENT_BYTES),
            None => self.get(&key::SEGMENT_BYTES),
        }
    }

    /// Parses a limit. Returns `None` for -1, which means unlimited.
    fn limit(&self, key: &Key<i64>) -> Option<u64> {
        u64::try_from(self.get(key)).ok()
    }

    fn has_policy(&self, policy: &str) -> bool {
        // A tiered topic is never compacted, even if the brokers' default policy changes to `compact` later.
        let is_allowed = || policy != "compact" || !self.image.has_tiering(self.topic);
        list(&self.get(&key::CLEANUP_POLICY)).any(|item| item == policy) && is_allowed()
    }

    fn retention(&self) -> Retention {
        Retention {
            ms: self.limit(&key::RETENTION_MS),
            bytes: self.limit(&key::RETENTION_BYTES),
        }
    }

    fn tiering(&self) -> Option<Tiering> {
        let limit = |local, total| match self.get(local) {
            -2 => self.limit(total),
            _ => self.limit(local),
        };
        self.image.has_tiering(self.topic).then(|| Tiering {
            store: self.image.tiering_store(self.topic),
            local: (!self.get(&key::REMOTE_LOG_COPY_DISABLE)).then(|| LocalRetention {
                ms: limit(&key::LOCAL_RETENTION_MS, &key::RETENTION_MS),
                bytes: limit(&key::LOCAL_RETENTION_BYTES, &key::RETENTION_BYTES),
            }),
        })
    }

    fn compression(&self) -> Option<Compression> {
        let (codec, level) = match self.get(&key::COMPRESSION_TYPE).as_str() {
            "uncompressed" => (Codec::None, None),
            "snappy" => (Codec::Snappy, None),
            "gzip" => (Codec::Gzip, Some(self.get(&key::COMPRESSION_GZIP_LEVEL))),
            "lz4" => (Codec::Lz4, None),
            "zstd" => (Codec::Zstd, Some(self.get(&key::COMPRESSION_ZSTD_LEVEL))),
            _ => return None,
        };
        Some(Compression { codec, level })
    }

    fn schemas(&self) -> SchemaRules {
        let strategy = |validation, class| {
            self.get::<bool>(validation)
                .then(|| SubjectStrategy::of_class(&self.get::<String>(class)))
        };
        SchemaRules {
            key: strategy(
                &key::CONFLUENT_KEY_SCHEMA_VALIDATION,
                &key::CONFLUENT_KEY_SUBJECT_NAME_STRATEGY,
            ),
            value: strategy(
                &key::CONFLUENT_VALUE_SCHEMA_VALIDATION,
                &key::CONFLUENT_VALUE_SUBJECT_NAME_STRATEGY,
            ),
            decodes: self.get(&key::SCHEMA_PAYLOAD_VALIDATION),
        }
    }

    fn log_append_time(&self) -> bool {
        self.get(&key::MESSAGE_TIMESTAMP_TYPE) == "LogAppendTime"
    }
}

/// Returns the log configuration of a topic's partitions.
pub fn log_config(image: &MetadataImage, config: &NodeConfig, topic: &TopicName) -> LogConfig {
    let read = Reader {
        image,
        config,
        topic,
    };
    let id = image.topic(topic.as_str()).map(|topic| topic.id);
    let is_merged_away = id.is_some_and(|id| image.is_merged_away(id));
    // Retention does not apply to an importing topic, which follows its source's log start offset instead.
    let applies = !image.is_importing(topic) && !is_merged_away;
    // While a change of the retention can be undone, the log keeps what the former settings kept.
    let former = id.into_iter().flat_map(|id| image.with_former_settings(id));
    let kept = former.fold(read.retention(), |kept, (_, former)| {
        kept.or_longer(retention(&former, config, topic))
    });
    LogConfig {
        segment_bytes: read.segment_bytes(),
        segment_ms: read.get(&key::SEGMENT_MS),
        segment_jitter_ms: read.get(&key::SEGMENT_JITTER_MS),
        segment_index_bytes: read.get(&key::SEGMENT_INDEX_BYTES),
        index_interval_bytes: read.get(&key::INDEX_INTERVAL_BYTES),
        retention_ms: kept.ms.filter(|_| applies),
        retention_bytes: kept.bytes.filter(|_| applies),
        restored_epoch: image.restored_epoch(topic),
        timestamp_type: if read.log_append_time() {
            TimestampType::LogAppendTime
        } else {
            TimestampType::CreateTime
        },
        cleanup_delete: read.has_policy("delete"),
        cleanup_compact: read.has_policy("compact") && !is_merged_away,
        min_cleanable_dirty_millionths: millionths(read.get(&key::MIN_CLEANABLE_DIRTY_RATIO)),
        min_compaction_lag_ms: read.get(&key::MIN_COMPACTION_LAG_MS),
        // In Kafka, `i64::MAX` means that there is no maximum lag.
        max_compaction_lag_ms: Some(read.get(&key::MAX_COMPACTION_LAG_MS))
            .filter(|lag| *lag < i64::MAX.unsigned_abs()),
        delete_retention_ms: read.get(&key::DELETE_RETENTION_MS),
        // A restore aborts the transactions of up to one interval, and then needs the values that they replaced.
        transaction_lag_ms: if config.remote_url.is_some() && image.is_backed_up(topic) {
            u64::try_from(2 * config.upload_interval.as_millis()).unwrap_or(u64::MAX)
        } else {
            0
        },
    }
}

/// Converts a ratio from 0 to 1.
#[expect(
    clippy::cast_possible_truncation,
    clippy::cast_sign_loss,
    reason = "the setting has that range"
)]
fn millionths(ratio: f64) -> u32 {
    (ratio * 1_000_000.0).round() as u32
}

/// The limits that the topic's settings give. There are none unless `cleanup.policy` has `delete`.
pub fn retention(image: &MetadataImage, config: &NodeConfig, topic: &TopicName) -> Retention {
    let read = Reader {
        image,
        config,
        topic,
    };
    let limits = read.has_policy("delete").then(|| read.retention());
    limits.unwrap_or_default()
}

/// The age from which a topic's records give way on a disk that is nearly full, or `None` if they never do. A tiered
/// topic evicts records instead.
pub fn full_disk_retention_ms(
    image: &MetadataImage,
    config: &NodeConfig,
    topic: &TopicImage,
) -> Option<u64> {
    let read = Reader {
        image,
        config,
        topic: &topic.name,
    };
    read.limit(&key::DISK_FULL_RETENTION_MS).filter(|_| {
        let is_busy = image.is_importing(&topic.name) || image.merge_of(topic.id).is_some();
        read.has_policy("delete")
            && !topic.name.is_internal()
            && !image.has_tiering(&topic.name)
            && !is_busy
    })
}

/// How long the topic keeps its records, in milliseconds, or `None` if they do not expire by age.
pub fn retention_ms(image: &MetadataImage, config: &NodeConfig, topic: &TopicName) -> Option<u64> {
    retention(image, config, topic).ms
}

/// The greatest age of a record that retention has not deleted, in milliseconds. It exceeds the retention, because a
/// segment is deleted only as a whole.
pub fn oldest_record_ms(image: &MetadataImage, config: &NodeConfig, topic: &TopicName) -> u64 {
    let segment_ms = Reader {
        image,
        config,
        topic,
    }
    .get(&key::SEGMENT_MS);
    retention_ms(image, config, topic).map_or(u64::MAX, |ms| ms.saturating_add(segment_ms))
}

/// Whether the topic's cleanup policy is `compact` without `delete`, so that only compaction may remove its records.
pub fn is_compacted_only(image: &MetadataImage, config: &NodeConfig, topic: &TopicName) -> bool {
    let read = Reader {
        image,
        config,
        topic,
    };
    read.has_policy("compact") && !read.has_policy("delete")
}

/// Returns a topic's requirements for the batches that are written to one of its partitions.
pub fn produce_rules(
    image: &MetadataImage,
    config: &NodeConfig,
    topic: &TopicImage,
    partition: PartitionId,
) -> ProduceConfig {
    let read = Reader {
        image,
        config,
        topic: &topic.name,
    };
    let min_isr = topic
        .partition(partition)
        .map_or(1, |registration| image.min_isr(&topic.name, registration));
    ProduceConfig {
        min_isr: MinIsr(min_isr),
        is_importing: image.is_importing(&topic.name),
        trash: image.trash_rules(topic.id, partition),
        kept_until: image.kept_until(&topic.name),
        recovered_end: image.recovered_end(&topic.name, partition),
        backup_wait_max: (config.remote_url.is_some() && image.is_backed_up(&topic.name))
            .then(|| Duration::from_secs(3_600) + 2 * config.upload_interval),
        table_wait_limit: image
            .table(topic)
            .filter(|_| !image.is_importing(&topic.name))
            .map(|table| {
                table
                    .interval
                    .saturating_add(BrokerSettings { image, config }.table_wait_max())
            }),
        tiering: read.tiering(),
        max_message_bytes: read.get(&key::MAX_MESSAGE_BYTES),
        max_decompressed_record_bytes: read.get(&key::MAX_DECOMPRESSED_MESSAGE_BYTES),
        keys_required: read.has_policy("compact"),
        log_append_time: read.log_append_time(),
        timestamps: TimestampBounds {
            before_ms: read.get(&key::MESSAGE_TIMESTAMP_BEFORE_MAX_MS),
            after_ms: read.get(&key::MESSAGE_TIMESTAMP_AFTER_MAX_MS),
        },
        segment_bytes: usize::try_from(read.segment_bytes()).unwrap_or(usize::MAX),
        compression: read.compression(),
        schemas: read.schemas(),
        schema_context: Some(read.get(&key::CONFLUENT_SCHEMA_VALIDATION_CONTEXT_NAME))
            .filter(|name| *name != schemas::DEFAULT_CONTEXT)
            .map(Arc::from),
    }
}

#[cfg(test)]
mod tests {
    use chronik_controller::MetadataRecord;
    use chronik_types::{TopicId, Uuid};

    use super::*;
    use crate::testing;

    /// Returns the effective log and produce settings of a topic with these configurations.
    fn with(configs: &[(&str, &str)]) -> (LogConfig, ProduceConfig) {
        let topic = TopicName::new("set").unwrap();
        let mut records = vec![MetadataRecord::TopicCreated {
            id: TopicId::new(Uuid::from_bytes([1; 16])),
            name: topic.clone(),
        }];
        for (name, value) in configs {
            assert!(topic_config(name).is_some(), "{name}");
            records.push(MetadataRecord::ConfigChanged {
                resource: ConfigResource::Topic(topic.clone()),
                name: (*name).to_owned(),
                value: Some((*value).to_owned()),
            });
        }
        let mut image = MetadataImage::default();
        let node = NodeConfig::resolve([]).unwrap();
        testing::apply(&mut image, records);
        let rules = produce_rules(
            &image,
            &node,
            image.topic("set").unwrap(),
            PartitionId::new(0),
        );
        (log_config(&image, &node, &topic), rules)
    }

    #[test]
    fn each_configuration_of_a_log_reaches_its_field() {
        let (log, _) = with(&[
            ("segment.bytes", "1"),
            ("segment.ms", "2"),
            ("segment.jitter.ms", "3"),
            ("segment.index.bytes", "4"),
            ("index.interval.bytes", "5"),
            ("retention.ms", "6"),
            ("retention.bytes", "7"),
            ("message.timestamp.type", "LogAppendTime"),
            ("cleanup.policy", "compact"),
            ("min.cleanable.dirty.ratio", "0.8"),
            ("min.compaction.lag.ms", "9"),
            ("max.compaction.lag.ms", "10"),
            ("delete.retention.ms", "11"),
        ]);
        let expected = LogConfig {
            restored_epoch: None,
            segment_bytes: 1,
            segment_ms: 2,
            segment_jitter_ms: 3,
            segment_index_bytes: 4,
            index_interval_bytes: 5,
            retention_ms: Some(6),
            retention_bytes: Some(7),
            timestamp_type: TimestampType::LogAppendTime,
            cleanup_delete: false,
            cleanup_compact: true,
            min_cleanable_dirty_millionths: 800_000,
            min_compaction_lag_ms: 9,
            transaction_lag_ms: 0,
            max_compaction_lag_ms: Some(10),
            delete_retention_ms: 11,
        };
        assert_eq!(log, expected);
    }

    #[test]
    fn batches_get_the_bounds_of_their_topic_and_the_level_of_its_codec() {
        for (name, codec, level) in [("gzip", Codec::Gzip, 4), ("zstd", Codec::Zstd, 5)] {
            let (_, rules) = with(&[
                ("message.timestamp.before.max.ms", "1"),
                ("message.timestamp.after.max.ms", "2"),
                ("max.message.bytes", "3"),
                ("compression.gzip.level", "4"),
                ("compression.zstd.level", "5"),
                ("compression.type", name),
            ]);
            let bounds = rules.timestamps;
            let level = Some(level);
            assert_eq!((bounds.before_ms, bounds.after_ms), (1, 2));
            assert_eq!(rules.max_message_bytes, 3);
            assert_eq!(rules.compression, Some(Compression { codec, level }));
        }
    }
}
