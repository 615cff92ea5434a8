//! Compares the produce throughput of topics with and without `confluent.value.schema.validation`.
//!
//! The client repeats one batch, and the topics have one replica, so that neither a serializer nor
//! replication hides the cost of the check. Each node leads one partition of both topics.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use bytes::Bytes;
use chronik_client::{Connection, NewTopic};
use chronik_protocol::{BatchBuilder, BatchIter, Codec};
use chronik_testkit::stats::median;
use chronik_types::ErrorCode;
use chronik_verify::content::{content, now};
use tokio::task::JoinSet;

use super::super::{interleaved, times};
use super::{Registry, versions};
use crate::cluster::Cluster;
use crate::load::connect;
use crate::process::Cpu;
use crate::requests::{
    FETCH, PRODUCE, check_produced, expect_no_errors, fetch_from, produce_request,
};
use crate::setup::{block_on, progress};
use crate::{Failure, Outcome, Setup, Size};

/// The minimum ratio of the throughput with the check to the throughput without it.
const THROUGHPUT_MIN: f64 = 0.95;
const PARTITIONS: i32 = 3;
const BATCH_BYTES: usize = 64 << 10;
const IN_FLIGHT: usize = 5;
/// The position of a batch's magic byte. The broker rewrites only the bytes before it.
const MAGIC_AT: usize = 16;

/// The name, value size and codec of each load.
const LOADS: [(&str, usize, Codec); 3] = [
    ("1 KiB", 1024, Codec::None),
    ("100 B", 100, Codec::None),
    ("1 KiB, lz4", 1024, Codec::Lz4),
];

/// A topic, with a connection to the leader of each partition.
struct Topic {
    name: String,
    leaders: Vec<Connection>,
}

pub(super) fn run(setup: &Setup, size: Size) -> Result<Outcome, Failure> {
    block_on(Box::pin(measure(setup, size)))
}

async fn measure(setup: &Setup, size: Size) -> Result<Outcome, Failure> {
    let registry = Registry::start(setup, size, "checking").await?;
    let cluster = &registry.cluster;
    let (pairs, batches) = size.pick((31, 200), (3, 10));
    let mut outcome = Outcome::default();
    for (subject, (load, value_bytes, codec)) in (0..).zip(LOADS) {
        let (name, id) = versions::topic_and_latest_id(subject);
        let topics = [
            Topic::create(cluster, format!("unchecked-{subject}"), false).await?,
            Topic::create(cluster, name, true).await?,
        ];
        let foreign = batch(id + 1, value_bytes, codec)?;
        topics[1].expect_refusal(&foreign).await?;
        let batch = batch(id, value_bytes, codec)?;
        let mut elapsed = [Vec::new(), Vec::new()];
        let mut cpu = [Vec::new(), Vec::new()];
        for kind in interleaved(2, pairs + 1) {
            let run = topics[kind].write(cluster, &batch, batches).await?;
            elapsed[kind].push(run.0);
            cpu[kind].push(run.1);
        }
        let admin = connect(&cluster.bootstrap()).await?;
        for topic in &topics {
            topic.read_back(&batch, (pairs + 1) * batches).await?;
            admin.delete_topic(&topic.name).await?;
        }
        let mut ratios = ratios_after_warmup(&elapsed[0], &elapsed[1]);
        progress(format_args!("checking: {load}: ratios {ratios:.2?}"));
        let ratio = median(&mut ratios);
        let low = ratios[pairs / 4];
        let high = ratios[pairs * 3 / 4];
        let megabytes = (batches * BATCH_BYTES * topics[0].leaders.len()) as f64 / 1e6;
        let rate = megabytes / median(&mut elapsed[0]).as_secs_f64();
        let cpu = median(&mut ratios_after_warmup(&cpu[1], &cpu[0]));
        outcome.check_target(
            format!("produce throughput with id checks, {load}, median of {pairs} pairs"),
            format!("at least {THROUGHPUT_MIN} of that without"),
            format!(
                "{ratio:.2} (quartiles {low:.2} and {high:.2}) of {rate:.0} MB/s, for {cpu:.2} of the CPU"
            ),
            ratio >= size.pick(THROUGHPUT_MIN, 0.2),
        );
        // Waits before the next load, because the nodes delete the topics' files in the background.
        tokio::time::sleep(size.pick(Duration::from_secs(3), Duration::ZERO)).await;
    }
    Ok(outcome)
}

/// Returns `dividends[i] / divisors[i]` for each pair of runs, in ascending order. The first pair is a warm-up and is
/// left out.
fn ratios_after_warmup(dividends: &[Duration], divisors: &[Duration]) -> Vec<f64> {
    let pairs = dividends.iter().zip(divisors).skip(1);
    let mut ratios: Vec<f64> = pairs
        .map(|(dividend, other)| times(*dividend, *other))
        .collect();
    ratios.sort_by(f64::total_cmp);
    ratios
}

