//! Checks invariant I18 against the object store each time a write lands (takes effect).
//!
//! A manifest is *in force* while it has the highest version of all manifests that have landed for its partition. The
//! *horizon* is the start of the restore window.
//!
//! - During the run: if a manifest was in force at any time since the horizon, all objects that it names must exist. A
//!   restore to any time since the horizon must find its objects.
//! - At the end: each manifest must match the committed records, and the newest manifest must match the log. The
//!   partition must have no objects except those that the newest manifest needs.
//! - I20: the log start offset of a tiered partition's replica never exceeds the end offset of the partition's newest
//!   manifest.

use std::collections::{BTreeMap, BTreeSet, btree_map};
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use chronik_controller::MetadataImage;
use chronik_io::Rng;
use chronik_remote::{
    Archive, ArchiveError, Backup, Catalog, CatalogTopic, Choice, Entry, Folder, Manifest,
    OnDamage, PartitionKey, Version,
};
use chronik_server::Replica;
use chronik_types::{ClusterId, CollectBTree, Offset, PartitionId, Timestamp, TopicId};

use super::contents::{self, Chunk, Committed, Row};
use super::store::SimStore;
use crate::machine::Machine;
use crate::recorder::Recorder;
use crate::watch::Watch;

const RESTORE_INTERVAL: Duration = Duration::from_millis(300);
/// How many object versions from before the horizon a folder may keep. The limit allows for the version that was in
/// force at the horizon, and for older versions that this version or a restore still needs.
const BEFORE_HORIZON_MAX: usize = 3;

/// Returns the result of a future without waiting. The checker's view of the store has no delays, so its futures are
/// always ready.
fn expect_ready<T>(future: impl Future<Output = T>) -> T {
    match pin!(future).poll(&mut Context::from_waker(Waker::noop())) {
        Poll::Ready(value) => value,
        Poll::Pending => unreachable!("the view responds at once"),
    }
}

/// A manifest that has been written to the store.
struct StoredManifest {
    manifest: Manifest,
    /// The manifest's chunks, including the chunks that are listed in the manifest's pages.
    chunks: Vec<Entry>,
    was_in_force: bool,
    /// The suffixes of all objects that a restore of this manifest reads.
    needed_objects: BTreeSet<u64>,
}

#[derive(Default)]
struct Partition {
    committed: Committed,
    manifests: BTreeMap<Version, StoredManifest>,
    /// The suffixes of the partition's objects in the store.
    stored: BTreeSet<u64>,
    /// The highest log start offset seen on any replica that was not allowed to evict. The records below this offset
    /// were deleted rather than evicted.
    deleted: Offset,
}

pub(crate) struct Checker {
    store: SimStore,
    recorder: Recorder,
    rng: Rng,
    /// Two views of the backup: one without and one with the deleted objects. `None` until the cluster id is known.
    archives: Option<(Archive, Archive)>,
    /// The start of the restore window: the latest time in any `horizon/` object, including objects whose write failed.
    horizon: Timestamp,
    /// Each topic's earliest deletion time in any catalog, including catalogs whose write failed.
    deleted: BTreeMap<TopicId, Timestamp>,
    partitions: BTreeMap<PartitionKey, Partition>,
    next_restore: Duration,
    /// Whether a violation was reported. Without this flag, the same violation would be reported in every step.
    has_failed: bool,
}

impl Checker {
    pub(crate) fn new(store: &SimStore, recorder: &Recorder, seed: u64) -> Self {
        Self {
            store: store.clone(),
            recorder: recorder.clone(),
            rng: Rng::seeded(seed ^ 0xc4ec),
            archives: None,
            horizon: Timestamp::default(),
            deleted: BTreeMap::new(),
            partitions: BTreeMap::new(),
            next_restore: Duration::ZERO,
            has_failed: false,
        }
    }

    fn report(&mut self, result: Result<(), String>) {
        if let Err(text) = result
            && !std::mem::replace(&mut self.has_failed, true)
        {
            self.recorder.violation(format_args!("I18: {text}"));
        }
    }

