//! `cargo xtask accept`: builds the binary and the acceptance runs, and runs them on it.
//!
//! The long form measures the release binary and writes a page to `target/accept`. Each part's result
//! is kept in `target/accept/parts`, and not measured again for the same commit. The short form is a
//! stage of `verify`: the same code with small counts, on the binary that the other tests use.

mod compare;
mod transactions;
mod upgrade;

pub(crate) use compare::{Compare, run_compare};

use crate::process::{
    build_tested, built, cargo, command, in_ci, root, run_logged, run_shown_to_end, succeeds, tail,
    target,
};
use crate::{kafka, rdkafka};
use clap::builder::PossibleValuesParser;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

/// The runs that have a long and a short form.
const NAMES: &[&str] = &["node", "storage", CLUSTER, TRANSACTIONS, AGED, REGISTRY];
const AGED: &str = "aged";
const REGISTRY: &str = "registry";
const TRANSACTIONS: &str = "transactions";
const COMPARE: &str = "compare";

/// Has only one form, on debug binaries, and writes no page.
const UPGRADE: &str = "upgrade";
const UPGRADE_STEP_MAX: Duration = Duration::from_secs(1800);

/// The run that starts other clients and another system, and cuts links.
const CLUSTER: &str = "cluster";
/// The parts that `--quick` runs unless others are named.
const QUICK_PARTS: [&str; 3] = ["cut", "resize", "rebalance"];

#[derive(clap::Args)]
pub(crate) struct Args {
    /// Which run
    #[arg(default_value = "node", value_parser = PossibleValuesParser::new([NAMES, &[COMPARE, UPGRADE]].concat()))]
    name: String,
    /// Run this part alone; may be given several times
    #[arg(long, value_name = "PART")]
    only: Vec<String>,
    /// Run parts again that were run for this commit
    #[arg(long)]
    again: bool,
    /// Try the run itself: small counts, on a real Kafka. A run that it fails is wrong
    #[arg(long, conflicts_with = "again")]
    against_kafka: bool,
    /// For `upgrade`: start only from this binary instead of building the earlier releases. For
    /// `transactions`: compare produce and fetch with it. For `registry`: compare memory at rest with it
    #[arg(long, value_name = "PATH", conflicts_with = "against_kafka")]
    old_binary: Option<PathBuf>,
    /// For `cluster`: silent failover, resizing and rebalancing at full size, without Kafka or a page. For
    /// `transactions`: four minutes, without a page. For `registry`: small counts, without a page
    #[arg(long, conflicts_with_all = ["again", "against_kafka"])]
    quick: bool,
    /// For `cluster --quick`, `transactions`, `aged` and `registry`: measure this binary instead of building the release binary
    #[arg(long, value_name = "PATH")]
    binary: Option<PathBuf>,
    /// For `transactions`: measure Chronik alone
    #[arg(long)]
    without_kafka: bool,
    /// For `aged`: the fraction of the full size, such as 0.1. No page is written
    #[arg(long, value_name = "FRACTION", conflicts_with_all = ["quick", "against_kafka"])]
    scale: Option<f64>,
    /// For `aged`: the size of the large log alone, for a small disk. No page is written
    #[arg(long, value_name = "MB", conflicts_with_all = ["quick", "against_kafka"])]
    log_megabytes: Option<u32>,
    /// For `transactions`, `aged` and `registry`: build nothing, and use target/debug/accept
    #[arg(long, requires = "binary")]
    no_build: bool,
}

/// For a person: progress goes to standard error. An error when a target is missed.
pub(crate) fn run_shown(args: &Args) -> Result<(), String> {
    let mut runs = match args.name.as_str() {
        AGED if args.quick
            || args.against_kafka
            || args.without_kafka
            || args.old_binary.is_some() =>
        {
            let options = "--scale, --log-megabytes, --binary and --no-build";
            return Err(format!("`aged` takes only {options}"));
        }
        AGED => aged(args)?,
        _ if args.scale.is_some() || args.log_megabytes.is_some() => {
            return Err("--scale and --log-megabytes are for `aged`".to_owned());
        }
        REGISTRY if args.against_kafka || args.without_kafka => {
            return Err("`registry` does not use Kafka".to_owned());
        }
        REGISTRY => registry(args)?,
        TRANSACTIONS if !args.against_kafka => transactions::runner(args)?,
        _ if args.without_kafka || args.no_build => {
            return Err("--without-kafka and --no-build are for `transactions`".to_owned());
        }
        name if name != UPGRADE && args.old_binary.is_some() => {
            return Err("--old-binary is for `upgrade`, `transactions` and `registry`".to_owned());
        }
        _ if args.quick => quick(args)?,
        _ if args.binary.is_some() => {
            let runs = "`cluster --quick`, `transactions`, `aged` and `registry`";
            return Err(format!("--binary is for {runs}"));
        }
        _ if args.against_kafka => on_kafka(args)?,
        UPGRADE if !args.only.is_empty() => {
            return Err("`upgrade` has no --only: choose a release with --old-binary".to_owned());
        }
        UPGRADE => return upgrade_shown(args.old_binary.as_deref()),
        COMPARE => return run_compare(&Compare::of(&args.only)),
        _ => long(args)?,
    };
    for part in &args.only {
        runs.args(["--only", part]);
    }
    run_shown_to_end(&mut runs)
}

