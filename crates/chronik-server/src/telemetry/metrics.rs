//! The counters that requests update. Names are mapped to Kafka's JMX names in `docs/metrics.md`.

use std::sync::atomic::{AtomicI64, AtomicU64};
use std::time::Duration;

use chronik_controller::MetadataImage;
use chronik_metrics::{PREFIX, Scrape};
use chronik_protocol::{ApiKey, Response};
use chronik_types::{ErrorCode, NodeId};
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::encoding::text::encode_registry;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};
use prometheus_client::registry::{Registry, Unit};
use serde_json::{Value, json};

use super::history::TrafficCounters;

#[derive(Clone, PartialEq, Eq, Hash, Debug, EncodeLabelSet)]
struct Error {
    api: &'static str,
    error: &'static str,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug, EncodeLabelSet)]
struct ByApi {
    api: &'static str,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug, EncodeLabelSet)]
struct ByError {
    error: &'static str,
}

type Count = Counter<u64, AtomicU64>;

/// A node's counters.
pub(crate) struct Metrics {
    registry: Registry,
    requests: Family<ByApi, Count>,
    errors: Family<Error, Count>,
    denials: Family<ByApi, Count>,
    verification_failures: Family<ByError, Count>,
    latency: Family<ByApi, Histogram, fn() -> Histogram>,
    verifications: Family<ByError, Histogram, fn() -> Histogram>,
    bytes_in: Count,
    bytes_out: Count,
    produced_bytes: Count,
    fetched_bytes: Count,
    fetch_visits: Count,
    connections: Gauge<i64, AtomicI64>,
    refused_connections: Count,
    panicked_connections: Count,
}

fn latency_histogram() -> Histogram {
    // The buckets range from 100 µs to 26 s.
    Histogram::new(exponential_buckets(0.0001, 2.0, 19))
}

impl Metrics {
    pub(crate) fn new() -> Self {
        let mut metrics = Self {
            registry: Registry::with_prefix(PREFIX),
            requests: Family::default(),
            errors: Family::default(),
            denials: Family::default(),
            verification_failures: Family::default(),
            latency: Family::new_with_constructor(latency_histogram),
            verifications: Family::new_with_constructor(latency_histogram),
            bytes_in: Counter::default(),
            bytes_out: Counter::default(),
            produced_bytes: Counter::default(),
            fetched_bytes: Counter::default(),
            fetch_visits: Counter::default(),
            connections: Gauge::default(),
            refused_connections: Counter::default(),
            panicked_connections: Counter::default(),
        };
        let registry = &mut metrics.registry;
        registry.register("requests", "Requests handled", metrics.requests.clone());
        registry.register(
            "request_errors",
            "Error codes in responses, by Kafka's names",
            metrics.errors.clone(),
        );
        registry.register(
            "authorization_denials",
            "Operations on a resource that the authorizer denied",
            metrics.denials.clone(),
        );
        registry.register(
            "transaction_verification_failures",
            "Produced batches that the transaction coordinator did not confirm, by its error",
            metrics.verification_failures.clone(),
        );
        registry.register_with_unit(
            "request_duration",
            "Time from admitting a request to its response",
            Unit::Seconds,
            metrics.latency.clone(),
        );
        registry.register_with_unit(
            "transaction_verification_duration",
            "Time that a transaction's first write to a partition waits for the coordinator",
            Unit::Seconds,
            metrics.verifications.clone(),
        );
        for (name, help, counter) in [
            ("network_in", "Bytes of requests", &metrics.bytes_in),
            ("network_out", "Bytes of responses", &metrics.bytes_out),
            (
                "produced",
                "Bytes of record batches appended",
                &metrics.produced_bytes,
            ),
            (
                "fetched",
                "Bytes of record batches sent to consumers",
                &metrics.fetched_bytes,
            ),
        ] {
            registry.register_with_unit(name, help, Unit::Bytes, counter.clone());
        }
        registry.register(
            "fetch_partition_visits",
            "Times that a Fetch request looked up the offsets of a partition",
            metrics.fetch_visits.clone(),
        );
        registry.register(
            "connections",
            "Open client connections",
            metrics.connections.clone(),
        );
        registry.register(
            "connections_refused",
            "Connections closed because of a protocol violation or a client that does not read",
            metrics.refused_connections.clone(),
        );
        registry.register(
            "connections_panicked",
            "Connections closed because a request handler panicked",
            metrics.panicked_connections.clone(),
        );
        metrics
    }

