//! Checks cargo's JSON messages about a build: that the build has no warnings, and that other commands reuse its
//! artifacts.
//!
//! Cargo stores each crate's diagnostics and prints them again when the crate is up to date, so reading the messages
//! compiles nothing. The messages include clippy's diagnostics (see [`crate::process::with_clippy`]).

use super::stages::{Run, append};
use crate::process::{output, show};
use serde_json::Value;
use std::collections::BTreeSet;
use std::process::Command;

/// Runs a cargo command, and returns its JSON messages.
fn messages_of(mut cargo: Command) -> Result<Vec<Value>, String> {
    let text = output(cargo.arg("--message-format=json"))?;
    let messages = text.lines().map(serde_json::from_str);
    Ok(messages.filter_map(Result::ok).collect())
}

pub(super) fn forbid_warnings(
    run: &Run,
    build: impl Fn() -> Result<Command, String>,
) -> Result<(), String> {
    // This first run builds with a deadline and writes errors to the log. The second run only reads the messages.
    run.cargo(build()?)?;
    let messages = messages_of(build()?)?;
    // The set removes duplicates, because a library and its unit tests report the same warning.
    let warnings: BTreeSet<_> = messages.iter().filter_map(warning).collect();
    for text in &warnings {
        append(&run.log, text)?;
    }
    match warnings.len() {
        0 => Ok(()),
        count => Err(format!("warnings: {count}")),
    }
}

/// Runs `build`, and fails if one of the `others` needs a compilation unit that this build has not produced.
pub(super) fn build_shared(
    run: &Run,
    build: impl Fn() -> Command,
    others: &[&dyn Fn() -> Command],
) -> Result<(), String> {
    run.cargo(build())?;
    let built = messages_of(build())?;
    for other in others {
        run.cargo(other())?;
        let shown = show(&other());
        let needed = messages_of(other())?;
        let extra = extra_units(&built, &needed);
        if !extra.is_empty() {
            return Err(format!(
                "`{shown}` compiles these a second time: {extra:?}. Compare their features with \
                 `cargo tree -e features`; the dev-dependencies of `chronik` must select all of the workspace's"
            ));
        }
    }
    Ok(())
}

/// Returns the text of the message if it is a warning.
fn warning(message: &Value) -> Option<&str> {
    let diagnostic = &message["message"];
    let text = diagnostic["rendered"].as_str()?;
    (diagnostic["level"] == "warning").then_some(text)
}

/// Returns the names of the targets that `needed` compiles differently from `built`. File names are compared, because
/// the name of a unit's file in `deps` contains a hash of its features, flags and dependencies.
fn extra_units<'a>(built: &[Value], needed: &'a [Value]) -> BTreeSet<&'a str> {
    let built: BTreeSet<_> = built.iter().flat_map(files).collect();
    let units = needed
        .iter()
        .filter(|message| message["reason"] == "compiler-artifact");
    let extra = units.filter(|unit| files(unit).all(|file| !built.contains(file)));
    extra
        .filter_map(|unit| unit["target"]["name"].as_str())
        .collect()
}

fn files(message: &Value) -> impl Iterator<Item = &str> {
    let files = message["filenames"].as_array().into_iter().flatten();
    files.filter_map(Value::as_str)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn only_warnings_are_taken_from_the_messages() {
        let diagnostic = |level| json!({"message": {"level": level, "rendered": "unused"}});
        assert_eq!(warning(&diagnostic("warning")), Some("unused"));
        assert_eq!(warning(&diagnostic("note")), None);
        assert_eq!(warning(&json!({"reason": "build-finished"})), None);
    }

    #[test]
    fn a_crate_with_another_hash_is_an_extra_unit() {
        let unit = |name: &str, hash: u8| {
            let files = [format!("deps/lib{name}-{hash}.rlib")];
            json!({"reason": "compiler-artifact", "target": {"name": name}, "filenames": files})
        };
        let built = [unit("bytes", 1), unit("tokio", 1), unit("ring", 1)];
        let needed = [unit("bytes", 1), unit("tokio", 2), json!({"success": true})];
        assert_eq!(extra_units(&built, &needed), ["tokio"].into());
    }
}
