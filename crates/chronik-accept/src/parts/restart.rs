//! Kills a node that has a large log with `kill -9` under a steady load. Measures the time until the next record is
//! acknowledged, and the peak amount of data that a restart would have to replay.

use std::time::{Duration, Instant};

use bytes::Bytes;
use chronik_client::Connection;
use chronik_testkit::Reserved;
use chronik_testkit::stats::median;
use chronik_types::ErrorCode;

use super::{mib, millis};
use crate::requests::{
    GIVE_UP, PAUSE, PRODUCE, batch_of_one, connect_early, create_topic, produce_request,
};
use crate::setup::{block_on, progress};
use crate::{Failure, Outcome, Setup, Size, bench};

const START_MAX: Duration = Duration::from_secs(2);
const LAG_MAX: u64 = 128 << 20;
const PARTITIONS: i32 = 8;

/// The time between two samples of the checkpoint lag. At 20 MB/s the lag grows by 1 MB in this time.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(50);

pub(super) fn run(setup: &Setup, size: Size) -> Result<Outcome, Failure> {
    block_on(restart(setup, size))
}

async fn restart(setup: &Setup, size: Size) -> Result<Outcome, Failure> {
    let times = size.pick(5, 2_u32);
    let time = size.pick(Duration::from_secs(9), Duration::from_secs(1));
    let folder = setup.folder("restart")?;
    let at = Reserved::new()?;
    let mut node = setup.node(folder.path(), &at, &[]).start()?;
    let records = size.pick(9_765_625, 40_000);
    bench::fill(&node.kafka, "old", PARTITIONS, records).await?;
    let old_bytes = bench::value_bytes(records);
    progress(format_args!("restart: {} written", mib(old_bytes)));
    create_topic(&Connection::connect(&node.kafka).await?, "new", PARTITIONS).await?;
    let to = [bench::destination("new", PARTITIONS, 4)];
    let record = batch_of_one(0, 1024)?;
    // The steady load runs unmeasured first, because filling the log at full speed leaves a larger checkpoint lag than
    // the measured load does.
    bench::write(&node.kafka, &to, &bench::steady(size, time / 2)).await?;
    let mut taken = Vec::new();
    let mut lags = Vec::new();
    for round in 1..=times {
        let load = bench::connect(&node.kafka, &to, &bench::steady(size, GIVE_UP)).await?;
        let kill = async {
            let begun = Instant::now();
            // The duration varies, so that the kill does not always hit the same point of the three-second checkpoint
            // cycle.
            while begun.elapsed() < time + round * time / 13 {
                lags.push(node.metrics()?.sum("chronik_checkpoint_lag_bytes")?);
                tokio::time::sleep(SAMPLE_INTERVAL).await;
            }
            node.kill()?;
            Ok::<_, Failure>(())
        };
        tokio::select! {
            ended = bench::run(load) => {
                ended?;
                return Err(Failure::new("the load ended before the kill"));
            }
            killed = kill => killed?,
        }
        let begun = Instant::now();
        node = setup.node(folder.path(), &at, &[]).spawn()?;
        first_acknowledged(&at.address.to_string(), record.clone(), begun).await?;
        taken.push(begun.elapsed());
        node.wait_ready()?;
        progress(format_args!(
            "restart: {round} of {times}, {}, {} not checkpointed",
            millis(begun.elapsed()),
            mib(lags.last().copied().unwrap_or(0))
        ));
    }
    let most = lags.iter().max().copied().unwrap_or(0);
    let middle = median(&mut taken);
    let worst = taken[taken.len() - 1];
    let mut outcome = Outcome::default();
    outcome.check_target(
        format!(
            "start to first acknowledged produce after `kill -9` at {} MB/s with a log of {}, worst of {times}",
            bench::steady_rate(size) / 1_000_000,
            mib(old_bytes)
        ),
        "below 2 s",
        format!("{}, median {}", millis(worst), millis(middle)),
        worst < size.bound(START_MAX),
    );
    outcome.check_target(
        "the most that was not checkpointed during that load",
        "at most 128 MiB",
        format!("{}, {} samples", mib(most), lags.len()),
        most <= LAG_MAX,
    );
    Ok(outcome)
}

/// Produces one record, and retries until the node acknowledges it.
async fn first_acknowledged(address: &str, record: Bytes, begun: Instant) -> Result<(), Failure> {
    let connection = connect_early(address, begun).await?;
    let request = produce_request("new", 0, record);
    loop {
        let response = connection.call(&request, PRODUCE).await?;
        let mut responses = response
            .responses
            .iter()
            .flat_map(|t| &t.partition_responses);
        let error = responses
            .next()
            .and_then(|p| ErrorCode::from_code(p.error_code));
        match error {
            Some(ErrorCode::None) => return Ok(()),
            Some(error) if error.is_retriable() && begun.elapsed() < GIVE_UP => {}
            error => return Err(Failure::new(format!("Produce is answered with {error:?}"))),
        }
        tokio::time::sleep(PAUSE).await;
    }
}
