//! Decides what enters and leaves the trash.

use std::collections::BTreeMap;

use chronik_config::name;
use chronik_types::{ErrorCode, LeaderEpoch, PartitionId, TopicId, TopicName, Uuid};

use crate::error::{ApiError, ItemResult};
use crate::image::{MetadataImage, RESTORED, TopicImage};
use crate::record::{ConfigResource, MetadataRecord, PartitionRegistration};
use crate::trash::{
    AlterTrash, Author, Entry, Item, KeptRecords, KeptTopic, Merge, Phase, Scope, hidden_name,
};

/// The settings of topics and of nodes with which retention deletes records.
const RETENTION: [&str; 6] = [
    name::CLEANUP_POLICY,
    name::RETENTION_BYTES,
    name::RETENTION_MS,
    name::LOG_CLEANUP_POLICY,
    name::LOG_RETENTION_BYTES,
    name::LOG_RETENTION_MS,
];

/// A user's trims of one topic within this time are one entry. A trim takes a request to each leader, and some
/// applications trim all the time.
const TRIMS_JOIN_MS: i64 = 60_000;

type Records = Vec<MetadataRecord>;

fn stored(entry: Entry) -> MetadataRecord {
    let id = entry.id;
    let entry = Some(Box::new(entry));
    MetadataRecord::TrashChanged { id, entry }
}

const fn removed(id: Uuid) -> MetadataRecord {
    MetadataRecord::TrashChanged { id, entry: None }
}

fn with_item(entry: &Entry, item: Item) -> MetadataRecord {
    stored(Entry {
        id: entry.id,
        author: entry.author.clone(),
        item,
    })
}

/// Stores the changed records of an entry, or removes the entry if it has become pointless.
fn with_records(entry: &Entry, kept: KeptRecords) -> MetadataRecord {
    if kept.ranges.is_empty() && (kept.is_purged || kept.settings.is_empty()) {
        removed(entry.id)
    } else {
        with_item(entry, Item::Records(kept))
    }
}

fn refusal<T>(text: impl Into<String>) -> ItemResult<T> {
    Err(ApiError::new(ErrorCode::PolicyViolation, text))
}

fn gone() -> ApiError {
    let text = "The change is no longer in the trash.";
    ApiError::new(ErrorCode::ResourceNotFound, text)
}

/// The records that move a topic into the trash.
pub(super) fn hide(topic: &TopicImage, author: &Author) -> [MetadataRecord; 2] {
    let id = topic.id;
    let name = hidden_name(&topic.name, id);
    let entry = Entry {
        id: id.get(),
        author: author.clone(),
        item: Item::Topic(KeptTopic {
            name: topic.name.clone(),
            merge: None,
        }),
    };
    [MetadataRecord::TopicRenamed { id, name }, stored(entry)]
}

/// The records that delete a topic and its entries for good.
pub(super) fn destroy(image: &MetadataImage, id: TopicId) -> Records {
    let own = image.kept_records(id);
    let own = own.filter(|(_, kept)| kept.scope == Scope::Topic(id));
    let entries = own
        .map(|(entry, _)| entry)
        .chain(image.trash_entry(id.get()));
    let mut records: Records = entries.map(|entry| removed(entry.id)).collect();
    records.push(MetadataRecord::TopicDeleted { id });
    records
}

/// Refuses a change to a topic that takes part in a merge.
pub(super) fn check_not_merging(image: &MetadataImage, topic: &TopicImage) -> ItemResult<()> {
    match image.merge_of(topic.id) {
        Some(_) => refusal(format!(
            "The deletion of topic '{}' is being undone; `chronik undo` shows the progress.",
            topic.name
        )),
        None => Ok(()),
    }
}

/// Returns an entry with the former values, if `changes` alter the retention of a resource. The nodes drop the entry if
/// no topic keeps fewer records.
pub(super) fn former_retention(
    image: &MetadataImage,
    (id, author): (Uuid, &Author),
    resource: &ConfigResource,
    changes: &[MetadataRecord],
) -> Option<MetadataRecord> {
    let scope = match resource {
        ConfigResource::Topic(name) if !name.is_internal() && !image.is_importing(name) => {
            Scope::Topic(image.topic(name.as_str())?.id)
        }
        ConfigResource::Broker(node) => Scope::Node(*node),
        ConfigResource::ClusterDefault => Scope::Cluster,
        _ => return None,
    };
    let former = changes.iter().filter_map(|change| match change {
        MetadataRecord::ConfigChanged { name, .. } if RETENTION.contains(&name.as_str()) => Some((
            name.clone(),
            image.config(resource, name).map(str::to_owned),
        )),
        _ => None,
    });
    let kept = KeptRecords {
        scope,
        settings: former.collect(),
        ranges: BTreeMap::new(),
        is_purged: false,
    };
    (!kept.settings.is_empty()).then(|| {
        stored(Entry {
            id,
            author: author.clone(),
            item: Item::Records(kept),
        })
    })
}

