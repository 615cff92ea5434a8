//! Limits how often one warning or error is logged, and reports how many lines were left out.
//!
//! Each call site has its own allowance, so a flood of one warning never hides another.

use std::collections::HashMap;
use std::fmt::{self, Write as _};
use std::hash::{DefaultHasher, Hasher};
use std::sync::Arc;
use std::time::{Duration, Instant};

use chronik_io::sync::Mutex;
use chronik_server::AUDIT_LOGGER;
use tracing::callsite::Identifier;
use tracing::field::{Field, Visit};
use tracing::level_filters::LevelFilter;
use tracing::{Event, Level, Metadata};
use tracing_subscriber::layer::{Context, Filter};

/// The length of a rate-limit window, which begins with its first line.
const WINDOW: Duration = Duration::from_secs(10);
/// The most lines that one call site may log in a window.
const LINES_MAX: usize = 30;
/// The most lines with the same message and fields in a window.
const IDENTICAL_MAX: usize = 3;

/// The tracing filter that applies the rate limit.
#[derive(Debug, Default)]
pub(super) struct RateLimit(Arc<Mutex<HashMap<Identifier, Allowance>>>);

/// The lines that one call site has logged in its current window.
#[derive(Debug)]
struct Allowance {
    since: Instant,
    /// A hash of each line.
    logged: Vec<u64>,
    /// The number of suppressed lines that have not been reported yet.
    suppressed: u64,
}

impl Allowance {
    const fn new(now: Instant) -> Self {
        Self {
            since: now,
            logged: Vec::new(),
            suppressed: 0,
        }
    }

    fn admit(&mut self, now: Instant, line: u64) -> bool {
        if now.duration_since(self.since) >= WINDOW {
            self.since = now;
            self.logged.clear();
        }
        let identical = self.logged.iter().filter(|logged| **logged == line).count();
        let is_admitted = self.logged.len() < LINES_MAX && identical < IDENTICAL_MAX;
        if is_admitted {
            self.logged.push(line)
        } else {
            self.suppressed += 1;
        }
        is_admitted
    }
}

impl<S> Filter<S> for RateLimit {
    fn enabled(&self, _: &Metadata<'_>, _: &Context<'_, S>) -> bool {
        true
    }

    fn max_level_hint(&self) -> Option<LevelFilter> {
        Some(LevelFilter::TRACE)
    }

    fn event_enabled(&self, event: &Event<'_>, _: &Context<'_, S>) -> bool {
        let metadata = event.metadata();
        // Two targets are exempt from the rate limit. This module's reports of suppressed lines are exempt because
        // there is at most one report per call site and window. The audit log is exempt because it has its own limits
        // per client.
        let is_exempt = [module_path!(), AUDIT_LOGGER].contains(&metadata.target());
        if *metadata.level() > Level::WARN || is_exempt {
            return true;
        }
        let mut line = Line::default();
        event.record(&mut line);
        let call_site = metadata.callsite();
        let now = Instant::now();
        let mut call_sites = self.0.lock();
        let allowance = call_sites
            .entry(call_site.clone())
            .or_insert_with(|| Allowance::new(now));
        if allowance.admit(now, line.hash.finish()) {
            return true;
        }
        if allowance.suppressed == 1 {
            let name = line.event.unwrap_or_else(|| metadata.target().to_owned());
            let call_sites = Arc::clone(&self.0);
            let due = allowance.since + WINDOW;
            let reporter = chronik_io::thread::spawn("log-limit", move || {
                std::thread::sleep(due.saturating_duration_since(Instant::now()));
                report(&call_sites, &call_site, &name);
            });
            if reporter.is_err() {
                // Reset the count, so that the next suppressed line tries again to spawn the reporter.
                allowance.suppressed = 0;
            }
        }
        false
    }
}

fn report(call_sites: &Mutex<HashMap<Identifier, Allowance>>, call_site: &Identifier, name: &str) {
    let mut call_sites = call_sites.lock();
    let count = call_sites
        .get_mut(call_site)
        .map_or(0, |allowance| std::mem::take(&mut allowance.suppressed));
    drop(call_sites);
    tracing::warn!(
        event = "log_suppressed",
        suppressed_event = name,
        count,
        "repeated log lines were left out"
    );
}

/// The hash of an event's fields, and the event's name.
#[derive(Default)]
struct Line {
    hash: DefaultHasher,
    event: Option<String>,
}

impl Visit for Line {
    fn record_str(&mut self, field: &Field, value: &str) {
        if field.name() == "event" {
            self.event = Some(value.to_owned());
        }
        self.hash.write(value.as_bytes());
    }

    fn record_debug(&mut self, _: &Field, value: &dyn fmt::Debug) {
        // Hashing cannot fail.
        let _ = write!(self, "{value:?}");
    }
}

impl fmt::Write for Line {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        self.hash.write(text.as_bytes());
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn warnings_of_the_audit_log_are_not_limited_here() {
        use tracing_subscriber::layer::{Identity, Layer as _, SubscriberExt as _};

        let limit = RateLimit::default();
        let call_sites = Arc::clone(&limit.0);
        tracing::subscriber::with_default(
            tracing_subscriber::registry().with(Identity::new().with_filter(limit)),
            || {
                tracing::warn!(target: AUDIT_LOGGER, "not counted");
                assert_eq!(call_sites.lock().len(), 0);
                tracing::warn!(target: "other", "counted");
                assert_eq!(call_sites.lock().len(), 1);
            },
        );
    }

    #[test]
    fn identical_lines_have_a_lower_limit_than_distinct_lines_and_each_window_resets_both() {
        let start = Instant::now();
        let mut allowance = Allowance::new(start);
        let identical = (0..1000).filter(|_| allowance.admit(start, 0)).count();
        assert_eq!(identical, IDENTICAL_MAX);
        let distinct = (1..=1000).filter(|line| allowance.admit(start, *line));
        assert_eq!(distinct.count(), LINES_MAX - IDENTICAL_MAX);
        assert_eq!(allowance.suppressed, 2000 - LINES_MAX as u64);
        assert!(allowance.admit(start + WINDOW, 0));
    }
}
