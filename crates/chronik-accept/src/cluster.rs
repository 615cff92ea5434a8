//! A cluster of three Chronik or Kafka nodes, run as processes on this machine and observed as a client would observe
//! it.
//!
//! Only the command line of a node differs between Chronik and Kafka. Readiness, like all other state, is queried over
//! sockets. Each node's log is kept in the run's folder.

mod elastic;
mod view;

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use chronik_client::NewTopic;
use chronik_testkit::{Addresses, Launcher, Network, Signal};
use tempfile::TempDir;

use crate::capped_volume::CappedVolume;
use crate::load::connect;
use crate::setup::NODE_TIMEOUT;
use crate::{Failure, Setup, kafka};
pub(crate) use elastic::Elastic;
pub(crate) use view::{PartitionView, Phase, View, WatchResult, watch_metadata};

/// The nodes' ids.
pub(crate) const NODES: [i32; 3] = [1, 2, 3];

/// How long any wait may take on a busy machine before the run fails.
const WAIT_LIMIT: Duration = Duration::from_secs(120);
/// The interval at which the nodes' metadata is polled.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// The shared cluster secret, which the nodes need when they are not all on the same loopback interface.
const SECRET: &str = "known to the nodes of an acceptance run";

/// The software that a cluster's nodes run.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum System {
    /// The Chronik binary under test.
    Chronik,
    /// Apache Kafka.
    Kafka,
}

/// Where the nodes keep their data.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Disk {
    Shared,
    Volumes,
}

/// Three nodes, each of which may be running or stopped.
#[derive(Debug)]
pub(crate) struct Cluster {
    name: String,
    is_kafka: bool,
    /// The node processes.
    pub(crate) nodes: chronik_testkit::Cluster,
    logs: PathBuf,
    /// Declared here, so that they are unmounted after the nodes have exited and before the folder is removed.
    _volumes: Vec<CappedVolume>,
    folder: TempDir,
}

impl Cluster {
    /// Creates a cluster on empty data directories, which are formatted if the system requires it. No node is started.
    pub(crate) fn of(setup: &Setup, system: System, name: &str) -> Result<Self, Failure> {
        Self::at(setup, system, name, Addresses::loopback(1)?, Disk::Shared)
    }

    /// Like [`Self::of`], but gives each node its own volume with latency.
    pub(crate) fn on_volumes(setup: &Setup, system: System, name: &str) -> Result<Self, Failure> {
        Self::at(setup, system, name, Addresses::loopback(1)?, Disk::Volumes)
    }

    /// Like [`Self::of`], but gives each node its own network namespace, so that links can be cut. This process must
    /// have a private network, and only one cluster of each system can exist at a time.
    pub(crate) fn with_network_namespaces(
        setup: &Setup,
        system: System,
        name: &str,
    ) -> Result<Self, Failure> {
        let addresses = Addresses::in_network(Network::new(system as u8)?);
        let mut cluster = Self::at(setup, system, name, addresses, Disk::Shared)?;
        for id in NODES {
            let launcher = cluster.nodes.launcher_mut(index(id));
            launcher.setting("chronik.cluster.secret", SECRET);
        }
        Ok(cluster)
    }

    fn at(
        setup: &Setup,
        system: System,
        name: &str,
        addresses: Addresses,
        disk: Disk,
    ) -> Result<Self, Failure> {
        let is_kafka = system == System::Kafka || setup.against_kafka;
        let name = format!("{name}{}", if is_kafka { "-kafka" } else { "" });
        let folder = setup.folder(&name)?;
        let mut volumes = Vec::new();
        for id in NODES.into_iter().filter(|_| disk == Disk::Volumes) {
            let dir = format!("{}{id}", if is_kafka { "n" } else { "node-" });
            let volume = CappedVolume::mount_with_latency(setup, folder.path().join(dir))?;
            // A large machine allows this many dirty pages, so that a broker that does not sync never waits.
            volume.limit_dirty_bytes(3000 << 20)?;
            volumes.push(volume);
        }
        let mut nodes = if is_kafka {
            kafka_nodes(setup, addresses, folder.path())?
        } else {
            chronik_testkit::Cluster::of_voters(addresses, setup.chronik(), folder.path())
        };
        let logs = setup.work.join("logs");
        for id in NODES {
            let launcher = nodes.launcher_mut(index(id)).timeout(NODE_TIMEOUT);
            launcher.log_file(logs.join(format!("{name}-{id}.log")));
        }
        Ok(Self {
            name,
            is_kafka,
            nodes,
            logs,
            _volumes: volumes,
            folder,
        })
    }

    /// The prefix of the cluster's log files, which differs between Chronik and Kafka.
    pub(crate) fn name(&self) -> &str {
        &self.name
    }

    /// The folder that has the data directories, each named `node-ID`.
    pub(crate) fn folder(&self) -> &Path {
        self.folder.path()
    }

    /// Sets whether the data directories are kept when the cluster is dropped.
    pub(crate) fn keep_data(&mut self, keeps: bool) {
        self.folder.disable_cleanup(keeps);
    }

    /// Gives a node a setting for its next start.
    pub(crate) fn set(&mut self, id: i32, name: &str, value: &str) {
        let launcher = self.nodes.launcher_mut(index(id));
        if self.is_kafka {
            launcher.args(["--override", &format!("{name}={value}")])
        } else {
            launcher.setting(name, value)
        };
    }

    /// Starts a node without waiting for it to be ready.
    pub(crate) fn start(&mut self, id: i32) -> Result<(), Failure> {
        Ok(self.nodes.spawn(index(id))?)
    }

    pub(crate) fn start_all(&mut self) -> Result<(), Failure> {
        Ok(self.nodes.spawn_all()?)
    }

