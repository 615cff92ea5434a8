//! Log lines: standard error, one line each, RFC 3339 UTC with milliseconds, text or JSON.
//!
//! Levels can be changed while the process runs; what was set at start stays below the changes.

mod rate_limit;

use std::collections::BTreeMap;
use std::fmt;
use std::io;

use chronik_io::sync::Mutex;
use chronik_server::{LogLevel, LogLevels};
use chronik_settings::loggers::{LOGGERS, ROOT_LOGGER, with_logger_aliases};
use chrono::{DateTime, Datelike, TimeDelta};
use tracing_subscriber::EnvFilter;
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::fmt::time::FormatTime;
use tracing_subscriber::layer::SubscriberExt as _;
use tracing_subscriber::util::SubscriberInitExt as _;

use self::rate_limit::RateLimit;

const OPENRAFT: &str = "openraft";

/// Starts logging. `level` is a level or a filter; `format` is `text` or `json`.
pub(crate) fn init(level: &str, format: &str) -> Result<Levels, String> {
    let directives = directives(level)?;
    let filter = EnvFilter::new(with_logger_aliases(&directives));
    let builder = tracing_subscriber::fmt()
        .with_env_filter(filter)
        .with_timer(UtcMillis)
        // Reporting a failed write to standard error would itself panic, and stop the node.
        .log_internal_errors(false)
        .with_writer(io::stderr);
    let reload: Reload = if format == "json" {
        let builder = builder.json().flatten_event(true).with_filter_reloading();
        let handle = builder.reload_handle();
        builder.finish().with(RateLimit::default()).init();
        Box::new(move |filter| handle.reload(filter).map_err(|error| error.to_string()))
    } else {
        let builder = builder
            .with_target(false)
            .with_ansi(false)
            .with_filter_reloading();
        let handle = builder.reload_handle();
        builder.finish().with(RateLimit::default()).init();
        Box::new(move |filter| handle.reload(filter).map_err(|error| error.to_string()))
    };
    Ok(Levels {
        directives,
        names_openraft: level.contains(OPENRAFT),
        changed: Mutex::default(),
        reload,
    })
}

/// The filter that a value of `chronik.log.level` means. It always has a level for the root logger.
pub(crate) fn directives(level: &str) -> Result<String, String> {
    let invalid = |why: String| {
        format!("chronik.log.level: {level:?} is not a valid log level or filter: {why}")
    };
    let parts = level.split(',').map(str::trim);
    let parts = parts.filter(|part| !part.is_empty()).map(directive);
    let mut parts = parts.collect::<Result<Vec<_>, _>>().map_err(invalid)?;
    let root = parts.iter().rev().find_map(|part| level_name(part));
    if root.is_none() {
        let root = if parts.is_empty() { "info" } else { "error" };
        parts.insert(0, root.to_owned());
    }
    // openraft logs every tick, so a filter has to name it to get more than its errors.
    if root != Some("off") && !parts.iter().any(|part| part.starts_with(OPENRAFT)) {
        parts.push(format!("{OPENRAFT}=error"));
    }
    let text = parts.join(",");
    EnvFilter::try_new(with_logger_aliases(&text)).map_err(|error| invalid(error.to_string()))?;
    Ok(text)
}

/// One part of a filter. `EnvFilter` takes any unknown word for a logger's name, and then logs nothing.
fn directive(text: &str) -> Result<String, String> {
    const LEVELS: &str = "the levels are error, warn, info, debug, trace and off";
    if text.contains('[') {
        return Ok(text.to_owned());
    }
    let Some((logger, level)) = text.split_once('=') else {
        let is_logger = LOGGERS.iter().any(|logger| text.starts_with(logger));
        let known = level_name(text).or_else(|| is_logger.then_some(text));
        return known.map(str::to_owned).ok_or_else(|| LEVELS.to_owned());
    };
    let level = match level.trim() {
        "" => "trace",
        level => level_name(level).ok_or(LEVELS)?,
    };
    Ok(match logger.trim() {
        ROOT_LOGGER => level.to_owned(),
        logger => format!("{logger}={level}"),
    })
}

/// The level that a word means, including the names of log4j, syslog and Python.
fn level_name(word: &str) -> Option<&'static str> {
    Some(match word.to_ascii_lowercase().as_str() {
        "off" | "0" => "off",
        "error" | "err" | "fatal" | "critical" | "1" => "error",
        "warn" | "warning" | "2" => "warn",
        "info" | "3" => "info",
        "debug" | "4" => "debug",
        "trace" | "all" | "5" => "trace",
        _ => return None,
    })
}

