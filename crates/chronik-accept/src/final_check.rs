//! The final check after a load: reads every record back, and runs the history checker to find violations.

use std::path::Path;
use std::time::Duration;

use chronik_client::{OffsetSpec, Producer, ProducerOptions, Stop};
use chronik_types::Offset;
use chronik_verify::history::{History, Operation, Outcome};
use chronik_verify::{Reader, Workload, Writer, check};

use crate::Failure;
use crate::load::connect;

/// The history's process numbers for the final check. They differ from those of the load's clients.
const LAST_WRITER: u32 = 31;
const LAST_READER: u32 = 32;
const END_OFFSET_READER: u32 = 33;

/// The result of checking a run's history.
#[derive(Debug, Default)]
pub(crate) struct HistoryCheck {
    /// Records whose send was acknowledged.
    pub(crate) acknowledged: usize,
    /// Records whose send failed or has an unknown outcome.
    pub(crate) unacknowledged: usize,
    /// Records in the log at the end.
    pub(crate) stored: u64,
    /// The violated guarantees, each as a message.
    pub(crate) violations: Vec<String>,
}

impl HistoryCheck {
    /// Describes the result in one line.
    pub(crate) fn summary(&self) -> String {
        let Self {
            acknowledged,
            unacknowledged,
            stored,
            violations,
        } = self;
        let first = violations.first().filter(|first| !first.is_empty());
        let first = first.map(|b| format!(" ({b})")).unwrap_or_default();
        format!(
            "{acknowledged} acknowledged, {unacknowledged} unacknowledged, {stored} stored, {} violations{first}",
            violations.len()
        )
    }
}

/// Writes one record to every partition, reads all partitions to their ends, and checks the whole history. If there are
/// violations, the history is written to the file `keep`.
pub(crate) async fn check_history(
    kafka: &str,
    workload: &Workload,
    keep: &Path,
) -> Result<HistoryCheck, Failure> {
    let recorder = &workload.recorder;
    write_once(kafka, workload).await?;
    let client = connect(kafka).await?;
    let partitions = workload.partitions();
    let requested: Vec<_> = partitions.map(|p| (p, OffsetSpec::Latest)).collect();
    let invoked = recorder.stamp();
    let found = client.list_offsets(&workload.topic, &requested).await?;
    let mut ends = Vec::new();
    for (partition, listed) in found {
        let offset = listed
            .ok_or_else(|| Failure::new(format!("partition {partition} has no end")))?
            .offset;
        let operation = Operation::LogEnd {
            at: workload.at(partition),
            offset: Some(offset.get().unsigned_abs()),
        };
        recorder.ended(END_OFFSET_READER, invoked, Outcome::Ok, operation);
        ends.push((partition, offset));
    }
    let ranges = ends
        .iter()
        .map(|(id, end)| (*id, Offset::ZERO, Stop::Offset(*end)));
    let reader = Reader::open(client, workload, LAST_READER, ranges.collect()).await?;
    reader.finish().await;
    recorder.read_to_the_end();
    let (history, mut violations) = recorder.take();
    violations.extend(check(&history).iter().map(ToString::to_string));
    if !violations.is_empty() {
        std::fs::write(keep, history.to_json_lines()).map_err(Failure::io(keep.display()))?;
        violations[0] += &format!("; history in {}", keep.display());
    }
    let acknowledged = count_sends(&history, |outcome| outcome == Outcome::Ok);
    Ok(HistoryCheck {
        acknowledged,
        unacknowledged: count_sends(&history, |outcome| outcome != Outcome::Ok),
        stored: ends.iter().map(|(_, end)| end.get().unsigned_abs()).sum(),
        violations,
    })
}

fn count_sends(history: &History, counts: impl Fn(Outcome) -> bool) -> usize {
    let counted = history.entries.iter().filter(|entry| {
        matches!(entry.operation, Operation::Produce { .. }) && counts(entry.outcome)
    });
    counted.count()
}

async fn write_once(kafka: &str, workload: &Workload) -> Result<(), Failure> {
    let producer = Producer::new(connect(kafka).await?, ProducerOptions::default()).await?;
    let writer = Writer {
        process: LAST_WRITER,
        interval: Duration::ZERO,
        value_bytes_max: 1199,
    };
    for (number, partition) in (0..).zip(workload.partitions()) {
        let result = workload.send(&producer, writer, partition, number).await;
        // The result can be ignored here, because it is recorded in the history.
        let _ = result.await;
    }
    Ok(())
}
