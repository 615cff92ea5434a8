//! The state of this node's backup, for DescribeOperations, other nodes and `/metrics`.
//!
//! ```text
//! node i32, url string, store id uuid, interval i64, partitions i32, lag in offsets i64, lag in ms i64,
//! option lagging partition, age of the round i64, is behind bool, option error,
//! list of incomplete topic, list of shortened partition, from version 2 on: restore window i64
//! ```

use std::collections::BTreeSet;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use chronik_controller::{Capability, MetadataImage};
use chronik_protocol::Str;
use chronik_protocol::generated::describe_operations_response::NodeBackup;
use chronik_settings::broker::BrokerSettings;
use chronik_types::Timestamp;
use chronik_types::codec::{DecodeError, Reader, Writer};
use prometheus_client::metrics::MetricType;

use super::Broker;
use crate::telemetry::scrape::Scrape;

/// A backup is behind after two intervals and this long.
const BEHIND_MARGIN_MS: i64 = 5_000;
const READ_ERROR_SHOWN_MIN: Duration = Duration::from_secs(15);
/// Of each list in a status.
const NAMES_MAX: usize = 1_000;

impl Broker {
    /// `None` without `chronik.remote.url`.
    pub(crate) fn backup_status(&self, image: &MetadataImage) -> Option<NodeBackup> {
        let url = self.config.remote_url.as_ref()?;
        let (me, now) = (self.config.node_id, self.env.clock.latest_wall());
        let age = |time: Timestamp| now.as_millis().saturating_sub(time.as_millis()).max(0);
        let interval_ms = i64::try_from(self.config.upload_interval.as_millis()).unwrap_or(0);
        let config = &self.config;
        let window = BrokerSettings { image, config }.restore_window();
        let mut led = self.replicas.all();
        led.retain(|it| it.is_backed_up() && it.led_since().is_some());
        let ends = led
            .iter()
            .map(|it| (it.log_offsets().log_start, it.high_watermark()));
        let ends: Vec<_> = ends.collect();

        let facts = self.backup.facts.lock();
        let refusal = image.check_level(Capability::Backup).err();
        let refusal = refusal
            .filter(|_| image.broker(me).is_some())
            .and_then(|it| it.message);
        let sweep_error = (facts.sweep_error.as_ref()).map(|error| {
            format!("uploads succeed, but expired objects cannot be deleted: {error}")
        });
        let tier = &self.replicas.replication().tier;
        let shown_for = (2 * config.upload_interval).max(READ_ERROR_SHOWN_MIN);
        let read_error = tier.failure(self.env.clock.now(), shown_for);
        let read_error = read_error.map(|error| format!("evicted records cannot be read: {error}"));
        let eviction_error = (facts.eviction_error.as_ref())
            .map(|error| format!("tiered records cannot leave the disks: {error}"));
        let mut status = NodeBackup {
            node_id: me.get(),
            url: url.to_string().into(),
            store_id: facts.store_id.unwrap_or_default(),
            interval_ms,
            window_ms: window.map_or(-1, |it| i64::try_from(it.as_millis()).unwrap_or(i64::MAX)),
            partitions: i32::try_from(led.len()).unwrap_or(i32::MAX),
            round_age_ms: facts.round.map_or(-1, age),
            error: refusal
                .or_else(|| facts.error.clone())
                .or(read_error)
                .or(eviction_error)
                .or(sweep_error)
                .map(Str::from),
            ..NodeBackup::default()
        };
        let mut incomplete = BTreeSet::new();
        for (partition, (start, high_watermark)) in led.iter().zip(ends) {
            let coverage = facts.partitions.get(&partition.key());
            if !coverage.is_some_and(|it| it.is_complete) {
                incomplete.insert(partition.topic.as_str());
            }
            if coverage.is_some_and(|it| it.is_shortened) {
                (status.shortened_partitions).push(partition.name().to_string().into());
            }
            let end = coverage.map_or(start, |it| it.end.max(start));
            if high_watermark > end {
                status.lag_offsets += high_watermark.get() - end.get();
                let since = coverage
                    .map(|it| it.whole_at)
                    .or(facts.scanned)
                    .or(facts.started);
                let lag_ms = since.map_or(0, age);
                if lag_ms >= status.lag_ms {
                    status.lag_ms = lag_ms;
                    status.lagging_partition = Some(partition.name().to_string().into());
                }
            }
        }
        if self.controller.current_leader() == Some(me) {
            let mut topics: Vec<_> = image
                .topics()
                .filter(|it| image.is_backed_up(&it.name))
                .collect();
            topics.retain(|it| facts.cataloged.get(&it.id) != Some(&it.partition_count()));
            incomplete.extend(topics.iter().map(|topic| topic.name.as_str()));
        }
        let silent_ms = facts.round.or(facts.started).map_or(0, age);
        status.behind = status.lag_ms.max(silent_ms) > 2 * interval_ms + BEHIND_MARGIN_MS;
        status.incomplete_topics = incomplete
            .into_iter()
            .take(NAMES_MAX)
            .map(Str::from)
            .collect();
        status.shortened_partitions.truncate(NAMES_MAX);
        Some(status)
    }

