//! Injects one fault at a time into a cluster of real processes, while a [`Load`] runs.
//!
//! Each test injects a fault, waits until the other nodes have taken over, and removes the fault. The [`Load`] then
//! checks the result. The affected node is chosen for the worst case: it usually leads both the metadata log and a
//! partition.

mod advice;
mod backup;
mod clocks;
mod corrupt;
mod disk_faults;
mod disks;
mod duplicate_node;
mod emptied;
mod epoch_checkpoint;
mod flipped_bits;
mod found_again;
mod full_volumes;
mod majority;
mod mistakes;
mod network;
mod offline_logs;
mod partial_loss;
mod power;
mod processes;
mod recovery;
mod rot;
mod slips;
mod unauthenticated;

use super::load::{Load, TOPIC};
use super::{Cluster, MetadataView};

/// Settings with few `__consumer_offsets` partitions, and small journal files that are quick to create.
pub(super) const SMALL: &str = "offsets.topic.num.partitions = 3
chronik.journal.file.bytes = 2097152
chronik.journal.files.max = 4
";

/// Returns [`SMALL`] plus a broker session timeout that is short enough for a test to wait for.
fn short_sessions() -> String {
    format!("{SMALL}broker.session.timeout.ms = 2000\nbroker.heartbeat.interval.ms = 200\n")
}

/// Waits until the other two nodes have taken over all partitions from `gone`, and the load makes progress again.
async fn until_failed_over(cluster: &Cluster, load: &Load, gone: usize) {
    let is_gone = |id: &i32| usize::try_from(*id) == Ok(gone);
    let without = |reported: &MetadataView| {
        let mut partitions = reported.partitions.values();
        partitions.all(|p| p.leader > 0 && !p.isr.iter().any(is_gone))
    };
    let others = cluster.others(gone);
    cluster
        .until_metadata_agrees(&others, &[TOPIC], without)
        .await;
    load.until_all_partitions_advance().await;
}
