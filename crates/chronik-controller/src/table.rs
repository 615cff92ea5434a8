//! The topic configurations that control a topic's Iceberg table.
//!
//! Out of scope: the table's progress, which is stored only in the table itself.

use std::collections::BTreeMap;
use std::time::Duration;

use chronik_config::{invalid_value, name};
use chronik_types::{ErrorCode, NodeId, PartitionId, TopicId, TopicName};

use crate::error::{ApiError, ItemResult};
use crate::image::{MetadataImage, TopicImage};
use crate::record::ConfigResource;
use crate::topic_import::Imported;

/// The table mode: [`OFF`] or [`APPEND`].
pub const MODE: &str = name::TABLE;
/// The mode of a topic without a table.
pub const OFF: &str = "off";
/// The mode in which each record becomes a row.
pub const APPEND: &str = "append";
/// The topic configuration that holds [`Erasures`]. It stores internal state rather than a user's setting. A restore
/// from backup keeps it, even if the topic is restored under another name.
pub const ERASURES: &str = name::TABLE_ERASURES;
/// See [`TableSettings::history`].
pub const HISTORY: &str = name::TABLE_HISTORY_MS;
/// See [`TableSettings::interval`].
pub const INTERVAL: &str = name::TABLE_INTERVAL_MS;
/// The topic configuration that holds a [`Resume`]. It stores internal state rather than a user's setting, and is never
/// copied to another topic.
pub const RESUME: &str = name::TABLE_RESUME;
/// See [`TableSettings::retention`].
pub const RETENTION: &str = name::TABLE_RETENTION_MS;
/// The names of all table configurations.
pub const NAMES: [&str; 6] = [MODE, ERASURES, HISTORY, INTERVAL, RESUME, RETENTION];

/// The error message for a client that may configure a topic, but cannot turn on its table because it lacks the Read
/// permission.
pub const NEEDS_READ: &str = "Starting a table needs the Read permission on the topic.";

/// The maximum number of keys in one erasure.
pub const ERASED_KEYS_MAX: usize = 10_000;
/// The maximum total size of the keys in one erasure. See also [`ERASED_KEYS_MAX`].
pub const ERASED_BYTES_MAX: usize = 1 << 20;

pub(crate) const DEFAULT_HISTORY: &str = "3600000";
pub(crate) const DEFAULT_INTERVAL: &str = "60000";
pub(crate) const DEFAULT_RETENTION: &str = "-1";
const FROM_BEGINNING: &str = ";from-beginning";

type Configs = BTreeMap<String, String>;

/// How a topic's table is written.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct TableSettings {
    /// The id of the only topic whose records go into the table.
    pub topic_id: TopicId,
    /// The time between two commits to the table. Commits come sooner while the table lags behind the topic by more
    /// than one file.
    pub interval: Duration,
    /// How long a superseded snapshot is kept for the queries that still read it.
    pub history: Duration,
    /// How long a row is kept after its record's timestamp. A row without a timestamp never expires.
    pub retention: Option<Duration>,
    /// Set if this topic continues the table of a former topic with the same name. The value comes from [`RESUME`].
    pub takeover: Option<Takeover>,
    /// Whether a restore or a migration has copied records into the topic.
    pub is_imported: bool,
    /// The past erasures, from [`ERASURES`].
    pub erasures: Erasures,
}

impl TableSettings {
    /// Whether a table writer that started with the `earlier` settings can keep running under these settings. Erasures
    /// that were added since then need no restart, because that writer performed them itself.
    #[must_use]
    pub fn continues(&self, earlier: &Self) -> bool {
        let has_all_names = earlier
            .erasures
            .0
            .keys()
            .all(|name| self.erasures.0.contains_key(name));
        let erasures = earlier.erasures.clone();
        has_all_names
            && *earlier
                == Self {
                    erasures,
                    ..self.clone()
                }
    }
}

/// Records the erasures of a topic's table rows. Each key is a name that the topic had when rows were erased. Its value
/// is the id of the last erasure under that name, if known. A new table reads the lists of erased rows for all these
/// names from the store, and does not start until the list of each known id exists.
///
/// ```text
/// NAME[:ID],...
/// ```
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Erasures(pub BTreeMap<String, Option<String>>);

impl Erasures {
    /// Parses the configuration's value. Entries that are not valid topic names are skipped, because each name is used
    /// as a folder in the store.
    #[must_use]
    pub fn parse(value: &str) -> Self {
        let entries = value.split(',').filter_map(|entry| {
            let (name, id) = entry.trim().split_once(':').unzip();
            let name = name.unwrap_or_else(|| entry.trim());
            TopicName::new(name)
                .ok()
                .map(|_| (name.to_owned(), id.map(str::to_owned)))
        });
        Self(entries.collect())
    }

