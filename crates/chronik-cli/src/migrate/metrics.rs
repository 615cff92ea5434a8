//! The Prometheus metrics of `chronik migrate copy`. They contain no topic names, so they are served without a login.

use chronik_http::Page;
use chronik_import::{CopyProgress, Followed};
use chronik_io::net::real;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

use crate::output::note;
use crate::{Outcome, failure};

#[derive(Default)]
pub(super) struct Metrics {
    bytes: Counter,
    warnings: Counter,
    lag_offsets: Gauge,
    lag_seconds: Gauge,
    partitions: Family<[(&'static str, &'static str); 1], Gauge>,
    skipped_topics: Gauge,
    groups_copied: Gauge,
}

fn set(gauge: &Gauge, value: impl TryInto<i64>) {
    gauge.set(value.try_into().unwrap_or(i64::MAX));
}

impl Metrics {
    pub(super) fn on_progress(&self, progress: &CopyProgress) {
        self.bytes
            .inc_by(progress.bytes.saturating_sub(self.bytes.get()));
        set(&self.lag_offsets, progress.lag);
        set(&self.lag_seconds, progress.lag_time.as_secs());
        let retrying = progress.waiting.as_ref().map_or(0, |(count, _)| *count);
        for (state, count) in [
            ("copying", progress.running.saturating_sub(retrying)),
            ("retrying", retrying),
            ("stopped", progress.stopped),
            ("promoted", progress.promoted),
        ] {
            set(&self.partitions.get_or_create(&[("state", state)]), count);
        }
    }

    pub(super) fn on_followed(&self, followed: &Followed) {
        set(&self.skipped_topics, followed.skipped_topics);
        let millis = followed.groups_copied_at.map_or(0, |at| at.as_millis());
        set(&self.groups_copied, millis / 1000);
    }

    pub(super) fn on_warning(&self) {
        self.warnings.inc();
    }

    /// Serves the metrics until the process ends.
    pub(super) async fn serve(&self, address: &str) -> Outcome {
        let failed = |error| failure(format!("--metrics: cannot listen on {address}: {error}"));
        let listener = real::bind(address).await.map_err(failed)?;
        let bound = listener.local_addr().map_err(failed)?;
        note(&format!("serving http://{bound}/metrics"));
        let mut registry = Registry::with_prefix("chronik_migrate");
        registry.register(
            "copied_bytes",
            "Bytes that the target has committed",
            self.bytes.clone(),
        );
        registry.register("warnings", "Warnings in the log", self.warnings.clone());
        registry.register("partitions", "Partitions by state", self.partitions.clone());
        for (name, help, gauge) in [
            (
                "lag_offsets",
                "Offsets that the target is known to lack",
                &self.lag_offsets,
            ),
            (
                "lag_seconds",
                "The target has all that the source had this long ago",
                &self.lag_seconds,
            ),
            (
                "skipped_topics",
                "New topics that cannot be copied",
                &self.skipped_topics,
            ),
            (
                "groups_copied_timestamp_seconds",
                "When the offsets of all groups were last copied",
                &self.groups_copied,
            ),
        ] {
            registry.register(name, help, gauge.clone());
        }
        let render = move || {
            let mut text = String::new();
            // Writing to a string cannot fail.
            let _ = prometheus_client::encoding::text::encode(&mut text, &registry);
            text
        };
        let page = Page {
            path: "/metrics",
            content_type: "application/openmetrics-text; version=1.0.0; charset=utf-8",
            render: Box::new(render),
        };
        chronik_io::task::spawn(page.serve(listener));
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// This case occurs during a restore, which reports the partitions that it retries but not how many are running.
    #[test]
    fn more_retrying_than_running_partitions_count_as_none_copying() {
        let metrics = Metrics::default();
        metrics.on_progress(&CopyProgress {
            waiting: Some((2, "orders-0: no leader".to_owned())),
            ..CopyProgress::default()
        });
        let count = |state| metrics.partitions.get_or_create(&[("state", state)]).get();
        assert_eq!((count("copying"), count("retrying")), (0, 2));
    }
}
