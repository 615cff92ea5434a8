//! The state of this node's backup, for DescribeOperations, other nodes and `/metrics`.
//!
//! A job may hang on the store for a long time without reporting anything. The status is therefore computed on demand,
//! by comparing the jobs' last results with the current time and offsets.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering::Relaxed;

use chronik_controller::MetadataImage;
use chronik_metrics::Scrape;
use chronik_protocol::Str;
use chronik_protocol::generated::describe_operations_response::NodeBackup;
use chronik_remote::{StoreIds, Version};
use chronik_settings::broker::BrokerSettings;
use chronik_types::{NodeId, PartitionId, Timestamp, TopicId, Uuid};
use prometheus_client::metrics::MetricType;

use super::Remote;

/// A backup counts as behind when it lags by more than two upload intervals plus this margin.
const BEHIND_MARGIN_MS: i64 = 5_000;
/// The most names in each list of a status.
const NAMES_MAX: usize = 1_000;

/// The results of the backup's node-level loops. The loops share them, and the backup status is built from them. No
/// other lock is taken while this state is locked.
#[derive(Default)]
pub(super) struct BackupState {
    /// When the backup task started.
    pub(super) started: Option<Timestamp>,
    /// When the task last checked for new partitions.
    pub(super) scanned: Option<Timestamp>,
    pub(super) store_id: Option<Uuid>,
    /// The ids that were found in the store in this round.
    pub(super) store_ids: StoreIds,
    /// How many times the store was emptied or replaced.
    pub(super) store_changes: u64,
    /// How many times uploads have recovered from a failure.
    pub(super) recoveries: u64,
    /// Whether this node deletes the objects that have left the restore window.
    pub(super) is_swept: bool,
    /// Whether a flush has requested that the next round start immediately.
    pub(super) is_round_requested: bool,
    /// The last horizon (the start of the restore window) that this node has recorded in the store. If the store is
    /// reachable but keeps refusing to record a horizon, that horizon also counts as recorded.
    pub(super) marked: Option<Timestamp>,
    /// The nodes whose disks are about to be full.
    pub(super) filling: BTreeSet<NodeId>,
    /// The version of the newest catalog that this node has written in its current term as the controller. `cataloged`
    /// holds the partition count of each topic in that catalog.
    pub(super) catalog: Option<Version>,
    pub(super) cataloged: BTreeMap<TopicId, usize>,
    /// The topic deletion times that are not recorded yet, because the store refused to write the catalog.
    pub(super) unrecorded: BTreeMap<TopicId, Timestamp>,
    /// The newest snapshot of group offsets for each `__consumer_offsets` partition that this node coordinates.
    pub(super) snapshots: BTreeMap<PartitionId, Version>,
    /// Each backup loop has two fields here. The `_round` field is the start time of the loop's last completed round,
    /// and the `_error` field is the error of its last attempt.
    pub(super) checked_round: Option<Timestamp>,
    pub(super) store_error: Option<String>,
    pub(super) catalog_round: Option<Timestamp>,
    pub(super) catalog_error: Option<String>,
    pub(super) offsets_round: Option<Timestamp>,
    pub(super) offsets_error: Option<String>,
    pub(super) indexed_round: Option<Timestamp>,
    pub(super) index_error: Option<String>,
    /// The errors from recording the horizon and from the sweep. Each is set only after two consecutive failures.
    pub(super) mark_error: Option<String>,
    pub(super) sweep_error: Option<String>,
}

impl BackupState {
    /// The start time of the last round whose group offsets, catalog and index are stored.
    pub(super) fn round(&self) -> Option<Timestamp> {
        let written = self
            .catalog_round
            .min(self.offsets_round)
            .min(self.indexed_round);
        written.min(self.checked_round)
    }

    /// Whether the catalog or the group offsets of a round are still being written.
    pub(super) fn is_writing(&self, round: Timestamp) -> bool {
        (self.catalog_round < Some(round) && self.catalog_error.is_none())
            || (self.offsets_round < Some(round) && self.offsets_error.is_none())
    }
}

