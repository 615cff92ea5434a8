//! The run `compare`: one node beside a real Kafka, interleaved on one machine.
//!
//! The main figure is the broker's CPU time per GB: on a shared machine it repeats within a few percent where
//! throughput does not. [`NOTES`] has the method.

mod broker;
mod capped;
mod compaction;
mod floor;
mod follower;
mod java_clients;
mod ratios;
mod replicated;
mod spread;
mod stats;
mod steady;
mod targets;
mod throughput;
mod tls;
pub(super) mod warmup;
mod workload;

use self::broker::Broker;
use self::throughput::{BURSTS, COMPARED, SUSTAINED};
use self::tls::TlsFiles;
use self::workload::Session;
use super::{Part, interleaved};
use crate::capped_volume::CappedVolume;
use crate::page_cache::PageCache;
use crate::setup::block_on;
use crate::{Failure, Outcome, Setup, Size, Verdict, tools};

pub(super) const NOTES: &str = "\
The broker runs on core 0 and librdkafka on core 1; with Java's steady loads nothing is pinned. Kafka is one combined node with its default durability, the page
cache. The broker that is not measured is stopped with SIGSTOP, which keeps what the JVM has compiled. Kafka is warmed
up with rounds of 1 GB until three agree within 10 % in speed and CPU. Pairs run in the order A B B A, and the first is discarded. The
page cache is filled before each run, and records are read back before a figure counts. A GB is 10^9 bytes of payload,
and CPU is the time of the broker's threads. Figures are the median [lowest, highest] of the pairs, and ratios are
Chronik's divided by Kafka's. A throughput target is met by the median, any other by eight of nine pairs or all of fewer.

";

const STEADY: &str = "steady";
const REPLICATED: &str = "replicated";
const SPREAD: &str = "spread";
const THROUGHPUT: &str = "throughput";
const CAPPED: &str = "capped";
const FOLLOWER: &str = "follower";
const READERS: &str = "readers";
const LATENCY: &str = "latency";
const TAIL: &str = "tail";
const TLS: &str = "tls";
const COMPACTION: &str = "compaction";

pub(super) const PARTS: &[Part] = &[
    Part {
        name: STEADY,
        about: "CPU and latency of steady loads from Java's clients",
        run: |setup, size| run(setup, size, STEADY),
    },
    Part {
        name: REPLICATED,
        about: "lighter steady loads on three nodes",
        run: |setup, size| run(setup, size, REPLICATED),
    },
    Part {
        name: SPREAD,
        about: "10 MB/s on 1,000 partitions with and without the caps of gp3, without Kafka",
        run: |setup, size| run(setup, size, SPREAD),
    },
    Part {
        name: THROUGHPUT,
        about: "throughput and CPU on 16 partitions, also beside a minimal durable broker",
        run: |setup, size| run(setup, size, THROUGHPUT),
    },
    Part {
        name: CAPPED,
        about: "sustained writes on a volume with the caps of gp3: 125 MiB/s and 3,000 writes a second",
        run: |setup, size| run(setup, size, CAPPED),
    },
    Part {
        name: FOLLOWER,
        about: "twenty producers with a follower on that volume, without Kafka",
        run: |setup, size| run(setup, size, FOLLOWER),
    },
    Part {
        name: READERS,
        about: "consumers that catch up beside a steady load, and consumers of many partitions",
        run: |setup, size| run(setup, size, READERS),
    },
    Part {
        name: LATENCY,
        about: "end to end, at 5 MB/s of 1 KiB on 4 partitions, open loop",
        run: |setup, size| run(setup, size, LATENCY),
    },
    Part {
        name: TAIL,
        about: "a consumer follows 10 MB/s of 1 KiB on 4 partitions",
        run: |setup, size| run(setup, size, TAIL),
    },
    Part {
        name: TLS,
        about: "kcat over TLS: 1 KiB in 64 KiB batches on 16 partitions",
        run: |setup, size| run(setup, size, TLS),
    },
    Part {
        name: COMPACTION,
        about: "1 KiB in one partition, every key ten times",
        run: |setup, size| run(setup, size, COMPACTION),
    },
];

/// The options of this run.
#[derive(clap::Args, Clone, PartialEq, Debug, Default)]
#[command(next_help_heading = "For `compare`; with any of them no page is written")]
pub(crate) struct Options {
    /// Measure only this row of a part, such as services, idempotent or twenty; may be repeated
    #[arg(long)]
    row: Vec<String>,
    /// Pairs of runs after the discarded first pair
    #[arg(long)]
    pairs: Option<usize>,
    /// Fewer pairs for the row sustained, which takes several minutes in each
    #[arg(long)]
    sustained_pairs: Option<usize>,
    /// Records of 1 KiB in a throughput run; compaction uses at most a million
    #[arg(long)]
    records: Option<u64>,
    /// The most rounds of 1 GB that warm up Kafka
    #[arg(long)]
    warmup_rounds: Option<usize>,
    /// Measured seconds of a latency run; 22 give 100,000 samples
    #[arg(long)]
    seconds: Option<f64>,
    /// Do not fill the page cache before a run; kernel times are then unreliable
    #[arg(long)]
    no_fill: bool,
}

