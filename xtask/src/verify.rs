//! `cargo xtask verify`: runs, in stages, all checks that must pass before a change is merged.
//!
//! Stages run in parallel, as far as their dependencies in `stages` allow. Each stage writes to
//! `target/verify/STAGE.log`. If a stage fails, the end of its log is printed and the other stages still run. The last
//! line is always `N passed, N failed, N skipped`, counted from the summary lines of the test runners. A stage that
//! fails without a failed test counts as one failure.
//!
//! The command writes nothing outside `target/`. Use `cargo xtask fix` to edit the sources.

mod changed;
mod core_tests;
mod messages;
mod stages;

use crate::process::{create_dir, tail, target};
use stages::{QUICK, Run, STAGES, Stage};
use std::collections::{BTreeMap, BTreeSet};
use std::io::Write;
use std::process::ExitCode;
use std::sync::OnceLock;
use std::time::{Duration, Instant};

/// The test counts that the test runners report.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Counts {
    passed: u64,
    failed: u64,
    skipped: u64,
}

impl Counts {
    /// Adds up the `test result:` and `skipped suite` lines of a log. Cargo and the client suites print `test result:`
    /// lines in the same format. Cargo counts a test that prints `skipped test` as passed, so such a test is moved from
    /// the passed count to the skipped count.
    fn read(log: &str) -> Self {
        let mut counts = Self::default();
        for line in log.lines() {
            let line = line.trim_start();
            counts.skipped += u64::from(line.starts_with("skipped suite "));
            // The summary of Node's test runner.
            if let ["#" | "ℹ", what, number] = line.split(' ').collect::<Vec<_>>()[..] {
                counts.count(what, number);
            }
            let Some(result) = line.strip_prefix("test result: ") else {
                continue;
            };
            for part in result.split(['.', ';']) {
                let mut words = part.split_whitespace();
                let (Some(number), Some(what)) = (words.next(), words.next()) else {
                    continue;
                };
                counts.count(what, number);
            }
        }
        let skipped: BTreeSet<_> = log
            .lines()
            .filter_map(|line| Some(line.strip_prefix("skipped test ")?.split_once(": ")?.0))
            .collect();
        counts.passed = counts.passed.saturating_sub(skipped.len() as u64);
        counts.skipped += skipped.len() as u64;
        counts
    }

    fn count(&mut self, outcome: &str, number: &str) {
        let number = number.parse().unwrap_or(0);
        match outcome {
            "passed" | "pass" => self.passed += number,
            "failed" | "fail" | "cancelled" => self.failed += number,
            "ignored" | "skipped" => self.skipped += number,
            _ => {}
        }
    }

    fn add(&mut self, other: Self) {
        self.passed += other.passed;
        self.failed += other.failed;
        self.skipped += other.skipped;
    }
}

impl std::fmt::Display for Counts {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self {
            passed,
            failed,
            skipped,
        } = self;
        write!(f, "{passed} passed, {failed} failed, {skipped} skipped")
    }
}

/// The options of `verify`.
#[derive(clap::Args, Default)]
pub(crate) struct Args {
    /// Run this stage alone; may be given several times
    #[arg(long, value_name = "STAGE")]
    only: Vec<String>,
    /// Add the long stages, and run every client test against a single node too
    #[arg(long)]
    full: bool,
    /// Run a fast check between edits: rustfmt, tidy, and the tests and lints of the changed crates
    #[arg(long, conflicts_with_all = ["full", "against_kafka"])]
    quick: bool,
    /// Test the crates that differ from this commit [default: HEAD, or HEAD~ in a clean checkout]
    #[arg(long, value_name = "COMMIT", requires = "quick")]
    since: Option<String>,
    /// Add two seeds of every simulation scenario
    #[arg(long, requires = "quick")]
    seeds: bool,
    /// Leave out the tests of `cargo xtask test`, if that command has just run them
    #[arg(long, conflicts_with = "quick")]
    skip_core_tests: bool,
    /// Print the stages and run none
    #[arg(long)]
    list: bool,
    /// Run the client suites against a real Kafka instead of the built binary
    #[arg(long)]
    against_kafka: bool,
}

