//! Jobs that run beside the loop that starts them, and end with it.

use std::pin::pin;
use std::time::Duration;

use chronik_io::task::BoxFuture;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;

/// After this long without a response, a request that many jobs wait for is sent again.
const HEDGE_AFTER: Duration = Duration::from_secs(1);

#[derive(Default)]
pub(super) struct Jobs<'a>(FuturesUnordered<BoxFuture<'a, ()>>);

impl<'a> Jobs<'a> {
    /// The job begins with the next call of [`Self::run_during`].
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

/// The first response to a request that may be repeated. It is sent at most twice.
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
