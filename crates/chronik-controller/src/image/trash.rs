//! The trash in the image, and what it means for topics and partitions.

use std::sync::Arc;

use chronik_types::{LeaderEpoch, NodeId, Offset, PartitionId, TopicId, TopicName, Uuid};
use imbl::{OrdMap, OrdSet};

use super::delta::MetadataDelta;
use super::{MetadataImage, TopicImage};
use crate::record::ConfigResource;
use crate::trash::{Entry, Item, KeptRecords, Merge, Phase, Scope, hidden_prefix, may_be_hidden};

/// The configuration of a topic that has come back from the trash: `1;EPOCH`, with the format version and the first
/// leader epoch since. No client can read it.
pub(crate) const RESTORED: &str = "chronik.restored";

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Trash {
    pub(crate) entries: OrdMap<Uuid, Arc<Entry>>,
    /// The entries with records, derived from `entries`.
    by_scope: OrdSet<(Scope, Uuid)>,
    /// The deleted topic of each merge by its newer topic, derived from `entries`.
    merges: OrdMap<TopicId, TopicId>,
}

/// What the trash demands of one partition.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct TrashRules {
    /// Whether no client may see the topic.
    pub is_hidden: bool,
    /// Whether only open transactions may still write.
    pub is_closed: bool,
    /// Whether a merge may import batches.
    pub takes_imports: bool,
    /// Whether no client may read, because groups are getting new offsets.
    pub is_rejoining: bool,
    /// The offset up to which clients may read.
    pub readable_end: Option<Offset>,
    /// The start offset that clients see, with the [epoch](crate::trash::HiddenRange::epoch) that limits it.
    pub hidden_end: Option<(Offset, LeaderEpoch)>,
}

impl Trash {
    fn index(&mut self, entry: &Entry, is_added: bool) {
        if let Some(records) = entry.records() {
            if is_added {
                self.by_scope.insert((records.scope, entry.id));
            } else {
                self.by_scope.remove(&(records.scope, entry.id));
            }
        }
        if let Some(merge) = entry.topic().and_then(|topic| topic.merge.as_ref()) {
            if is_added {
                self.merges.insert(merge.newer, TopicId::new(entry.id));
            } else {
                self.merges.remove(&merge.newer);
            }
        }
    }
}

impl MetadataImage {
    /// All entries of the trash, in no useful order.
    pub fn trash(&self) -> impl Iterator<Item = &Entry> {
        self.trash.entries.values().map(Arc::as_ref)
    }

    /// One entry of the trash.
    #[must_use]
    pub fn trash_entry(&self, id: Uuid) -> Option<&Entry> {
        self.trash.entries.get(&id).map(Arc::as_ref)
    }

    /// The name that a topic had, if it is in the trash.
    #[must_use]
    pub fn name_before_deletion(&self, id: TopicId) -> Option<&TopicName> {
        let kept = self.trash_entry(id.get())?.topic()?;
        let is_back = kept
            .merge
            .as_ref()
            .is_some_and(|merge| merge.phase.has_name());
        (!is_back).then_some(&kept.name)
    }

    /// Whether a topic is in the trash, so that no client may see it.
    #[must_use]
    pub fn is_trashed(&self, id: TopicId) -> bool {
        self.name_before_deletion(id).is_some()
    }

    /// Whether this is the hidden name of a topic in the trash.
    #[must_use]
    pub fn is_hidden_name(&self, name: &str) -> bool {
        may_be_hidden(name)
            && self
                .topic(name)
                .is_some_and(|topic| self.is_trashed(topic.id))
    }

    /// A topic by name, unless it is in the trash.
    #[must_use]
    pub fn live_topic(&self, name: &str) -> Option<&TopicImage> {
        self.topic(name).filter(|topic| !self.is_trashed(topic.id))
    }

    /// The topics that are not in the trash, by name.
    pub fn live_topics(&self) -> impl Iterator<Item = &TopicImage> {
        self.topics().filter(|topic| !self.is_trashed(topic.id))
    }

