//! Uploads what this node leads to the store of `chronik.remote.url` (decision 0042).
//!
//! ```text
//! round:  group offsets ─ margin ─ sample the high watermarks ─ chunks, manifests ─ the node's index
//! ```
//! All nodes begin a round when the wall clock reaches a multiple of the interval. So the offsets of a round
//! are older than the records of every node, unless the clocks differ by more than the margin. Between
//! rounds, a pass uploads full chunks while they are in the page cache, and the partitions of a new leader.
//!
//! The sweep runs beside the uploads, and learns from their claims what it must not delete. So does the eviction of
//! tiered topics, which learns what is stored (decision 0044).
//!
//! Keeps: nothing else waits for this task, except the removal of tombstones, for a limited time, and all deletion
//! from tiered topics.

mod catalog;
mod chunks;
mod claims;
mod eviction;
mod index;
mod offsets;
mod store_marks;
mod sweep;
mod upload;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use chronik_io::store::{Store, StoreUrl};
use chronik_io::sync::Mutex;
use chronik_remote::{Archive, ArchiveError, Horizon, Place, Sizes, Version};
use chronik_settings::broker::BrokerSettings;
use chronik_types::{ChronikVersion, CollectBTree, LeaderEpoch, Timestamp, Uuid};
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use tokio::sync::Semaphore;

use self::catalog::CatalogWriter;
use self::claims::Claims;
use self::index::IndexWriter;
use self::offsets::OffsetsWriter;
use self::upload::Upload;
use crate::broker::Broker;

/// Partitions that upload at a time for each one that holds more than a read of the log.
const UPLOADS_PER_LARGE_CHUNK: usize = 4;
/// One connection to a bucket is slower than a node, so a node with the memory for it uses several.
const LARGE_CHUNKS_MAX: u64 = 4;
const MEMORY_PER_LARGE_CHUNK: u64 = 256 << 20;
const TICK_MAX: Duration = Duration::from_secs(1);
const MARGIN_MAX: Duration = Duration::from_secs(2);
const RETRY_MAX: Duration = Duration::from_secs(5);

/// What the parts of the task share.
struct Context {
    node: Arc<Broker>,
    archive: Archive,
    /// Held by the uploads whose chunks are large.
    large_chunk: Semaphore,
    uploads_max: usize,
    sizes: Sizes,
    claims: Claims,
    /// As of this round.
    store_ids: Mutex<BTreeSet<Uuid>>,
}

impl Context {
    /// With a clock that is far behind, a new object would look as if it had left the restore window.
    fn now(&self) -> Timestamp {
        self.node.env.clock.latest_wall()
    }

    /// `None` while nothing may be deleted.
    fn horizon(&self) -> Option<Horizon> {
        let (config, image) = (&self.node.config, &*self.node.image());
        let window = BrokerSettings { image, config }.restore_window()?;
        Some(Horizon::new(self.node.env.clock.trusted_wall()?, window))
    }

    /// The pause between two looks at the partitions.
    fn tick(&self) -> Duration {
        (self.node.config.upload_interval / 4).min(TICK_MAX)
    }

    fn retry_pause(&self) -> Duration {
        self.node.config.upload_interval.min(RETRY_MAX)
    }

    fn next_version(&self, previous: Option<Version>, epoch: LeaderEpoch) -> Version {
        let epoch = u32::try_from(epoch.get()).unwrap_or(0);
        Version::after(previous, epoch, self.now(), self.node.env.rng.next_u64())
    }
}

