//! `sim`: runs seeds of the simulation.
//!
//! Seeds, and the searches for variants, run in parallel and are printed in order. Standard output holds only
//! deterministic results; progress and durations go to standard error. The exit code is 0 on success, 1 after a
//! violation, and 2 after a usage error. `sim variants` exits with 1 if a broken variant is not found.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::os::unix::process::ExitStatusExt;
use std::process::{Command, ExitCode, Stdio};
use std::time::{Duration, Instant};

use chronik_sim::cluster_scenario::Kind;
use chronik_sim::liveness::comparison::{self, Class};
use chronik_sim::variants::{self, CASES, Case};
use chronik_sim::{Report, Scenario, parallel};
use tracing::Level;

const USAGE: &str = "usage: sim [node | cluster | transactions | absences | groups | registry | backup | migration | \
                     flipped-bits | damage | matrix | mistakes | all-mistakes | lost-tail | slips | undo | \
                     liveness | comparison | \
                     flapping | intermittent-loss] [--seed N | --seeds A..B] [--minutes M] [--jobs N] [--log] \
                     [--debug] [--only KIND] [--variant NAME]
       sim outages [--seeds A..B] [--jobs N] [--variant NAME]
       sim variants [NAME...]
       sim probe NAME SEED
  node          one node only
  cluster       three nodes only
  transactions  three nodes with transactional clients only
  absences      three nodes that stay away for longer than every retention only
  groups        three nodes with consumer, Streams and share groups only
  registry      three nodes with clients of the schema registry only
  backup        three nodes with a backup, sweeps and restores only
  migration     three nodes whose topics move to another cluster only
  flipped-bits  three nodes whose links flip bits only
  damage        one damaged file only; each seed is a cell of the matrix
  matrix        all cells of that matrix
  mistakes      one mistake of an operator only; each seed is a cell of a second matrix
  all-mistakes  all cells of that second matrix
  slips         a wrong clock, a node with other settings, a backfill, a missing volume and a cut-off leader only
  undo          deletions, trims and short retentions that are undone beside faults only
  lost-tail     a disk that loses its last writes in a power cut of all nodes only
  liveness      three or five nodes, of which a minority has faults that never end, only
  comparison    the same faults with stepping aside on and off only
  flapping      an hour in which the fault of one node comes and goes; runs only when named
  intermittent-loss  a link to the controller that loses packets at intervals; runs only when named
  outages       run the comparison, and sum the outages; fail if a sum is higher with stepping aside on
  variants      search for the named broken variants, or all; fail if one is not found
  probe         one step of that search: print the violation by which the seed shows the variant, if it does
  --variant NAME  run the seeds with this broken variant
  --seed N      run one seed
  --seeds A..B  run the seeds from A to B, both included (default 1..20)
  --minutes M   begin no further seed after M minutes; without seeds, run from 1 until then
  --jobs N      run N seeds at a time (default: as many as there are cores)
  --log         print the whole event log of each seed
  --debug       have nodes log at level debug, which gives the event log another hash
  --only KIND   faults of one kind for the three nodes, with fixed limits";

const SIGABRT: i32 = 6;

struct Options {
    scenarios: Vec<Scenario>,
    seeds: RangeInclusive<u64>,
    time: Option<Duration>,
    jobs: usize,
    log: bool,
    level: Level,
    only: Option<Kind>,
    variant: Option<&'static Case>,
}

impl Options {
    /// Calls `run` with the chosen broken variant active, if there is one.
    fn in_variant<T>(&self, run: impl FnOnce() -> T) -> T {
        match self.variant {
            Some(case) => case.variant.run(run),
            None => run(),
        }
    }
}

fn main() -> ExitCode {
    let mut args = std::env::args().skip(1).peekable();
    let ended = match args.next_if(|arg| ["variants", "probe", "outages"].contains(&arg.as_str())) {
        Some(command) if command == "probe" => probe(args),
        Some(command) if command == "outages" => parse(args).map(|options| sum_outages(&options)),
        Some(_) => search_variants(args),
        None => parse(args).map(|options| run_all(&options)),
    };
    match ended {
        Ok(code) => code,
        Err(problem) => {
            let kinds: Vec<_> = Kind::names().collect();
            eprintln!("{problem}\n{USAGE}: {}", kinds.join(", "));
            ExitCode::from(2)
        }
    }
}

