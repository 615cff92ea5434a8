//! A topic that undergoes every kind of change at once, during all faults. It is compacted, loses its oldest records,
//! changes its durability, moves between nodes and allows unclean elections.
//!
//! Each of these features has its own tests, but bugs appear where two of them interact with replication. Out of scope:
//! a consumer of the topic. Its replicas are compared at the end.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use chronik_client::{
    Acks, ClientError, ConfigChange, Connection, Producer, ProducerOptions, ProducerRecord,
};
use chronik_io::Rng;
use chronik_protocol::Record;
use chronik_protocol::generated::alter_partition_reassignments_request::{
    AlterPartitionReassignmentsRequest, ReassignablePartition, ReassignableTopic,
};
use chronik_types::{Offset, PartitionId, Timestamp};
use chronik_verify::history::Value;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::{Clients, PARTITIONS, content, partitions};
use crate::machine::{node_at, wall_millis};
use crate::machine_fault::{coin, millis};

pub(crate) const RESTLESS: &str = "restless";
/// There are so few keys that compaction leaves gaps, within batches and between them.
const KEYS: u64 = 12;
/// The partition that is hardly ever written to.
const IDLE: PartitionId = PartitionId::new(2);
/// The time after which a step is abandoned for the next one.
const STEP_TIMEOUT: Duration = Duration::from_secs(3);

/// The records that were acknowledged with `acks=all`.
#[derive(Clone, Debug, Default)]
pub(crate) struct Restless(Arc<Mutex<Vec<(PartitionId, Record)>>>);

impl Restless {
    fn lock(&self) -> MutexGuard<'_, Vec<(PartitionId, Record)>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn acknowledged(&self, partition: PartitionId) -> Vec<Record> {
        let all = self.lock();
        let there = all.iter().filter(|(at, _)| *at == partition);
        there.map(|(_, record)| record.clone()).collect()
    }
}

impl Clients {
    /// Creates the topic, and keeps writing to it, reconfiguring it and reassigning it until the scenario stops the
    /// clients.
    pub(crate) async fn churn_topic(self) -> turmoil::Result {
        let configs = [
            ("cleanup.policy", "compact,delete"),
            ("segment.ms", "500"),
            ("min.cleanable.dirty.ratio", "0.1"),
            ("unclean.leader.election.enable", "true"),
        ];
        self.make_topic(RESTLESS, PARTITIONS, &configs).await;
        let mut operators = JoinSet::new();
        for (process, partition) in (81..).zip(partitions()) {
            operators.spawn(self.clone().operate(self.rng(process), partition));
        }
        operators.join_all().await;
        Ok(())
    }

    async fn operate(self, rng: Rng, partition: PartitionId) {
        while !self.is_stopping() {
            let step = async {
                match rng.below(12) {
                    0 => self.reconfigure(&rng).await,
                    1 => self.reassign(&rng, partition).await,
                    // This partition stays mostly idle. If a node fails to propagate a change, replicating a new record
                    // would hide that failure.
                    _ if partition == IDLE && rng.below(30) > 0 => Ok(()),
                    _ => self.write_some(&rng, partition).await,
                }
            };
            if let Ok(Err(error)) = timeout(STEP_TIMEOUT, Box::pin(step)).await {
                self.recorder
                    .note(format_args!("{RESTLESS}-{partition}: {error}"));
            }
            sleep(millis(&rng, 0, 500)).await;
        }
    }

    async fn reconfigure(&self, rng: &Rng) -> Result<(), ClientError> {
        let (name, values) = match rng.below(4) {
            0 => ("min.insync.replicas", ["1", "2"]),
            1 | 2 if self.has_memory_topics => {
                ("chronik.durability", ["quorum-fsync", "quorum-memory"])
            }
            _ => ("cleanup.policy", ["compact,delete", "delete"]),
        };
        let value = values[usize::from(coin(rng))];
        self.recorder
            .note(format_args!("{RESTLESS} is to have {name}={value}"));
        let change = [ConfigChange::Set(name.to_owned(), value.to_owned())];
        self.connect()
            .await
            .alter_topic_configs(RESTLESS, &change)
            .await
    }

    /// Reassigns the partition to two or three nodes, or cancels a reassignment in progress.
    async fn reassign(&self, rng: &Rng, partition: PartitionId) -> Result<(), ClientError> {
        let machines = self.roster.machines();
        let any = || usize::try_from(rng.below(machines.len() as u64)).unwrap_or(0);
        let nodes = machines.iter().map(|at| node_at(*at).get()).cycle();
        let nodes = nodes.skip(any()).take(2 + usize::from(coin(rng)));
        let replicas = (rng.below(5) > 0).then(|| nodes.collect());
        self.recorder.note(format_args!(
            "{RESTLESS}-{partition} is to move to {replicas:?}"
        ));
        let request = AlterPartitionReassignmentsRequest {
            topics: vec![ReassignableTopic {
                name: RESTLESS.into(),
                partitions: vec![ReassignablePartition {
                    partition_index: partition.get(),
                    replicas,
                }],
            }],
            ..Default::default()
        };
        let connection = Connection::connect(&self.addresses[machines[any()]]).await?;
        connection.call(&request, 0).await.map(drop)
    }

    /// Sends several records together, so that they share a batch. Sometimes also deletes earlier records with
    /// DeleteRecords.
    async fn write_some(&self, rng: &Rng, partition: PartitionId) -> Result<(), ClientError> {
        let client = self.connect().await;
        let is_safe = coin(rng);
        let options = ProducerOptions {
            acks: if is_safe { Acks::All } else { Acks::Leader },
            // Only some producers are idempotent, because compaction keeps an idempotent producer's last batch and so
            // leaves no gap there.
            idempotent: is_safe && coin(rng),
            delivery_timeout: STEP_TIMEOUT,
            ..ProducerOptions::default()
        };
        let producer = Producer::new(client.clone(), options).await?;
        let mut sent = Vec::new();
        for _ in 0..=rng.below(6) {
            let record = ProducerRecord {
                timestamp: Timestamp::from_millis(wall_millis()),
                key: Some(Bytes::from(format!("key-{}", rng.below(KEYS)))),
                value: (rng.below(6) > 0).then(|| content(Value(rng.next_u64()), 0)),
                ..ProducerRecord::default()
            };
            let delivery = producer.send(RESTLESS, Some(partition), record.clone());
            sent.push((delivery.await?, record));
        }
        let mut end = 0;
        for (delivery, record) in sent {
            let offset = delivery.await.map_err(|error| error.cause)?.offset;
            let Some(offset) = offset.filter(|_| is_safe) else {
                continue;
            };
            end = offset.next().get();
            let record = Record {
                offset: offset.get(),
                timestamp: record.timestamp.as_millis(),
                key: record.key,
                value: record.value,
                headers: Vec::new(),
            };
            self.restless.lock().push((partition, record));
        }
        let start = end - i64::try_from(rng.below(8).pow(2)).unwrap_or(0);
        if start > 0 && rng.below(8) == 0 {
            self.recorder.note(format_args!(
                "{RESTLESS}-{partition} is to begin at {start}"
            ));
            client
                .delete_records(RESTLESS, partition, Some(Offset::new(start)))
                .await?;
        }
        Ok(())
    }
}
