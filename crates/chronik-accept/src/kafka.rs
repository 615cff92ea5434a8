//! Command lines for Apache Kafka. `xtask` locates Kafka's jars and formats its data directories.

use std::path::Path;
use std::process::Command;

use crate::{Failure, Setup, tools};

/// The heap of each node.
const HEAP: &str = "1g";
const RECORD_BYTES: &str = "1024";

/// Formats one combined broker and controller per host in a folder, and returns their command lines. Each node uses two
/// ports, counting up from `first_port`. Each of `properties` has the form `KEY=VALUE`.
pub(crate) fn commands(
    setup: &Setup,
    folder: &Path,
    hosts: &[String],
    first_port: u16,
    properties: &[&str],
) -> Result<Vec<Vec<String>>, Failure> {
    let missing = || Failure::new("Kafka is not installed: run `cargo xtask setup`");
    let mut prepare = Command::new(setup.kafka.as_ref().ok_or_else(missing)?);
    prepare
        .args(["kafka", "commands", "--heap", HEAP])
        .args(["--nodes", &hosts.len().to_string()])
        .args(["--hosts", &hosts.join(",")])
        .args(["--port", &first_port.to_string()])
        .args(properties.iter().flat_map(|property| ["--set", property]))
        .arg("--dir")
        .arg(folder);
    let output = tools::run(&mut prepare)?;
    let words: Result<_, serde_json::Error> = output.lines().map(serde_json::from_str).collect();
    words.map_err(|e| Failure::new(format!("no command to start Kafka: {e}: {output}")))
}

/// Writes records of 1 KiB with `kafka-producer-perf-test` and its defaults, and returns its MB/s. `runner` is the path
/// of `xtask`.
pub(crate) fn perf_test(
    runner: &Path,
    at: &str,
    topic: &str,
    records: u64,
) -> Result<f64, Failure> {
    let count = records.to_string();
    let output = tools::run(
        Command::new(runner)
            .args(["kafka", "run", "org.apache.kafka.tools.ProducerPerformance"])
            .args(["--bootstrap-server", at, "--topic", topic])
            .args(["--num-records", &count, "--record-size", RECORD_BYTES])
            .args(["--throughput", "-1"]),
    )?;
    let total = output.lines().rev().find_map(|line| {
        let rest = line.strip_prefix(&format!("{count} records sent, "))?;
        rest.split(' ').next()?.parse::<f64>().ok()
    });
    let rate = total.ok_or_else(|| Failure::new(format!("no total in: {output}")))?;
    Ok(rate * 1024.0 / 1e6)
}

/// Fails unless the topic has exactly the records of [`perf_test`].
pub(crate) fn read_back_perf_test(at: &str, topic: &str, records: u64) -> Result<(), Failure> {
    let words = ["-C", "-b", at, "-t", topic, "-e", "-q", "-f", "%S\n"];
    let sizes = tools::run(Command::new("kcat").args(words))?;
    match sizes.lines().filter(|size| *size == RECORD_BYTES).count() as u64 {
        found if found == records => Ok(()),
        found => Err(Failure::new(format!(
            "{topic} holds {found} of {records} records"
        ))),
    }
}
