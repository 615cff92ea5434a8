//! An open-loop load: requests leave when they are due, whatever became of those before them.
//!
//! ```text
//! a thread that sleeps until the next is due ─► connection ─► its collector: now - due
//! ```
//! A latency counts from the time at which its request was due. What holds up the node, or us, so
//! counts for every request that it delays, and none is left out because the load waited.

use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use chronik_client::{ClientError, Connection};
use chronik_protocol::{Request, Response};
use chronik_testkit::stats::percentile;
use chronik_types::ErrorCode;
use tokio::runtime::Handle;
use tokio::sync::mpsc;
use tokio::task::JoinSet;

use crate::Failure;

/// When requests leave, and over how many connections, which take turns.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Pace {
    pub(crate) every: Duration,
    pub(crate) connections: usize,
}

impl Pace {
    /// Requests of `request_bytes` that make `bytes_per_second`.
    pub(crate) fn of_bytes(
        bytes_per_second: u64,
        request_bytes: usize,
        connections: usize,
    ) -> Self {
        Self {
            every: Duration::from_secs_f64(request_bytes as f64 / bytes_per_second as f64),
            connections,
        }
    }

    /// When a request is due that leaves `number` places after the first.
    pub(crate) fn due(self, begun: Instant, number: u64) -> Instant {
        let nanos = u64::try_from(self.every.as_nanos()).unwrap_or(u64::MAX);
        begun + Duration::from_nanos(nanos.saturating_mul(number))
    }
}

/// A load under way. It ends when this is dropped; what became of it is then of no interest.
#[derive(Debug)]
pub(crate) struct Paced {
    /// When the first request was due.
    pub(crate) begun: Instant,
    stop: Arc<AtomicBool>,
    collectors: JoinSet<Result<Vec<Duration>, Failure>>,
}

impl Paced {
    /// Starts; `request` makes the one with a number, from 0.
    pub(crate) async fn start<R>(
        kafka: &str,
        version: i16,
        pace: Pace,
        mut request: impl FnMut(u64) -> R + Send + 'static,
    ) -> Result<Self, Failure>
    where
        R: Request + 'static,
        R::Response: Send,
    {
        let mut collectors = JoinSet::new();
        let mut lanes = Vec::new();
        for _ in 0..pace.connections {
            let connection = Connection::connect(kafka).await?;
            let (sent, answers) = mpsc::unbounded_channel();
            collectors.spawn(collect(answers));
            lanes.push((connection, sent));
        }
        let stop = Arc::new(AtomicBool::new(false));
        let (runtime, stopped) = (Handle::current(), Arc::clone(&stop));
        let begun = Instant::now();
        std::thread::spawn(move || {
            let _runtime = runtime.enter();
            for (number, lane) in (0..).zip((0..lanes.len()).cycle()) {
                let due = pace.due(begun, number);
                std::thread::sleep(due.saturating_duration_since(Instant::now()));
                if stopped.load(Ordering::Relaxed) {
                    return;
                }
                let (connection, sent) = &lanes[lane];
                // A collector that is gone has said why.
                let _ = sent.send((due, connection.send(&request(number), version)));
            }
        });
        Ok(Self {
            begun,
            stop,
            collectors,
        })
    }

    /// Sends no more, and waits for every answer. One with an error is a failure.
    pub(crate) async fn finish(mut self) -> Result<Latencies, Failure> {
        self.stop.store(true, Ordering::Relaxed);
        let mut all = Vec::new();
        while let Some(ended) = self.collectors.join_next().await {
            all.extend(ended.map_err(|e| Failure::new(format!("a client died: {e}")))??);
        }
        Latencies::new(all)
    }

    /// Leaves the load alone for a while, and [`Self::finish`]es it.
    pub(crate) async fn finish_after(self, time: Duration) -> Result<Latencies, Failure> {
        tokio::time::sleep(time).await;
        self.finish().await
    }
}

impl Drop for Paced {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
    }
}

/// Answers of one connection come in order.
async fn collect<A, T>(
    mut answers: mpsc::UnboundedReceiver<(Instant, A)>,
) -> Result<Vec<Duration>, Failure>
where
    A: Future<Output = Result<T, ClientError>>,
    T: Response,
{
    let mut latencies = Vec::new();
    while let Some((due, answer)) = answers.recv().await {
        let response = answer.await?;
        latencies.push(due.elapsed());
        expect_no_errors(&response)?;
    }
    Ok(latencies)
}

/// No error code anywhere in an answer.
pub(crate) fn expect_no_errors<T: Response>(response: &T) -> Result<(), Failure> {
    let mut errors = Vec::new();
    response.visit_errors(&mut |code| errors.extend((code != 0).then_some(code)));
    let Some(first) = errors.first() else {
        return Ok(());
    };
    let name = ErrorCode::from_code(*first).map_or("unknown", ErrorCode::name);
    let (api, count) = (T::KEY, errors.len());
    Err(Failure::new(format!(
        "{api} is answered with {count} errors, {name} first"
    )))
}

/// What was measured, shortest first; never empty.
#[derive(Clone, Debug)]
pub(crate) struct Latencies(Vec<Duration>);

impl Latencies {
    pub(crate) fn new(mut all: Vec<Duration>) -> Result<Self, Failure> {
        all.sort_unstable();
        match all.is_empty() {
            true => Err(Failure::new("nothing was measured")),
            false => Ok(Self(all)),
        }
    }

    pub(crate) fn count(&self) -> usize {
        self.0.len()
    }

    /// The percentile that is judged, the median and the longest, in words.
    pub(crate) fn told(&self, percent: usize) -> String {
        let at = |percent| format!("{:.1} ms", self.percentile(percent).as_secs_f64() * 1e3);
        let median = match percent {
            50 => String::new(),
            _ => format!(", median {}", at(50)),
        };
        format!("{}{median}, worst {}", at(percent), at(100))
    }

    /// What this many of a hundred are not longer than.
    pub(crate) fn percentile(&self, percent: usize) -> Duration {
        percentile(&self.0, percent as f64).expect("`new` rejects an empty list")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_percentile_is_the_value_that_so_many_do_not_exceed() {
        let millis = |from: u64, to: u64| (from..=to).rev().map(Duration::from_millis).collect();
        let hundred = Latencies::new(millis(1, 100)).unwrap();
        assert_eq!(hundred.percentile(99), Duration::from_millis(99));
        assert_eq!(hundred.percentile(50), Duration::from_millis(50));
        let one = Latencies::new(millis(7, 7)).unwrap();
        assert_eq!(one.percentile(99), Duration::from_millis(7));
        assert!(Latencies::new(Vec::new()).is_err());
        assert_eq!(hundred.told(95), "95.0 ms, median 50.0 ms, worst 100.0 ms");
        assert_eq!(hundred.told(50), "50.0 ms, worst 100.0 ms");
    }

    #[test]
    fn requests_are_due_at_the_rate_that_was_asked_for() {
        let pace = Pace::of_bytes(20_000_000, 20_000, 4);
        let begun = Instant::now();
        assert_eq!(pace.due(begun, 3000), begun + Duration::from_secs(3));
    }
}
