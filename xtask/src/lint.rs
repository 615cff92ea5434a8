//! The linters of the client tests: ruff for Python, `go vet` for Go.
//!
//! Every file is checked, except for those in `xtask/unlinted.txt`, which were written before their linter was
//! introduced.

use crate::process::{command, open_log, root};
use crate::tidy;
use std::collections::BTreeSet;
use std::io::Write;
use std::path::Path;
use std::process::Command;

const UNLINTED: &str = include_str!("../unlinted.txt");

/// Returns the files of the checkout with this extension that must be linted.
pub(crate) fn files(extension: &str) -> Vec<String> {
    let mut paths = tidy::paths();
    paths.retain(|path| path.ends_with(extension) && UNLINTED.lines().all(|old| old != path));
    paths
}

pub(crate) fn ruff(program: &Path, files: &[String]) -> Command {
    let mut ruff = command(program);
    ruff.arg("check").args(files);
    ruff
}

/// Type-checks the source of the wheel. `python` must be an interpreter with pytest installed.
pub(crate) fn mypy(program: &Path, python: &Path) -> Command {
    let mut mypy = command(program);
    mypy.args([
        "--strict",
        "--cache-dir=target/mypy",
        "deploy/testing",
        "--python-executable",
    ])
    .arg(python);
    mypy
}

/// Runs `go vet`. It checks whole packages, so its findings in unlinted files are filtered out here.
pub(crate) fn go_vet(files: &[String], log: &Path) -> Result<(), String> {
    let packages: BTreeSet<_> = files
        .iter()
        .filter_map(|file| Path::new(file).parent())
        .collect();
    let mut findings = String::new();
    for package in packages {
        let mut vet = command("go");
        let output = vet
            .args(["vet", "."])
            .current_dir(root().join(package))
            .output();
        let output = output.map_err(|e| format!("cannot start go vet: {e}"))?;
        if !output.status.success() {
            findings += &in_new_files(package, &String::from_utf8_lossy(&output.stderr));
        }
    }
    write!(open_log(log)?, "{findings}").map_err(|e| e.to_string())?;
    match findings.lines().count() {
        0 => Ok(()),
        count => Err(format!("go vet: {count} findings")),
    }
}

/// Returns the lines of a package's report, without headings and without findings in unlinted files.
fn in_new_files(package: &Path, report: &str) -> String {
    let is_old = |line: &str| {
        let file = line.split(':').next().unwrap_or_default();
        let path = package.join(Path::new(file).file_name().unwrap_or_default());
        UNLINTED.lines().any(|old| path == Path::new(old))
    };
    let lines = report
        .lines()
        .filter(|line| !line.starts_with('#') && !is_old(line));
    lines
        .map(|line| format!("{}: {line}\n", package.display()))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_findings_in_new_go_files_count() {
        let report = "# clients/sarama\n./main.go:3:1: old\n./txn.go:7:2: unreachable code\n";
        let found = in_new_files(Path::new("tests/clients/go/sarama"), report);
        assert_eq!(
            found,
            "tests/clients/go/sarama: ./txn.go:7:2: unreachable code\n"
        );
    }

    #[test]
    fn every_older_file_exists_and_is_left_out() {
        let checked = [files(".py"), files(".go")].concat();
        for old in UNLINTED.lines().skip(1) {
            assert!(root().join(old).is_file(), "{old} is gone: remove its line");
            assert!(!checked.iter().any(|file| file == old), "{old}");
        }
    }
}
