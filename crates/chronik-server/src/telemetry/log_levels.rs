//! The log levels of the running process, exposed as Kafka's broker loggers.
//!
//! The binary owns the log filter, and gives the node access to it through [`LogLevels`]. A node in a simulation has no
//! log levels. Loggers are named after the targets of log lines, which are crates and their modules.

use std::collections::BTreeSet;
use std::fmt;

use chronik_controller::ApiError;
use chronik_settings::loggers::{LOGGERS, ROOT_LOGGER};
use chronik_types::{CollectBTree, ErrorCode};

/// The maximum number of loggers that can have their own level. The number is limited because the filter is evaluated
/// for every log line.
const LEVELS_MAX: usize = 100;

/// Kafka's log levels.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum LogLevel {
    /// The same as [`Self::Error`], because the log has no higher level.
    Fatal,
    /// Failures.
    Error,
    /// Problems that an operator should check.
    Warn,
    /// Normal events.
    Info,
    /// The details of events.
    Debug,
    /// Every step.
    Trace,
}

impl LogLevel {
    const ALL: [Self; 6] = [
        Self::Debug,
        Self::Error,
        Self::Fatal,
        Self::Info,
        Self::Trace,
        Self::Warn,
    ];

    /// The level's name in Kafka.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Fatal => "FATAL",
            Self::Error => "ERROR",
            Self::Warn => "WARN",
            Self::Info => "INFO",
            Self::Debug => "DEBUG",
            Self::Trace => "TRACE",
        }
    }

    /// Parses Kafka's name of a level, ignoring case.
    #[must_use]
    pub fn by_name(name: &str) -> Option<Self> {
        let mut all = Self::ALL.into_iter();
        all.find(|level| level.name().eq_ignore_ascii_case(name))
    }
}

impl fmt::Display for LogLevel {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// The levels of a process's log. Changes take effect at once and last until the process ends.
pub trait LogLevels: Send + Sync {
    /// The name and level of every logger that has a level, including [`ROOT_LOGGER`].
    fn levels(&self) -> Vec<(String, LogLevel)>;

    /// Sets the levels of loggers. `None` resets a logger to its level at start-up.
    fn change(&self, changes: &[(String, Option<LogLevel>)]);
}

/// The [`LogLevels`] of a node that has no log filter. It lists no loggers and ignores changes.
pub(crate) struct NoLogLevels;

impl LogLevels for NoLogLevels {
    fn levels(&self) -> Vec<(String, LogLevel)> {
        Vec::new()
    }

    fn change(&self, _: &[(String, Option<LogLevel>)]) {}
}

/// A logger's name and its new level; `None` resets the level.
pub(crate) type LevelChange = (String, Option<LogLevel>);

/// Whether a logger of this name can have a level.
fn exists(known: &BTreeSet<String>, name: &str) -> bool {
    let is_path = |rest: &str| {
        let legal = |c: char| c.is_ascii_alphanumeric() || matches!(c, '_' | ':');
        rest.starts_with("::") && rest.len() <= 200 && rest.chars().all(legal)
    };
    name == ROOT_LOGGER
        || known.contains(name)
        || LOGGERS.iter().any(|known| {
            name.strip_prefix(known)
                .is_some_and(|rest| rest.is_empty() || is_path(rest))
        })
}

/// Validates the requested levels. If any entry is invalid, the whole request is rejected with Kafka's error message.
pub(crate) fn validate_levels(
    levels: &dyn LogLevels,
    wanted: Vec<(String, Option<String>)>,
) -> Result<Vec<LevelChange>, ApiError> {
    let known: BTreeSet<String> = levels
        .levels()
        .into_iter()
        .map(|(name, _)| name)
        .collect_btree();
    let mut after = known.clone();
    let mut changes = Vec::with_capacity(wanted.len());
    for (name, level) in wanted {
        let level = validate_level(&known, &name, level.as_deref())?;
        if level.is_some() {
            after.insert(name.clone());
        }
        // A logger that already has a level can be changed even if the limit is exceeded.
        if after.len() > LEVELS_MAX.max(known.len()) {
            return Err(refused(format!(
                "Cannot set a level for more than {LEVELS_MAX} loggers"
            )));
        }
        changes.push((name, level));
    }
    Ok(changes)
}

fn refused(why: String) -> ApiError {
    ApiError::new(ErrorCode::InvalidConfig, why)
}

fn validate_level(
    known: &BTreeSet<String>,
    name: &str,
    level: Option<&str>,
) -> Result<Option<LogLevel>, ApiError> {
    if !exists(known, name) {
        return Err(refused(format!("Logger {name} does not exist!")));
    }
    let Some(level) = level else {
        if name == ROOT_LOGGER {
            let why = format!("Removing the log level of the {ROOT_LOGGER} logger is not allowed");
            return Err(ApiError::new(ErrorCode::InvalidRequest, why));
        }
        return Ok(None);
    };
    let mut all = LogLevel::ALL.into_iter();
    match all.find(|known| known.name() == level) {
        Some(level) => Ok(Some(level)),
        None => {
            let names: Vec<_> = LogLevel::ALL.iter().map(|level| level.name()).collect();
            Err(refused(format!(
                "Cannot set the log level of {name} to {level} as it is not a supported log \
                 level. Valid log levels are {}",
                names.join(", ")
            )))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A log in which this many loggers have a level, besides the root logger.
    struct ManyLoggers(usize);

    impl LogLevels for ManyLoggers {
        fn levels(&self) -> Vec<(String, LogLevel)> {
            let names = (0..self.0).map(|n| format!("chronik_log::old{n}"));
            let all = names.chain([ROOT_LOGGER.to_owned()]);
            all.map(|name| (name, LogLevel::Info)).collect()
        }

        fn change(&self, _: &[(String, Option<LogLevel>)]) {}
    }

    fn wanted(what: &str, count: usize) -> Vec<(String, Option<String>)> {
        let name = |n| format!("chronik_log::{what}{n}");
        (0..count)
            .map(|n| (name(n), Some("DEBUG".to_owned())))
            .collect()
    }

    #[test]
    fn a_request_gives_levels_to_a_hundred_loggers_at_most() {
        let log = ManyLoggers(89);
        assert!(validate_levels(&log, wanted("new", 10)).is_ok());
        let refused = validate_levels(&log, wanted("new", 11)).expect_err("is one too many");
        assert_eq!(refused.code, ErrorCode::InvalidConfig);
    }

    #[test]
    fn a_logger_that_has_a_level_can_be_changed_however_many_there_are() {
        for old in [99, 120] {
            let log = ManyLoggers(old);
            assert!(validate_levels(&log, wanted("old", 99)).is_ok());
            assert!(validate_levels(&log, wanted("new", 1)).is_err());
        }
    }
}