    /// The configuration's value.
    #[must_use]
    pub fn encode(&self) -> String {
        let entry = |(name, id): (&String, &Option<String>)| {
            id.as_ref()
                .map_or_else(|| name.clone(), |id| format!("{name}:{id}"))
        };
        Vec::from_iter(self.0.iter().map(entry)).join(",")
    }
}

/// A one-time permission for a topic to continue the table of a former topic with the same name.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Takeover {
    /// The former topic, whose rows are in the table.
    pub former: TopicId,
    /// The records that a restore or a migration copied from the former topic, keeping their offsets. The table treats
    /// all other records as new.
    pub copied: Option<Imported>,
}

/// The value of [`RESUME`]: a topic id, optionally followed by `;from-beginning`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Resume {
    /// See [`Takeover::former`].
    pub former: TopicId,
    /// Whether the table treats all records as new, including those that were imported from the former topic.
    pub from_beginning: bool,
}

impl Resume {
    /// The configuration's value.
    #[must_use]
    pub fn encode(self) -> String {
        let suffix = self.from_beginning.then_some(FROM_BEGINNING);
        format!("{}{}", self.former, suffix.unwrap_or_default())
    }

    fn parse(value: &str) -> Option<Self> {
        let value = value.trim();
        let id = value.strip_suffix(FROM_BEGINNING);
        Some(Self {
            former: TopicId::new(id.unwrap_or(value).parse().ok()?),
            from_beginning: id.is_some(),
        })
    }
}

/// Whether this value of [`MODE`] makes a topic a table.
#[must_use]
pub fn is_on(mode: &str) -> bool {
    mode.trim() != OFF
}

impl MetadataImage {
    /// Returns the topic's table settings, or `None` if the topic has no table.
    #[must_use]
    pub fn table(&self, topic: &TopicImage) -> Option<TableSettings> {
        let configs = self.configs(&ConfigResource::Topic(topic.name.clone()))?;
        let mode = configs.get(MODE);
        mode.filter(|mode| is_on(mode) && !self.is_trashed(topic.id))?;
        let millis = |name, default| {
            let value = configs.get(name).map_or(default, String::as_str);
            value.trim().parse().ok().map(Duration::from_millis)
        };
        let resume = configs.get(RESUME).and_then(|value| Resume::parse(value));
        Some(TableSettings {
            topic_id: topic.id,
            is_imported: self.imported(&topic.name).is_some(),
            erasures: configs
                .get(ERASURES)
                .map(|value| Erasures::parse(value))
                .unwrap_or_default(),
            interval: millis(INTERVAL, DEFAULT_INTERVAL)?,
            history: millis(HISTORY, DEFAULT_HISTORY)?,
            retention: millis(RETENTION, DEFAULT_RETENTION),
            takeover: resume.map(|resume| Takeover {
                former: resume.former,
                copied: self
                    .imported(&topic.name)
                    .filter(|_| !resume.from_beginning),
            }),
        })
    }

    /// Returns the node that writes the table, which is the leader of partition 0. A topic that is being imported has
    /// no writer, because its records may still be replaced.
    #[must_use]
    pub fn table_writer(&self, topic: &TopicImage) -> Option<NodeId> {
        let leader = topic.partition(PartitionId::new(0))?.leader;
        leader.filter(|_| !self.is_importing(&topic.name))
    }
}

/// Checks the table-specific rules for a new or changed topic. Each configuration must already have been validated on
/// its own. `has_store` is whether the controller's node is configured with a store for tables.
pub(crate) fn check(
    has_store: bool,
    topic: &TopicName,
    [before, after]: [&Configs; 2],
) -> ItemResult<()> {
    let invalid = |text: String| Err(ApiError::new(ErrorCode::InvalidConfig, text));
    if let Some(value) = after
        .get(RESUME)
        .filter(|value| Resume::parse(value).is_none())
    {
        let why = "Set it with `chronik table resume`";
        return invalid(invalid_value(RESUME, value, why));
    }
    let is_table = |configs: &Configs| configs.get(MODE).is_some_and(|mode| is_on(mode));
    if is_table(before) || !is_table(after) {
        return Ok(());
    }
    if topic.is_internal() {
        return invalid(format!("{topic} is internal, so it cannot be a table."));
    }
    if has_store {
        Ok(())
    } else {
        invalid("Tables need a store. Set chronik.table.url on every node.".to_owned())
    }
}
