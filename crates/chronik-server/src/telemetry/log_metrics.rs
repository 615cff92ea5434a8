//! The metrics of the journal, checkpoints, the log cleaner, and the scrub that verifies segments.

use std::time::Duration;

use chronik_log::{IntegrityStats, LogStats, SYNC_MICROS_BOUNDS};
use chronik_metrics::{Scrape, Value};
use prometheus_client::metrics::MetricType;

/// The limit on uncleanable partitions that get a series of their own.
const UNCLEANABLE_MAX: usize = 100;

/// Adds all metrics of `logs` to `scrape`.
pub(crate) fn add(scrape: &mut Scrape, logs: &LogStats) {
    add_totals(scrape, logs);
    let help = "Bytes of large appends that were synced in their segments, not in the journal.";
    scrape
        .family(MetricType::Counter, "journal_bypassed_bytes", help)
        .add(&[], logs.bypassed_bytes);
    add_sync_histogram(scrape, logs);
    add_uncleanable(scrape, logs);
    scrape.gauge(
        "checkpoint_lag_bytes",
        "Bytes journaled since the last checkpoint began.",
        logs.checkpoint_lag_bytes,
    );
    scrape.gauge(
        "journal_files_bytes",
        "Bytes of all journal files.",
        logs.journal_files_bytes,
    );
    scrape.gauge(
        "cleaner_last_run_milliseconds",
        "Duration of the last compaction.",
        logs.cleaner_last_ms,
    );
    scrape.gauge(
        "cleaner_dirty_percent_max",
        "Largest dirty ratio of a compacted partition, in percent.",
        logs.cleaner_dirty_percent_max,
    );
}

/// Adds the metrics of scrub and repair.
pub(crate) fn add_integrity(scrape: &mut Scrape, stats: &IntegrityStats) {
    for (name, help, total) in [
        (
            "scrub_bytes",
            "Bytes of segments verified by the scrub.",
            stats.scrubbed_bytes,
        ),
        (
            "scrub_passes",
            "Completed passes of the scrub.",
            stats.scrub_passes,
        ),
        (
            "indexes_rebuilt",
            "Segments whose indexes were rebuilt.",
            stats.indexes_rebuilt,
        ),
        (
            "corrupt_ranges_found",
            "Corrupt ranges found in segments.",
            stats.ranges_found,
        ),
        (
            "corrupt_ranges_repaired",
            "Corrupt ranges repaired from another replica.",
            stats.ranges_repaired,
        ),
    ] {
        scrape
            .family(MetricType::Counter, name, help)
            .add(&[], total);
    }
    let help = "Corrupt ranges of segments that are not repaired.";
    scrape.gauge("corrupt_ranges", help, stats.ranges_corrupt);
}

fn add_totals(scrape: &mut Scrape, logs: &LogStats) {
    for (name, help, total) in [
        (
            "journal_commits",
            "Group commits of the journal, each with one sync.",
            logs.journal_commits,
        ),
        (
            "journal_operations",
            "Operations written to the journal.",
            logs.records,
        ),
        (
            "journal_write_bytes",
            "Bytes written to the journal.",
            logs.journal_bytes,
        ),
        (
            "journal_checkpoint_waits",
            "Times the journal waited for a checkpoint to free a file.",
            logs.journal_waits,
        ),
        (
            "checkpoints_completed",
            "Checkpoints completed.",
            logs.checkpoints,
        ),
        (
            "cleaner_compactions",
            "Compactions of a partition.",
            logs.cleaner_runs,
        ),
        (
            "cleaner_input_bytes",
            "Bytes read by compaction.",
            logs.cleaner_read_bytes,
        ),
        (
            "cleaner_output_bytes",
            "Bytes written by compaction.",
            logs.cleaner_written_bytes,
        ),
        (
            "cleaner_removed_records",
            "Records removed by compaction.",
            logs.cleaner_records_dropped,
        ),
    ] {
        scrape
            .family(MetricType::Counter, name, help)
            .add(&[], total);
    }
}

