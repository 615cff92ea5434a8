//! The cluster operations of the command line, on clusters whose nodes come and go.

mod moves;
mod scaling;

use std::collections::BTreeMap;
use std::process::{Command, Output};
use std::time::{Duration, Instant};

use chronik_testkit::Launcher;
use serde_json::Value;

use super::DEADLINE;
use super::faults::SMALL;
use super::status::{json, said};
use crate::node::{BINARY, Node, Reserved, data_dir};

const NODES_MAX: usize = 5;

/// Up to five nodes, each of which keeps its addresses and its command line.
struct Fleet {
    running: BTreeMap<usize, Node>,
    launchers: BTreeMap<usize, Launcher>,
    /// Each node's listeners for clients and for other nodes.
    ports: [[Reserved; 2]; NODES_MAX],
    dir: tempfile::TempDir,
}

impl Fleet {
    /// Starts a cluster whose voters are the nodes 1 to `voters`.
    fn start(voters: usize) -> Self {
        let dir = data_dir();
        let settings = format!("{SMALL}group.initial.rebalance.delay.ms = 0\n");
        std::fs::write(dir.path().join("chronik.toml"), settings).unwrap();
        let mut fleet = Self {
            running: BTreeMap::new(),
            launchers: BTreeMap::new(),
            ports: std::array::from_fn(|_| [(); 2].map(|()| Reserved::new().unwrap())),
            dir,
        };
        let list: Vec<_> = (1..=voters).map(|id| fleet.internal(id)).collect();
        let list = super::voters(&list).join(",");
        for id in 1..=voters {
            let internal = fleet.internal(id);
            match voters {
                1 => fleet.launcher(id).args(["--internal-listen", &internal]),
                _ => fleet.launcher(id).args(["--voters", &list]),
            };
            fleet.spawn(id);
        }
        fleet.running.values_mut().for_each(Node::until_ready);
        fleet
    }

    fn address(&self, id: usize) -> String {
        self.ports[id - 1][0].address.to_string()
    }

    fn internal(&self, id: usize) -> String {
        self.ports[id - 1][1].address.to_string()
    }

    fn addresses(&self) -> Vec<String> {
        (1..=NODES_MAX).map(|id| self.address(id)).collect()
    }

    fn launcher(&mut self, id: usize) -> &mut Launcher {
        let address = self.address(id);
        let dir = self.dir.path();
        self.launchers.entry(id).or_insert_with(|| {
            let mut launcher = Launcher::new(BINARY, dir.join(format!("node-{id}")));
            launcher.args(["--config", dir.join("chronik.toml").to_str().unwrap()]);
            launcher
                .listen(address)
                .args(["--node-id", &id.to_string()]);
            launcher
        })
    }

    fn spawn(&mut self, id: usize) {
        let node = Node(self.launcher(id).spawn().unwrap());
        self.running.insert(id, node);
    }

    #[track_caller]
    fn restart(&mut self, id: usize) {
        self.spawn(id);
        self.running.get_mut(&id).unwrap().until_ready();
    }

    /// Starts a new node that joins through a running one.
    #[track_caller]
    fn join(&mut self, id: usize) {
        let seed = self.internal(*self.running.keys().next().unwrap());
        let internal = self.internal(id);
        let words = ["--join", &seed, "--internal-listen", &internal];
        self.launcher(id).args(words);
        self.restart(id);
    }

    fn take(&mut self, id: usize) -> Node {
        self.running.remove(&id).unwrap()
    }

    /// Builds a `chronik` command from a line. Without `--bootstrap`, it connects to the running nodes.
    fn command(&self, line: &str) -> Command {
        let running: Vec<_> = self.running.keys().map(|id| self.address(*id)).collect();
        let mut command = Command::new(BINARY);
        command.args(line.split(' '));
        command.env("CHRONIK_BOOTSTRAP", running.join(","));
        command
    }

    /// Runs a command that must exit with this code.
    #[track_caller]
    fn run(&self, line: &str, code: i32) -> Output {
        let mut command = self.command(line);
        if line.split(' ').any(|word| word == "--wait") && !line.contains("can-restart") {
            command.args((!line.contains("--timeout")).then_some("--timeout=60s"));
        }
        let output = command.output().unwrap();
        let text = said(&output.stdout) + &said(&output.stderr);
        assert_eq!(output.status.code(), Some(code), "{line}: {text}");
        output
    }

    /// The standard output of a command that has to succeed.
    #[track_caller]
    fn ok(&self, line: &str) -> String {
        said(&self.run(line, 0).stdout)
    }

    #[track_caller]
    fn json(&self, line: &str) -> Value {
        json(&self.run(&format!("{line} --json"), 0))
    }

    /// Runs a command that has to fail with this reason.
    #[track_caller]
    fn refused(&self, line: &str, reason: &str) {
        let text = said(&self.run(line, 1).stderr);
        assert!(text.contains(reason), "{line}: {text}");
    }

    /// The status, once the cluster is healthy and consists of the running nodes.
    #[track_caller]
    fn healthy(&self) -> Value {
        let status = self.json("cluster status --wait-healthy 60s");
        let nodes = status["nodes"].as_array().unwrap().iter();
        let registered = nodes.filter(|node| node["state"] != "unregistered");
        let registered = registered.map(|node| number(&node["node"]));
        assert!(registered.eq(self.running.keys().copied()), "{status:#}");
        status
    }

    #[track_caller]
    fn controller(&self) -> usize {
        number(&self.healthy()["metadata"]["controller"])
    }

    /// The replicas of a topic's partitions, from a node that has applied all earlier changes.
    async fn replicas(&self, topic: &str) -> Vec<Vec<usize>> {
        let client = chronik_client::Client::connect(&self.addresses()).await;
        let client = client.unwrap();
        let current = client.describe_operations(false).await.unwrap().source;
        let topics = client.describe_replicas(Some(&current)).await.unwrap();
        let partitions = topics[topic].partitions.values();
        let id = |node: &chronik_types::NodeId| usize::try_from(node.get()).unwrap();
        partitions
            .map(|partition| partition.replicas.iter().map(id).collect())
            .collect()
    }

    /// Whether all replicas of a topic are on the running nodes, and the nodes' replica counts differ by at most one.
    async fn is_balanced(&self, topic: &str) -> bool {
        let replicas = self.replicas(topic).await.concat();
        let count = |id: &usize| replicas.iter().filter(|node| *node == id).count();
        let counts: Vec<_> = self.running.keys().map(count).collect();
        counts.iter().sum::<usize>() == replicas.len()
            && counts.iter().max().unwrap() - counts.iter().min().unwrap() <= 1
    }
}

#[track_caller]
fn number(value: &Value) -> usize {
    usize::try_from(value.as_u64().unwrap()).unwrap()
}

/// Returns one node's entry in a status.
#[track_caller]
fn node(status: &Value, id: usize) -> &Value {
    let mut nodes = status["nodes"].as_array().unwrap().iter();
    nodes.find(|node| node["node"] == id).unwrap()
}

#[track_caller]
fn until(what: &str, is_so: impl Fn() -> bool) {
    let started = Instant::now();
    while !is_so() {
        assert!(started.elapsed() < DEADLINE, "not in time: {what}");
        std::thread::sleep(Duration::from_millis(20));
    }
}
