//! Writes the backup's catalog (its list of topics and its metadata image) while this node is the controller. The
//! catalog is written in each backup round in which the metadata has changed, and sooner if topics were created or
//! deleted.

use std::collections::{BTreeMap, BTreeSet};

use chronik_config::{Listing, TOPIC_CONFIGS};
use chronik_controller::{MetadataImage, TopicImage, tiering, topic_import};
use chronik_io::store::Store;
use chronik_io::task;
use chronik_remote::{
    Archive, ArchiveError, Backoff, Catalog, CatalogTopic, Cause, Folder, Setting, Version,
};
use chronik_settings::NodeConfig;
use chronik_settings::broker::Origin;
use chronik_settings::topic::effective;
use chronik_types::{
    ClusterId, CollectBTree, Instant, LeaderEpoch, LogIndex, Timestamp, TopicId, Uuid,
};
use futures_util::{StreamExt, TryStreamExt, stream};

use super::context::{Context, Tick};
use super::jobs::hedged;

/// The maximum number of topic directories that are listed concurrently. A topic's directory is listed if the topic has
/// objects in the store but appears in no catalog.
const LISTS_AT_ONCE: usize = 16;
/// The maximum partition count for a topic that appears in no catalog. The partition count of such a topic is inferred
/// from its directory names in the store.
const PARTITIONS_MAX: i32 = 100_000;

/// The state of the catalog in one store, during one term of this node as the controller.
struct CatalogWriter {
    store_changes: u64,
    backoff: Backoff,
    /// The start time of the last backup round for which a catalog was stored or no new catalog was needed.
    round: Option<Timestamp>,
    written: Option<Written>,
    /// The topic deletion times from the last attempt to store a catalog, if that attempt failed, for example because
    /// the store is full. The next attempt reuses these times.
    unrecorded: BTreeMap<TopicId, Timestamp>,
}

/// The last catalog that was written.
struct Written {
    version: Version,
    /// The index of the last metadata entry in the catalog's image.
    applied: Option<LogIndex>,
    at: Instant,
    read_back: Instant,
    /// The ids of the catalog's topics.
    known: BTreeSet<Uuid>,
    counts: BTreeMap<TopicId, usize>,
}

/// Writes the catalog whenever it is due, until the task is aborted.
pub(super) async fn run(context: &Context) {
    let mut ticks = context.subscribe();
    let mut writer = CatalogWriter::new(context, 0);
    loop {
        let tick = ticks.next().await;
        if context.remote.backup_state.lock().store_id.is_none() {
            continue;
        }
        if writer.store_changes != tick.store_changes || !context.is_controller() {
            writer = CatalogWriter::new(context, tick.store_changes);
        }
        if !context.is_controller() {
            writer.report(context, Some(tick.round));
        } else if !writer.backoff.is_paused(context.now()) {
            let written = Box::pin(writer.write_if_due(context, tick)).await;
            writer.backoff.note(context.now(), written);
            writer.report(context, writer.round);
        }
    }
}

fn partition_counts(image: &MetadataImage) -> BTreeMap<TopicId, usize> {
    let topics = image
        .live_topics()
        .filter(|topic| image.is_backed_up(&topic.name));
    topics
        .map(|topic| (topic.id, topic.partition_count()))
        .collect_btree()
}

impl CatalogWriter {
    fn new(context: &Context, store_changes: u64) -> Self {
        Self {
            store_changes,
            backoff: Backoff::for_interval(context.settings.interval),
            round: None,
            written: None,
            unrecorded: BTreeMap::new(),
        }
    }

    /// Publishes the state of the stored catalog. The backup status and the node's index both include this state.
    fn report(&self, context: &Context, round: Option<Timestamp>) {
        let newest = self.written.as_ref().map(|written| written.version);
        let mut backup_state = context.remote.backup_state.lock();
        if backup_state.store_changes != self.store_changes {
            return;
        }
        backup_state.catalog_round = backup_state.catalog_round.max(round);
        backup_state.unrecorded.clone_from(&self.unrecorded);
        backup_state.catalog_error = self.backoff.error().map(str::to_owned);
        if std::mem::replace(&mut backup_state.catalog, newest) != newest {
            let counts = self.written.as_ref().map(|written| written.counts.clone());
            backup_state.cataloged = counts.unwrap_or_default();
            drop(backup_state);
            context.on_index_changed();
        }
    }

    async fn write_if_due(&mut self, context: &Context, tick: Tick) -> Result<(), ArchiveError> {
        let image = context.node.image();
        let is_round = self.round != Some(tick.round);
        let is_due = match &mut self.written {
            None => true,
            Some(written) if is_round => {
                written.applied != image.applied()
                    || is_superseded(context, written).await?
                    || context
                        .needs_rewrite::<Catalog>(
                            Folder::Catalog,
                            written.version,
                            &mut written.read_back,
                        )
                        .await?
            }
            Some(written) => {
                written.applied != image.applied()
                    && context.now() >= written.at + context.settings.interval / 10
                    && partition_counts(&image) != written.counts
            }
        };
        if !is_due || self.write(context).await? {
            self.round = Some(tick.round);
        }
        Ok(())
    }

