//! Steady loads from the Java clients (`tests/measure/Steady.java`). Some consumers read at the end of the log, and
//! others read far behind it.
//!
//! No process is pinned to a core, because the clients sometimes need more than one core.

use std::path::Path;

use super::broker::Broker;
use super::java_clients::Clients;
use super::ratios::{Pairs, median_or_nan, ratios, spread};
use super::workload::{Runs, Session};
use crate::check::Check;
use crate::{Failure, Outcome, disk};

/// The topic that `Steady.java` replays.
const BACKLOG: &str = "backlog";

/// One load.
#[derive(Clone, Copy)]
pub(super) struct Row {
    pub(super) name: &'static str,
    title: &'static str,
    pub(super) partitions: u16,
    /// The arguments for `Steady.java` that differ from [`BASE`].
    load: &'static str,
    /// The backlog topic's number of partitions, and its number of records in thousandths of `--records`.
    backlog: Option<(u32, u64)>,
    is_from_disk: bool,
    figures: &'static [Figure],
}

impl Row {
    /// Returns this load's input line for `Steady.java`.
    pub(super) fn words(&self, bootstrap: &str, topic: &str, seconds: f64) -> String {
        format!(
            "bootstrap.servers={bootstrap} topic={topic} seconds={seconds:.0} {BASE} {}",
            self.load
        )
    }
}

/// A figure's name, its heading, and the check of its median ratio to Kafka.
type Figure = (&'static str, &'static str, Option<Check>);

/// Kafka is warm once its JIT compilers take at most this share of its CPU time in each load.
const COMPILING_MAX: f64 = 0.15;
/// If the cores are busy for more than this fraction of the time, the latency mostly measures the wait for a CPU.
pub(super) const BUSY_MAX: f64 = 0.85;

const BASE: &str = "producers=2 bytes=1000 keyed=1 groups=1 members=1";
const MEDIAN: Figure = ("p50_ms", "live consumers' median, ms", None);
const P90: Figure = (
    "p90_ms",
    "live consumers' p90, ms",
    Some(Check::at_most(1.6, 2.0)),
);
const REPLAYED: Figure = ("replay_mb_per_s", "MB/s", Some(Check::at_least(0.83, 0.9)));

const WIDE: Row = Row {
    name: "wide",
    title: "2 MB/s on 1,000 partitions",
    partitions: 1000,
    load: "producers=4 rate=2000 members=2",
    backlog: None,
    is_from_disk: false,
    figures: &[("cores", "cores", None), MEDIAN],
};
const NARROW: Row = Row {
    name: "narrow",
    title: "2 MB/s on 12 partitions",
    partitions: 12,
    ..WIDE
};
const DRAIN: Row = Row {
    name: "drain",
    title: "a backlog drains from the cache beside 10 MB/s",
    load: "rate=1000 bytes=10000 replays=1 seconds=60",
    backlog: Some((12, 1000)),
    figures: &[REPLAYED, P90],
    ..NARROW
};
const MIN_BYTES: Row = Row {
    name: "min-bytes",
    title: "a backlog of 27 MB with fetch.min.bytes=1048576",
    load: "rate=100 replays=1 minBytes=1048576 seconds=60",
    backlog: Some((1, 27)),
    figures: &[("replay_mb_per_s", "MB/s", None)],
    ..DRAIN
};
const REPLAY: Row = Row {
    name: "replay",
    title: "30 consumers replay 100 MB",
    load: "rate=200 replays=30 seconds=60",
    backlog: Some((4, 100)),
    figures: &[REPLAYED, MEDIAN, P90],
    ..DRAIN
};

/// Returns the figures that are checked against Kafka's. `cpu` is the last measured ratio of Chronik's CPU use to
/// Kafka's.
const fn compared(cpu: f64) -> [Figure; 3] {
    [
        ("cores", "cores", Some(Check::at_most(cpu, 0.5))),
        ("p50_ms", "median, ms", Some(Check::at_most(1.17, 1.1))),
        ("p99_ms", "p99, ms", Some(Check::at_most(1.2, 1.2))),
    ]
}

const SERVICES: Row = Row {
    name: "services",
    title: "20 producers send 1.5 MB/s to 100 partitions",
    partitions: 100,
    load: "producers=20 rate=1500 members=4",
    figures: &compared(0.57),
    ..WIDE
};
const FAN_OUT: Row = Row {
    name: "fan-out",
    title: "ten groups read 1 MB/s",
    partitions: 12,
    load: "rate=1000 groups=10",
    figures: &compared(0.4),
    ..SERVICES
};
const STREAM: Row = Row {
    name: "stream",
    title: "10 MB/s on 48 partitions",
    partitions: 48,
    load: "rate=10000 members=2",
    figures: &compared(0.52),
    ..SERVICES
};
/// A load without linger, because the default linger of 5 ms hides the latency of the disk sync.
const NO_LINGER: Row = Row {
    name: "no-linger",
    title: "200 records a second without linger",
    load: "producers=4 rate=200 members=2 linger.ms=0",
    figures: &[
        ("cores", "cores", None),
        ("p50_ms", "median, ms", None),
        ("p99_ms", "p99, ms", None),
    ],
    ..NARROW
};
pub(super) const SPREAD: Row = Row {
    name: "spread",
    title: "10 MB/s on 1,000 partitions",
    load: "rate=2500 bytes=4000 members=2",
    ..WIDE
};

pub(super) const ONE_NODE: [Row; 5] = [
    SERVICES,
    FAN_OUT,
    Row {
        figures: &compared(0.32),
        ..WIDE
    },
    STREAM,
    NO_LINGER,
];

