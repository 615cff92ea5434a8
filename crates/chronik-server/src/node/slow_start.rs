//! Periodically logs the stage and the progress of a startup that takes unusually long.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use chronik_io::Clock;

use crate::listener::http::Pages;
use crate::telemetry::health::{Health, Stage};

/// The pause before the first progress message. The pause doubles after each message, up to [`PAUSE_MAX`], because a
/// node may wait for its quorum for hours.
const PAUSE_MIN: Duration = Duration::from_secs(5);
const PAUSE_MAX: Duration = Duration::from_secs(30);

/// Logs the progress of the startup until the node is ready or stops.
pub(super) async fn log_progress(clock: Clock, pages: Pages) {
    let count = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
    let recovery = &pages.recovery;
    while_starting(&clock, &pages.health, |stage, elapsed| {
        let applied = pages.node.get().and_then(|node| node.image().applied());
        let step = match stage {
            Stage::Recovering => format!("{stage}: {}", recovery.step()),
            _ => stage.to_string(),
        };
        tracing::info!(
            event = "start_progress",
            seconds = elapsed.as_secs(),
            journal_bytes = count(&recovery.journal_bytes),
            logs_done = count(&recovery.logs_done),
            logs_total = count(&recovery.logs_total),
            metadata_index = applied.map(|index| index.get()),
            "still starting; {step}"
        );
    })
    .await;
}

async fn while_starting(clock: &Clock, health: &Health, mut report: impl FnMut(Stage, Duration)) {
    let began = clock.now();
    let mut pause = PAUSE_MIN;
    loop {
        tokio::select! {
            biased;
            () = health.reached(Stage::Ready) => return,
            () = tokio::time::sleep(pause) => report(health.stage(), clock.now().since(began)),
        }
        pause = (pause * 2).min(PAUSE_MAX);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_slow_start_reports_its_stage_at_growing_intervals_until_it_is_ready() {
        let health = Health::new();
        let mut reports = Vec::new();
        let clock = Clock::simulated(chronik_types::Timestamp::from_millis(0));
        let start = async {
            for (stage, seconds) in [(Stage::Recovering, 20), (Stage::Joining, 80)] {
                health.enter(stage);
                tokio::time::sleep(Duration::from_secs(seconds)).await;
            }
            health.enter(Stage::Ready);
        };
        let report = |stage, elapsed: Duration| reports.push((elapsed.as_secs(), stage));
        tokio::join!(start, while_starting(&clock, &health, report));
        let (seconds, stages): (Vec<_>, Vec<_>) = reports.into_iter().unzip();
        assert_eq!(seconds, [5, 15, 35, 65, 95]);
        assert_eq!(stages[1..3], [Stage::Recovering, Stage::Joining]);
    }
}
