//! Restarts every node in turn with SIGTERM while producers and a consumer group keep running. Chronik's runs are
//! interleaved with runs on Apache Kafka.
//!
//! A failed delivery or an error from a poll counts as a client error. librdkafka's internal retries, lost connections
//! and rejoins do not. There are three producers, one for each partition, and the gap of a restart is the longest gap
//! that any of them saw.

use std::time::{Duration, Instant};

use super::beside::Beside;
use crate::cluster::{Cluster, NODES};
use crate::latencies::Latencies;
use crate::librdkafka::{Follower, Librdkafka, Sender};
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
    let beside = Beside::new(setup, size);
    let mut rolled = [Rolled::default(), Rolled::default()];
    for (system, _) in beside.turns([size.pick(7, 1), 2]) {
        let cluster = Cluster::of(setup, system, TOPIC)?;
        let rolled = &mut rolled[system as usize];
        rolled.add(cluster, &client).await?;
        progress(format_args!("rolling: {system:?}: {rolled:?}"));
    }
    let [ours, kafka] = rolled;
    let restarts = ours.gaps.len();
    outcome.judge(
        format!("errors that clients saw over {restarts} restarts"),
        "none, and every record read",
        ours.told(),
        ours.errors.is_empty() && ours.read == ours.acknowledged,
    );
    beside.figure(&mut outcome, kafka.gaps.len(), || kafka.told())?;
    let gaps = Latencies::new(ours.gaps)?;
    outcome.judge(
        format!("the longest gap over a restart, p95 of {restarts}"),
        "below 1 s, also the worst",
        gaps.told(95),
        gaps.percentile(100) < size.bound(WORST_MAX),
    );
    beside.judge(&mut outcome, 95, &gaps, kafka.gaps)?;
    Ok(outcome)
}

/// What the clients of one system saw.
#[derive(Debug, Default)]
struct Rolled {
    gaps: Vec<Duration>,
    errors: Vec<String>,
    disconnects: usize,
    acknowledged: usize,
    read: usize,
}

impl Rolled {
    /// Describes the errors and how many records were read.
    fn told(&self) -> String {
        let (read, acknowledged) = (self.read, self.acknowledged);
        let first = self.errors.first().map(|e| format!(" ({e})"));
        let (errors, first) = (self.errors.len(), first.unwrap_or_default());
        format!(
            "{errors}; {read} of {acknowledged} records read{first}; the consumer was told of {} lost connections",
            self.disconnects
        )
    }

    /// Starts a cluster and restarts each of its nodes once.
    async fn add(&mut self, mut cluster: Cluster, client: &Librdkafka) -> Result<(), Failure> {
        cluster.start_all()?;
        cluster.whole().await?;
        cluster.create(TOPIC, 3).await?;
        cluster.whole().await?;
        let at = cluster.bootstrap();
        let send = |id: i32| Sender::start(client, &at, (TOPIC, id - 1), id.unsigned_abs(), &[]);
        let mut senders: Vec<Sender> = NODES.map(send).into_iter().collect::<Result<_, _>>()?;
        let follower = Follower::start(client, &at, TOPIC, "followers")?;
        let mut restarts = Vec::new();
        for id in NODES {
            progress_all(&mut senders).await?;
            let begun = Instant::now();
            cluster.terminate(id)?;
            cluster.start(id)?;
            cluster.whole().await?;
            progress_all(&mut senders).await?;
            restarts.push((begun, Instant::now()));
        }
        let mut heard = Vec::new();
        for sender in senders {
            heard.push(sender.finish().await?);
        }
        for (from, to) in restarts {
            let longest = heard.iter().map(|heard| heard.gap(from, to)).max();
            self.gaps.extend(longest);
        }
        let acknowledged = heard.iter().map(|heard| heard.acknowledged.len()).sum();
        let failed = heard.iter().flat_map(|heard| &heard.failed);
        self.errors.extend(failed.map(|(_, reason)| reason.clone()));
        let followed = follower.finish(acknowledged)?;
        self.errors.extend(followed.errors);
        self.acknowledged += acknowledged;
        self.disconnects += followed.disconnects;
        self.read += followed.records;
        Ok(())
    }
}

async fn progress_all(senders: &mut [Sender]) -> Result<(), Failure> {
    for sender in senders {
        sender.progress(BETWEEN).await?;
    }
    Ok(())
}
