//! The run `compare`: Chronik beside a real Kafka, in one interleaved run on one machine.
//!
//! The figure is the broker's processor time per GB: on a shared machine it repeats within a few
//! percent where throughput does not. Rules, each kept by the part that is named:
//! - broker on core 0, client on core 1, one broker running at a time (`broker`);
//! - both warm, the page cache full before each run where the machine lets it (`warmup`, `machine`);
//! - pairs in the order A B B A, the first pair discarded (here);
//! - the floor of a workload runs after each pair (`floor`);
//! - what was produced is read back and counted before its figure counts (`workload`);
//! - a throughput target is met by the median (`ratios`), any other by nearly all pairs (`stats`);
//! - compaction, where nothing is wanted but to know, has three pairs (`compaction`).
//!
//! Raw figures are written as each run ends, the page at the end. Not resumable.

mod broker;
mod compaction;
mod cpu;
mod floor;
mod machine;
mod ratios;
mod report;
mod stats;
mod throughput;
mod tls;
mod warmup;
mod workload;

use std::path::Path;

use crate::{Setup, tools};
use broker::{Broker, System};
use throughput::{BURSTS, COMPARED, SUSTAINED, THROUGHPUT};
use tls::{TLS, TlsFiles};
use workload::{Runs, Session};

/// The name of this run.
pub const NAME: &str = "compare";

/// The options of this run; `cargo xtask compare --help` describes them.
#[derive(clap::Args, Debug)]
#[command(next_help_heading = "Options of the run `compare`")]
pub struct Options {
    /// Fewer repetitions. For `cluster` also: exact targets, but no Kafka and no page
    #[arg(long)]
    pub quick: bool,
    #[arg(long)]
    pairs: Option<usize>,
    #[arg(long)]
    sustained_pairs: Option<usize>,
    #[arg(long)]
    records: Option<u64>,
    #[arg(long)]
    warmup_rounds: Option<usize>,
    #[arg(long)]
    seconds: Option<f64>,
    #[arg(long)]
    no_fill: bool,
    /// The version of Kafka, for the page
    #[arg(long, default_value = "of unknown version")]
    kafka_version: String,
}

/// How much is measured.
pub(crate) struct Plan {
    pairs: usize,
    /// The sustained row runs only in the first pairs, and never in the discarded one.
    sustained_pairs: usize,
    records: u64,
    /// 1 leaves out the discarded pair.
    first_pair: usize,
    warmup_rounds_max: usize,
    is_kafka_warm: bool,
    latency_seconds: f64,
    tail_seconds: f64,
    fill: bool,
    /// False on a machine that was found to empty its page cache by itself.
    cache_stays: bool,
    only: Vec<String>,
}

/// What a claim needs: pairs, and seconds of latency at 4,883 records each.
const CLAIM_PAIRS: usize = 5;
const CLAIM_SECONDS: f64 = 20.5;

const WORKLOADS: [&str; 5] = [THROUGHPUT, "latency", "tail", TLS, COMPACTION];
const COMPACTION: &str = "compaction";
const COMPACTION_PAIRS: usize = 3;

impl Plan {
    fn of(args: &Options, only: &[String]) -> Result<Self, String> {
        let is_unknown = |name: &&String| !WORKLOADS.contains(&name.as_str()) && !is_row(name);
        if let Some(unknown) = only.iter().find(is_unknown) {
            return Err(format!(
                "unknown workload {unknown}; the workloads are {}, and the rows of {THROUGHPUT}: {}",
                WORKLOADS.join(", "),
                COMPARED.map(|row| row.name).join(", ")
            ));
        }
        let (pairs, warmup_rounds, tail_seconds) = if args.quick {
            (2, 6, 8.0)
        } else {
            (CLAIM_PAIRS, 20, 20.0)
        };
        // The discarded pair is all that compaction alone wants.
        let warms = only.is_empty() || only.iter().any(|name| name != COMPACTION);
        let warmup_rounds = if warms { warmup_rounds } else { 0 };
        Ok(Self {
            pairs: args.pairs.unwrap_or(pairs),
            sustained_pairs: args.sustained_pairs.unwrap_or(usize::MAX),
            records: args.records.unwrap_or(1_000_000),
            first_pair: usize::from(args.quick),
            warmup_rounds_max: args.warmup_rounds.unwrap_or(warmup_rounds),
            is_kafka_warm: false,
            latency_seconds: args.seconds.unwrap_or(22.0),
            tail_seconds: args.seconds.unwrap_or(tail_seconds),
            fill: !args.no_fill && !args.quick,
            cache_stays: true,
            only: match only {
                [] if args.quick => BURSTS.map(str::to_owned).to_vec(),
                _ => only.to_vec(),
            },
        })
    }

