//! Logs to standard error, one line per event, as text or JSON. Timestamps are RFC 3339 in UTC, with milliseconds.
//!
//! Log levels can be changed at runtime. A runtime level overrides the startup level. When the runtime level is
//! removed, the startup level applies again.

mod events;
mod rate_limit;

use std::collections::BTreeMap;
use std::fmt;
use std::io;
use std::sync::Arc;

use chronik_cli::log_filter::{OPENRAFT, directives};
use chronik_cli::rfc3339;
use chronik_io::sync::Mutex;
use chronik_server::{EventLog, LogLevel, LogLevels};
use chronik_settings::loggers::{LOGGERS, ROOT_LOGGER};
use tracing_subscriber::filter::FilterExt as _;
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::fmt::time::FormatTime;
use tracing_subscriber::layer::SubscriberExt as _;
use tracing_subscriber::util::SubscriberInitExt as _;
use tracing_subscriber::{EnvFilter, Layer as _, reload};

use self::rate_limit::RateLimit;

/// Silences the object store client, which logs each retry without an event name. The backup reports each failure once
/// instead.
fn without_store_client(filter: EnvFilter) -> EnvFilter {
    filter.add_directive("object_store=off".parse().expect("the directive is valid"))
}

/// Starts logging. `level` is a level or a filter; `format` is `text` or `json`.
pub(crate) fn init(level: &str, format: &str) -> Result<Levels, String> {
    let directives = directives(level)?;
    let filter = EnvFilter::new(&directives);
    let lines = tracing_subscriber::fmt::layer()
        .with_timer(UtcMillis)
        // Ignore failed writes to standard error, because reporting such a failure would panic and stop the node.
        .log_internal_errors(false)
        .with_writer(io::stderr);
    let lines = if format == "json" {
        lines.json().flatten_event(true).boxed()
    } else {
        lines.with_target(false).with_ansi(false).boxed()
    };
    let (filter, handle) = reload::Layer::new(without_store_client(filter));
    let reload: Reload = Box::new(move |filter| {
        handle
            .reload(without_store_client(filter))
            .map_err(|error| error.to_string())
    });
    let events = Arc::default();
    tracing_subscriber::registry()
        .with(lines.with_filter(filter.and(RateLimit::default())))
        .with(events::layer(Arc::clone(&events)))
        .init();
    Ok(Levels {
        events,
        directives,
        names_openraft: level.contains(OPENRAFT),
        changed: Mutex::default(),
        reload,
    })
}

type Reload = Box<dyn Fn(EnvFilter) -> Result<(), String> + Send + Sync>;

/// The levels of this process's log.
pub(crate) struct Levels {
    /// The events that the node retains, regardless of the log levels.
    pub(crate) events: Arc<EventLog>,
    /// The filter directives from startup.
    directives: String,
    /// Whether the operator chose openraft's level at start.
    names_openraft: bool,
    changed: Mutex<BTreeMap<String, LogLevel>>,
    reload: Reload,
}

impl Levels {
    /// Turns off openraft's log when the shutdown begins, because openraft logs an error for each of its channels that
    /// closes.
    pub(crate) fn silence_openraft(&self) {
        let changed = self.changed.lock();
        if self.names_openraft || changed.keys().any(|name| name.starts_with(OPENRAFT)) {
            return;
        }
        let text = with_changes(&self.directives, &changed) + &format!(",{OPENRAFT}=off");
        // If the reload fails, the old filter stays, which only causes a few extra log lines.
        let _ = (self.reload)(EnvFilter::new(&text));
    }
}

impl LogLevels for Levels {
    fn levels(&self) -> Vec<(String, LogLevel)> {
        let changed = self.changed.lock();
        let mut levels = at_start(&self.directives);
        levels.extend(changed.iter().map(|(name, level)| (name.clone(), *level)));
        levels.into_iter().collect()
    }

