//! A tiered topic of the upgraded cluster. In each phase, every partition gets new records, evicts them from the local
//! disk, and must still serve all earlier records. Each release therefore adds to and reads the data that the other
//! release wrote to the object store. If the old release supports tables, the topic also has a table.

use std::path::Path;

use chronik_client::{
    Fetcher, FetcherOptions, PartitionRange, ProducerOptions, ProducerRecord, Start, Stop,
};
use chronik_types::PartitionId;
use tempfile::TempDir;

use super::security::eventually;
use super::transactions;
use crate::cli::Cli;
use crate::cluster::{Cluster, NODES, index};
use crate::load::{connect, in_time};
use crate::{Failure, Outcome, Setup};

const TOPIC: &str = "tiered";
const RESTORED: &str = "tiered-restored";
const PARTITIONS: i32 = 3;

pub(super) struct Tiering<'a> {
    /// The old release's CLI, which must work with nodes of both releases.
    old: Cli<'a>,
    _store: TempDir,
    table_store: Option<TempDir>,
    /// The values written so far, which are the same in every partition.
    written: Vec<String>,
}

impl<'a> Tiering<'a> {
    /// Configures an object store for the nodes. The caller must not have started any node yet.
    pub(super) fn configure(
        setup: &Setup,
        old: &'a Path,
        cluster: &mut Cluster,
    ) -> Result<Self, Failure> {
        let store = setup.folder("upgrade-store")?;
        let has_tables =
            crate::tools::run(std::process::Command::new(old).args(["table", "--help"])).is_ok();
        let table_store = has_tables
            .then(|| setup.folder("upgrade-tables"))
            .transpose()?;
        for id in NODES {
            let launcher = cluster.nodes.launcher_mut(index(id));
            if let Some(tables) = &table_store {
                launcher.setting(
                    "chronik.table.url",
                    format!("file://{}", tables.path().display()),
                );
            }
            launcher.setting(
                "chronik.remote.url",
                format!("file://{}", store.path().display()),
            );
            launcher.setting("chronik.remote.upload.interval.ms", "1000");
            launcher.setting("chronik.remote.restore.window.ms", "20000");
        }
        let binary = old;
        let bootstrap = cluster.bootstrap();
        Ok(Self {
            old: Cli { binary, bootstrap },
            _store: store,
            table_store,
            written: Vec::new(),
        })
    }

    pub(super) async fn check(
        &mut self,
        phase: &str,
        outcome: &mut Outcome,
    ) -> Result<(), Failure> {
        if self.written.is_empty() {
            // The transactional topic is excluded from the backup. Its transactions stay open for many upload
            // intervals, which the status would report as a lagging backup.
            self.old.run(&format!(
                "config set --topic {} chronik.remote.backup=false",
                transactions::TOPIC
            ))?;
            let configs = "-c remote.storage.enable=true -c local.retention.ms=1";
            self.old.run(&format!(
                "topic create {TOPIC} --partitions {PARTITIONS} {configs}"
            ))?;
            if self.table_store.is_some() {
                self.old
                    .run(&format!("topic alter {TOPIC} -c chronik.table=append"))?;
            }
        }
        let client = connect(&self.old.bootstrap).await?;
        let producer = chronik_client::Producer::new(client, ProducerOptions::default()).await?;
        for id in (0..PARTITIONS).map(PartitionId::new) {
            let record = ProducerRecord {
                timestamp: chronik_verify::content::now(),
                value: Some(phase.to_owned().into()),
                ..ProducerRecord::default()
            };
            let delivery = producer.send(TOPIC, Some(id), record).await?;
            delivery.await.map_err(|error| error.cause)?;
        }
        self.written.push(phase.to_owned());
        eventually(|| self.check_evicted()).await?;
        if self.table_store.is_some() {
            let status = self.old.json(&format!("table status {TOPIC} --wait 60s"))?;
            let rows = &status["tables"][0]["rows"];
            let records = self.written.len() * PARTITIONS as usize;
            outcome.check_target(
                format!("the table with {phase}"),
                "one row for each record",
                format!("{rows} rows for {records} records"),
                *rows == records,
            );
        }
        self.evaluate(TOPIC, &format!("evicted records with {phase}"), outcome)
            .await
    }

    fn check_evicted(&self) -> Result<(), Failure> {
        let described = self.old.json(&format!("topic describe {TOPIC}"))?;
        let mut partitions = described[0]["partitions"].as_array().into_iter().flatten();
        match partitions.find(|partition| partition["local_start_offset"] != self.written.len()) {
            Some(partition) => Err(Failure::new(format!("{partition} has not evicted"))),
            None => Ok(()),
        }
    }

    /// Restores the topic under another name, with the old release's command.
    pub(super) async fn restore(&self, outcome: &mut Outcome) -> Result<(), Failure> {
        self.old.run("remote status --wait 60s")?;
        self.old.run(&format!(
            "remote restore {TOPIC} --as {RESTORED} --no-groups"
        ))?;
        self.evaluate(RESTORED, "a restore of the tiered topic", outcome)
            .await
    }

    async fn evaluate(
        &self,
        topic: &str,
        what: &str,
        outcome: &mut Outcome,
    ) -> Result<(), Failure> {
        let client = connect(&self.old.bootstrap).await?;
        let mut faults = Vec::new();
        for partition in (0..PARTITIONS).map(PartitionId::new) {
            let range = [PartitionRange {
                topic: topic.to_owned(),
                partition,
                start: Start::Earliest,
                stop: Stop::HighWatermark,
            }];
            let read = async {
                let mut fetcher =
                    Fetcher::open(client.clone(), &range, FetcherOptions::default()).await?;
                let mut values = Vec::new();
                while let Some(record) = fetcher.next().await? {
                    values.push(
                        String::from_utf8_lossy(&record.value.unwrap_or_default()).into_owned(),
                    );
                }
                Ok::<_, Failure>(values)
            };
            let values = in_time("the records of a tiered partition", Box::pin(read)).await??;
            faults.extend(
                (values != self.written).then(|| format!("{topic}-{partition} has {values:?}")),
            );
        }
        let measured = if faults.is_empty() {
            format!("{} records in each partition", self.written.len())
        } else {
            faults.join("; ")
        };
        outcome.check_target(what, "all are read back", measured, faults.is_empty());
        Ok(())
    }
}
