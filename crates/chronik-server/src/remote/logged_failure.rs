//! Decides when a lasting failure is logged: when it starts, and again when its cause changes.
//!
//! A changed cause is logged so that an earlier, transient cause does not hide the lasting one.

use std::time::Duration;

use chronik_types::Instant;

/// The minimum interval between two log lines. The error text may contain an object name, and so differ in every
/// attempt. Without this interval, such an error would flood the log.
const REPEAT_INTERVAL_MIN: Duration = Duration::from_secs(60);

/// The cause that was last logged for one kind of failure, and when it was logged. Cleared when the failure ends.
#[derive(Default)]
pub(super) struct LoggedFailure(Option<(String, Instant)>);

/// A change that should be logged.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Change {
    Failed(String),
    Recovered,
}

impl LoggedFailure {
    /// Records the current cause of failure, or `None` if nothing fails. Returns the change to log, if any.
    pub(super) fn observe(&mut self, cause: Option<String>, now: Instant) -> Option<Change> {
        let Some(cause) = cause else {
            return self.0.take().map(|_| Change::Recovered);
        };
        if let Some((logged, at)) = &self.0
            && (*logged == cause || now.since(*at) < REPEAT_INTERVAL_MIN)
        {
            return None;
        }
        self.0 = Some((cause.clone(), now));
        Some(Change::Failed(cause))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failure_is_logged_again_with_a_new_cause_at_most_once_a_minute() {
        let failed = |cause: &str| Some(Change::Failed(cause.to_owned()));
        let mut failure = LoggedFailure::default();
        for (second, cause, logged) in [
            (0, None, None),
            (1, Some("timeout"), failed("timeout")),
            (2, Some("denied"), None),
            (61, Some("denied"), failed("denied")),
            (62, Some("timeout"), None),
            (900, Some("denied"), None),
            (901, None, Some(Change::Recovered)),
            (902, None, None),
            (903, Some("denied"), failed("denied")),
        ] {
            let now = Instant::from_nanos(second * 1_000_000_000);
            let cause = cause.map(str::to_owned);
            assert_eq!(failure.observe(cause, now), logged, "second {second}");
        }
    }
}