    /// Writes a new catalog. Returns false if this node is no longer the controller.
    async fn write(&mut self, context: &Context) -> Result<bool, ArchiveError> {
        let archive = &context.archive;
        let node = context.node.clone();
        let versions = hedged(|| archive.versions_with_copies(Folder::Catalog)).await?;
        let mut before = newest(archive, &versions).await?;
        let stored = hedged(|| archive.topics()).await?;
        // The metadata is confirmed as current only after the store has been read. A topic that is in the store but not
        // in the image is then known to be deleted, rather than newly created.
        if !node.confirm_metadata().await || !context.is_controller() {
            return Ok(false);
        }
        let image = node.image();
        let known: BTreeSet<_> = before
            .topics
            .iter()
            .map(|topic| topic.id.get())
            .collect_btree();
        let unknown = stored.difference(&known).copied().map(TopicId::new);
        let unknown = unknown.filter(|id| image.topic_by_id(*id).is_none());
        let lists: Vec<_> = unknown.map(|id| unnamed(context, id)).collect();
        let unnamed: Vec<_> = stream::iter(lists)
            .buffered(LISTS_AT_ONCE)
            .try_collect()
            .await?;
        before.topics.extend(unnamed);
        for topic in &mut before.topics {
            topic.deleted = topic
                .deleted
                .or_else(|| self.unrecorded.get(&topic.id).copied());
        }
        let version = context.next_version(versions.last().copied(), LeaderEpoch::new(0));
        let horizon = context
            .horizon()
            .map(|horizon| horizon.time)
            .unwrap_or_default();
        let applied = image.applied();
        let counts = partition_counts(&image);
        let catalog = task::blocking(move || {
            let departed = before.departed(&image, &stored, version.time, horizon);
            catalog(&image, &node.config, departed)
        })
        .await;
        let deleted = catalog
            .topics
            .iter()
            .filter_map(|topic| Some((topic.id, topic.deleted?)));
        self.unrecorded = deleted.collect_btree();
        context
            .put_twice(Folder::Catalog, version, &catalog)
            .await?;
        self.unrecorded.clear();
        self.written = Some(Written {
            version,
            applied,
            at: context.now(),
            read_back: context.next_read_back(),
            known: catalog
                .topics
                .iter()
                .map(|topic| topic.id.get())
                .collect_btree(),
            counts,
        });
        Ok(true)
    }
}

/// The newest of these catalog versions that is not corrupt, or an empty catalog if there is none.
async fn newest(archive: &Archive, versions: &BTreeSet<Version>) -> Result<Catalog, ArchiveError> {
    for version in versions.iter().rev() {
        match hedged(|| archive.get(Folder::Catalog, *version)).await {
            Err(error) if matches!(error.cause, Cause::Corrupt(_)) => {}
            read => return read,
        }
    }
    Ok(Catalog::default())
}

/// The topics that can be restored, deleted or not.
pub(super) async fn restorable_topics(
    archive: &Archive,
) -> Result<Vec<CatalogTopic>, ArchiveError> {
    let versions = hedged(|| archive.versions(Folder::Catalog));
    let horizon = hedged(|| archive.horizon());
    let (versions, horizon) = tokio::try_join!(biased; versions, horizon)?;
    let mut topics = newest(archive, &versions).await?.topics;
    topics.retain(|topic| !topic.is_expired(horizon));
    Ok(topics)
}

pub(super) async fn other_images(
    store: &Store,
    own: Option<ClusterId>,
) -> Result<Vec<MetadataImage>, ArchiveError> {
    let mut images = Vec::new();
    let clusters = hedged(|| chronik_remote::clusters(store)).await?;
    for cluster in clusters.into_iter().filter(|cluster| Some(*cluster) != own) {
        let archive = Archive::new(store, cluster, Default::default());
        let versions = hedged(|| archive.versions(Folder::Catalog)).await?;
        images.extend(MetadataImage::decode(
            &newest(&archive, &versions).await?.image,
        ));
    }
    Ok(images)
}

/// Whether a delayed write has reached the store since the catalog `written` was stored. Two kinds of write count: a
/// newer catalog, and objects of a topic that `written` does not list.
async fn is_superseded(context: &Context, written: &Written) -> Result<bool, ArchiveError> {
    let archive = &context.archive;
    let versions = hedged(|| archive.versions(Folder::Catalog));
    let topics = hedged(|| archive.topics());
    let (versions, topics) = tokio::try_join!(biased; versions, topics)?;
    Ok(versions.last() != Some(&written.version) || !topics.is_subset(&written.known))
}

async fn unnamed(context: &Context, id: TopicId) -> Result<CatalogTopic, ArchiveError> {
    let last = context.archive.partitions(id).await?.pop();
    let partitions = last.map_or(0, |last| last.get().clamp(0, PARTITIONS_MAX) + 1);
    Ok(CatalogTopic::unnamed(id, partitions))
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
        let is_state = topic_import::NAMES.contains(&row.name)
            || [tiering::STORE, chronik_controller::table::RESUME].contains(&row.name);
        (row.listing == Listing::Always || (is_own && !is_state)).then(|| Setting {
            name: row.name.to_owned(),
            value: found.value.to_owned(),
            is_own,
        })
    });
    // The replication factor is the smallest replica count of any partition, because a partition that is being
    // reassigned has extra replicas.
    let replicas = topic
        .partitions()
        .map(|(_, partition)| partition.replicas.len())
        .min();
    let former_name = image.name_before_deletion(topic.id);
    CatalogTopic {
        id: topic.id,
        name: former_name.unwrap_or(&topic.name).to_string(),
        partitions: i32::try_from(topic.partition_count()).unwrap_or(i32::MAX),
        replication_factor: replicas
            .and_then(|count| count.try_into().ok())
            .unwrap_or(1),
        deleted: former_name
            .and_then(|_| image.trash_entry(topic.id.get()))
            .map(|entry| entry.author.at),
        settings: settings.collect(),
    }
}
