//! The produce and fetch traffic of each topic on this node.
//!
//! A topic's counters only grow. They last as long as the topic, even if the topic's leaders change or a damaged log is
//! replicated again. Each partition holds a reference to its topic's counters, so that requests need no lookup. Out of
//! scope: replication between nodes, which is not client traffic.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use chronik_io::sync::{Mutex, MutexGuard};
use chronik_log::Appended;
use chronik_metrics::Scrape;
use chronik_types::{Instant, TopicId, TopicName};
use prometheus_client::metrics::MetricType;
use serde_json::{Value, json};

/// The maximum number of topics that get their own metric series. Each topic has five series. The resulting total of
/// 12,500 series is meant to be similar to the limit of 10,000 series for consumer lag.
const TOPICS_MAX: usize = 2_500;

/// Each topic's series, in the order of [`TopicTraffic::values`].
const SERIES: [(MetricType, &str, &str); 5] = [
    (
        MetricType::Counter,
        "topic_produced_records",
        "Records written to a topic.",
    ),
    (
        MetricType::Counter,
        "topic_produced_bytes",
        "Bytes of record batches written to a topic.",
    ),
    (
        MetricType::Counter,
        "topic_fetched_bytes",
        "Bytes of record batches sent to consumers of a topic.",
    ),
    (
        MetricType::Gauge,
        "topic_size_bytes",
        "Bytes of a topic's logs on this node.",
    ),
    (
        MetricType::Gauge,
        "topic_remote_bytes",
        "Bytes in the store of the partitions of a tiered topic that this node leads.",
    ),
];

/// How many of [`SERIES`] are counters. The gauges follow them.
const COUNTERS: usize = 3;

type Values = [u64; SERIES.len()];

/// The traffic counters by topic. A topic has counters from the time that this node first hosts one of its partitions
/// until the topic is deleted.
#[derive(Debug, Default)]
pub(crate) struct Traffic {
    topics: Mutex<Topics>,
    /// The sums over the topics that have no series of their own.
    rest: Mutex<Values>,
}

type Topics = BTreeMap<TopicId, (TopicName, Arc<TopicTraffic>)>;

impl Traffic {
    /// Returns a topic's counters, which start at zero if the topic is new to this node.
    pub(crate) fn of(&self, id: TopicId, name: &TopicName) -> Arc<TopicTraffic> {
        let mut topics = self.lock();
        let (_, traffic) = topics
            .entry(id)
            .or_insert_with(|| (name.clone(), Arc::default()));
        Arc::clone(traffic)
    }

    /// The records written to all topics that still exist.
    pub(crate) fn produced_records(&self) -> u64 {
        let records = |(_, traffic): &(TopicName, Arc<TopicTraffic>)| {
            traffic.produced_records.load(Ordering::Relaxed)
        };
        self.lock().values().map(records).sum()
    }

    /// Reports the topics' counters for the console. A topic is included if it has had traffic and `is_wanted` returns
    /// true for it.
    pub(crate) fn report(&self, now: Instant, is_wanted: impl Fn(&TopicName) -> bool) -> Value {
        let topics: Vec<_> = self.lock().values().cloned().collect();
        let items = topics.iter().filter_map(|(name, traffic)| {
            let [records, produced, fetched, ..] = traffic.values([0, 0]);
            let imported = *traffic.imported_at.lock();
            (produced + fetched > 0
                && !traffic.is_trashed.load(Ordering::Relaxed)
                && is_wanted(name))
            .then(|| {
                json!({
                    "topic": name.as_str(),
                    "produced_records": records,
                    "produced_bytes": produced,
                    "fetched_bytes": fetched,
                    "imported_ms_ago": imported.map(|at| now.since(at).as_millis() as u64),
                })
            })
        });
        items.collect()
    }

    /// Drops the counters of a deleted topic.
    pub(crate) fn forget(&self, topic: TopicId) {
        self.lock().remove(&topic);
    }

    /// Adds each topic's series. `sizes` has each topic's bytes in the local logs and in the tiered store. If there are
    /// too many topics, the first ones by name are kept, so that the same series appear in every scrape. The others are
    /// summed into series without a label.
    pub(crate) fn add_metrics(&self, scrape: &mut Scrape, sizes: &BTreeMap<TopicId, [u64; 2]>) {
        let mut rest = self.rest.lock();
        let mut topics: Vec<_> = self
            .lock()
            .iter()
            .filter(|(_, (_, traffic))| !traffic.is_trashed.load(Ordering::Relaxed))
            .map(|(id, (name, traffic))| {
                let size = sizes.get(id).copied().unwrap_or_default();
                (name.clone(), traffic.values(size), Arc::clone(traffic))
            })
            .collect();
        topics.sort_unstable_by(|a, b| a.0.cmp(&b.0));
        let left_out = topics.len().saturating_sub(TOPICS_MAX);
        rest[COUNTERS..].fill(0);
        for (rank, (_, values, traffic)) in topics.iter().enumerate() {
            let before = std::mem::replace(&mut *traffic.last_scraped.lock(), *values);
            if rank >= TOPICS_MAX {
                // Only a counter's growth is added. The sum would otherwise jump when a topic joins or leaves it.
                for (at, sum) in rest.iter_mut().enumerate() {
                    *sum += values[at] - if at < COUNTERS { before[at] } else { 0 };
                }
            }
        }
        topics.truncate(TOPICS_MAX);
        let help = "Topics on this node that have no series of their own.";
        scrape.gauge("topics_left_out", help, left_out);
        for (at, (kind, name, help)) in SERIES.into_iter().enumerate() {
            let family = scrape.family(kind, name, help);
            for (topic, values, _) in &topics {
                family.add(&[("topic", topic.as_str())], values[at]);
            }
            if left_out > 0 {
                family.add(&[], rest[at]);
            }
        }
    }

