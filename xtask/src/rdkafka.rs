//! Builds and runs the program in `tests/clients/rdkafka`, which has the librdkafka client suite and load generators.
//!
//! The program is a separate workspace, because librdkafka is written in C and needs a compiler, `make` and a minute to
//! build. Commands on the main workspace therefore miss the program, and each check must be run on it explicitly. All
//! output goes below `target/clients/rdkafka`. Checks use an unoptimised build. Measurements need an optimised build,
//! so that the load generator is not the bottleneck.

use crate::process::{cargo, command, installed, run_logged, target, with_clippy};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

pub(crate) const MANIFEST: &str = "tests/clients/rdkafka/Cargo.toml";

const BUILD_MAX: Duration = Duration::from_secs(900);
const SUITE_MAX: Duration = Duration::from_secs(300);

/// Returns the first missing tool that the build needs.
pub(crate) fn missing() -> Option<&'static str> {
    let needed = ["cc", "c++", "make"];
    needed.into_iter().find(|program| !installed(program))
}

/// Returns a cargo subcommand for the program, without optimisation.
fn cargo_on(subcommand: &str) -> Command {
    let mut cargo = cargo([subcommand, "--locked"]);
    cargo
        .args(["--manifest-path", MANIFEST, "--target-dir"])
        .arg(folder())
        // These flags shorten the build. By default, librdkafka is compiled with debug information. `CXXFLAGS` is set
        // too, because librdkafka also builds a C++ library, which the program does not use.
        .envs([("CFLAGS", "-g0 -O0"), ("CXXFLAGS", "-g0 -O0")]);
    cargo
}

/// Returns a cargo subcommand for the program that does not build the C libraries. That is enough for clippy, and for
/// the unit tests, which call no C code.
pub(crate) fn cargo_without_c(subcommand: &str) -> Result<Command, String> {
    let host = command("rustc").args(["--print", "host-tuple"]).output();
    let host = host.map_err(|error| format!("cannot start rustc: {error}"))?;
    let host = String::from_utf8_lossy(&host.stdout).trim().to_owned();
    let mut cargo = with_clippy(cargo([subcommand, "--locked", "--manifest-path", MANIFEST]));
    cargo.arg("--target-dir").arg(folder().join("without-c"));
    // Cargo skips the build script of a native library that is overridden in its configuration.
    for library in ["rdkafka", "z", "zstd"] {
        cargo.arg(format!(
            "--config=target.{host}.{library}.rustc-link-lib=[]"
        ));
    }
    Ok(cargo)
}

/// Builds the program with optimisation for measurements, and returns its path.
pub(crate) fn build(log: &Path) -> Result<PathBuf, String> {
    let mut build = cargo_on("build");
    build.arg("--release").env("CFLAGS", "-g0");
    run_build(&mut build, "release", log)
}

/// Builds the program for the client suite, and returns its path.
fn build_suite(log: &Path) -> Result<PathBuf, String> {
    run_build(&mut cargo_on("build"), "debug", log)
}

fn run_build(build: &mut Command, profile: &str, log: &Path) -> Result<PathBuf, String> {
    if let Some(program) = missing() {
        return Err(format!("{program} is not installed"));
    }
    run_logged(build, log, BUILD_MAX)?;
    Ok(folder().join(profile).join("rdkafka-clients"))
}

/// Whether the prefixes in `only` select any test of this suite. An empty list selects all tests.
pub(crate) fn chosen(only: &[String]) -> bool {
    only.is_empty() || only.iter().any(|name| ours(name))
}

/// Whether a prefix can match only tests of this suite.
pub(crate) fn ours(name: &str) -> bool {
    name.starts_with("rdkafka")
}

/// Runs the tests whose names begin with a prefix in `only`, or all tests if it is empty.
pub(crate) fn drive(bootstrap: &str, only: &[String], log: &Path) -> Result<(), String> {
    let mut suite = command(build_suite(log)?);
    suite.args(["roundtrip", "--bootstrap", bootstrap]);
    for name in only.iter().filter(|name| ours(name)) {
        suite.args(["--only", name]);
    }
    run_logged(&mut suite, log, SUITE_MAX)
}

fn folder() -> PathBuf {
    target().join("clients/rdkafka")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_suite_runs_when_all_tests_or_one_of_its_own_are_asked_for() {
        assert!(chosen(&[]));
        assert!(chosen(&[
            "confluent.".to_owned(),
            "rdkafka.seek".to_owned()
        ]));
        assert!(!chosen(&["confluent.".to_owned()]));
    }
}
