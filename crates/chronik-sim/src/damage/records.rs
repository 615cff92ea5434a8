//! The records of a damage run. Numbered values are written to two topics. In the uncompacted topic they are mixed with
//! aborted transactions, and in the compacted topic with records that compaction removes.

use std::error::Error;
use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use chronik_client::{
    Client, ClientError, ClientOptions, Fetcher, FetcherOptions, NewTopic, PartitionRange,
    Producer, ProducerOptions, ProducerRecord, Start, Stop, TransactionalProducer,
};
use chronik_types::{IsolationLevel, Offset, PartitionId, Timestamp};

use crate::machine::wall_millis;
use crate::steered::Nodes;
use crate::world::Stuck;

pub(super) const PLAIN: &str = "plain";
pub(super) const KEYED: &str = "keyed";
const PARTITION: PartitionId = PartitionId::new(0);
const SUPERSEDED: &str = "superseded";
const PER_ROUND: usize = 3;

/// The records that were acknowledged so far.
pub(super) struct Records {
    count: usize,
}

impl Records {
    pub(super) fn create(
        nodes: &mut Nodes<'_, '_>,
        replication_factor: Option<i16>,
        setting: Option<(&'static str, &'static str)>,
    ) -> Result<Self, Stuck> {
        let addresses = nodes.addresses();
        let created = nodes.run_client("the topics are not created", async move {
            let client = connect(&addresses).await;
            for (name, policy) in [(PLAIN, "delete"), (KEYED, "compact")] {
                let configs = [
                    ("cleanup.policy", policy),
                    ("internal.segment.bytes", "4096"),
                    ("index.interval.bytes", "512"),
                    ("min.cleanable.dirty.ratio", "0"),
                ];
                let configs = configs
                    .into_iter()
                    .chain(setting)
                    .map(|(name, value)| (name.to_owned(), value.to_owned()))
                    .collect();
                client
                    .create_topic(&NewTopic {
                        name: name.to_owned(),
                        partitions: Some(1),
                        replication_factor,
                        configs,
                    })
                    .await?;
            }
            Ok::<_, ClientError>(())
        });
        created?.map_err(|error| Stuck(error.to_string()))?;
        Ok(Self { count: 0 })
    }

    /// Writes `rounds` rounds of records. Each round fills most of a segment in both topics.
    pub(super) fn write(&mut self, nodes: &mut Nodes<'_, '_>, rounds: usize) -> Result<(), Stuck> {
        let numbers = self.count..self.count + rounds * PER_ROUND;
        self.count = numbers.end;
        let written = nodes.run_client(
            "I12: records are not acknowledged",
            write(nodes.addresses(), numbers),
        )?;
        written.map_err(|error| Stuck(format!("a write fails: {error}")))
    }

    /// Reads both topics from the start, and checks that they hold exactly the acknowledged records. Only retriable
    /// errors are tolerated.
    pub(super) fn check(&self, nodes: &mut Nodes<'_, '_>) -> Result<(), Stuck> {
        let expected: Vec<_> = (0..self.count).map(value).collect();
        for topic in [PLAIN, KEYED] {
            let values: Vec<_> = stored(nodes, topic)?
                .into_iter()
                .map(|(_, value)| value)
                .collect();
            if values != expected {
                let starts: Vec<_> = values
                    .iter()
                    .map(|value| value.slice(..value.len().min(3)))
                    .collect();
                return Err(Stuck(format!(
                    "I1: {} records were acknowledged, and {topic} has {starts:?}",
                    self.count
                )));
            }
        }
        Ok(())
    }
}

/// Reads the committed values of a topic, with their offsets.
pub(super) fn stored(
    nodes: &mut Nodes<'_, '_>,
    topic: &'static str,
) -> Result<Vec<(Offset, Bytes)>, Stuck> {
    let addresses = nodes.addresses();
    let read = nodes.run_client("I12: a topic cannot be read", async move {
        loop {
            match read(connect(&addresses).await, topic).await {
                Err(error) if error.is_retriable() => {
                    tokio::time::sleep(Duration::from_millis(50)).await
                }
                read => return read,
            }
        }
    })?;
    read.map_err(|error| Stuck(format!("I2: a consumer of {topic} fails: {error}")))
}

fn value(number: usize) -> Bytes {
    format!("{number:03}").repeat(300).into()
}

fn record(key: String, value: Bytes) -> ProducerRecord {
    ProducerRecord {
        timestamp: Timestamp::from_millis(wall_millis()),
        key: Some(key.into()),
        value: Some(value),
        ..ProducerRecord::default()
    }
}

pub(super) async fn connect(addresses: &[String]) -> Client {
    let options = ClientOptions {
        backoff_max: Duration::from_millis(50),
        ..ClientOptions::default()
    };
    loop {
        match Client::connect_with(addresses, options.clone()).await {
            Ok(client) => return client,
            Err(_) => tokio::time::sleep(options.backoff_max).await,
        }
    }
}

/// Writes the numbered records. The first call of a run also writes aborted transactions between them.
async fn write(addresses: Vec<String>, numbers: Range<usize>) -> Result<(), Box<dyn Error>> {
    let client = connect(&addresses).await;
    let producer = Producer::new(client.clone(), ProducerOptions::default()).await?;
    let mut aborting = None;
    if numbers.start == 0 {
        aborting = Some(TransactionalProducer::init(client, "aborting", Default::default()).await?);
    }
    for number in numbers {
        if let Some(aborting) = aborting.as_mut().filter(|_| number % PER_ROUND == 0) {
            drop(
                aborting
                    .send(PLAIN, PARTITION, record(String::new(), "aborted".into()))
                    .await?,
            );
            aborting.abort().await?;
        }
        let numbered = record(number.to_string(), value(number));
        for (topic, record) in [
            (PLAIN, numbered.clone()),
            (KEYED, numbered),
            (KEYED, record(SUPERSEDED.to_owned(), SUPERSEDED.into())),
        ] {
            producer
                .send(topic, Some(PARTITION), record)
                .await?
                .await
                .map_err(|error| error.cause)?;
        }
    }
    Ok(())
}

async fn read(client: Client, topic: &str) -> Result<Vec<(Offset, Bytes)>, ClientError> {
    let range = [PartitionRange {
        topic: topic.to_owned(),
        partition: PARTITION,
        start: Start::Earliest,
        stop: Stop::HighWatermark,
    }];
    let options = FetcherOptions {
        isolation: IsolationLevel::ReadCommitted,
        ..FetcherOptions::default()
    };
    let mut fetcher = Fetcher::open(client, &range, options).await?;
    let mut values = Vec::new();
    while let Some(record) = fetcher.next().await? {
        values.extend(
            record
                .value
                .filter(|value| value != SUPERSEDED)
                .map(|value| (record.offset, value)),
        );
    }
    Ok(values)
}