/// These loads are light enough that three Kafka nodes and the clients leave half of two cores idle.
pub(super) const THREE_NODES: [Row; 3] = [
    Row {
        title: "20 producers send 100 records a second to 100 partitions",
        load: "producers=20 rate=100 members=4",
        figures: NO_LINGER.figures,
        ..SERVICES
    },
    Row {
        title: "2 MB/s on 12 partitions, with a linger of 50 ms",
        partitions: 12,
        load: "rate=2000 members=2 linger.ms=50",
        figures: NO_LINGER.figures,
        ..STREAM
    },
    Row {
        title: "100 records a second without linger",
        load: "producers=4 rate=100 members=2 linger.ms=0",
        ..NO_LINGER
    },
];

pub(super) const FROM_DISK: [Row; 2] = [
    Row {
        name: "drain-disk",
        title: "a backlog drains from the disk beside 10 MB/s",
        is_from_disk: true,
        ..DRAIN
    },
    Row {
        name: "drain-disk-kcat",
        title: "librdkafka drains a backlog from the disk beside 10 MB/s",
        load: "rate=1000 bytes=10000 replays=1 kcat=1 seconds=60",
        is_from_disk: true,
        ..DRAIN
    },
];

pub(super) const READERS: [Row; 10] = [
    NARROW,
    WIDE,
    Row {
        name: "pause",
        title: "twelve groups pause for 10 s at 10 MB/s",
        partitions: 4,
        load: "rate=100 bytes=100000 groups=12 pause=10 seconds=16",
        figures: &[("catch_up_seconds", "seconds to catch up", None)],
        ..NARROW
    },
    DRAIN,
    FROM_DISK[0],
    FROM_DISK[1],
    REPLAY,
    Row {
        name: "replay-kcat",
        title: "30 librdkafka consumers replay 100 MB",
        load: "rate=200 replays=30 kcat=1 seconds=60",
        ..REPLAY
    },
    MIN_BYTES,
    Row {
        name: "min-bytes-kcat",
        title: "the same with librdkafka",
        load: "rate=100 replays=1 minBytes=1048576 kcat=1 seconds=60",
        ..MIN_BYTES
    },
];

impl Session<'_> {
    /// Runs every selected row once. Returns whether the broker was warm in all of these runs.
    pub(super) fn steady(
        &mut self,
        broker: &Broker,
        clients: &mut Clients,
        rows: &[Row],
        pair: usize,
    ) -> Result<bool, String> {
        let plan = self.plan;
        let mut is_warm = true;
        for row in rows.iter().filter(|row| plan.measures_row(row.name)) {
            let topic = clients.new_topic();
            let create = |topic, partitions: u32, records: u64| {
                self.run_client(
                    broker,
                    "produce",
                    topic,
                    &[
                        "--partitions",
                        &partitions.to_string(),
                        "--records",
                        &records.to_string(),
                    ],
                )
            };
            create(&topic, row.partitions.into(), 0)?;
            if let Some((partitions, permille)) = row.backlog {
                create(BACKLOG, partitions, plan.records * permille / 1000)?;
                settle_backlog(broker.data_dir(), partitions, row.is_from_disk)?;
            }
            let words = row.words(&broker.bootstrap(), &topic, plan.seconds);
            let figures = clients.run(&[broker.pid()], &words)?;
            is_warm &= is_compiled(&figures);
            self.runs
                .add([row.name, broker.system.name()], pair, &figures);
            for topic in [Some(&*topic), row.backlog.map(|_| BACKLOG)]
                .into_iter()
                .flatten()
            {
                self.delete(broker, topic, 0)?;
            }
        }
        Ok(is_warm)
    }
}

pub(super) fn is_compiled(figures: &[(&str, f64)]) -> bool {
    figures
        .iter()
        .any(|(name, share)| *name == "compiling" && *share <= COMPILING_MAX)
}

/// Whether a load has run without saturating the CPU, both on Chronik and on Kafka.
pub(super) fn is_unsaturated(runs: &Runs, load: &str) -> bool {
    ["chronik", "kafka"]
        .iter()
        .all(|system| median_or_nan(&runs.column(load, system, "busy")) <= BUSY_MAX)
}

/// Flushes the backlog to disk, so that its writeback does not affect the run. If `evicts` is set, also drops the
/// backlog from the page cache.
fn settle_backlog(data_dir: &Path, partitions: u32, evicts: bool) -> Result<(), Failure> {
    disk::write_back()?;
    (0..partitions)
        .filter(|_| evicts)
        .try_for_each(|partition| disk::make_cold(&data_dir.join(format!("{BACKLOG}-{partition}"))))
}

pub(super) fn evaluate(runs: &Runs, rows: &[Row], outcome: &mut Outcome) {
    let cores = |row: &Row| runs.column(row.name, "chronik", "cores");
    for row in rows.iter().filter(|row| !cores(row).is_empty()) {
        for (figure, heading, check) in row.figures {
            let what = format!("{}: {heading}", row.title);
            let pairs = Pairs::of(runs, row.name, figure);
            // A latency is not checked if the CPU was saturated, except in loads with a backlog. Replaying a backlog
            // always uses all available CPU, and those loads measure the effect of the replay on live consumers.
            if figure.ends_with("_ms") && row.backlog.is_none() && !is_unsaturated(runs, row.name) {
                pairs.report(
                    outcome,
                    format!("{what} (**no claim**: the cores are saturated)"),
                    None,
                );
            } else {
                pairs.report(outcome, what, *check);
            }
        }
    }
    let growth = ratios(&cores(&WIDE), &cores(&NARROW));
    if !growth.is_empty() {
        outcome.check_target(
            "CPU on 1,000 partitions to that on 12",
            "at most 1.5",
            spread(&growth, 2),
            median_or_nan(&growth) <= 1.5,
        );
    }
}
