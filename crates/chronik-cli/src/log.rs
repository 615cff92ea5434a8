//! `chronik log dump|check PATH`: inspects the files of a stopped node without changing them. Only the third
//! subcommand, `log salvage`, changes files.

mod salvage;

use std::path::Path;

use chronik_io::ExitCode;
use chronik_io::fs::RealDisk;
use chronik_log::inspect::{Inspection, inspect};
use clap::{ArgMatches, Command};
use serde_json::json;

use super::output::{self, Output, json_flag};
use super::{Failure, Outcome};
use crate::args::{arg_of, parsed};

#[derive(clap::Args)]
struct PathArg {
    /// A file (.log, .index, .timeindex, .snapshot, .journal, leader-epoch-checkpoint) or a directory containing such
    /// files
    #[arg(value_name = "PATH")]
    path: String,
}

pub(crate) fn command() -> Command {
    let path = || arg_of::<PathArg>();
    Command::new("log")
        .about("Inspect or salvage the log segments and journal of a stopped node")
        .subcommand_required(true)
        .arg_required_else_help(true)
        .subcommand(
            Command::new("dump")
                .about("Print one line per record batch, index entry and journal record")
                .arg(path())
                .arg(json_flag().help("Print each line as JSON, with the keys file and entry")),
        )
        .subcommand(
            Command::new("check")
                .about("Verify checksums and ordering; report missing segments and the first corrupt byte of each file")
                .after_help("Exit codes: 0 no corruption found; 3 at least one file is corrupt.")
                .arg(path())
                .arg(json_flag()), )
        .subcommand(salvage::command())
}

pub(crate) fn run(args: &ArgMatches) -> Outcome {
    let (print, args) = match args.subcommand() {
        Some(("dump", args)) => (true, args),
        Some(("check", args)) => (false, args),
        Some(("salvage", args)) => return salvage::run(args),
        _ => unreachable!("clap requires one of the subcommands"),
    };
    let path = &parsed::<PathArg>(args).path;
    let mut out = Output::new();
    let as_json = output::is_json(args);
    let mut file = String::new();
    let inspection = inspect_path(Path::new(path), |line| match (print, as_json) {
        (false, _) => Ok(()),
        (true, false) => out.line(line),
        // In the dump, an unindented line names a file, and the indented lines after it are that file's entries.
        (true, true) if line.starts_with("  ") => {
            out.json(&json!({ "file": file, "entry": line.trim_start() }))
        }
        (true, true) => {
            file = line.strip_suffix(':').unwrap_or(line).to_owned();
            Ok(())
        }
    })?;
    if !print && as_json {
        let corrupt = inspection.damage.iter().map(|damage| {
            json!({ "file": damage.path.to_string_lossy(), "position": damage.position, "reason": damage.reason })
        });
        let incomplete: Vec<_> = inspection
            .incomplete
            .iter()
            .map(|path| path.to_string_lossy())
            .collect();
        let unverified = Vec::from_iter(
            inspection
                .unverified
                .iter()
                .map(|path| path.to_string_lossy()),
        );
        out.json(&json!({
            "files": inspection.files,
            "corrupt": corrupt.collect::<Vec<_>>(),
            "incomplete": incomplete,
            "unverified": unverified
        }))?;
    } else if !print {
        for damage in &inspection.damage {
            out.line(&damage.to_string())?;
        }
        for path in &inspection.incomplete {
            out.line(&format!(
                "{}: incomplete, as after a crash; a start does not need the rest",
                path.display()
            ))?;
        }
        for path in &inspection.unverified {
            out.line(&format!(
                "{}: not checked for missing segments, because it has no valid segment-gaps",
                path.display()
            ))?;
        }
        out.line(&format!("{} files checked", inspection.files))?;
    }
    out.flush()?;
    match inspection.damage.len() {
        0 => Ok(()),
        count => Err(Failure::new(
            ExitCode::DataDirectory,
            format!("{path}: {count} corrupt files"),
        )),
    }
}

/// Inspects all files under `path`, and passes each line of the description to `line`.
fn inspect_path(path: &Path, mut line: impl FnMut(&str) -> Outcome) -> Result<Inspection, Failure> {
    let shown = path.display();
    if let Err(error) = std::fs::metadata(path) {
        return Err(Failure::new(
            ExitCode::Failure,
            format!("cannot read {shown}: {error}"),
        ));
    }
    let mut outcome = Ok(());
    let mut each = |text: &str| {
        if outcome.is_ok() {
            outcome = line(text);
        }
    };
    let inspection = inspect(&RealDisk::new(), path, &mut each)
        .map_err(|error| Failure::new(ExitCode::DataDirectory, error.to_string()))?;
    outcome?;
    if inspection.files == 0 {
        return Err(Failure::new(
            ExitCode::Failure,
            format!(
                "{shown} contains no log files: pass a partition directory, the journal directory or a file"
            ),
        ));
    }
    Ok(inspection)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn silent(path: &Path) -> Result<Inspection, Failure> {
        inspect_path(path, |_| Ok(()))
    }

    #[test]
    fn a_path_without_log_files_says_so() {
        let dir = tempfile::tempdir().unwrap();
        let failure = silent(dir.path()).unwrap_err();
        assert!(failure.message.contains("contains no log files"));
        let failure = silent(&dir.path().join("missing")).unwrap_err();
        assert!(failure.message.contains("cannot read"));
    }

    #[test]
    fn corruption_is_found_and_intact_files_pass() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join("00000000000000000000.index"), [0; 8]).unwrap();
        assert_eq!(silent(dir.path()).unwrap().damage, []);
        std::fs::write(dir.path().join("00000000000000000000.log"), [7; 100]).unwrap();
        let inspection = silent(dir.path()).unwrap();
        assert_eq!((inspection.files, inspection.damage.len()), (2, 1));
    }
}