pub(crate) fn run(args: &Args) -> ExitCode {
    run_stages(if args.quick { QUICK } else { STAGES }, args)
}

/// `cargo xtask test`.
pub(crate) fn run_core_tests() -> ExitCode {
    run_stages(core_tests::STAGES, &Args::default())
}

fn run_stages(stages: &[Stage], args: &Args) -> ExitCode {
    if args.list {
        for stage in stages {
            let when = match (stage.is_long, args.quick) {
                (false, _) => "",
                (true, false) => " (--full)",
                (true, true) => " (--seeds)",
            };
            println!("{:8} {}{when}", stage.name, stage.about);
        }
        return ExitCode::SUCCESS;
    }
    let is_unknown = |name: &&String| stages.iter().all(|stage| stage.name != name.as_str());
    if let Some(unknown) = args.only.iter().find(is_unknown) {
        eprintln!("no stage {unknown}; `cargo xtask verify --list` names them");
        return ExitCode::from(2);
    }
    let started = Instant::now();
    let is_chosen = |stage: &&Stage| {
        if args.only.is_empty() {
            args.full || args.seeds || !stage.is_long
        } else {
            args.only.iter().any(|name| name == stage.name)
        }
    };
    let chosen: Vec<&Stage> = stages.iter().filter(is_chosen).collect();
    let results = run_in_order(&chosen, |stage| run_stage(stage, args));
    let mut total = Counts::default();
    let mut failed = Vec::new();
    for (stage, (counts, result)) in chosen.iter().zip(results) {
        total.add(counts);
        if result.is_err() {
            failed.push(stage.name);
        }
    }
    println!("{:8} {:6.1} s", "all", started.elapsed().as_secs_f64());
    if !failed.is_empty() {
        println!("failed: {} (logs in target/verify)", failed.join(", "));
    }
    println!("{total}");
    if failed.is_empty() {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    }
}

/// Runs each stage on its own thread, once the stages that it depends on have ended.
fn run_in_order<T: Send>(stages: &[&Stage], run: impl Fn(&Stage) -> T + Sync) -> Vec<T> {
    /// Marks a stage as ended on drop, even if the stage panics.
    struct Ended<'a>(&'a OnceLock<()>);
    impl Drop for Ended<'_> {
        fn drop(&mut self) {
            let _ = self.0.set(());
        }
    }
    let ended: BTreeMap<_, _> = stages
        .iter()
        .map(|stage| (stage.name, OnceLock::new()))
        .collect();
    let in_turn = |stage: &Stage| {
        let _ended = Ended(&ended[stage.name]);
        for earlier in stage.after.iter().filter_map(|name| ended.get(name)) {
            earlier.wait();
        }
        run(stage)
    };
    std::thread::scope(|scope| {
        let threads: Vec<_> = stages
            .iter()
            .map(|stage| scope.spawn(|| in_turn(stage)))
            .collect();
        let results = threads.into_iter().map(|thread| thread.join());
        results
            .map(|result| result.expect("a stage panicked"))
            .collect()
    })
}

/// Runs one stage and prints its line: seconds, counts, and on failure the end of its log.
fn run_stage(stage: &Stage, args: &Args) -> (Counts, Result<(), String>) {
    let folder = target().join("verify");
    let log = folder.join(format!("{}.log", stage.name));
    let run = Run {
        log: log.clone(),
        deadline: Duration::from_secs(stage.minutes_max * 60),
        against_kafka: args.against_kafka,
        is_full: args.full,
        skips_core_tests: args.skip_core_tests,
        since: args.since.clone(),
    };
    let _ = std::fs::remove_file(&log);
    let started = Instant::now();
    let result = create_dir(&folder).and_then(|()| (stage.run)(&run));
    let seconds = started.elapsed().as_secs_f64();
    let text = std::fs::read(&log).unwrap_or_default();
    let text = String::from_utf8_lossy(&text);
    let mut counts = Counts::read(&text);
    if result.is_err() && counts.failed == 0 {
        counts.failed = 1;
    }
    let word = if result.is_ok() { "ok" } else { "FAILED" };
    let shown = if counts == Counts::default() {
        String::new()
    } else {
        counts.to_string()
    };
    // The lock keeps the reports of different stages from interleaving.
    let mut stdout = std::io::stdout().lock();
    println!("{:8} {seconds:6.1} s  {word:6} {shown}", stage.name);
    for line in text
        .lines()
        .filter(|line| line.trim_start().starts_with("skip"))
    {
        println!("    {}", line.trim_start());
    }
    if let Err(reason) = &result {
        println!("--- the end of target/verify/{}.log", stage.name);
        println!("{}", tail(&log, 80));
        for line in text.lines().filter(|line| line.contains(" ... FAILED")) {
            println!("--- {line}");
        }
        for line in panics(&text) {
            println!("    {line:.300}");
        }
        println!("--- {reason}");
    }
    let _ = stdout.flush();
    (counts, result)
}

