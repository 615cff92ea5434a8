//! Ends a node whose journal file or active segment has been removed, alone or with its directory.
//!
//! Writes and syncs of an open file still succeed then, so the node would acknowledge records that no start finds (I1).

use chronik_io::{ExitCode, task};
use chronik_replication::DiskMonitor;

use crate::broker::Broker;

/// Runs for ever.
pub(super) async fn watch(node: &Broker) {
    let (logs, mut appended) = (node.replicas.logs(), 0);
    for round in 0.. {
        tokio::time::sleep(DiskMonitor::INTERVAL).await;
        let mut removed = logs.removed_journal_file();
        let before = std::mem::replace(&mut appended, logs.disk_activity().appended_bytes);
        if removed.is_none() && appended != before {
            let logs = logs.clone();
            removed = task::blocking(move || logs.removed_segment(round)).await;
        }
        if let Some(path) = removed {
            let reason = format!(
                "{} was removed while the node was writing to it. If it was only moved, put it back; then start the node again",
                path.display()
            );
            node.env.exit.fatal(ExitCode::Storage, &reason).await;
        }
    }
}
