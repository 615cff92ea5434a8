//! Measures how much a node reads when it starts after `kill -9`. The log is large, but only a small part of it was
//! written after the last checkpoint. The amount read must depend only on the size of that small part.

use std::time::Instant;

use chronik_testkit::Reserved;

use super::{mib, millis};
use crate::disk::{drop_caches, size_of};
use crate::process::BytesRead;
use crate::setup::{block_on, progress};
use crate::{Failure, Outcome, Setup, Size, bench};

/// The limit on the bytes that a start reads when 16 MB are not checkpointed.
const READ_MAX: u64 = 64_000_000;
const PARTITIONS: i32 = 8;

pub(super) fn run(setup: &Setup, size: Size) -> Result<Outcome, Failure> {
    block_on(recovery(setup, size))
}

async fn recovery(setup: &Setup, size: Size) -> Result<Outcome, Failure> {
    let folder = setup.folder("recovery")?;
    let at = Reserved::new()?;
    // The numbers of 1,024-byte records to write before and after the checkpoint. In the long form, they amount to 1 GB
    // and 16 MB.
    let (old, new) = size.pick((976_563, 15_625), (97_657, 7_813));
    let node = setup.node(folder.path(), &at, &[]).start()?;
    let earlier = bench::fill(&node.kafka, "old", PARTITIONS, old).await?;
    progress(format_args!(
        "recovery: {} written",
        mib(bench::value_bytes(old))
    ));
    // A clean stop checkpoints everything.
    node.terminate()?;
    let node = setup.node(folder.path(), &at, &[]).start()?;
    let to = [bench::destination("old", PARTITIONS, 2)];
    let load = bench::connect(&node.kafka, &to, &bench::unthrottled(new)).await?;
    let written = bench::run(load.after(earlier)).await?;
    let lag = node.metrics()?.sum("chronik_checkpoint_lag_bytes")?;
    node.kill()?;
    let cold = drop_caches();
    // The binary is loaded into the page cache first, because reading it from disk would count towards the node's
    // reads.
    std::fs::read(setup.chronik()).map_err(Failure::io("the binary"))?;
    let begun = Instant::now();
    let node = setup.node(folder.path(), &at, &[]).start()?;
    let taken = begun.elapsed();
    let read = BytesRead::of(node.pid())?;
    let most = read.by_calls.max(read.from_disk);
    let checked = written.read_back().await.map_err(Failure::new)?;
    node.kill()?;
    let mut outcome = Outcome::default();
    outcome.check_target(
        format!(
            "bytes read by a start after `kill -9`, log of {}, {} not checkpointed",
            mib(bench::value_bytes(old + new)),
            mib(lag)
        ),
        "less than 64 MB",
        format!(
            "{} by system calls, {} from the disk{}",
            mib(read.by_calls),
            mib(read.from_disk),
            if cold { "" } else { " (page cache warm)" }
        ),
        most < READ_MAX,
    );
    outcome.check_target(
        "records readable after that start",
        "all",
        format!("{} of {}", checked.counts.read, old + new),
        checked.is_exact() && checked.counts.read == old + new,
    );
    outcome.figure("the same start, to ready", millis(taken));
    outcome.figure("data directory", mib(size_of(folder.path())));
    Ok(outcome)
}
