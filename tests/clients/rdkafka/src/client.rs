//! The librdkafka helpers that the commands share: configurations, topics, partition assignment and delivery counts.

use crate::args::Args;
use rdkafka::ClientContext;
use rdkafka::admin::{AdminClient, AdminOptions, NewTopic, TopicReplication};
use rdkafka::client::DefaultClientContext;
use rdkafka::config::ClientConfig;
use rdkafka::consumer::{Consumer, ConsumerContext};
use rdkafka::error::{KafkaError, RDKafkaErrorCode};
use rdkafka::metadata::MetadataPartition;
use rdkafka::producer::{DeliveryResult, ProducerContext};
use rdkafka::statistics::Statistics;
use rdkafka::{Message, Offset, TopicPartitionList};
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

/// The timeout for operations that normally complete without delay.
pub(crate) const OPERATION_TIMEOUT: Duration = Duration::from_secs(30);

pub(crate) fn text(error: KafkaError) -> String {
    error.to_string()
}

/// Returns the base configuration with `pairs` added.
pub(crate) fn config(bootstrap: &str, pairs: &[(&str, &str)]) -> ClientConfig {
    let mut config = ClientConfig::new();
    config
        .set("bootstrap.servers", bootstrap)
        .set("socket.nagle.disable", "true");
    for (key, value) in pairs {
        config.set(*key, *value);
    }
    config
}

/// Returns a consumer configuration. librdkafka requires a group id, although manual assignment does not use it.
pub(crate) fn consumer_config(bootstrap: &str, pairs: &[(&str, &str)]) -> ClientConfig {
    let mut config = config(bootstrap, pairs);
    config
        .set("group.id", "assigned-by-hand")
        .set("enable.auto.commit", "false")
        .set("auto.offset.reset", "error");
    config
}

/// A topic that a command creates if it does not exist.
pub(crate) struct Topic {
    pub(crate) name: String,
    pub(crate) partitions: i32,
    replicas: i32,
    configs: Vec<(String, String)>,
}

impl Topic {
    /// Describes a topic with one replica and default settings.
    pub(crate) fn new(name: &str, partitions: i32) -> Self {
        Self {
            name: name.to_owned(),
            partitions,
            replicas: 1,
            configs: Vec::new(),
        }
    }

    /// Reads the topic from a command's options.
    pub(crate) fn read(args: &mut Args, partitions: i32) -> Result<Self, String> {
        let topic = Self {
            name: args.need("topic")?,
            partitions: args.or("partitions", partitions)?,
            replicas: args.or("replicas", 1)?,
            configs: configs(args)?,
        };
        if topic.partitions < 1 {
            Err("--partitions is at least 1".to_owned())
        } else {
            Ok(topic)
        }
    }

    /// Creates the topic unless it exists, and waits until all its partitions have leaders.
    pub(crate) fn create(&self, bootstrap: &str) -> Result<(), String> {
        let admin: AdminClient<DefaultClientContext> =
            config(bootstrap, &[]).create().map_err(text)?;
        let replicas = TopicReplication::Fixed(self.replicas);
        let mut new = NewTopic::new(&self.name, self.partitions, replicas);
        for (key, value) in &self.configs {
            new = new.set(key, value);
        }
        let options = AdminOptions::new().operation_timeout(Some(OPERATION_TIMEOUT));
        let created = futures_executor::block_on(admin.create_topics([&new], &options));
        for result in created.map_err(text)? {
            match result {
                Ok(_) | Err((_, RDKafkaErrorCode::TopicAlreadyExists)) => {}
                Err((name, code)) => return Err(format!("cannot create {name}: {code}")),
            }
        }
        // A broker may acknowledge the creation shortly before its metadata shows the topic.
        let end = Instant::now() + OPERATION_TIMEOUT;
        while !has_leaders(&admin, &self.name)? {
            if Instant::now() > end {
                return Err(format!("{} has no leaders", self.name));
            }
            std::thread::sleep(Duration::from_millis(10));
        }
        Ok(())
    }
}

/// Parses all `--config KEY=VALUE` options.
fn configs(args: &mut Args) -> Result<Vec<(String, String)>, String> {
    let pair = |text: &String| {
        let (key, value) = text.split_once('=')?;
        Some((key.to_owned(), value.to_owned()))
    };
    let pairs = args.every("config");
    let read = pairs.iter().map(pair).collect::<Option<_>>();
    read.ok_or_else(|| "--config is KEY=VALUE".to_owned())
}

