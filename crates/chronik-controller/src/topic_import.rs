//! The state of a topic that is being imported from another cluster, and the promotion that ends the import.
//!
//! ```text
//! created with SOURCE ─ importing ─► SOURCE replaced by PROMOTED, in one change ─► an ordinary topic
//! ```
//! No other change begins or ends an import. A tool that removes unknown configurations therefore cannot promote a
//! topic by accident.
//! Out of scope: rejecting requests to a topic that is being imported, which the topic's partitions do.

use std::collections::BTreeMap;

use chronik_config::name;
use chronik_types::{ErrorCode, LeaderEpoch, Offset, PartitionId, Timestamp, TopicName};

use crate::error::{ApiError, ItemResult};
use crate::image::MetadataImage;
use crate::record::ConfigResource;
use crate::registry_topic;

/// The topic configuration that names the origin of an importing topic.
pub const SOURCE: &str = name::IMPORT_SOURCE;
/// The topic configuration that holds a [`Promotion`]. DescribeConfigs lists it only when it is requested by name.
pub const PROMOTED: &str = name::IMPORT_PROMOTED;
/// The topic configuration with the first leader epoch of an importing topic. It is set above the source topic's
/// epochs, because a client that has seen a greater epoch there would treat this topic's metadata as stale.
pub const LEADER_EPOCH: &str = name::IMPORT_LEADER_EPOCH;
/// The topic configuration with the source topic's settings as they were last copied. The migration command uses it to
/// detect and copy later changes.
pub const SETTINGS: &str = name::IMPORT_SETTINGS;
/// The topic configuration with checksums of the names of all groups whose offsets were copied. The migration command
/// uses it to detect that a group was deleted in the source cluster, and to copy that deletion.
pub const GROUPS: &str = name::IMPORT_GROUPS;
/// The topic configuration that marks a topic whose original may have had more records: after a restore or a forced
/// promotion. Its value is `TIME;END`: the time of the promotion in milliseconds, or 0 once `retention.ms` has been
/// lowered, and the greatest end offset of the topic's partitions.
pub const RECOVERED: &str = name::IMPORT_RECOVERED;
/// The names of all import configurations. They store internal state rather than a user's settings, and are never
/// copied to another topic.
pub const NAMES: [&str; 6] = [SOURCE, PROMOTED, RECOVERED, LEADER_EPOCH, SETTINGS, GROUPS];
const WHILE_IMPORTING: [&str; 3] = [LEADER_EPOCH, SETTINGS, GROUPS];

/// The size of the largest value that DescribeConfigs can return.
const VALUE_BYTES_MAX: usize = 32_767;
const SOURCE_BYTES_MAX: usize = 1_000;

/// How long no record of a recovered topic is deleted by age.
///
/// Without this delay, the next retention check could delete the records that were just recovered.
const KEPT_MS: i64 = 24 * 3_600_000;

type Configs = BTreeMap<String, String>;

/// What a topic remembers about its import after it has been promoted. The encoding is `1;<end>,<end>...;<source>`,
/// where 1 is the format's version.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Promotion {
    /// The former value of [`SOURCE`].
    pub source: String,
    /// The end offset of each partition at the promotion, or `None` if the offsets did not fit into one configuration
    /// value.
    pub ends: Option<Vec<i64>>,
}

impl Promotion {
    /// The value of [`PROMOTED`].
    #[must_use]
    pub fn encode(&self) -> String {
        let ends: Vec<_> = self.ends.iter().flatten().map(i64::to_string).collect();
        let value = format!("1;{};{}", ends.join(","), self.source);
        if value.len() <= VALUE_BYTES_MAX {
            value
        } else {
            format!("1;;{}", self.source)
        }
    }

    /// Returns `None` if the value is not in the format of [`Self::encode`].
    #[must_use]
    pub fn parse(value: &str) -> Option<Self> {
        let (ends, source) = value.strip_prefix("1;")?.split_once(';')?;
        let parsed = || ends.split(',').map(str::parse).collect::<Result<_, _>>();
        Some(Self {
            source: source.to_owned(),
            ends: (!ends.is_empty()).then(parsed).transpose().ok()?,
        })
    }
}

impl MetadataImage {
    /// Whether a topic is being imported, so that it accepts imported batches and no other writes.
    #[must_use]
    pub fn is_importing(&self, topic: &TopicName) -> bool {
        self.config(&ConfigResource::Topic(topic.clone()), SOURCE)
            .is_some()
    }

    /// Whether a topic is being restored from a backup. No client may read it, because its groups lack their offsets.
    #[must_use]
    pub fn is_restoring(&self, topic: &TopicName) -> bool {
        let source = self.config(&ConfigResource::Topic(topic.clone()), SOURCE);
        source.is_some_and(|source| source.starts_with("backup/"))
    }

    /// For a topic with [`RECOVERED`], the time before which retention deletes none of its records by age.
    #[must_use]
    pub fn kept_until(&self, topic: &TopicName) -> Option<Timestamp> {
        let promoted: i64 = self.recovered(topic)?.0.parse().ok()?;
        Some(Timestamp::from_millis(promoted.saturating_add(KEPT_MS)))
    }

