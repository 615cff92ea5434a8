//! An aged cluster: checks whether any cost grows with the data that the cluster has accumulated, and whether a
//! producer on another topic is affected.
//!
//! One cluster grows in three stages, and is measured after each stage. In the first stage, all data is at a tenth of
//! its full size. In the second stage, only the large log grows to its full size. In the third stage, all data is at
//! its full size.
//!
//! - `growth`: the data that the cluster holds, and how it is created.
//! - `sending`: sends requests in bulk.
//! - `queries`, `operations`: the measurements.
//! - `costs`: compares the measurements between sizes.
//! - `steady`: the producer on another topic.
//! - `saturator`: a load on the disk and all processors.

mod costs;
mod growth;
mod operations;
mod queries;
mod saturator;
mod sending;
mod steady;

use std::path::PathBuf;
use std::time::{Duration, Instant};

use self::costs::Costs;
use self::growth::Age;
use self::sending::RETRY_PAUSE;
use self::steady::Steady;
use super::{Part, mib, millis};
use crate::cli::Cli;
use crate::cluster::{Cluster, NODES, System, View, index};
use crate::disk::available_bytes;
use crate::load::{connect, in_time};
use crate::process::resident_bytes;
use crate::setup::{block_on, progress};
use crate::{Failure, Outcome, Setup, Size};

pub(super) const PARTS: &[Part] = &[Part {
    name: "aged",
    about: "costs at a tenth and at full size, beside a steady producer",
    run,
}];

pub(super) const NOTES: &str = "\
Three nodes share one machine. The large log and the partition with the producer ids have two replicas,
and all others three. Each cost is given at a tenth of the size and at full size; those of a restart also
with only the large log at full size. A constant cost may double. A cost that is proportional to what is
listed, loaded or moved may double per item, plus twice its noise floor. A constant cost below its floor
counts as that floor.

";

/// These topics have two replicas each, on [`LEADER`] and [`FOLLOWER`].
const LARGE: &str = "large";
const PRODUCERS: &str = "producers";
/// This topic has one replica, on [`LEADER`].
const LOCAL: &str = "local";
const STEADY: &str = "steady";

/// The node that is restarted and measured.
const LEADER: i32 = 1;
const FOLLOWER: i32 = 2;
/// The node that never stops.
const WITNESS: i32 = 3;

/// The throttle for replica moves. With the default, moving the large log would take more than three minutes.
const MOVE_BYTES_PER_SECOND: &str = "250000000";
/// A small disk reserve, because the three nodes share one disk and the default would keep a GiB of it unused.
const DISK_RESERVE_BYTES: &str = "67108864";
const SCALE_MIN: f64 = 0.01;
const SATURATED_START_MAX: Duration = Duration::from_secs(20);

/// The cluster, and what it holds.
struct Aged<'a> {
    setup: &'a Setup,
    cluster: Cluster,
    scale: f64,
    age: Age,
}

fn run(setup: &Setup, size: Size) -> Result<Outcome, Failure> {
    let scale = setup.scale.unwrap_or_else(|| size.pick(1.0, SCALE_MIN));
    if !(SCALE_MIN..=1.0).contains(&scale) {
        let reason = format!("the scale must be from {SCALE_MIN} to 1");
        return Err(Failure::new(reason));
    }
    block_on(Box::pin(measure(setup, size, scale)))
}

async fn measure(setup: &Setup, size: Size, scale: f64) -> Result<Outcome, Failure> {
    let mut tenth = Age::at(scale / 10.0);
    let mut full = Age::at(scale);
    if let Some(megabytes) = setup.log_megabytes {
        full.log_bytes = u64::from(megabytes) * 1_000_000;
        tenth.log_bytes = full.log_bytes / 10;
    }
    check_disk_space(setup, full)?;
    let mut aged = Aged::start(setup, scale).await?;
    let mut outcome = Outcome::default();
    outcome.figure("full size", full.to_string());

    aged.grow(tenth).await?;
    let at_tenth = aged.measure_all().await?;

    let log_bytes = full.log_bytes;
    aged.grow(Age { log_bytes, ..tenth }).await?;
    let steady = aged.start_steady().await?;
    let mut with_log = Costs::default();
    aged.restart_and_truncate(&steady, &mut with_log).await?;
    drop(steady);

    aged.grow(full).await?;
    let saturated = aged.restart_saturated().await?;
    let at_full = aged.measure_all().await?;

    costs::evaluate(&mut outcome, size, [&at_tenth, &with_log, &at_full]);
    outcome.check_target(
        "start after `kill -9` with a cold page cache, beside a process that saturates disk and CPU",
        "at most 20 s",
        millis(saturated),
        saturated <= size.bound(SATURATED_START_MAX),
    );
    let memory = resident_bytes(aged.pid()?)?;
    outcome.figure("memory of the restarted node at full size", mib(memory));
    Ok(outcome)
}