fn has_leaders(admin: &AdminClient<DefaultClientContext>, topic: &str) -> Result<bool, String> {
    let metadata = admin
        .inner()
        .fetch_metadata(Some(topic), OPERATION_TIMEOUT)
        .map_err(text)?;
    let found = metadata.topics().iter().find(|found| found.name() == topic);
    let partitions = found.map_or(&[][..], |found| found.partitions());
    let led =
        |partition: &MetadataPartition| partition.leader() >= 0 && partition.error().is_none();
    Ok(!partitions.is_empty() && partitions.iter().all(led))
}

/// The `delete` command: deletes a topic. The broker removes the files asynchronously.
pub(crate) fn delete(mut args: Args) -> Result<(), String> {
    let bootstrap: String = args.need("bootstrap")?;
    let topic: String = args.need("topic")?;
    args.end()?;
    let admin: AdminClient<DefaultClientContext> =
        config(&bootstrap, &[]).create().map_err(text)?;
    let options = AdminOptions::new().operation_timeout(Some(OPERATION_TIMEOUT));
    let deleted = futures_executor::block_on(admin.delete_topics(&[&topic], &options));
    for result in deleted.map_err(text)? {
        result.map_err(|(name, code)| format!("cannot delete {name}: {code}"))?;
    }
    Ok(())
}

/// Assigns every partition of the topic to the consumer, starting at `from`. Returns the number of partitions.
pub(crate) fn assign_all<C, X>(consumer: &C, topic: &str, from: Offset) -> Result<i32, String>
where
    C: Consumer<X>,
    X: ConsumerContext,
{
    let metadata = consumer
        .fetch_metadata(Some(topic), OPERATION_TIMEOUT)
        .map_err(text)?;
    let found = metadata
        .topics()
        .iter()
        .find(|candidate| candidate.name() == topic);
    let partitions = found.map_or(0, |topic| topic.partitions().len());
    if partitions == 0 {
        return Err(format!("{topic} has no partitions"));
    }
    let partitions = i32::try_from(partitions).map_err(|e| e.to_string())?;
    let mut list = TopicPartitionList::new();
    for partition in 0..partitions {
        list.add_partition_offset(topic, partition, from)
            .map_err(text)?;
    }
    consumer.assign(&list).map_err(text)?;
    Ok(partitions)
}

/// Counts a producer's delivered and failed records.
#[derive(Default)]
pub(crate) struct Deliveries {
    pub(crate) delivered: AtomicU64,
    pub(crate) failed: AtomicU64,
    /// The error of the first record that failed.
    pub(crate) reason: Mutex<Option<String>>,
}

impl ClientContext for Deliveries {}

impl ProducerContext for Deliveries {
    type DeliveryOpaque = ();

    fn delivery(&self, result: &DeliveryResult<'_>, (): ()) {
        match result {
            Ok(_) => self.delivered.fetch_add(1, Ordering::Relaxed),
            Err((error, message)) => {
                let mut reason = self
                    .reason
                    .lock()
                    .expect("no thread panics while holding the lock");
                reason.get_or_insert_with(|| format!("partition {}: {error}", message.partition()));
                self.failed.fetch_add(1, Ordering::Relaxed)
            }
        };
    }
}

impl Deliveries {
    /// Returns an error unless all `records` were delivered.
    pub(crate) fn all(&self, records: u64) -> Result<(), String> {
        let delivered = self.delivered.load(Ordering::Relaxed);
        if delivered == records {
            return Ok(());
        }
        let failed = self.failed.load(Ordering::Relaxed);
        let reason = self
            .reason
            .lock()
            .expect("no thread panics while holding the lock")
            .take();
        let reason = reason.unwrap_or_else(|| "no answer".to_owned());
        Err(format!(
            "{delivered} of {records} records delivered, {failed} failed, first {reason}"
        ))
    }
}

/// A consumer's number of Fetch requests and fetched bytes, from librdkafka's statistics.
#[derive(Default)]
pub(crate) struct Fetches {
    pub(crate) requests: AtomicU64,
    pub(crate) bytes: AtomicU64,
}

impl ClientContext for Fetches {
    fn stats(&self, statistics: Statistics) {
        let of_broker = |broker: &rdkafka::statistics::Broker| broker.req.get("Fetch").copied();
        let requests: i64 = statistics.brokers.values().filter_map(of_broker).sum();
        self.requests
            .store(u64::try_from(requests).unwrap_or(0), Ordering::Relaxed);
        self.bytes.store(
            u64::try_from(statistics.rxmsg_bytes).unwrap_or(0),
            Ordering::Relaxed,
        );
    }
}

impl ConsumerContext for Fetches {}

impl Fetches {
    /// Returns the average record bytes per fetch, or `None` before the first statistics arrive.
    pub(crate) fn mean_bytes(&self) -> Option<f64> {
        let requests = self.requests.load(Ordering::Relaxed);
        let bytes = self.bytes.load(Ordering::Relaxed);
        (requests > 0).then(|| bytes as f64 / requests as f64)
    }
}