fn long(args: &Args) -> Result<Command, String> {
    for package in ["chronik", "chronik-accept"] {
        let mut build = cargo(["build", "--release", "--locked", "-p", package]);
        run_shown_to_end(&mut build)?;
    }
    let mut runs = runs(&args.name, "release", None, "work", librdkafka(&args.name))?;
    runs.arg("--commit").arg(commit()?);
    write_results(&mut runs, &args.name, None);
    if args.again {
        runs.arg("--again");
    }
    Ok(runs)
}

/// The load repeats a few batches, so the `accept` program need not be optimised.
fn aged(args: &Args) -> Result<Command, String> {
    let binary = build_for_foreign_load(args)?;
    let mut run = runs(AGED, "debug", Some(binary), "work-aged", None)?;
    if args.scale.is_some() || args.log_megabytes.is_some() {
        run.arg("--quick");
        run.args(args.scale.map(|scale| format!("--scale={scale}")));
        run.args(args.log_megabytes.map(|mb| format!("--log-megabytes={mb}")));
    } else {
        // The commit does not determine the binary, so no earlier result is reused.
        run.args(["--again", "--commit", &commit()?]);
        write_results(&mut run, AGED, None);
    }
    Ok(run)
}

/// The load repeats one batch, so the `accept` program need not be optimised.
fn registry(args: &Args) -> Result<Command, String> {
    let binary = build_for_foreign_load(args)?;
    let mut run = runs(REGISTRY, "debug", Some(binary), "work-registry", None)?;
    if let Some(old) = &args.old_binary {
        run.arg("--old-chronik").arg(existing(old)?);
    }
    if args.quick {
        run.arg("--short");
    } else {
        // The commit does not determine the binary, so no earlier result is reused.
        run.args(["--again", "--commit", &commit()?]);
        write_results(&mut run, REGISTRY, None);
    }
    Ok(run)
}

/// The load comes from librdkafka, so the `accept` program itself need not be optimised.
fn quick(args: &Args) -> Result<Command, String> {
    if args.name != CLUSTER {
        return Err(format!(
            "--quick is for `{CLUSTER}`, `{TRANSACTIONS}` and `{REGISTRY}`"
        ));
    }
    let binary = build_for_foreign_load(args)?;
    let mut runs = runs(CLUSTER, "debug", Some(binary), "work", librdkafka(CLUSTER))?;
    runs.arg("--quick");
    if args.only.is_empty() {
        runs.args(QUICK_PARTS.iter().flat_map(|part| ["--only", part]));
    }
    Ok(runs)
}

/// Builds what the arguments do not provide, with an unoptimised `accept`. Returns the node's binary.
fn build_for_foreign_load(args: &Args) -> Result<PathBuf, String> {
    if !args.no_build {
        run_shown_to_end(&mut build_tested())?;
    }
    release_or(args.binary.as_deref())
}

/// The given binary, or this checkout's release binary, which is built first.
pub(crate) fn release_or(binary: Option<&Path>) -> Result<PathBuf, String> {
    if let Some(path) = binary {
        return existing(path);
    }
    run_shown_to_end(&mut cargo([
        "build",
        "--release",
        "--locked",
        "-p",
        "chronik",
    ]))?;
    Ok(built("release", "chronik"))
}

fn existing(path: &Path) -> Result<PathBuf, String> {
    path.canonicalize()
        .map_err(|e| format!("{}: {e}", path.display()))
}

/// Says where a run keeps its results and, unless another path is given, writes its page.
fn write_results(runs: &mut Command, name: &str, page: Option<&Path>) {
    let folder = target().join("accept");
    let page = page.map_or_else(
        || folder.join(format!("{name}.md")),
        |page| root().join(page),
    );
    runs.arg("--results").arg(folder.join("parts").join(name));
    runs.arg("--page").arg(page);
}

fn on_kafka(args: &Args) -> Result<Command, String> {
    if args.name != CLUSTER {
        return Err(format!("only `{CLUSTER}` runs on Kafka"));
    }
    run_shown_to_end(&mut build_tested())?;
    let mut runs = runs(CLUSTER, "debug", None, "work", librdkafka(CLUSTER))?;
    runs.args(["--short", "--against-kafka"]);
    Ok(runs)
}

/// The other client, if the run wants it. Where it cannot be built its parts are skipped by name.
fn librdkafka(name: &str) -> Option<PathBuf> {
    let log = target().join("accept/librdkafka.log");
    let built = (name == CLUSTER).then(|| rdkafka::build(&log))?;
    let built = built.inspect_err(|reason| eprintln!("no librdkafka: {reason}"));
    built.ok()
}

/// The stage of `verify`: the parts that measure no time, with small counts.
pub(crate) fn run_untimed(log: &Path, deadline: Duration) -> Result<(), String> {
    run_logged(&mut build_tested(), log, deadline)?;
    let mut runs = runs("node", "debug", None, "work-short", None)?;
    runs.args(["--short", "--only", "kill", "--only", "power"]);
    run_logged(&mut runs, log, deadline)
}

