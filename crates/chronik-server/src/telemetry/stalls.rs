//! Detects requests that have waited too long, for the log, `/readyz`, `/metrics` and `chronik cluster status`.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use chronik_io::{Env, WaitCause};
use chronik_metrics::Scrape;
use chronik_types::Instant;

/// A wait that lasts this long is a stall.
const STALL_AFTER: Duration = Duration::from_secs(4);
/// How often the logging task checks for stalls.
const INTERVAL: Duration = Duration::from_secs(1);

/// The longest current wait for one cause.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Stall {
    pub(crate) cause: WaitCause,
    pub(crate) waited: Duration,
}

impl Stall {
    /// The node's current stalls.
    pub(crate) fn all(env: &Env) -> Vec<Self> {
        let now = env.clock.now();
        let waits = WaitCause::ALL.into_iter().filter_map(|cause| {
            let waited = now.since(env.waits.oldest(cause)?);
            Some(Self { cause, waited })
        });
        waits.filter(|wait| wait.waited >= STALL_AFTER).collect()
    }

    /// Whether this is a storage stall. A storage stall makes the node report that it is not ready. Waits for memory
    /// and for connections do not count, because clients can cause those waits. A client must not be able to take a
    /// node out of its load balancer.
    pub(crate) const fn is_storage(self) -> bool {
        !matches!(
            self.cause,
            WaitCause::RequestMemory
                | WaitCause::ResponseMemory
                | WaitCause::CodecMemory
                | WaitCause::ConnectionSlot
        )
    }
}

impl fmt::Display for Stall {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let seconds = self.waited.as_secs();
        let cause = self.cause;
        write!(f, "requests have waited {seconds} s for {cause}")
    }
}

/// Adds the duration of the longest stall to `/metrics`.
pub(crate) fn add_metrics(scrape: &mut Scrape, env: &Env) {
    let longest = Stall::all(env).into_iter().map(|stall| stall.waited).max();
    let help = "How long the oldest stalled request has waited; 0 below four seconds.";
    scrape.gauge("stall_seconds", help, longest.unwrap_or_default().as_secs());
}

/// Logs when a stall begins and ends. Runs until it is aborted.
pub(crate) async fn log(env: Env) {
    // For each cause, when its stall was first seen and whether the stall was logged.
    let mut seen: BTreeMap<WaitCause, (Instant, bool)> = BTreeMap::new();
    loop {
        tokio::time::sleep(INTERVAL).await;
        let stalls = Stall::all(&env);
        let now = env.clock.now();
        seen.retain(|cause, (since, is_logged)| {
            let lasts = stalls.iter().any(|stall| stall.cause == *cause);
            if !lasts && *is_logged {
                let seconds = (now.since(*since) + STALL_AFTER).as_secs();
                tracing::info!(event = "stall_ended", %cause, seconds, "requests are no longer stalled");
            }
            lasts
        });
        for stall in stalls {
            // A stall is logged only when a second check sees it, because every wait seems long right after a pause of
            // the process.
            let (since, is_logged) = seen.entry(stall.cause).or_insert((now, false));
            if *since < now && !std::mem::replace(is_logged, true) {
                tracing::warn!(event = "stalled", cause = %stall.cause, "{stall}");
            }
        }
    }
}
