//! The `compare` run: measures Chronik and a real Kafka in alternation on one machine.
//!
//! The main figure is the broker's CPU time per GB, because on a shared machine it is reproducible within a few
//! percent, whereas throughput is not. [`NOTES`] describes the method.

mod broker;
mod capped;
mod follower;
mod java_clients;
mod plot;
pub(super) mod ratios;
mod replicated;
mod secured;
mod spread;
mod steady;
mod throughput;
mod tls;
pub(super) mod turns;
pub(super) mod warmup;
mod workload;

use self::broker::Broker;
use self::throughput::{BURSTS, COMPARED};
use self::tls::TlsFiles;
use self::turns::{Disturbed, Turns};
use self::workload::Session;
use super::Part;
use crate::capped_volume::CappedVolume;
use crate::page_cache::PageCache;
use crate::setup::block_on;
use crate::{Failure, Outcome, Setup, Size, disk, tools};

pub(super) const NOTES: &str = "\
The broker runs on core 0 and librdkafka on core 1; with Java's steady loads nothing is pinned. Kafka is one \
combined node with its default durability, the page
cache. The broker that is not measured is stopped with SIGSTOP, which keeps what the JVM has compiled. Kafka is warmed
up with rounds of 1 GB until three agree within 10 % in speed and CPU, or with the steady loads until its \
compilers take at
most 15 % of its CPU, which those loads do not count. Pairs run in the order A B B A, and one with much steal time \
is repeated.
The page cache is filled before each
burst, and records are read back before a figure counts. A GB is 10^9 bytes of payload, and CPU is the time of the \
broker's
threads. Figures are the median [lowest, highest] of the pairs, and ratios are Chronik's divided by Kafka's.

";

const STEADY: &str = "steady";
const REPLICATED: &str = "replicated";
const VOLUMES: &str = "replicated-volumes";
const SECURED: &str = "replicated-tls";
const SPREAD: &str = "spread";
const THROUGHPUT: &str = "throughput";
const CAPPED: &str = "capped";
const FOLLOWER: &str = "follower";
const READERS: &str = "readers";
const VOLUME_READERS: &str = "readers-volume";
const TLS: &str = "tls";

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
        name: VOLUMES,
        about: "the same with a volume for each node, whose writes take 1 ms",
        run: |setup, size| run(setup, size, VOLUMES),
    },
    Part {
        name: SECURED,
        about: "the same with TLS and SCRAM, and TLS between the nodes",
        run: |setup, size| run(setup, size, SECURED),
    },
    Part {
        name: SPREAD,
        about: "10 MB/s on 1,000 partitions with and without the caps of gp3, without Kafka",
        run: |setup, size| run(setup, size, SPREAD),
    },
    Part {
        name: THROUGHPUT,
        about: "throughput and CPU on 16 partitions",
        run: |setup, size| run(setup, size, THROUGHPUT),
    },
    Part {
        name: CAPPED,
        about: "sustained writes on a volume of 1 ms with the caps of gp3: 125 MiB/s and 3,000 writes a second",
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
        name: VOLUME_READERS,
        about: "a backlog from a volume whose reads take 1 ms, beside a steady load",
        run: |setup, size| run(setup, size, VOLUME_READERS),
    },
    Part {
        name: TLS,
        about: "kcat over TLS: 1 KiB in 64 KiB batches on 16 partitions",
        run: |setup, size| run(setup, size, TLS),
    },
];

/// The options of this run.
#[derive(clap::Args, Clone, PartialEq, Debug, Default)]
#[command(next_help_heading = "For `compare`; with any of them no page is written")]
pub(crate) struct Options {
    /// Measure only this row of a part, such as services, idempotent or twenty; may be repeated
    #[arg(long)]
    row: Vec<String>,
    /// Pairs of runs after the warm-up
    #[arg(long)]
    pairs: Option<usize>,
    /// Records of 1 KiB in a throughput run
    #[arg(long)]
    records: Option<u64>,
    /// Maximum number of rounds for warming up Kafka
    #[arg(long)]
    warmup_rounds: Option<usize>,
    /// Measured seconds of a steady load
    #[arg(long)]
    seconds: Option<f64>,
    /// Do not fill the page cache before a run; kernel times are then unreliable
    #[arg(long)]
    no_fill: bool,
}

/// The size of a comparison: its pairs, records, durations and rows.
struct Plan {
    pairs: usize,
    records: u64,
    warmup_rounds_max: usize,
    seconds: f64,
    fill: bool,
    /// The reasons why the results support no performance claim. Empty for a full run.
    shortfalls: Vec<&'static str>,
    /// The rows to measure. An empty list selects all rows.
    rows: Vec<String>,
}

