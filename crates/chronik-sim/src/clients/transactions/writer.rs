//! A writer of transactions that misbehaves in every way that a broker has to survive.

use std::sync::atomic::Ordering;
use std::time::Duration;

use chronik_client::{Client, Connection, NewTopic, ProducerIdentity, ProducerRecord};
use chronik_io::Rng;
use chronik_protocol::generated::EndTxnRequest;
use chronik_types::{ErrorCode, TransactionResult, TransactionVersion};
use chronik_verify::Workload;
use chronik_verify::transactions::{OpenTransaction, RecordedProducer};
use tokio::sync::watch;
use tokio::time::sleep;

use super::{FIRST, TRANSACTION_TIMEOUT, TRANSACTIONAL_ID_PREFIX, TransactionClients};
use crate::machine_fault::{coin, millis};
use crate::recorder::Recorder;

pub(super) struct TransactionWriter {
    shared: TransactionClients,
    client: Client,
    producer: RecordedProducer,
    /// The producer whose records race with an abort. It always uses transaction protocol 1, in which only the
    /// partition leader's verification guard rejects a record that arrives after the abort.
    racer: RecordedProducer,
    topics: Vec<Workload>,
    rng: Rng,
    /// The number of transactional ids that this writer has abandoned.
    ids_used: u32,
}

impl TransactionWriter {
    pub(super) async fn connect(shared: TransactionClients, process: u32) -> Self {
        let client = shared.clients.connect().await;
        let input = &shared.workload.input;
        let topics = [input, input, input, &shared.compacted, &shared.expiring];
        Self {
            producer: shared.producer(client.clone(), process),
            racer: shared.producer(client.clone(), 20 + 2 * process),
            topics: topics.map(Workload::clone).into(),
            rng: shared.clients.rng(process),
            ids_used: 0,
            client,
            shared,
        }
    }

    pub(super) async fn run(mut self, stop: watch::Receiver<bool>) {
        while !*stop.borrow() {
            if self.shared.is_racing.load(Ordering::Relaxed) && self.rng.below(3) > 0 {
                std::mem::swap(&mut self.producer, &mut self.racer);
                Box::pin(self.race_with_abort()).await;
                // A late record may have opened a hanging transaction. The next abort with the same transactional id
                // would end that transaction too and hide the bug, so the writer switches to a new id.
                self.switch_id(TRANSACTION_TIMEOUT);
                std::mem::swap(&mut self.producer, &mut self.racer);
                continue;
            }
            match self.rng.below(30) {
                0 => Box::pin(self.outlast_timeout()).await,
                1 | 2 => Box::pin(self.repeat_end_late()).await,
                3 | 4 => Box::pin(self.race_with_abort()).await,
                5 => Box::pin(self.delete_topic()).await,
                _ => Box::pin(self.write()).await,
            };
            sleep(millis(&self.rng, 0, self.shared.clients.pause_max)).await;
        }
    }

    async fn write(&mut self) -> Option<()> {
        let interval = millis(&self.rng, 0, 40) * u32::from(coin(&self.rng));
        let mut transaction = self.producer.begin().await?;
        transaction
            .send_some(&self.topics, &self.rng, interval)
            .await;
        transaction.end_at_random(&self.topics[0], &self.rng).await;
        Some(())
    }

    fn switch_id(&mut self, timeout: Duration) {
        self.ids_used += 1;
        let id = format!(
            "{TRANSACTIONAL_ID_PREFIX}{}-{}",
            self.producer.process(),
            self.ids_used
        );
        self.producer.switch_to(id, timeout);
    }

    /// Abandons a transaction together with its transactional id, or commits the transaction at about the time at which
    /// it expires.
    async fn outlast_timeout(&mut self) -> Option<()> {
        let timeout = millis(&self.rng, 100, 500);
        self.switch_id(timeout);
        if let Some(mut transaction) = self.producer.begin().await {
            let expiry = sleep(timeout - Duration::from_millis(20) + millis(&self.rng, 0, 60));
            transaction
                .send_some(&self.topics, &self.rng, Duration::ZERO)
                .await;
            if transaction.flush().await && coin(&self.rng) {
                expiry.await;
                transaction.end(TransactionResult::Commit).await;
            }
        }
        self.switch_id(TRANSACTION_TIMEOUT);
        Some(())
    }

    /// Sends a duplicate of one transaction's EndTxn on an old connection during the next transaction.
    async fn repeat_end_late(&mut self) -> Option<()> {
        let old = self.connect_to_coordinator().await?;
        let topics = &self.topics;
        let rng = &self.rng;
        let is_commit = rng.below(4) > 0;
        let result = TransactionResult::from_committed(is_commit);
        let mut first = self.producer.begin().await?;
        first.send_some(topics, rng, Duration::ZERO).await;
        let (identity, protocol) = sender_of(&mut first);
        first.end(result).await.filter(|ended| *ended == result)?;
        if protocol == TransactionVersion::V1 {
            // The repetition, with which a client continues after it has given up the old connection.
            let new = self.connect_to_coordinator().await?;
            new.end(identity, protocol, result).await.then_some(())?;
            (new.address == old.address).then_some(())?;
        }
        let topics = &self.topics;
        let rng = &self.rng;
        let mut second = self.producer.begin().await?;
        second.send_some(topics, rng, Duration::ZERO).await;
        second.flush().await;
        old.end(identity, protocol, result).await;
        second.send_some(topics, rng, Duration::ZERO).await;
        second
            .end(TransactionResult::from_committed(!is_commit))
            .await;
        Some(())
    }

