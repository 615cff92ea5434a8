//! Stops a node if its journal file, its metadata log or an active segment has been removed or replaced. The same
//! applies if the whole directory of such a file has been removed or replaced.
//!
//! Writes and syncs to a removed file still succeed while the file is open. Without this check, the node would
//! acknowledge records that are gone after a restart, which would violate invariant I1.

use chronik_io::{ExitCode, task};
use chronik_replication::health::DiskMonitor;

use crate::broker::Broker;

/// Checks periodically for removed files. Never returns.
pub(super) async fn watch(node: &Broker) {
    let logs = node.replicas.logs();
    loop {
        tokio::time::sleep(DiskMonitor::INTERVAL).await;
        let mut removed = logs
            .removed_journal_file()
            .or_else(|| removed_metadata_log(node));
        if removed.is_none() && logs.disk_activity().appended_bytes > 0 {
            let logs = logs.clone();
            removed = task::blocking(move || logs.removed_segment()).await;
        }
        if let Some(path) = removed {
            let reason = format!(
                "{} was removed while the node was writing to it. If it was only moved, put it back; then start the \
                 node again",
                path.display()
            );
            node.env.exit.fatal(ExitCode::Storage, &reason).await;
        }
        // A failure is retried in the next round.
        let _ = node.data_dir.restore_identity(&node.env).await;
    }
}

/// Returns the metadata log's directory if it has been removed. The metadata log also detects the removal of its own
/// file, but only when the metadata changes, so this periodic check is needed as well.
fn removed_metadata_log(node: &Broker) -> Option<std::path::PathBuf> {
    let dir = node.data_dir.path.join("metadata");
    matches!(node.env.disk.exists(&dir), Ok(false)).then_some(dir)
}
