//! An open-loop load of OffsetCommit requests, which `chronik bench` does not send.
//!
//! A latency counts from the time at which its request was due, so a stall counts for every request
//! that it delays. A thread paces the requests, because tokio's timers are a millisecond late.

use std::time::{Duration, Instant};

use chronik_client::{ClientError, Connection};
use chronik_protocol::generated::{OffsetCommitRequest, OffsetCommitResponse};
use tokio::sync::mpsc;
use tokio::task::{JoinSet, spawn_blocking};

use crate::Failure;
use crate::committed::COMMIT;
use crate::latencies::Latencies;
use crate::requests::expect_no_errors;

const CONNECTIONS: usize = 8;

/// Sends `per_second` requests per second for `time`, round-robin over several connections. `request` builds each
/// request from its number, counted from 0. A response with an error is a failure.
pub(super) async fn measure(
    kafka: &str,
    per_second: u32,
    time: Duration,
    request: impl Fn(u32) -> OffsetCommitRequest + Send + 'static,
) -> Result<Latencies, Failure> {
    let mut collectors = JoinSet::new();
    let mut lanes = Vec::new();
    for _ in 0..CONNECTIONS {
        let (sent, responses) = mpsc::unbounded_channel();
        collectors.spawn(collect(responses));
        lanes.push((Connection::connect(kafka).await?, sent));
    }
    let pacing = spawn_blocking(move || {
        let begun = Instant::now();
        let interval = Duration::from_secs(1) / per_second;
        let numbers = (0..).take_while(|number: &u32| interval * *number < time);
        for (number, (connection, sent)) in numbers.zip(lanes.iter().cycle()) {
            let due = begun + interval * number;
            std::thread::sleep(due.saturating_duration_since(Instant::now()));
            // The result is ignored, because a send fails only if the collector task has ended, and that task returns
            // its own error.
            let _ = sent.send((due, connection.send(&request(number), COMMIT)));
        }
        // The thread returns the connections, so that they stay open until the last responses arrive.
        lanes.into_iter().map(|lane| lane.0).collect::<Vec<_>>()
    });
    let _connections = pacing
        .await
        .map_err(|e| Failure::new(format!("the load panicked: {e}")))?;
    let mut all = Vec::new();
    for latencies in collectors.join_all().await {
        all.extend(latencies?);
    }
    Latencies::new(all)
}

/// Collects the latencies of one connection, whose responses arrive in order.
async fn collect<R>(
    mut responses: mpsc::UnboundedReceiver<(Instant, R)>,
) -> Result<Vec<Duration>, Failure>
where
    R: Future<Output = Result<OffsetCommitResponse, ClientError>>,
{
    let mut latencies = Vec::new();
    while let Some((due, response)) = responses.recv().await {
        let response = response.await?;
        latencies.push(due.elapsed());
        expect_no_errors(&response)?;
    }
    Ok(latencies)
}
