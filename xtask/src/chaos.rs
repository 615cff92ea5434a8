//! `cargo xtask chaos`: builds the node and the `chaos` program, and runs that program with the third-party clients.
//!
//! The logs, and the data of a failed run, stay in `target/chaos` or `target/chaos-transactions`.

use crate::process::{
    PassthroughArgs, build_tested, built, command, installed, root, run_logged, run_shown_to_end,
    target,
};
use crate::{foreign, kafka, setup};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

/// The flags for a plain `verify`. The fixed seed injects the same faults every time, so that a failure points to the
/// change under test.
const GATE: &str = "--seconds=60 --seed=1";
const FULL: &str = "--seconds=1800";
const TRANSACTIONS: [&str; 2] = [
    "--transactions --seconds=1200",
    "--transactions --seconds=300 --applications=streams,connect",
];

/// Runs from the command line, and prints each fault as it begins.
pub(crate) fn run_shown(args: &PassthroughArgs) -> Result<(), String> {
    if !args.has("--no-build") {
        run_shown_to_end(&mut build_tested())?;
    }
    args.run(&mut runner(args.has("--binary"))?)
}

/// The `chaos` stage of `verify`.
pub(crate) fn run_stage(is_full: bool, log: &Path, deadline: Duration) -> Result<(), String> {
    run_each(&[if is_full { FULL } else { GATE }], log, deadline)
}

/// The `transactions` stage of `verify --full`.
pub(crate) fn run_transactions(log: &Path, deadline: Duration) -> Result<(), String> {
    run_each(&TRANSACTIONS, log, deadline)
}

/// The `outages` stage of `verify --full`, whose faults are permanent.
pub(crate) fn run_outages(log: &Path, deadline: Duration) -> Result<(), String> {
    run_each(&["--outages", "--outages --tls"], log, deadline)
}

/// Runs the `chaos` program once for each set of flags in `runs`. Stops at the first failure, because the next run
/// would delete the failed run's data.
fn run_each(runs: &[&str], log: &Path, deadline: Duration) -> Result<(), String> {
    run_logged(&mut build_tested(), log, deadline)?;
    runs.iter()
        .try_for_each(|flags| run_logged(runner(false)?.args(flags.split(' ')), log, deadline))
}

/// Returns the paths of the Python interpreter, Kafka's jars and the franz-go program, or an error that names the
/// missing one.
pub(crate) fn clients() -> Result<[PathBuf; 3], String> {
    let missing = |what| format!("{what} is not installed; run `cargo xtask setup`");
    // Running a Java program from source needs the full JDK.
    let kafka_libs = setup::kafka_libs().filter(|_| installed("javac"));
    Ok([
        setup::clients_python().ok_or_else(|| missing("confluent-kafka"))?,
        kafka_libs.ok_or_else(|| missing("the Java client or the JDK"))?,
        foreign::franz().ok_or_else(|| missing("franz-go"))?,
    ])
}

fn runner(has_binary: bool) -> Result<Command, String> {
    let [python, kafka_libs, franz] = clients()?;
    let mut run = command(built("debug", "chaos"));
    if !has_binary {
        run.arg("--binary").arg(built("debug", "chronik"));
    }
    for (flag, path) in [
        ("--work", target().join("chaos")),
        ("--sources", root().join("tests/clients/chaos")),
        ("--python", python),
        ("--kafka-libs", kafka_libs),
        ("--franz", franz),
        ("--installed", target().join("clients")),
        ("--kafka", kafka::task_runner()?),
    ] {
        run.arg(flag).arg(path);
    }
    Ok(run)
}
