//! The stages of `verify --quick` that build, run and lint the tests of the crates with changed files.
//!
//! These stages build through `cargo t`, which shares all compiled units with a plain `verify`. That alias also selects
//! `chronik` and `xtask`, so the test targets are named one by one. Out of scope: doc tests, and the crates that only
//! depend on a changed crate.

use super::messages;
use super::stages::{Run, all, append, for_tests, sim, sim_tests};
use crate::process::{cargo, command, output, root};
use serde_json::Value;
use std::collections::BTreeSet;
use std::path::Path;
use std::process::Command;

const SIMULATOR: &str = "chronik-sim";

pub(super) fn test(run: &Run) -> Result<(), String> {
    let changed = Changed::find(run)?;
    if changed == Changed::default() {
        return append(&run.log, "no crate with tests has changed");
    }
    let others = changed
        .has_others()
        .then(|| run.cargo(for_tests(changed.cargo("--no-fail-fast"))));
    let simulator = changed.has_simulator.then(|| sim(run));
    all(others.into_iter().chain(simulator))
}

pub(super) fn clippy(run: &Run) -> Result<(), String> {
    let changed = Changed::find(run)?;
    let others = changed
        .has_others()
        .then(|| messages::forbid_warnings(run, || Ok(changed.cargo("--no-run"))));
    let simulator = changed
        .has_simulator
        .then(|| messages::forbid_warnings(run, || Ok(sim_tests("--no-run"))));
    all(others.into_iter().chain(simulator))
}

/// The tests of the changed packages.
#[derive(Debug, Default, PartialEq, Eq)]
struct Changed {
    /// The cargo options that select the changed packages and their test targets, except for the simulator.
    options: BTreeSet<String>,
    has_simulator: bool,
}

impl Changed {
    fn find(run: &Run) -> Result<Self, String> {
        let files = changed_files(run.since.as_deref())?;
        let metadata = output(&mut cargo(["metadata", "--no-deps", "--format-version=1"]))?;
        let metadata = serde_json::from_str(&metadata);
        let metadata = metadata.map_err(|error| format!("cargo metadata: {error}"))?;
        Ok(Self::among(&metadata, &files))
    }

    /// Finds the packages that contain one of `files`, which has one path on each line, relative to the repository.
    fn among(metadata: &Value, files: &str) -> Self {
        let mut changed = Self::default();
        for package in metadata["packages"].as_array().into_iter().flatten() {
            let name = package["name"].as_str().unwrap_or_default();
            let manifest = Path::new(package["manifest_path"].as_str().unwrap_or_default());
            let folder = manifest.parent().unwrap_or(manifest);
            if !files
                .lines()
                .any(|file| root().join(file).starts_with(folder))
            {
                continue;
            }
            if name == SIMULATOR {
                changed.has_simulator = true;
                continue;
            }
            let targets = package["targets"].as_array().into_iter().flatten();
            for target in targets.filter_map(test_option) {
                changed.options.insert(format!("--package={name}"));
                changed.options.insert(target);
            }
        }
        changed
    }

    fn has_others(&self) -> bool {
        !self.options.is_empty()
    }

    /// Returns the `cargo t` command for the tests outside the simulator.
    fn cargo(&self, mode: &str) -> Command {
        let mut test = cargo(["t", "--locked", mode]);
        test.args(&self.options);
        test
    }
}

/// Returns the cargo option that selects a target from `cargo metadata`, or `None` if the target has no tests.
fn test_option(target: &Value) -> Option<String> {
    let name = target["name"].as_str().filter(|_| target["test"] == true)?;
    Some(match target["kind"][0].as_str()? {
        "lib" => "--lib".to_owned(),
        kind => format!("--{kind}={name}"),
    })
}

/// Returns the files that differ from the commit `since`, one on each line. Without `since`, returns the files with
/// uncommitted changes or, in a clean checkout, the files that the last commit changed.
fn changed_files(since: Option<&str>) -> Result<String, String> {
    let diff = |commit: &str| {
        output(command("git").args(["diff", "--name-only", "--no-renames", commit, "--"]))
    };
    let untracked = output(command("git").args(["ls-files", "--others", "--exclude-standard"]))?;
    let files = diff(since.unwrap_or("HEAD"))? + &untracked;
    if files.is_empty() && since.is_none() {
        diff("HEAD~")
    } else {
        Ok(files)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn changed_by(files: &str) -> (Vec<String>, bool) {
        let metadata = output(&mut cargo(["metadata", "--no-deps", "--format-version=1"]));
        let changed = Changed::among(&serde_json::from_str(&metadata.unwrap()).unwrap(), files);
        (changed.options.into_iter().collect(), changed.has_simulator)
    }

    #[test]
    fn a_change_selects_only_the_tests_of_its_own_package() {
        let (options, has_simulator) = changed_by("crates/chronik-server/src/api.rs\nREADME.md\n");
        assert_eq!(options, ["--lib", "--package=chronik-server", "--test=it"]);
        assert!(!has_simulator);
        let (options, _) = changed_by("crates/chronik/tests/e2e/main.rs\n");
        assert_eq!(
            options,
            ["--bin=chronik", "--package=chronik", "--test=e2e"]
        );
    }

    #[test]
    fn the_simulator_is_kept_out_of_the_build_of_the_node() {
        let changed = changed_by("crates/chronik-sim/src/lib.rs\ndocs/limits.md\n");
        assert_eq!(changed, (Vec::new(), true));
    }
}
