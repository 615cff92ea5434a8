//! Measures the time from `exec` to the first acknowledged record. The client tries to connect every millisecond while
//! the node starts, then creates a topic and writes 1 KiB with acks=all.

use std::path::Path;
use std::time::{Duration, Instant};

use chronik_testkit::Reserved;
use chronik_testkit::stats::median;

use super::millis;
use crate::requests::{
    PRODUCE, batch_of_one, check_produced, connect_early, create_topic, produce_request,
};
use crate::setup::{block_on, progress};
use crate::{Failure, Outcome, Setup, Size};

const MEDIAN_MAX: Duration = Duration::from_millis(100);
const WORST_MAX: Duration = Duration::from_millis(500);

pub(super) fn run(setup: &Setup, size: Size) -> Result<Outcome, Failure> {
    block_on(start(setup, size))
}

async fn start(setup: &Setup, size: Size) -> Result<Outcome, Failure> {
    let times = size.pick(20, 5);
    let mut taken = Vec::new();
    for time in 1..=times {
        let folder = setup.folder("start")?;
        taken.push(time_start(setup, folder.path()).await?);
        progress(format_args!(
            "start: {time} of {times}, {}",
            millis(taken[time - 1])
        ));
    }
    let middle = median(&mut taken);
    let best = taken[0];
    let worst = taken[times - 1];
    // The short form runs on a busy machine, where only the best of several times is meaningful.
    let checked = size.pick(middle, best);
    let mut outcome = Outcome::default();
    outcome.check_target(
        format!(
            "start to first acknowledged produce, {} of {times}",
            size.pick("median", "best")
        ),
        "below 100 ms",
        millis(checked),
        checked < size.bound(MEDIAN_MAX),
    );
    outcome.check_target(
        "the same, worst",
        "below 500 ms",
        millis(worst),
        worst < size.bound(WORST_MAX),
    );
    Ok(outcome)
}

/// Times one start on an empty directory.
async fn time_start(setup: &Setup, folder: &Path) -> Result<Duration, Failure> {
    let at = Reserved::new()?;
    let address = at.address.to_string();
    let record = batch_of_one(0, 1024)?;
    let durability = [("CHRONIK_DURABILITY", "quorum-fsync")];
    let begun = Instant::now();
    let _node = setup.node(folder, &at, &durability).spawn()?;
    let connection = connect_early(&address, begun).await?;
    create_topic(&connection, "first", 1).await?;
    let request = produce_request("first", 0, record);
    check_produced(&connection.call(&request, PRODUCE).await?)?;
    Ok(begun.elapsed())
}
