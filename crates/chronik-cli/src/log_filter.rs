//! Reads `chronik.log.level`: a level, or a filter with a level for each logger.

use chronik_settings::loggers::{LOGGERS, ROOT_LOGGER};
use tracing_subscriber::EnvFilter;

/// The logger of the Raft library.
pub const OPENRAFT: &str = "openraft";

/// Converts a value of `chronik.log.level` to filter directives. The result always has a level for the root logger.
pub fn directives(level: &str) -> Result<String, String> {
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
    // openraft logs every tick, so it is limited to errors unless the filter names it.
    if root != Some("off") && !parts.iter().any(|part| part.starts_with(OPENRAFT)) {
        parts.push(format!("{OPENRAFT}=error"));
    }
    let text = parts.join(",");
    EnvFilter::try_new(&text).map_err(|error| invalid(error.to_string()))?;
    Ok(text)
}

/// Validates and normalises one directive of a filter. An unknown word is rejected, because `EnvFilter` would treat it
/// as a logger's name and then log nothing.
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

/// Returns the canonical name of a level. Also accepts the level names of log4j, syslog and Python.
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

#[cfg(test)]
mod tests {
    use super::*;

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
}
