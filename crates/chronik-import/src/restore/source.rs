//! Finds the selected backup in a store, and reads the manifests of many partitions concurrently.

use std::sync::Arc;

use chronik_io::store::Store;
use chronik_records::time::rfc3339;
use chronik_remote::{
    Archive, ArchiveError, Backup, CatalogTopic, Choice, OnDamage, PartitionKey, PartitionPoint,
    clusters,
};
use chronik_types::words::{shell_word, some_of};
use chronik_types::{ClusterId, PartitionId, Timestamp, Uuid};
use futures_util::{StreamExt, stream};

use super::window::check_time;
use crate::error::Error;
use crate::observer::Observer;

/// The number of concurrent requests for small objects, such as manifests.
pub(super) const SMALL_READS_AT_ONCE: usize = 128;

/// The value of an option that takes a time.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Moment {
    /// The time that the value resolved to.
    pub time: Timestamp,
    /// The age in milliseconds, if the value was given as an age. A restore that is repeated with the same age uses the
    /// time of its first run.
    pub age: Option<i64>,
}

/// Which backup of a store to read, and how.
#[derive(Clone, Debug, Default)]
pub struct Source {
    /// The id of the cluster that was backed up.
    pub cluster: Option<String>,
    /// The time whose state is read. Defaults to the newest state.
    pub at: Option<Moment>,
    /// See [`OnDamage`].
    pub on_damage: OnDamage,
}

impl Source {
    pub(super) async fn open(&self, store: &Store, id: ClusterId) -> Result<Backup, Error> {
        let archive = Archive::new(store, id, Arc::default()).noting_damaged_copies();
        let at = self.at.map(|moment| moment.time);
        if let Some(backup) = Backup::open(archive.clone(), at, self.on_damage).await? {
            return Ok(backup);
        }
        check_time(at, archive.horizon().await?)?;
        Err(Error::Failed(match at {
            Some(at) => format!(
                "the backup of cluster {id} begins after {}; `chronik backup list` shows the times that can be \
                 restored, and a time without a zone is UTC",
                rfc3339(at.as_millis())
            ),
            None => format!("the backup of cluster {id} has no catalog of its topics yet"),
        }))
    }

    /// Returns the named cluster, or else all clusters in the store. Fails if there is none.
    pub(super) async fn clusters(&self, store: &Store) -> Result<Vec<ClusterId>, Error> {
        let named = self.cluster.as_deref().map(str::trim);
        // If the operator has named a cluster, look it up directly instead of listing the store's root. Keys written by
        // another program can make that listing fail.
        if let Some(id) = named.and_then(|id| id.parse().ok()).map(ClusterId::new)
            && Archive::new(store, id, Arc::default()).has_backup().await?
        {
            return Ok(vec![id]);
        }
        let url = store.url.to_string();
        let all = clusters(store).await?;
        let parent = url.rsplit_once('/');
        let parent = parent.filter(|(_, last)| last.parse::<Uuid>().is_ok());
        let text = match (all.is_empty(), parent, named) {
            (true, Some((parent, id)), _) => {
                format!(
                    "{url} has no backup; try --from {} --cluster {id}",
                    shell_word(parent)
                )
            }
            (true, None, _) => format!(
                "{url} has no backup, as seen from this machine: --from takes the nodes' chronik.remote.url"
            ),
            (false, _, Some(named)) => {
                let others = describe(store, all, None).await;
                format!("{url} has no backup of cluster {named}; it has these:{others}")
            }
            (false, _, None) => return Ok(all),
        };
        Err(Error::Failed(text))
    }

    /// Opens the single selected backup, and fails if there are several. `own` is the target's cluster id. The target's
    /// own backup is used only if it is named, or is the only one.
    pub(super) async fn only(&self, store: &Store, own: Option<&str>) -> Result<Backup, Error> {
        let all = self.clusters(store).await?;
        let candidates = all
            .iter()
            .filter(|id| all.len() == 1 || Some(&*id.to_string()) != own);
        if let [id] = candidates.collect::<Vec<_>>()[..] {
            return self.open(store, *id).await;
        }
        Err(Error::Failed(format!(
            "{} has the backups of several clusters; choose one with --cluster:{}",
            store.url,
            describe(store, all, own).await
        )))
    }
}

