//! `cargo xtask accept`: builds the node and the `accept` program, and runs that program with the task's arguments.
//!
//! The long form measures the release binary and writes a report to `target/accept`. Each part's result is kept in
//! `target/accept/parts`, and is not measured again for the same commit. The short form is a stage of `verify`: it runs
//! the same code with small counts, on the binary that the other tests use.

mod upgrade;

use crate::process::{
    PassthroughArgs, build_tested, built, cargo, command, in_ci, root, run_logged,
    run_shown_to_end, succeeds, tail, target,
};
use crate::{kafka, rdkafka, setup};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

/// The runs that have a long and a short form.
const NAMES: [&str; 7] = [
    "node",
    "storage",
    CLUSTER,
    "transactions",
    "aged",
    "registry",
    COMPARE,
];
const CLUSTER: &str = "cluster";
const COMPARE: &str = "compare";
/// The runs in which `accept` itself generates the load. For these runs, `accept` must be built with optimisation.
const OWN_LOAD: [&str; 3] = ["node", "storage", CLUSTER];

/// The upgrade run. It has only one form, uses debug binaries, and writes no report.
const UPGRADE: &str = "upgrade";
const UPGRADE_STEP_MAX: Duration = Duration::from_secs(1800);

/// Runs from the command line, with progress on standard error. Returns an error if a target is missed.
pub(crate) fn run_shown(name: &str, args: &PassthroughArgs) -> Result<(), String> {
    if name == UPGRADE {
        return match (args.words.len(), args.value("--old-binary")) {
            (0, old @ None) | (1..=2, old @ Some(_)) => upgrade_shown(old.map(Path::new)),
            _ => Err("`upgrade` takes only --old-binary PATH".to_owned()),
        };
    }
    let is_short = ["--short", "--against-kafka", "--help", "-h"]
        .iter()
        .any(|flag| args.has(flag))
        || !NAMES.contains(&name);
    let node_profile = if is_short {
        "debug"
    } else if args.has("--quick") {
        "experiment"
    } else {
        "release"
    };
    let is_optimised = node_profile == "release" && OWN_LOAD.contains(&name);
    let runner_profile = if is_optimised { "release" } else { "debug" };
    let build = |profile, package| {
        if args.has("--no-build") {
            Ok(())
        } else {
            build(profile, package)
        }
    };
    build(runner_profile, "chronik-accept")?;
    let mut run = runner(
        name,
        runner_profile,
        is_short,
        args.value("--kafka-version"),
    )?;
    if !args.has("--binary") {
        build(node_profile, "chronik")?;
        run.arg("--binary").arg(built(node_profile, "chronik"));
    }
    let foreign = [
        "--binary",
        "--old-binary",
        "--no-build",
        "--kafka-version",
        "--without-kafka",
    ];
    let is_foreign = foreign.iter().any(|flag| args.has(flag));
    args.run(run.arg("--commit").arg(commit(is_foreign)?))
}

fn build(profile: &str, package: &str) -> Result<(), String> {
    run_shown_to_end(&mut match profile {
        "debug" => build_tested(),
        _ => cargo(["build", "--locked", "--profile", profile, "-p", package]),
    })
}

/// Returns the given binary, or else builds and returns this checkout's release binary.
pub(crate) fn release_or(binary: Option<&Path>) -> Result<PathBuf, String> {
    match binary {
        Some(path) => existing(path),
        None => build("release", "chronik").map(|()| built("release", "chronik")),
    }
}

fn existing(path: &Path) -> Result<PathBuf, String> {
    path.canonicalize()
        .map_err(|e| format!("{}: {e}", path.display()))
}

/// The `verify` stage that runs, with small counts, those parts of `accept` that measure no times.
pub(crate) fn run_untimed(log: &Path, deadline: Duration) -> Result<(), String> {
    run_logged(&mut build_tested(), log, deadline)?;
    run_logged(
        short("node")?.args(["--only", "kill", "--only", "power"]),
        log,
        deadline,
    )
}

/// The `verify --full` stage that runs every part, with small counts.
pub(crate) fn run_short(log: &Path, deadline: Duration) -> Result<(), String> {
    run_logged(&mut build_tested(), log, deadline)?;
    // A failed run does not stop the other runs.
    let results = NAMES.map(|name| run_logged(&mut short(name)?, log, deadline));
    results.into_iter().collect()
}

