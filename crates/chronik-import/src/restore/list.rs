//! Lists the backups in a store, for `chronik backup list`. Reads no records.

use chronik_io::Clock;
use chronik_io::store::Store;
use chronik_remote::{ArchiveError, Backup, CatalogTopic, OnDamage, PartitionPoint};
use chronik_types::{ClusterId, Timestamp};

use super::select::has_opted_out;
use super::source::{Source, covered, newest_points};
use super::store::with_hedged_reads;
use crate::error::Error;
use crate::listed_topic::ListedTopic;
use crate::observer::Observer;

/// The backup of one cluster.
#[derive(Clone, Debug)]
pub struct ListedCluster {
    /// The cluster's id.
    pub id: ClusterId,
    /// When the backup's last index or catalog was written.
    pub written: Timestamp,
    /// The start of the restore window. 0 if nothing was ever deleted from the backup.
    pub horizon: Timestamp,
    /// The topics, sorted by name, except those deleted before the restore window.
    pub topics: Vec<ListedTopic>,
}

impl ListedTopic {
    fn of(
        topic: CatalogTopic,
        points: &[Result<PartitionPoint, ArchiveError>],
        cataloged: Timestamp,
    ) -> Self {
        let intact = || points.iter().flatten();
        let manifests = || intact().map(|point| &point.manifest);
        let uploaded = intact().filter_map(|point| point.first_upload).min();
        Self {
            has_opted_out: has_opted_out(&topic),
            topic,
            bytes: manifests().map(|manifest| manifest.bytes()).sum(),
            offsets: manifests()
                .map(|manifest| manifest.end().get() - manifest.log_start.get())
                .sum(),
            generations: intact().map(|point| point.earlier.len()).max().unwrap_or(0) + 1,
            earliest: cataloged.max(uploaded.unwrap_or_default()),
            covered: covered(intact()),
            is_damaged: points.iter().any(Result::is_err),
        }
    }
}

/// Summarizes the topics, sorted by name and then by deletion time.
pub(super) async fn describe_topics(
    backup: &mut Backup,
    mut topics: Vec<CatalogTopic>,
    observer: &dyn Observer,
) -> Result<Vec<ListedTopic>, ArchiveError> {
    topics.sort_by_cached_key(|topic| (topic.name.clone(), topic.deleted.is_none(), topic.deleted));
    backup.recall(&topics).await?;
    let cataloged = backup.first_cataloged(&topics).await?;
    // Switch to `OnDamage::Fail` for this read, because skipping a damaged manifest would recover it by reading all its
    // chunks.
    let before = std::mem::replace(&mut backup.on_damage, OnDamage::Fail);
    let points = newest_points(backup, &topics, observer).await;
    backup.on_damage = before;
    let topics = topics.into_iter().zip(points?).zip(cataloged);
    let listed = topics.map(|((topic, points), cataloged)| {
        ListedTopic::of(topic, &points, cataloged.max(backup.horizon))
    });
    Ok(listed.collect())
}

/// Lists the named cluster's backup, or else all backups in the store. A backup that cannot be read yields an error
/// entry, and the others are still listed.
pub async fn list_backups(
    store: &Store,
    cluster: Option<String>,
    clock: &Clock,
    observer: &dyn Observer,
) -> Result<Vec<Result<ListedCluster, Error>>, Error> {
    let store = &with_hedged_reads(store, clock);
    let mut listed = Vec::new();
    let source = Source {
        cluster,
        at: None,
        on_damage: OnDamage::Skip,
    };
    for id in source.clusters(store).await? {
        let list = async {
            let mut backup = source.open(store, id).await?;
            let mut topics = backup.catalog.topics.clone();
            topics.retain(|topic| !topic.is_expired(backup.horizon));
            let topics = describe_topics(&mut backup, topics, observer).await?;
            for damaged in super::damage::of_cluster(&backup) {
                observer.warning(&damaged.to_string());
            }
            Ok(ListedCluster {
                id,
                written: backup.written,
                horizon: backup.horizon,
                topics,
            })
        };
        listed.push(list.await);
    }
    Ok(listed)
}

/// The deleted topics of a cluster that can still be restored.
pub async fn deleted_topics(store: &Store, cluster: String) -> Result<Vec<CatalogTopic>, Error> {
    let source = Source {
        cluster: Some(cluster),
        ..Source::default()
    };
    let Backup {
        catalog, horizon, ..
    } = source.only(store, None).await?;
    let topics = catalog.topics.into_iter();
    Ok(topics
        .filter(|topic| topic.deleted.is_some() && !topic.is_expired(horizon))
        .collect())
}
