//! The workloads of `chronik-verify`, with a deadline for each wait and with errors as panics.

use std::time::Duration;

use chronik_client::{Client, Producer, ProducerOptions, Stop};
use chronik_verify::group::Group;
use chronik_verify::{Reader, Workload, Writer};
use tokio::sync::watch;

use super::in_time;

const WRITER: Writer = Writer {
    process: 1,
    interval: Duration::from_millis(1),
    value_bytes_max: 0,
};

/// Writes to all partitions in turn until `stop` is true. Every record must be acknowledged: the
/// producer retries for minutes, longer than any fault of these tests lasts.
pub(super) async fn write(client: Client, workload: Workload, stop: watch::Receiver<bool>) {
    let producer = Producer::new(client, ProducerOptions::default()).await;
    let errors = workload.write(producer.unwrap(), WRITER, stop).await;
    assert!(errors.is_empty(), "{errors:#?}");
}

/// Reads all partitions from the beginning to the high watermark.
pub(super) async fn read(client: Client, workload: &Workload, process: u32) {
    let reader = Reader::from_beginning(client, workload, process, Stop::HighWatermark).await;
    reader.unwrap().finish().await;
    workload.recorder.read_to_the_end();
}

/// Waits for this many further acknowledgements.
pub(super) async fn progress(workload: &Workload, records: usize) {
    let acknowledged = workload.recorder.wait_for_acknowledgements(records);
    in_time("acknowledgements", acknowledged).await;
}

/// Waits until every partition has acknowledged a record that was sent after this call.
pub(super) async fn new_records(workload: &Workload) {
    let written = workload.wait_for_every_partition();
    in_time("new records in every partition", written).await;
}

/// Waits until every partition has a new committed offset.
pub(super) async fn new_commits(group: &Group) {
    in_time("new commits of every partition", group.wait_for_commits()).await;
}

#[track_caller]
pub(super) fn assert_no_anomalies(workload: &Workload) {
    let anomalies = workload.recorder.check();
    assert!(anomalies.is_empty(), "{anomalies:#?}");
}