fn search_variants(names: impl Iterator<Item = String>) -> Result<ExitCode, String> {
    let named = names.map(|name| Case::named(&name));
    let mut cases = named.collect::<Result<Vec<_>, _>>()?;
    if cases.is_empty() {
        cases.extend(CASES);
    }
    let search = variants::Search::default();
    let mut missed = 0;
    let find = |case: &'static Case| {
        let begun = Instant::now();
        let found = search.find(case, |seed| probe_in_child(case, seed));
        eprintln!("{}: {:.1?}", case.name, begun.elapsed());
        (case, found)
    };
    parallel::map_in_order(cores(), cases.iter().copied(), find, |(case, found)| {
        let name = case.name;
        let scenario = case.scenario.name();
        let seeds = case.seeds;
        match found {
            Ok(variants::Finding { seed, violation }) => {
                println!("{name}: found by {scenario} seed {seed} of {seeds}: {violation}");
            }
            Err(reason) => {
                println!("{name}: NOT FOUND: {reason}");
                missed += 1;
            }
        }
    });
    println!("{} of {} variants found", cases.len() - missed, cases.len());
    Ok(ExitCode::from(u8::from(missed > 0)))
}

fn probe(args: impl Iterator<Item = String>) -> Result<ExitCode, String> {
    let [name, seed] = &args.collect::<Vec<_>>()[..] else {
        return Err("probe needs a variant and a seed".to_owned());
    };
    if let Some(violation) = Case::named(name)?.probe(number(seed)?) {
        print!("{violation}");
    }
    Ok(ExitCode::SUCCESS)
}

/// Probes a seed in a child process, because a broken node can abort the process (see the library's `panics` module).
/// If the child aborts, the seed does not count as a finding and the search continues. The same applies to a seed that
/// panics without naming an invariant.
fn probe_in_child(case: &Case, seed: u64) -> Result<Option<String>, String> {
    let output = std::env::current_exe().and_then(|program| {
        Command::new(program)
            .args(["probe", case.name, &seed.to_string()])
            .stderr(Stdio::inherit())
            .output()
    });
    let output = output.map_err(|error| format!("cannot run seed {seed}: {error}"))?;
    if output.status.signal() == Some(SIGABRT) {
        eprintln!("{}: seed {seed} aborted, and does not count", case.name);
        return Ok(None);
    }
    if !output.status.success() {
        return Err(format!("seed {seed} ended with {}", output.status));
    }
    let violation = String::from_utf8_lossy(&output.stdout).into_owned();
    Ok(Some(violation).filter(|text| !text.is_empty()))
}

fn parse(mut args: impl Iterator<Item = String>) -> Result<Options, String> {
    let mut seeds = None;
    let mut options = Options {
        scenarios: vec![
            Scenario::Node,
            Scenario::Cluster,
            Scenario::Transactions,
            Scenario::Absences,
            Scenario::Groups,
            Scenario::Registry,
            Scenario::Backup,
            Scenario::Migration,
            Scenario::FlippedBits,
            Scenario::Damage,
            Scenario::LostTail,
            Scenario::Mistakes,
            Scenario::Slips,
            Scenario::Undo,
            Scenario::Liveness,
            Scenario::Comparison,
        ],
        seeds: 1..=20,
        time: None,
        jobs: cores(),
        log: false,
        level: Level::INFO,
        only: None,
        variant: None,
    };
    while let Some(arg) = args.next() {
        let mut value = || args.next().ok_or_else(|| format!("{arg} needs a value"));
        match arg.as_str() {
            "node" => options.scenarios = vec![Scenario::Node],
            "cluster" => options.scenarios = vec![Scenario::Cluster],
            "transactions" => options.scenarios = vec![Scenario::Transactions],
            "absences" => options.scenarios = vec![Scenario::Absences],
            "groups" => options.scenarios = vec![Scenario::Groups],
            "registry" => options.scenarios = vec![Scenario::Registry],
            "backup" => options.scenarios = vec![Scenario::Backup],
            "migration" => options.scenarios = vec![Scenario::Migration],
            "flipped-bits" => options.scenarios = vec![Scenario::FlippedBits],
            "damage" => options.scenarios = vec![Scenario::Damage],
            "matrix" => {
                options.scenarios = vec![Scenario::Damage];
                seeds = Some(1..=chronik_sim::damage::CELLS);
            }
            "mistakes" => options.scenarios = vec![Scenario::Mistakes],
            "all-mistakes" => {
                options.scenarios = vec![Scenario::Mistakes];
                seeds = Some(1..=chronik_sim::damage::mistakes::CELLS);
            }
            "slips" => options.scenarios = vec![Scenario::Slips],
            "undo" => options.scenarios = vec![Scenario::Undo],
            "lost-tail" => options.scenarios = vec![Scenario::LostTail],
            "liveness" => options.scenarios = vec![Scenario::Liveness],
            "flapping" => options.scenarios = vec![Scenario::Flapping],
            "comparison" => options.scenarios = vec![Scenario::Comparison],
            "intermittent-loss" => options.scenarios = vec![Scenario::IntermittentLoss],
            "--seed" => {
                let seed = number(&value()?)?;
                seeds = Some(seed..=seed);
            }
            "--seeds" => {
                let text = value()?;
                let (from, to) = text
                    .split_once("..")
                    .ok_or_else(|| format!("{text:?} is not a range A..B"))?;
                seeds = Some(number(from)?..=number(to)?);
            }
            "--minutes" => options.time = Some(Duration::from_secs(60 * number(&value()?)?)),
            "--jobs" => options.jobs = usize::try_from(number(&value()?)?.max(1)).unwrap_or(1),
            "--log" => options.log = true,
            "--debug" => options.level = Level::DEBUG,
            "--only" => options.only = Some(value()?.parse()?),
            "--variant" => options.variant = Some(Case::named(&value()?)?),
            _ => return Err(format!("{arg:?} is not known")),
        }
    }
    let last = if options.time.is_some() { u64::MAX } else { 20 };
    options.seeds = seeds.unwrap_or(1..=last);
    if options.seeds.is_empty() {
        return Err(format!("there is no seed in {:?}", options.seeds));
    }
    Ok(options)
}

