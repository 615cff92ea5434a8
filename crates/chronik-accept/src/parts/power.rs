//! Simulates a series of power cuts under load. Each round starts from the disk state that the previous cut left (I1,
//! I2, I7, I13).
//!
//! The node is paused while its disk is copied, so all its acknowledgements precede the copy. A control run uses
//! `quorum-memory`, which does not protect against a power cut, and must lose records. If the control run loses
//! nothing, the simulated cut does not discard unsynced data, and the main run proves nothing.

use std::path::Path;

use chronik_testkit::Reserved;

use crate::final_check::{HistoryCheck, check_history};
use crate::image::Image;
use crate::load::Load;
use crate::setup::{block_on, progress};
use crate::{Failure, Outcome, Setup, Size, tools};

/// Small journal files and frequent checkpoints, so that every round rotates journal files and takes checkpoints.
const SMALL: [(&str, &str); 2] = [
    ("CHRONIK_JOURNAL_FILE_BYTES", "8388608"),
    ("CHRONIK_CHECKPOINT_MAX_BYTES", "4194304"),
];

/// Settings that force different write paths. The rounds cycle through them:
///
/// 1. The defaults.
/// 2. Checkpoints are frequent, and recovery syncs the logs instead of copying the journal.
/// 3. Every append bypasses the journal and is synced in its segment. Normally only large appends do this.
/// 4. Appends of a few KiB bypass the journal, so that journal syncs and segment syncs alternate.
const WRITE_PATH_SETTINGS: [&[(&str, &str)]; 4] = [
    &[],
    &[("CHRONIK_CHECKPOINT_MAX_BYTES", "131072")],
    &[("CHRONIK_JOURNAL_BYPASS_BYTES", "1")],
    &[("CHRONIK_JOURNAL_BYPASS_BYTES", "4096")],
];

pub(super) fn run(setup: &Setup, size: Size) -> Result<Outcome, Failure> {
    let mut outcome = Outcome::default();
    if let Some(reason) = reason_to_skip(setup)? {
        outcome.skip(setup, "power", &reason)?;
        return Ok(outcome);
    }
    let rounds = size.pick(20, 4);
    let keep = setup.work.join("power-history.jsonl");
    let history_check = block_on(cut(setup, rounds, "quorum-fsync", &keep))?;
    outcome.check_target(
        format!("{rounds} power cuts in a row under idempotent load"),
        "nothing acknowledged is lost",
        history_check.summary(),
        history_check.violations.is_empty(),
    );
    let keep = setup.work.join("power-control-history.jsonl");
    let mut control = block_on(cut(setup, 1, "quorum-memory", &keep))?;
    let lost = !control.violations.is_empty();
    // The report needs only the number of violations, not their details.
    control.violations.iter_mut().for_each(String::clear);
    let _ = std::fs::remove_file(&keep);
    outcome.check_target(
        "control: one power cut with `quorum-memory`",
        "the checker sees the loss",
        control.summary(),
        lost,
    );
    Ok(outcome)
}

/// Returns the reason why this machine cannot simulate power cuts, or `None` if it can.
fn reason_to_skip(setup: &Setup) -> Result<Option<String>, Failure> {
    if !tools::is_root() {
        return Ok(Some("needs root, to mount".to_owned()));
    }
    let probe = setup.folder("power")?;
    let made = Image::create(probe.path());
    Ok(made.err().map(|failure| failure.to_string()))
}

async fn cut(
    setup: &Setup,
    rounds: usize,
    durability: &str,
    keep: &Path,
) -> Result<HistoryCheck, Failure> {
    let work = setup.folder("power")?;
    // The image must be dropped after the node that runs on it, and before the folder that contains it.
    let image = Image::create(work.path())?;
    let data = image.folder().join("data");
    let at = Reserved::new()?;
    let mut environment = SMALL.to_vec();
    environment.push(("CHRONIK_DURABILITY", durability));
    let mut node = setup.node(&data, &at, &environment).start()?;
    let load = Load::start(&node.kafka).await?;
    for round in 1..=rounds {
        load.progress(1500 + round * 337 % 1000).await?;
        node.pause()?;
        image.copy()?;
        node.kill()?;
        image.restore_from_copy()?;
        let forced = WRITE_PATH_SETTINGS[round % WRITE_PATH_SETTINGS.len()];
        let environment = [environment.as_slice(), forced].concat();
        node = setup.node(&data, &at, &environment).start()?;
        progress(format_args!("power ({durability}): {round} of {rounds}"));
    }
    load.progress(100).await?;
    let workload = load.finish().await?;
    let history_check = check_history(&node.kafka, &workload, keep).await?;
    node.kill()?;
    Ok(history_check)
}