    fn change(&self, changes: &[(String, Option<LogLevel>)]) {
        let mut changed = self.changed.lock();
        for (logger, level) in changes {
            match level {
                Some(level) => changed.insert(logger.clone(), *level),
                None => changed.remove(logger),
            };
        }
        let text = with_changes(&self.directives, &changed);
        drop(changed);
        let done = EnvFilter::try_new(&text)
            .map_err(|error| error.to_string())
            .and_then(|filter| (self.reload)(filter));
        match done {
            Ok(()) => {
                for (logger, level) in changes {
                    let level = level.map_or("as at start", LogLevel::name);
                    tracing::info!(
                        event = "log_level_changed",
                        logger,
                        level,
                        "log level changed"
                    );
                }
            }
            Err(error) => {
                tracing::warn!(event = "log_levels_kept", %error, "cannot change the log levels");
            }
        }
    }
}

/// The level of each logger according to the startup filter. Loggers that the filter does not name get the root level.
fn at_start(directives: &str) -> BTreeMap<String, LogLevel> {
    let mut named = BTreeMap::new();
    for directive in directives.split(',').map(str::trim) {
        let (name, level) = directive
            .split_once('=')
            .unwrap_or((ROOT_LOGGER, directive));
        if let Some(level) = LogLevel::by_name(level) {
            named.insert(name.to_owned(), level);
        }
    }
    // A filter without a default level lets only errors through.
    let root = *named
        .entry(ROOT_LOGGER.to_owned())
        .or_insert(LogLevel::Error);
    for logger in LOGGERS {
        named.entry((*logger).to_owned()).or_insert(root);
    }
    named
}

/// Appends the runtime changes to the startup filter. A later directive overrides an earlier one.
fn with_changes(directives: &str, changed: &BTreeMap<String, LogLevel>) -> String {
    let mut text = directives.to_owned();
    for (name, level) in changed {
        let level = match level {
            LogLevel::Fatal | LogLevel::Error => "error",
            LogLevel::Warn => "warn",
            LogLevel::Info => "info",
            LogLevel::Debug => "debug",
            LogLevel::Trace => "trace",
        };
        text += &if name == ROOT_LOGGER {
            format!(",{level}")
        } else {
            format!(",{name}={level}")
        };
    }
    text
}

struct UtcMillis;

impl FormatTime for UtcMillis {
    fn format_time(&self, w: &mut Writer<'_>) -> fmt::Result {
        let now = std::time::SystemTime::now()
            .duration_since(std::time::UNIX_EPOCH)
            .map_or(0, |d| d.as_millis());
        w.write_str(&rfc3339(i64::try_from(now).unwrap_or(i64::MAX)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_filter_sets_every_loggers_level_and_runtime_changes_override_it() {
        let levels = at_start("warn,openraft=error,chronik_log::journal=trace");
        assert_eq!(levels["root"], LogLevel::Warn);
        assert_eq!(levels["chronik_server"], LogLevel::Warn);
        assert_eq!(levels["openraft"], LogLevel::Error);
        assert_eq!(levels["chronik_log::journal"], LogLevel::Trace);
        let changed = [
            ("root", LogLevel::Fatal),
            ("chronik_server", LogLevel::Debug),
        ];
        let changed = changed.map(|(name, level)| (name.to_owned(), level)).into();
        let text = with_changes("info", &changed);
        assert_eq!(text, "info,chronik_server=debug,error");
        assert!(EnvFilter::try_new(text).is_ok());
    }

    #[test]
    fn a_shutdown_silences_openraft_unless_the_filter_names_it() {
        let filter_at_shutdown = |names_openraft| {
            let (sender, filters) = std::sync::mpsc::channel();
            let levels = Levels {
                events: Arc::default(),
                directives: directives("info").unwrap(),
                names_openraft,
                changed: Mutex::default(),
                reload: Box::new(move |filter: EnvFilter| {
                    sender.send(filter.to_string()).map_err(|e| e.to_string())
                }),
            };
            levels.silence_openraft();
            filters.try_recv().ok()
        };
        assert_eq!(
            filter_at_shutdown(false).as_deref(),
            Some("openraft=off,info")
        );
        assert_eq!(filter_at_shutdown(true), None);
    }
}
