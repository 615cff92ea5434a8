//! The JVM that runs `tests/measure/Steady.java`, and the figures of its runs.

use std::io::{BufRead, BufReader, Lines, Write};
use std::process::{Child, ChildStdout, Stdio};
use std::time::{Duration, Instant};

use chronik_testkit::process::supervised;
use serde::Deserialize;

use crate::process::Cpu;
use crate::{Failure, Setup};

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

    /// `brokers` are the processes whose CPU time counts.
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
        let (began, before) = (Instant::now(), cpu()?);
        self.next_line()?;
        let used: Duration = cpu()?
            .iter()
            .zip(&before)
            .map(|(now, then)| now.since(then))
            .sum();
        let cores = used.div_duration_f64(began.elapsed());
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
        Ok(vec![
            ("cores", cores),
            ("p50_ms", latency(50.0)),
            ("p90_ms", latency(90.0)),
            ("p99_ms", latency(99.0)),
            ("catch_up_seconds", report.catch_up_seconds),
            ("replay_mb_per_s", report.replayed_per_second * 1024.0 / 1e6),
        ])
    }
}

impl Drop for Clients {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}