    /// Checks the replicas and the store. The simulation calls this after each step.
    pub(crate) fn check_step(&mut self, machines: &[Machine], now: Duration) {
        let nodes = machines.iter().filter_map(Machine::inspector);
        for replica in nodes.flat_map(|node| node.replicas()) {
            let key = replica.log.key();
            if !key.topic.is_internal() {
                let partition = self.partitions.entry((key.topic_id, key.partition));
                let partition = partition.or_default();
                partition.committed.update(&replica);
                if let Some(text) = partition.find_premature_eviction(&replica)
                    && !std::mem::replace(&mut self.has_failed, true)
                {
                    self.recorder
                        .violation(format_args!("I20: {}-{}: {text}", key.topic, key.partition));
                }
            }
        }
        for key in self.store.take_unconfirmed() {
            let noted = self.on_landed(&key, true);
            self.report(noted);
        }
        for (key, object) in self.store.settle(now) {
            let verb = if object.is_some() {
                "stored"
            } else {
                "deleted"
            };
            self.recorder.note(format_args!(
                "{verb} {}",
                key.split_once('/').unwrap_or_default().1
            ));
            let checked = self.on_landed(&key, object.is_some());
            self.report(checked.map_err(|text| format!("{key} is {verb}, but {text}")));
        }
        if now >= self.next_restore {
            self.next_restore = now + RESTORE_INTERVAL;
            let window = u64::try_from(self.store.window.as_millis()).unwrap_or(0);
            let later = self.horizon.as_millis() + self.rng.below(window).cast_signed();
            for at in [
                None,
                Some(self.horizon),
                Some(Timestamp::from_millis(later)),
            ] {
                let planned = expect_ready(self.plan_restore(at));
                self.report(planned.map_err(|error| format!("a restore at {at:?} fails: {error}")));
            }
        }
    }

    fn on_landed(&mut self, key: &str, is_stored: bool) -> Result<(), String> {
        let parts: Vec<_> = key.split('/').collect();
        let cluster = ClusterId::new(parts[0].parse().map_err(|_| "it names no cluster")?);
        let open =
            |has_deleted| Archive::new(&self.store.view(has_deleted), cluster, Arc::default());
        let all = self
            .archives
            .get_or_insert_with(|| (open(false), open(true)))
            .1
            .clone();
        let version = parts[parts.len() - 1].parse::<Version>();
        match (&parts[1..], version) {
            (["horizon", _], Ok(mark)) if is_stored => self.horizon = mark.time.max(self.horizon),
            (["catalog", _], Ok(version)) if is_stored => {
                let catalog = expect_ready(all.get::<Catalog>(Folder::Catalog, version));
                for topic in catalog.map_err(|error| error.to_string())?.topics {
                    if let Some(deleted) = topic.deleted {
                        let earliest = self.deleted.entry(topic.id).or_insert(deleted);
                        *earliest = deleted.min(*earliest);
                    }
                }
            }
            (["topics", topic, number, _, name], _) => {
                let topic = TopicId::new(topic.parse().map_err(|_| "it names no topic")?);
                let partition_key = (
                    topic,
                    PartitionId::new(number.parse().map_err(|_| "it names no partition")?),
                );
                let suffix = u64::from_str_radix(&name[name.len() - 16..], 16)
                    .map_err(|error| error.to_string())?;
                let is_expired = self
                    .deleted
                    .get(&topic)
                    .is_some_and(|at| *at < self.horizon);
                let partition = self.partitions.entry(partition_key).or_default();
                if is_stored {
                    partition.stored.insert(suffix)
                } else {
                    partition.stored.remove(&suffix)
                };
                if let (true, Ok(version)) = (is_stored, version) {
                    expect_ready(partition.add(&all, partition_key, version))
                        .map_err(|error| error.to_string())?;
                }
                if !is_expired && (version.is_ok() || !is_stored) {
                    partition.check_needed_objects(self.horizon, (!is_stored).then_some(suffix))?;
                }
            }
            _ => {}
        }
        Ok(())
    }

