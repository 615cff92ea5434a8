//! `cargo xtask chaos`: builds the node and the chaos run, and runs it with the third-party clients.
//!
//! Logs stay in `target/chaos`, and so does the data of a failed run.

use crate::process::{
    build_tested, built, command, installed, root, run_logged, run_shown_to_end, target,
};
use crate::{foreign, setup};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

const GATE_SECONDS: u64 = 60;
const FULL_SECONDS: u64 = 1800;

/// The gate injects the same faults every time, so that a failure points at the change.
const GATE_SEED: u64 = 1;

#[derive(clap::Args)]
pub(crate) struct Args {
    /// Begin no further fault after this time, once every kind has been injected
    #[arg(long, value_name = "N", default_value_t = GATE_SECONDS)]
    seconds: u64,
    /// Determines the faults; random by default
    #[arg(long, value_name = "N")]
    seed: Option<u64>,
    /// Run this node binary instead of the debug build
    #[arg(long, value_name = "PATH")]
    binary: Option<PathBuf>,
}

/// For a person: each fault is printed as it begins.
pub(crate) fn run_shown(args: &Args) -> Result<(), String> {
    let mut run = runner(args)?;
    run_shown_to_end(&mut build_tested())?;
    run_shown_to_end(&mut run)
}

/// The stage of `verify`.
pub(crate) fn run_stage(is_full: bool, log: &Path, deadline: Duration) -> Result<(), String> {
    let mut run = runner(&Args {
        seconds: if is_full { FULL_SECONDS } else { GATE_SECONDS },
        seed: (!is_full).then_some(GATE_SEED),
        binary: None,
    })?;
    run_logged(&mut build_tested(), log, deadline)?;
    run_logged(&mut run, log, deadline)
}

/// The Python interpreter, Kafka's jars and the franz-go program; an error names what is missing.
pub(crate) fn clients() -> Result<[PathBuf; 3], String> {
    let missing = |what| format!("{what} is not installed; run `cargo xtask setup`");
    // Only the whole JDK runs a program from its source.
    let kafka_libs = setup::kafka_libs().filter(|_| installed("javac"));
    Ok([
        setup::clients_python().ok_or_else(|| missing("confluent-kafka"))?,
        kafka_libs.ok_or_else(|| missing("the Java client or the JDK"))?,
        foreign::franz().ok_or_else(|| missing("franz-go"))?,
    ])
}

fn runner(args: &Args) -> Result<Command, String> {
    let [python, kafka_libs, franz] = clients()?;
    let binary = match &args.binary {
        Some(path) => path
            .canonicalize()
            .map_err(|e| format!("{}: {e}", path.display()))?,
        None => built("debug", "chronik"),
    };
    let mut run = command(built("debug", "chaos"));
    for (flag, path) in [
        ("--chronik", binary),
        ("--work", target().join("chaos")),
        ("--sources", root().join("tests/clients/chaos")),
        ("--python", python),
        ("--kafka-libs", kafka_libs),
        ("--franz", franz),
    ] {
        run.arg(flag).arg(path);
    }
    run.arg(format!("--seconds={}", args.seconds));
    run.args(args.seed.map(|seed| format!("--seed={seed}")));
    Ok(run)
}