/// Builds a batch whose values begin with the schema id. The second half of each value is zeros, so that it compresses.
fn batch(id: u32, value_bytes: usize, codec: Codec) -> Result<Bytes, Failure> {
    let failed = |e| Failure::new(format!("cannot encode a batch: {e}"));
    let mut builder = BatchBuilder::new(codec);
    let time = now().as_millis();
    for number in 0..(BATCH_BYTES / value_bytes) as u64 {
        let mut value = vec![0];
        value.extend(id.to_be_bytes());
        value.extend(content(0, number, value_bytes / 2));
        value.resize(value_bytes, 0);
        builder
            .push(time, None, Some(&value), &[])
            .map_err(failed)?;
    }
    builder.build().map_err(failed)
}

impl Topic {
    async fn create(cluster: &Cluster, name: String, is_checked: bool) -> Result<Self, Failure> {
        let setting = "confluent.value.schema.validation".to_owned();
        let topic = NewTopic {
            name: name.clone(),
            partitions: Some(PARTITIONS),
            replication_factor: Some(1),
            configs: vec![(setting, is_checked.to_string())],
        };
        let admin = connect(&cluster.bootstrap()).await?;
        admin.create_topic(&topic).await?;
        cluster.wait_for_topic(&name, PARTITIONS).await?;
        let views = cluster.wait_until_in_sync().await?;
        let mut leaders = Vec::new();
        for partition in 0..PARTITIONS {
            let leader = views[0].leader(&name, partition);
            let leader = leader.ok_or_else(|| Failure::new(format!("{name} has no leader")))?;
            leaders.push(Connection::connect(cluster.address(leader)).await?);
        }
        Ok(Self { name, leaders })
    }

    /// Checks that every leader rejects the batch, which proves that validation is enabled.
    async fn expect_refusal(&self, batch: &Bytes) -> Result<(), Failure> {
        for (partition, leader) in (0..).zip(&self.leaders) {
            let request = produce_request(&self.name, partition, batch.clone());
            let response = leader.call(&request, PRODUCE).await?;
            let results = response.responses.iter();
            let results = results.flat_map(|topic| &topic.partition_responses);
            let codes: Vec<i16> = results.map(|result| result.error_code).collect();
            if codes != [ErrorCode::InvalidRecord.code()] {
                return Err(Failure::new(format!(
                    "an id of another subject got the error codes {codes:?}, not INVALID_RECORD"
                )));
            }
        }
        Ok(())
    }

    /// Writes the batch `count` times to each partition. Returns the elapsed time and the nodes' CPU time.
    async fn write(
        &self,
        cluster: &Cluster,
        batch: &Bytes,
        count: usize,
    ) -> Result<(Duration, Duration), Failure> {
        let cpu = || cluster.pids().map(Cpu::of).collect::<Result<Vec<_>, _>>();
        let before = cpu()?;
        let begun = Instant::now();
        let mut writers = JoinSet::new();
        for (partition, leader) in (0..).zip(self.leaders.clone()) {
            let request = produce_request(&self.name, partition, batch.clone());
            writers.spawn(async move {
                let mut sent = VecDeque::new();
                for done in 0..count {
                    while sent.len() < IN_FLIGHT.min(count - done) {
                        sent.push_back(leader.send(&request, PRODUCE));
                    }
                    let response = sent.pop_front().expect("one was just sent");
                    check_produced(&response.await?)?;
                }
                Ok::<_, Failure>(())
            });
        }
        for result in writers.join_all().await {
            result?;
        }
        let elapsed = begun.elapsed();
        let after = cpu()?;
        let used = after.iter().zip(&before).map(|(now, then)| now.since(then));
        Ok((elapsed, used.sum()))
    }

    /// Fails unless each partition holds the batch `count` times, and nothing else.
    async fn read_back(&self, batch: &Bytes, count: usize) -> Result<(), Failure> {
        for (partition, leader) in (0..).zip(&self.leaders) {
            let failed = |what: String| Failure::new(format!("{}-{partition}: {what}", self.name));
            let mut offset = 0;
            let mut found = 0;
            loop {
                let request = fetch_from(&self.name, partition, offset, 0);
                let response = leader.call(&request, FETCH).await?;
                expect_no_errors(&response)?;
                let mut parts = response
                    .responses
                    .iter()
                    .flat_map(|topic| &topic.partitions);
                let records = parts.next().and_then(|part| part.records.as_deref());
                let records = records.unwrap_or_default();
                let before = found;
                for stored in BatchIter::new(records) {
                    let (start, header) = stored.map_err(|e| failed(e.to_string()))?;
                    if records[start + MAGIC_AT..start + header.size()] != batch[MAGIC_AT..] {
                        return Err(failed(format!("the batch at offset {offset} differs")));
                    }
                    offset = header.next_offset();
                    found += 1;
                }
                if found == before {
                    break;
                }
            }
            if found != count {
                return Err(failed(format!("{found} batches instead of {count}")));
            }
        }
        Ok(())
    }
}
