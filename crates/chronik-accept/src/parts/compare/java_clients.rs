//! The JVM that runs `tests/measure/Steady.java`, and the figures of its runs.

use std::io::{BufRead, BufReader, Lines, Write};
use std::process::{Child, ChildStdout, Stdio};
use std::time::{Duration, Instant};

use chronik_testkit::process::supervised;
use serde::Deserialize;

use crate::process::{Cpu, MachineTime};
use crate::{Failure, Setup};

/// The percentiles that `Steady.java` reports, with the names of their figures.
pub(super) const PERCENTILES: [(f64, &str); 7] = [
    (50.0, "p50_ms"),
    (75.0, "p75_ms"),
    (90.0, "p90_ms"),
    (95.0, "p95_ms"),
    (99.0, "p99_ms"),
    (99.5, "p995_ms"),
    (99.9, "p999_ms"),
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
    topics: usize,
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
        Ok(Self {
            process,
            output,
            topics: 0,
        })
    }

    /// Returns a name that no earlier run has used for its topic and its groups.
    pub(super) fn new_topic(&mut self) -> String {
        self.topics += 1;
        format!("steady-{}", self.topics)
    }

    fn next_line(&mut self) -> Result<String, Failure> {
        let line = self
            .output
            .next()
            .ok_or_else(|| Failure::new("the Java clients have failed"))?;
        line.map_err(Failure::io("java"))
    }

    /// Runs one load. The CPU time is that of the `brokers` processes, excluding a JVM's JIT compiler threads.
    pub(super) fn run(
        &mut self,
        brokers: &[u32],
        words: &str,
    ) -> Result<Vec<(&'static str, f64)>, Failure> {
        let cpu = || {
            brokers
                .iter()
                .copied()
                .map(Cpu::of)
                .collect::<Result<Vec<_>, _>>()
        };
        writeln!(self.process.stdin.as_mut().expect("it is piped"), "{words}")
            .map_err(Failure::io("java"))?;
        self.next_line()?;
        let began = Instant::now();
        let before = cpu()?;
        let machine_before = MachineTime::now();
        self.next_line()?;
        let mut used = Duration::ZERO;
        let mut compiling = Duration::ZERO;
        for ((now, then), pid) in cpu()?.iter().zip(&before).zip(brokers) {
            used += now.since(then);
            compiling += now.compiling_since(then, *pid);
        }
        let cores = (used - compiling).div_duration_f64(began.elapsed());
        let machine = MachineTime::now();
        let line = self.next_line()?;
        let report: Report =
            serde_json::from_str(&line).map_err(|error| format!("{error}: {line}"))?;
        let latency = |wanted: f64| {
            let found = report
                .latency_ms
                .iter()
                .find(|(percentile, _)| *percentile >= wanted);
            found.map_or(f64::NAN, |(_, millis)| *millis)
        };
        let figures = [
            ("cores", cores),
            ("compiling", compiling.div_duration_f64(used)),
            ("busy", machine.busy_since(&machine_before)),
            ("stolen", machine.stolen_since(&machine_before)),
            ("catch_up_seconds", report.catch_up_seconds),
            ("replay_mb_per_s", report.replayed_per_second * 1024.0 / 1e6),
        ];
        Ok([
            &figures[..],
            &PERCENTILES.map(|(percentile, name)| (name, latency(percentile))),
        ]
        .concat())
    }
}

impl Drop for Clients {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}
