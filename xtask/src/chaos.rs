//! `cargo xtask chaos`: builds the node and the chaos run, and runs it with the third-party clients.
//!
//! Logs stay in `target/chaos` or `target/chaos-transactions`, and so does the data of a failed run.

use crate::process::{
    build_tested, built, command, installed, root, run_logged, run_shown_to_end, target,
};
use crate::{foreign, kafka, setup};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

const GATE_SECONDS: u64 = 60;
const FULL_SECONDS: u64 = 1800;

/// The gate injects the same faults every time, so that a failure points at the change.
const GATE_SEED: u64 = 1;

/// The applications of the stage `transactions`, and the seconds for which they run.
const TRANSACTION_RUNS: [(&str, u64); 2] =
    [("librdkafka,java,franz-go", 1200), ("streams,connect", 300)];

#[derive(clap::Args, Default)]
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
    /// Build nothing: use the programs that are in target/debug
    #[arg(long)]
    no_build: bool,
    /// Run applications that use transactions, and check that each input has exactly one output
    #[arg(long)]
    transactions: bool,
    /// Some of librdkafka, java, franz-go, streams and connect, separated by commas [default: the first three]
    #[arg(long, value_name = "NAMES", requires = "transactions")]
    applications: Option<String>,
    /// Check the run itself, on three nodes of Kafka
    #[arg(long, requires = "transactions", conflicts_with = "binary")]
    against_kafka: bool,
}

/// For a person: each fault is printed as it begins.
pub(crate) fn run_shown(args: &Args) -> Result<(), String> {
    let mut run = runner(args)?;
    if !args.no_build {
        run_shown_to_end(&mut build_tested())?;
    }
    run_shown_to_end(&mut run)
}

/// The stage of `verify`.
pub(crate) fn run_stage(is_full: bool, log: &Path, deadline: Duration) -> Result<(), String> {
    let mut run = runner(&Args {
        seconds: if is_full { FULL_SECONDS } else { GATE_SECONDS },
        seed: (!is_full).then_some(GATE_SEED),
        ..Args::default()
    })?;
    run_logged(&mut build_tested(), log, deadline)?;
    run_logged(&mut run, log, deadline)
}

/// The stage of `verify --full`. It stops at the first failed run, whose data the next would remove.
pub(crate) fn run_transactions(log: &Path, deadline: Duration) -> Result<(), String> {
    run_logged(&mut build_tested(), log, deadline)?;
    for (applications, seconds) in TRANSACTION_RUNS {
        let mut run = runner(&Args {
            seconds,
            transactions: true,
            applications: Some(applications.to_owned()),
            ..Args::default()
        })?;
        run_logged(&mut run, log, deadline)?;
    }
    Ok(())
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
    let work = if args.transactions {
        "chaos-transactions"
    } else {
        "chaos"
    };
    let mut run = command(built("debug", "chaos"));
    for (flag, path) in [
        ("--chronik", binary),
        ("--work", target().join(work)),
        ("--sources", root().join("tests/clients/chaos")),
        ("--python", python),
        ("--kafka-libs", kafka_libs),
        ("--franz", franz),
        ("--installed", target().join("clients")),
    ] {
        run.arg(flag).arg(path);
    }
    run.arg(format!("--seconds={}", args.seconds));
    run.args(args.seed.map(|seed| format!("--seed={seed}")));
    run.args(args.transactions.then_some("--transactions"));
    run.args(
        args.applications
            .iter()
            .map(|names| format!("--applications={names}")),
    );
    if args.against_kafka {
        run.arg("--against-kafka").arg(kafka::task_runner()?);
    }
    Ok(run)
}