    /// Adds nothing without `chronik.remote.url`.
    pub(crate) fn add_backup_metrics(&self, scrape: &mut Scrape) {
        let Some(status) = self.backup_status(&self.image()) else {
            return;
        };
        let help = "Age of the oldest record that this node leads and the backup lacks, at most.";
        scrape.gauge("remote_lag_seconds", help, status.lag_ms as f64 / 1000.0);
        let help = "Committed offsets that this node leads and the backup lacks.";
        scrape.gauge("remote_lag_offsets", help, status.lag_offsets);
        let help = "1 if the backup is more than two intervals behind.";
        scrape.gauge("remote_behind", help, u64::from(status.behind));
        let help = "1 if the last attempt at an upload or an eviction, the last two sweeps, or a recent read of evicted records have failed.";
        scrape.gauge("remote_failing", help, u64::from(status.error.is_some()));
        let help = "Partitions that have lately lost records which the backup still has.";
        scrape.gauge(
            "remote_partitions_shortened",
            help,
            status.shortened_partitions.len(),
        );
        let requests = &self.backup.requests;
        let help = "Bytes written to the store.";
        (scrape.family(MetricType::Counter, "remote_uploaded_bytes", help))
            .add(&[], requests.put_bytes.load(Relaxed));
        let help = "Bytes read from the store.";
        (scrape.family(MetricType::Counter, "remote_downloaded_bytes", help))
            .add(&[], requests.get_bytes.load(Relaxed));
        let reader = self.replicas.replication().tier.reader();
        let help = "Memory that holds evicted records for their readers.";
        scrape.gauge(
            "remote_cache_bytes",
            help,
            reader.map_or(0, |it| it.cache.lock().used()),
        );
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

pub(super) fn write(w: &mut Writer, status: &NodeBackup, version: u8) {
    w.i32(status.node_id);
    w.str(&status.url);
    w.uuid(status.store_id);
    w.i64(status.interval_ms);
    w.i32(status.partitions);
    w.i64(status.lag_offsets);
    w.i64(status.lag_ms);
    w.option(status.lagging_partition.as_deref(), Writer::str);
    w.i64(status.round_age_ms);
    w.bool(status.behind);
    w.option(status.error.as_deref(), Writer::str);
    for names in [&status.incomplete_topics, &status.shortened_partitions] {
        w.list(names.iter(), |w, name| w.str(name));
    }
    if version >= 2 {
        w.i64(status.window_ms);
    }
}

pub(super) fn read(r: &mut Reader<'_>, version: u8) -> Result<NodeBackup, DecodeError> {
    let text = |r: &mut Reader<'_>| r.str().map(Str::from);
    Ok(NodeBackup {
        node_id: r.i32()?,
        url: text(r)?,
        store_id: r.uuid()?,
        interval_ms: r.i64()?,
        partitions: r.i32()?,
        lag_offsets: r.i64()?,
        lag_ms: r.i64()?,
        lagging_partition: r.option(text)?,
        round_age_ms: r.i64()?,
        behind: r.bool()?,
        error: r.option(text)?,
        incomplete_topics: r.list(text)?,
        shortened_partitions: r.list(text)?,
        window_ms: if version >= 2 { r.i64()? } else { -1 },
    })
}