fn add_sync_histogram(scrape: &mut Scrape, logs: &LogStats) {
    let seconds = |micros| Duration::from_micros(micros).as_secs_f64();
    let bounds = SYNC_MICROS_BOUNDS
        .map(seconds)
        .into_iter()
        .chain([f64::INFINITY]);
    let histogram = Value::Histogram {
        sum: seconds(logs.sync_micros),
        buckets: bounds.zip(logs.sync_buckets.iter().copied()).collect(),
    };
    let help = "Duration of a group commit of the journal: write and sync.";
    scrape
        .family(MetricType::Histogram, "journal_sync_seconds", help)
        .add(&[], histogram);
}

fn add_uncleanable(scrape: &mut Scrape, logs: &LogStats) {
    let help = "Partitions that are not compacted because a segment is corrupt.";
    scrape.gauge(
        "cleaner_uncleanable_partitions",
        help,
        logs.cleaner_uncleanable.len(),
    );
    let help = "1 for each partition that is not compacted, with the reason.";
    let family = scrape.family(MetricType::Gauge, "cleaner_uncleanable", help);
    for (damaged, reason) in logs.cleaner_uncleanable.iter().take(UNCLEANABLE_MAX) {
        let partition = damaged.partition.to_string();
        let labels = [
            ("topic", damaged.topic.as_str()),
            ("partition", &partition),
            ("reason", reason),
        ];
        family.add(&labels, 1_u64);
    }
}

#[cfg(test)]
mod tests {
    use chronik_types::{PartitionId, TopicName, TopicPartition};

    use super::*;

    fn page(logs: &LogStats) -> String {
        let mut scrape = Scrape::default();
        add(&mut scrape, logs);
        scrape.encode()
    }

    #[test]
    fn a_running_total_is_a_counter() {
        let text = page(&LogStats {
            journal_commits: 6,
            ..LogStats::default()
        });
        for line in [
            "# TYPE chronik_journal_commits counter",
            "chronik_journal_commits_total 6",
        ] {
            assert!(text.lines().any(|found| found == line), "{line}\n{text}");
        }
    }

    #[test]
    fn the_sync_histogram_is_cumulative_and_ends_with_all_commits() {
        let mut buckets = vec![0; SYNC_MICROS_BOUNDS.len() + 1];
        buckets[1] = 2;
        buckets[3] = 3;
        buckets[12] = 1;
        let logs = LogStats {
            journal_commits: 6,
            sync_micros: 2_500_000,
            sync_buckets: buckets,
            ..LogStats::default()
        };
        let text = page(&logs);
        for line in [
            "chronik_journal_sync_seconds_bucket{le=\"0.0001\"} 0",
            "chronik_journal_sync_seconds_bucket{le=\"0.00025\"} 2",
            "chronik_journal_sync_seconds_bucket{le=\"1.0\"} 5",
            "chronik_journal_sync_seconds_bucket{le=\"+Inf\"} 6",
            "chronik_journal_sync_seconds_sum 2.5",
            "chronik_journal_sync_seconds_count 6",
        ] {
            assert!(text.lines().any(|found| found == line), "{line}\n{text}");
        }
    }

    #[test]
    fn damaged_partitions_are_listed_with_the_reason_up_to_a_limit() {
        let damaged = |n| TopicPartition {
            topic: TopicName::new("orders").unwrap(),
            partition: PartitionId::new(n),
        };
        let why = "/data/orders-0/0.log: byte 7: \"?\"".to_owned();
        let logs = LogStats {
            cleaner_uncleanable: (0..500).map(|n| (damaged(n), why.clone())).collect(),
            ..LogStats::default()
        };
        let text = page(&logs);
        let name = "chronik_cleaner_uncleanable{";
        let listed: Vec<_> = text.lines().filter(|line| line.starts_with(name)).collect();
        assert_eq!(listed.len(), UNCLEANABLE_MAX);
        let first = r#"chronik_cleaner_uncleanable{topic="orders",partition="0",reason="/data/orders-0/0.log: byte 7: \"?\""} 1"#;
        assert_eq!(listed[0], first);
    }
}
