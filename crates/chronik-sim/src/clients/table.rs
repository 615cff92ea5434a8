//! Transactional writers of a compacted topic, and a model of the topic's expected final contents.
//!
//! Most keys are written once and deleted at most once, so that no later record hides a replica's mistake.
//! Transactional ids and groups change often, so that the internal topics get tombstones too.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use chronik_client::{
    ConfigChange, GroupMetadata, GroupOffsets, ProducerOptions, ProducerRecord, TransactionOptions,
    TransactionalProducer,
};
use chronik_io::Rng;
use chronik_types::{CONSUMER_OFFSETS, Offset, PartitionId, TRANSACTION_STATE, Timestamp};
use tokio::task::JoinSet;
use tokio::time::sleep;

use super::{Clients, KEYED};
use crate::machine::wall_millis;
use crate::machine_fault::millis;

const FIRST: PartitionId = PartitionId::new(0);
const WRITERS: u32 = 3;
/// With these settings, tombstones and markers become removable within a second.
const EAGER_CLEANUP: [(&str, &str); 3] = [
    ("segment.ms", "200"),
    ("min.cleanable.dirty.ratio", "0.01"),
    ("delete.retention.ms", "50"),
];

/// The possible final values of each key, where `None` means deleted. A key without an entry must be absent.
pub(crate) type Outcomes = BTreeMap<Bytes, BTreeSet<Option<Bytes>>>;

type Write = (Bytes, Option<Bytes>);

/// The writers and their model. The handle is cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct Table {
    clients: Clients,
    model: Arc<Mutex<Outcomes>>,
}

impl Table {
    pub(crate) fn new(clients: &Clients) -> Self {
        Self {
            clients: clients.clone(),
            model: Arc::default(),
        }
    }

    pub(crate) fn model(&self) -> MutexGuard<'_, Outcomes> {
        self.model.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) async fn create_topic(self) -> turmoil::Result {
        let configs = [&EAGER_CLEANUP[..], &[("cleanup.policy", "compact")]].concat();
        self.clients.make_topic(KEYED, 1, &configs).await;
        Ok(())
    }

    /// Creates a compacted topic with the default `min.cleanable.dirty.ratio`. A transactional producer then
    /// commits one record per transaction, cycling through four keys, until the scenario sets `stopping`.
    pub(crate) async fn write_small_transactions(self) -> turmoil::Result {
        let configs = [
            EAGER_CLEANUP[0],
            EAGER_CLEANUP[2],
            ("cleanup.policy", "compact"),
        ];
        self.clients.make_topic(KEYED, 1, &configs).await;
        let options = TransactionOptions {
            protocol: None,
            timeout: Duration::from_secs(10),
            producer: ProducerOptions::default(),
        };
        let client = self.clients.connect().await;
        let mut producer = TransactionalProducer::init(client, "small", options).await?;
        for key in ["a", "b", "c", "d"]
            .into_iter()
            .cycle()
            .take_while(|_| !self.clients.is_stopping())
        {
            let record = ProducerRecord {
                timestamp: Timestamp::from_millis(wall_millis()),
                key: Some(key.into()),
                value: Some("1".into()),
                ..ProducerRecord::default()
            };
            drop(producer.send(KEYED, FIRST, record).await?);
            producer.commit().await?;
        }
        Ok(())
    }

    /// Applies the same clean-up settings to the internal topics, once the writers' requests have created them.
    pub(crate) async fn configure_internal_topics(self) -> turmoil::Result {
        let client = self.clients.connect().await;
        let changes =
            EAGER_CLEANUP.map(|(name, value)| ConfigChange::Set(name.into(), value.into()));
        for topic in [TRANSACTION_STATE, CONSUMER_OFFSETS] {
            while !self.clients.is_stopping()
                && client.alter_topic_configs(topic, &changes).await.is_err()
            {
                sleep(Duration::from_millis(100)).await;
            }
        }
        Ok(())
    }

    /// Runs the transactional producers until the scenario sets `stopping`.
    pub(crate) async fn write(self) -> turmoil::Result {
        let mut writers = JoinSet::new();
        for process in 1..=WRITERS {
            let writer = TableWriter {
                rng: self.clients.rng(process),
                table: self.clone(),
                process,
                transactions: 0,
                live: Vec::new(),
            };
            writers.spawn(Box::pin(writer.run()));
        }
        writers.join_all().await;
        Ok(())
    }
}

/// A producer that writes its own set of keys, one transaction after the other.
struct TableWriter {
    table: Table,
    process: u32,
    rng: Rng,
    transactions: u32,
    /// The keys that this writer has committed and not deleted.
    live: Vec<Bytes>,
}

impl TableWriter {
    async fn run(mut self) {
        let clients = self.table.clients.clone();
        let client = clients.connect().await;
        while !clients.is_stopping() {
            let id = format!("table-{}-{}", self.process, self.transactions);
            let options = TransactionOptions {
                protocol: None,
                timeout: Duration::from_secs(2),
                producer: ProducerOptions {
                    delivery_timeout: Duration::from_secs(3),
                    ..ProducerOptions::default()
                },
            };
            let Ok(mut producer) = TransactionalProducer::init(client.clone(), &id, options).await
            else {
                sleep(Duration::from_millis(50)).await;
                continue;
            };
            for _ in 0..=self.rng.below(8) {
                if clients.is_stopping() || self.transact(&mut producer, &id).await.is_none() {
                    break;
                }
            }
        }
    }

    /// Runs one transaction. Returns `None` if the producer is no longer usable, in which case its open transaction
    /// times out.
    async fn transact(&mut self, producer: &mut TransactionalProducer, group: &str) -> Option<()> {
        let (writes, commits) = self.plan();
        for (key, value) in writes.clone() {
            let record = ProducerRecord {
                timestamp: Timestamp::from_millis(wall_millis()),
                key: Some(key),
                value,
                ..ProducerRecord::default()
            };
            drop(producer.send(KEYED, FIRST, record).await.ok()?);
        }
        let offset = Offset::new(self.transactions.into());
        let offsets = GroupOffsets::from([((KEYED.to_owned(), FIRST), offset)]);
        let group = GroupMetadata::standalone(group);
        producer.send_offsets(&group, &offsets).await.ok()?;
        producer.flush().await;
        // The pause keeps transactions open, so that most faults hit an open transaction.
        sleep(millis(&self.rng, 0, self.table.clients.pause_max)).await;
        if !commits {
            return producer.abort().await.ok();
        }
        let is_committed = producer.commit().await.is_ok();
        let mut model = self.table.model();
        for (key, value) in writes {
            if is_committed && value.is_some() && key.starts_with(b"once") {
                self.live.push(key.clone());
            }
            let outcomes = model.entry(key).or_insert_with(|| BTreeSet::from([None]));
            if is_committed {
                outcomes.clear();
            }
            outcomes.insert(value);
        }
        is_committed.then_some(())
    }

    /// Chooses the records of the next transaction, and whether it commits.
    fn plan(&mut self) -> (Vec<Write>, bool) {
        self.transactions += 1;
        let process = self.process;
        let number = self.transactions;
        let value = Some(Bytes::from(format!("value-{number}")));
        let mut writes = vec![(format!("often-{process}").into(), value.clone())];
        // Some transactions write no `once-` key. Compaction can then remove all their records and leave only the
        // transaction marker.
        if self.rng.below(4) > 0 {
            writes.push((format!("once-{process}-{number}").into(), value));
        }
        if self.live.len() > 3 && self.rng.below(2) == 0 {
            writes.push((self.live.remove(0), None));
        }
        (writes, self.rng.below(2) == 0)
    }
}