    /// After the discarded one.
    fn pairs_of(&self, workload: &str) -> usize {
        match workload {
            COMPACTION => self.pairs.min(COMPACTION_PAIRS),
            _ => self.pairs,
        }
    }

    /// Why nothing can be claimed from so little; empty for the full form.
    fn shortfalls(&self, workload: &str) -> Vec<String> {
        let short = |is: bool, what: String| is.then_some(what);
        [
            short(
                self.pairs < CLAIM_PAIRS,
                format!("{} pairs of {CLAIM_PAIRS}", self.pairs),
            ),
            short(
                self.sustained_pairs < CLAIM_PAIRS && workload == THROUGHPUT,
                format!("{} sustained pairs of {CLAIM_PAIRS}", self.sustained_pairs),
            ),
            short(
                !self.is_kafka_warm,
                "Kafka's last three rounds of warm-up did not agree within 10 %".to_owned(),
            ),
            short(
                self.latency_seconds < CLAIM_SECONDS && workload == "latency",
                "fewer than 100,000 latencies in a run".to_owned(),
            ),
            short(!self.fill, "free memory, not a full page cache".to_owned()),
            short(
                !self.cache_stays,
                "the machine empties its page cache".to_owned(),
            ),
        ]
        .into_iter()
        .flatten()
        .collect()
    }

    fn measures(&self, workload: &str) -> bool {
        let is_chosen =
            |name: &String| name == workload || (workload == THROUGHPUT && is_row(name));
        self.only.is_empty() || self.only.iter().any(is_chosen)
    }

    fn measures_row(&self, row: &str, pair: usize) -> bool {
        let is_chosen = |name: &String| name == row || name == THROUGHPUT;
        (self.only.is_empty() || self.only.iter().any(is_chosen))
            && (row != SUSTAINED || (1..=self.sustained_pairs).contains(&pair))
    }
}

/// Measures the workloads in `only`, or all. Writes raw figures and logs to `results`, and updates
/// the page. A missed target is reported on the page and is no error.
pub fn run(
    setup: &Setup,
    options: &Options,
    only: &[String],
    results: &Path,
    page: &Path,
) -> Result<(), String> {
    let mut plan = Plan::of(options, only)?;
    if !tools::is_there("taskset", "--version") {
        return Err("taskset is not installed (Debian: util-linux)".to_owned());
    }
    let client = setup.librdkafka.as_deref();
    let client = client.ok_or("the librdkafka client is not built")?;
    for folder in [Some(results), page.parent()].into_iter().flatten() {
        create_dir(folder)?;
    }
    let scratch = setup.folder(NAME)?;
    let dir = scratch.path();
    let mut facts = report::Facts::gather(setup.chronik(), client, dir, &options.kafka_version)?;
    if plan.fill {
        plan.cache_stays = machine::PageCache::new(dir).stays_full()?;
    }
    let runs = Runs::new(&results.join(format!("{}.jsonl", facts.stamp())))?;
    let tls = || TlsFiles::create(setup.chronik(), dir, plan.records);
    let tls = plan.measures(TLS).then(tls).transpose()?;
    let chronik = Broker::chronik(setup, dir, results, tls.as_ref())?;
    let session = Session::new(&plan, client, dir, runs);
    session.warm(&chronik)?;
    chronik.node.pause()?;
    let kafka = Broker::kafka(setup, dir, results, tls.as_ref())?;
    facts.chronik_flags.clone_from(&chronik.flags);
    facts.kafka_flags.clone_from(&kafka.flags);
    let is_kafka_warm = session.warm(&kafka)?;
    kafka.node.pause()?;
    let runs = session.runs;
    plan.is_kafka_warm = is_kafka_warm;
    let mut session = Session::new(&plan, client, dir, runs);
    measure(&plan, &mut session, &[chronik, kafka], tls.as_ref())?;

    let old = std::fs::read_to_string(page).unwrap_or_default();
    let text = report::page(&plan, &facts, &session.runs, &old);
    std::fs::write(page, text).map_err(|e| format!("{}: {e}", page.display()))?;
    if plan.measures(THROUGHPUT) {
        let (plot, svg) = (
            page.with_extension("svg"),
            ratios::plot(&session.runs, &options.kafka_version),
        );
        std::fs::write(&plot, svg).map_err(|e| format!("{}: {e}", plot.display()))?;
    }
    println!("{}", report::summary(&plan, &session.runs));
    println!("page: {}", page.display());
    Ok(())
}

