//! Retries with exponential backoff and an overall timeout.
//!
//! The wait doubles up to a limit.
//! Out of scope: jitter. It is not needed because only a few of these clients connect to one server, and simulations
//! must be reproducible.

use std::time::Duration;

use chronik_io::Clock;
use chronik_types::Instant;

use crate::ClientError;

/// The waits between attempts.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Backoff {
    pub(crate) min: Duration,
    pub(crate) max: Duration,
    pub(crate) on_retry: fn(&ClientError),
}

/// The retry state of one operation.
#[derive(Debug)]
pub struct Retry {
    clock: Clock,
    started: Instant,
    patience: Duration,
    backoff: Backoff,
    wait: Duration,
}

impl Retry {
    /// Starts the timer now. Retries stop once `patience` has elapsed.
    pub(crate) fn new(clock: &Clock, backoff: Backoff, patience: Duration) -> Self {
        Self {
            started: clock.now(),
            clock: clock.clone(),
            patience,
            backoff,
            wait: backoff.min,
        }
    }

    /// Restarts the timer and the backoff after the operation has made progress.
    pub(crate) fn reset(&mut self) {
        self.started = self.clock.now();
        self.wait = self.backoff.min;
    }

    /// Waits before the next attempt. Returns an error instead if `error` is not retriable or the time is up.
    pub async fn again(&mut self, error: ClientError) -> Result<(), ClientError> {
        if !error.is_retriable() {
            return Err(error);
        }
        let after = self.clock.now().since(self.started);
        if after + self.wait > self.patience {
            let last = Box::new(error);
            return Err(ClientError::GaveUp { after, last });
        }
        tracing::debug!(%error, wait = ?self.wait, "trying again");
        (self.backoff.on_retry)(&error);
        tokio::time::sleep(self.wait).await;
        self.wait = (self.wait * 2).min(self.backoff.max);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn retry(wait_limit: u64) -> Retry {
        let backoff = Backoff {
            min: Duration::from_millis(100),
            max: Duration::from_millis(400),
            on_retry: |_| {},
        };
        Retry::new(&Clock::real(), backoff, Duration::from_millis(wait_limit))
    }

    #[tokio::test(start_paused = true)]
    async fn waits_double_up_to_the_limit_until_the_retry_timeout() {
        let mut retry = retry(1400);
        let mut waits = Vec::new();
        let error = ClientError::UnknownTopic("t".into());
        let gave_up = loop {
            let before = retry.clock.now();
            match retry.again(error.clone()).await {
                Ok(()) => waits.push(retry.clock.now().since(before).as_millis()),
                Err(error) => break error,
            }
        };
        assert_eq!(waits, [100, 200, 400, 400]);
        assert_eq!(*gave_up.root(), error);
        assert!(matches!(gave_up, ClientError::GaveUp { .. }));
    }

    #[tokio::test(start_paused = true)]
    async fn a_non_retriable_error_is_not_retried() {
        let error = ClientError::Options("no");
        assert_eq!(retry(1500).again(error.clone()).await, Err(error));
    }
}