type Reload = Box<dyn Fn(EnvFilter) -> Result<(), String> + Send + Sync>;

/// The levels of this process's log.
pub(crate) struct Levels {
    /// What counted at start.
    directives: String,
    /// Whether the operator chose openraft's level at start.
    names_openraft: bool,
    changed: Mutex<BTreeMap<String, LogLevel>>,
    reload: Reload,
}

impl Levels {
    /// Called when the shutdown begins: openraft reports each of its channels that closes as an error.
    pub(crate) fn silence_openraft(&self) {
        let changed = self.changed.lock();
        if self.names_openraft || changed.keys().any(|name| name.starts_with(OPENRAFT)) {
            return;
        }
        let text = with_changes(&self.directives, &changed) + &format!(",{OPENRAFT}=off");
        // After a failure the filter stays as it was, which only costs some log lines.
        let _ = (self.reload)(EnvFilter::new(with_logger_aliases(&text)));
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
        let done = EnvFilter::try_new(with_logger_aliases(&text))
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

/// The loggers' levels that a filter says; those it does not name have the root's.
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
    // A filter that says nothing of the rest lets only errors through.
    let root = *named
        .entry(ROOT_LOGGER.to_owned())
        .or_insert(LogLevel::Error);
    for logger in LOGGERS {
        named.entry((*logger).to_owned()).or_insert(root);
    }
    named
}

/// The filter with what was changed since the start; a later directive wins.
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

/// Milliseconds since 1970 as `2026-11-21T16:04:05.678Z`.
pub(crate) fn rfc3339(millis: i64) -> String {
    // A record can carry any timestamp, and chrono ends at the year 262,142. The calendar repeats
    // every 400 years, so whole cycles only change the year.
    const CYCLE: i64 = TimeDelta::days(146_097).num_milliseconds();
    let time = DateTime::from_timestamp_millis(millis.rem_euclid(CYCLE))
        .expect("the 400 years after 1970 are within chrono's range");
    let year = i64::from(time.year()) + 400 * millis.div_euclid(CYCLE);
    format!("{year:04}-{}", time.format("%m-%dT%H:%M:%S%.3fZ"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_filter_says_the_level_of_every_logger_and_changes_come_after_it() {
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
    fn known_moments_are_written_right() {
        assert_eq!(rfc3339(0), "1970-01-01T00:00:00.000Z");
        assert_eq!(rfc3339(951_782_400_000), "2000-02-29T00:00:00.000Z");
        assert_eq!(rfc3339(1_795_276_845_678), "2026-11-21T16:00:45.678Z");
        assert_eq!(rfc3339(-1), "1969-12-31T23:59:59.999Z");
        assert_eq!(rfc3339(253_402_300_800_000), "10000-01-01T00:00:00.000Z");
        assert_eq!(rfc3339(i64::MAX), "292278994-08-17T07:12:55.807Z");
        assert_eq!(rfc3339(i64::MIN), "-292275055-05-16T16:47:04.192Z");
    }

    #[test]
    fn no_spelling_of_a_level_turns_the_log_off() {
        for (level, expected) in [
            ("warning", "warn,openraft=error"),
            (" FATAL ", "error,openraft=error"),
            ("", "info,openraft=error"),
            ("off", "off"),
            ("root=DEBUG", "debug,openraft=error"),
            (
                "info, chronik_log = Warning",
                "info,chronik_log=warn,openraft=error",
            ),
            (
                "chronik_log=debug",
                "error,chronik_log=debug,openraft=error",
            ),
            ("chronik_log", "error,chronik_log,openraft=error"),
            ("info,openraft=debug", "info,openraft=debug"),
        ] {
            assert_eq!(directives(level).as_deref(), Ok(expected), "{level}");
        }
        for level in [
            "verbose",
            "inof",
            "info,loud",
            "chronik_log=loud",
            "info debug",
        ] {
            let error = directives(level).unwrap_err();
            assert!(error.contains("the levels are"), "{error}");
        }
    }

    #[test]
    fn a_shutdown_silences_openraft_unless_the_filter_names_it() {
        let filter_at_shutdown = |names_openraft| {
            let (sender, filters) = std::sync::mpsc::channel();
            let levels = Levels {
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