/// Every workload, in pairs; pair 0 is discarded.
fn measure(
    plan: &Plan,
    session: &mut Session<'_>,
    brokers: &[Broker; 2],
    tls: Option<&TlsFiles>,
) -> Result<(), String> {
    for workload in WORKLOADS.into_iter().filter(|name| plan.measures(name)) {
        for pair in plan.first_pair..=plan.pairs_of(workload) {
            for system in order(pair) {
                let broker = brokers.iter().find(|broker| broker.system == system);
                let broker = broker.ok_or("both brokers run")?;
                broker.node.resume()?;
                session.settle(broker)?;
                match workload {
                    THROUGHPUT => session.throughput(broker, pair)?,
                    "latency" => session.latency(broker, pair)?,
                    TLS => session.tls(broker, tls.expect("the plan has this workload"), pair)?,
                    COMPACTION => session.compaction(broker, pair)?,
                    _ => session.tail(broker, pair)?,
                }
                broker.node.pause()?;
            }
            if workload == THROUGHPUT && pair > 0 {
                session.floors(pair)?;
            }
        }
    }
    Ok(())
}

/// A B, then B A, and so on: what drifts hits both alike.
fn order(pair: usize) -> [System; 2] {
    match pair % 2 {
        0 => [System::Chronik, System::Kafka],
        _ => [System::Kafka, System::Chronik],
    }
}

fn is_row(name: &str) -> bool {
    COMPARED.iter().any(|row| row.name == name)
}

fn create_dir(folder: &Path) -> Result<(), String> {
    std::fs::create_dir_all(folder).map_err(|e| format!("cannot create {}: {e}", folder.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_full_form_claims() {
        let mut plan = Plan {
            pairs: 9,
            sustained_pairs: 9,
            records: 4_000_000,
            first_pair: 0,
            warmup_rounds_max: 20,
            is_kafka_warm: true,
            latency_seconds: 25.0,
            tail_seconds: 20.0,
            fill: true,
            cache_stays: true,
            only: Vec::new(),
        };
        assert_eq!(plan.shortfalls("latency"), Vec::<String>::new());
        plan.pairs = 3;
        plan.is_kafka_warm = false;
        assert_eq!(plan.shortfalls("latency").len(), 2);
        plan.fill = false;
        plan.latency_seconds = 20.0;
        assert_eq!(plan.shortfalls("latency").len(), 4);
        assert_eq!(plan.shortfalls(THROUGHPUT).len(), 3);
    }

    #[test]
    fn pairs_alternate_their_order() {
        let names: Vec<&str> = (0..4).flat_map(order).map(System::name).collect();
        let (a, b) = ("chronik", "kafka");
        assert_eq!(names, [a, b, b, a, a, b, b, a]);
    }
}
