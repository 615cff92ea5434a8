//! Reads and checks every byte that a restore would need: `chronik backup verify`.
//!
//! The cluster may keep writing and deleting during the check, so damage is reported only if the affected manifest
//! still exists afterwards.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::time::Duration;

use chronik_controller::MetadataImage;
use chronik_io::Clock;
use chronik_io::store::Store;
use chronik_records::time::rfc3339;
use chronik_remote::{
    ArchiveError, Backup, CatalogTopic, Choice, Damage, Folder, Manifest, OnDamage, PartitionKey,
    PartitionPoint, Piece, Reading,
};
use chronik_types::words::some_of;
use chronik_types::{ClusterId, Offset, Timestamp};
use futures_util::{StreamExt, TryStreamExt, stream};

use super::damage::{self, DamagedObject};
use super::records::reads_ahead;
use super::select::{has_opted_out, is_named};
use super::source::{Moment, Source, covered, newest_points, partition_keys};
use super::store::with_hedged_reads;
use crate::error::Error;
use crate::observer::Observer;
use crate::throttle::Throttle;

const PARTITIONS_AT_ONCE: usize = 32;
/// The approximate size of one read. Under a rate limit, the number of concurrent reads is the rate in bytes per second
/// divided by this size.
const READ_BYTES: u64 = 1 << 20;
/// The number of consecutive failed reads after which the check gives up.
const ATTEMPTS: u32 = 3;
const RETRY_WAIT: Duration = Duration::from_secs(1);
const PROGRESS_INTERVAL: Duration = Duration::from_secs(1);

/// What to check.
#[derive(Clone, Debug, Default)]
pub struct VerifyOptions {
    /// The cluster to check. Defaults to all clusters in the store.
    pub cluster: Option<String>,
    /// The time whose state is checked. Defaults to the newest state.
    pub at: Option<Moment>,
    /// Topic names or ids. An empty set selects all topics. A name also selects the deleted topics of that name.
    pub names: BTreeSet<String>,
    /// The rate limit in bytes per second.
    pub rate: Option<u64>,
}

/// A topic whose objects were all read.
#[derive(Clone, Debug)]
pub struct VerifiedTopic {
    /// The cluster that the topic was backed up from.
    pub cluster: ClusterId,
    /// The topic's entry in the catalog.
    pub topic: CatalogTopic,
    /// The size of the intact batches in all generations.
    pub bytes: u64,
    /// The backup has every record that was committed before this time. 0 if the backup has never been complete.
    pub covered: Timestamp,
    /// Whether any of the topic's objects is missing or corrupt.
    pub is_damaged: bool,
}

/// The result of [`verify_backups`].
#[derive(Clone, Debug, Default)]
pub struct Verified {
    /// The topics, sorted by cluster and name.
    pub topics: Vec<VerifiedTopic>,
    /// The damaged objects. An object is listed once for each offset range that is lost with it.
    pub damaged: Vec<DamagedObject>,
    /// The errors that prevented parts of the check.
    pub errors: Vec<String>,
}

struct Verifier<'a> {
    options: &'a VerifyOptions,
    observer: &'a dyn Observer,
    clock: &'a Clock,
    throttle: Option<RefCell<Throttle>>,
    checked_bytes: Cell<u64>,
    total_bytes: Cell<u64>,
    result: RefCell<Verified>,
    unmatched: RefCell<BTreeSet<String>>,
}

/// Verifies the selected backups. Fails if the store lacks the named cluster or topic.
pub async fn verify_backups(
    store: &Store,
    options: &VerifyOptions,
    clock: &Clock,
    observer: &dyn Observer,
) -> Result<Verified, Error> {
    let source = Source {
        cluster: options.cluster.clone(),
        at: options.at,
        on_damage: OnDamage::Skip,
    };
    let store = &with_hedged_reads(store, clock);
    let throttle = |rate| Throttle::new(rate, clock.now());
    let verifier = Verifier {
        options,
        observer,
        clock,
        throttle: options.rate.map(throttle).map(RefCell::new),
        checked_bytes: Cell::new(0),
        total_bytes: Cell::new(0),
        result: RefCell::default(),
        unmatched: RefCell::new(options.names.clone()),
    };
    for id in source.clusters(store).await? {
        let check = async { verifier.check_cluster(source.open(store, id).await?).await };
        let checked = tokio::select! {
            checked = Box::pin(check) => checked,
            () = verifier.show_progress() => unreachable!("it never returns"),
        };
        let errors = &mut verifier.result.borrow_mut().errors;
        errors.extend(checked.err().map(|error| error.to_string()));
    }
    let mut result = verifier.result.take();
    let unmatched = verifier.unmatched.take();
    if !unmatched.is_empty() && result.errors.is_empty() {
        result.errors.push(format!(
            "the backup has no topic {}; `chronik backup list` shows its topics",
            some_of(unmatched)
        ));
    }
    Ok(result)
}

