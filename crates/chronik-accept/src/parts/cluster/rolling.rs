//! Restarts every node in turn with SIGTERM while producers and a consumer group keep running. Chronik's runs are
//! interleaved with runs on Apache Kafka.
//!
//! A failed delivery or an error from a poll counts as a client error. librdkafka's internal retries, lost connections
//! and rejoins do not. There are three producers, one for each partition, and the gap of a restart is the longest gap
//! that any of them saw.

use std::time::{Duration, Instant};

use super::kafka_comparison::KafkaComparison;
use crate::cluster::{Cluster, NODES};
use crate::latencies::Latencies;
use crate::librdkafka::{GroupConsumer, Librdkafka, Sender};
use crate::setup::{block_on, progress};
use crate::{Failure, Outcome, Setup, Size};

const WORST_MAX: Duration = Duration::from_secs(1);
const TOPIC: &str = "rolling";

/// The number of acknowledgements that each producer must get before and after each restart.
const BETWEEN: usize = 200;

pub(super) fn run(setup: &Setup, size: Size) -> Result<Outcome, Failure> {
    block_on(rolling(setup, size))
}

async fn rolling(setup: &Setup, size: Size) -> Result<Outcome, Failure> {
    let mut outcome = Outcome::default();
    let Some(client) = Librdkafka::of(setup) else {
        outcome.skip(setup, "rolling", "librdkafka is not built")?;
        return Ok(outcome);
    };
    let comparison = KafkaComparison::new(setup, size);
    let mut rolled = [RestartResults::default(), RestartResults::default()];
    for (system, _) in comparison.turns([size.pick(7, 1), 2]) {
        let cluster = Cluster::of(setup, system, TOPIC)?;
        let rolled = &mut rolled[system as usize];
        rolled.add(cluster, &client).await?;
        progress(format_args!("rolling: {system:?}: {rolled:?}"));
    }
    let [ours, kafka] = rolled;
    let restarts = ours.gaps.len();
    outcome.check_target(
        format!("errors that clients saw over {restarts} restarts"),
        "none, and every record read",
        ours.summary(),
        ours.errors.is_empty() && ours.read == ours.acknowledged,
    );
    comparison.figure(&mut outcome, kafka.gaps.len(), || kafka.summary())?;
    let gaps = Latencies::new(ours.gaps)?;
    outcome.check_target(
        format!("the longest gap over a restart, p95 of {restarts}"),
        "below 1 s, also the worst",
        gaps.summary(95),
        gaps.percentile(100) < size.bound(WORST_MAX),
    );
    comparison.compare_times(&mut outcome, 95, &gaps, kafka.gaps)?;
    Ok(outcome)
}

/// What the clients of one system saw.
#[derive(Debug, Default)]
struct RestartResults {
    gaps: Vec<Duration>,
    errors: Vec<String>,
    disconnects: usize,
    acknowledged: usize,
    read: usize,
}

impl RestartResults {
    /// Describes the errors and how many records were read.
    fn summary(&self) -> String {
        let read = self.read;
        let acknowledged = self.acknowledged;
        let first = self.errors.first().map(|e| format!(" ({e})"));
        let errors = self.errors.len();
        let first = first.unwrap_or_default();
        format!(
            "{errors}; {read} of {acknowledged} records read{first}; the consumer saw {} lost connections",
            self.disconnects
        )
    }

    /// Starts a cluster and restarts each of its nodes once.
    async fn add(&mut self, mut cluster: Cluster, client: &Librdkafka) -> Result<(), Failure> {
        cluster.start_all()?;
        cluster.wait_until_in_sync().await?;
        cluster.create(TOPIC, 3).await?;
        cluster.wait_until_in_sync().await?;
        let at = cluster.bootstrap();
        let send = |id: i32| Sender::start(client, &at, (TOPIC, id - 1), id.unsigned_abs(), &[]);
        let mut senders: Vec<Sender> = NODES.map(send).into_iter().collect::<Result<_, _>>()?;
        let consumer = GroupConsumer::start(client, &at, TOPIC, "followers")?;
        let mut restarts = Vec::new();
        for id in NODES {
            progress_all(&mut senders).await?;
            let begun = Instant::now();
            cluster.terminate(id)?;
            cluster.start(id)?;
            cluster.wait_until_in_sync().await?;
            progress_all(&mut senders).await?;
            restarts.push((begun, Instant::now()));
        }
        let mut deliveries = Vec::new();
        for sender in senders {
            deliveries.push(sender.finish().await?);
        }
        for (from, to) in restarts {
            let longest = deliveries
                .iter()
                .map(|deliveries| deliveries.gap(from, to))
                .max();
            self.gaps.extend(longest);
        }
        let acknowledged = deliveries
            .iter()
            .map(|deliveries| deliveries.acknowledged.len())
            .sum();
        let failed = deliveries.iter().flat_map(|deliveries| &deliveries.failed);
        self.errors.extend(failed.map(|(_, reason)| reason.clone()));
        let consumed = consumer.finish(acknowledged)?;
        self.errors.extend(consumed.errors);
        self.acknowledged += acknowledged;
        self.disconnects += consumed.disconnects;
        self.read += consumed.records;
        Ok(())
    }
}

async fn progress_all(senders: &mut [Sender]) -> Result<(), Failure> {
    for sender in senders {
        sender.progress(BETWEEN).await?;
    }
    Ok(())
}
