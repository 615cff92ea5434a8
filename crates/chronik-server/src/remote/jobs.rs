//! Runs jobs concurrently with the loop that starts them. The jobs are dropped when the loop is dropped.

use std::pin::pin;
use std::time::Duration;

use chronik_io::task::BoxFuture;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;

/// [`hedged`] sends a request again after this long without a response. It is used for requests that many jobs wait
/// for.
const HEDGE_AFTER: Duration = Duration::from_secs(1);

#[derive(Default)]
pub(super) struct Jobs<'a>(FuturesUnordered<BoxFuture<'a, ()>>);

impl<'a> Jobs<'a> {
    /// Adds a job, which starts running with the next call of [`Self::run_during`].
    pub(super) fn start(&self, job: impl Future<Output = ()> + Send + 'a) {
        self.0.push(Box::pin(job));
    }

    /// Runs the jobs until `wait` ends, and returns its result.
    pub(super) async fn run_during<T>(&mut self, wait: impl Future<Output = T>) -> T {
        let mut wait = pin!(wait);
        loop {
            tokio::select! {
                biased;
                result = &mut wait => return result,
                Some(()) = self.0.next() => {}
            }
        }
    }
}

/// Sends an idempotent request, and sends it once more if it is slow. Returns the first response.
pub(super) async fn hedged<F: Future>(request: impl Fn() -> F) -> F::Output {
    let second = async {
        tokio::time::sleep(HEDGE_AFTER).await;
        Box::pin(request()).await
    };
    tokio::select! {
        biased;
        response = Box::pin(request()) => response,
        response = second => response,
    }
}