/// Runs until it is aborted.
pub(crate) async fn run(node: Arc<Broker>, store: Store) {
    let mut images = node.image.clone();
    let ready = images.wait_for(|image| {
        node.replicas.broker_epoch(image).is_some() && image.has_level(ChronikVersion::Backup)
    });
    let Some(cluster) = ready.await.ok().and_then(|image| image.cluster_id()) else {
        return;
    };
    let large_chunks = match store.url {
        StoreUrl::Directory(_) => 1,
        StoreUrl::Bucket(_) => chronik_io::memory_bytes().unwrap_or(0) / MEMORY_PER_LARGE_CHUNK,
    };
    let large_chunks = usize::try_from(large_chunks.clamp(1, LARGE_CHUNKS_MAX)).unwrap_or(1);
    let context = Context {
        uploads_max: large_chunks * UPLOADS_PER_LARGE_CHUNK,
        archive: Archive::new(&store, cluster, Arc::clone(&node.backup.requests)),
        node: Arc::clone(&node),
        large_chunk: Semaphore::new(large_chunks),
        sizes: (node.config.backup_sizes).map_or_else(
            Sizes::default,
            |(chunk_bytes, page_chunks)| Sizes {
                chunk_bytes,
                page_chunks,
            },
        ),
        claims: Claims::default(),
        store_ids: Mutex::default(),
    };
    let (tier, pool) = (
        &node.replicas.replication().tier,
        node.config.memory_budget() as u64 / 4,
    );
    tier.open(context.archive.clone(), pool, Arc::clone(&node.cold_reads));
    node.backup.facts.lock().started = Some(context.now());
    tracing::info!(event = "remote_backup_started", url = %store.url, "backing up topics and group offsets");
    tokio::join!(
        Box::pin(upload(&context)),
        Box::pin(sweep::run(&context)),
        Box::pin(store_marks::run(&context)),
        Box::pin(eviction::run(&context)),
        Box::pin(eviction::free_segments(&context)),
    );
}

async fn upload(context: &Context) {
    let node = &context.node;
    let (interval, mut uploader) = (node.config.upload_interval, Uploader::default());
    loop {
        let pass = uploader.pass(context).await;
        let error = pass.as_ref().err().map(ToString::to_string);
        report(node, error.or_else(|| uploader.error()));
        let pause = match pass {
            Ok(true) => continue,
            Ok(false) => context.tick(),
            Err(_) => context.retry_pause(),
        };
        tokio::time::sleep(pause.min(round_at(context.now(), interval).1)).await;
    }
}

fn report(node: &Broker, error: Option<String>) {
    let before = std::mem::replace(&mut node.backup.facts.lock().error, error.clone());
    match (before, error) {
        (None, Some(error)) => {
            tracing::warn!(event = "remote_upload_failed", %error, "cannot upload to the backup; retrying");
        }
        (Some(_), None) => {
            tracing::info!(
                event = "remote_upload_recovered",
                "uploads to the backup succeed again"
            );
        }
        (None, None) | (Some(_), Some(_)) => {}
    }
}

/// The number of the round at this time, and the time until the next.
fn round_at(now: Timestamp, interval: Duration) -> (u64, Duration) {
    let now = u64::try_from(now.as_millis()).unwrap_or(0);
    let interval = u64::try_from(interval.as_millis()).unwrap_or(u64::MAX);
    (
        now / interval,
        Duration::from_millis(interval - now % interval),
    )
}

/// What the node knows of one store.
#[derive(Default)]
struct Uploader {
    store_id: Option<Uuid>,
    round: Option<u64>,
    /// When the round began, and when it sampled the high watermarks.
    began: Timestamp,
    sampled: Timestamp,
    uploads: BTreeMap<Place, Upload>,
    offsets: OffsetsWriter,
    catalog: CatalogWriter,
    index: IndexWriter,
}

impl Uploader {
    fn error(&self) -> Option<String> {
        let others = [self.catalog.attempt.error(), self.offsets.attempt.error()];
        let uploads = self.uploads.values().map(|upload| upload.attempt.error());
        (others.into_iter().chain(uploads).flatten().next()).map(str::to_owned)
    }

    /// Gives everything that is due one step. Returns whether more is due at once.
    async fn pass(&mut self, context: &Context) -> Result<bool, ArchiveError> {
        let (node, clock) = (&context.node, &context.node.env.clock);
        let (began, interval) = (clock.now(), node.config.upload_interval);
        let now = context.now();
        let round = round_at(now, interval).0;
        let is_round = self.round != Some(round);
        if is_round {
            self.check_store(context).await?;
            // An idle partition would not notice that its topic's objects were removed.
            let topics = context.archive.topics().await?;
            (self.uploads)
                .retain(|(topic, _), it| !it.has_manifest() || topics.contains(&topic.get()));
            (self.round, self.began) = (Some(round), now);
        }
        self.index.is_due |= self.offsets.write_due(context, is_round).await;
        self.index.is_due |= self.catalog.write_if_due(context, is_round).await;
        let margin = (interval / 25).min(MARGIN_MAX);
        if is_round {
            clock.sleep_until(began + margin).await;
            (self.sampled, self.index.is_due) = (context.now(), true);
        }
        self.scan(context, is_round);
        if is_round && self.uploads.values().any(Upload::waits_for_transaction) {
            tokio::time::sleep(margin).await;
        }
        let is_busy = self.step_uploads(context).await;
        if self.index.is_due {
            let partitions = self
                .uploads
                .values()
                .filter_map(|it| it.indexed(self.sampled));
            let (catalog, groups) = (self.catalog.newest(), self.offsets.newest());
            (self.index.write(
                context,
                self.sampled,
                catalog,
                (groups, partitions.collect()),
            ))
            .await?;
        }
        if self.offsets.is_settled() && self.catalog.is_settled() {
            node.backup.facts.lock().round = Some(self.began);
        }
        Ok(is_busy)
    }