/// The first current error of each kind.
pub(super) struct Errors {
    pub(super) upload: Option<String>,
    pub(super) eviction: Option<String>,
    pub(super) sweep: Option<String>,
}

impl Remote {
    pub(super) fn errors(&self) -> Errors {
        let mut errors = {
            let backup_state = self.backup_state.lock();
            let uploads = [
                &backup_state.store_error,
                &backup_state.index_error,
                &backup_state.catalog_error,
                &backup_state.offsets_error,
            ];
            Errors {
                upload: uploads.into_iter().flatten().next().cloned(),
                eviction: None,
                sweep: backup_state
                    .mark_error
                    .clone()
                    .or_else(|| backup_state.sweep_error.clone()),
            }
        };
        let is_swept = self.backup_state.lock().is_swept;
        for led in self.all_led() {
            let machines = led.lock();
            for (first, own) in [
                (&mut errors.upload, machines.upload.error()),
                (&mut errors.eviction, machines.eviction.error()),
                (
                    &mut errors.sweep,
                    machines.sweep.error().filter(|_| is_swept),
                ),
            ] {
                if let (None, Some(error)) = (&first, own) {
                    *first = Some(format!("{}: {error}", led.partition.name()));
                }
            }
        }
        errors
    }

    fn error(&self) -> Option<String> {
        let errors = self.errors();
        let about = |subject: &str, error: Option<String>| Some(format!("{subject}: {}", error?));
        errors
            .upload
            .or_else(|| about("evicted records cannot be read", self.reader.error()))
            .or_else(|| about("tiered records cannot leave the disks", errors.eviction))
            .or_else(|| {
                about(
                    "uploads succeed, but expired objects cannot be deleted",
                    errors.sweep,
                )
            })
    }

    /// The status of this node's backup, or `None` if `chronik.remote.url` is not set.
    pub(crate) fn status(&self, image: &MetadataImage) -> Option<NodeBackup> {
        let node = &self.node;
        let url = &self.store.as_ref()?.url;
        let config = &node.config;
        let now = node.env.clock.latest_wall();
        let age = |time: Timestamp| now.as_millis().saturating_sub(time.as_millis()).max(0);
        let interval_ms = i64::try_from(config.upload_interval.as_millis()).unwrap_or(0);
        let window = BrokerSettings { image, config }.restore_window();
        let mut partitions = node.replicas.all();
        partitions.retain(|partition| partition.is_backed_up() && partition.led_since().is_some());
        let (store_id, round, started, scanned) = {
            let backup_state = self.backup_state.lock();
            (
                backup_state.store_id,
                backup_state.round(),
                backup_state.started,
                backup_state.scanned,
            )
        };
        let mut status = NodeBackup {
            node_id: config.node_id.get(),
            url: url.to_string().into(),
            store_id: store_id.unwrap_or_default(),
            interval_ms,
            window_ms: window.map_or(-1, |window| {
                i64::try_from(window.as_millis()).unwrap_or(i64::MAX)
            }),
            partitions: i32::try_from(partitions.len()).unwrap_or(i32::MAX),
            round_age_ms: round.map_or(-1, age),
            error: self.error().map(Str::from),
            ..NodeBackup::default()
        };
        let mut incomplete = self.uncataloged(image);
        for partition in &partitions {
            let start = partition.log_offsets().log_start;
            let high_watermark = partition.high_watermark();
            let led = self.led.lock().get(&partition.key()).cloned();
            let led = led.filter(|led| partition.led_since() == Some(led.since));
            let coverage = led.map(|led| led.lock().upload.coverage(now));
            if !coverage.is_some_and(|coverage| coverage.is_complete) {
                incomplete.insert(partition.topic.as_str());
            }
            if coverage.is_some_and(|coverage| coverage.is_shortened) {
                status
                    .shortened_partitions
                    .push(partition.name().to_string().into());
            }
            let end = coverage.map_or(start, |coverage| coverage.end.max(start));
            if high_watermark > end {
                status.lag_offsets += high_watermark.get() - end.get();
                let since = coverage.map(|coverage| coverage.whole_at).or(scanned);
                let lag_ms = since.or(started).map_or(0, age);
                if lag_ms >= status.lag_ms {
                    status.lag_ms = lag_ms;
                    status.lagging_partition = Some(partition.name().to_string().into());
                }
            }
        }
        let silent_ms = round.or(started).map_or(0, age);
        status.behind = status.lag_ms.max(silent_ms) > 2 * interval_ms + BEHIND_MARGIN_MS;
        status.incomplete_topics = incomplete
            .into_iter()
            .take(NAMES_MAX)
            .map(Str::from)
            .collect();
        status.shortened_partitions.truncate(NAMES_MAX);
        Some(status)
    }

