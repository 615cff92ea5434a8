//! Reports the metrics of the schema registry and of schema validation on `/metrics`.

use chronik_metrics::Scrape;
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::counter::Counter;

use super::Registry;

const STATUS_CLASSES: [&str; 3] = ["2xx", "4xx", "5xx"];

/// The schema registry's counters on one node.
#[derive(Default)]
pub(super) struct RegistryMetrics {
    /// The number of responses, indexed like [`STATUS_CLASSES`].
    responses: [Counter; 3],
    pub(super) lookups: Counter,
    pub(super) invalid_batches: Counter,
    pub(super) unchecked_batches: Counter,
}

impl RegistryMetrics {
    pub(super) fn count_response(&self, status: u16) {
        let class = match status {
            ..400 => 0,
            400..500 => 1,
            500.. => 2,
        };
        self.responses[class].inc();
    }
}

impl Registry {
    /// Whether the registry refuses changes. Always false except on the leader of `_schemas`.
    pub(crate) async fn is_read_only(&self) -> bool {
        match &self.coordinator {
            Some(registry) => registry
                .status()
                .await
                .is_some_and(|(_, is_read_only)| is_read_only),
            None => false,
        }
    }

    pub(crate) async fn add_metrics(&self, scrape: &mut Scrape) {
        let status = match &self.coordinator {
            Some(registry) => registry.status().await,
            None => None,
        };
        let help = "1 on the leader of _schemas once it has loaded the schema registry, else 0.";
        scrape.gauge("registry_leader", help, u64::from(status.is_some()));
        let (size, is_read_only) = status.unwrap_or_default();
        let help =
            "Subjects, including soft-deleted ones; 0 on all nodes but the leader of _schemas.";
        scrape.gauge("registry_subjects", help, size.subjects);
        let help = "Schema versions, including soft-deleted ones; 0 on all nodes but the leader of _schemas.";
        scrape.gauge("registry_versions", help, size.versions);
        let help = "Estimated memory of the schemas; 0 on all nodes but the leader of _schemas.";
        scrape.gauge("registry_memory_bytes", help, size.bytes);
        let help =
            "1 while the schema registry refuses changes because _schemas has unreadable records.";
        scrape.gauge("registry_read_only", help, u64::from(is_read_only));

        let metrics = &self.metrics;
        let help =
            "Schema registry requests of logged-in users on this node, by class of HTTP status.";
        let requests = scrape.family(MetricType::Counter, "registry_requests", help);
        for (class, counter) in STATUS_CLASSES.into_iter().zip(&metrics.responses) {
            requests.add(&[("status", class)], counter.get());
        }
        let help = "Produced batches that schema validation refused, as invalid or with a retriable error.";
        let refusals = scrape.family(MetricType::Counter, "schema_validation_refusals", help);
        refusals.add(&[("reason", "invalid")], metrics.invalid_batches.get());
        refusals.add(
            &[("reason", "unavailable")],
            metrics.unchecked_batches.get(),
        );
        let help = "Schema ids that were not cached, and were sent to the leader of _schemas.";
        let lookups = scrape.family(MetricType::Counter, "schema_validation_lookups", help);
        lookups.add(&[], metrics.lookups.get());
        let help = "Estimated memory of the cached schema ids and parsed schemas.";
        let bytes = self.validation.cache.lock().bytes();
        scrape.gauge("schema_validation_cache_bytes", help, bytes);
    }
}
