//! How much room this node has for the trash, and the words for its entries.

use std::time::Duration;

use chronik_config::name;
use chronik_controller::trash::{Entry, Item, KeptRecords, OffsetsChange, Scope};
use chronik_controller::{MetadataImage, TopicImage};
use chronik_settings::broker::BrokerSettings;
use chronik_settings::topic::retention;
use chronik_types::words::counted;
use chronik_types::{CONSUMER_OFFSETS, LeaderEpoch, NodeId, TopicId, TopicName};

use super::Broker;

/// The trash gives way above this part of the disk budget and of the partition limit. The status warns from 90 %.
pub(crate) const ROOM_PERCENT: u64 = 70;

/// The usage and the limit of one of a node's budgets.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Room {
    pub(crate) used: u64,
    pub(crate) limit: u64,
}

impl Room {
    /// How much must be freed before the trash may keep anything.
    pub(crate) const fn excess(self) -> u64 {
        self.used
            .saturating_sub((self.limit / 100).saturating_mul(ROOM_PERCENT) + self.limit % 100)
    }
}

impl Broker {
    /// `chronik.trash.ms`, or `None` if the cluster keeps nothing.
    pub(crate) fn trash_time(&self) -> Option<Duration> {
        let image = &self.image();
        let config = &self.config;
        BrokerSettings { image, config }.trash_time()
    }

    /// The size of the logs, and the size that they can grow to.
    pub(crate) async fn disk_room(&self) -> Room {
        let used = self.disk_space.log_bytes().await;
        let usable = self
            .disk_space
            .latest()
            .map(|space| self.disk_space.usable(space));
        let limit = used.saturating_add(usable.unwrap_or(u64::MAX));
        Room { used, limit }
    }

    pub(crate) fn partition_room(&self, image: &MetadataImage) -> Room {
        Room {
            used: image.replica_count(self.config.node_id) as u64,
            limit: self.config.partitions_per_node_max as u64,
        }
    }

    /// The topics that keep fewer records because of the changed settings of an entry.
    pub(crate) fn shortened_topics<'a>(
        &'a self,
        image: &'a MetadataImage,
        entry: &'a Entry,
    ) -> impl Iterator<Item = &'a TopicImage> {
        let scope = entry.records().map(|kept| kept.scope);
        let own = scope.and_then(|scope| match scope {
            Scope::Topic(id) => image.topic_by_id(id),
            Scope::Node(_) | Scope::Cluster => None,
        });
        let has_all = matches!(scope, Some(Scope::Node(_) | Scope::Cluster));
        let all = image.topics().take_while(move |_| has_all);
        own.into_iter().chain(all).filter(move |topic| {
            let now = retention(image, &self.config, &topic.name);
            let mut former = image.with_former_settings(topic.id);
            former.any(|(of, former)| {
                of.id == entry.id
                    && now.or_longer(retention(&former, &self.config, &topic.name)) != now
            })
        })
    }

    /// Whether an entry is a change of settings that removes no records.
    pub(crate) fn is_harmless(&self, image: &MetadataImage, entry: &Entry) -> bool {
        entry.records().is_some_and(|kept| kept.ranges.is_empty())
            && self.shortened_topics(image, entry).next().is_none()
    }
}

/// The topic or group of an entry, or else `cluster` or `node N`.
pub(crate) fn subject(image: &MetadataImage, entry: &Entry) -> String {
    match &entry.item {
        Item::Topic(kept) => kept.name.to_string(),
        Item::Offsets(kept) => kept.group.clone(),
        Item::Records(kept) => match kept.scope {
            Scope::Topic(id) => visible_name(image, id).unwrap_or_default().to_owned(),
            Scope::Node(node) => format!("node {node}"),
            Scope::Cluster => "cluster".to_owned(),
        },
    }
}

/// The name by which users know a topic, also if it is in the trash.
pub(crate) fn visible_name(image: &MetadataImage, id: TopicId) -> Option<&str> {
    let name = image.name_before_deletion(id);
    Some(name.unwrap_or(&image.topic_by_id(id)?.name).as_str())
}

/// An entry's change in a few words.
pub(crate) fn change(image: &MetadataImage, entry: &Entry) -> String {
    match &entry.item {
        Item::Topic(_) => {
            let topic = image.topic_by_id(TopicId::new(entry.id));
            let partitions = topic.map_or(0, TopicImage::partition_count);
            format!("topic deleted, {}", counted(partitions, "partition"))
        }
        Item::Records(kept) => removal(kept),
        Item::Offsets(kept) => {
            let what = match kept.change {
                OffsetsChange::Reset => "offsets reset",
                OffsetsChange::Deleted => "offsets deleted",
                OffsetsChange::GroupDeleted => "group deleted",
            };
            format!("{what}, {}", counted(kept.offsets.len(), "partition"))
        }
    }
}

fn removal(kept: &KeptRecords) -> String {
    let lengths = kept
        .ranges
        .values()
        .map(|range| range.to.get() - range.from.get());
    let records = counted(usize::try_from(lengths.sum::<i64>()).unwrap_or(0), "record");
    let former = kept
        .settings
        .iter()
        .map(|(name, value)| format!("{name} was {}", value.as_deref().unwrap_or("not set")));
    match former.collect::<Vec<_>>().join(", ") {
        former if former.is_empty() => format!("{records} trimmed"),
        former => format!("{former}; {records} removed so far"),
    }
}

/// Logs that an entry has left the trash for good. `cause` is a reason, or the user who asked for it.
pub(crate) fn log_purge(image: &MetadataImage, entry: &Entry, cause: &str) {
    tracing::info!(
        event = "trash_purged",
        name = subject(image, entry),
        change = change(image, entry),
        cause,
        "a change can no longer be undone"
    );
}

/// Warns if a merge would move the records of a topic without compaction into a compacted one.
pub(crate) fn compaction_warning(image: &MetadataImage, entry: &Entry) -> Option<String> {
    let newer = image.topic(entry.topic()?.name.as_str())?;
    let deleted = image.topic_by_id(TopicId::new(entry.id))?;
    let is_compacted = |topic: &TopicImage| {
        let policy = image.topic_config(&topic.name, name::CLEANUP_POLICY);
        policy.is_some_and(|policy| policy.contains("compact"))
    };
    (is_compacted(deleted) && !is_compacted(newer)).then(|| {
        "the deleted topic is compacted, and the newer one is not; of the newer records, compaction will keep the last \
         of each key, and none without a key"
            .to_owned()
    })
}

/// Whether the offsets of a topic are worth keeping. A migration moves those of an importing topic all the time.
pub(crate) fn has_own_offsets(image: &MetadataImage, id: TopicId) -> bool {
    image
        .topic_by_id(id)
        .is_some_and(|topic| !image.is_importing(&topic.name))
}

/// Whether only topics in the trash have this name.
pub(crate) fn is_only_in_trash(image: &MetadataImage, name: &str) -> bool {
    image.topic(name).is_none()
        && TopicName::new(name).is_ok_and(|name| image.trashed_topics(&name).next().is_some())
}

/// The leader and its epoch for each partition of the groups' topic.
pub(crate) fn coordinators(image: &MetadataImage) -> Vec<(Option<NodeId>, LeaderEpoch)> {
    let partitions = image
        .topic(CONSUMER_OFFSETS)
        .into_iter()
        .flat_map(TopicImage::partitions);
    partitions
        .map(|(_, state)| (state.leader, state.leader_epoch))
        .collect()
}
