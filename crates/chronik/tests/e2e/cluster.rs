//! Three `chronik start` processes, configured as an operator would: what clients see through each
//! of them, and while they are killed.
//!
//! A connection here goes to one node and stays there; a client goes where the cluster sends it.

mod address;
mod deletions;
mod events;
mod faults;
mod gone_for_good;
mod groups;
mod growth;
mod history;
mod leaders;
mod links;
mod load;
mod members;
mod metadata;
mod min_isr;
mod moving;
mod page;
mod scenarios;
mod scripts;
mod status;
mod watch;

use std::collections::BTreeMap;
use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use chronik_client::{Client, Connection, NewTopic};
use chronik_protocol::generated as m;

use crate::node::{Log, Node, Reserved, data_dir};
use links::Links;

/// What all three have in common, as an operator would write it.
fn settings(voters: &[String], secret: &str) -> String {
    let voters: Vec<_> = voters.iter().map(|voter| format!("{voter:?}")).collect();
    format!(
        "chronik.voters = [{}]\nchronik.cluster.secret.file = {secret:?}\ngroup.initial.rebalance.delay.ms = 0\n",
        voters.join(", ")
    )
}

struct Cluster {
    dir: tempfile::TempDir,
    /// Where each node listens for clients.
    kafka: Vec<String>,
    /// Where each node listens for the others.
    internal: Vec<String>,
    _reserved: Vec<Reserved>,
    links: Option<Links>,
    /// What the processes of a node find in their environment.
    environment: BTreeMap<usize, Vec<(&'static str, String)>>,
    nodes: BTreeMap<usize, Node>,
    /// What every process of a node has logged.
    logs: Vec<(usize, Log)>,
}

impl Cluster {
    /// Three nodes that serve.
    fn start() -> Self {
        Self::start_with("")
    }

    /// The same, with further settings.
    fn start_with(more: &str) -> Self {
        let mut cluster = Self::with(more);
        cluster.start_all();
        cluster
    }

    /// Three nodes that are still to be started.
    fn new() -> Self {
        Self::with("")
    }

    fn with(more: &str) -> Self {
        let reserved: Vec<_> = (0..6).map(|_| Reserved::new()).collect();
        let mut addresses: Vec<_> = reserved.iter().map(|r| r.address.to_string()).collect();
        let internal = addresses.split_off(3);
        let mut cluster = Self::at(addresses, internal, more);
        cluster._reserved = reserved;
        cluster
    }

    /// Three nodes that are still to be started, each in a network of its own.
    fn linked(links: Links, more: &str) -> Self {
        let at = |port| (1..=3).map(move |id| format!("{}:{port}", Links::host(id)));
        let mut cluster = Self::at(at(9092).collect(), at(9192).collect(), more);
        cluster.links = Some(links);
        cluster
    }

    fn at(kafka: Vec<String>, internal: Vec<String>, more: &str) -> Self {
        let dir = data_dir();
        let secret = dir.path().join("secret");
        write_secret(&secret, "of a test, and long enough");
        let text = settings(&voters(&internal), secret.to_str().unwrap()) + more;
        std::fs::write(dir.path().join("chronik.toml"), text).unwrap();
        Self {
            dir,
            kafka,
            internal,
            _reserved: Vec::new(),
            links: None,
            environment: BTreeMap::new(),
            nodes: BTreeMap::new(),
            logs: Vec::new(),
        }
    }

    fn start_all(&mut self) {
        for id in 1..=3 {
            self.launch(id);
        }
        for node in self.nodes.values_mut() {
            node.until_ready();
        }
    }

    fn launch(&mut self, id: usize) {
        let (address, data) = (self.address(id), self.data_dir(id));
        let node = self.process(id, &address, &data, &[]);
        self.logs.push((id, Log::clone(&node.log)));
        self.nodes.insert(id, node);
    }

    /// A process that says that it is this node.
    fn process(&self, id: usize, address: &str, data: &Path, more: &[&str]) -> Node {
        let file = self.dir.path().join("chronik.toml");
        let number = id.to_string();
        let arguments = ["--config", file.to_str().unwrap(), "--node-id", &number];
        let arguments = [&arguments, more].concat();
        let environment = self.environment.get(&id).cloned().unwrap_or_default();
        let spawn = || Node::spawn_with(&environment, address, data, &arguments);
        match &self.links {
            Some(links) => links.within(id, spawn),
            None => spawn(),
        }
    }

    /// Starts a node again and waits until it serves.
    fn restart(&mut self, id: usize) {
        self.launch(id);
        self.node(id).until_ready();
    }

