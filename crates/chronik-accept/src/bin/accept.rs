//! `accept`: runs the parts of an acceptance run, and writes their page.
//!
//! `cargo xtask accept` builds what is needed and calls it. The short form prints the closing line
//! of a test runner and writes no page. Ends with 0 if no target is missed, else with 1.

use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Instant;

use chronik_accept::{
    Finished, Machine, Outcome, Part, RUNS, Run, SLACK, Setup, Size, Verdict, compare, page,
};
use clap::Parser;

#[derive(Parser)]
#[command(about = "Runs an acceptance run")]
struct Args {
    /// Which run
    #[arg(long)]
    run: String,
    /// The binary to accept
    #[arg(long)]
    chronik: PathBuf,
    /// The binary that the run `upgrade` starts from, and that `transactions` and `registry` compare with
    #[arg(long)]
    old_chronik: Option<PathBuf>,
    /// The checkout
    #[arg(long)]
    repository: PathBuf,
    /// A folder for data, on a real disk
    #[arg(long)]
    work: PathBuf,
    /// What is accepted: a part that has a result for it is not run again
    #[arg(long, default_value = "unknown")]
    commit: String,
    /// Folder with the results of parts that were run before
    #[arg(long, required_unless_present_any = ["short", "quick"])]
    results: Option<PathBuf>,
    /// The page to write
    #[arg(long, required_unless_present_any = ["short", "quick"])]
    page: Option<PathBuf>,
    /// The program in tests/clients/rdkafka
    #[arg(long, value_name = "PROGRAM")]
    librdkafka: Option<PathBuf>,
    /// The directory with the third-party clients
    #[arg(long, default_value = "target/clients")]
    installed: PathBuf,
    /// The task runner, where there is a real Kafka that it can prepare
    #[arg(long, value_name = "PROGRAM")]
    kafka: Option<PathBuf>,
    /// Accept a cluster of that Kafka instead: a run that it fails is wrong
    #[arg(long, requires = "kafka", requires = "short")]
    against_kafka: bool,
    /// This process was started in a network of its own
    #[arg(long)]
    own_network: bool,
    /// Small counts, no page
    #[arg(long)]
    short: bool,
    /// For `aged`: the fraction of the full size
    #[arg(long)]
    scale: Option<f64>,
    /// For `aged`: the size of the large log, if it is not to follow the scale
    #[arg(long)]
    log_megabytes: Option<u32>,
    /// Fail on what this machine cannot do, instead of leaving it out
    #[arg(long)]
    strict: bool,
    /// Run parts again that were run for this commit
    #[arg(long)]
    again: bool,
    /// Run this part alone; may be given several times
    #[arg(long, value_name = "PART")]
    only: Vec<String>,
    #[command(flatten)]
    compare: compare::Options,
}

fn main() -> ExitCode {
    let args = Args::parse();
    let run = match find_run(&args) {
        Ok(run) => run,
        Err(usage) => {
            eprintln!("{usage}");
            return ExitCode::from(2);
        }
    };
    let setup = Setup {
        chronik: args.chronik.clone(),
        old_chronik: args.old_chronik.clone(),
        work: args.work.clone(),
        repository: args.repository.clone(),
        librdkafka: args.librdkafka.clone(),
        installed: args.installed.clone(),
        kafka: args.kafka.clone(),
        against_kafka: args.against_kafka,
        own_network: args.own_network,
        strict: args.strict,
        quick: args.compare.quick,
        scale: args.scale,
        log_megabytes: args.log_megabytes,
    };
    if let Err(reason) = setup.clean().and_then(|()| setup.raise_loopback()) {
        eprintln!("{reason}");
        return ExitCode::FAILURE;
    }
    let files = args.results.as_ref().zip(args.page.as_ref());
    let done = match (run, files.filter(|_| !args.short)) {
        (Some(run), Some((results, page))) => long(&args, run, &setup, results, page),
        (Some(run), None) => Ok(short(&args, run, &setup)),
        (None, Some((results, page))) => {
            compare::run(&setup, &args.compare, &args.only, results, page).map(|()| true)
        }
        (None, None) => Err("compare has no short form; use --quick".to_owned()),
    };
    match done {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(reason) => {
            eprintln!("{reason}");
            ExitCode::FAILURE
        }
    }
}

/// The run with the given name and parts; `None` for `compare`, which has workloads, not parts.
fn find_run(args: &Args) -> Result<Option<&'static Run>, String> {
    if args.run == compare::NAME {
        return Ok(None);
    }
    let run = RUNS.iter().find(|run| run.name == args.run);
    let run = run.ok_or_else(|| format!("unknown run {}", args.run))?;
    let unknown = |name: &&String| run.parts.iter().all(|part| part.name != name.as_str());
    let Some(unknown) = args.only.iter().find(unknown) else {
        return Ok(Some(run));
    };
    let line = |part: &Part| format!("\n  {:10} {}", part.name, part.about);
    let parts: String = run.parts.iter().map(line).collect();
    Err(format!("unknown part {unknown}; the parts are:{parts}"))
}