/// Returns the first lines of each panic in a log, because the end of the log rarely includes them.
fn panics(log: &str) -> Vec<&str> {
    const LINES_EACH: usize = 25;
    let starts = log.match_indices("\nthread '").take(10);
    let messages = starts.flat_map(|(at, _)| {
        let lines = log[at + 1..].lines().take(LINES_EACH);
        lines.take_while(|line| !line.is_empty() && *line != "stack backtrace:")
    });
    messages.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counts_are_the_sum_of_the_runners_closing_lines() {
        let log = "test a ... ok\n\
            test result: ok. 26 passed; 1 failed; 2 ignored; 0 measured; 0 filtered out; finished in 0.10s\n\
            skipped suite kcat: not installed\n\
            test result: FAILED. 3 passed; 0 failed; 0 ignored; 0 measured; 7 filtered out\n";
        let counts = Counts::read(log);
        assert_eq!(counts.to_string(), "29 passed, 1 failed, 3 skipped");
    }

    #[test]
    fn the_browser_tests_are_counted() {
        let log = "# tests 14\n# pass 10\n# fail 1\n# cancelled 1\n# skipped 2\n# duration_ms 75\nℹ pass 5\n";
        assert_eq!(
            Counts::read(log).to_string(),
            "15 passed, 2 failed, 2 skipped"
        );
    }

    #[test]
    fn a_skipped_test_counts_once_and_not_as_passed() {
        let log = "skipped test a::b: no kcat\nskipped test a::b: no strace\ntest result: ok. 3 passed; 0 failed\n";
        assert_eq!(
            Counts::read(log).to_string(),
            "2 passed, 0 failed, 1 skipped"
        );
    }

    #[test]
    fn panics_are_shown_without_their_backtraces() {
        let log = "---- a stdout ----\n\nthread 'a' panicked at a.rs:1:1:\nwhy\nstack backtrace:\n 0: f\n";
        assert_eq!(panics(log), ["thread 'a' panicked at a.rs:1:1:", "why"]);
    }

    #[test]
    fn a_log_without_tests_counts_nothing() {
        assert_eq!(Counts::read("Finished dev\n"), Counts::default());
    }

    #[test]
    fn stages_have_names_of_their_own_and_wait_only_for_earlier_ones() {
        for (index, stage) in STAGES.iter().enumerate() {
            let is_earlier = |name: &str| STAGES[..index].iter().any(|other| other.name == name);
            assert!(!is_earlier(stage.name), "{}", stage.name);
            assert!(
                stage.after.iter().all(|name| is_earlier(name)),
                "{}",
                stage.name
            );
        }
    }

    #[test]
    fn a_stage_starts_after_the_chosen_stages_that_it_waits_for() {
        let chosen: Vec<_> = STAGES
            .iter()
            .rev()
            .filter(|stage| stage.name != "setup")
            .collect();
        let ended = std::sync::Mutex::new(vec!["setup"]);
        let in_order = run_in_order(&chosen, |stage| {
            let mut ended = ended.lock().unwrap();
            ended.push(stage.name);
            stage.after.iter().all(|name| ended.contains(name))
        });
        assert_eq!(in_order, vec![true; chosen.len()]);
    }
}
