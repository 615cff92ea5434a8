//! An admin client that keeps working during faults. It creates topics, writes to them, deletes their oldest records
//! and deletes them. A topic name may be reused.
//!
//! The history checker uses a different topic, from which nothing is ever deleted.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use chronik_client::{
    Acks, Client, ClientError, NewTopic, Producer, ProducerOptions, ProducerRecord,
};
use chronik_io::Rng;
use chronik_types::{ErrorCode, Offset, PartitionId, Timestamp};
use tokio::time::sleep;

use super::Clients;

/// The number of names for the short-lived topics.
const NAMES: u64 = 5;
/// The size of a record. It is large, so that segments fill and retention has something to delete.
const RECORD_BYTES: usize = 12 << 10;

/// Whether each topic exists, or `None` if that is unknown.
#[derive(Clone, Debug, Default)]
pub(crate) struct ShortLivedTopics(Arc<Mutex<BTreeMap<String, Option<bool>>>>);

impl ShortLivedTopics {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<String, Option<bool>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Clients {
    /// Creates, writes to and deletes topics until the scenario stops the clients.
    pub(crate) async fn cycle_short_lived_topics(self) -> turmoil::Result {
        let rng = self.rng(51);
        while !self.is_stopping() {
            let name = format!("more-{}", rng.below(NAMES));
            let exists = self.short_lived_topics.lock().get(&name).copied().flatten();
            match (exists, rng.below(4)) {
                (Some(true), 0) => self.delete(&name).await,
                (Some(true), _) => {
                    if let Err(error) = self.write_and_trim(&name, &rng).await {
                        self.recorder
                            .note(format_args!("cannot write to or trim {name}: {error}"));
                    }
                }
                (_, kind) => {
                    let is_synced = kind % 2 == 0 || !self.has_memory_topics;
                    self.create(&name, is_synced).await;
                }
            }
            sleep(Duration::from_millis(rng.below(800))).await;
        }
        Ok(())
    }

    async fn create(&self, name: &str, is_synced: bool) {
        let durability = if is_synced {
            "quorum-fsync"
        } else {
            "quorum-memory"
        };
        let settings = [
            ("segment.bytes", "1048576"),
            ("retention.bytes", "1048576"),
            ("chronik.durability", durability),
        ];
        let topic = NewTopic {
            name: name.to_owned(),
            partitions: Some(1),
            replication_factor: Some(self.replicas),
            configs: settings.map(|(k, v)| (k.to_owned(), v.to_owned())).into(),
        };
        let created = self.connect().await.create_topic(&topic).await.map(drop);
        self.record_result(name, true, ErrorCode::TopicAlreadyExists, created);
    }

    async fn delete(&self, name: &str) {
        let deleted = self.connect().await.delete_topic(name).await;
        self.record_result(name, false, ErrorCode::UnknownTopicOrPartition, deleted);
    }

    /// Records the result of creating or deleting a topic. `already` is the error code which means that an earlier
    /// attempt succeeded.
    fn record_result(
        &self,
        name: &str,
        exists: bool,
        already: ErrorCode,
        result: Result<(), ClientError>,
    ) {
        let what = if exists { "created" } else { "deleted" };
        let known = match result {
            Ok(()) => Some(exists),
            Err(error) if error.code() == Some(already) => Some(exists),
            Err(error) => {
                let text = format!("{name} may not be {what}: {error}");
                self.recorder.note(text);
                None
            }
        };
        if known.is_some() {
            self.recorder.note(format_args!("{name} is {what}"));
        }
        self.short_lived_topics
            .lock()
            .insert(name.to_owned(), known);
    }

    async fn write_and_trim(&self, name: &str, rng: &Rng) -> Result<(), ClientError> {
        let client = self.connect().await;
        // Some writes use `acks=1`. With a small ISR their records may exist only on the leader, and are then truncated
        // when another replica becomes the leader.
        let is_safe = rng.below(2) == 0;
        let options = ProducerOptions {
            acks: if is_safe { Acks::All } else { Acks::Leader },
            idempotent: is_safe,
            delivery_timeout: Duration::from_secs(5),
            ..ProducerOptions::default()
        };
        let producer = Producer::new(client.clone(), options).await?;
        let partition = PartitionId::new(0);
        // The records are sent together, so that batches hold several records and a log may begin inside a batch.
        let mut sent = Vec::new();
        for _ in 0..1 + rng.below(8) {
            let record = ProducerRecord {
                timestamp: Timestamp::from_millis(1_700_000_000_000),
                value: Some(Bytes::from(vec![b'u'; RECORD_BYTES])),
                ..ProducerRecord::default()
            };
            sent.push(producer.send(name, Some(partition), record).await?);
        }
        let mut end = None;
        for delivery in sent {
            let delivered = delivery.await.map_err(|error| error.cause)?;
            end = delivered.offset.map(Offset::next).or(end);
        }
        if let Some(end) = end.filter(|_| rng.below(3) == 0) {
            let back = i64::try_from(rng.below(6)).unwrap_or(0);
            let upto = Offset::new((end.get() - back).max(0));
            let start = client.delete_records(name, partition, Some(upto)).await?;
            self.recorder
                .note(format_args!("{name} begins at {start} now"));
        }
        Ok(())
    }

    /// Checks that the created topics exist and that the deleted topics do not.
    pub(super) async fn check_short_lived_topics(&self, client: &Client) {
        let there = match client.all_topics().await {
            Ok(there) => there,
            Err(error) => {
                let text = format!("no topics after the faults: {error}");
                return self.recorder.violation(text);
            }
        };
        for (name, known) in &*self.short_lived_topics.lock() {
            if known.is_some_and(|exists| exists != there.contains_key(name)) {
                let text = format!(
                    "I4: the nodes disagree with the client on whether {name} exists (expected {known:?})"
                );
                self.recorder.violation(text);
            }
        }
    }
}
