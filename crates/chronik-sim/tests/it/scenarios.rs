//! The numbered scenarios of `docs/contributing/scenarios.md`, on simulated nodes.
//!
//! All times are virtual and determined by the seed, so a time limit is met either in every run or in none.

mod clients;
mod distance;
mod durability;
mod metadata;
mod operations;
mod quorum;
mod sick_disk;
mod start;

use std::ops::RangeInclusive;
use std::time::Duration;

use bytes::Bytes;
use chronik_client::{
    Client, ClientError, ClientOptions, Cluster as ClusterMetadata, Fetcher, FetcherOptions,
    IfMissing, NewTopic, PartitionRange, Producer, ProducerOptions, ProducerRecord, Start, Stop,
};
use chronik_sim::steered::{self, Nodes};
use chronik_sim::{Report, Stuck};
use chronik_types::{ErrorCode, NodeId, Offset, PartitionId, Timestamp};
use tokio::time::sleep;
use tracing::Level;

const ALL: [NodeId; 3] = [NodeId::new(1), NodeId::new(2), NodeId::new(3)];
const FIRST: PartitionId = PartitionId::new(0);
/// The time at which simulations begin, in milliseconds since 1970. Retention does not delete a record with this
/// timestamp.
const RECENT: i64 = 1_700_000_000_000;
/// The polling interval.
const PAUSE: Duration = Duration::from_millis(10);

/// Runs the steps against one node or three, and asserts that there is no violation.
fn run(
    seed: u64,
    nodes: usize,
    level: Level,
    steps: impl FnOnce(&mut Nodes<'_, '_>) -> Result<(), Stuck>,
) -> Report {
    let report = steered::run(seed, nodes, level, steps);
    assert_clean(seed, &report);
    report
}

fn assert_clean(seed: u64, report: &Report) {
    if !report.violations.is_empty() {
        println!("{}", report.log.text());
    }
    assert!(
        report.violations.is_empty(),
        "seed {seed}: {}\n{:#?}",
        report.summary(),
        report.violations
    );
}

fn on_three(seeds: RangeInclusive<u64>, steps: impl Fn(&mut Nodes<'_, '_>) -> Result<(), Stuck>) {
    for seed in crate::seeds(1, seeds) {
        run(seed, 3, Level::INFO, &steps);
    }
}

/// All nodes, in an order drawn from the seed.
fn in_any_order(nodes: &Nodes<'_, '_>) -> [NodeId; 3] {
    let mut order = ALL;
    order.rotate_left(usize::try_from(nodes.draw(3)).unwrap());
    if nodes.draw(2) == 0 {
        order.swap(1, 2);
    }
    order
}

/// Connects a client through the first of these addresses that responds. The client retries quickly, so that any long
/// delay is caused by the nodes.
async fn connect(addresses: &[String]) -> Client {
    let options = ClientOptions {
        backoff_max: Duration::from_millis(50),
        ..ClientOptions::default()
    };
    loop {
        match Client::connect_with(addresses, options.clone()).await {
            Ok(client) => return client,
            Err(_) => sleep(PAUSE).await,
        }
    }
}

/// Creates a topic with a replica on every node, unless it exists.
async fn ensure_topic(client: &Client, name: &str, partitions: i32) {
    let topic = NewTopic {
        name: name.to_owned(),
        partitions: Some(partitions),
        ..NewTopic::default()
    };
    if let Err(error) = client.create_topic(&topic).await {
        // An earlier attempt created the topic, and its response was lost.
        assert_eq!(error.code(), Some(ErrorCode::TopicAlreadyExists), "{error}");
    }
}

/// Writes a record to the first partition of a topic, which is created if needed. Returns the record's offset once the
/// whole ISR has it.
async fn write(client: Client, topic: &str, value: String) -> Offset {
    let options = ProducerOptions {
        missing: IfMissing::Create,
        ..ProducerOptions::default()
    };
    let producer = Producer::new(client, options).await.unwrap();
    let record = ProducerRecord {
        timestamp: Timestamp::from_millis(RECENT),
        value: Some(value.into()),
        ..ProducerRecord::default()
    };
    let sent = producer.send(topic, Some(FIRST), record).await.unwrap();
    sent.await.unwrap().offset.unwrap()
}

/// Reads all values in the first partition of a topic, in order.
async fn read(client: Client, topic: &str) -> Vec<Bytes> {
    let range = PartitionRange {
        topic: topic.to_owned(),
        partition: FIRST,
        start: Start::Earliest,
        stop: Stop::HighWatermark,
    };
    let opened = Fetcher::open(client, &[range], FetcherOptions::default()).await;
    let mut fetcher = opened.unwrap();
    let mut values = Vec::new();
    while let Some(record) = fetcher.next().await.unwrap() {
        values.extend(record.value);
    }
    values
}

/// Fetches the metadata of the cluster and of all topics from one node.
async fn fetch_metadata(address: String) -> Result<ClusterMetadata, ClientError> {
    let client = Client::connect(&[address]).await?;
    client.all_topics().await?;
    Ok(ClusterMetadata::clone(&client.cluster()))
}

/// Waits until these nodes return the same metadata and it meets the condition. Returns that metadata.
async fn until_metadata_agrees(
    addresses: Vec<String>,
    condition: impl Fn(&ClusterMetadata) -> bool,
) -> ClusterMetadata {
    loop {
        let mut all = Vec::new();
        for address in &addresses {
            // A node that is still starting returns no metadata.
            all.extend(fetch_metadata(address.clone()).await.ok());
        }
        let is_same = all.iter().all(|view| *view == all[0] && condition(view));
        if is_same && all.len() == addresses.len() {
            return all.swap_remove(0);
        }
        sleep(PAUSE).await;
    }
}

/// Whether the metadata lists `nodes` brokers, and every partition has a leader and an ISR of all these brokers.
fn are_in_sync(view: &ClusterMetadata, nodes: usize) -> bool {
    let partitions = view.topics.values().flat_map(|t| t.partitions.values());
    let mut partitions = partitions.map(|p| p.leader.is_some() && p.isr.len() == nodes);
    view.brokers.len() == nodes && partitions.all(|is_in_sync| is_in_sync)
}

/// The host that a line of the event log is about.
fn host(line: &str) -> &str {
    line.split_whitespace().nth(1).unwrap()
}

/// A field of a line that a node has logged.
fn field<'a>(line: &'a str, name: &str) -> Option<&'a str> {
    let (_, value) = line.split_once(&format!(" {name}="))?;
    value.split(' ').next()
}