    async fn plan_restore(&self, at: Option<Timestamp>) -> Result<(), ArchiveError> {
        let Some((live, _)) = &self.archives else {
            return Ok(());
        };
        let Some(mut backup) = Backup::open(live.clone(), at, OnDamage::Fail).await? else {
            return Ok(());
        };
        let mut topics = backup.catalog.topics.clone();
        let mut covered = backup.written;
        topics.retain(|topic| {
            self.deleted
                .get(&topic.id)
                .is_none_or(|at| *at >= self.horizon)
        });
        backup.horizon = self.horizon;
        backup.recall(&topics).await?;
        for topic in topics {
            for partition_key in (0..topic.partitions).map(|id| (topic.id, PartitionId::new(id))) {
                let point = backup.partition(partition_key, Choice::default()).await?;
                if topic.deleted.is_none() && point.manifest.covered > Timestamp::default() {
                    covered = covered.min(point.manifest.covered);
                }
            }
        }
        backup.offsets(covered).await.map(drop)
    }

    /// Returns the partition's manifest with the highest version.
    pub(crate) fn newest(&self, partition_key: PartitionKey) -> Option<&Manifest> {
        let (_, newest) = self
            .partitions
            .get(&partition_key)?
            .manifests
            .last_key_value()?;
        Some(&newest.manifest)
    }

    /// Returns the version of a partition's newest manifest, and the number of the partition's objects that no manifest
    /// names.
    pub(crate) fn unpublished(&self, partition_key: PartitionKey) -> Option<(Version, usize)> {
        let partition = self.partitions.get(&partition_key)?;
        let (newest, _) = partition.manifests.last_key_value()?;
        let is_named = |suffix: &&u64| {
            partition
                .manifests
                .values()
                .rev()
                .any(|landed| landed.needed_objects.contains(suffix))
        };
        Some((
            *newest,
            partition
                .stored
                .iter()
                .filter(|suffix| !is_named(suffix))
                .count(),
        ))
    }

    /// Describes the first upload or deletion that an idle cluster still has to do. Returns `None` if there is none.
    pub(crate) fn unfinished(
        &self,
        image: &MetadataImage,
        leaders: &BTreeMap<PartitionKey, Replica>,
    ) -> Option<String> {
        for (partition_key, partition) in &self.partitions {
            let newest = partition
                .manifests
                .last_key_value()
                .map(|(_, landed)| landed);
            let mut needed_objects = &BTreeSet::new();
            if image.topic_by_id(partition_key.0).is_some() {
                let Some(log) = leaders
                    .get(partition_key)
                    .map(|leader| leader.log.offsets())
                else {
                    return Some(format!("{partition_key:?} has no leader"));
                };
                let stored =
                    newest.map(|landed| (landed.manifest.log_start, landed.manifest.end()));
                let (start, end) = stored.unwrap_or_default();
                if end > log.log_end {
                    // The log has lost records, so the backup ends after the log. The leader deletes nothing from the
                    // backup until the log has new records.
                    continue;
                }
                let is_tiered = newest.is_some_and(|landed| landed.manifest.may_have_evicted);
                if (start < log.log_start && !is_tiered)
                    || start > log.log_start
                    || end < log.log_end
                {
                    return Some(format!(
                        "{partition_key:?} has {log:?}, and its backup {start} to {end}"
                    ));
                }
                needed_objects = newest.map_or(needed_objects, |landed| &landed.needed_objects);
            } else if self.deleted.get(&partition_key.0) == Some(&CatalogTopic::LOST) {
                continue;
            }
            if let Some(orphan) = partition.stored.difference(needed_objects).next() {
                return Some(format!("{partition_key:?} has an orphan, {orphan:016x}"));
            }
        }
        let mut expired = BTreeMap::<String, usize>::new();
        for key in self.store.keys() {
            if let Some((folder, name)) = key.rsplit_once('/').filter(|_| !key.contains("/topics/"))
                && name.parse().is_ok_and(|version: Version| {
                    version.time.as_millis() + 10_000 < self.horizon.as_millis()
                })
            {
                *expired.entry(folder.to_owned()).or_default() += 1;
            }
        }
        let (folder, count) = expired
            .into_iter()
            .find(|(_, count)| *count > BEFORE_HORIZON_MAX)?;
        Some(format!("{folder} has {count} expired versions"))
    }