/// The `verify --full` stage that runs a rolling upgrade from the last release. `deadline` applies to each step.
pub(crate) fn run_upgrade(log: &Path, deadline: Duration) -> Result<(), String> {
    run_logged(&mut upgrade_command(None, log, deadline)?, log, deadline)
}

fn upgrade_shown(old_binary: Option<&Path>) -> Result<(), String> {
    let log = target().join("accept/upgrade-build.log");
    let _ = std::fs::remove_file(&log);
    eprintln!("building; the log is {}", log.display());
    let mut run = upgrade_command(old_binary, &log, UPGRADE_STEP_MAX)
        .map_err(|reason| format!("{}\n{reason}", tail(&log, 40)))?;
    run_shown_to_end(&mut run)
}

/// Builds the binaries, and returns the command that upgrades a cluster from the old binary to the new one.
fn upgrade_command(
    given: Option<&Path>,
    log: &Path,
    deadline: Duration,
) -> Result<Command, String> {
    let old = given.map_or_else(|| upgrade::old_binary(log, deadline), existing)?;
    run_logged(&mut build_tested(), log, deadline)?;
    let mut run = short(UPGRADE)?;
    run.arg("--old-binary").arg(old);
    Ok(run)
}

/// Returns the command for the short form of a run, on the debug build.
fn short(name: &str) -> Result<Command, String> {
    let mut run = runner(name, "debug", true, None)?;
    run.args(["--short", "--binary"])
        .arg(built("debug", "chronik"));
    Ok(run)
}

/// Returns the command that runs the `accept` binary built with `profile`. That program empties its work folder, so
/// every run gets a separate folder for its long form and for its short form.
fn runner(
    name: &str,
    profile: &str,
    is_short: bool,
    kafka_version: Option<&str>,
) -> Result<Command, String> {
    let program = built(profile, "accept");
    let output = target().join("accept");
    let mut run = match network_namespace_wrapper().filter(|_| name == CLUSTER) {
        Some(words) => {
            let mut run = command(words[0]);
            run.args(&words[1..]).arg(program).arg("--own-network");
            run
        }
        None => command(program),
    };
    run.arg(name).args(in_ci().then_some("--strict"));
    run.arg("--repository").arg(root());
    run.arg("--installed").arg(target().join("clients"));
    let form = if is_short { "-short" } else { "" };
    run.arg("--work").arg(output.join(format!("{name}{form}")));
    run.arg("--output").arg(&output);
    let log = output.join("tools.log");
    if [CLUSTER, COMPARE].contains(&name) {
        match rdkafka::build(&log) {
            Ok(program) => _ = run.arg("--librdkafka").arg(program),
            // Without the librdkafka program, `accept` skips the parts that need it and lists them.
            Err(reason) => eprintln!("no librdkafka: {reason}"),
        }
    }
    if let Some(version) = kafka_version {
        setup::kafka_release(version, &log)?;
        run.env(setup::KAFKA_VERSION_VARIABLE, version);
    }
    if kafka::is_installed() {
        run.arg("--kafka").arg(kafka::task_runner()?);
        run.args(["--kafka-version", setup::KAFKA_VERSION]);
    }
    Ok(run)
}

/// Returns the command prefix that runs a program in its own network namespace, or `None` if the system does not allow
/// that. In the namespace, the program has all ports to itself, and can create and disconnect network links.
fn network_namespace_wrapper() -> Option<&'static [&'static str]> {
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

/// Returns the label of the code under test: the commit id. With uncommitted changes, or with flags that change what is
/// run (`is_foreign`), the label includes the current time, so that the results are never reused.
fn commit(is_foreign: bool) -> Result<String, String> {
    let git = |args: &[&str]| {
        let output = command("git").args(args).output();
        let output = output.map_err(|e| format!("cannot start git: {e}"))?;
        if output.status.success() {
            Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned())
        } else {
            Err(format!("git {args:?}: {}", output.status))
        }
    };
    let head = git(&["rev-parse", "--short=12", "HEAD"])?;
    let changed = git(&["status", "--porcelain"])?;
    if changed.is_empty() && !is_foreign {
        return Ok(head);
    }
    let now = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH);
    let seconds = now.map_err(|e| e.to_string())?.as_secs();
    Ok(format!("{head} with changes ({seconds})"))
}