    pub(crate) fn request(&self, api: &'static str, elapsed: Duration) {
        self.requests.get_or_create(&ByApi { api }).inc();
        self.latency
            .get_or_create(&ByApi { api })
            .observe(elapsed.as_secs_f64());
    }

    /// Records the duration and the result of verifying partitions with their transaction coordinator.
    pub(crate) fn verification(&self, code: ErrorCode, elapsed: Duration) {
        let labels = ByError { error: code.name() };
        let histogram = self.verifications.get_or_create(&labels);
        histogram.observe(elapsed.as_secs_f64());
    }

    /// Counts every error code of a response, and returns whether it has any.
    pub(crate) fn errors<R: Response>(&self, response: &R) -> bool {
        let api = R::KEY.name();
        let mut has_error = false;
        response.visit_errors(&mut |code| {
            if code != ErrorCode::None.code() {
                self.count_error(api, code);
                has_error = true;
            }
        });
        has_error
    }

    #[cold]
    fn count_error(&self, api: &'static str, code: i16) {
        let error = ErrorCode::from_code(code).map_or("unknown", ErrorCode::name);
        self.errors.get_or_create(&Error { api, error }).inc();
    }

    pub(crate) fn authorization_denied(&self, api: &'static str) {
        self.denials.get_or_create(&ByApi { api }).inc();
    }

    pub(crate) fn verification_failed(&self, code: ErrorCode) {
        let label = ByError { error: code.name() };
        self.verification_failures.get_or_create(&label).inc();
    }

    pub(crate) fn bytes_in(&self, bytes: usize) {
        self.bytes_in.inc_by(bytes as u64);
    }

    pub(crate) fn bytes_out(&self, bytes: usize) {
        self.bytes_out.inc_by(bytes as u64);
    }

    /// The bytes of all responses so far.
    pub(crate) fn total_bytes_out(&self) -> u64 {
        self.bytes_out.get()
    }

    pub(crate) fn produced(&self, bytes: usize) {
        self.produced_bytes.inc_by(bytes as u64);
    }

    pub(crate) fn fetched(&self, bytes: usize) {
        self.fetched_bytes.inc_by(bytes as u64);
    }

    pub(crate) fn fetch_visited(&self, partitions: u64) {
        self.fetch_visits.inc_by(partitions);
    }

    pub(crate) fn connection_opened(&self) {
        self.connections.inc();
    }

    pub(crate) fn connection_closed(&self, was_violation: bool) {
        self.connections.dec();
        if was_violation {
            self.refused_connections.inc();
        }
    }

    pub(crate) fn connection_panicked(&self) {
        self.connections.dec();
        self.panicked_connections.inc();
    }

    /// The counters behind the console's charts. Latency is a list of histogram buckets, each with its upper bound in
    /// seconds and its cumulative count.
    pub(crate) fn traffic(&self) -> Value {
        json!({
            "produced_bytes": self.produced_bytes.get(),
            "fetched_bytes": self.fetched_bytes.get(),
            "connections": self.connections.get(),
            "produce_latency": self.produce_latency(),
        })
    }

    /// The counters of [`Self::traffic`], as a sample for the traffic history. `produced_records` is left at 0, because
    /// records are counted per topic and not here.
    pub(crate) fn traffic_counters(&self) -> TrafficCounters {
        let buckets = self.produce_latency().into_iter();
        TrafficCounters {
            produced_bytes: self.produced_bytes.get(),
            fetched_bytes: self.fetched_bytes.get(),
            produced_records: 0,
            produce_latency: buckets.map(|(_, count)| count).collect(),
        }
    }