    /// Checks the contents of every manifest that was ever in force. The caller must first wait until
    /// [`Self::unfinished`] returns `None`.
    pub(crate) fn finish(&mut self, watch: &Watch, leaders: &BTreeMap<PartitionKey, Replica>) {
        let Some((_, all)) = self.archives.clone() else {
            return self.report(Err("the store is empty".to_owned()));
        };
        for (partition_key, partition) in std::mem::take(&mut self.partitions) {
            let is_clean = !watch.was_led_uncleanly(partition_key);
            let leader = leaders.get(&partition_key);
            let is_in_trash = watch
                .newest()
                .is_some_and(|image| image.is_trashed(partition_key.0));
            if leader.is_some() && !is_in_trash && self.deleted.contains_key(&partition_key.0) {
                self.report(Err(format!(
                    "a catalog records {partition_key:?} as deleted"
                )));
            }
            let checked =
                expect_ready(partition.check_contents(&all, partition_key, is_clean, leader));
            self.report(checked.map_err(|text| format!("{partition_key:?}: {text}")));
        }
    }

    /// Whether the backup still covers the entry `last`. This is true if an entry has the same last leader epoch as
    /// `last` and ends at the same offset or later. The newest manifest and its earlier generations are searched.
    pub(crate) fn has_history_of(&self, partition_key: PartitionKey, last: &Entry) -> bool {
        let Some((partition, newest)) = self
            .partitions
            .get(&partition_key)
            .zip(self.newest(partition_key))
        else {
            return false;
        };
        let earlier = newest
            .earlier
            .iter()
            .filter_map(|generation| partition.manifests.get(&generation.manifest));
        let mut entries = earlier
            .map(|landed| &landed.manifest)
            .chain([newest])
            .flat_map(Manifest::entries);
        entries.any(|entry| entry.end >= last.end && entry.last_epoch == last.last_epoch)
    }
}

impl Partition {
    /// Returns a violation if the replica has evicted records that the newest manifest lacks. The check is skipped if
    /// the manifest has earlier generations, which means that the partition has lost records. A replica that still has
    /// the log from before the loss may have evicted records beyond the end of the newest manifest.
    fn find_premature_eviction(&mut self, replica: &Replica) -> Option<String> {
        let start = replica.log.offsets().log_start;
        if !replica.may_evict {
            self.deleted = self.deleted.max(start);
        }
        let newest = &self.manifests.last_key_value()?.1.manifest;
        let end = newest.end();
        (newest.may_have_evicted && newest.earlier.is_empty() && start > end.max(self.deleted))
            .then(|| format!("a replica starts at {start}, and its manifest ends at {end}"))
    }

    async fn add(
        &mut self,
        all: &Archive,
        partition_key: PartitionKey,
        version: Version,
    ) -> Result<(), ArchiveError> {
        let manifest: Manifest = all.get(Folder::Manifests(partition_key), version).await?;
        let chunks = all.chunks(partition_key, &manifest, Offset::ZERO).await?;
        let entries = manifest
            .pages
            .iter()
            .chain(&chunks)
            .map(|entry| entry.suffix);
        let mut needed_objects: BTreeSet<_> = entries.chain([version.suffix]).collect_btree();
        for generation in manifest
            .earlier
            .iter()
            .map(|generation| generation.manifest)
        {
            let earlier = &self.manifests[&generation];
            let entries = earlier.manifest.pages.iter().chain(&earlier.chunks);
            needed_objects.extend(entries.map(|entry| entry.suffix).chain([generation.suffix]));
        }
        let was_in_force = self.manifests.keys().next_back() < Some(&version);
        self.manifests.insert(
            version,
            StoredManifest {
                manifest,
                chunks,
                was_in_force,
                needed_objects,
            },
        );
        Ok(())
    }

