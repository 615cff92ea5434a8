//! The settings of a topic by which it would delete or refuse a copy.

use std::time::Duration;

use chronik_client::{Client, ClientError};
use chronik_config::name;
use chronik_types::{ChronikVersion, Timestamp};

/// Kafka's default of `max.message.bytes`, rounded down.
const DEFAULT_BATCH_BYTES_MAX: usize = 1 << 20;

/// What a topic keeps and accepts.
#[derive(Clone, Copy, Debug)]
pub struct TopicLimits {
    /// `retention.ms`, if the topic deletes records by the timestamps that producers give them.
    retention: Option<Duration>,
    /// `retention.bytes`, if the topic deletes records.
    pub(crate) partition_bytes_max: Option<u64>,
    pub(crate) is_compacted: bool,
    pub(crate) batch_bytes_max: usize,
}

impl Default for TopicLimits {
    /// The limits that are assumed if the user may not read the topic's settings.
    fn default() -> Self {
        Self {
            retention: None,
            partition_bytes_max: None,
            is_compacted: false,
            batch_bytes_max: DEFAULT_BATCH_BYTES_MAX,
        }
    }
}

impl TopicLimits {
    /// Reads the topic's settings.
    pub async fn of(client: &Client, topic: &str) -> Result<Self, ClientError> {
        let configs = client.describe_topic_configs(topic).await?;
        let text = |name| {
            configs
                .iter()
                .find(|entry| entry.name == name)?
                .value
                .as_deref()
        };
        let number = |name| text(name)?.trim().parse::<u64>().ok();
        let has_policy =
            |policy| text(name::CLEANUP_POLICY).is_some_and(|policies| policies.contains(policy));
        // Kafka deletes by timestamp. Chronik counts a record's age from its arrival.
        let level = client.finalised_level(ChronikVersion::NAME).await?;
        let keeps_timestamps = text(name::MESSAGE_TIMESTAMP_TYPE) != Some("LogAppendTime")
            && level < ChronikVersion::SafeDefaults as i16;
        let retention_ms =
            number(name::RETENTION_MS).filter(|_| has_policy("delete") && keeps_timestamps);
        let batch_bytes_max =
            number(name::MAX_MESSAGE_BYTES).and_then(|bytes| usize::try_from(bytes).ok());
        Ok(Self {
            retention: retention_ms.map(Duration::from_millis),
            partition_bytes_max: number(name::RETENTION_BYTES).filter(|_| has_policy("delete")),
            is_compacted: has_policy("compact"),
            batch_bytes_max: batch_bytes_max.unwrap_or(DEFAULT_BATCH_BYTES_MAX),
        })
    }

    /// Returns the topic's retention if a record with this timestamp is already older than that.
    pub fn exceeded_retention(&self, timestamp: Timestamp, now: Timestamp) -> Option<Duration> {
        // A negative timestamp means that the record has none. Retention then counts from the write.
        let age_ms = now
            .as_millis()
            .checked_sub(timestamp.as_millis())
            .filter(|_| timestamp.as_millis() >= 0)?;
        let age = Duration::from_millis(u64::try_from(age_ms).ok()?);
        self.retention.filter(|retention| age > *retention)
    }
}