    /// Forgets everything if the store was emptied or replaced.
    async fn check_store(&mut self, context: &Context) -> Result<(), ArchiveError> {
        let read_id = async || {
            let ids = (context.archive.ensure_id(context.node.env.rng.uuid())).await?;
            let least = ids.first().copied().unwrap_or_default();
            *context.store_ids.lock() = ids;
            Ok::<_, ArchiveError>(least)
        };
        if self.store_id == Some(read_id().await?) {
            return Ok(());
        }
        // Nodes that start together each create an id.
        tokio::time::sleep(context.node.config.upload_interval.min(TICK_MAX)).await;
        let id = read_id().await?;
        if self.store_id.is_some() {
            tracing::warn!(event = "remote_store_changed", store_id = %id, "the backup's store has another id; uploading what it lacks");
        }
        *self = Self {
            store_id: Some(id),
            ..Self::default()
        };
        let mut facts = context.node.backup.facts.lock();
        facts.store_id = Some(id);
        facts.cataloged.clear();
        facts.partitions.clear();
        Ok(())
    }

    /// Follows the partitions that this node leads, and notes how far each is committed.
    fn scan(&mut self, context: &Context, is_round: bool) {
        let (mut before, now) = (std::mem::take(&mut self.uploads), context.now());
        for partition in context.node.replicas.all() {
            let Some(since) = partition.led_since().filter(|_| partition.is_backed_up()) else {
                continue;
            };
            let known = before.remove(&partition.key());
            let known = known.filter(|upload| upload.is_of(&partition, since));
            let mut upload = known.unwrap_or_else(|| Upload::new(context, partition, since, now));
            upload.observe(context, now, is_round);
            self.uploads.insert(upload.place(), upload);
        }
        context
            .claims
            .retain(|place| self.uploads.contains_key(&place));
        let coverage = self
            .uploads
            .iter()
            .map(|(place, it)| (*place, it.coverage(now)));
        let coverage = coverage.collect_btree();
        let mut facts = context.node.backup.facts.lock();
        (facts.partitions, facts.scanned) = (coverage, Some(now));
    }

    async fn step_uploads(&mut self, context: &Context) -> bool {
        let (mut running, mut is_busy) = (FuturesUnordered::new(), false);
        let mut uploads = self.uploads.values_mut();
        loop {
            while running.len() < context.uploads_max
                && let Some(upload) = uploads.next()
            {
                if upload.is_due(context) {
                    running.push(upload.step(context));
                }
            }
            let Some(step) = running.next().await else {
                return is_busy;
            };
            is_busy |= step.has_more;
            self.index.is_due |= step.changes_index;
            tokio::task::coop::consume_budget().await;
        }
    }
}

/// The outcome of the last attempt at something, and when to repeat one that has failed.
#[derive(Default)]
struct Attempt {
    failed: Option<(String, chronik_types::Instant)>,
}

impl Attempt {
    fn error(&self) -> Option<&str> {
        self.failed.as_ref().map(|(error, _)| error.as_str())
    }

    fn is_paused(&self, context: &Context) -> bool {
        let now = context.node.env.clock.now();
        self.failed.as_ref().is_some_and(|(_, retry)| now < *retry)
    }

    fn note<T>(&mut self, context: &Context, result: Result<T, impl ToString>) -> Option<T> {
        let retry = context.node.env.clock.now() + context.retry_pause();
        self.failed = (result.as_ref().err()).map(|error| (error.to_string(), retry));
        result.ok()
    }
}
