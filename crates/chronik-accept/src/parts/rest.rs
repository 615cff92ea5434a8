//! Measures the resident memory of an idle node, both empty and with a million records.

use std::time::Duration;

use chronik_testkit::Reserved;
use chronik_testkit::stats::median;

use super::mib;
use crate::process::resident_bytes;
use crate::setup::{block_on, progress};
use crate::{Failure, Outcome, SLACK, Setup, Size, bench};

pub(super) const EMPTY_MAX: u64 = 25 << 20;
pub(super) const EMPTY_TARGET: &str = "below 25 MiB; the goal is 20";
const FILLED_MAX: u64 = 32 << 20;

pub(super) fn run(setup: &Setup, size: Size) -> Result<Outcome, Failure> {
    block_on(rest(setup, size))
}

async fn rest(setup: &Setup, size: Size) -> Result<Outcome, Failure> {
    let times = size.pick(5, 1);
    let idle = size.pick(Duration::from_secs(30), Duration::from_secs(2));
    let slack = u64::from(size.pick(1, SLACK));
    let mut outcome = Outcome::default();
    let mut empty = Vec::new();
    for time in 1..=times {
        let folder = setup.folder("rest")?;
        empty.push(at_rest(setup, folder.path(), idle).await?);
        progress(format_args!("rest: empty, {time} of {times}"));
    }
    let empty = median(&mut empty);
    outcome.check_target(
        format!(
            "VmRSS {} s after start, empty, median of {times}",
            idle.as_secs()
        ),
        EMPTY_TARGET,
        mib(empty),
        empty < EMPTY_MAX * slack,
    );
    let folder = setup.folder("rest")?;
    let at = Reserved::new()?;
    let node = setup.node(folder.path(), &at, &[]).start()?;
    let records = size.pick(1_000_000, 20_000);
    bench::fill(&node.kafka, "million", 16, records).await?;
    node.terminate()?;
    let mut filled = Vec::new();
    for time in 1..=times {
        filled.push(at_rest(setup, folder.path(), idle).await?);
        progress(format_args!("rest: filled, {time} of {times}"));
    }
    let filled = median(&mut filled);
    outcome.check_target(
        format!("the same with {records} records of 1 KiB, after a restart"),
        "below 32 MiB",
        mib(filled),
        filled < FILLED_MAX * slack,
    );
    Ok(outcome)
}

/// Starts a node with default settings, leaves it idle, and returns its resident memory.
async fn at_rest(setup: &Setup, data: &std::path::Path, idle: Duration) -> Result<u64, Failure> {
    let at = Reserved::new()?;
    let node = setup.node(data, &at, &[]).start()?;
    tokio::time::sleep(idle).await;
    let bytes = resident_bytes(node.pid())?;
    node.terminate()?;
    Ok(bytes)
}
