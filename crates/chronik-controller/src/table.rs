//! What a topic's configuration says of its Iceberg table.
//!
//! Absent: how far a table is, which only the table itself stores.

use std::collections::BTreeMap;
use std::time::Duration;

use chronik_types::{ChronikVersion, ErrorCode, NodeId, PartitionId, TopicId, TopicName};

use crate::config_def::invalid_value;
use crate::error::{ApiError, ItemResult};
use crate::image::{MetadataImage, TopicImage};
use crate::record::ConfigResource;
use crate::topic_import::Imported;

/// [`OFF`] or [`APPEND`].
pub const MODE: &str = "chronik.table";
/// The topic is no table.
pub const OFF: &str = "off";
/// Each record is a row.
pub const APPEND: &str = "append";
/// Holds [`Erasures`]. It is state, which a restore brings back, also under another name.
pub const ERASURES: &str = "chronik.table.erasures";
/// See [`TableSettings::history`].
pub const HISTORY: &str = "chronik.table.history.ms";
/// See [`TableSettings::interval`].
pub const INTERVAL: &str = "chronik.table.interval.ms";
/// Holds a [`Resume`]. It is state, and is never copied to another topic.
pub const RESUME: &str = "chronik.table.resume";
/// See [`TableSettings::retention`].
pub const RETENTION: &str = "chronik.table.retention.ms";
/// All of them.
pub const NAMES: [&str; 6] = [MODE, ERASURES, HISTORY, INTERVAL, RESUME, RETENTION];

/// The message of the denial for a client that lacks only this permission.
pub const NEEDS_READ: &str = "Starting a table needs the Read permission on the topic.";

/// The keys of one erasure, and their size together.
pub const ERASED_KEYS_MAX: usize = 10_000;
/// See [`ERASED_KEYS_MAX`].
pub const ERASED_BYTES_MAX: usize = 1 << 20;

pub(crate) const DEFAULT_HISTORY: &str = "3600000";
pub(crate) const DEFAULT_INTERVAL: &str = "60000";
pub(crate) const DEFAULT_RETENTION: &str = "-1";
const FROM_BEGINNING: &str = ";from-beginning";

type Configs = BTreeMap<String, String>;

/// How a topic's table is written.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct TableSettings {
    /// The only topic whose records the table takes.
    pub topic_id: TopicId,
    /// Between two commits, unless the table is behind by more than a file.
    pub interval: Duration,
    /// How long a superseded snapshot stays, for the queries that read it.
    pub history: Duration,
    /// How long after its record's timestamp a row stays. One without a timestamp never expires.
    pub retention: Option<Duration>,
    /// From [`RESUME`].
    pub takeover: Option<Takeover>,
    /// Whether every node can write table format 2.
    pub allows_format_2: bool,
    /// Whether a restore or a migration has copied records into the topic.
    pub is_imported: bool,
    /// From [`ERASURES`].
    pub erasures: Erasures,
}

impl TableSettings {
    /// Whether a writer with the `earlier` settings can go on. It has made any further erasures itself.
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

/// The names under which rows of a topic were erased, each with the id of the last such erasure if that is known. A new
/// table reads the lists of all these names, and does not begin without those of the ids.
///
/// ```text
/// NAME[:ID],...
/// ```
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Erasures(pub BTreeMap<String, Option<String>>);

impl Erasures {
    /// Leaves out what is no topic name, because each names a folder in the store.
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

/// Lets a topic continue the table of a former topic of its name, once.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Takeover {
    /// The topic whose rows the table has.
    pub former: TopicId,
    /// The records that a restore or a migration has copied from it, with their offsets. All others are new.
    pub copied: Option<Imported>,
}

/// The value of [`RESUME`]: a topic id, and perhaps `;from-beginning`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Resume {
    /// See [`Takeover::former`].
    pub former: TopicId,
    /// Whether imported records count as new too.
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
    /// `None` if the topic is no table.
    #[must_use]
    pub fn table(&self, topic: &TopicImage) -> Option<TableSettings> {
        let configs = self.configs(&ConfigResource::Topic(topic.name.clone()))?;
        configs.get(MODE).filter(|mode| is_on(mode))?;
        let millis = |name, default| {
            let value = configs.get(name).map_or(default, String::as_str);
            value.trim().parse().ok().map(Duration::from_millis)
        };
        let resume = configs.get(RESUME).and_then(|value| Resume::parse(value));
        Some(TableSettings {
            topic_id: topic.id,
            allows_format_2: self.has_level(ChronikVersion::Safeguards),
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
                copied: (self.imported(&topic.name)).filter(|_| !resume.from_beginning),
            }),
        })
    }

    /// The leader of partition 0. An importing topic has no writer, because its records may still be replaced.
    #[must_use]
    pub fn table_writer(&self, topic: &TopicImage) -> Option<NodeId> {
        let leader = topic.partition(PartitionId::new(0))?.leader;
        leader.filter(|_| !self.is_importing(&topic.name))
    }
}

/// Checks the valid configurations of a new or changed topic. `has_store` is about the controller's node.
pub(crate) fn check(
    has_store: bool,
    topic: &TopicName,
    [before, after]: [&Configs; 2],
) -> ItemResult<()> {
    let invalid = |text: String| Err(ApiError::new(ErrorCode::InvalidConfig, text));
    if let Some(value) = (after.get(RESUME)).filter(|value| Resume::parse(value).is_none()) {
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
    match has_store {
        true => Ok(()),
        false => invalid("Tables need a store. Set chronik.table.url on every node.".to_owned()),
    }
}