/// How much is measured.
struct Plan {
    /// 1 leaves out the discarded pair.
    first_pair: usize,
    pairs: usize,
    /// The sustained row runs only in the first pairs, and never in the discarded one.
    sustained_pairs: usize,
    records: u64,
    warmup_rounds_max: usize,
    seconds: f64,
    fill: bool,
    /// False on a machine that was found to empty its page cache by itself.
    cache_stays: bool,
    /// Empty for all.
    rows: Vec<String>,
}

/// What a claim needs: pairs, and seconds of latency at 4,883 records each.
const CLAIM_PAIRS: usize = 5;
const CLAIM_SECONDS: f64 = 20.5;

impl Plan {
    fn of(setup: &Setup, size: Size, part: &str) -> Result<Self, String> {
        let (options, capped) = (&setup.compare, capped::ROWS.map(|row| row.name));
        let rows = [
            &COMPARED.map(|row| row.name)[..],
            &capped,
            &steady::ONE_NODE.map(|row| row.name),
            &steady::READERS.map(|row| row.name),
        ]
        .concat();
        if let Some(unknown) = options.row.iter().find(|it| !rows.contains(&it.as_str())) {
            return Err(format!(
                "unknown row {unknown}; the rows are {}",
                rows.join(", ")
            ));
        }
        let is_full = size == Size::Long && !setup.quick;
        let (records, seconds) = size.pick((1_000_000, 8.0), (10_000, 2.0));
        let (pairs, warmup_rounds) = match part {
            _ if size == Size::Short => (1, 0),
            // The discarded pair is all the warm-up that it needs.
            COMPACTION | SPREAD => (3, 0),
            _ if setup.quick => (2, 6),
            _ => (CLAIM_PAIRS, 20),
        };
        let warms_clients = [STEADY, REPLICATED, READERS].contains(&part) && size == Size::Long;
        let full_seconds = if part == SPREAD { 120.0 } else { 22.0 };
        Ok(Self {
            first_pair: usize::from(!is_full && !warms_clients),
            pairs: options.pairs.unwrap_or(pairs),
            sustained_pairs: options.sustained_pairs.unwrap_or(usize::MAX),
            records: options.records.unwrap_or(records),
            warmup_rounds_max: options.warmup_rounds.unwrap_or(warmup_rounds),
            seconds: options
                .seconds
                .unwrap_or(if is_full { full_seconds } else { seconds }),
            // The capped volume has a bound on its dirty pages instead.
            fill: is_full && !options.no_fill && part != CAPPED,
            cache_stays: true,
            rows: match options.row.is_empty() && setup.quick && part == THROUGHPUT {
                true => BURSTS.map(str::to_owned).to_vec(),
                false => options.row.clone(),
            },
        })
    }

    /// Why nothing can be claimed from so little; empty for the full form.
    fn shortfalls(&self, part: &str, is_kafka_warm: bool) -> Vec<&'static str> {
        let all = [
            (self.pairs < CLAIM_PAIRS, "too few pairs"),
            (
                part == THROUGHPUT && self.sustained_pairs < CLAIM_PAIRS,
                "too few sustained pairs",
            ),
            (
                part == LATENCY && self.seconds < CLAIM_SECONDS,
                "fewer than 100,000 latencies in a run",
            ),
            (
                !is_kafka_warm,
                "Kafka's last three rounds of warm-up did not agree",
            ),
            (
                !self.fill && part != CAPPED,
                "free memory, not a full page cache",
            ),
            (!self.cache_stays, "the machine empties its page cache"),
        ];
        let found = all
            .into_iter()
            .filter(|(is_short, _)| *is_short && part != COMPACTION);
        found.map(|(_, reason)| reason).collect()
    }

    fn measures_row(&self, row: &str, pair: usize) -> bool {
        (self.rows.is_empty() || self.rows.iter().any(|it| it == row))
            && (row != SUSTAINED || (1..=self.sustained_pairs).contains(&pair))
    }
}