    /// Sends an abort on a second connection, so that the abort can overtake the transaction's first record in each
    /// partition, or the verification of that record.
    async fn race_with_abort(&mut self) -> Option<()> {
        let other = self.connect_to_coordinator().await?;
        let input = &self.topics[0];
        let rng = &self.rng;
        let mut transaction = self.producer.begin().await?;
        let partitions = input.partitions().map(|id| (input.topic.clone(), id));
        let partitions: Vec<_> = partitions.collect();
        let added = transaction.producer().add_partitions(&partitions);
        added.await.ok()?;
        let (identity, protocol) = sender_of(&mut transaction);
        let (abort_delay, send_delay) = match rng.below(4) {
            0 => (Duration::ZERO, millis(rng, 0, 60)),
            _ => (millis(rng, 0, 20), Duration::ZERO),
        };
        let abort = async {
            sleep(abort_delay).await;
            other
                .end(identity, protocol, TransactionResult::Abort)
                .await;
        };
        let send = async {
            sleep(send_delay).await;
            for partition in input.partitions() {
                transaction.send(input, partition).await;
            }
            transaction.flush().await;
        };
        tokio::join!(biased; abort, send);
        Some(())
    }

    /// Deletes one of the transaction's topics before the commit.
    async fn delete_topic(&mut self) -> Option<()> {
        let topic = NewTopic {
            name: format!("doomed-{}", self.producer.process()),
            partitions: Some(1),
            replication_factor: Some(2),
            configs: Vec::new(),
        };
        match self.client.create_topic(&topic).await {
            Err(error) if error.code() != Some(ErrorCode::TopicAlreadyExists) => return None,
            _ => {}
        }
        let mut transaction = self.producer.begin().await?;
        let record = ProducerRecord {
            timestamp: (self.topics[0].wall_clock)(),
            ..ProducerRecord::default()
        };
        if let Ok(delivery) = transaction
            .producer()
            .send(&topic.name, FIRST, record)
            .await
        {
            // The result is ignored, because the client refuses to commit after a failed send.
            let _ = delivery.await;
        }
        transaction
            .send_some(&self.topics, &self.rng, Duration::ZERO)
            .await;
        let delay = millis(&self.rng, 0, 60);
        let end = async {
            sleep(delay).await;
            transaction.end(TransactionResult::Commit).await
        };
        let (deleted, ended) = tokio::join!(biased; self.client.delete_topic(&topic.name), end);
        let text = format!(
            "{} is deleted in a transaction: {deleted:?}, {ended:?}",
            topic.name
        );
        self.shared.clients.recorder.note(text);
        Some(())
    }

    async fn connect_to_coordinator(&mut self) -> Option<SideConnection> {
        let id = self.producer.transactional_id().to_owned();
        let connected = async {
            self.producer.initialise().await.ok()?;
            let address = self
                .client
                .describe_transaction(&id)
                .await
                .ok()??
                .coordinator;
            let options = self.client.options().connection.clone();
            let connection = Connection::connect_with(&address, options).await.ok()?;
            Some((address, connection))
        };
        let Some((address, connection)) = connected.await else {
            sleep(Duration::from_millis(100)).await;
            return None;
        };
        Some(SideConnection {
            address,
            connection,
            transactional_id: id,
            recorder: self.shared.clients.recorder.clone(),
        })
    }
}

fn sender_of(transaction: &mut OpenTransaction<'_>) -> (ProducerIdentity, TransactionVersion) {
    let producer = transaction.producer();
    (producer.identity(), producer.protocol())
}

/// A second connection to a producer's coordinator, for requests that bypass the producer.
struct SideConnection {
    address: String,
    connection: Connection,
    transactional_id: String,
    recorder: Recorder,
}

impl SideConnection {
    /// Returns whether the request has succeeded.
    async fn end(
        &self,
        identity: ProducerIdentity,
        protocol: TransactionVersion,
        result: TransactionResult,
    ) -> bool {
        let request = EndTxnRequest {
            transactional_id: self.transactional_id.as_str().into(),
            producer_id: identity.id.get(),
            producer_epoch: identity.epoch.get(),
            committed: result.is_commit(),
        };
        let version = match protocol {
            TransactionVersion::V1 => 3,
            TransactionVersion::V2 => 5,
        };
        let response = self.connection.call(&request, version).await;
        let code = response.map(|response| ErrorCode::from_code(response.error_code));
        self.recorder.note(format_args!(
            "{}: {result:?} of {}/{} on another connection: {code:?}",
            self.transactional_id, identity.id, identity.epoch
        ));
        matches!(code, Ok(Some(ErrorCode::None)))
    }
}
