//! Checks the table of a topic that is compacted as early as possible. The table must get a row for every record,
//! including each tombstone (I21).

use std::time::Duration;

use chronik_client::{
    Fetcher, FetcherOptions, NewTopic, PartitionRange, Producer, ProducerOptions, ProducerRecord,
    Start, Stop,
};
use chronik_types::PartitionId;

use super::system::System;
use crate::Failure;

const TOPIC: &str = "compacted-table";
const PARTITIONS: i32 = 3;
/// The topic's configuration. The table is updated less often than the log cleaner runs, so compaction would remove
/// records before they reach the table unless the broker holds compaction back.
const CONFIGS: [(&str, &str); 6] = [
    ("cleanup.policy", "compact"),
    ("segment.ms", "1"),
    ("min.cleanable.dirty.ratio", "0"),
    ("delete.retention.ms", "0"),
    ("chronik.table", "append"),
    ("chronik.table.interval.ms", "5000"),
];

pub(super) struct Table {
    acknowledged: i32,
}

impl Table {
    pub(super) async fn create(system: &System) -> Result<Self, Failure> {
        let configs = CONFIGS
            .map(|(name, value)| (name.to_owned(), value.to_owned()))
            .into();
        let topic = NewTopic {
            name: TOPIC.to_owned(),
            partitions: Some(PARTITIONS),
            replication_factor: Some(3),
            configs,
        };
        system.admin.create_topic(&topic).await?;
        Ok(Self { acknowledged: 0 })
    }

    /// Writes three records with the same key to each partition.
    pub(super) async fn write(&mut self, system: &System) -> Result<(), Failure> {
        let producer = Producer::new(system.admin.clone(), ProducerOptions::default()).await?;
        for _ in 0..3 * PARTITIONS {
            let record = ProducerRecord {
                timestamp: system.admin.clock().wall(),
                key: Some("key".into()),
                value: (self.acknowledged % 4 != 0).then(|| "value".into()),
                headers: Vec::new(),
            };
            let delivery = producer
                .send(
                    TOPIC,
                    Some(PartitionId::new(self.acknowledged % PARTITIONS)),
                    record,
                )
                .await?;
            delivery
                .await
                .map_err(|error| Failure::new(format!("cannot write to {TOPIC}: {error}")))?;
            self.acknowledged += 1;
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        Ok(())
    }

    pub(super) async fn verify(&self, system: &mut System) -> Result<(), Failure> {
        let began = system.elapsed();
        let expected = i64::from(self.acknowledged);
        let is_complete = async |system: &System| {
            let waited = system.elapsed().saturating_sub(began);
            drop(system.admin.metadata(&[]).await);
            let table = system.admin.tables(None, true).await.tables.pop();
            match table.filter(|table| {
                table
                    .lag_ms
                    .is_some_and(|lag| Duration::from_millis(lag.unsigned_abs()) < waited)
            }) {
                Some(table) if table.rows != Some(expected) || !table.gaps.is_empty() => {
                    Err(Failure::new(format!(
                        "I21: {expected} records were acknowledged: {table:?}"
                    )))
                }
                table => Ok(table.is_some()),
            }
        };
        system
            .wait_for("the table to catch up", is_complete)
            .await?;
        let is_compacted = async |system: &System| {
            let range = PartitionRange {
                topic: TOPIC.to_owned(),
                partition: PartitionId::new(0),
                start: Start::Earliest,
                stop: Stop::HighWatermark,
            };
            let mut fetcher =
                Fetcher::open(system.admin.clone(), &[range], FetcherOptions::default()).await?;
            Ok(fetcher
                .next()
                .await?
                .is_none_or(|first| first.offset.get() > 0))
        };
        system
            .wait_for("the table's topic to be compacted", is_compacted)
            .await
    }
}
