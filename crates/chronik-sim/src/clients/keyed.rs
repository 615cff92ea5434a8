//! A client that writes new versions and tombstones of a few keys to a compacted topic.
//!
//! Compaction removes all but the last record of a key. The remaining record must be the key's last acknowledged record
//! or a later record. This module therefore keeps the acknowledgements for the final check of the replicas. Out of
//! scope: a consumer of the topic.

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
/// The size of the filler after a version's number. It is large, so that segments fill and there is something to
/// compact.
const FILLER: u64 = 12 << 10;
/// The link bandwidth below which the filler shrinks in proportion to the bandwidth. At its full size, the filler
/// produces about 330 kB/s. A follower catches up only if its link is much faster than the combined write rate of all
/// topics.
const LINK_BYTES_PER_SECOND: u64 = 2_000_000;

/// A record of a key. A record without a version is a tombstone.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct KeyedRecord {
    pub(crate) offset: Offset,
    pub(crate) version: Option<Value>,
}

/// The last record of each key.
pub(crate) type LastRecords = BTreeMap<Bytes, KeyedRecord>;

/// The last acknowledged record of each key.
#[derive(Clone, Debug, Default)]
pub(crate) struct Keys(Arc<Mutex<LastRecords>>);

impl Keys {
    fn lock(&self) -> MutexGuard<'_, LastRecords> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns a snapshot of the last acknowledged record of each key.
    pub(crate) fn acknowledged(&self) -> LastRecords {
        self.lock().clone()
    }

    fn record_acknowledged(&self, key: Bytes, record: KeyedRecord) {
        let mut all = self.lock();
        let last = all.entry(key).or_insert(record);
        if record.offset > last.offset {
            *last = record;
        }
    }
}

impl Clients {
    /// Creates the topic, and writes to it until the scenario stops the clients.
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

    /// Sends the records together, and waits for their results.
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
                }) => self
                    .keys
                    .record_acknowledged(key, KeyedRecord { offset, version }),
                // The record was a duplicate from a retry, and the leader no longer knows its offset.
                Ok(_) => {}
                Err(error) => self.recorder.note(format_args!("{KEYED}: {error}")),
            }
        }
    }
}