/// The stage of `verify --full`: every part, with small counts.
pub(crate) fn run_short(log: &Path, deadline: Duration) -> Result<(), String> {
    run_logged(&mut build_tested(), log, deadline)?;
    let mut results = Vec::new();
    for name in NAMES {
        let mut runs = runs(name, "debug", None, "work-short", librdkafka(name))?;
        runs.arg("--short");
        results.push(run_logged(&mut runs, log, deadline));
    }
    // One that fails does not keep the others from running.
    results.into_iter().collect()
}

/// The stage of `verify --full`: a rolling upgrade from each old commit. Each step gets `deadline`.
pub(crate) fn run_upgrade(log: &Path, deadline: Duration) -> Result<(), String> {
    let mut runs = upgrades(None, log, deadline)?;
    runs.iter_mut()
        .try_for_each(|run| run_logged(run, log, deadline))
}

fn upgrade_shown(old_binary: Option<&Path>) -> Result<(), String> {
    let log = target().join("accept/upgrade-build.log");
    let _ = std::fs::remove_file(&log);
    eprintln!("building; the log is {}", log.display());
    let mut runs = upgrades(old_binary, &log, UPGRADE_STEP_MAX)
        .map_err(|reason| format!("{}\n{reason}", tail(&log, 40)))?;
    runs.iter_mut().try_for_each(run_shown_to_end)
}

/// Builds the binaries; returns the commands that upgrade a cluster from each old one to the new one.
fn upgrades(given: Option<&Path>, log: &Path, deadline: Duration) -> Result<Vec<Command>, String> {
    let built = |commit: &&str| upgrade::old_binary(commit, log, deadline);
    let old: Result<Vec<PathBuf>, String> = match given {
        Some(path) => existing(path).map(|path| vec![path]),
        None => upgrade::OLD_COMMITS.iter().map(built).collect(),
    };
    let old = old?;
    run_logged(&mut build_tested(), log, deadline)?;
    let from = |old: &PathBuf| {
        let mut run = runs(UPGRADE, "debug", None, "work-upgrade", None)?;
        run.args(["--short", "--only", upgrade::part_for(old)]);
        run.arg("--old-chronik").arg(old);
        Ok(run)
    };
    old.iter().map(from).collect()
}

/// The `accept` program of a profile, on that profile's node unless `binary` is given. It empties its
/// work folder, so each form has its own.
fn runs(
    name: &str,
    profile: &str,
    binary: Option<PathBuf>,
    work: &str,
    librdkafka: Option<PathBuf>,
) -> Result<Command, String> {
    let apart = apart().filter(|_| name == CLUSTER);
    let mut runs = match &apart {
        Some(words) => {
            let mut runs = command(words[0]);
            runs.args(&words[1..]).arg(built(profile, "accept"));
            runs.arg("--own-network");
            runs
        }
        None => command(built(profile, "accept")),
    };
    runs.args(["--run", name])
        .arg("--chronik")
        .arg(binary.unwrap_or_else(|| built(profile, "chronik")))
        .arg("--repository")
        .arg(root())
        .arg("--installed")
        .arg(target().join("clients"))
        .arg("--work")
        .arg(target().join("accept").join(work));
    if let Some(program) = librdkafka {
        runs.arg("--librdkafka").arg(program);
    }
    // That run chooses its own release of Kafka, or none.
    if name != TRANSACTIONS && kafka::is_there() {
        runs.arg("--kafka").arg(kafka::task_runner()?);
    }
    if in_ci() {
        runs.arg("--strict");
    }
    Ok(runs)
}

/// What runs a program in a network of its own, where the system lets us: nobody else has ports
/// there, and links can be made and cut.
fn apart() -> Option<&'static [&'static str]> {
    const WAYS: [&[&str]; 2] = [
        &["unshare", "--net"],
        &["unshare", "--map-root-user", "--net"],
    ];
    let works = |way: &&&[&str]| {
        let mut probe = command(way[0]);
        probe
            .args(&way[1..])
            .args(["ip", "link", "add", "probe", "type", "bridge"]);
        succeeds(&mut probe)
    };
    WAYS.iter().find(works).copied()
}

/// What is accepted. Changes that are not committed have no name that would come again, so they
/// are numbered by the clock: their results are never taken over.
fn commit() -> Result<String, String> {
    let git = |args: &[&str]| {
        let output = command("git").args(args).output();
        let output = output.map_err(|e| format!("cannot start git: {e}"))?;
        match output.status.success() {
            true => Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned()),
            false => Err(format!("git {args:?}: {}", output.status)),
        }
    };
    let head = git(&["rev-parse", "--short=12", "HEAD"])?;
    let changed = git(&["status", "--porcelain"])?;
    if changed.is_empty() {
        return Ok(head);
    }
    let now = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH);
    let seconds = now.map_err(|e| e.to_string())?.as_secs();
    Ok(format!("{head} with changes ({seconds})"))
}
