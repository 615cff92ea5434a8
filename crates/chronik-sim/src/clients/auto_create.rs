//! Clients of auto-created topics. They request the same missing topic from all nodes at the same moment, as producers
//! do before their first record, and write to it immediately.
//!
//! These topics are never deleted, so once one node has reported a topic, all nodes must report the same id and
//! partition count. Out of scope: large numbers of such topics, because their replicas remain for the whole run.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use chronik_client::{
    Client, ClientError, Connection, ConnectionOptions, Fetcher, FetcherOptions, IfMissing,
    PartitionRange, Producer, ProducerOptions, ProducerRecord, Start, Stop,
};
use chronik_protocol::generated as m;
use chronik_types::{PartitionId, Timestamp, TopicId};
use chronik_verify::history::Value;
use tokio::task::JoinSet;
use tokio::time::sleep;

use super::{Clients, content, value_of};

/// The maximum number of auto-created topics in a run.
const TOPICS: u64 = 6;
/// A version of Metadata that includes topic ids.
const VERSION: i16 = 12;

/// A topic's metadata as one node reports it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct ReportedTopic {
    id: TopicId,
    partitions: usize,
}

/// A topic's metadata as it was first reported, and the values that were acknowledged in the topic.
#[derive(Debug)]
struct AutoCreatedTopic {
    reported: ReportedTopic,
    written: BTreeSet<Value>,
}

/// The auto-created topics, by name.
#[derive(Clone, Debug, Default)]
pub(crate) struct AutoCreatedTopics(Arc<Mutex<BTreeMap<String, AutoCreatedTopic>>>);

impl AutoCreatedTopics {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<String, AutoCreatedTopic>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Clients {
    /// Auto-creates one topic after the other, until all exist or the scenario stops the clients.
    pub(crate) async fn auto_create_topics(self) -> turmoil::Result {
        let rng = self.rng(71);
        for number in 0..TOPICS {
            sleep(Duration::from_millis(rng.below(2_500))).await;
            if self.is_stopping() {
                break;
            }
            let mut writers = JoinSet::new();
            for (process, at) in (72..).zip(self.roster.machines()) {
                let name = format!("made-{number}");
                let writer = self.clone();
                writers.spawn(writer.write_first(process, at, name));
            }
            writers.join_all().await;
        }
        Ok(())
    }

    /// Requests the topic from one node and writes a record to the topic, and retries until both succeed.
    async fn write_first(self, process: u32, at: usize, name: String) {
        let mut tries = 0;
        while !self.is_stopping() && self.roster.contains(at) {
            tries += 1;
            let value = Value(u64::from(process) << 32 | tries);
            match self.try_first(&self.addresses[at], &name, value).await {
                Ok(()) => return,
                Err(error) => self
                    .recorder
                    .note(format_args!("{process} cannot write to {name}: {error}")),
            }
            sleep(Duration::from_millis(50)).await;
        }
    }

    async fn try_first(&self, address: &str, name: &str, value: Value) -> Result<(), ClientError> {
        let Some(reported) = self.request_metadata(address, name, true).await? else {
            return Err(ClientError::UnknownTopic(name.to_owned()));
        };
        self.compare_reported(address, name, reported);
        let options = ProducerOptions {
            delivery_timeout: Duration::from_secs(10),
            missing: IfMissing::Create,
            ..ProducerOptions::default()
        };
        let producer = Producer::new(self.connect().await, options).await?;
        let record = ProducerRecord {
            timestamp: Timestamp::from_millis(1_700_000_000_000),
            value: Some(content(value, 0)),
            ..ProducerRecord::default()
        };
        let delivery = producer.send(name, None, record).await?;
        delivery.await.map_err(|error| error.cause)?;
        if let Some(topic) = self.made.lock().get_mut(name) {
            topic.written.insert(value);
        }
        Ok(())
    }

    /// Returns a topic's metadata from one node, or `None` if the node does not know the topic.
    async fn request_metadata(
        &self,
        address: &str,
        name: &str,
        may_create: bool,
    ) -> Result<Option<ReportedTopic>, ClientError> {
        let options = ConnectionOptions {
            connect_timeout: Duration::from_millis(500),
            // A node waits up to 5 s for the controller to create the topic.
            request_timeout: Duration::from_secs(6),
            ..ConnectionOptions::default()
        };
        let connection = Connection::connect_with(address, options).await?;
        let request = m::MetadataRequest {
            topics: Some(vec![m::metadata_request::MetadataRequestTopic {
                name: Some(name.into()),
                ..Default::default()
            }]),
            allow_auto_topic_creation: may_create,
            ..Default::default()
        };
        let response = connection.call(&request, VERSION).await?;
        let topic = response
            .topics
            .first()
            .filter(|topic| topic.error_code == 0);
        Ok(topic.map(|topic| ReportedTopic {
            id: TopicId::new(topic.topic_id),
            partitions: topic.partitions.len(),
        }))
    }

    fn compare_reported(&self, address: &str, name: &str, reported: ReportedTopic) {
        let before = {
            let mut made = self.made.lock();
            let topic = made
                .entry(name.to_owned())
                .or_insert_with(|| AutoCreatedTopic {
                    reported,
                    written: BTreeSet::new(),
                });
            topic.reported
        };
        if before != reported {
            let text = format!(
                "I4: {address} reports {name} as {reported:?}, and another node {before:?}"
            );
            self.recorder.violation(text);
        }
    }

    /// Checks after all faults that every node reports the same metadata for each topic, and that the acknowledged
    /// records exist.
    pub(super) async fn check_auto_created_topics(&self, client: &Client) {
        let names: Vec<String> = self.made.lock().keys().cloned().collect();
        if names.is_empty() {
            return;
        }
        // Wait one second for the last metadata change to propagate. All nodes must then report the same metadata.
        sleep(Duration::from_secs(1)).await;
        for name in &names {
            for at in self.roster.machines() {
                let address = &self.addresses[at];
                match self.request_metadata(address, name, false).await {
                    Ok(Some(reported)) => self.compare_reported(address, name, reported),
                    Ok(None) => {
                        let text = format!("I4: {address} does not know {name}");
                        self.recorder.violation(text);
                    }
                    Err(error) => {
                        let text =
                            format!("{address} returns no metadata after the faults: {error}");
                        self.recorder.violation(text);
                    }
                }
            }
            if let Err(error) = self.read_made_topic(client, name).await {
                let text = format!("{name} cannot be read after the faults: {error}");
                self.recorder.violation(text);
            }
        }
    }

    async fn read_made_topic(&self, client: &Client, name: &str) -> Result<(), ClientError> {
        let topic = client.topic(name, IfMissing::Fail).await?;
        let range = |partition: &PartitionId| PartitionRange {
            topic: name.to_owned(),
            partition: *partition,
            start: Start::Earliest,
            stop: Stop::HighWatermark,
        };
        let ranges: Vec<_> = topic.partitions.keys().map(range).collect();
        let mut fetcher = Fetcher::open(client.clone(), &ranges, FetcherOptions::default()).await?;
        let mut read = BTreeSet::new();
        while let Some(record) = fetcher.next().await? {
            read.extend(record.value.as_ref().and_then(value_of));
        }
        let lost: Vec<Value> = match self.made.lock().get(name) {
            Some(topic) => topic.written.difference(&read).copied().collect(),
            None => Vec::new(),
        };
        if !lost.is_empty() {
            let text = format!("lost write: {name} lacks {lost:?}, which was acknowledged");
            self.recorder.violation(text);
        }
        Ok(())
    }
}
