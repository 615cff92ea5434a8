//! Tests with three `chronik start` processes, configured as an operator would configure them. They check what clients
//! see through each node, also while nodes are killed.
//!
//! In these tests, a `Connection` talks to one fixed node, and a `Client` follows the cluster's metadata.

mod absences;
mod address;
mod deletions;
mod events;
mod faults;
mod gone_for_good;
mod groups;
mod growth;
mod leaders;
mod links;
mod load;
mod messages;
mod metadata;
mod min_isr;
mod moving;
mod operations;
mod page;
mod pending_offsets;
mod production;
mod protections;
mod registry;
mod scenarios;
mod scripts;
mod status;
mod throttles;
mod tls;
mod transactions;
mod watch;
mod workload;

use std::collections::BTreeMap;
use std::fs::Permissions;
use std::ops::Deref;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use chronik_client::{Client, Connection, NewTopic};
use chronik_protocol::generated as m;
use chronik_testkit::{Addresses, Launcher, Network};

use crate::node::{BINARY, Node, data_dir};

/// The settings that all three nodes share, as an operator would write them.
fn settings(voters: &[String], secret: &str) -> String {
    let voters: Vec<_> = voters.iter().map(|voter| format!("{voter:?}")).collect();
    format!(
        "chronik.voters = [{}]\nchronik.cluster.secret.file = {secret:?}\ngroup.initial.rebalance.delay.ms = 0\n",
        voters.join(", ")
    )
}

/// Wraps the test kit's cluster. All nodes share one configuration file, and errors become panics.
struct Cluster {
    nodes: chronik_testkit::Cluster,
    dir: tempfile::TempDir,
}

/// Gives access to the nodes' listeners, `kafka` and `internal`.
impl Deref for Cluster {
    type Target = Addresses;

    fn deref(&self) -> &Addresses {
        &self.nodes.addresses
    }
}

impl Cluster {
    /// Starts three nodes and waits until they are ready.
    fn start() -> Self {
        Self::start_with("")
    }

    /// Like [`Self::start`], with additional settings.
    fn start_with(more: &str) -> Self {
        let mut cluster = Self::with(more);
        cluster.start_all();
        cluster
    }

    /// Creates a cluster of three nodes without starting them.
    fn new() -> Self {
        Self::with("")
    }

    fn with(more: &str) -> Self {
        Self::at(Addresses::loopback(1).unwrap(), more)
    }

    /// Creates a cluster of three nodes, each in its own network namespace, without starting them.
    fn linked(network: Network, more: &str) -> Self {
        Self::at(Addresses::in_network(network), more)
    }

    fn at(addresses: Addresses, more: &str) -> Self {
        let dir = data_dir();
        let secret = dir.path().join("secret");
        let file = dir.path().join("chronik.toml");
        write_secret(&secret, "of a test, and long enough");
        let text = settings(&addresses.voters(), secret.to_str().unwrap()) + more;
        std::fs::write(&file, text).unwrap();
        let nodes = chronik_testkit::Cluster::new(addresses, |id| {
            let mut launcher = Launcher::new(BINARY, dir.path().join(format!("node-{id}")));
            launcher.args(["--config", file.to_str().unwrap()]);
            launcher.args(["--node-id", &id.to_string()]);
            launcher
        });
        Self { nodes, dir }
    }

    fn start_all(&mut self) {
        self.nodes.start_all().unwrap();
    }

    fn launch(&mut self, id: usize) {
        self.nodes.spawn(id).unwrap();
    }

    /// Starts an additional process with this node's id.
    fn process(&self, id: usize, address: &str, data: &Path, more: &[&str]) -> Node {
        let mut launcher = self.nodes.launcher(id).clone();
        launcher.listen(address).data_dir(data).args(more);
        Node(self.nodes.spawn_unmanaged(id, &launcher).unwrap())
    }

    /// Starts a node again and waits until it serves.
    #[track_caller]
    fn restart(&mut self, id: usize) {
        self.nodes.start(id).unwrap();
    }

    fn kill(&mut self, id: usize) {
        self.take(id).kill();
    }

    /// Takes a running node's process out of the test's cluster, and returns it.
    fn take(&mut self, id: usize) -> Node {
        Node(self.nodes.take(id).unwrap())
    }

    fn node(&self, id: usize) -> Node<&chronik_testkit::Node> {
        Node(self.nodes.node(id).unwrap())
    }

    /// Waits until a launched node is ready.
    #[track_caller]
    fn until_ready(&mut self, id: usize) {
        self.nodes.node_mut(id).unwrap().wait_ready().unwrap();
    }

    fn data_dir(&self, id: usize) -> PathBuf {
        self.dir.path().join(format!("node-{id}"))
    }

    /// A node's address for clients, whether or not the node is running.
    fn address(&self, id: usize) -> String {
        self.kafka_of(id).to_owned()
    }

    fn links(&self) -> &Network {
        self.network.as_ref().unwrap()
    }

    /// The other two nodes.
    fn others(&self, id: usize) -> [usize; 2] {
        [id % 3 + 1, (id + 1) % 3 + 1]
    }