impl Plan {
    fn of(setup: &Setup, size: Size, part: &str) -> Result<Self, String> {
        let options = &setup.compare;
        let capped = capped::ROWS.map(|row| row.name);
        let rows = [
            &COMPARED.map(|row| row.name)[..],
            &capped,
            &steady::ONE_NODE.map(|row| row.name),
            &steady::READERS.map(|row| row.name),
        ]
        .concat();
        if let Some(unknown) = options.row.iter().find(|row| !rows.contains(&row.as_str())) {
            return Err(format!(
                "unknown row {unknown}; the rows are {}",
                rows.join(", ")
            ));
        }
        let is_full = size == Size::Long && !setup.quick;
        let (full_pairs, full_seconds) = if part == SPREAD {
            (3, 120.0)
        } else {
            (5, 10.0)
        };
        let (pairs, seconds, warmup_rounds) = if is_full {
            (full_pairs, full_seconds, 20)
        } else {
            size.pick((2, 8.0, 6), (1, 2.0, 0))
        };
        let pairs = options.pairs.unwrap_or(pairs);
        let seconds = options.seconds.unwrap_or(seconds);
        // Only the throughput and TLS workloads need a full page cache. The other workloads use new memory too slowly
        // for the cost of the first access to a page to matter.
        let needs_fill = [THROUGHPUT, TLS].contains(&part);
        let fill = needs_fill && is_full && !options.no_fill;
        let shortfalls = [
            (!is_full, "not a release build"),
            (pairs < full_pairs, "too few pairs"),
            (
                seconds < full_seconds
                    || options.records.is_some_and(|records| records < 1_000_000),
                "short runs",
            ),
            (needs_fill && !fill, "free memory, not a full page cache"),
        ];
        Ok(Self {
            pairs,
            records: options
                .records
                .unwrap_or_else(|| size.pick(1_000_000, 10_000)),
            warmup_rounds_max: options.warmup_rounds.unwrap_or(warmup_rounds),
            seconds,
            fill,
            shortfalls: shortfalls
                .into_iter()
                .filter_map(|(applies, reason)| applies.then_some(reason))
                .collect(),
            rows: if options.row.is_empty() && setup.quick && part == THROUGHPUT {
                BURSTS.map(str::to_owned).to_vec()
            } else {
                options.row.clone()
            },
        })
    }

    fn shortfalls(&self, is_kafka_warm: bool) -> Vec<&'static str> {
        let cold = (!is_kafka_warm).then_some("Kafka was not warm");
        self.shortfalls.iter().copied().chain(cold).collect()
    }

    fn require_rows(&self, outcome: &Outcome) -> Result<(), Failure> {
        if outcome.rows.is_empty() {
            return Err(Failure::new(format!(
                "this part has measured nothing with {} pairs of the rows {:?}",
                self.pairs, self.rows
            )));
        }
        Ok(())
    }

    fn measures_row(&self, row: &str) -> bool {
        self.rows.is_empty() || self.rows.iter().any(|chosen| chosen == row)
    }
}

