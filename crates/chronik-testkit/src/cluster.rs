//! Three nodes as processes. Each node keeps its addresses and data directory across restarts. It also has its own
//! launcher, which a test may change between restarts.
//!
//! Out of scope: anything that needs the Kafka protocol, such as waiting for a full ISR.

use std::collections::BTreeMap;
use std::ops::Range;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use crate::{Error, Launcher, Log, Network, Node, Reserved};

const NODES: usize = 3;

/// The first port of a cluster in a [`Network`], where all ports are free.
const KAFKA_PORT: u16 = 9092;

/// A cluster of three nodes, each of which may be running or stopped.
#[derive(Debug)]
pub struct Cluster {
    launchers: BTreeMap<usize, Launcher>,
    nodes: BTreeMap<usize, Node>,
    /// The log of every process that was started, with its node id, oldest first.
    pub logs: Vec<(usize, Log)>,
    /// Where the nodes listen. Dropped after the nodes.
    pub addresses: Addresses,
}

impl Cluster {
    /// A cluster with one launcher per node id. No node is started.
    pub fn new(addresses: Addresses, mut launcher: impl FnMut(usize) -> Launcher) -> Self {
        let configured = |id| {
            let mut launcher = launcher(id);
            launcher.listen(addresses.kafka_of(id));
            (id, launcher)
        };
        Self {
            launchers: addresses.ids().map(configured).collect(),
            nodes: BTreeMap::new(),
            logs: Vec::new(),
            addresses,
        }
    }

    /// Creates a Chronik cluster whose nodes start with `--node-id` and `--voters`, and use the directories `node-ID`
    /// below `dir`.
    pub fn of_voters(addresses: Addresses, binary: &Path, dir: &Path) -> Self {
        let voters = addresses.voters().join(",");
        Self::new(addresses, |id| {
            let mut launcher = Launcher::new(binary, dir.join(format!("node-{id}")));
            launcher.args(["--node-id", &id.to_string(), "--voters", &voters]);
            launcher
        })
    }

    /// The launcher for a node's next start.
    ///
    /// # Panics
    ///
    /// If the cluster has no such node. The same holds for all methods that take an id.
    pub fn launcher(&self, id: usize) -> &Launcher {
        &self.launchers[&id]
    }

    /// The launcher for a node's next start, for changing it.
    pub fn launcher_mut(&mut self, id: usize) -> &mut Launcher {
        let launcher = self.launchers.get_mut(&id);
        launcher.unwrap_or_else(|| panic!("the cluster has no node {id}"))
    }

    /// Starts a node and returns at once. Fails if it is already running.
    pub fn spawn(&mut self, id: usize) -> Result<(), Error> {
        if self.nodes.contains_key(&id) {
            return Err(Error::new(format!("node {id} is already running")));
        }
        let node = self.spawn_unmanaged(id, self.launcher(id))?;
        self.adopt(id, node);
        Ok(())
    }

    /// Starts a process on a node's host and returns it. The cluster does not track that process.
    pub fn spawn_unmanaged(&self, id: usize, launcher: &Launcher) -> Result<Node, Error> {
        match &self.addresses.network {
            Some(network) => network.within(id, || launcher.spawn()),
            None => launcher.spawn(),
        }
    }

    /// Registers a process as the running instance of a node.
    pub fn adopt(&mut self, id: usize, node: Node) {
        self.logs.push((id, Log::clone(&node.log)));
        self.nodes.insert(id, node);
    }

    /// Starts all nodes and returns at once.
    pub fn spawn_all(&mut self) -> Result<(), Error> {
        self.addresses.ids().try_for_each(|id| self.spawn(id))
    }

    /// Starts a node and waits until it is ready. A node becomes ready only if the cluster has a quorum.
    pub fn start(&mut self, id: usize) -> Result<(), Error> {
        self.spawn(id)?;
        self.node_mut(id)?.wait_ready()
    }

    /// Starts all nodes and waits until they are ready.
    pub fn start_all(&mut self) -> Result<(), Error> {
        self.spawn_all()?;
        self.nodes.values_mut().try_for_each(Node::wait_ready)
    }

    /// A running node.
    pub fn node(&self, id: usize) -> Result<&Node, Error> {
        self.nodes.get(&id).ok_or_else(|| not_running(id))
    }

    /// A running node, borrowed mutably so that the caller can wait for it.
    pub fn node_mut(&mut self, id: usize) -> Result<&mut Node, Error> {
        self.nodes.get_mut(&id).ok_or_else(|| not_running(id))
    }

