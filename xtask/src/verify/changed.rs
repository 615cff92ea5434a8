//! The stage of `verify --quick` that runs the tests of the crates with changed files.
//!
//! It builds with the gate's package selection and then runs the test programs itself: `cargo test -p`
//! would unify other features, and compile the dependencies again.
//! Absent: doc tests, and the simulator's tests, for which a few seeds stand in.

use super::stages::{Run, all, append, repeatable};
use crate::process::{command, on_tested, root};
use serde_json::Value;
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::Command;

/// The packages with a binary. Two of them link the whole node, so they are built only when changed.
const PROGRAMS: [&str; 3] = ["crates/chronik", "crates/chronik-accept", "xtask"];

pub(super) fn test(run: &Run) -> Result<(), String> {
    let files = changed_files(run.since.as_deref())?;
    let packages = packages_of(&files);
    if packages.is_empty() {
        return append(&run.log, "no crate has changed");
    }
    let has_program = PROGRAMS.iter().any(|name| packages.contains(name));
    let build = || {
        let mut build = on_tested(["test", "--no-run"]);
        build.args(match has_program {
            true => ["--tests"].as_slice(),
            false => ["--lib", "--test", "it"].as_slice(),
        });
        build
    };
    run.cargo(build())?;
    let messages = output(build().arg("--message-format=json"))?;
    let is_changed = |folder: &Path| packages.iter().any(|name| folder == root().join(name));
    let programs = messages.lines().filter_map(test_program);
    let programs = programs.filter(|(folder, _)| is_changed(folder));
    all(programs.map(|(folder, program)| {
        // As cargo runs them.
        let mut test = command(program);
        test.current_dir(&folder).env("CARGO_MANIFEST_DIR", &folder);
        run.cargo(repeatable(test))
    }))
}

/// The files that differ from `since`, one on each line. By default these are the uncommitted ones,
/// or in a clean checkout those of the last commit.
fn changed_files(since: Option<&str>) -> Result<String, String> {
    let diff = |commit: &str| {
        output(command("git").args(["diff", "--name-only", "--no-renames", commit, "--"]))
    };
    let untracked = output(command("git").args(["ls-files", "--others", "--exclude-standard"]))?;
    let files = diff(since.unwrap_or("HEAD"))? + &untracked;
    match files.is_empty() && since.is_none() {
        true => diff("HEAD~"),
        false => Ok(files),
    }
}

/// The folders of the packages that contain these files.
fn packages_of(files: &str) -> BTreeSet<&str> {
    let folders = files.lines().filter_map(|file| {
        let depth = match file.split('/').next()? {
            "crates" | "third-party" => 2,
            "xtask" => 1,
            _ => return None,
        };
        let (end, _) = file.match_indices('/').nth(depth - 1)?;
        Some(&file[..end])
    });
    folders.collect()
}

/// (package folder, program), if one of cargo's JSON messages is about a test program.
fn test_program(message: &str) -> Option<(PathBuf, PathBuf)> {
    let message: Value = serde_json::from_str(message).ok()?;
    let program = message["executable"].as_str()?;
    let folder = Path::new(message["manifest_path"].as_str()?).parent()?;
    (message["profile"]["test"] == true).then(|| (folder.to_owned(), program.into()))
}

pub(super) fn output(command: &mut Command) -> Result<String, String> {
    let output = command.output();
    let output = output.map_err(|error| format!("cannot start {command:?}: {error}"))?;
    match output.status.success() {
        true => Ok(String::from_utf8_lossy(&output.stdout).into_owned()),
        false => Err(format!(
            "{command:?}: {}",
            String::from_utf8_lossy(&output.stderr)
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_belongs_to_the_package_above_it_and_a_page_to_none() {
        let files = "crates/chronik-server/src/api.rs\ncrates/chronik-server/Cargo.toml\n\
                     crates/chronik/tests/e2e/main.rs\nxtask/src/main.rs\ndocs/limits.md\nREADME.md\n";
        let expected = ["crates/chronik", "crates/chronik-server", "xtask"];
        assert_eq!(packages_of(files), expected.into());
    }

    #[test]
    fn a_binary_is_not_run_as_a_test() {
        let message = |is_test| {
            let profile = serde_json::json!({ "test": is_test });
            serde_json::json!({ "manifest_path": "/a/Cargo.toml", "executable": "/t/a", "profile": profile })
        };
        let found = test_program(&message(true).to_string());
        assert_eq!(found, Some(("/a".into(), "/t/a".into())));
        assert_eq!(test_program(&message(false).to_string()), None);
    }
}