fn run(setup: &Setup, size: Size, part: &'static str) -> Result<Outcome, Failure> {
    let mut outcome = Outcome::default();
    let has_tools =
        tools::is_installed("taskset", "--version") && tools::is_installed("kcat", "-V");
    let (Some(client), Some(runner), true) = (&setup.librdkafka, &setup.kafka, has_tools) else {
        outcome.skip(setup, part, "librdkafka, kcat, taskset or Kafka is missing")?;
        return Ok(outcome);
    };
    let mut plan = Plan::of(setup, size, part)?;
    let folder = setup.folder(part)?;
    let has_latency = [VOLUMES, CAPPED, VOLUME_READERS].contains(&part);
    if has_latency && !CappedVolume::is_latency_possible() {
        outcome.skip(
            setup,
            part,
            "it needs root, losetup, the blkio controller of cgroup v1 and libfuse3-dev",
        )?;
        return Ok(outcome);
    }
    if [REPLICATED, VOLUMES, SECURED].contains(&part) {
        return Ok(block_on(replicated::run(setup, &plan, part))?.without_verdicts_if_short(size));
    }
    let is_capped = [CAPPED, VOLUME_READERS, FOLLOWER, SPREAD].contains(&part);
    if is_capped && !CappedVolume::is_possible() {
        outcome.skip(
            setup,
            part,
            "it needs root, losetup and the blkio controller of cgroup v1",
        )?;
        return Ok(outcome);
    }
    // The volume is declared before the brokers, so that it is unmounted after they have exited.
    let mount = if has_latency {
        CappedVolume::mount_with_latency
    } else {
        CappedVolume::mount
    };
    let volume = is_capped.then(|| mount(setup, folder.path().join("volume")));
    let volume = volume.transpose()?;
    let dir = volume
        .as_ref()
        .map_or_else(|| folder.path(), CappedVolume::path);
    if let Some(volume) = volume.as_ref().filter(|_| !has_latency) {
        let run = if part == SPREAD {
            spread::run
        } else {
            follower::run
        };
        let mut outcome = run(setup, &mut Session::new(&plan, client, dir), volume)?;
        outcome.disclaim(&plan.shortfalls);
        return Ok(outcome.without_verdicts_if_short(size));
    }
    if plan.fill && !PageCache::new(dir).stays_full()? {
        plan.shortfalls.push("the machine empties its page cache");
    }
    let tls = (part == TLS).then(|| TlsFiles::create(setup.chronik(), dir, plan.records));
    let tls = tls.transpose()?;
    let mut session = Session::new(&plan, client, dir);

    let loads: &[_] = match part {
        STEADY => &steady::ONE_NODE,
        READERS => &steady::READERS,
        VOLUME_READERS => &steady::FROM_DISK,
        _ => &[],
    };
    let mut clients = (!loads.is_empty())
        .then(|| java_clients::Clients::start(setup))
        .transpose()?;
    let mut warm = |broker: &Broker| {
        let mut is_warm = part != STEADY && session.warm(broker)?;
        if let Some(clients) = &mut clients {
            // At least one round runs even if the broker is already warm, because the clients' JVM needs a warm-up too.
            for _ in 0..plan.warmup_rounds_max {
                is_warm |= session.steady(broker, clients, loads, 0)?;
                if is_warm {
                    break;
                }
            }
        }
        broker.node.pause()?;
        Ok::<_, Failure>(is_warm)
    };
    let chronik = Broker::chronik(setup, dir, tls.as_ref(), loads.is_empty())?;
    warm(&chronik)?;
    let kafka = Broker::kafka(setup, dir, tls.as_ref(), loads.is_empty())?;
    let is_kafka_warm = warm(&kafka)?;

    // Each steady load has its own pairs of runs, so that a disturbance forces the repetition of only one load.
    let chosen = loads
        .chunks(1)
        .filter(|load| plan.measures_row(load[0].name));
    let mut disturbed = Disturbed::default();
    for loads in if part == STEADY {
        chosen.collect()
    } else {
        vec![loads]
    } {
        let mut turns = Turns::new(plan.pairs, &mut disturbed);
        while let Some((pair, system)) = turns.next(&mut session.runs) {
            let broker = [&chronik, &kafka][system];
            broker.node.resume()?;
            if part != STEADY {
                session.settle(broker)?;
            }
            disk::wait_for_idle_disk(dir)?;
            match (&tls, &volume, &mut clients) {
                (.., Some(clients)) => _ = session.steady(broker, clients, loads, pair)?,
                (Some(tls), ..) => session.tls(broker, tls, pair)?,
                (_, Some(volume), _) => session.capped(broker, volume, runner, pair)?,
                (None, None, None) => session.throughput(broker, pair)?,
            }
            broker.node.pause()?;
        }
    }

    let runs = &session.runs;
    steady::evaluate(runs, loads, &mut outcome);
    for evaluate in [capped::evaluate, throughput::evaluate, tls::evaluate] {
        evaluate(runs, &mut outcome);
    }
    plan.require_rows(&outcome)?;
    disturbed.report(&mut outcome);
    outcome.figure("Chronik's settings", chronik.flags);
    outcome.figure(format!("Kafka {}", setup.kafka_version), kafka.flags);
    outcome.disclaim(&plan.shortfalls(is_kafka_warm));
    Ok(outcome.without_verdicts_if_short(size))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_full_run_with_a_warm_kafka_has_no_shortfalls() {
        let mut setup = Setup::bare(false);
        let shortfalls = |setup: &Setup, part, is_warm| {
            let plan = Plan::of(setup, Size::Long, part).unwrap();
            plan.shortfalls(is_warm).len()
        };
        assert_eq!(shortfalls(&setup, STEADY, true), 0);
        assert_eq!(shortfalls(&setup, STEADY, false), 1);
        setup.quick = true;
        assert_eq!(shortfalls(&setup, STEADY, true), 3);
        assert_eq!(shortfalls(&setup, THROUGHPUT, true), 4);
    }
}