/// The parts asked for.
fn chosen(args: &Args, run: &Run) -> impl Iterator<Item = &'static Part> {
    let asked = |part: &&Part| args.only.is_empty() || args.only.iter().any(|o| o == part.name);
    run.parts.iter().filter(asked)
}

/// Runs the parts like tests; true if all passed.
fn short(args: &Args, run: &Run, setup: &Setup) -> bool {
    let size = if args.compare.quick {
        Size::Long
    } else {
        Size::Short
    };
    if size == Size::Short {
        println!("short form: times and sizes may be up to {SLACK} times their targets");
    }
    let begun = Instant::now();
    let (mut passed, mut failed) = (0, 0);
    for part in chosen(args, run) {
        let result = carry_out(part, setup, size);
        let met = result.as_ref().is_ok_and(Outcome::is_met);
        let word = if met { "ok" } else { "FAILED" };
        println!("test accept::{} ... {word}", part.name);
        match &result {
            Ok(outcome) => tell_short(part, outcome),
            Err(reason) => println!("    {reason}"),
        }
        passed += u32::from(met);
        failed += u32::from(!met);
    }
    let word = if failed == 0 { "ok" } else { "FAILED" };
    println!(
        "test result: {word}. {passed} passed; {failed} failed; 0 ignored; 0 measured; 0 filtered out; finished in {:.2}s",
        begun.elapsed().as_secs_f64()
    );
    failed == 0
}

fn tell_short(part: &Part, outcome: &Outcome) {
    for row in &outcome.rows {
        let target = match row.verdict {
            Verdict::Met => format!(" [met: {}]", row.target),
            Verdict::Missed => format!(" [MISSED: {}]", row.target),
            Verdict::Figure | Verdict::Skipped => String::new(),
        };
        println!("    {}: {}{target}", row.what, row.measured);
    }
    if outcome.has_skips() {
        println!("skipped suite accept: {}", part.name);
    }
}

fn carry_out(part: &Part, setup: &Setup, size: Size) -> Result<Outcome, String> {
    eprintln!("{}: {}", part.name, part.about);
    (part.run)(setup, size).map_err(|failure| failure.to_string())
}

/// Runs what has no result for this commit, and writes the page; true if no target is missed.
fn long(
    args: &Args,
    run: &Run,
    setup: &Setup,
    results: &Path,
    page_path: &Path,
) -> Result<bool, String> {
    let written = |path: &Path, text: String| {
        std::fs::write(path, text).map_err(|e| format!("cannot write {}: {e}", path.display()))
    };
    for folder in [Some(results), page_path.parent()].into_iter().flatten() {
        std::fs::create_dir_all(folder).map_err(|e| format!("{}: {e}", folder.display()))?;
    }
    let machine = Machine::describe(&setup.work).map_err(|failure| failure.to_string())?;
    let mut failures = 0;
    for part in chosen(args, run) {
        let path = stored_at(results, part);
        if !args.again && stored(&path).is_some_and(|old| old.commit == args.commit) {
            eprintln!("{}: already measured for this commit", part.name);
            continue;
        }
        let begun = Instant::now();
        let outcome = match carry_out(part, setup, Size::Long) {
            Ok(outcome) => outcome,
            Err(reason) => {
                eprintln!("{}: {reason}", part.name);
                failures += 1;
                continue;
            }
        };
        for row in &outcome.rows {
            eprintln!("  {:?}: {}: {}", row.verdict, row.what, row.measured);
        }
        let finished = Finished {
            name: part.name.to_owned(),
            commit: args.commit.clone(),
            machine: machine.clone(),
            seconds: begun.elapsed().as_secs(),
            outcome,
        };
        let text = serde_json::to_string_pretty(&finished).map_err(|e| e.to_string())?;
        written(&path, text + "\n")?;
    }
    // The page has all that is known, whatever was asked for this time.
    let known = run
        .parts
        .iter()
        .filter_map(|part| stored(&stored_at(results, part)));
    let known: Vec<Finished> = known.collect();
    written(page_path, page(run, &known))?;
    let missed = known.iter().filter(|one| !one.outcome.is_met()).count();
    eprintln!(
        "{} parts, {missed} with a missed target, {failures} failed to run: {}",
        known.len(),
        page_path.display()
    );
    Ok(missed == 0 && failures == 0)
}

fn stored_at(results: &Path, part: &Part) -> PathBuf {
    results.join(format!("{}.json", part.name))
}

/// A result that can be read; one that cannot is as good as none.
fn stored(path: &Path) -> Option<Finished> {
    serde_json::from_str(&std::fs::read_to_string(path).ok()?).ok()
}