impl Verifier<'_> {
    async fn show_progress(&self) {
        loop {
            tokio::time::sleep(PROGRESS_INTERVAL).await;
            let done = self.checked_bytes.get();
            let total = self.total_bytes.get();
            if total > 0 {
                self.observer.checking(done, total.max(done));
            }
        }
    }

    fn report(&self, damaged: Vec<DamagedObject>) {
        for object in damaged {
            self.observer.notice(&object.to_string());
            self.result.borrow_mut().damaged.push(object);
        }
    }

    fn select(&self, backup: &Backup) -> Vec<CatalogTopic> {
        let mut topics = backup.catalog.topics.clone();
        let names = &self.options.names;
        topics.retain(|topic| {
            !topic.is_expired(backup.horizon)
                && (names.is_empty() || names.iter().any(|name| is_named(topic, name)))
        });
        topics.sort_by(|a, b| a.name.cmp(&b.name));
        self.unmatched
            .borrow_mut()
            .retain(|name| topics.iter().all(|topic| !is_named(topic, name)));
        topics
    }

    async fn check_cluster(&self, mut backup: Backup) -> Result<(), Error> {
        let topics = self.select(&backup);
        let cluster = backup.archive.cluster();
        if topics.is_empty() && !self.options.names.is_empty() {
            return Ok(());
        }
        backup.recall(&topics).await?;
        let backup = &backup;
        self.report(damage::of_cluster(backup));
        let points = newest_points(backup, &topics, self.observer).await?;
        let points = points
            .into_iter()
            .map(|points| points.into_iter().collect());
        let points = points.collect::<Result<Vec<Vec<_>>, _>>()?;
        self.warn_of_gaps(backup, &topics, &points);
        let sizes = points.iter().flatten().map(|point| point.manifest.bytes());
        self.total_bytes
            .set(self.total_bytes.get() + sizes.sum::<u64>());
        let times: Vec<_> = points.iter().map(covered).collect();
        self.check_groups(backup, &topics, &times).await?;

        let mut verified = Vec::new();
        let mut jobs = Vec::new();
        for ((topic, points), covered) in topics.iter().zip(points).zip(times) {
            jobs.extend(
                partition_keys(topic)
                    .zip(points)
                    .map(|job| (verified.len(), job)),
            );
            verified.push(VerifiedTopic {
                cluster,
                topic: topic.clone(),
                bytes: 0,
                covered,
                is_damaged: false,
            });
        }
        let by_rate = self.options.rate.map_or(u64::MAX, |rate| rate / READ_BYTES);
        let by_rate = usize::try_from(by_rate.max(1)).unwrap_or(usize::MAX);
        let sizes = jobs.iter().map(|(_, (_, point))| point.manifest.bytes());
        let at_once = PARTITIONS_AT_ONCE.min(by_rate);
        let topics = &topics;
        let reads = reads_ahead(sizes.collect::<Vec<_>>().into_iter(), at_once);
        let checks = stream::iter(jobs).map(|(at, (partition_key, point))| async move {
            let ahead = reads(point.manifest.bytes()).min(by_rate / at_once);
            let checked = self.check_partition(backup, &topics[at], partition_key, point, ahead);
            checked.await.map(|checked| (at, checked))
        });
        let mut checks = checks.buffer_unordered(at_once);
        while let Some((at, (bytes, damaged))) = checks.try_next().await? {
            verified[at].bytes += bytes;
            verified[at].is_damaged |= !damaged.is_empty();
            self.report(damaged);
        }
        self.result.borrow_mut().topics.extend(verified);
        Ok(())
    }

    /// Reports data that a restore would lack although no object is damaged.
    fn warn_of_gaps(
        &self,
        backup: &Backup,
        topics: &[CatalogTopic],
        points: &[Vec<PartitionPoint>],
    ) {
        let cluster = backup.archive.cluster();
        let absent = some_of(backup.absent_nodes());
        if !absent.is_empty() && !topics.is_empty() {
            let text = format!(
                "the store has nothing of node {absent} of cluster {cluster}, so its partitions cannot be checked"
            );
            self.result.borrow_mut().errors.push(text);
        }
        if topics.is_empty() {
            let written = rfc3339(backup.written.as_millis());
            self.observer.warning(&format!(
                "the backup of cluster {cluster}, last written {written}, has no topics"
            ));
        }
        let mut opted_out = Vec::new();
        let mut unfinished = Vec::new();
        let is_whole = |point: &PartitionPoint| {
            point.manifest.covered > Timestamp::default() || !point.damaged.is_empty()
        };
        for (topic, points) in topics.iter().zip(points) {
            if has_opted_out(topic) {
                opted_out.push(&topic.name);
            } else if !points.iter().all(is_whole)
                && topic.deleted.is_none_or(|at| at == CatalogTopic::LOST)
            {
                unfinished.push(&topic.name);
            }
        }
        for (names, text) in [
            (
                some_of(opted_out),
                "not backed up, because of chronik.remote.backup=false:",
            ),
            (some_of(unfinished), "the first backup has not finished:"),
        ] {
            if !names.is_empty() {
                self.observer.warning(&format!("{text} {names}"));
            }
        }
    }

    /// Checks that the users, the ACLs and the group offsets can be read. The offsets that a restore uses depend on its
    /// topics, so two cases are checked: a restore of all topics, and a restore of only the most recently backed-up
    /// topic.
    async fn check_groups(
        &self,
        backup: &Backup,
        topics: &[CatalogTopic],
        covered: &[Timestamp],
    ) -> Result<(), Error> {
        let existing = topics
            .iter()
            .zip(covered)
            .filter(|pair| pair.0.deleted.is_none());
        let times = existing
            .map(|pair| *pair.1)
            .filter(|time| *time > Timestamp::default());
        let mut times = vec![times.clone().min(), times.max()];
        times.dedup();
        let mut damaged = Vec::new();
        for time in times {
            damaged.extend(
                backup
                    .offsets(time.unwrap_or(backup.written))
                    .await?
                    .damaged,
            );
        }
        damaged.sort_by(|a, b| a.url.cmp(&b.url));
        damaged.dedup();
        self.report(damage::of_snapshots(&damaged));
        self.report(damage::of_copies(backup));
        if let Err(error) = MetadataImage::decode(&backup.catalog.image)
            && backup.damaged_catalogs.is_empty()
        {
            let text = format!("cannot read the backup's users and ACLs: {error}");
            self.result.borrow_mut().errors.push(text);
        }
        Ok(())
    }

    /// Checks all generations of a partition. Returns the number of intact bytes, and the damaged objects.
    async fn check_partition(
        &self,
        backup: &Backup,
        topic: &CatalogTopic,
        partition_key: PartitionKey,
        mut point: PartitionPoint,
        ahead: usize,
    ) -> Result<(u64, Vec<DamagedObject>), ArchiveError> {
        loop {
            let mut bytes = 0;
            let mut damaged = Vec::new();
            for number in 0..=point.earlier.len() {
                let choice = Choice {
                    generation: Some(number),
                    ..Choice::default()
                };
                let point = match number {
                    0 => &point,
                    _ => &backup.partition(partition_key, choice).await?,
                };
                let (read, lost) = self
                    .read(backup, partition_key, &point.manifest, ahead)
                    .await?;
                bytes += read;
                let mut found = damage::of_manifests(&topic.name, partition_key.1, point);
                found.extend(
                    lost.into_iter()
                        .map(|damaged| damage::of_records(&topic.name, partition_key.1, damaged)),
                );
                found.retain(|new| {
                    damaged
                        .iter()
                        .all(|object: &DamagedObject| object.error != new.error)
                });
                damaged.extend(found);
            }
            let archive = &backup.archive;
            let Some(version) = point.newest.filter(|_| !damaged.is_empty()) else {
                return Ok((bytes, damaged));
            };
            let horizon = archive.horizon().await?;
            if topic.is_expired(horizon) || backup.at.is_some_and(|at| at < horizon) {
                let name = &topic.name;
                let id = partition_key.1;
                self.observer.warning(&format!(
                    "{name}-{id} has left the restore window meanwhile, and is not checked"
                ));
                return Ok((bytes, Vec::new()));
            }
            if !point.damaged.is_empty()
                || archive
                    .has(Folder::Manifests(partition_key), version)
                    .await?
            {
                return Ok((bytes, damaged));
            }
            let present = backup.partition(partition_key, Choice::default()).await?;
            if present == point {
                return Ok((bytes, damaged));
            }
            point = present;
        }
    }

    async fn read(
        &self,
        backup: &Backup,
        partition_key: PartitionKey,
        manifest: &Manifest,
        ahead: usize,
    ) -> Result<(u64, Vec<Damage>), ArchiveError> {
        let mut bytes = 0;
        let mut lost = Vec::new();
        let mut failures = 0;
        let mut reading = Reading {
            from: Offset::ZERO,
            ahead,
            on_damage: OnDamage::Skip,
        };
        let mut pieces = backup
            .archive
            .read_records(partition_key, manifest, reading);
        while let Some(piece) = pieces.next().await {
            match piece {
                Ok(Piece::Batches(batches)) => {
                    (reading.from, failures) =
                        (super::records::end_of(&batches).max(reading.from), 0);
                    bytes += batches.len() as u64;
                    self.count(batches.len()).await;
                }
                Ok(Piece::Damaged(damage)) => {
                    reading.from = reading.from.max(damage.lost.end);
                    damage.add_to(&mut lost);
                }
                Err(error) if failures + 1 == ATTEMPTS => return Err(error),
                Err(_) => {
                    failures += 1;
                    tokio::time::sleep(RETRY_WAIT).await;
                    pieces = backup
                        .archive
                        .read_records(partition_key, manifest, reading);
                }
            }
        }
        Ok((bytes, lost))
    }

    async fn count(&self, bytes: usize) {
        self.checked_bytes
            .set(self.checked_bytes.get() + bytes as u64);
        if let Some(throttle) = &self.throttle {
            throttle.borrow_mut().add(self.clock.now(), bytes);
            let opens_at = throttle.borrow().opens_at();
            self.clock.sleep_until(opens_at).await;
        }
    }
}