    /// Returns the topics that are missing from the newest catalog, or that have a different partition count there. The
    /// result is empty unless this node is the controller.
    pub(super) fn uncataloged<'a>(&self, image: &'a MetadataImage) -> BTreeSet<&'a str> {
        let mut names = BTreeSet::new();
        if self.node.controller.current_leader() == Some(self.node.config.node_id) {
            let backup_state = self.backup_state.lock();
            let topics = image.live_topics().filter(|topic| {
                image.is_backed_up(&topic.name)
                    && backup_state.cataloged.get(&topic.id) != Some(&topic.partition_count())
            });
            names.extend(topics.map(|topic| topic.name.as_str()));
        }
        names
    }

    /// Adds the backup's metrics. If `chronik.remote.url` is not set, the only metric is `remote_failing`, which is
    /// added only if a topic is tiered.
    pub(crate) fn add_metrics(&self, scrape: &mut Scrape) {
        let image = self.node.image();
        let status = self.status(&image);
        let is_failing = match &status {
            Some(status) => status.error.is_some(),
            None if image.topics().any(|topic| image.has_tiering(&topic.name)) => true,
            None => return,
        };
        let help = "1 if the last attempt at an upload, an eviction or a read of evicted records or the last two \
                    sweeps have failed, or topics are tiered and this node has no store.";
        scrape.gauge("remote_failing", help, u64::from(is_failing));
        let Some(status) = status else { return };
        let help = "Upper bound on the age of the oldest record that is not backed up, in the partitions that this \
                    node leads.";
        scrape.gauge("remote_lag_seconds", help, status.lag_ms as f64 / 1000.0);
        let help = "Committed offsets that this node leads and the backup lacks.";
        scrape.gauge("remote_lag_offsets", help, status.lag_offsets);
        let help = "1 if the backup is more than two intervals behind.";
        scrape.gauge("remote_behind", help, u64::from(status.behind));
        let help = "Partitions that have recently lost records which the backup still has.";
        let shortened = status.shortened_partitions.len();
        scrape.gauge("remote_partitions_shortened", help, shortened);
        let requests = &self.requests;
        let help = "Bytes written to the store.";
        scrape
            .family(MetricType::Counter, "remote_uploaded_bytes", help)
            .add(&[], requests.put_bytes.load(Relaxed));
        let help = "Bytes read from the store.";
        scrape
            .family(MetricType::Counter, "remote_downloaded_bytes", help)
            .add(&[], requests.get_bytes.load(Relaxed));
        let help = "Memory that holds evicted records for their readers.";
        scrape.gauge("remote_cache_bytes", help, self.reader.cached_bytes());
        let help = "Requests to the store, by operation.";
        let family = scrape.family(MetricType::Counter, "remote_requests", help);
        for (name, count) in [
            ("put", &requests.puts),
            ("get", &requests.gets),
            ("list", &requests.lists),
            ("delete", &requests.deletes),
        ] {
            family.add(&[("operation", name)], count.load(Relaxed));
        }
    }
}
