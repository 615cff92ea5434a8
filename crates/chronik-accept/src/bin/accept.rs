//! `accept`: runs the parts of an acceptance run, and writes a page with their results.
//!
//! `cargo xtask accept` builds the required programs and calls this one. The short form prints a test runner's summary
//! line and writes no page. Exits with 0 if no target is missed, and with 1 otherwise.

use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Instant;

use chronik_accept::{
    Finished, Machine, Outcome, Part, RUNS, Run, SLACK, Setup, Size, Verdict, page,
};
use clap::Parser;
use clap::builder::PossibleValuesParser;

#[derive(Parser)]
#[command(
    name = "cargo xtask accept",
    about = "Measures a binary against its targets",
    args_override_self = true
)]
struct Args {
    /// The acceptance run to perform
    #[arg(value_parser = PossibleValuesParser::new(RUNS.iter().map(|run| run.name)))]
    run: String,
    /// Run only this part; may be given several times
    #[arg(long, value_name = "PART")]
    only: Vec<String>,
    /// Rerun parts that already have a result for this commit
    #[arg(long)]
    again: bool,
    /// Use small counts and the debug build, and write no results page
    #[arg(long)]
    short: bool,
    /// Measure only Chronik, without the comparison with Kafka
    #[arg(long, conflicts_with = "against_kafka")]
    without_kafka: bool,
    /// Build neither the node nor this program
    #[arg(long = "no-build")]
    _no_build: bool,
    /// The commit under test; a part that has a result for this commit is not run again
    #[arg(long, hide = true, default_value = "unknown")]
    commit: String,
    /// The folder for the results pages and for the results of each part
    #[arg(long, hide = true)]
    output: PathBuf,
    #[command(flatten)]
    setup: Setup,
}

fn main() -> ExitCode {
    let mut args = Args::parse();
    args.setup.kafka.take_if(|_| args.without_kafka);
    match accept(&args) {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(reason) => {
            eprintln!("{reason}");
            ExitCode::FAILURE
        }
    }
}

/// Runs the selected parts. Returns `true` if no target is missed.
fn accept(args: &Args) -> Result<bool, String> {
    let run = RUNS.iter().find(|run| run.name == args.run);
    let run = run.expect("the name was checked");
    let setup = &args.setup;
    let is_unknown = |name: &&String| run.parts.iter().all(|part| part.name != name.as_str());
    if let Some(unknown) = args.only.iter().find(is_unknown) {
        let line = |part: &Part| format!("\n  {:10} {}", part.name, part.about);
        let parts: String = run.parts.iter().map(line).collect();
        return Err(format!("unknown part {unknown}; the parts are:{parts}"));
    }
    if setup.quick && run.quick.is_empty() {
        return Err(format!("`{}` has no --quick; try --short", run.name));
    }
    if setup.against_kafka && run.name != "cluster" {
        return Err("only `cluster` runs on Kafka".to_owned());
    }
    setup.clean().and_then(|()| setup.raise_loopback())?;
    if args.short || setup.against_kafka {
        println!("short form: times and sizes may be up to {SLACK} times their targets");
        Ok(run_as_tests(args, run, Size::Short))
    } else if setup.is_trial() {
        Ok(run_as_tests(args, run, Size::Long))
    } else {
        run_and_write_page(args, run)
    }
}

/// The parts that the command line selects.
fn selected_parts(args: &Args, run: &Run) -> impl Iterator<Item = &'static Part> {
    let is_selected = |part: &&Part| {
        if args.only.is_empty() {
            !args.setup.quick || run.quick.contains(&part.name)
        } else {
            args.only.iter().any(|name| name == part.name)
        }
    };
    run.parts.iter().filter(is_selected)
}

/// Runs the parts and reports them like tests. Returns `true` if all passed.
fn run_as_tests(args: &Args, run: &Run, size: Size) -> bool {
    let begun = Instant::now();
    let mut passed = 0;
    let mut failed = 0;
    for part in selected_parts(args, run) {
        let result = run_part(part, &args.setup, size);
        let met = result.as_ref().is_ok_and(Outcome::is_met);
        let word = if met { "ok" } else { "FAILED" };
        println!("test accept::{} ... {word}", part.name);
        match &result {
            Ok(outcome) => print_outcome(part, outcome),
            Err(reason) => println!("    {reason}"),
        }
        passed += u32::from(met);
        failed += u32::from(!met);
    }
    let word = if failed == 0 { "ok" } else { "FAILED" };
    println!(
        "test result: {word}. {passed} passed; {failed} failed; 0 ignored; 0 measured; 0 filtered out; finished in \
         {:.2}s",
        begun.elapsed().as_secs_f64()
    );
    failed == 0
}

fn print_outcome(part: &Part, outcome: &Outcome) {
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

fn run_part(part: &Part, setup: &Setup, size: Size) -> Result<Outcome, String> {
    eprintln!("{}: {}", part.name, part.about);
    (part.run)(setup, size).map_err(|failure| failure.to_string())
}

/// Runs the parts that have no result for this commit, and writes the results page. Returns `true` if no target is
/// missed.
fn run_and_write_page(args: &Args, run: &Run) -> Result<bool, String> {
    let setup = &args.setup;
    let results = &args.output.join("parts").join(run.name);
    let page_path = &args.output.join(format!("{}.md", run.name));
    let written = |path: &Path, text: String| {
        std::fs::write(path, text).map_err(|e| format!("cannot write {}: {e}", path.display()))
    };
    std::fs::create_dir_all(results).map_err(|e| format!("{}: {e}", results.display()))?;
    let machine = Machine::describe(&setup.work).map_err(|failure| failure.to_string())?;
    let mut failures = 0;
    for part in selected_parts(args, run) {
        let path = result_path(results, part);
        if !args.again
            && read_result(&path)
                .is_some_and(|old| old.commit == args.commit && !old.outcome.has_skips())
        {
            eprintln!("{}: already measured for this commit", part.name);
            continue;
        }
        let begun = Instant::now();
        let outcome = match run_part(part, setup, Size::Long) {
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
    // The page shows every stored result, including results of parts that were not selected this time.
    let known = run
        .parts
        .iter()
        .filter_map(|part| read_result(&result_path(results, part)));
    let known: Vec<Finished> = known.collect();
    written(page_path, page(run, &known))?;
    let missed = known
        .iter()
        .filter(|finished| !finished.outcome.is_met())
        .count();
    eprintln!(
        "{} parts, {missed} with a missed target, {failures} failed to run: {}",
        known.len(),
        page_path.display()
    );
    Ok(missed == 0 && failures == 0)
}

fn result_path(results: &Path, part: &Part) -> PathBuf {
    results.join(format!("{}.json", part.name))
}

/// Reads a stored result. Returns `None` if it is missing or unreadable.
fn read_result(path: &Path) -> Option<Finished> {
    serde_json::from_str(&std::fs::read_to_string(path).ok()?).ok()
}
