//! Reduces the sizes of the journal, the segments and the metadata log on a node with a small volume or a small memory
//! budget. The defaults are unchanged if the node has at least a 64 GiB volume and a 256 MiB memory budget.

use std::path::Path;

use chronik_io::Env;
use chronik_log::LogManagerOptions;
use chronik_raft::RaftOptions;
use chronik_settings::NodeConfig;

const MIB: u64 = 1 << 20;

/// The node's resources, in bytes.
pub(super) struct Sizing {
    volume: u64,
    memory_budget: u64,
}

impl Sizing {
    pub(super) fn new(env: &Env, config: &NodeConfig, data_dir: &Path) -> Self {
        let total = env.disk.space(data_dir).map(|space| space.total);
        Self {
            volume: total.ok().filter(|total| *total > 0).unwrap_or(u64::MAX),
            memory_budget: config.memory_budget() as u64,
        }
    }

    /// Limits the journal to a sixteenth of the volume, and one segment to a 64th. Segments must be small because
    /// retention frees only whole segments, and because compaction must be able to rewrite a segment within the default
    /// disk reserve. That reserve grows with the volume, up to 20 GiB.
    pub(super) fn limit_logs(&self, options: &mut LogManagerOptions) {
        let sixteenth = self.volume / 16;
        let file = whole_mib(sixteenth / options.journal_files_max as u64);
        lower(&mut options.journal_file_bytes, file);
        lower(&mut options.journal_first_file_bytes, file);
        lower(&mut options.checkpoint_bytes, file / 2);
        lower(&mut options.segment_bytes_max, whole_mib(self.volume / 64));
        let buffered = whole_mib(self.memory_budget / 4);
        lower(&mut options.pending_bytes_max, buffered);
        lower(&mut options.recent_bytes, buffered);
        // The memory budget limits the number of recovery threads, because each thread reads 4 MiB ahead and also holds
        // a producer snapshot or a batch.
        let threads = usize::try_from(self.memory_budget / (8 * MIB)).unwrap_or(usize::MAX);
        options.recovery_threads = options.recovery_threads.min(threads.max(8));
    }

    /// Limits the metadata log by both the volume and the memory budget, because the entries since the last snapshot
    /// are kept on disk and in memory.
    pub(super) fn limit_metadata_log(&self, options: &mut RaftOptions) {
        lower(&mut options.segment_bytes, whole_mib(self.volume / 128));
        let log_bytes = (self.volume / 64).min(self.memory_budget / 8);
        lower(&mut options.snapshots.log_bytes, whole_mib(log_bytes));
    }
}

/// Rounds down, but to no less than 1 MiB.
fn whole_mib(bytes: u64) -> u64 {
    (bytes / MIB).max(1) * MIB
}

fn lower(value: &mut u64, max: u64) {
    *value = max.min(*value);
}

#[cfg(test)]
mod tests {
    use super::*;

    fn limited(volume_mib: u64, budget_mib: u64) -> LogManagerOptions {
        let sizing = Sizing {
            volume: volume_mib * MIB,
            memory_budget: budget_mib * MIB,
        };
        let mut options = LogManagerOptions::default();
        sizing.limit_logs(&mut options);
        options
    }

    #[test]
    fn compaction_can_rewrite_a_whole_segment_in_what_followers_leave_of_the_default_reserve() {
        use crate::resources::disk_space::{ReserveUse, reserve_of};
        for volume_mib in [64, 256, 1000, 20 << 10] {
            let available = 0;
            let total = volume_mib * MIB;
            let reserve = reserve_of(None, chronik_io::fs::Space { available, total });
            let left =
                ReserveUse::Replication.floor(reserve) - ReserveUse::Compaction.floor(reserve);
            assert!(
                limited(volume_mib, 256).segment_bytes_max < left,
                "{volume_mib} MiB"
            );
        }
    }

    #[test]
    fn only_a_small_machine_lowers_the_defaults() {
        let large = LogManagerOptions {
            segment_bytes_max: 1 << 30,
            ..LogManagerOptions::default()
        };
        assert_eq!(limited(64 << 10, 256), large);
        let small = limited(128, 32);
        let sizes = [
            small.journal_file_bytes,
            small.segment_bytes_max,
            small.pending_bytes_max,
        ];
        assert_eq!(sizes, [2 * MIB, 2 * MIB, 8 * MIB]);
    }
}
