//! A Chronik cluster that starts as one node, and that other nodes join and leave.

use std::collections::BTreeMap;
use std::path::PathBuf;

use chronik_testkit::{Launcher, Node, Reserved};
use tempfile::TempDir;

use crate::cli::Cli;
use crate::setup::NODE_TIMEOUT;
use crate::{Failure, Setup};

/// The running nodes, by id.
#[derive(Debug)]
pub(crate) struct Elastic<'a> {
    setup: &'a Setup,
    name: &'static str,
    nodes: BTreeMap<i32, Node>,
    /// The internal listener of every node that was started.
    internal: BTreeMap<i32, Reserved>,
    /// The reserved Kafka ports. They must not be reused, because clients keep connecting to nodes that have left.
    kafka: Vec<Reserved>,
    folder: TempDir,
}

impl<'a> Elastic<'a> {
    /// Starts node 1 as a single node.
    pub(crate) fn start(setup: &'a Setup, name: &'static str) -> Result<Self, Failure> {
        let mut cluster = Self {
            setup,
            name,
            nodes: BTreeMap::new(),
            internal: BTreeMap::new(),
            kafka: Vec::new(),
            folder: setup.folder(name)?,
        };
        cluster.add(1)?;
        Ok(cluster)
    }

    /// Starts a node that joins the running ones as an observer, and waits until it is ready.
    pub(crate) fn add(&mut self, id: i32) -> Result<(), Failure> {
        let kafka = Reserved::new()?;
        let internal = Reserved::new()?;
        let mut launcher = Launcher::new(self.setup.chronik(), self.data_dir(id));
        launcher.listen(kafka.address).timeout(NODE_TIMEOUT);
        launcher.log_file(self.setup.work.join(format!("logs/{}-{id}.log", self.name)));
        launcher.args(["--node-id", &id.to_string()]);
        launcher.args(["--internal-listen", &internal.address.to_string()]);
        if let Some(running) = self.nodes.keys().next() {
            launcher.args(["--join", &self.internal[running].address.to_string()]);
        }
        self.nodes.insert(id, launcher.start()?);
        self.internal.insert(id, internal);
        self.kafka.push(kafka);
        Ok(())
    }

    /// Hands a running node over to the caller, which can then kill it or wait for its exit.
    pub(crate) fn take(&mut self, id: i32) -> Result<Node, Failure> {
        self.nodes.remove(&id).ok_or_else(|| not_running(id))
    }

    pub(crate) fn node(&self, id: i32) -> Result<&Node, Failure> {
        self.nodes.get(&id).ok_or_else(|| not_running(id))
    }

    pub(crate) fn running(&self) -> Vec<i32> {
        self.nodes.keys().copied().collect()
    }

    pub(crate) fn data_dir(&self, id: i32) -> PathBuf {
        self.folder.path().join(format!("node-{id}"))
    }

    /// The Kafka addresses of the running nodes, separated by commas.
    pub(crate) fn bootstrap(&self) -> String {
        let addresses = self.nodes.values().map(|node| node.kafka.as_str());
        addresses.collect::<Vec<_>>().join(",")
    }

    /// Returns a runner for `chronik` commands that bootstraps from the running nodes.
    pub(crate) fn cli(&self) -> Cli<'a> {
        Cli {
            binary: self.setup.chronik(),
            bootstrap: self.bootstrap(),
        }
    }
}

fn not_running(id: i32) -> Failure {
    Failure::new(format!("node {id} is not running"))
}
