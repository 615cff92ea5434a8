//! Chronik's task runner: `cargo xtask --help`.
//!
//! `verify` only checks, and writes only below `target/`, whereas `fix` edits the sources. This is the project's only
//! task runner, and scripts are only short wrappers around it.

mod accept;
mod chaos;
mod clients;
mod codegen;
mod console;
mod dist;
mod foreign;
mod fuzz;
mod kafka;
mod lint;
mod platforms;
mod process;
mod rdkafka;
mod setup;
mod slow_tests;
mod tidy;
mod verify;

use clap::{Parser, Subcommand};
use process::{PassthroughArgs, cargo, target};
use std::process::ExitCode;
use std::time::Duration;

#[derive(Parser)]
#[command(name = "cargo xtask", about = "Chronik's task runner")]
struct Cli {
    #[command(subcommand)]
    task: Task,
}

#[derive(Subcommand)]
enum Task {
    /// Fetch dependencies and install what the client suites need, below target/
    Setup {
        /// Install missing system packages too (as in CI)
        #[arg(long)]
        system: bool,
    },
    /// Test the core and each main feature, in a few minutes and without other tools
    Test,
    /// Run all checks that must pass before a change is merged
    Verify(verify::Args),
    /// Format, apply clippy's suggestions, regenerate the protocol code
    Fix,
    /// Check the project rules that can be checked automatically
    Tidy,
    /// Write the generated protocol code
    Codegen {
        /// Only compare the generated code with the committed code
        #[arg(long)]
        check: bool,
    },
    /// Run the simulator
    Sim {
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        args: Vec<String>,
    },
    /// Run the client suites against the built binary, or against another broker
    Clients {
        /// Run against a real Kafka that is started for the run
        #[arg(long, conflicts_with = "bootstrap")]
        against_kafka: bool,
        /// Run against a broker that is already running
        #[arg(long, value_name = "HOST:PORT")]
        bootstrap: Option<String>,
        /// Run against three nodes, bootstrapping through one of them
        #[arg(long, conflicts_with = "bootstrap")]
        cluster: bool,
        /// Run the tests whose name begins with this; may be given several times
        #[arg(long, value_name = "NAME")]
        only: Vec<String>,
        /// Record the output of Kafka's tools in the transcripts, instead of comparing it
        #[arg(long, requires = "only")]
        record: bool,
    },
    /// Run three nodes with librdkafka, the Java client and franz-go under faults
    Chaos(PassthroughArgs),
    /// Build, check and test the pages of the web console
    Console {
        #[command(subcommand)]
        what: console::Console,
    },
    /// Fuzz the decoders of frames, requests, batches, SASL, peer messages and schemas
    Fuzz(fuzz::Args),
    /// Measure the release binary against its targets, and write target/accept/NAME.md
    Accept(PassthroughArgs),
    /// Short for `accept compare`: compare throughput, CPU and latency with a real Kafka
    Compare(PassthroughArgs),
    /// Build the tarball, the Debian package and the container image in target/dist
    Dist(dist::Args),
    /// Run a real Kafka, the reference for behaviour that the documentation leaves open
    Kafka {
        #[command(subcommand)]
        what: kafka::Kafka,
    },
}

fn main() -> ExitCode {
    if let Err(message) = process::check_own_checkout() {
        eprintln!("{message}");
        return ExitCode::FAILURE;
    }
    let result = match Cli::parse().task {
        Task::Test => return verify::run_core_tests(),
        Task::Verify(args) => return verify::run(&args),
        Task::Sim { args } => return sim(&args),
        Task::Setup { system } => setup::run_shown(system),
        Task::Fix => fix(),
        Task::Tidy => {
            let report = tidy::check();
            print!("{report}");
            report.verdict()
        }
        Task::Codegen { check } => codegen::run(check),
        Task::Clients {
            against_kafka,
            bootstrap,
            cluster,
            only,
            record,
        } => clients::run_shown(against_kafka, bootstrap, cluster, only, record),
        Task::Chaos(args) => chaos::run_shown(&args),
        Task::Console { what } => console::run(&what),
        Task::Fuzz(args) => fuzz::run(&args),
        Task::Accept(mut args) => match args.words.first() {
            Some(name) if !name.starts_with('-') => accept::run_shown(&args.words.remove(0), &args),
            None => accept::run_shown("node", &args),
            // The first argument is a flag instead of the name of a run, so show the help text, which explains that the
            // name must come first.
            Some(_) => accept::run_shown("--help", &args),
        },
        Task::Compare(args) => accept::run_shown("compare", &args),
        Task::Dist(args) => dist::run(&args),
        Task::Kafka { what } => kafka::run(what),
    };
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(message) => {
            eprintln!("{message}");
            ExitCode::FAILURE
        }
    }
}

/// Runs the simulator with these arguments, and returns its exit code: 0 for success, 1 for a violation, 2 for a usage
/// error.
fn sim(args: &[String]) -> ExitCode {
    let mut command = process::on_simulator(cargo(["run", "--quiet"]));
    match command.arg("--").args(args).status() {
        Ok(status) => {
            let code = status.code().and_then(|code| u8::try_from(code).ok());
            code.map_or(ExitCode::FAILURE, ExitCode::from)
        }
        Err(e) => {
            eprintln!("cannot start the simulator: {e}");
            ExitCode::FAILURE
        }
    }
}

fn fix() -> Result<(), String> {
    codegen::run(false)?;
    let log = target().join("verify/fix.log");
    let _ = std::fs::remove_file(&log);
    let clippy = [
        "clippy",
        "--fix",
        "--allow-dirty",
        "--allow-staged",
        "--all-targets",
    ];
    let mut product = cargo(clippy);
    let mut sim = cargo(clippy);
    product.args(process::PACKAGES);
    sim.args(["-p", "chronik-sim", "--features=sim"]);
    for mut command in [product, sim, cargo(["fmt", "--all"])] {
        process::run_logged(&mut command, &log, Duration::from_secs(1200))
            .map_err(|reason| format!("{}\n{reason}", process::tail(&log, 60)))?;
    }
    Ok(())
}