    /// Waits until this node knows a leader of the metadata log, and returns that leader.
    async fn controller(&self, node: usize) -> usize {
        let connection = self.connect(node).await;
        let log = m::describe_quorum_request::TopicData {
            topic_name: "__cluster_metadata".into(),
            partitions: vec![Default::default()],
        };
        let request = m::DescribeQuorumRequest {
            topics: vec![log],
            ..Default::default()
        };
        let find_leader = async {
            loop {
                let response = connection.call(&request, 2).await.unwrap();
                let topic = response.topics.first();
                let log = topic.and_then(|topic| topic.partitions.first());
                match log.map(|log| usize::try_from(log.leader_id)) {
                    Some(Ok(leader)) if leader > 0 => break leader,
                    _ => pause().await,
                }
            }
        };
        in_time("a controller", find_leader).await
    }

    /// Opens a connection to this node only.
    async fn connect(&self, id: usize) -> Connection {
        Connection::connect(&self.address(id)).await.unwrap()
    }

    /// Creates a client that bootstraps from this node.
    async fn client(&self, id: usize) -> Client {
        Client::connect(&[self.address(id)]).await.unwrap()
    }

    /// Fetches this node's view of the cluster and of these topics.
    async fn metadata_view(&self, id: usize, topics: &[&str]) -> MetadataView {
        MetadataView::new(self.metadata(id, topics).await)
    }

    async fn metadata(&self, id: usize, topics: &[&str]) -> m::MetadataResponse {
        let named = |name: &&str| m::metadata_request::MetadataRequestTopic {
            name: Some((*name).into()),
            ..Default::default()
        };
        let request = m::MetadataRequest {
            topics: Some(topics.iter().map(named).collect()),
            ..Default::default()
        };
        self.connect(id).await.call(&request, 12).await.unwrap()
    }

    /// Waits until all these nodes return the same metadata and it meets the condition. Returns that metadata.
    async fn until_metadata_agrees(
        &self,
        nodes: &[usize],
        topics: &[&str],
        condition: impl Fn(&MetadataView) -> bool,
    ) -> MetadataView {
        let mut last = Vec::new();
        let agreed = async {
            loop {
                last.clear();
                for id in nodes {
                    last.push(self.metadata_view(*id, topics).await);
                }
                if last.iter().all(|view| *view == last[0] && condition(view)) {
                    break;
                }
                pause().await;
            }
        };
        let in_time = tokio::time::timeout(DEADLINE, agreed).await;
        assert!(in_time.is_ok(), "nodes {nodes:?} do not agree: {last:#?}");
        last.swap_remove(0)
    }
}

/// The entries of `chronik.voters` for nodes with these internal listeners.
fn voters(internal: &[String]) -> Vec<String> {
    let listed = internal.iter().zip(1..);
    listed.map(|(at, id)| format!("{id}@{at}")).collect()
}

/// Writes a secret file that only its owner can read, because a node complains about a secret file that other users can
/// read.
fn write_secret(path: &Path, secret: &str) {
    std::fs::write(path, secret).unwrap();
    std::fs::set_permissions(path, Permissions::from_mode(0o600)).unwrap();
}

fn topic(name: &str, partitions: i32) -> NewTopic {
    NewTopic {
        name: name.to_owned(),
        partitions: Some(partitions),
        ..NewTopic::default()
    }
}

/// The timeout for waits, long enough for a busy machine.
const DEADLINE: Duration = Duration::from_secs(60);

/// Sleeps for one polling interval.
async fn pause() {
    tokio::time::sleep(Duration::from_millis(10)).await;
}

async fn in_time<T>(what: &str, wait: impl Future<Output = T>) -> T {
    let waited = tokio::time::timeout(DEADLINE, wait).await;
    waited.unwrap_or_else(|_| panic!("not in time: {what}"))
}

/// A node's Metadata response, sorted so that responses can be compared.
#[derive(Clone, PartialEq, Eq, Debug)]
struct MetadataView {
    cluster_id: Option<String>,
    brokers: BTreeMap<i32, String>,
    /// The partitions, keyed by topic name and partition index.
    partitions: BTreeMap<(String, i32), Partition>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
struct Partition {
    leader: i32,
    epoch: i32,
    replicas: Vec<i32>,
    isr: Vec<i32>,
}

impl MetadataView {
    fn new(response: m::MetadataResponse) -> Self {
        let brokers = response.brokers.iter();
        let mut partitions = BTreeMap::new();
        for topic in response.topics {
            let name = topic.name.map_or_else(String::new, |name| name.to_string());
            for partition in topic.partitions {
                let mut isr = partition.isr_nodes;
                isr.sort_unstable();
                let state = Partition {
                    leader: partition.leader_id,
                    epoch: partition.leader_epoch,
                    replicas: partition.replica_nodes,
                    isr,
                };
                partitions.insert((name.clone(), partition.partition_index), state);
            }
        }
        Self {
            cluster_id: response.cluster_id.map(|id| id.to_string()),
            brokers: brokers
                .map(|broker| (broker.node_id, format!("{}:{}", broker.host, broker.port)))
                .collect(),
            partitions,
        }
    }

    /// Whether there is at least one partition, and each has a leader and an ISR of this size.
    fn in_sync(&self, replicas: usize) -> bool {
        let is_in_sync = |p: &Partition| p.leader >= 0 && p.isr.len() == replicas;
        !self.partitions.is_empty() && self.partitions.values().all(is_in_sync)
    }
}