fn run(setup: &Setup, size: Size, part: &'static str) -> Result<Outcome, Failure> {
    let mut outcome = Outcome::default();
    let has_tools = tools::is_there("taskset", "--version") && tools::is_there("kcat", "-V");
    let (Some(client), Some(runner), true) = (&setup.librdkafka, &setup.kafka, has_tools) else {
        outcome.skip(setup, part, "librdkafka, kcat, taskset or Kafka is missing")?;
        return Ok(outcome);
    };
    let (mut plan, folder) = (Plan::of(setup, size, part)?, setup.folder(part)?);
    if part == REPLICATED {
        return Ok(unjudged_if_short(
            block_on(replicated::run(setup, &plan))?,
            size,
        ));
    }
    let is_capped = [CAPPED, FOLLOWER, SPREAD].contains(&part);
    if is_capped && !CappedVolume::is_possible() {
        outcome.skip(
            setup,
            part,
            "it needs root, losetup and the blkio controller of cgroup v1",
        )?;
        return Ok(outcome);
    }
    // Declared before the brokers, so that it is unmounted after they have ended.
    let volume = is_capped.then(|| CappedVolume::mount(folder.path()));
    let volume = volume.transpose()?;
    let dir = volume
        .as_ref()
        .map_or_else(|| folder.path(), CappedVolume::path);
    if let Some(volume) = volume.as_ref().filter(|_| part != CAPPED) {
        let run = if part == SPREAD {
            spread::run
        } else {
            follower::run
        };
        let outcome = run(setup, &mut Session::new(&plan, client, dir), volume)?;
        return Ok(unjudged_if_short(outcome, size));
    }
    plan.cache_stays = !plan.fill || PageCache::new(dir).stays_full()?;
    let tls = (part == TLS).then(|| TlsFiles::create(setup.chronik(), dir, plan.records));
    let tls = tls.transpose()?;
    let mut session = Session::new(&plan, client, dir);
    let settings = volume.as_ref().map_or(&[][..], |_| &capped::SETTINGS);
    let loads: &[_] = match part {
        STEADY => &steady::ONE_NODE,
        READERS => &steady::READERS,
        _ => &[],
    };
    let chronik = Broker::chronik(setup, dir, tls.as_ref(), settings, loads.is_empty())?;
    session.warm(&chronik)?;
    chronik.node.pause()?;
    let kafka = Broker::kafka(setup, dir, tls.as_ref(), loads.is_empty())?;
    let is_kafka_warm = session.warm(&kafka)?;
    kafka.node.pause()?;

    let mut clients = (!loads.is_empty())
        .then(|| java_clients::Clients::start(setup))
        .transpose()?;
    let turns = interleaved(2, plan.pairs + 1).enumerate();
    for (turn, system) in turns.skip(2 * plan.first_pair) {
        let (broker, pair) = ([&chronik, &kafka][system], turn / 2);
        broker.node.resume()?;
        session.settle(broker)?;
        match (part, &tls, &volume, &mut clients) {
            (.., Some(clients)) => session.steady(broker, clients, loads, pair)?,
            (_, Some(tls), ..) => session.tls(broker, tls, pair)?,
            (_, _, Some(volume), _) => session.capped(broker, volume, runner, pair)?,
            (THROUGHPUT, ..) => session.throughput(broker, pair)?,
            (LATENCY, ..) => session.latency(broker, pair)?,
            (TAIL, ..) => session.tail(broker, pair)?,
            _ => session.compaction(broker, pair)?,
        }
        broker.node.pause()?;
        match (part, &volume) {
            _ if pair == 0 || turn % 2 == 0 => {}
            (_, Some(volume)) => session.capped_floors(volume, pair)?,
            (THROUGHPUT, _) => session.floors(pair)?,
            _ => {}
        }
    }

    steady::judge(&session.runs, loads, &mut outcome);
    capped::judge(&session.runs, &mut outcome);
    targets::judge(&session.runs, part, &mut outcome);
    if part == THROUGHPUT {
        ratios::judge(&session.runs, &mut outcome);
        let plot = setup.work.with_extension("svg");
        let svg = ratios::plot(&session.runs, &setup.kafka_version);
        std::fs::write(&plot, svg).map_err(Failure::io(plot.display()))?;
    }
    outcome.figure("Chronik's settings", chronik.flags);
    outcome.figure(format!("Kafka {}", setup.kafka_version), kafka.flags);
    let shortfalls = plan.shortfalls(part, is_kafka_warm);
    if !shortfalls.is_empty() {
        outcome.figure("**no claim**", shortfalls.join("; "));
    }
    Ok(unjudged_if_short(outcome, size))
}

/// A debug build beside a cold JVM says nothing about a target.
fn unjudged_if_short(mut outcome: Outcome, size: Size) -> Outcome {
    if size == Size::Short {
        for row in &mut outcome.rows {
            row.verdict = Verdict::Figure;
        }
    }
    outcome
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_full_form_claims() {
        let mut setup = Setup::bare(false);
        let shortfalls = |setup: &Setup, part, is_warm| {
            let plan = Plan::of(setup, Size::Long, part).unwrap();
            plan.shortfalls(part, is_warm).len()
        };
        assert_eq!(shortfalls(&setup, LATENCY, true), 0);
        assert_eq!(shortfalls(&setup, LATENCY, false), 1);
        setup.quick = true;
        assert_eq!(shortfalls(&setup, LATENCY, true), 3);
        assert_eq!(shortfalls(&setup, THROUGHPUT, true), 2);
    }
}
