//! One node cannot reach the store while transactions span all nodes. A restore must show each transaction whole or not
//! at all (I18). The clocks agree, because the restore's cut tolerates only a small skew.

use std::collections::BTreeMap;
use std::error::Error;
use std::time::Duration;

use bytes::Bytes;
use chronik_client::{
    Client, Fetcher, FetcherOptions, NewTopic, PartitionRange, ProducerRecord, Start, Stop,
    TransactionOptions, TransactionalProducer,
};
use chronik_import::{
    CopyProgress, Observer, Restore, RestoreOptions, SecurityPlan, SettingsPlan, Source,
};
use chronik_types::{IsolationLevel, PartitionId};
use tokio::time::sleep;

use crate::backup::{Period, SimStore};
use crate::steered::Nodes;
use crate::world::Stuck;

const TOPIC: &str = "ledger";
const RESTORED: &str = "restored";
const PARTITIONS: i32 = 3;

struct Quiet;

impl Observer for Quiet {
    fn notice(&self, _: &str) {}

    fn warning(&self, _: &str) {}

    fn copying(&self, _: &CopyProgress) {}

    fn verifying(&self, _: usize, _: usize) {}
}

pub(super) fn run_steps(nodes: &mut Nodes<'_, '_>, seed: u64) -> Result<(), Stuck> {
    let store = SimStore::draw(seed, &nodes.world.recorder);
    store.set_healed(true);
    for machine in &nodes.world.machines {
        machine.host.set_store(store.clone());
        machine.host.set_skew(0);
    }
    nodes.start_all()?;
    let addresses = nodes.addresses();
    for name in ["a", "b"] {
        let addresses = addresses.clone();
        nodes.begin(async move {
            while Box::pin(write(&addresses, name)).await.is_err() {
                sleep(Duration::from_millis(200)).await;
            }
        });
    }
    nodes.run_for(Duration::from_millis(3_000 + nodes.draw(1_000)))?;
    if nodes.draw(4) > 0 {
        store.script(
            usize::try_from(nodes.draw(3)).unwrap_or(0),
            Some(Period::Down),
        );
    }
    nodes.run_for(Duration::from_millis(nodes.draw(3_000)))?;
    let counts = nodes.run_client("I12: the restore does not end", async move {
        Box::pin(restore(&addresses, &store))
            .await
            .map_err(|error| error.to_string())
    })?;
    let counts = counts.map_err(|error| Stuck(format!("I18: the restore fails: {error}")))?;
    let recorder = &nodes.world.recorder;
    if counts.is_empty() {
        recorder.violation("I18: the restore shows no transaction");
    }
    if let Some((value, count)) = counts.iter().find(|(_, count)| **count != PARTITIONS) {
        recorder.violation(format_args!(
            "I18: the restore shows {count} of the {PARTITIONS} records of {value:?}"
        ));
    }
    Ok(())
}

/// Commits transactions until one fails. Each writes its own value to every partition.
async fn write(addresses: &[String], name: &str) -> Result<(), Box<dyn Error>> {
    let client = Client::connect(addresses).await?;
    let topic = NewTopic {
        name: TOPIC.to_owned(),
        partitions: Some(PARTITIONS),
        ..NewTopic::default()
    };
    client.create_missing_topics(&[topic]).await?;
    let clock = client.clock().clone();
    let mut producer =
        TransactionalProducer::init(client, name, TransactionOptions::default()).await?;
    let partitions: Vec<_> = (0..PARTITIONS)
        .map(|id| (TOPIC.to_owned(), PartitionId::new(id)))
        .collect();
    loop {
        let record = ProducerRecord {
            value: Some(format!("{name} at {:?}", clock.now()).into()),
            ..ProducerRecord::default()
        };
        producer.add_partitions(&partitions).await?;
        for (topic, partition) in &partitions {
            drop(producer.send(topic, *partition, record.clone()).await?);
        }
        producer.commit().await?;
        sleep(Duration::from_millis(150)).await;
    }
}

/// Restores the topic, and counts how often a `read_committed` consumer gets each value.
async fn restore(
    addresses: &[String],
    store: &SimStore,
) -> Result<BTreeMap<Option<Bytes>, i32>, Box<dyn Error>> {
    let client = Client::connect(addresses).await?;
    let options = RestoreOptions {
        rename: Some(RESTORED.to_owned()),
        ..RestoreOptions::default()
    };
    let mut restore = Restore::open(
        &store.for_clients(),
        &Source::default(),
        client.clone(),
        &Quiet,
    )
    .await?;
    let plan = restore.plan(&options).await?;
    restore
        .run(
            &plan,
            &SecurityPlan::default(),
            &SettingsPlan::default(),
            &options,
        )
        .await?;
    let range = |id| PartitionRange {
        topic: RESTORED.to_owned(),
        partition: PartitionId::new(id),
        start: Start::Earliest,
        stop: Stop::HighWatermark,
    };
    let ranges: Vec<_> = (0..PARTITIONS).map(range).collect();
    let options = FetcherOptions {
        isolation: IsolationLevel::ReadCommitted,
        ..FetcherOptions::default()
    };
    let mut fetcher = Fetcher::open(client, &ranges, options).await?;
    let mut counts = BTreeMap::new();
    while let Some(record) = fetcher.next().await? {
        *counts.entry(record.value).or_default() += 1;
    }
    Ok(counts)
}
