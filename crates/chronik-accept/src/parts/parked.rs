//! Checks fetches that wait for a record: a thousand of them must use almost no CPU while no record arrives, and all
//! must complete when a record arrives.

use std::time::Duration;

use chronik_client::{Connection, ConnectionOptions};
use chronik_testkit::{Node, Reserved};
use tokio::task::JoinSet;

use super::millis;
use crate::check::Check;
use crate::process::Cpu;
use crate::requests::{
    FETCH, PRODUCE, batch_of_one, check_produced, create_topic, fetch_request, produce_request,
};
use crate::setup::{block_on, progress};
use crate::{Failure, Outcome, Setup, Size, tools};

/// The CPU time per minute that the waiting fetches may add.
const CPU_MAX: Duration = Duration::from_millis(20);
/// The limit on the whole node's CPU time, in milliseconds per minute.
const IDLE: Check = Check::at_most(60.0, 20.0);

/// How long a fetch may wait at the node.
const MAX_WAIT: Duration = Duration::from_secs(180);

/// Small journal files for the short form, which has little time to wait while the node pre-fills them.
const SMALL: [(&str, &str); 1] = [("CHRONIK_JOURNAL_FILE_BYTES", "1048576")];

pub(super) fn run(setup: &Setup, size: Size) -> Result<Outcome, Failure> {
    block_on(parked(setup, size))
}

async fn parked(setup: &Setup, size: Size) -> Result<Outcome, Failure> {
    let count = size.pick(1000, 200);
    let idle = size.pick(Duration::from_secs(60), Duration::from_secs(5));
    // The node needs time to become idle: a new node pre-fills its next journal file, and idle threads exit after 10 s.
    let settle = size.pick(Duration::from_secs(15), Duration::from_secs(1));
    tools::raise_open_files()?;
    let folder = setup.folder("parked")?;
    let at = Reserved::new()?;
    let node = setup
        .node(folder.path(), &at, size.pick(&[][..], &SMALL[..]))
        .start()?;
    let writer = Connection::connect(&node.kafka).await?;
    create_topic(&writer, "quiet", 1).await?;
    let options = ConnectionOptions {
        request_timeout: MAX_WAIT * 2,
        ..ConnectionOptions::default()
    };
    let alone = cpu_of_idle(&node, settle, idle).await?;
    let mut waiting = JoinSet::new();
    for _ in 0..count {
        let connection = Connection::connect_with(&node.kafka, options.clone()).await?;
        let wait_ms = MAX_WAIT.as_millis() as i32;
        waiting.spawn(connection.send(&fetch_request("quiet", wait_ms), FETCH));
    }
    progress(format_args!(
        "parked: {count} fetches wait, {} s",
        idle.as_secs()
    ));
    let used = cpu_of_idle(&node, settle, idle).await?;
    if let Some(early) = waiting.try_join_next() {
        return Err(Failure::new(format!("a fetch did not wait: {early:?}")));
    }
    let record = produce_request("quiet", 0, batch_of_one(0, 100)?);
    check_produced(&writer.call(&record, PRODUCE).await?)?;
    let mut responded = 0;
    while let Some(response) = waiting.join_next().await {
        let response = response.map_err(|e| Failure::new(format!("a fetch died: {e}")))??;
        let partition = response
            .responses
            .iter()
            .flat_map(|topic| &topic.partitions);
        let bytes = partition
            .filter_map(|p| p.records.as_ref())
            .map(|r| r.len());
        responded += usize::from(bytes.sum::<usize>() > 0);
    }
    let mut outcome = Outcome::default();
    let added = used.saturating_sub(alone);
    outcome.check_target(
        format!(
            "CPU that {count} parked fetches add in {} idle seconds",
            idle.as_secs()
        ),
        format!("below {}", millis(CPU_MAX)),
        millis(added),
        added < CPU_MAX,
    );
    if size == Size::Long {
        IDLE.evaluate(
            &mut outcome,
            "CPU of the node with them, ms",
            millis(used),
            used.as_secs_f64() * 1e3,
        );
    }
    outcome.check_target(
        "parked fetches answered with the first record that comes",
        "all",
        format!("{responded} of {count}"),
        responded == count,
    );
    outcome.figure("CPU of the same node without them, as long", millis(alone));
    Ok(outcome)
}

/// Returns the CPU time that the node uses during `idle`, after waiting for `settle`.
async fn cpu_of_idle(node: &Node, settle: Duration, idle: Duration) -> Result<Duration, Failure> {
    tokio::time::sleep(settle).await;
    let before = Cpu::of(node.pid())?;
    tokio::time::sleep(idle).await;
    Ok(Cpu::of(node.pid())?.since(&before))
}
