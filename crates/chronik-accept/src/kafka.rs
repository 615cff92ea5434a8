//! Command lines for Apache Kafka. `xtask` knows where its jars are, and formats its directories.

use std::path::Path;
use std::process::Command;

use crate::{Failure, Setup, tools};

/// The heap of each node.
const HEAP: &str = "1g";

/// Formats one combined broker and controller per host in a folder, and returns their command
/// lines. Each uses two ports, counting up from `first_port`; `properties` are `KEY=VALUE`.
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
