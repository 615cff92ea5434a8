//! Writes the catalog while this node is the controller: in each round in which the metadata has changed, and
//! sooner for new and deleted topics.

use std::collections::{BTreeMap, BTreeSet};

use chronik_controller::topic_config::TOPIC_CONFIGS;
use chronik_controller::{MetadataImage, TopicImage, tiering, topic_import};
use chronik_io::task;
use chronik_remote::{ArchiveError, Catalog, CatalogTopic, Cause, Folder, Setting, Version};
use chronik_settings::NodeConfig;
use chronik_settings::broker::Origin;
use chronik_settings::topic::effective;
use chronik_types::{CollectBTree, Instant, LeaderEpoch, LogIndex, TopicId, Uuid};

use super::{Attempt, Context};

#[derive(Default)]
pub(super) struct CatalogWriter {
    pub(super) attempt: Attempt,
    /// The last catalog of this term as the controller, its image, and when it was written.
    written: Option<(Version, Option<LogIndex>, Instant)>,
    /// The ids of its topics.
    known: BTreeSet<Uuid>,
    is_round_due: bool,
}

/// Of a topic that no catalog has, whatever names its directory holds.
const PARTITIONS_MAX: i32 = 100_000;

fn partition_counts(image: &MetadataImage) -> BTreeMap<TopicId, usize> {
    let topics = image.topics().filter(|it| image.is_backed_up(&it.name));
    topics
        .map(|it| (it.id, it.partition_count()))
        .collect_btree()
}

impl CatalogWriter {
    pub(super) fn newest(&self) -> Option<Version> {
        self.written.map(|(version, ..)| version)
    }

    /// Whether this round's catalog is stored, or none is needed.
    pub(super) const fn is_settled(&self) -> bool {
        !self.is_round_due
    }

    /// Returns whether it has written one.
    pub(super) async fn write_if_due(&mut self, context: &Context, is_round: bool) -> bool {
        let (node, image) = (&context.node, context.node.image());
        if node.controller.current_leader() != Some(node.config.node_id) {
            *self = Self::default();
            return false;
        }
        self.is_round_due |= is_round;
        if is_round && self.is_superseded(context).await == Ok(true) {
            self.written = None;
        }
        if let Some((_, applied, at)) = self.written {
            let may_hurry = node.env.clock.now() >= at + node.config.upload_interval / 10;
            self.is_round_due &= applied != image.applied();
            let has_other_topics =
                || partition_counts(&image) != node.backup.facts.lock().cataloged;
            if !self.is_round_due
                && (applied == image.applied() || !may_hurry || !has_other_topics())
            {
                return false;
            }
        }
        if self.attempt.is_paused(context) {
            return false;
        }
        let written = self.write(context).await;
        self.attempt.note(context, written) == Some(true)
    }

    /// Whether a late write has left a greater catalog, or objects of a topic that this one lacks.
    async fn is_superseded(&self, context: &Context) -> Result<bool, ArchiveError> {
        let archive = &context.archive;
        Ok(self.written.is_some()
            && (archive.versions(Folder::Catalog).await?.pop_last() != self.newest()
                || !archive.topics().await?.is_subset(&self.known)))
    }

    /// Returns false if this node is no longer the controller.
    async fn write(&mut self, context: &Context) -> Result<bool, ArchiveError> {
        let (archive, node) = (&context.archive, context.node.clone());
        let versions = archive.versions(Folder::Catalog).await?;
        let mut before = Catalog::default();
        for version in versions.iter().rev() {
            match archive.get(Folder::Catalog, *version).await {
                Err(error) if matches!(error.cause, Cause::Corrupt(_)) => {}
                read => {
                    before = read?;
                    break;
                }
            }
        }
        let stored = archive.topics().await?;
        // After the reads, so that the image has every topic that they have shown, unless it is gone.
        if !node.confirm_metadata().await
            || node.controller.current_leader() != Some(node.config.node_id)
        {
            return Ok(false);
        }
        let image = node.image();
        let known: BTreeSet<_> = before.topics.iter().map(|it| it.id.get()).collect_btree();
        let unknown = stored.difference(&known).copied().map(TopicId::new);
        for id in unknown.filter(|id| image.topic_by_id(*id).is_none()) {
            let last = archive.partitions(id).await?.pop();
            let partitions = last.map_or(0, |it| it.get().clamp(0, PARTITIONS_MAX) + 1);
            before.topics.push(CatalogTopic::unnamed(id, partitions));
        }
        let version = context.next_version(versions.last().copied(), LeaderEpoch::new(0));
        let horizon = context.horizon().map(|it| it.time).unwrap_or_default();
        let (applied, counts) = (image.applied(), partition_counts(&image));
        let catalog = task::blocking(move || {
            let departed = before.departed(&image, &stored, (version.time, horizon));
            catalog(&image, &node.config, departed)
        })
        .await;
        archive.put(Folder::Catalog, version, &catalog).await?;
        self.written = Some((version, applied, context.node.env.clock.now()));
        self.known = catalog.topics.iter().map(|it| it.id.get()).collect_btree();
        self.is_round_due = false;
        context.node.backup.facts.lock().cataloged = counts;
        Ok(true)
    }
}

fn catalog(image: &MetadataImage, config: &NodeConfig, departed: Vec<CatalogTopic>) -> Catalog {
    let topics = image.topics().filter(|topic| !topic.name.is_internal());
    let topics = topics.map(|topic| describe(image, config, topic));
    Catalog {
        nodes: image.brokers().map(|broker| broker.node).collect(),
        topics: topics.chain(departed).collect(),
        image: image.encode(),
    }
}

fn describe(image: &MetadataImage, config: &NodeConfig, topic: &TopicImage) -> CatalogTopic {
    let settings = TOPIC_CONFIGS.iter().filter_map(|row| {
        let found = effective(image, config, &topic.name, row.name)?;
        let is_own = found.origin == Origin::Topic;
        let is_state =
            [topic_import::SOURCE, topic_import::PROMOTED, tiering::STORE].contains(&row.name);
        (row.applies_to_all_topics() || (is_own && !is_state)).then(|| Setting {
            name: row.name.to_owned(),
            value: found.value.to_owned(),
            is_own,
        })
    });
    // A partition that is being moved has more.
    let replicas = topic.partitions().map(|(_, it)| it.replicas.len()).min();
    CatalogTopic {
        id: topic.id,
        name: topic.name.to_string(),
        partitions: i32::try_from(topic.partition_count()).unwrap_or(i32::MAX),
        replication_factor: replicas.and_then(|it| it.try_into().ok()).unwrap_or(1),
        deleted: None,
        settings: settings.collect(),
    }
}
