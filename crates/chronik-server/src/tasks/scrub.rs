//! The scrub: one task that verifies all segments and indexes of the node at a limited rate.
//!
//! A read, a compaction or start-up may report a segment as possibly damaged. Such segments are verified first, even
//! while the periodic scrub is off. Out of scope: the checks (`chronik-log`), and repairs (`repair`).

use std::sync::Arc;
use std::time::Duration;

use chronik_config::name;
use chronik_io::task;
use chronik_log::{PartitionLog, ReadError};
use chronik_types::Offset;

use crate::broker::Broker;
use crate::telemetry::health::Stage;

/// The longest delay between the node becoming ready and the first pass.
const FIRST_PASS_MAX: Duration = Duration::from_secs(15);
/// The default rate is raised if a pass would otherwise take longer than this.
const PASS_MAX: Duration = Duration::from_secs(7 * 24 * 3600);
/// The minimum rate for a suspected segment. It is high because reads are slow until the segment's index is rebuilt.
const SUSPECTED_BYTES_PER_SECOND: u64 = 64 << 20;
/// Opening a segment is charged to the rate limit as this many bytes, so that the limit also slows down a scrub of many
/// small segments.
const SEGMENT_COST_BYTES: u64 = 64 << 10;

/// Runs until it is aborted.
pub(crate) async fn run(node: Arc<Broker>) {
    // Wait until the node is ready, because only then do the logs have their topics' settings.
    node.health.reached(Stage::Ready).await;
    let rate = node.config.scrub_bytes_per_second;
    let interval = node.config.scrub_interval;
    let mut pause = std::pin::pin!(tokio::time::sleep(interval.min(FIRST_PASS_MAX)));
    loop {
        tokio::select! {
            biased;
            () = node.replicas.logs().scrub_requested() => scrub_suspected(&node).await,
            () = &mut pause, if rate > 0 => {
                let is_set = node.config.given(name::SCRUB_BYTES_PER_SECOND).is_some();
                let needed = if is_set { 0 } else { node.disk_space.log_bytes().await / PASS_MAX.as_secs() };
                scrub_all(&node, rate.max(needed)).await;
                node.replicas.logs().note_scrub_pass();
                pause.set(tokio::time::sleep(interval));
            }
        }
    }
}

async fn scrub_all(node: &Broker, rate: u64) {
    let mut logs = node.replicas.logs().all();
    // The pass starts at a random log. With a fixed start, a node that restarts before each pass ends would always
    // scrub the same logs.
    let first = node.env.rng.below(logs.len().max(1) as u64);
    logs.rotate_left(usize::try_from(first).unwrap_or(0));
    for log in logs {
        for segment in log.segments() {
            let mut scrub = std::pin::pin!(scrub_segment(&log, segment.base_offset, rate));
            loop {
                tokio::select! {
                    biased;
                    () = &mut scrub => break,
                    () = node.replicas.logs().scrub_requested() => scrub_suspected(node).await,
                }
            }
        }
    }
}

async fn scrub_suspected(node: &Broker) {
    let rate = SUSPECTED_BYTES_PER_SECOND.max(node.config.scrub_bytes_per_second);
    while let Some((log, base)) = node.replicas.logs().take_scrub_request() {
        scrub_segment(&log, base, rate).await;
    }
}

async fn scrub_segment(log: &Arc<PartitionLog>, base: Offset, rate: u64) {
    match verify(Arc::clone(log), base, rate).await {
        Ok(()) | Err(ReadError::Closed | ReadError::OutOfRange { .. }) => {}
        Err(error) => {
            tracing::warn!(event = "scrub_failed", %error, "cannot scrub a segment; retrying in the next pass");
        }
    }
}

async fn verify(log: Arc<PartitionLog>, base: Offset, rate: u64) -> Result<(), ReadError> {
    let spend = |bytes: u64| Duration::from_nanos(bytes.saturating_mul(1_000_000_000) / rate);
    tokio::time::sleep(spend(SEGMENT_COST_BYTES)).await;
    let Some(mut scrub) = task::blocking(move || log.scrub(base)).await? else {
        return Ok(());
    };
    loop {
        let stepped;
        (scrub, stepped) = task::blocking(move || {
            let stepped = scrub.step();
            (scrub, stepped)
        })
        .await;
        match stepped? {
            Some(bytes) => tokio::time::sleep(spend(bytes)).await,
            None => return Ok(()),
        }
    }
}
