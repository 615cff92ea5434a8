//! Transactions that stay open during the upgrade. They begin under the old release, get more records in every phase,
//! and end under the new release.

use std::collections::BTreeSet;
use std::time::Duration;

use chronik_client::{
    Client, GroupMetadata, GroupOffsets, ProducerOptions, ProducerRecord, TransactionError,
    TransactionOptions, TransactionalProducer,
};
use chronik_types::TransactionResult::{Abort, Commit};
use chronik_types::TransactionVersion::{V1, V2};
use chronik_types::{Offset, PartitionId, TransactionResult, TransactionVersion};

use super::security::eventually;
use crate::cli::Cli;
use crate::cluster::Cluster;
use crate::load::{connect, in_time};
use crate::{Failure, Outcome};

pub(super) const TOPIC: &str = "ledger";
/// The number of partitions, chosen so that each node leads one.
const PARTITIONS: i32 = 3;
/// The default of `transaction.max.timeout.ms`.
const TIMEOUT: Duration = Duration::from_secs(900);

/// The transactional ids. Each commits offsets of the group with the same name.
const TRANSACTIONS: [(&str, TransactionVersion, TransactionResult); 4] = [
    ("first-commits", V1, Commit),
    ("first-aborts", V1, Abort),
    ("second-commits", V2, Commit),
    ("second-aborts", V2, Abort),
];

pub(super) struct OpenTransactions<'a> {
    cli: Cli<'a>,
    client: Client,
    /// The producers, in the order of [`TRANSACTIONS`].
    producers: Vec<TransactionalProducer>,
    /// The values that will be committed.
    committed: BTreeSet<String>,
}

impl<'a> OpenTransactions<'a> {
    pub(super) async fn begin(cluster: &Cluster, cli: Cli<'a>) -> Result<Self, Failure> {
        cluster.create(TOPIC, PARTITIONS).await?;
        let mut producers = Vec::new();
        for (id, protocol, _) in TRANSACTIONS {
            let options = TransactionOptions {
                protocol: Some(protocol),
                timeout: TIMEOUT,
                producer: ProducerOptions::default(),
            };
            let client = connect(&cli.bootstrap).await?;
            let producer = TransactionalProducer::init(client, id, options);
            let mut producer = producer.await.map_err(failed(id))?;
            let group = GroupMetadata::standalone(id);
            let offsets = offsets();
            let sent = producer.send_offsets(&group, &offsets);
            sent.await.map_err(failed(id))?;
            producers.push(producer);
        }
        Ok(Self {
            client: connect(&cli.bootstrap).await?,
            cli,
            producers,
            committed: BTreeSet::new(),
        })
    }

    /// Adds a record for each partition to every transaction, and checks that no record is visible yet.
    pub(super) async fn extend(
        &mut self,
        phase: &str,
        outcome: &mut Outcome,
    ) -> Result<(), Failure> {
        for (producer, (id, _, result)) in self.producers.iter_mut().zip(TRANSACTIONS) {
            for partition in (0..PARTITIONS).map(PartitionId::new) {
                let value = format!("{id} to {partition} with {phase}");
                let record = ProducerRecord {
                    timestamp: chronik_verify::content::now(),
                    value: Some(value.clone().into()),
                    ..ProducerRecord::default()
                };
                let delivery = producer.send(TOPIC, partition, record).await;
                in_time(&value, delivery.map_err(failed(id))?).await??;
                self.committed.extend((result == Commit).then_some(value));
            }
        }
        let visible = self.read_committed()?.len();
        let listed = self.cli.run("txn list --state Ongoing")?;
        let open = TRANSACTIONS.iter().filter(|(id, ..)| listed.contains(id));
        let open = open.count();
        outcome.check_target(
            format!("open transactions with {phase}"),
            "all take records and stay open; read_committed sees none",
            format!("{open} open, {visible} records visible"),
            open == TRANSACTIONS.len() && visible == 0,
        );
        Ok(())
    }

    /// Commits or aborts each transaction, and checks its records and offsets.
    pub(super) async fn end(mut self, outcome: &mut Outcome) -> Result<(), Failure> {
        for (producer, (id, _, result)) in self.producers.iter_mut().zip(TRANSACTIONS) {
            let ended = match result {
                Commit => producer.commit().await,
                Abort => producer.abort().await,
            };
            ended.map_err(failed(id))?;
        }
        // A transaction completes once its markers are in all partitions.
        eventually(|| {
            let complete = "txn list --state CompleteCommit --state CompleteAbort";
            let listed = self.cli.run(complete)?;
            if TRANSACTIONS.iter().all(|(id, ..)| listed.contains(id)) {
                Ok(())
            } else {
                Err(Failure::new(format!("only these are complete: {listed}")))
            }
        })
        .await?;
        let mut read = self.read_committed()?;
        read.sort_unstable();
        outcome.check_target(
            "records of the transactions after their end",
            format!("the {} committed ones, once each", self.committed.len()),
            format!("{} records", read.len()),
            read.iter().eq(&self.committed),
        );
        for (id, _, result) in TRANSACTIONS {
            let found = self.client.group_offsets(id).await?;
            let (expected, target) = match result {
                Commit => (offsets(), "committed"),
                Abort => (GroupOffsets::new(), "none"),
            };
            let what = format!("offsets of the transaction {id}");
            outcome.check_target(what, target, format!("{found:?}"), found == expected);
        }
        Ok(())
    }

    fn read_committed(&self) -> Result<Vec<String>, Failure> {
        let words = format!("consume {TOPIC} --from-beginning --isolation-level read_committed");
        Ok(self.cli.run(&words)?.lines().map(str::to_owned).collect())
    }
}

fn offsets() -> GroupOffsets {
    GroupOffsets::from([((TOPIC.to_owned(), PartitionId::new(0)), Offset::new(5))])
}

fn failed(id: &str) -> impl FnOnce(TransactionError) -> Failure {
    move |error| Failure::new(format!("transaction {id}: {error}"))
}
