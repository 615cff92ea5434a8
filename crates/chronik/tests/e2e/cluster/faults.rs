//! One fault of a cluster at a time, on real processes, under the load of [`Load`].
//!
//! Each test says what fails, waits until the others have taken over, makes good for it, and lets
//! the load judge. Which node is hit is chosen for the worst: mostly the one that leads the metadata
//! log, which leads a partition as well.

mod advice;
mod backup;
mod clocks;
mod corrupt;
mod disks;
mod double;
mod emptied;
mod epoch_checkpoint;
mod flipped_bits;
mod forgetful;
mod found_again;
mod full_volumes;
mod majority;
mod mistakes;
mod network;
mod offline_logs;
mod power;
mod processes;
mod recovery;
mod rot;
mod sick;
mod strangers;

use super::load::{Load, TOPIC};
use super::{Cluster, Told};

/// Few groups' partitions, and files that are made in no time.
pub(super) const SMALL: &str = "offsets.topic.num.partitions = 3
chronik.journal.file.bytes = 2097152
chronik.journal.files.max = 4
";

/// Besides, sessions that a test can wait for.
fn impatient() -> String {
    format!("{SMALL}broker.session.timeout.ms = 2000\nbroker.heartbeat.interval.ms = 200\n")
}

/// Waits until the other two have taken everything over from a node, and clients go on with them.
async fn replaced(cluster: &Cluster, load: &Load, gone: usize) {
    let is_gone = |id: &i32| usize::try_from(*id) == Ok(gone);
    let without = |told: &Told| {
        let mut partitions = told.partitions.values();
        partitions.all(|p| p.leader > 0 && !p.isr.iter().any(is_gone))
    };
    let others = cluster.others(gone);
    cluster.until_all_tell(&others, &[TOPIC], without).await;
    load.goes_on().await;
}
