//! `chronik kubernetes retry`: runs commands in order, each until it succeeds.
//!
//! This lets a Kubernetes Job run all its commands in one container, whose log shows which command the Job is waiting
//! for.

use std::io::Write as _;
use std::process::{self, Stdio};
use std::time::{Duration, Instant};

use chronik_io::ExitCode;
use clap::{ArgMatches, Command};
use serde_json::json;

use crate::args::{args_of, duration, parsed};
use crate::output::{json_flag, note, result};
use crate::{Outcome, failure, usage};

const PAUSE: Duration = Duration::from_secs(2);

/// The arguments of one command.
type Words = Vec<String>;

#[derive(clap::Args)]
struct RetryOptions {
    /// The arguments of a command, as a JSON array of strings
    #[arg(value_name = "COMMAND", required = true, num_args = 1..)]
    #[arg(value_parser = |text: &str| serde_json::from_str::<Vec<String>>(text))]
    command: Vec<Words>,
    /// Stop retrying after this long
    #[arg(long, value_name = "DURATION", default_value = "10m", value_parser = duration)]
    wait: Duration,
}

pub(super) fn command() -> Command {
    Command::new("retry")
        .about("Run chronik commands in order, and repeat each while it exits with 1")
        .args(args_of::<RetryOptions>())
        .arg(json_flag())
}

pub(super) fn run(args: &ArgMatches) -> Outcome {
    let options: RetryOptions = parsed(args);
    let limit = options.wait;
    let started = Instant::now();
    let cannot_run = |error| failure(format!("cannot run chronik: {error}"));
    let program = std::env::current_exe().map_err(cannot_run)?;
    let commands: Vec<_> = options.command.iter().collect();
    for words in &commands {
        let shown = format!("chronik {}", words.join(" "));
        note(&shown);
        let mut last_errors = Vec::new();
        loop {
            let mut command = process::Command::new(&program);
            command.args(*words).stdin(Stdio::null());
            let ended = command.stdout(std::io::stderr()).output();
            let ended = ended.map_err(cannot_run)?;
            if ended.stderr != last_errors {
                // Write errors are ignored, because the log of a pod cannot be closed.
                let _ = std::io::stderr().write_all(&ended.stderr);
                last_errors = ended.stderr;
            }
            match ended.status.code() {
                Some(0) => break,
                Some(code) if code == ExitCode::Usage as i32 => {
                    return Err(usage(format!("`{shown}` is invalid")));
                }
                Some(1) if started.elapsed() < limit => std::thread::sleep(PAUSE),
                Some(_) | None => return Err(failure(format!("`{shown}` failed"))),
            }
        }
    }
    let json = json!({ "succeeded": commands.len() });
    result(args, &json, "all commands succeeded")
}