/// Checks the free disk space up front, so that the run fails at once instead of after minutes.
fn check_disk_space(setup: &Setup, full: Age) -> Result<(), Failure> {
    let needed = full.disk_bytes();
    let available = available_bytes(&setup.work)?;
    if needed <= available {
        return Ok(());
    }
    Err(Failure::new(format!(
        "the run needs {} of disk space, and {} has {}; free some, or lower --log-megabytes by {}",
        mib(needed),
        setup.work.display(),
        mib(available),
        (needed - available).div_ceil(2_000_000)
    )))
}

impl<'a> Aged<'a> {
    async fn start(setup: &'a Setup, scale: f64) -> Result<Self, Failure> {
        let mut cluster = Cluster::of(setup, System::Chronik, "aged")?;
        for id in NODES {
            let launcher = cluster.nodes.launcher_mut(index(id));
            launcher.setting("chronik.moves.bytes.per.second", MOVE_BYTES_PER_SECOND);
            launcher.setting("chronik.disk.reserve.bytes", DISK_RESERVE_BYTES);
            launcher.setting("auto.leader.rebalance.enable", "false");
        }
        cluster.start_all()?;
        cluster.wait_until_in_sync().await?;
        let aged = Self {
            setup,
            cluster,
            scale,
            age: Age::default(),
        };
        aged.create_topics().await?;
        Ok(aged)
    }

    async fn measure_all(&mut self) -> Result<Costs, Failure> {
        let steady = self.start_steady().await?;
        let mut costs = Costs::default();
        self.query(&mut costs).await?;
        costs.gap("list and describe requests", steady.take_gap().await?);
        self.write_beside_producers(&mut costs).await?;
        let gap = steady.take_gap().await?;
        costs.gap("writes to the partition with the producer ids", gap);
        self.restart_and_truncate(&steady, &mut costs).await?;
        self.move_replicas(&mut costs).await?;
        costs.gap("the moves", steady.take_gap().await?);
        Ok(costs)
    }

    async fn start_steady(&self) -> Result<Steady, Failure> {
        progress("measuring");
        Steady::start(self.cluster.bootstrap(), STEADY).await
    }

    /// Waits until all replicas are in sync, and the preferred replicas are the leaders.
    async fn settle(&self) -> Result<(), Failure> {
        let client = connect(self.cluster.address(WITNESS)).await?;
        let leads = |view: &View| {
            let mut topics = [LARGE, PRODUCERS, LOCAL].into_iter();
            topics.all(|topic| view.leader(topic, 0) == Some(LEADER))
        };
        self.cluster.wait_until_in_sync().await?;
        let led = async {
            loop {
                // The election is repeated, because it may fail, or a busy node may lose its leaderships again.
                let elected = client.elect_leaders(false, None).await;
                if self.cluster.wait_until_in_sync().await?.iter().all(leads) && elected.is_ok() {
                    return Ok(());
                }
                tokio::time::sleep(RETRY_PAUSE).await;
            }
        };
        in_time("the preferred replicas to lead", led).await?
    }

    /// Starts [`LEADER`], and returns the time until it is ready.
    fn start_leader(&mut self) -> Result<Duration, Failure> {
        let begun = Instant::now();
        self.cluster.nodes.start(index(LEADER))?;
        Ok(begun.elapsed())
    }

    /// The process id of [`LEADER`].
    fn pid(&self) -> Result<u32, Failure> {
        Ok(self.cluster.nodes.node(index(LEADER))?.pid())
    }

    fn data_dir(&self, node: i32) -> PathBuf {
        self.cluster.folder().join(format!("node-{node}"))
    }

    fn cli(&self) -> Cli<'a> {
        Cli {
            binary: self.setup.chronik(),
            bootstrap: self.cluster.bootstrap(),
        }
    }

    /// Scales a byte count of the full-size run to this run's scale. The result is at least `least`.
    fn scaled(&self, bytes: u64, least: u64) -> u64 {
        least.max((bytes as f64 * self.scale) as u64)
    }
}
