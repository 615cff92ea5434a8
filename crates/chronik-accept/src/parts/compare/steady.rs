//! Steady loads from Java's clients (`tests/measure/Steady.java`), with consumers at the tail and far behind it.
//!
//! Nothing is pinned, because the clients need more than one core at times.

use std::io::{BufRead, BufReader, Lines, Write};
use std::path::Path;
use std::process::{Child, ChildStdout, Stdio};
use std::time::Instant;

use chronik_testkit::process::supervised;
use serde::Deserialize;

use super::broker::Broker;
use super::ratios::{Pairs, middle, ratios};
use super::stats::spread;
use super::workload::{Runs, Session};
use crate::process::Cpu;
use crate::{Failure, Outcome, Setup, disk};

/// The topic that `Steady.java` replays.
const BACKLOG: &str = "backlog";

/// One load.
#[derive(Clone, Copy)]
pub(super) struct Row {
    pub(super) name: &'static str,
    title: &'static str,
    partitions: u32,
    /// The words of `Steady.java` that differ from [`BASE`].
    load: &'static str,
    /// Its partitions, and its records in thousandths of `--records`.
    backlog: Option<(u32, u64)>,
    is_from_disk: bool,
    figures: &'static [Figure],
}

/// The name, the heading, and the bounds of the median ratio to Kafka.
type Figure = (
    &'static str,
    &'static str,
    Option<std::ops::RangeInclusive<f64>>,
);

const BASE: &str = "producers=2 bytes=1000 keyed=1 groups=1 members=1";
const MEDIAN: Figure = ("p50_ms", "live consumers' median, ms", None);
const P90: Figure = ("p90_ms", "live consumers' p90, ms", Some(0.0..=2.0));
const REPLAYED: Figure = ("replay_mb_per_s", "MB/s", Some(0.9..=f64::INFINITY));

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

pub(super) const ROWS: [Row; 9] = [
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
    Row {
        name: "drain-disk",
        title: "a backlog drains from the disk beside 10 MB/s",
        is_from_disk: true,
        ..DRAIN
    },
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

#[derive(Deserialize)]
struct Report {
    /// Pairs of a percentile and its latency.
    latency_ms: Vec<(f64, f64)>,
    catch_up_seconds: f64,
    replayed_per_second: f64,
}

/// The JVM of the clients.
pub(super) struct Clients {
    process: Child,
    output: Lines<BufReader<ChildStdout>>,
}

impl Clients {
    pub(super) fn start(setup: &Setup) -> Result<Self, Failure> {
        let mut java = supervised("java");
        java.args([
            "-Xms2g",
            "-Xmx2g",
            "-XX:+AlwaysPreTouch",
            "-XX:+UseParallelGC",
            "-Dorg.slf4j.simpleLogger.defaultLogLevel=error",
            "-cp",
        ]);
        java.arg(setup.installed.join("java-4.4/libs/*"))
            .arg(setup.repository.join("tests/measure/Steady.java"));
        let mut process = java
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .map_err(Failure::io("java"))?;
        let output = BufReader::new(process.stdout.take().expect("it is piped")).lines();
        Ok(Self { process, output })
    }

    fn next_line(&mut self) -> Result<String, Failure> {
        let line = self
            .output
            .next()
            .ok_or_else(|| Failure::new("the Java clients have failed"))?;
        line.map_err(Failure::io("java"))
    }

    /// Also returns the cores that the broker used in the measured time.
    fn run(&mut self, broker: u32, words: &str) -> Result<(Report, f64), Failure> {
        writeln!(self.process.stdin.as_mut().expect("it is piped"), "{words}")
            .map_err(Failure::io("java"))?;
        self.next_line()?;
        let (began, before) = (Instant::now(), Cpu::of(broker)?);
        self.next_line()?;
        let cores = Cpu::of(broker)?
            .since(&before)
            .div_duration_f64(began.elapsed());
        let line = self.next_line()?;
        Ok((
            serde_json::from_str(&line).map_err(|error| format!("{error}: {line}"))?,
            cores,
        ))
    }
}

impl Drop for Clients {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

impl Session<'_> {
    /// One run of every chosen row.
    pub(super) fn steady(
        &mut self,
        broker: &Broker,
        clients: &mut Clients,
        pair: usize,
    ) -> Result<(), String> {
        let plan = self.plan;
        for row in ROWS.iter().filter(|row| plan.measures_row(row.name, pair)) {
            let topic = format!("{}-{pair}", row.name);
            let create = |topic, partitions: u32, records: u64| {
                self.say(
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
            create(&topic, row.partitions, 0)?;
            if let Some((partitions, permille)) = row.backlog {
                create(BACKLOG, partitions, plan.records * permille / 1000)?;
                settle_backlog(broker.data_dir(), partitions, row.is_from_disk)?;
            }
            let words = format!(
                "bootstrap.servers={} topic={topic} seconds={:.0} {BASE} {}",
                broker.bootstrap(),
                plan.seconds,
                row.load
            );
            let (report, cores) = clients.run(broker.pid(), &words)?;
            let latency = |wanted: f64| {
                report
                    .latency_ms
                    .iter()
                    .find(|(percentile, _)| *percentile >= wanted)
                    .map_or(f64::NAN, |(_, millis)| *millis)
            };
            let figures = [
                ("cores", cores),
                ("p50_ms", latency(50.0)),
                ("p90_ms", latency(90.0)),
                ("catch_up_seconds", report.catch_up_seconds),
                ("replay_mb_per_s", report.replayed_per_second * 1024.0 / 1e6),
            ];
            self.runs
                .add([row.name, broker.system.name()], pair, &figures);
            for topic in [Some(&*topic), row.backlog.map(|_| BACKLOG)]
                .into_iter()
                .flatten()
            {
                self.delete(broker, topic, 0)?;
            }
        }
        Ok(())
    }
}

/// The backlog's writeback is no part of the run.
fn settle_backlog(data_dir: &Path, partitions: u32, evicts: bool) -> Result<(), Failure> {
    disk::write_back()?;
    (0..partitions)
        .filter(|_| evicts)
        .try_for_each(|partition| disk::make_cold(&data_dir.join(format!("{BACKLOG}-{partition}"))))
}

pub(super) fn judge(runs: &Runs, outcome: &mut Outcome) {
    let cores = |row: &Row| runs.column(row.name, "chronik", "cores");
    for row in ROWS.iter().filter(|row| !cores(row).is_empty()) {
        for (figure, heading, bounds) in row.figures {
            let (what, pairs) = (
                format!("{}: {heading}", row.title),
                Pairs::of(runs, row.name, figure),
            );
            let Some(bounds) = bounds else {
                outcome.figure(what, pairs.text(2));
                continue;
            };
            let target = if bounds.end().is_finite() {
                format!("at most {} of Kafka", bounds.end())
            } else {
                format!("{} of Kafka", bounds.start())
            };
            outcome.judge(
                what,
                target,
                pairs.text(2),
                bounds.contains(&middle(&pairs.ratios())),
            );
        }
    }
    let growth = ratios(&cores(&WIDE), &cores(&NARROW));
    if !growth.is_empty() {
        outcome.judge(
            "CPU on 1,000 partitions to that on 12",
            "at most 1.5",
            spread(&growth, 2),
            middle(&growth) <= 1.5,
        );
    }
}