    fn produce_latency(&self) -> Vec<(f64, u64)> {
        // A histogram exposes its buckets only to an encoder, so they are parsed from the encoded text.
        let mut registry = Registry::default();
        let mut text = String::new();
        let api = ApiKey::Produce.name();
        if let Some(histogram) = self.latency.get(&ByApi { api }) {
            registry.register("latency", "", histogram.clone());
        }
        encode_registry(&mut text, &registry).expect("writing to a string does not fail");
        let buckets = text.lines().filter_map(|line| {
            let (bound, count) = line.split_once("le=\"")?.1.split_once("\"} ")?;
            // The last bound is infinite, and becomes null in JSON.
            Some((bound.parse::<f64>().ok()?, count.parse::<u64>().ok()?))
        });
        buckets.collect()
    }

    /// The page of `/metrics`: these counters, then the values of `scrape`.
    pub(crate) fn render(&self, scrape: Scrape) -> String {
        let mut page = String::new();
        encode_registry(&mut page, &self.registry).expect("writing to a string does not fail");
        page + &scrape.encode()
    }
}

/// Partitions by state, as Kafka's brokers and controller count them.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct PartitionCounts {
    /// The partitions that the node leads. The next three counts are subsets of these.
    pub(crate) led: u64,
    /// The partitions whose ISR is smaller than their replica list, not counting replicas that are being added.
    pub(crate) under_replicated: u64,
    /// The partitions whose ISR is too small for an acks=all write.
    pub(crate) under_min_isr: u64,
    /// The partitions with a reassignment in progress.
    pub(crate) reassigning: u64,
    /// The partitions in the whole cluster that have no leader.
    pub(crate) offline: u64,
}

impl PartitionCounts {
    /// Computes the counts for `node` by visiting every partition of the cluster.
    pub(crate) fn of(image: &MetadataImage, node: NodeId) -> Self {
        let mut counts = Self::default();
        for topic in image.live_topics() {
            for (_, state) in topic.partitions() {
                counts.offline += u64::from(state.leader.is_none());
                if state.leader == Some(node) {
                    let in_sync = state.isr.len();
                    let is_under_min_isr = in_sync < image.min_isr(&topic.name, state);
                    let [adding, _] = state.changing_replicas();
                    let settled = state.replicas.len() - adding.len();
                    counts.led += 1;
                    counts.reassigning += u64::from(state.reassignment.is_some());
                    counts.under_replicated += u64::from(in_sync < settled);
                    counts.under_min_isr += u64::from(is_under_min_isr);
                }
            }
        }
        counts
    }
}

#[cfg(test)]
mod tests {
    use chronik_controller::{MetadataRecord, PartitionRegistration, Reassignment};
    use chronik_types::{PartitionId, TopicId, TopicName, Uuid};

    use super::*;
    use crate::testing::apply;

    #[test]
    fn a_node_counts_the_partitions_it_leads_and_all_offline_partitions() {
        let nodes = |ids: &[i32]| ids.iter().copied().map(NodeId::new).collect();
        let partition = |leader: Option<i32>, isr: &[i32]| PartitionRegistration {
            replicas: nodes(&[1, 2, 3]),
            isr: nodes(isr),
            leader: leader.map(NodeId::new),
            ..PartitionRegistration::default()
        };
        let moving = |isr: &[i32]| PartitionRegistration {
            reassignment: Some(Reassignment {
                former: nodes(&[1, 2]),
                target: nodes(&[2, 3]),
            }),
            ..partition(Some(1), isr)
        };
        let partitions = [
            moving(&[1, 2]),
            moving(&[1]),
            partition(Some(1), &[1, 2, 3]),
            partition(Some(1), &[1, 2]),
            partition(Some(1), &[1]),
            partition(Some(2), &[2]),
            partition(None, &[]),
        ];
        let topic = TopicId::new(Uuid::from_bytes([1; 16]));
        let name = TopicName::new("t").unwrap();
        let mut records = vec![MetadataRecord::TopicCreated { id: topic, name }];
        for (partition, registration) in (0..).map(PartitionId::new).zip(partitions) {
            records.push(MetadataRecord::PartitionCreated {
                topic,
                partition,
                registration,
            });
        }
        let mut image = MetadataImage::default();
        apply(&mut image, records);
        let expected = PartitionCounts {
            led: 5,
            under_replicated: 3,
            under_min_isr: 1,
            reassigning: 2,
            offline: 1,
        };
        assert_eq!(PartitionCounts::of(&image, NodeId::new(1)), expected);
    }
}
