//! Counters for Prometheus. Names are mapped to Kafka's JMX names in `docs/metrics.md`.

use std::fmt::Write as _;
use std::sync::atomic::{AtomicI64, AtomicU64};
use std::time::Duration;

use chronik_controller::MetadataImage;
use chronik_log::{LogStats, SYNC_MICROS_BOUNDS};
use chronik_protocol::Response;
use chronik_types::{ErrorCode, NodeId};
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::encoding::text::encode;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};
use prometheus_client::registry::{Registry, Unit};

#[derive(Clone, PartialEq, Eq, Hash, Debug, EncodeLabelSet)]
struct Error {
    api: &'static str,
    error: &'static str,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug, EncodeLabelSet)]
struct ByApi {
    api: &'static str,
}

type Count = Counter<u64, AtomicU64>;

/// Damaged partitions that are told by name: each is a series.
const UNCLEANABLE_MAX: usize = 100;

/// A node's counters.
pub(crate) struct Metrics {
    registry: Registry,
    requests: Family<ByApi, Count>,
    errors: Family<Error, Count>,
    latency: Family<ByApi, Histogram, fn() -> Histogram>,
    bytes_in: Count,
    bytes_out: Count,
    produced_bytes: Count,
    fetched_bytes: Count,
    connections: Gauge<i64, AtomicI64>,
    refused_connections: Count,
    panicked_connections: Count,
}

fn latency_histogram() -> Histogram {
    // 100 µs to 26 s.
    Histogram::new(exponential_buckets(0.0001, 2.0, 19))
}

impl Metrics {
    pub(crate) fn new() -> Self {
        let mut metrics = Self {
            registry: Registry::with_prefix("chronik"),
            requests: Family::default(),
            errors: Family::default(),
            latency: Family::new_with_constructor(latency_histogram),
            bytes_in: Counter::default(),
            bytes_out: Counter::default(),
            produced_bytes: Counter::default(),
            fetched_bytes: Counter::default(),
            connections: Gauge::default(),
            refused_connections: Counter::default(),
            panicked_connections: Counter::default(),
        };
        let registry = &mut metrics.registry;
        registry.register("requests", "Requests answered", metrics.requests.clone());
        registry.register(
            "request_errors",
            "Error codes within answers, under Kafka's names",
            metrics.errors.clone(),
        );
        registry.register_with_unit(
            "request_duration",
            "Time from a request's last byte to its answer",
            Unit::Seconds,
            metrics.latency.clone(),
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
            "connections",
            "Open client connections",
            metrics.connections.clone(),
        );
        registry.register(
            "connections_refused",
            "Connections closed because of what the client did",
            metrics.refused_connections.clone(),
        );
        registry.register(
            "connections_panicked",
            "Connections closed by a mistake of ours",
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

    /// Counts every error code of a response, and returns whether it has any.
    pub(crate) fn errors<R: Response>(&self, response: &R) -> bool {
        let (api, mut has_error) = (R::KEY.name(), false);
        response.visit_errors(&mut |code| {
            if code != ErrorCode::None.code() {
                let error = ErrorCode::from_code(code).map_or("unknown", ErrorCode::name);
                self.errors.get_or_create(&Error { api, error }).inc();
                has_error = true;
            }
        });
        has_error
    }

    pub(crate) fn bytes_in(&self, bytes: usize) {
        self.bytes_in.inc_by(bytes as u64);
    }

    pub(crate) fn bytes_out(&self, bytes: usize) {
        self.bytes_out.inc_by(bytes as u64);
    }

    pub(crate) fn produced(&self, bytes: usize) {
        self.produced_bytes.inc_by(bytes as u64);
    }

    pub(crate) fn fetched(&self, bytes: usize) {
        self.fetched_bytes.inc_by(bytes as u64);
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

    /// The text that Prometheus reads, with figures taken from elsewhere at this moment; `more`
    /// has its form already.
    pub(crate) fn render(
        &self,
        gauges: &[(&str, &str, u64)],
        logs: &LogStats,
        more: &str,
    ) -> String {
        let mut text = String::new();
        // Writing to a string does not fail.
        let _ = encode(&mut text, &self.registry);
        let end = "# EOF\n";
        text.truncate(text.len() - if text.ends_with(end) { end.len() } else { 0 });
        for (name, help, value) in gauges {
            let _ = write!(
                text,
                "# HELP chronik_{name} {help}\n# TYPE chronik_{name} gauge\nchronik_{name} {value}\n"
            );
        }
        write_sync_histogram(&mut text, logs);
        write_uncleanable(&mut text, logs);
        text + more + end
    }
}

/// How partitions are, as Kafka's brokers and its controller count them.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct PartitionCounts {
    /// Those that the node leads; the next two are among them.
    pub(crate) led: u64,
    /// With fewer replicas in sync than there are without those that are being added.
    pub(crate) under_replicated: u64,
    /// With fewer than an acks=all write needs.
    pub(crate) under_min_isr: u64,
    /// Those of the cluster that nobody leads.
    pub(crate) offline: u64,
}

impl PartitionCounts {
    /// Looks at every partition of the cluster.
    pub(crate) fn of(image: &MetadataImage, node: NodeId) -> Self {
        let mut counts = Self::default();
        for topic in image.topics() {
            for (_, state) in topic.partitions() {
                counts.offline += u64::from(state.leader.is_none());
                if state.leader == Some(node) {
                    let in_sync = state.isr.len();
                    let is_under_min_isr = in_sync < image.min_isr(&topic.name, state);
                    let [adding, _] = state.changing_replicas();
                    let settled = state.replicas.len() - adding.len();
                    counts.led += 1;
                    counts.under_replicated += u64::from(in_sync < settled);
                    counts.under_min_isr += u64::from(is_under_min_isr);
                }
            }
        }
        counts
    }
}

/// What stands in a label's quotes.
pub(crate) fn escaped(text: &str) -> String {
    text.replace('\\', "\\\\")
        .replace('"', "\\\"")
        .replace('\n', "\\n")
}

/// A series for each partition that is not compacted any more.
fn write_uncleanable(text: &mut String, logs: &LogStats) {
    const NAME: &str = "chronik_cleaner_uncleanable";
    let _ = write!(
        text,
        "# HELP {NAME} Partitions that are not compacted, and what is wrong with them\n# TYPE {NAME} gauge\n"
    );
    for (damaged, why) in logs.cleaner_uncleanable.iter().take(UNCLEANABLE_MAX) {
        let (topic, partition) = (&damaged.topic, damaged.partition);
        let _ = writeln!(
            text,
            "{NAME}{{topic=\"{topic}\",partition=\"{partition}\",reason=\"{}\"}} 1",
            escaped(why)
        );
    }
}

/// The journal counts its own buckets; here they get Prometheus' form.
fn write_sync_histogram(text: &mut String, logs: &LogStats) {
    const NAME: &str = "chronik_journal_sync_seconds";
    let _ = write!(
        text,
        "# HELP {NAME} Time of a commit of the journal, write and sync\n# TYPE {NAME} histogram\n"
    );
    let mut counted = 0;
    for (count, bound) in logs.sync_buckets.iter().zip(SYNC_MICROS_BOUNDS) {
        counted += count;
        let seconds = Duration::from_micros(bound).as_secs_f64();
        let _ = writeln!(text, "{NAME}_bucket{{le=\"{seconds}\"}} {counted}");
    }
    let sum = Duration::from_micros(logs.sync_micros).as_secs_f64();
    let _ = write!(
        text,
        "{NAME}_bucket{{le=\"+Inf\"}} {0}\n{NAME}_sum {sum}\n{NAME}_count {0}\n",
        logs.windows
    );
}

#[cfg(test)]
mod tests {
    use chronik_controller::{MetadataRecord, PartitionRegistration, Reassignment};
    use chronik_types::{PartitionId, TopicId, TopicName, TopicPartition, Uuid};

    use super::*;
    use crate::testing::apply;

    #[test]
    fn a_node_counts_what_it_leads_and_the_cluster_what_nobody_does() {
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
            offline: 1,
        };
        assert_eq!(PartitionCounts::of(&image, NodeId::new(1)), expected);
    }

    #[test]
    fn the_sync_histogram_is_cumulative_and_ends_with_all_windows() {
        let mut buckets = vec![0; SYNC_MICROS_BOUNDS.len() + 1];
        (buckets[1], buckets[3], buckets[12]) = (2, 3, 1);
        let logs = LogStats {
            windows: 6,
            sync_micros: 2_500_000,
            sync_buckets: buckets,
            ..LogStats::default()
        };
        let text = Metrics::new().render(&[], &logs, "");
        for line in [
            "chronik_journal_sync_seconds_bucket{le=\"0.0001\"} 0",
            "chronik_journal_sync_seconds_bucket{le=\"0.00025\"} 2",
            "chronik_journal_sync_seconds_bucket{le=\"1\"} 5",
            "chronik_journal_sync_seconds_bucket{le=\"+Inf\"} 6",
            "chronik_journal_sync_seconds_sum 2.5",
            "chronik_journal_sync_seconds_count 6",
        ] {
            assert!(text.lines().any(|found| found == line), "{line}\n{text}");
        }
    }

    #[test]
    fn damaged_partitions_are_told_with_the_reason_but_not_without_end() {
        let damaged = |n| TopicPartition {
            topic: TopicName::new("orders").unwrap(),
            partition: PartitionId::new(n),
        };
        let why = "/data/orders-0/0.log: byte 7: \"?\"".to_owned();
        let logs = LogStats {
            cleaner_uncleanable: (0..500).map(|n| (damaged(n), why.clone())).collect(),
            ..LogStats::default()
        };
        let text = Metrics::new().render(&[], &logs, "");
        let name = "chronik_cleaner_uncleanable{";
        let told: Vec<_> = text.lines().filter(|line| line.starts_with(name)).collect();
        assert_eq!(told.len(), UNCLEANABLE_MAX);
        let first = r#"chronik_cleaner_uncleanable{topic="orders",partition="0",reason="/data/orders-0/0.log: byte 7: \"?\""} 1"#;
        assert_eq!(told[0], first);
    }
}
