//! Kills a node repeatedly with `kill -9` while idempotent producers write to several partitions, with up to five
//! batches in flight per partition. No record may be lost, moved or duplicated (I1, I2, I7, I13).

use chronik_testkit::Reserved;

use crate::final_check::check_history;
use crate::load::Load;
use crate::setup::{block_on, progress};
use crate::{Failure, Outcome, Setup, Size};

pub(super) fn run(setup: &Setup, size: Size) -> Result<Outcome, Failure> {
    block_on(kill(setup, size.pick(20, 3)))
}

async fn kill(setup: &Setup, rounds: usize) -> Result<Outcome, Failure> {
    let folder = setup.folder("kill")?;
    let at = Reserved::new()?;
    let mut node = setup.node(folder.path(), &at, &[]).start()?;
    let load = Load::start(&node.kafka).await?;
    for round in 1..=rounds {
        // The amount of load varies, so that the kill does not always hit the same point of a group commit.
        load.progress(700 + round * 337 % 500).await?;
        node.kill()?;
        node = setup.node(folder.path(), &at, &[]).start()?;
        progress(format_args!("kill: {round} of {rounds}"));
    }
    load.progress(100).await?;
    let workload = load.finish().await?;
    let keep = setup.work.join("kill-history.jsonl");
    let history_check = check_history(&node.kafka, &workload, &keep).await?;
    let mut outcome = Outcome::default();
    outcome.check_target(
        format!("{rounds} times `kill -9` under idempotent load"),
        "nothing acknowledged is lost, moved or duplicated",
        history_check.summary(),
        history_check.violations.is_empty(),
    );
    Ok(outcome)
}