/// Formats one line per cluster, for an error message.
async fn describe(store: &Store, clusters: Vec<ClusterId>, own: Option<&str>) -> String {
    let mut text = String::new();
    for id in clusters {
        let archive = Archive::new(store, id, Arc::default());
        let summary = match Backup::open(archive, None, OnDamage::Skip).await {
            Ok(Some(backup)) => {
                let topics = backup.catalog.topics.iter();
                let names = some_of(
                    topics
                        .filter(|topic| topic.deleted.is_none())
                        .map(|topic| &topic.name),
                );
                let written = rfc3339(backup.written.as_millis());
                format!("last written {written}; topics: {names}")
            }
            Ok(None) => continue,
            Err(error) => error.to_string(),
        };
        let is_own = Some(&*id.to_string()) == own;
        let mark = if is_own { " (the target)" } else { "" };
        text += &format!("\n  {id}{mark}  {summary}");
    }
    text
}

/// The topic names in the target's own backup. Returns `None` if that backup is the one being restored, or cannot be
/// read.
pub(super) async fn own_topics(
    store: &Store,
    own: Option<&str>,
    chosen: ClusterId,
) -> Option<Vec<String>> {
    let own = Some(ClusterId::new(own?.parse().ok()?)).filter(|own| *own != chosen)?;
    let backup = Backup::open(
        Archive::new(store, own, Arc::default()),
        None,
        OnDamage::Fail,
    );
    let topics = backup.await.ok()??.catalog.topics;
    Some(topics.into_iter().map(|topic| topic.name).collect())
}

pub(super) fn partition_keys(topic: &CatalogTopic) -> impl Iterator<Item = PartitionKey> + use<> {
    let id = topic.id;
    (0..topic.partitions).map(move |number| (id, PartitionId::new(number)))
}

/// The time before which the backup has every committed record of these partitions. 0 if the backup has never been
/// complete.
pub(super) fn covered<'a>(points: impl IntoIterator<Item = &'a PartitionPoint>) -> Timestamp {
    let known = points.into_iter().filter(|point| point.is_known);
    known
        .map(|point| point.manifest.covered)
        .min()
        .unwrap_or_default()
}

/// Runs the reads concurrently, and returns their results in order. A damaged object fails only its own read, and any
/// other error fails the whole call.
pub(super) async fn read_all<T, F: Future<Output = Result<T, ArchiveError>>>(
    reads: impl IntoIterator<Item = F, IntoIter: ExactSizeIterator>,
    observer: &dyn Observer,
) -> Result<Vec<Result<T, ArchiveError>>, ArchiveError> {
    let reads = reads.into_iter().enumerate();
    let total = reads.len();
    let mut results = Vec::new();
    let reads = stream::iter(reads).map(|(at, read)| async move { (at, read.await) });
    let mut reads = reads.buffer_unordered(SMALL_READS_AT_ONCE);
    while let Some((at, result)) = reads.next().await {
        match result {
            Err(error) if !error.is_damage() => return Err(error),
            result => results.push((at, result)),
        }
        if total > SMALL_READS_AT_ONCE {
            observer.planning(results.len(), total);
        }
    }
    results.sort_by_key(|(at, _)| *at);
    Ok(results.into_iter().map(|(_, result)| result).collect())
}

/// The newest manifests of each topic's partitions.
pub(super) async fn newest_points(
    backup: &Backup,
    topics: &[CatalogTopic],
    observer: &dyn Observer,
) -> Result<Vec<Vec<Result<PartitionPoint, ArchiveError>>>, ArchiveError> {
    let all: Vec<_> = topics.iter().flat_map(partition_keys).collect();
    let reads = all
        .into_iter()
        .map(|partition_key| backup.partition(partition_key, Choice::default()));
    let mut points = read_all(reads, observer).await?.into_iter();
    let of_topic = |topic| {
        points
            .by_ref()
            .take(partition_keys(topic).count())
            .collect()
    };
    Ok(topics.iter().map(of_topic).collect())
}
