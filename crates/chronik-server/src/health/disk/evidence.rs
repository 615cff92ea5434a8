//! Derives the disk's latency, and any disk failure, from the observations of the probes and the logs since the last
//! sample.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use chronik_io::fs::OpenMode;
use chronik_io::{WaitCause, is_out_of_space, task};
use chronik_log::DiskActivity;
use chronik_replication::health::DiskLatency;
use chronik_types::DiskFault;

use super::probe::Probes;
use crate::broker::Broker;

/// The disk counts as faulty if it has fewer free inodes than this. A new partition takes six inodes, and a checkpoint
/// takes some more.
const FREE_INODES_MIN: u64 = 16;
const SPACE_PROBE_FILE: &str = "disk-probe.tmp";
const SPACE_PROBE_BYTES: usize = 1 << 20;

/// The logs' counters at the last sample.
#[derive(Default)]
pub(super) struct Evidence {
    activity: DiskActivity,
}

impl Evidence {
    /// Returns the disk's latency and its failure, if any. `known` is the fault that has been detected so far.
    pub(super) async fn sample(
        &mut self,
        node: &Broker,
        probes: &Probes,
        known: Option<DiskFault>,
    ) -> (DiskLatency, Option<DiskFault>) {
        let env = &node.env;
        let logs = node.replicas.logs();
        let now = node.env.clock.now();
        let before = std::mem::replace(&mut self.activity, logs.disk_activity());
        let commits = u32::try_from(self.activity.commits - before.commits).unwrap_or(u32::MAX);
        let commit = (self.activity.commit_time - before.commit_time)
            .checked_div(commits)
            .unwrap_or_default();
        let waited = |cause| {
            env.waits
                .oldest(cause)
                .map_or(Duration::ZERO, |since| now.since(since))
        };
        let probed = probes.latency();
        let latency = DiskLatency {
            sync: probed
                .sync
                .max(commit)
                .max(waited(WaitCause::DataDisk))
                .max(waited(WaitCause::JournalWrite)),
            read: probed.read.max(waited(WaitCause::DiskRead)),
        };
        let has_failed = self.activity.appends_without_space > before.appends_without_space;
        (
            latency,
            shortage(node, has_failed, known)
                .await
                .or_else(|| probes.failure()),
        )
    }
}

/// Detects a lack of space that the volume's free bytes do not show: no inodes, or an exhausted quota.
async fn shortage(
    node: &Broker,
    has_append_failed: bool,
    known: Option<DiskFault>,
) -> Option<DiskFault> {
    let lacks_inodes = node
        .env
        .disk
        .free_inodes(&node.data_dir.path)
        .is_some_and(|free| free < FREE_INODES_MIN);
    if !lacks_inodes && !has_append_failed && known != Some(DiskFault::Quota) {
        return None;
    }
    node.disk_space.refresh();
    if node.disk_space.is_full() {
        return None;
    }
    if lacks_inodes {
        return Some(DiskFault::NoInodes);
    }
    let is_short = has_append_failed
        || write_new_file(node)
            .await
            .is_err_and(|error| is_out_of_space(&error));
    is_short.then_some(DiskFault::Quota)
}

/// Writes and removes a test file, to check whether the disk quota is still exhausted. While there are no appends, no
/// other write would reveal the state of the quota.
async fn write_new_file(node: &Broker) -> io::Result<()> {
    let disk = Arc::clone(&node.env.disk);
    let path = node.data_dir.path.join(SPACE_PROBE_FILE);
    task::blocking(move || {
        let written = disk
            .open(&path, OpenMode::CreateOrOpen)?
            .write_at(&[Bytes::from(vec![1; SPACE_PROBE_BYTES])], 0);
        let removed = disk.remove_file(&path);
        written.and(removed)
    })
    .await
}