pub(super) fn alter(
    image: &MetadataImage,
    request: &AlterTrash,
    records: &mut Records,
) -> ItemResult<()> {
    let entry = |id: Uuid| image.trash_entry(id).ok_or_else(gone);
    records.extend(match request {
        AlterTrash::Add(entries) => {
            let added = entries.iter().map(|entry| add(image, entry));
            added.collect::<ItemResult<_>>()?
        }
        AlterTrash::Undo(id, keeps_settings) => undo(image, entry(*id)?, *keeps_settings)?,
        AlterTrash::Purge(ids) => {
            let known = ids.iter().filter_map(|id| image.trash_entry(*id));
            let purged = known.map(|entry| purge(image, entry));
            purged.collect::<ItemResult<Vec<_>>>()?.concat()
        }
        AlterTrash::Release(id, partitions) => release(entry(*id)?, partitions)?,
        AlterTrash::Advance(id, states) => advance(image, entry(id.get())?, states)?,
    });
    Ok(())
}

fn add(image: &MetadataImage, new: &Entry) -> ItemResult<MetadataRecord> {
    let Some(added) = new.records() else {
        return new.offsets().map(|_| stored(new.clone())).ok_or_else(gone);
    };
    let recent = || {
        let Scope::Topic(topic) = added.scope else {
            return None;
        };
        let (last, kept) = image
            .kept_records(topic)
            .max_by_key(|(entry, _)| entry.author.at)?;
        let age = new.author.at.as_millis() - last.author.at.as_millis();
        let is_trim = added.settings.is_empty() && kept.settings.is_empty() && !kept.is_purged;
        (is_trim && last.author.user == new.author.user && age < TRIMS_JOIN_MS).then_some(last)
    };
    let Some(known) = image.trash_entry(new.id).or_else(recent) else {
        // Only a trim begins here. A change of settings that has no entry was undone or has expired.
        let is_trim = added.settings.is_empty() && image.resource_of(added.scope).is_some();
        return is_trim.then(|| stored(new.clone())).ok_or_else(gone);
    };
    let kept = known.records().filter(|kept| !kept.is_purged);
    let mut kept = kept.ok_or_else(gone)?.clone();
    for (partition, added) in &added.ranges {
        let range = kept.ranges.entry(*partition).or_insert(*added);
        if (added.epoch, added.to) > (range.epoch, range.to) {
            range.from = range.from.min(added.from);
            range.to = added.to;
            range.epoch = added.epoch;
        }
    }
    Ok(with_records(known, kept))
}

fn undo(image: &MetadataImage, entry: &Entry, keeps_settings: bool) -> ItemResult<Records> {
    match &entry.item {
        Item::Topic(kept) => undo_topic(image, entry, kept),
        Item::Records(kept) => undo_records(image, entry, kept, keeps_settings),
        // The client has committed the offsets.
        Item::Offsets(_) => Ok(vec![removed(entry.id)]),
    }
}

fn undo_topic(image: &MetadataImage, entry: &Entry, kept: &KeptTopic) -> ItemResult<Records> {
    if kept.merge.is_some() {
        return Ok(Vec::new());
    }
    let topic = image.topic_by_id(TopicId::new(entry.id)).ok_or_else(gone)?;
    let name = &kept.name;
    check_not_merging(image, topic)?;
    if let Some(other) = image.colliding_topic(name) {
        return refusal(format!(
            "Topic '{name}' collides with existing topic: {other}"
        ));
    }
    let Some(newer) = image.topic(name.as_str()) else {
        let last = image.last_deletion(name);
        let mut records = give_name(topic, name, last.map(|deletion| deletion.next_epoch));
        records.push(removed(entry.id));
        return Ok(records);
    };
    check_not_merging(image, newer)?;
    let is_special =
        |topic: &TopicImage| image.is_importing(&topic.name) || image.is_registry_topic(topic);
    if is_special(topic) || is_special(newer) {
        return refusal(format!(
            "Another topic '{name}' exists, and one of the two is written by a migration, a restore or the schema \
             registry. Delete the newer one first."
        ));
    }
    let merge = Merge {
        newer: newer.id,
        phase: Phase::Copying,
        partitioner: None,
        sources: Vec::new(),
        targets: Vec::new(),
        lagging: Vec::new(),
    };
    Ok(vec![with_merge(entry, name, merge)])
}