fn number(text: &str) -> Result<u64, String> {
    text.parse()
        .map_err(|_| format!("{text:?} is not a number"))
}

fn cores() -> usize {
    std::thread::available_parallelism().map_or(1, usize::from)
}

fn run_all(options: &Options) -> ExitCode {
    let begun = Instant::now();
    let runs = options.seeds.clone().flat_map(|seed| {
        let scenarios = options.scenarios.iter();
        scenarios.map(move |scenario| (*scenario, seed))
    });
    let runs = runs.take_while(|_| options.time.is_none_or(|time| begun.elapsed() < time));
    let mut failed = Vec::new();
    parallel::map_in_order(
        options.jobs,
        runs,
        |(scenario, seed)| (scenario.name(), seed, run_one(options, scenario, seed)),
        |(name, seed, report)| {
            print(name, seed, &report, options);
            if !report.violations.is_empty() {
                failed.push(format!("{name} {seed}"));
            }
        },
    );
    let taken = begun.elapsed();
    eprintln!("{taken:.1?} in all");
    if failed.is_empty() {
        ExitCode::SUCCESS
    } else {
        eprintln!(
            "{} runs with violations: {}",
            failed.len(),
            failed.join(", ")
        );
        ExitCode::FAILURE
    }
}

fn sum_outages(options: &Options) -> ExitCode {
    let mut sums = BTreeMap::<Class, (usize, [Duration; 2])>::new();
    let mut is_clean = true;
    let compare = |seed| {
        (
            seed,
            options.in_variant(|| comparison::run(seed, options.level)),
        )
    };
    parallel::map_in_order(
        options.jobs,
        options.seeds.clone(),
        compare,
        |(seed, compared)| {
            if !compared.report.violations.is_empty() {
                is_clean = false;
                print(Scenario::Comparison.name(), seed, &compared.report, options);
            }
            let [with, without] = compared.outages;
            eprintln!(
                "comparison {seed}: {:?}; {with:.0?} against {without:.0?}",
                compared.class
            );
            let (count, [on, off]) = sums.entry(compared.class).or_default();
            *count += 1;
            *on += with;
            *off += without;
        },
    );
    for (class, (count, [on, off])) in sums {
        println!(
            "{class:?}: {count} seeds; outages of {on:.0?} with stepping aside, and {off:.0?} without"
        );
        is_clean &= on <= off;
    }
    ExitCode::from(u8::from(!is_clean))
}

fn run_one(options: &Options, scenario: Scenario, seed: u64) -> Report {
    let begun = Instant::now();
    let report = options.in_variant(|| scenario.run(seed, options.only, options.level));
    eprintln!("{} {seed}: {:.1?}", scenario.name(), begun.elapsed());
    report
}

fn print(name: &str, seed: u64, report: &Report, options: &Options) {
    if options.log {
        print!("{}", report.log.text());
    }
    println!("{name} {seed}: {}", report.summary());
    for violation in &report.violations {
        println!("  {violation}");
    }
    if !report.violations.is_empty() {
        println!("  settings: {}", report.settings);
        let variant = options
            .variant
            .map(|case| format!(" --variant {}", case.name));
        let variant = variant.unwrap_or_default();
        println!("  replay: cargo xtask sim {name} --seed {seed}{variant} --log");
    }
}