    /// The running nodes, in the order of their ids.
    pub fn running(&self) -> impl Iterator<Item = (usize, &Node)> {
        self.nodes.iter().map(|(id, node)| (*id, node))
    }

    /// Hands a running node to the caller, for example to kill or terminate it.
    pub fn take(&mut self, id: usize) -> Result<Node, Error> {
        self.nodes.remove(&id).ok_or_else(|| not_running(id))
    }

    /// The Kafka addresses of all nodes, separated by commas.
    pub fn bootstrap(&self) -> String {
        self.addresses.kafka.join(",")
    }

    /// Runs `chronik cluster status --wait-healthy` with the given binary, and returns its JSON output.
    pub fn wait_healthy(&self, binary: &Path, timeout: Duration) -> Result<String, Error> {
        let output = Command::new(binary)
            .args(["cluster", "status", "--json", "--wait-healthy"])
            .arg(format!("{}s", timeout.as_secs()))
            .args(["--bootstrap", &self.bootstrap()])
            .output()
            .map_err(Error::context(binary.display()))?;
        let stdout = String::from_utf8_lossy(&output.stdout).into_owned();
        if output.status.success() {
            Ok(stdout)
        } else {
            Err(Error::new(format!(
                "the cluster is not healthy after {timeout:?}: {}{stdout}",
                String::from_utf8_lossy(&output.stderr)
            )))
        }
    }
}

fn not_running(id: usize) -> Error {
    Error::new(format!("node {id} is not running"))
}

/// The addresses of three nodes. They use six consecutive ports: each node has one port for Kafka clients, and the next
/// port for the other nodes.
#[derive(Debug)]
pub struct Addresses {
    first_id: usize,
    /// The nodes' hosts, in the order of their ids.
    pub hosts: Vec<String>,
    /// The Kafka port of the first node.
    pub first_port: u16,
    /// The listeners for Kafka clients, in the order of the ids.
    pub kafka: Vec<String>,
    /// The listeners for other nodes, in the order of the ids.
    pub internal: Vec<String>,
    /// The nodes' network namespaces, or `None` if the nodes listen on the loopback interface.
    pub network: Option<Network>,
    _reserved: Vec<Reserved>,
}

impl Addresses {
    /// Reserved loopback ports for three nodes whose ids begin at `first_id`.
    pub fn loopback(first_id: usize) -> Result<Self, Error> {
        let reserved = Reserved::consecutive(2 * NODES)?;
        let hosts = vec!["127.0.0.1".to_owned(); NODES];
        let first_port = reserved[0].address.port();
        Ok(Self {
            first_id,
            _reserved: reserved,
            ..Self::at(hosts, first_port)
        })
    }

    /// The addresses of the nodes in a [`Network`], each on its own host.
    pub fn in_network(network: Network) -> Self {
        let hosts = network.ids().map(|id| network.host(id)).collect();
        Self {
            network: Some(network),
            ..Self::at(hosts, KAFKA_PORT)
        }
    }

    fn at(hosts: Vec<String>, first_port: u16) -> Self {
        let every_other_port = |first: u16| {
            let ports = hosts.iter().zip((first..).step_by(2));
            ports.map(|(host, port)| format!("{host}:{port}")).collect()
        };
        Self {
            first_id: 1,
            kafka: every_other_port(first_port),
            internal: every_other_port(first_port + 1),
            hosts,
            first_port,
            network: None,
            _reserved: Vec::new(),
        }
    }

    /// The node ids.
    pub fn ids(&self) -> Range<usize> {
        self.first_id..self.first_id + self.hosts.len()
    }

    /// A node's listener for Kafka clients.
    pub fn kafka_of(&self, id: usize) -> &str {
        &self.kafka[id - self.first_id]
    }

    /// The entries of `chronik.voters`.
    pub fn voters(&self) -> Vec<String> {
        let voters = self.ids().zip(&self.internal);
        voters.map(|(id, at)| format!("{id}@{at}")).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nodes_have_an_address_for_clients_and_the_next_port_for_each_other() {
        let addresses = Addresses::at([1, 2, 3].map(|id| format!("10.0.0.{id}")).into(), 9092);
        assert_eq!(
            addresses.kafka,
            ["10.0.0.1:9092", "10.0.0.2:9094", "10.0.0.3:9096"]
        );
        assert_eq!(
            addresses.voters(),
            ["1@10.0.0.1:9093", "2@10.0.0.2:9095", "3@10.0.0.3:9097"]
        );
    }
}
