//! Versions of a few keys in a compacted topic, and tombstones among them.
//!
//! Compaction takes all but the last record of a key. Which one that is at least, the acknowledgements
//! say: they are remembered here for whoever looks at the replicas in the end.
//! Absent: anybody who reads the topic.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use chronik_client::{Delivered, Producer, ProducerOptions, ProducerRecord};
use chronik_types::{Offset, PartitionId, Timestamp};
use chronik_verify::history::Value;
use tokio::time::sleep;

use super::{Clients, content};

/// The topic. It has one partition.
pub(crate) const KEYED: &str = "keyed";
const KEYS: u64 = 10;
/// Content beyond a version's number, so that segments fill and there is something to compact.
const FILLER: u64 = 12 << 10;
/// The filler makes about 330 kB/s. On a slower link than this it shrinks in proportion, because a
/// follower catches up only if its link is well above the inflow of all topics.
const LINK_BYTES_PER_SECOND: u64 = 2_000_000;

/// A record of a key; without a version it is a tombstone.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct KeyedRecord {
    pub(crate) offset: Offset,
    pub(crate) version: Option<Value>,
}

/// The last record of each key.
pub(crate) type LastRecords = BTreeMap<Bytes, KeyedRecord>;

/// What was acknowledged.
#[derive(Clone, Debug, Default)]
pub(crate) struct Keys(Arc<Mutex<LastRecords>>);

impl Keys {
    fn lock(&self) -> MutexGuard<'_, LastRecords> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The last record of each key that was acknowledged.
    pub(crate) fn acknowledged(&self) -> LastRecords {
        self.lock().clone()
    }

    fn learn(&self, key: Bytes, record: KeyedRecord) {
        let mut all = self.lock();
        let last = all.entry(key).or_insert(record);
        if record.offset > last.offset {
            *last = record;
        }
    }
}

impl Clients {
    /// Makes the topic, and writes to it until it is told to stop.
    pub(crate) async fn write_keys(self) -> turmoil::Result {
        let configs = [
            ("cleanup.policy", "compact"),
            ("segment.bytes", "1048576"),
            ("min.cleanable.dirty.ratio", "0.1"),
        ];
        self.make_topic(KEYED, 1, &configs).await;
        let rng = self.rng(61);
        let mut version = 0;
        while !self.is_stopping() {
            let options = ProducerOptions {
                delivery_timeout: Duration::from_secs(30),
                ..ProducerOptions::default()
            };
            let producer = match Producer::new(self.connect().await, options).await {
                Ok(producer) => producer,
                Err(error) => {
                    self.recorder
                        .note(format_args!("{KEYED} has no producer: {error}"));
                    sleep(Duration::from_millis(50)).await;
                    continue;
                }
            };
            for _ in 0..10 + rng.below(50) {
                if self.is_stopping() {
                    break;
                }
                let mut versions = Vec::new();
                for _ in 0..1 + rng.below(8) {
                    version += 1;
                    let key = Bytes::from(format!("key-{}", rng.below(KEYS)));
                    versions.push((key, (rng.below(6) > 0).then_some(Value(version))));
                }
                self.write_versions(&producer, versions).await;
                sleep(Duration::from_millis(rng.below(300))).await;
            }
        }
        Ok(())
    }

    /// Writes records at once, and waits for what becomes of them.
    async fn write_versions(&self, producer: &Producer, versions: Vec<(Bytes, Option<Value>)>) {
        let link = self.settings.link_bytes_per_second.unwrap_or(u64::MAX);
        let filler = FILLER * link.min(LINK_BYTES_PER_SECOND) / LINK_BYTES_PER_SECOND;
        let mut sent = Vec::new();
        for (key, version) in versions {
            let record = ProducerRecord {
                timestamp: Timestamp::from_millis(1_700_000_000_000),
                key: Some(key.clone()),
                value: version.map(|version| content(version, filler)),
                ..ProducerRecord::default()
            };
            let partition = Some(PartitionId::new(0));
            match producer.send(KEYED, partition, record).await {
                Ok(delivery) => sent.push((key, version, delivery)),
                Err(error) => self.recorder.note(format_args!("{KEYED}: {error}")),
            }
        }
        for (key, version, delivery) in sent {
            match delivery.await {
                Ok(Delivered {
                    offset: Some(offset),
                    ..
                }) => self.keys.learn(key, KeyedRecord { offset, version }),
                // It was sent twice, and the leader has forgotten where it is.
                Ok(_) => {}
                Err(error) => self.recorder.note(format_args!("{KEYED}: {error}")),
            }
        }
    }
}
