//! The transaction coordinator's metrics on `/metrics`.

use std::time::Duration;

use chronik_coordinator::transaction::{TransactionShard, TransactionState};
use chronik_metrics::Scrape;
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;

use super::TransactionCoordinator;

/// The counters of the coordinator and its marker sender.
#[derive(Default)]
pub(crate) struct TransactionMetrics {
    pub(crate) commits: Counter,
    pub(crate) aborts: Counter,
    pub(crate) timeouts: Counter,
    pub(crate) markers_pending: Gauge,
    pub(crate) marker_retries: Counter,
    pub(super) refused_for_memory: Counter,
    pub(super) evicted: Counter,
}

impl TransactionCoordinator {
    /// Adds the metrics of the transactions that this node coordinates.
    pub(crate) async fn add_metrics(&self, scrape: &mut Scrape) {
        let mut shards = Vec::new();
        for shard in self.runtime.shards() {
            let count = |shard: &TransactionShard| TransactionState::ALL.map(|s| shard.count(s));
            // A shard that is loading or unloading is skipped.
            shards.extend(self.runtime.read_state(shard, count).await.ok());
        }
        let help = "Transactional ids that this node coordinates, by state.";
        let by_state = scrape.family(MetricType::Gauge, "transactions", help);
        for (index, state) in TransactionState::ALL.into_iter().enumerate() {
            let count: usize = shards.iter().map(|counts| counts[index]).sum();
            by_state.add(&[("state", state.as_str())], count);
        }
        let metrics = &self.metrics;
        let mut counter = |name, help, counter: &Counter| {
            let family = scrape.family(MetricType::Counter, name, help);
            family.add(&[], counter.get());
        };
        let help = "Transactions that this coordinator committed.";
        counter("transaction_commits", help, &metrics.commits);
        let help = "Transactions that this coordinator aborted, for any reason.";
        counter("transaction_aborts", help, &metrics.aborts);
        let help = "Transactions that this coordinator aborted because they timed out.";
        counter("transaction_timeouts", help, &metrics.timeouts);
        let help = "Attempts to write a marker to a partition that failed and are retried.";
        counter("transaction_marker_retries", help, &metrics.marker_retries);
        let help = "Idle transactional ids that were removed early to free memory.";
        counter("transactional_ids_evicted", help, &metrics.evicted);
        let help = "Requests refused because the memory for transactions is used up.";
        counter(
            "transaction_memory_refusals",
            help,
            &metrics.refused_for_memory,
        );
        let help =
            "Markers that this coordinator still has to write, one per partition and transaction.";
        scrape.gauge(
            "transaction_markers_pending",
            help,
            metrics.markers_pending.get(),
        );
        let help = "Estimated memory of transactional ids, including the standby copies of other coordinators.";
        scrape.gauge(
            "transaction_memory_bytes",
            help,
            self.runtime.settings.memory.used(),
        );
        let loads = self.runtime.load_stats();
        let help = "Partitions of __transaction_state that are loaded.";
        scrape.gauge("transaction_shards_loaded", help, loads.len());
        let took: Duration = loads.iter().map(|load| load.took).sum();
        let help = "Sum of the load times of these partitions.";
        scrape.gauge("transaction_shards_load_seconds", help, took.as_secs_f64());
        let skipped: u64 = loads
            .iter()
            .map(|load| load.unreadable + load.damaged)
            .sum();
        let help = "Unreadable records and corrupt ranges of __transaction_state that were skipped while loading.";
        scrape.gauge("transaction_load_skipped", help, skipped);
    }
}
