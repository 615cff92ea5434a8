//! A topic at the target that is a copy, and the information that it records about its original.

use chronik_client::{ConfigEntry, Topic};
use chronik_controller::topic_import::{self, Promotion};
use chronik_types::{TopicId, Uuid};

use crate::settings::{self, Overrides};

/// The maximum number of topics in one request that reads or alters settings.
pub(crate) const TOPICS_PER_REQUEST: usize = 100;

/// A topic of the source and its copy.
#[derive(Clone, Debug)]
pub struct TopicCopy {
    /// The topic's name, which is the same on both sides.
    pub name: String,
    /// How many partitions the source has.
    pub partitions: i32,
    pub(crate) target_partitions: i32,
    /// The id of the topic that was copied, if the source has topic ids.
    pub(crate) source_id: Option<TopicId>,
    pub(crate) target_id: TopicId,
    /// The value of `chronik.import.source`.
    pub(crate) identity: String,
    /// False if the source has deleted the topic, and perhaps created another with its name.
    pub(crate) is_at_source: bool,
    /// `delete.retention.ms`, if either side compacts the topic.
    pub(crate) tombstone_retention: Option<i64>,
    pub(crate) promotion: Option<Promotion>,
    /// The target's values of the [`settings::RETENTION`] settings.
    pub(crate) retention: Vec<ConfigEntry>,
    /// Describes the retention setting that would make the copy delete records that the original keeps, if there is
    /// one. Settings can diverge like this after the copy was created.
    pub(crate) keeps_less: Option<String>,
    /// The source's settings when they were last copied, if the target has recorded them.
    pub(crate) followed: Option<Overrides>,
    /// The value of `chronik.import.groups`.
    pub(crate) copied_groups: String,
}

impl TopicCopy {
    /// Builds the copy from the target's metadata alone. Returns `None` if the topic was not imported.
    pub(crate) fn of_target(name: &str, topic: &Topic, configs: &[ConfigEntry]) -> Option<Self> {
        let value = |name| {
            configs
                .iter()
                .find(|entry| entry.name == name)?
                .value
                .as_deref()
        };
        let promotion = value(topic_import::PROMOTED).and_then(Promotion::parse);
        let promoted_from = promotion.as_ref().map(|promotion| &*promotion.source);
        let retention = configs
            .iter()
            .filter(|entry| settings::RETENTION.contains(&entry.name.as_str()));
        Some(Self {
            name: name.to_owned(),
            partitions: count(topic),
            target_partitions: count(topic),
            source_id: None,
            target_id: topic.id?,
            is_at_source: false,
            tombstone_retention: settings::tombstone_retention(configs),
            retention: retention.cloned().collect(),
            keeps_less: None,
            followed: value(topic_import::SETTINGS).and_then(Overrides::parse),
            copied_groups: value(topic_import::GROUPS).unwrap_or_default().to_owned(),
            identity: value(topic_import::SOURCE).or(promoted_from)?.to_owned(),
            promotion,
        })
    }

    /// Describes a topic that has no copy, for use in requests to the source only.
    pub(crate) fn of_source(name: &str, topic: &Topic) -> Self {
        Self {
            name: name.to_owned(),
            partitions: count(topic),
            target_partitions: 0,
            source_id: topic.id,
            target_id: TopicId::new(Uuid::default()),
            identity: String::new(),
            is_at_source: true,
            tombstone_retention: None,
            promotion: None,
            retention: Vec::new(),
            keeps_less: None,
            followed: None,
            copied_groups: String::new(),
        }
    }

    /// Whether the copy accepts writes instead of imports.
    pub fn is_promoted(&self) -> bool {
        self.promotion.is_some()
    }

    /// The partition's log end offset at the time of the promotion, if it was recorded.
    pub(crate) fn promoted_end(&self, partition: i32) -> Option<i64> {
        let ends = self.promotion.as_ref()?.ends.as_ref()?;
        let end = usize::try_from(partition).ok().and_then(|at| ends.get(at));
        Some(end.copied().unwrap_or(0))
    }

    /// The id of the cluster that the topic was copied from. `None` for a restored topic.
    pub(crate) fn source_cluster(&self) -> Option<&str> {
        let (cluster, id) = self.identity.split_once('/')?;
        (!id.contains('/')).then_some(cluster)
    }

    /// Whether `original` is the topic that was copied, and not a later topic of the same name. A copy that recorded no
    /// source topic id always matches, because the source may have gained topic ids in a later upgrade.
    pub(crate) fn is_copy_of(&self, original: &Topic) -> bool {
        self.source_id.is_none() || original.id == self.source_id
    }

    /// Adds the source's metadata of the original. Returns `None` if the copy did not come from this cluster.
    pub(crate) fn paired(mut self, cluster: &str, original: Option<&Topic>) -> Option<Self> {
        let id = self.identity.strip_prefix(cluster)?.strip_prefix('/')?;
        self.source_id = id.parse::<Uuid>().ok().map(TopicId::new);
        let original = original.filter(|original| self.is_copy_of(original));
        self.partitions = original.map_or(self.partitions, count);
        self.is_at_source = original.is_some();
        Some(self)
    }
}

pub(crate) fn identity(cluster: &str, topic: &Topic) -> String {
    let id = topic.id.map(|id| id.to_string());
    format!("{cluster}/{}", id.unwrap_or_default())
}

pub(crate) fn count(topic: &Topic) -> i32 {
    i32::try_from(topic.partitions.len()).unwrap_or(i32::MAX)
}