    fn kill(&mut self, id: usize) {
        self.nodes.remove(&id).unwrap().kill();
    }

    fn node(&mut self, id: usize) -> &mut Node {
        self.nodes.get_mut(&id).unwrap()
    }

    fn data_dir(&self, id: usize) -> PathBuf {
        self.dir.path().join(format!("node-{id}"))
    }

    /// Where clients reach a node, running or not.
    fn address(&self, id: usize) -> String {
        self.kafka[id - 1].clone()
    }

    fn links(&self) -> &Links {
        self.links.as_ref().unwrap()
    }

    /// The other two nodes.
    fn others(&self, id: usize) -> [usize; 2] {
        [id % 3 + 1, (id + 1) % 3 + 1]
    }

    /// Who leads the metadata log as this node knows, once somebody does.
    async fn controller(&self, asked: usize) -> usize {
        let connection = self.connect(asked).await;
        let log = m::describe_quorum_request::TopicData {
            topic_name: "__cluster_metadata".into(),
            partitions: vec![Default::default()],
        };
        let request = m::DescribeQuorumRequest {
            topics: vec![log],
            ..Default::default()
        };
        let led = async {
            loop {
                let told = connection.call(&request, 2).await.unwrap();
                let topic = told.topics.first();
                let log = topic.and_then(|topic| topic.partitions.first());
                match log.map(|log| usize::try_from(log.leader_id)) {
                    Some(Ok(leader)) if leader > 0 => break leader,
                    _ => pause().await,
                }
            }
        };
        in_time("a controller", led).await
    }

    /// To this node and no other.
    async fn connect(&self, id: usize) -> Connection {
        Connection::connect(&self.address(id)).await.unwrap()
    }

    /// First to this node, then wherever the cluster says.
    async fn client(&self, id: usize) -> Client {
        Client::connect(&[self.address(id)]).await.unwrap()
    }

    /// What the node tells of the cluster and these topics.
    async fn told(&self, id: usize, topics: &[&str]) -> Told {
        Told::new(self.metadata(id, topics).await)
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

    /// Waits until each of these nodes tells what `is_so` accepts, and all the same.
    async fn until_all_tell(
        &self,
        nodes: &[usize],
        topics: &[&str],
        is_so: impl Fn(&Told) -> bool,
    ) -> Told {
        let mut last = Vec::new();
        let agreed = async {
            loop {
                last.clear();
                for id in nodes {
                    last.push(self.told(*id, topics).await);
                }
                if last.iter().all(|told| *told == last[0] && is_so(told)) {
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

/// The nodes that listen there, as they are listed.
fn voters(internal: &[String]) -> Vec<String> {
    let listed = internal.iter().zip(1..);
    listed.map(|(at, id)| format!("{id}@{at}")).collect()
}

/// Nobody else may read it, or nodes complain.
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

/// For whatever a busy machine takes.
const DEADLINE: Duration = Duration::from_secs(60);

/// Between two looks at something that changes by itself.
async fn pause() {
    tokio::time::sleep(Duration::from_millis(10)).await;
}

async fn in_time<T>(what: &str, wait: impl Future<Output = T>) -> T {
    let waited = tokio::time::timeout(DEADLINE, wait).await;
    waited.unwrap_or_else(|_| panic!("not in time: {what}"))
}

/// A node's answer, in an order of its own.
#[derive(Clone, PartialEq, Eq, Debug)]
struct Told {
    cluster_id: Option<String>,
    brokers: BTreeMap<i32, String>,
    /// By topic and partition.
    partitions: BTreeMap<(String, i32), Partition>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
struct Partition {
    leader: i32,
    epoch: i32,
    replicas: Vec<i32>,
    isr: Vec<i32>,
}

impl Told {
    fn new(response: m::MetadataResponse) -> Self {
        let brokers = response.brokers.iter();
        let mut partitions = BTreeMap::new();
        for topic in response.topics {
            let name = topic.name.map_or_else(String::new, |name| name.to_string());
            for partition in topic.partitions {
                let mut isr = partition.isr_nodes;
                isr.sort_unstable();
                let told = Partition {
                    leader: partition.leader_id,
                    epoch: partition.leader_epoch,
                    replicas: partition.replica_nodes,
                    isr,
                };
                partitions.insert((name.clone(), partition.partition_index), told);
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

    /// Whether there are partitions, each led, and with so many replicas in sync.
    fn in_sync(&self, replicas: usize) -> bool {
        let is_so = |p: &Partition| p.leader >= 0 && p.isr.len() == replicas;
        !self.partitions.is_empty() && self.partitions.values().all(is_so)
    }
}
