//! The page of `/metrics`: reads the node's state and hands it to `telemetry`.

use std::collections::BTreeMap;

use chronik_types::TopicId;

use crate::broker::Broker;
use crate::telemetry::metrics::PartitionCounts;

pub(super) async fn render(node: &Broker) -> String {
    let groups = node.groups.metrics(&node.image()).await;
    let logs = node.replicas.logs().stats();
    let partitions = node.replicas.all();
    let mut sizes: BTreeMap<TopicId, u64> = BTreeMap::new();
    for partition in &partitions {
        let (topic, _) = partition.key();
        *sizes.entry(topic).or_default() += partition.log.size_bytes();
    }
    let log_bytes: u64 = sizes.values().sum();
    let topics = node.replicas.traffic().metrics(&sizes);
    let number = |n: usize| n as u64;
    let available = node.disk_space.latest().map_or(0, |space| space.available);
    let counts = PartitionCounts::of(&node.image(), node.config.node_id);
    let is_controller = node.quorum.is_led_here();
    node.metrics.render(
        &[
            (
                "partitions",
                "Partitions on this node",
                number(partitions.len()),
            ),
            (
                "partitions_led",
                "Partitions that this node leads",
                counts.led,
            ),
            (
                "partitions_under_replicated",
                "Partitions led here that miss replicas in sync",
                counts.under_replicated,
            ),
            (
                "partitions_under_min_isr",
                "Partitions led here that refuse writes with acks=all",
                counts.under_min_isr,
            ),
            (
                "partitions_offline",
                "Partitions of the cluster that nobody leads; 0 where the controller is not",
                if is_controller { counts.offline } else { 0 },
            ),
            (
                "active_controller",
                "Whether this node decides about metadata",
                u64::from(is_controller),
            ),
            ("log_size_bytes", "Bytes of all partition logs", log_bytes),
            (
                "disk_available_bytes",
                "Bytes free on the data directory's filesystem",
                available,
            ),
            (
                "memory_budget_bytes",
                "Bytes that may be held for requests",
                number(node.request_budget.total()),
            ),
            (
                "memory_budget_used_bytes",
                "Bytes held for requests",
                number(node.request_budget.used()),
            ),
            (
                "fetch_sessions",
                "Open fetch sessions",
                number(node.fetch_sessions.count()),
            ),
            (
                "reply_budget_used_bytes",
                "Bytes held for replies",
                number(node.reply_budget.used()),
            ),
            (
                "journal_windows",
                "Commits of the journal since the start, each with one sync",
                logs.windows,
            ),
            (
                "journal_records",
                "Operations in the journal since the start",
                logs.records,
            ),
            (
                "journal_written_bytes",
                "Bytes written to the journal since the start",
                logs.journal_bytes,
            ),
            (
                "journal_waits",
                "Times the journal waited for a checkpoint",
                logs.journal_waits,
            ),
            (
                "checkpoints",
                "Checkpoints since the start",
                logs.checkpoints,
            ),
            (
                "checkpoint_lag_bytes",
                "Journaled bytes since the last checkpoint began",
                logs.checkpoint_lag_bytes,
            ),
            (
                "journal_files_bytes",
                "Bytes of all journal files",
                logs.journal_files_bytes,
            ),
            (
                "cleaner_runs",
                "Compactions of a partition since the start",
                logs.cleaner_runs,
            ),
            (
                "cleaner_read_bytes",
                "Bytes that compaction read since the start",
                logs.cleaner_read_bytes,
            ),
            (
                "cleaner_written_bytes",
                "Bytes that compaction wrote since the start",
                logs.cleaner_written_bytes,
            ),
            (
                "cleaner_records_dropped",
                "Records that compaction dropped since the start",
                logs.cleaner_records_dropped,
            ),
            (
                "cleaner_last_run_milliseconds",
                "Time that the last compaction of a partition took",
                logs.cleaner_last_ms,
            ),
            (
                "cleaner_dirty_percent_max",
                "Dirty part of the dirtiest compacted partition",
                logs.cleaner_dirty_percent_max,
            ),
            (
                "cleaner_uncleanable_partitions",
                "Partitions that are not compacted because a segment is damaged",
                number(logs.cleaner_uncleanable.len()),
            ),
        ],
        &logs,
        &(topics + &groups + &node.image_age().metrics()),
    )
}
