//! The `chronik` commands, run as an operator runs them.

use std::path::Path;
use std::process::{Command, Stdio};

use serde_json::Value;

use crate::{Failure, tools};

/// The binary, and the cluster that its commands are sent to. Each command is passed as one string of space-separated
/// arguments.
#[derive(Clone, Debug)]
pub(crate) struct Cli<'a> {
    pub(crate) binary: &'a Path,
    pub(crate) bootstrap: String,
}

impl Cli<'_> {
    /// Runs a command that must succeed; returns its output.
    pub(crate) fn run(&self, words: &str) -> Result<String, Failure> {
        tools::run(&mut self.command(words))
    }

    /// Runs a command with `--json` like [`Self::run`], and parses its output.
    pub(crate) fn json(&self, words: &str) -> Result<Value, Failure> {
        let output = self.run(&format!("{words} --json"))?;
        serde_json::from_str(&output)
            .map_err(|e| Failure::new(format!("`chronik {words}` printed {output}: {e}")))
    }

    /// Runs a command that must exit with code 1; returns its error message.
    pub(crate) fn run_expecting_error(&self, words: &str) -> Result<String, Failure> {
        let output = self.command(words).stdin(Stdio::null()).output();
        let output = output.map_err(Failure::io(self.binary.display()))?;
        let message = String::from_utf8_lossy(&output.stderr).trim().to_owned();
        match output.status.code() {
            Some(1) => Ok(message),
            _ => Err(Failure::new(format!(
                "`chronik {words}` was not refused: {}: {message}",
                output.status
            ))),
        }
    }

    /// Waits until the cluster is healthy with at least `nodes` nodes, and returns its status.
    pub(crate) fn wait_healthy(&self, nodes: usize) -> Result<Value, Failure> {
        self.json(&format!(
            "cluster status --wait-healthy 120s --nodes {nodes}"
        ))
    }

    /// Runs a command that moves replicas, and waits until the moves are complete.
    pub(crate) fn complete(&self, words: &str) -> Result<Value, Failure> {
        self.json(&format!("{words} --wait --timeout 120s"))
    }

    fn command(&self, words: &str) -> Command {
        let mut command = Command::new(self.binary);
        command.args(words.split(' '));
        command.args(["--bootstrap", &self.bootstrap]);
        command
    }
}
