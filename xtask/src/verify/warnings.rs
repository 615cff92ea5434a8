//! Fails on the warnings of a build that has run clippy (see [`crate::process::with_clippy`]).
//!
//! Cargo stores each crate's diagnostics and prints them again when the crate is up to date, so this
//! compiles nothing after the build.

use super::changed::output;
use super::stages::{Run, append};
use serde_json::Value;
use std::collections::BTreeSet;
use std::process::Command;

pub(super) fn check(run: &Run, build: impl Fn() -> Result<Command, String>) -> Result<(), String> {
    // With a deadline, and with its errors in the log.
    run.cargo(build()?)?;
    let messages = output(build()?.arg("--message-format=json"))?;
    // A library and its unit tests report the same warning.
    let warnings: BTreeSet<_> = messages.lines().filter_map(warning).collect();
    for text in &warnings {
        append(&run.log, text)?;
    }
    match warnings.len() {
        0 => Ok(()),
        count => Err(format!("warnings: {count}")),
    }
}

/// The text of the warning, if one of cargo's JSON messages is one.
fn warning(message: &str) -> Option<String> {
    let message: Value = serde_json::from_str(message).ok()?;
    let diagnostic = &message["message"];
    let text = diagnostic["rendered"].as_str()?;
    (diagnostic["level"] == "warning").then(|| text.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_warnings_are_taken_from_the_messages() {
        let diagnostic =
            r#"{"reason":"compiler-message","message":{"level":"warning","rendered":"unused"}}"#;
        assert_eq!(warning(diagnostic).as_deref(), Some("unused"));
        assert_eq!(warning(&diagnostic.replace("warning", "note")), None);
        assert_eq!(warning(r#"{"reason":"build-finished"}"#), None);
    }
}