    /// The topics in the trash that had this name.
    pub fn trashed_topics<'a>(
        &'a self,
        name: &'a TopicName,
    ) -> impl Iterator<Item = &'a TopicImage> {
        let first = (!self.trash.entries.is_empty()).then(|| hidden_prefix(name));
        let similar = first.into_iter().flat_map(|first| {
            let later = self.names.range(first.clone()..);
            later.take_while(move |(hidden, _)| hidden.as_str().starts_with(first.as_str()))
        });
        similar
            .filter(move |(_, id)| self.name_before_deletion(**id) == Some(name))
            .filter_map(|(_, id)| self.topics.get(id))
    }

    /// How many replicas of topics in the trash are assigned to a broker.
    #[must_use]
    pub fn trashed_replica_count(&self, node: NodeId) -> usize {
        let ids = self.trash().map(|entry| TopicId::new(entry.id));
        let topics = ids.filter(|id| self.is_trashed(*id));
        let topics = topics.filter_map(|id| self.topic_by_id(id));
        let partitions = topics.flat_map(TopicImage::partitions);
        partitions
            .filter(|(_, state)| state.replicas.contains(&node))
            .count()
    }

    /// The merge in which a topic takes part, as the deleted or as the newer topic.
    #[must_use]
    pub fn merge_of(&self, id: TopicId) -> Option<&Merge> {
        let deleted = self.trash.merges.get(&id).unwrap_or(&id);
        self.trash_entry(deleted.get())?.topic()?.merge.as_ref()
    }

    /// Whether a topic is the newer one of a merge, so that none of its records may be deleted.
    #[must_use]
    pub fn is_merged_away(&self, id: TopicId) -> bool {
        self.trash.merges.contains_key(&id)
    }

    /// Whether no client may read a topic, because a merge is giving its groups new offsets.
    #[must_use]
    pub fn is_rejoining(&self, id: TopicId) -> bool {
        self.merge_of(id).is_some_and(|merge| {
            merge.newer != id && matches!(merge.phase, Phase::Rejoining | Phase::RejoiningAgain)
        })
    }

    /// The trims and changes of settings that apply to a topic.
    pub fn kept_records(&self, topic: TopicId) -> impl Iterator<Item = (&Entry, &KeptRecords)> {
        let own = Scope::Topic(topic);
        let by_scope = &self.trash.by_scope;
        let of_topic = by_scope.range((own, Uuid::ZERO)..);
        let of_topic = of_topic.take_while(move |(scope, _)| *scope == own);
        let of_all = by_scope.iter().rev();
        let of_all = of_all.take_while(|(scope, _)| !matches!(scope, Scope::Topic(_)));
        of_topic.chain(of_all).filter_map(|(_, id)| {
            let entry = self.trash_entry(*id)?;
            Some((entry, entry.records()?))
        })
    }

    /// The resource whose settings a scope stands for, if it still exists.
    #[must_use]
    pub fn resource_of(&self, scope: Scope) -> Option<ConfigResource> {
        match scope {
            Scope::Topic(id) => Some(ConfigResource::Topic(self.topic_by_id(id)?.name.clone())),
            Scope::Node(node) => self.broker(node).map(|_| ConfigResource::Broker(node)),
            Scope::Cluster => Some(ConfigResource::ClusterDefault),
        }
    }

    /// For each change of a topic's retention that can still be undone, this image with the former settings.
    pub fn with_former_settings(&self, topic: TopicId) -> impl Iterator<Item = (&Entry, Self)> {
        self.kept_records(topic).filter_map(|(entry, kept)| {
            if kept.is_purged || kept.settings.is_empty() {
                return None;
            }
            let resource = self.resource_of(kept.scope)?;
            let mut former = self.clone();
            for (name, value) in &kept.settings {
                former.replay_config(&resource, name, value.as_deref());
            }
            Some((entry, former))
        })
    }

    /// What the trash demands of a partition.
    #[must_use]
    pub fn trash_rules(&self, topic: TopicId, partition: PartitionId) -> TrashRules {
        if self.trash.entries.is_empty() {
            return TrashRules::default();
        }
        let is_hidden = self.is_trashed(topic);
        let merge = self.merge_of(topic);
        let own = merge.filter(|merge| merge.newer != topic);
        let is_paused = merge.is_some_and(|merge| merge.phase == Phase::Paused);
        let old_end = |merge: &Merge| {
            let index = usize::try_from(partition.get()).ok()?;
            merge.targets.first()?.get(index).copied()
        };
        let ranges = self.kept_records(topic);
        let ranges = ranges.filter_map(|(_, kept)| kept.ranges.get(&(topic, partition)));
        TrashRules {
            is_hidden,
            is_closed: is_hidden || is_paused,
            takes_imports: is_paused || (is_hidden && own.is_some()),
            is_rejoining: self.is_rejoining(topic),
            readable_end: own
                .filter(|merge| merge.phase == Phase::CatchingUp)
                .and_then(old_end),
            hidden_end: ranges
                .max_by_key(|range| (range.epoch, range.to))
                .map(|range| (range.to, range.epoch)),
        }
    }

    /// For a topic that has come back from the trash, its first leader epoch since.
    #[must_use]
    pub fn restored_epoch(&self, topic: &TopicName) -> Option<LeaderEpoch> {
        let mark = self.config(&ConfigResource::Topic(topic.clone()), RESTORED)?;
        mark.strip_prefix("1;")?.parse().ok().map(LeaderEpoch::new)
    }

    pub(super) fn replay_trash(
        &mut self,
        id: Uuid,
        new: Option<&Entry>,
        delta: &mut MetadataDelta,
    ) {
        let old = self.trash.entries.remove(&id);
        if let Some(old) = &old {
            self.trash.index(old, false);
        }
        if let Some(new) = new {
            self.trash.index(new, true);
            self.trash.entries.insert(id, Arc::new(new.clone()));
        }
        delta.cluster = true;
        for entry in old.as_deref().into_iter().chain(new) {
            delta.configs.extend(self.resources_ruled_by(entry));
        }
    }

    /// The resources whose partitions get other rules when this entry changes.
    pub(super) fn resources_ruled_by(&self, entry: &Entry) -> impl Iterator<Item = ConfigResource> {
        let scopes = match &entry.item {
            Item::Topic(kept) => [
                Some(Scope::Topic(TopicId::new(entry.id))),
                kept.merge.as_ref().map(|merge| Scope::Topic(merge.newer)),
            ],
            Item::Records(kept) => match kept.scope {
                Scope::Topic(_) => [Some(kept.scope), None],
                Scope::Node(_) | Scope::Cluster => [Some(Scope::Cluster), None],
            },
            Item::Offsets(_) => [None, None],
        };
        let scopes = scopes.into_iter().flatten();
        scopes.filter_map(|scope| self.resource_of(scope))
    }
}