fn with_merge(entry: &Entry, name: &TopicName, merge: Merge) -> MetadataRecord {
    let name = name.clone();
    let merge = Some(merge);
    with_item(entry, Item::Topic(KeptTopic { name, merge }))
}

fn next_epoch(topic: &TopicImage) -> Option<LeaderEpoch> {
    let epochs = topic.partitions().map(|(_, state)| state.leader_epoch);
    epochs.max().map(LeaderEpoch::next)
}

/// Gives a hidden topic its name. Its leader epochs rise to `above` or more, because a client that has seen another
/// topic of that name ignores metadata with lower ones.
fn give_name(topic: &TopicImage, name: &TopicName, above: Option<LeaderEpoch>) -> Records {
    let epoch = next_epoch(topic).max(above).unwrap_or_default();
    let raised = topic.partitions().map(|(partition, state)| {
        let registration = PartitionRegistration {
            leader_epoch: epoch,
            partition_epoch: state.partition_epoch.next(),
            ..state.clone()
        };
        MetadataRecord::PartitionChanged {
            topic: topic.id,
            partition,
            registration,
        }
    });
    let renamed = MetadataRecord::TopicRenamed {
        id: topic.id,
        name: name.clone(),
    };
    let marked = MetadataRecord::ConfigChanged {
        resource: ConfigResource::Topic(name.clone()),
        name: RESTORED.to_owned(),
        value: Some(format!("1;{}", epoch.get())),
    };
    [renamed, marked].into_iter().chain(raised).collect()
}

fn undo_records(
    image: &MetadataImage,
    entry: &Entry,
    kept: &KeptRecords,
    keeps_settings: bool,
) -> ItemResult<Records> {
    if kept.is_purged {
        return Err(gone());
    }
    let is_covered = |(key, range): (&(TopicId, PartitionId), &crate::trash::HiddenRange)| {
        let mut others = image.kept_records(key.0);
        others.any(|(_, other)| {
            other
                .ranges
                .get(key)
                .is_some_and(|later| later.to > range.to)
        })
    };
    if kept.ranges.iter().any(is_covered) {
        return refusal("A later change has removed more records. Undo that one first.");
    }
    let resource = image.resource_of(kept.scope).filter(|_| !keeps_settings);
    let settings = kept.settings.iter().filter_map(|(name, value)| {
        Some(MetadataRecord::ConfigChanged {
            resource: resource.clone()?,
            name: name.clone(),
            value: value.clone(),
        })
    });
    Ok(settings.chain([removed(entry.id)]).collect())
}

fn purge(image: &MetadataImage, entry: &Entry) -> ItemResult<Records> {
    Ok(match &entry.item {
        Item::Topic(_) => {
            let id = TopicId::new(entry.id);
            // A merge can be given up for as long as the clients use the newer topic.
            if image
                .merge_of(id)
                .is_some_and(|merge| merge.phase.has_name())
            {
                check_not_merging(image, image.topic_by_id(id).ok_or_else(gone)?)?;
            }
            destroy(image, id)
        }
        Item::Records(kept) => {
            let mut kept = kept.clone();
            kept.is_purged = true;
            vec![with_records(entry, kept)]
        }
        Item::Offsets(_) => vec![removed(entry.id)],
    })
}

fn release(entry: &Entry, partitions: &[(TopicId, PartitionId)]) -> ItemResult<Records> {
    let mut kept = entry.records().ok_or_else(gone)?.clone();
    for partition in partitions {
        kept.ranges.remove(partition);
    }
    Ok(vec![with_records(entry, kept)])
}

fn advance(
    image: &MetadataImage,
    entry: &Entry,
    (before, after): &(Merge, Option<Merge>),
) -> ItemResult<Records> {
    let kept = entry.topic();
    let kept = kept.filter(|kept| kept.merge.as_ref() == Some(before));
    let name = &kept.ok_or_else(gone)?.name;
    let Some(after) = after else {
        let mut records = vec![removed(entry.id)];
        records.extend(destroy(image, before.newer));
        return Ok(records);
    };
    let mut records = Vec::new();
    if after.phase.has_name() && !before.phase.has_name() {
        let topic = image.topic_by_id(TopicId::new(entry.id)).ok_or_else(gone)?;
        let newer = image.topic_by_id(before.newer).ok_or_else(gone)?;
        records.extend(hide(newer, &entry.author));
        records.extend(give_name(topic, name, next_epoch(newer)));
    }
    records.push(with_merge(entry, name, after.clone()));
    Ok(records)
}