    /// Sends SIGKILL and waits for the exit.
    pub(crate) fn kill(&mut self, id: i32) -> Result<(), Failure> {
        Ok(self.nodes.take(index(id))?.kill()?)
    }

    /// Sends SIGTERM and waits for a clean exit.
    pub(crate) fn terminate(&mut self, id: i32) -> Result<(), Failure> {
        let mut node = self.nodes.take(index(id))?;
        node.signal(Signal::TERM)?;
        let status = node.wait_exit()?;
        match status.code() {
            // The JVM exits with 128 plus the signal's number.
            Some(0 | 143) => Ok(()),
            _ => Err(Failure::new(format!(
                "node {id} exited with {status}; {}",
                self.log_hint()
            ))),
        }
    }

    /// Makes a node unresponsive. If the nodes have their own network namespaces, the node's link is cut. If they share
    /// the loopback interface, the node's process is paused.
    pub(crate) fn silence(&mut self, id: i32) -> Result<(), Failure> {
        Ok(match &self.nodes.addresses.network {
            Some(network) => network.disconnect(index(id)),
            None => self.nodes.node(index(id))?.signal(Signal::STOP),
        }?)
    }

    /// Undoes [`Self::silence`].
    pub(crate) fn unsilence(&mut self, id: i32) -> Result<(), Failure> {
        Ok(match &self.nodes.addresses.network {
            Some(network) => network.reconnect(index(id)),
            None => self.nodes.node(index(id))?.resume(),
        }?)
    }

    /// The address at which a node serves clients.
    pub(crate) fn address(&self, id: i32) -> &str {
        self.nodes.addresses.kafka_of(index(id))
    }

    /// The addresses of all nodes, as a bootstrap list for clients.
    pub(crate) fn bootstrap(&self) -> String {
        self.nodes.bootstrap()
    }

    /// The process ids of the running nodes.
    pub(crate) fn pids(&self) -> impl Iterator<Item = u32> {
        self.nodes.running().map(|(_, node)| node.pid())
    }

    /// Where the nodes' logs are, for an error message.
    pub(crate) fn log_hint(&self) -> String {
        format!("logs in {}/{}-*.log", self.logs.display(), self.name)
    }

    /// Polls the metadata of each running node until `holds` is true. Returns the nodes' views in node id order.
    pub(crate) async fn until(
        &self,
        what: &str,
        holds: impl Fn(&[View]) -> bool,
    ) -> Result<Vec<View>, Failure> {
        let begun = Instant::now();
        loop {
            let mut views = Vec::new();
            for (id, _) in self.nodes.running() {
                views.push(View::request(self.nodes.addresses.kafka_of(id)).await);
            }
            let responses: Result<Vec<View>, Failure> = views.into_iter().collect();
            let last = match responses {
                Ok(views) if holds(&views) => return Ok(views),
                last => last,
            };
            if begun.elapsed() > WAIT_LIMIT {
                return Err(Failure::new(format!(
                    "timed out after {WAIT_LIMIT:?} waiting for: {what}; last metadata: {last:?}; {}",
                    self.log_hint()
                )));
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Returns the id of the active controller, which leads the metadata log.
    pub(crate) async fn controller(&self) -> Result<i32, Failure> {
        view::controller(self.address(NODES[0])).await
    }

    /// Waits until all nodes know each other and every replica is in sync.
    pub(crate) async fn wait_until_in_sync(&self) -> Result<Vec<View>, Failure> {
        let is_healthy = |views: &[View]| {
            let all = views.len() == NODES.len();
            all && views.iter().all(|view| {
                let is_in_sync = |state: &PartitionView| {
                    state.leader.is_some() && state.in_sync == state.replicas
                };
                view.brokers.len() == NODES.len() && view.partitions.values().all(is_in_sync)
            })
        };
        self.until(
            "all brokers registered and all replicas in sync",
            is_healthy,
        )
        .await
    }

    /// Creates a topic with three replicas and `min.insync.replicas=2`, and waits until every running node knows it.
    pub(crate) async fn create(&self, name: &str, partitions: i32) -> Result<(), Failure> {
        let topic = NewTopic {
            name: name.to_owned(),
            partitions: Some(partitions),
            replication_factor: Some(3),
            configs: vec![("min.insync.replicas".to_owned(), "2".to_owned())],
        };
        let client = connect(&self.bootstrap()).await?;
        client.create_topic(&topic).await?;
        self.wait_for_topic(name, partitions).await
    }

    /// Waits until every running node knows the topic with this number of partitions.
    pub(crate) async fn wait_for_topic(&self, topic: &str, partitions: i32) -> Result<(), Failure> {
        let last = (topic.to_owned(), partitions - 1);
        let knows = |view: &View| view.partitions.contains_key(&last);
        self.until("every node knows a new topic", |views| {
            views.iter().all(knows)
        })
        .await
        .map(drop)
    }
}

/// Converts a node id to the form that the test kit uses.
pub(crate) fn index(id: i32) -> usize {
    id.unsigned_abs() as usize
}

/// Prepares three Kafka nodes on formatted directories.
fn kafka_nodes(
    setup: &Setup,
    addresses: Addresses,
    folder: &Path,
) -> Result<chronik_testkit::Cluster, Failure> {
    // The delete delay is short, so that deleted files are gone before the next run.
    let properties = ["log.segment.delete.delay.ms=100"];
    let hosts = &addresses.hosts;
    let port = addresses.first_port;
    let commands = kafka::commands(setup, folder, hosts, port, &properties)?;
    Ok(chronik_testkit::Cluster::new(addresses, |id| {
        let words = &commands[id - 1];
        let mut launcher = Launcher::foreign(&words[0]);
        launcher.args(&words[1..]);
        launcher
    }))
}
