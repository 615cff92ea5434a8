//! The signals that interrupt a long command.

use tokio::signal::unix::SignalKind;
use tokio::sync::watch;

use crate::{Failure, failure, os};

/// Counts SIGINT, SIGTERM and SIGHUP. Once it is installed, these signals no longer end the process.
pub(crate) struct Signals(watch::Sender<u32>);

impl Signals {
    pub(crate) fn install() -> Result<Self, Failure> {
        let count = watch::Sender::new(0);
        for kind in [
            SignalKind::interrupt(),
            SignalKind::terminate(),
            SignalKind::hangup(),
        ] {
            let mut signal = os::signals(kind)?;
            let count = count.clone();
            chronik_io::task::spawn(async move {
                while signal.recv().await.is_some() {
                    count.send_modify(|count| *count += 1);
                }
            });
        }
        Ok(Self(count))
    }

    pub(crate) fn count(&self) -> u32 {
        *self.0.borrow()
    }

    /// Waits until `count` signals have arrived.
    pub(crate) async fn wait_for(&self, count: u32) {
        // The wait cannot fail, because `self` holds the sender and so keeps the channel open.
        let _ = self.0.subscribe().wait_for(|now| *now >= count).await;
    }

    /// Runs `work`, but fails with "interrupted" if `count` signals arrive first.
    pub(crate) async fn unless<T>(
        &self,
        count: u32,
        work: impl Future<Output = Result<T, Failure>>,
    ) -> Result<T, Failure> {
        tokio::select! {
            biased;
            () = self.wait_for(count) => Err(failure("interrupted")),
            result = work => result,
        }
    }
}
