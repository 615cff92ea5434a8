//! Measures how long a killed node takes to serve every group's committed offsets again, and how long an offset commit
//! takes.
//!
//! A start is timed from `exec` until every partition of `__consumer_offsets` has returned a correct response. For each
//! partition, one client tries to connect every millisecond. The client then requests all offsets of one group, and
//! retries until the coordinator is ready. The offsets must match what was committed.

mod commit_load;

use std::time::{Duration, Instant};

use chronik_client::{Client, Connection};
use chronik_testkit::stats::median;
use chronik_testkit::{Node, Reserved};

use super::{is_within, mib, millis};
use crate::committed::{
    PARTITIONS, SHARDS, TOPIC, commit, commit_all, count_correct_offsets, one_of_each_shard,
    wait_for_correct_offsets,
};
use crate::process::resident_bytes;
use crate::requests::create_topic;
use crate::setup::{block_on, progress};
use crate::{Failure, Outcome, Setup, Size};

const LOAD_MAX: Duration = Duration::from_secs(1);
const GROUP_COMMITS_MAX: u32 = 2;

const COMMITS_PER_SECOND: u32 = 500;

pub(super) fn run(setup: &Setup, size: Size) -> Result<Outcome, Failure> {
    block_on(offsets(setup, size))
}

async fn offsets(setup: &Setup, size: Size) -> Result<Outcome, Failure> {
    let groups = size.pick(10_000, 400);
    let times = size.pick(5, 2);
    let folder = setup.folder("offsets")?;
    let at = Reserved::new()?;
    let mut node = setup.node(folder.path(), &at, &[]).start()?;
    let first = Connection::connect(&node.kafka).await?;
    create_topic(&first, TOPIC, PARTITIONS).await?;
    // This request creates `__consumer_offsets` if it does not exist.
    Client::connect(std::slice::from_ref(&node.kafka))
        .await?
        .group_offsets("0")
        .await?;
    let all: Vec<i32> = (0..groups).collect();
    commit_all(&node.kafka, &all).await?;
    let requested = one_of_each_shard(&all).into_iter();
    let requested: Vec<_> = requested
        .map(|group| (group, at.address.to_string()))
        .collect();
    if requested.len() != SHARDS.unsigned_abs() as usize {
        return Err(Failure::new(
            "too few groups to cover every partition of __consumer_offsets",
        ));
    }
    progress(format_args!("offsets: {} committed", groups * PARTITIONS));
    let mut taken = Vec::new();
    for time in 1..=times {
        node.kill()?;
        let begun = Instant::now();
        node = setup.node(folder.path(), &at, &[]).spawn()?;
        wait_for_correct_offsets(&requested, begun).await?;
        taken.push(begun.elapsed());
        node.wait_ready()?;
        progress(format_args!(
            "offsets: {time} of {times}, {}",
            millis(taken[time - 1])
        ));
    }
    let middle = median(&mut taken);
    let worst = taken[times - 1];
    let memory = resident_bytes(node.pid())?;
    let right = count_correct_offsets(&node.kafka, &all).await?;
    let mut outcome = Outcome::default();
    outcome.check_target(
        format!(
            "start after `kill -9` to the first right OffsetFetch of every partition of `__consumer_offsets`, {} \
             offsets, median of {times}",
            groups * PARTITIONS
        ),
        "at most 1 s",
        format!("{}, worst {}", millis(middle), millis(worst)),
        middle <= size.bound(LOAD_MAX),
    );
    outcome.check_target(
        "offsets that are what was committed, after that",
        "all",
        format!("{right} of {}", groups * PARTITIONS),
        right == groups * PARTITIONS,
    );
    outcome.figure("memory of the node with them", mib(memory));
    commits(&node, size, groups, &mut outcome).await?;
    node.terminate()?;
    Ok(outcome)
}

/// Commits offsets at a moderate rate, and compares their latency with that of the node's journal group commits in the
/// same period.
async fn commits(
    node: &Node,
    size: Size,
    groups: i32,
    outcome: &mut Outcome,
) -> Result<(), Failure> {
    let times = size.pick(5, 1);
    let time = size.pick(Duration::from_secs(10), Duration::from_secs(2));
    let one = move |number: u32| {
        let group = (number % groups.unsigned_abs()) as i32;
        commit(group, [(number % 100) as i32])
    };
    let percent = size.percentile();
    let mut measured = Vec::new();
    for _ in 0..times {
        let before = node.metrics()?;
        let latencies = commit_load::measure(&node.kafka, COMMITS_PER_SECOND, time, one).await?;
        let after = node.metrics()?;
        let share = percent as f64 / 100.0;
        let window = after.quantile_since(&before, "chronik_journal_sync_seconds", share)?;
        let p50 = latencies.percentile(50);
        let checked = latencies.percentile(percent);
        measured.push((super::times(checked, window), checked, window, p50));
    }
    measured.sort_by(|a, b| a.0.total_cmp(&b.0));
    let (windows, checked, window, p50) = measured[times / 2];
    outcome.check_target(
        format!("OffsetCommit p{percent}, {COMMITS_PER_SECOND} a second, median of {times}"),
        "at most two journal windows",
        format!(
            "{} are {windows:.2} windows of {} (p{percent}); p50 {}",
            millis(checked),
            millis(window),
            millis(p50)
        ),
        is_within(size, checked, GROUP_COMMITS_MAX, window),
    );
    Ok(())
}