    /// For a topic with [`RECOVERED`], where a partition ended at the promotion, or a greater offset if its own end is
    /// not recorded. The original's lost records had the following offsets.
    #[must_use]
    pub fn recovered_end(&self, topic: &TopicName, partition: PartitionId) -> Option<Offset> {
        let (_, greatest) = self
            .recovered(topic)
            .filter(|_| topic.as_str() != registry_topic::TOPIC)?;
        let promoted = self.config(&ConfigResource::Topic(topic.clone()), PROMOTED)?;
        // This is called for each partition, so it parses only that partition's part of the promotion.
        let end = match promoted.split(';').nth(1)? {
            "" => greatest,
            ends => ends
                .split(',')
                .nth(usize::try_from(partition.get()).ok()?)?,
        };
        end.parse().ok().map(Offset::new)
    }

    fn recovered(&self, topic: &TopicName) -> Option<(&str, &str)> {
        self.config(&ConfigResource::Topic(topic.clone()), RECOVERED)?
            .split_once(';')
    }

    /// Which records of a topic are from another cluster; `None` if it was never imported.
    #[must_use]
    pub fn imported(&self, topic: &TopicName) -> Option<Imported> {
        let promoted = self.config(&ConfigResource::Topic(topic.clone()), PROMOTED);
        match promoted.and_then(Promotion::parse) {
            Some(promotion) => Some(Imported(promotion.ends)),
            None => self.is_importing(topic).then_some(Imported(None)),
        }
    }
}

/// The end offset of the imported records in each partition of a topic, or `None` if all records count as imported.
/// These records had different leader epochs in the cluster that they came from.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Imported(pub Option<Vec<i64>>);

impl Imported {
    /// The offset after the partition's last imported record. If the end offsets were not recorded, all records count
    /// as imported.
    #[must_use]
    pub fn end(&self, partition: i32, high_watermark: i64) -> i64 {
        let recorded = |ends: &Vec<i64>| Some(*ends.get(usize::try_from(partition).ok()?)?);
        let end = self.0.as_ref().map(|ends| recorded(ends).unwrap_or(0));
        end.unwrap_or(high_watermark).min(high_watermark)
    }
}

/// Parses a value of [`LEADER_EPOCH`] into the first leader epoch of new partitions. The default is 0.
pub(crate) fn first_epoch(value: Option<&str>) -> LeaderEpoch {
    LeaderEpoch::new(value.and_then(|text| text.trim().parse().ok()).unwrap_or(0))
}

fn check_state(configs: &Configs) -> ItemResult<()> {
    match WHILE_IMPORTING
        .into_iter()
        .find(|name| configs.contains_key(*name))
    {
        Some(name) if !configs.contains_key(SOURCE) => {
            invalid(format!("Only a topic that is being imported has {name}."))
        }
        Some(_) | None => Ok(()),
    }
}

fn invalid(text: String) -> ItemResult<()> {
    Err(ApiError::new(ErrorCode::InvalidConfig, text))
}

/// Checks the configurations of a new topic.
pub(crate) fn check_creation(topic: &TopicName, configs: &Configs) -> ItemResult<()> {
    if configs.contains_key(PROMOTED) {
        return invalid(format!("Only `chronik migrate promote` sets {PROMOTED}."));
    }
    check_state(configs)?;
    let Some(source) = configs.get(SOURCE) else {
        return Ok(());
    };
    if source.trim().is_empty() || source.len() > SOURCE_BYTES_MAX {
        return invalid(format!("{SOURCE} must have 1 to {SOURCE_BYTES_MAX} bytes."));
    }
    if topic.is_internal() || registry_topic::is_owned(configs) {
        return invalid(format!(
            "The cluster writes {topic}, so it cannot be imported."
        ));
    }
    Ok(())
}

/// Validates a change of a topic's configurations. If the change replaces all configurations (`replaces`), the existing
/// import configurations are carried over into `after`.
pub(crate) fn check_change(
    before: &Configs,
    after: &mut Configs,
    replaces: bool,
) -> ItemResult<()> {
    for (name, value) in before {
        if replaces && NAMES.contains(&name.as_str()) {
            after.entry(name.clone()).or_insert_with(|| value.clone());
        }
    }
    // A negative limit is unlimited. The default of the nodes is not known here, so Kafka's stands in for it.
    let retention = |configs: &Configs| match configs.get(name::RETENTION_MS) {
        Some(text) => text.trim().parse().unwrap_or(u64::MAX),
        None => 604_800_000,
    };
    if retention(after) < retention(before)
        && let Some(value) = after.get_mut(RECOVERED)
        && let Some(length) = value.find(';')
    {
        value.replace_range(..length, "0");
    }
    let promotion = after.get(PROMOTED);
    let is_promotion = |source: &String| {
        let promotion = promotion.and_then(|value| Promotion::parse(value));
        promotion.is_some_and(|promotion| promotion.source == *source)
    };
    let is_kept = promotion.is_none() || promotion == before.get(PROMOTED);
    let refusal = match (before.get(SOURCE), after.get(SOURCE)) {
        (Some(source), None) if is_promotion(source) => {
            after.retain(|name, _| !WHILE_IMPORTING.contains(&name.as_str()));
            return Ok(());
        }
        (Some(_), Some(_)) if registry_topic::is_owned(after) => {
            "The topic is being imported: run `chronik migrate promote` before the schema registry gets it.".to_owned()
        }
        (old, new) if old == new && is_kept => return check_state(after),
        (None, Some(_)) => format!("{SOURCE} can be set only when a topic is created."),
        _ => format!("Only `chronik migrate promote` changes {SOURCE} and {PROMOTED}."),
    };
    Err(ApiError::new(ErrorCode::PolicyViolation, refusal))
}
