//! The scenarios of `docs/scenarios.md` by name, on simulated nodes.
//!
//! All times are virtual and follow from the seed: a limit is kept in every run, or in none.

mod classes;
mod clients;
mod distance;
mod metadata;
mod operations;
mod quorum;
mod sick_disk;
mod start;

use std::ops::RangeInclusive;
use std::time::Duration;

use bytes::Bytes;
use chronik_client::{
    Client, ClientError, ClientOptions, Cluster as Told, Fetcher, FetcherOptions, IfMissing,
    NewTopic, PartitionRange, Producer, ProducerOptions, ProducerRecord, Start, Stop,
};
use chronik_sim::steered::{self, Nodes};
use chronik_sim::{Report, Stuck};
use chronik_types::{ErrorCode, NodeId, Offset, PartitionId, Timestamp};
use tokio::time::sleep;
use tracing::Level;

const ALL: [NodeId; 3] = [NodeId::new(1), NodeId::new(2), NodeId::new(3)];
const FIRST: PartitionId = PartitionId::new(0);
/// When simulations begin, in milliseconds since 1970: no retention minds such a record.
const RECENT: i64 = 1_700_000_000_000;
/// Between two looks at something that changes by itself.
const PAUSE: Duration = Duration::from_millis(10);

/// Runs the steps with one node or three; whatever is promised has to hold.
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

/// All nodes in an order from the seed.
fn in_any_order(nodes: &Nodes<'_, '_>) -> [NodeId; 3] {
    let mut order = ALL;
    order.rotate_left(usize::try_from(nodes.draw(3)).unwrap());
    if nodes.draw(2) == 0 {
        order.swap(1, 2);
    }
    order
}

/// A client that reaches the cluster through the first of these that answers. It asks again soon, so
/// that what takes long is the nodes' doing.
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

/// Makes a topic with as many replicas as there are nodes.
async fn make(client: &Client, name: &str, partitions: i32) {
    let topic = NewTopic {
        name: name.to_owned(),
        partitions: Some(partitions),
        ..NewTopic::default()
    };
    if let Err(error) = client.create_topic(&topic).await {
        // An earlier try has made it, and its answer was lost.
        assert_eq!(error.code(), Some(ErrorCode::TopicAlreadyExists), "{error}");
    }
}

/// Writes to the first partition of a topic, which is made if need be. Where the record is, once all
/// replicas in sync have it.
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

/// All values in the first partition of a topic, in their order.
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

/// What a node tells of the cluster and of all topics.
async fn tell(address: String) -> Result<Told, ClientError> {
    let client = Client::connect(&[address]).await?;
    client.all_topics().await?;
    Ok(Told::clone(&client.cluster()))
}

/// What these nodes tell, as soon as it is the same and as it should be.
async fn all_tell(addresses: Vec<String>, is_so: impl Fn(&Told) -> bool) -> Told {
    loop {
        let mut all = Vec::new();
        for address in &addresses {
            // Who is only starting tells nothing yet.
            all.extend(tell(address.clone()).await.ok());
        }
        let is_same = all.iter().all(|told| *told == all[0] && is_so(told));
        if is_same && all.len() == addresses.len() {
            return all.swap_remove(0);
        }
        sleep(PAUSE).await;
    }
}

/// Whether so many nodes are there, and in sync with every partition.
fn are_in_sync(told: &Told, nodes: usize) -> bool {
    let partitions = told.topics.values().flat_map(|t| t.partitions.values());
    let mut partitions = partitions.map(|p| p.leader.is_some() && p.isr.len() == nodes);
    told.brokers.len() == nodes && partitions.all(|is_so| is_so)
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