    fn lock(&self) -> MutexGuard<'_, Topics> {
        self.topics.lock()
    }
}

/// The produce and fetch counters of one topic on this node, since the process started.
#[derive(Debug, Default)]
pub(crate) struct TopicTraffic {
    /// A topic in the trash is not reported, because a newer topic may have its name.
    pub(crate) is_trashed: AtomicBool,
    produced_records: AtomicU64,
    produced_bytes: AtomicU64,
    fetched_bytes: AtomicU64,
    /// When the last batch of a migration or a restore was appended.
    imported_at: Mutex<Option<Instant>>,
    last_scraped: Mutex<Values>,
}

impl TopicTraffic {
    /// Counts an appended batch. A duplicate batch is counted again, as in Kafka.
    pub(crate) fn produced(&self, batch: &Appended) {
        let records = batch.last_offset.next().get() - batch.base_offset.get();
        self.produced_records
            .fetch_add(records.unsigned_abs(), Ordering::Relaxed);
        self.produced_bytes
            .fetch_add(batch.bytes as u64, Ordering::Relaxed);
    }

    /// Records the time at which a batch from another cluster was appended.
    pub(crate) fn imported(&self, now: Instant) {
        *self.imported_at.lock() = Some(now);
    }

    /// Counts bytes that are sent to a consumer.
    pub(crate) fn fetched(&self, bytes: usize) {
        self.fetched_bytes
            .fetch_add(bytes as u64, Ordering::Relaxed);
    }

    fn values(&self, [size, remote]: [u64; 2]) -> Values {
        let count = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        [
            count(&self.produced_records),
            count(&self.produced_bytes),
            count(&self.fetched_bytes),
            size,
            remote,
        ]
    }
}

#[cfg(test)]
mod tests {
    use chronik_types::{Offset, Uuid};

    use super::*;
    use crate::testing::scraped;

    fn topic(n: u16) -> (TopicId, TopicName) {
        let mut id = [0; 16];
        // The bits are reversed so that the ids sort differently from the names.
        id[..2].copy_from_slice(&n.reverse_bits().to_be_bytes());
        let name = TopicName::new(&format!("t{n:05}")).unwrap();
        (TopicId::new(Uuid::from_bytes(id)), name)
    }

    #[test]
    fn a_topic_has_traffic_and_size_metrics_until_it_is_deleted() {
        let traffic = Traffic::default();
        let (id, name) = topic(1);
        let batch = Appended {
            base_offset: Offset::new(7),
            last_offset: Offset::new(9),
            bytes: 100,
            log_append_time: None,
            log_start: Offset::ZERO,
            duplicate: false,
        };
        traffic.of(id, &name).produced(&batch);
        traffic.of(id, &name).produced(&batch);
        traffic.of(id, &name).fetched(50);
        let page =
            scraped(|scrape| traffic.add_metrics(scrape, &BTreeMap::from([(id, [300, 900])])));
        for line in [
            "# TYPE chronik_topic_produced_records counter",
            "chronik_topic_produced_records_total{topic=\"t00001\"} 6",
            "chronik_topic_produced_bytes_total{topic=\"t00001\"} 200",
            "chronik_topic_fetched_bytes_total{topic=\"t00001\"} 50",
            "# TYPE chronik_topic_size_bytes gauge",
            "chronik_topic_size_bytes{topic=\"t00001\"} 300",
            "chronik_topic_remote_bytes{topic=\"t00001\"} 900",
        ] {
            assert!(page.lines().any(|found| found == line), "{line}\n{page}");
        }
        traffic.forget(id);
        let page =
            scraped(|scrape| traffic.add_metrics(scrape, &BTreeMap::from([(id, [300, 900])])));
        assert!(!page.contains("t00001"), "{page}");
    }

    #[test]
    fn beyond_the_limit_only_the_first_topics_by_name_get_series_and_the_rest_are_summed() {
        let traffic = Traffic::default();
        for n in 0..3_000 {
            let (id, name) = topic(n);
            traffic.of(id, &name);
        }
        let page = scraped(|scrape| traffic.add_metrics(scrape, &BTreeMap::new()));
        let series = page.lines().filter(|line| line.contains("{topic="));
        assert_eq!(series.count(), TOPICS_MAX * SERIES.len());
        assert!(page.contains("{topic=\"t02499\"}") && !page.contains("{topic=\"t02500\"}"));
        assert!(page.contains("\nchronik_topics_left_out 500\n"), "{page}");

        let fetched_by_rest = || {
            let page = scraped(|scrape| traffic.add_metrics(scrape, &BTreeMap::new()));
            let mut lines = page.lines();
            let value =
                lines.find_map(|line| line.strip_prefix("chronik_topic_fetched_bytes_total "));
            value.unwrap().to_owned()
        };
        for (id, name) in [0, 2_998, 2_999].map(topic) {
            traffic.of(id, &name).fetched(10);
        }
        assert_eq!(fetched_by_rest(), "20");
        traffic.forget(topic(2_999).0);
        assert_eq!(fetched_by_rest(), "20", "a counter never falls");
    }
}