    /// Checks that the manifests in force still have all their objects. `deleted` is the object that was just deleted,
    /// or `None` if a manifest has just landed.
    fn check_needed_objects(&self, horizon: Timestamp, deleted: Option<u64>) -> Result<(), String> {
        for (version, landed) in self.manifests.iter().rev() {
            let missing = match deleted {
                Some(suffix) => landed.needed_objects.get(&suffix),
                None => landed.needed_objects.difference(&self.stored).next(),
            };
            if let Some(missing) = missing.filter(|_| landed.was_in_force) {
                return Err(format!(
                    "manifest {version} needs {missing:016x}, which is gone"
                ));
            }
            if version.time <= horizon || deleted.is_none() {
                break;
            }
        }
        Ok(())
    }

    async fn check_contents(
        &self,
        all: &Archive,
        partition_key: PartitionKey,
        is_clean: bool,
        leader: Option<&Replica>,
    ) -> Result<(), String> {
        let committed = &self.committed;
        let mut chunks = BTreeMap::<u64, Chunk>::new();
        let visible = is_clean.then(|| committed.visible());
        for entry in self.manifests.values().flat_map(|landed| &landed.chunks) {
            if let btree_map::Entry::Vacant(vacant) = chunks.entry(entry.suffix) {
                let chunk = read_chunk(all, partition_key, entry)
                    .await
                    .map_err(|error| error.to_string())?;
                let checked = committed.check(&chunk, visible.as_deref());
                checked.map_err(|text| format!("chunk {:016x}: {text}", entry.suffix))?;
                vacant.insert(chunk);
            }
        }
        let compare = |version: &Version, landed: &StoredManifest, log: &[&Row], from: Offset| {
            let manifest = &landed.manifest;
            let parts = landed.chunks.iter().map(|entry| &chunks[&entry.suffix]);
            // Each chunk is paired with its manifest entry, because after the start of a new generation the entry may
            // end before the chunk's last record.
            let parts = parts.zip(&landed.chunks);
            let rows = parts.clone().flat_map(|(chunk, entry)| {
                chunk.rows.iter().filter(|row| row.offset < entry.end.get())
            });
            // A transaction may still be open at the end of the manifest. Like a restore, this check then takes the
            // transaction's outcome from the chunk that holds the producer's last record.
            let is_aborted = |producer| {
                let last = parts.clone().rev().find_map(|(chunk, entry)| {
                    let mut rows = chunk.rows.iter().filter(|row| row.offset < entry.end.get());
                    Some((chunk, rows.rfind(|row| row.producer == Some(producer))?))
                });
                last.is_some_and(|(chunk, row)| chunk.is_aborted(row))
            };
            let mut stored = contents::visible(rows, is_aborted);
            stored.retain(|row| row.offset >= from.get());
            let state = |rows| contents::state(rows, manifest, committed.was_compacted);
            contents::difference(&state(&stored), &state(log))
                .map_err(|text| format!("manifest {version}: {text}"))
        };
        if let Some(visible) = &visible {
            self.manifests.iter().try_for_each(|(version, landed)| {
                compare(version, landed, visible, Offset::ZERO)
            })?;
        }
        if let Some((leader, (version, newest))) = leader.zip(self.manifests.last_key_value()) {
            let (rows, end) =
                contents::read(&leader.log, Offset::ZERO, leader.log.offsets().log_end);
            if newest.manifest.end() <= end {
                let mut local = contents::visible(rows.iter(), |_| true);
                let start = leader.log.offsets().log_start;
                local.retain(|row| row.offset >= start.get());
                compare(version, newest, &local, start)?;
            }
        }
        Ok(())
    }
}

async fn read_chunk(
    all: &Archive,
    partition_key: PartitionKey,
    entry: &Entry,
) -> Result<Chunk, ArchiveError> {
    let mut reader = all.open_chunk(partition_key, entry, Offset::ZERO).await?;
    let mut chunk = Chunk {
        rows: Vec::new(),
        aborted: reader.aborted().entries().to_vec(),
    };
    while let Some(batches) = reader.next().await? {
        chunk.rows.extend(contents::rows(&batches).0);
    }
    Ok(chunk)
}
