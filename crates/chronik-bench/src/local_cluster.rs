//! Three Chronik nodes on the loopback interface, for a failover that needs no set-up.
//!
//! The nodes run with default settings. Dropping the cluster kills them and removes their data.

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use chronik_client::{Client, ClientOptions};
use chronik_io::Rng;
use chronik_types::NodeId;
use tokio::net::TcpSocket;

use crate::failover::KillOnDrop;

const NODES: [i32; 3] = [1, 2, 3];
const POLL_INTERVAL: Duration = Duration::from_millis(20);
const READY: &str = "event=\"ready\"";

/// A running cluster.
#[derive(Debug)]
pub struct LocalCluster {
    /// The nodes' addresses for clients.
    bootstrap: Vec<String>,
    nodes: BTreeMap<NodeId, KillOnDrop>,
    directory: PathBuf,
    /// Bound sockets that keep the kernel from assigning the nodes' ports to other sockets.
    reserved: Vec<TcpSocket>,
}

impl LocalCluster {
    /// Starts the nodes from `binary` in a new directory below `parent`, and waits until they are ready.
    pub async fn start(binary: &Path, parent: &Path, timeout: Duration) -> Result<Self, String> {
        let name = format!("chronik-bench-{:012x}", Rng::from_entropy().below(1 << 48));
        let directory = parent.join(name);
        std::fs::create_dir(&directory)
            .map_err(|error| format!("cannot create {}: {error}", directory.display()))?;
        let mut cluster = Self {
            bootstrap: Vec::new(),
            nodes: BTreeMap::new(),
            directory,
            reserved: Vec::new(),
        };
        cluster
            .spawn(binary)
            .map_err(|error| format!("cannot start a local cluster: {error}"))?;
        let deadline = Instant::now() + timeout;
        while let Some(waiting) = cluster.node_not_ready()? {
            if Instant::now() > deadline {
                return Err(cluster.failure(waiting, &format!("is not ready after {timeout:?}")));
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Ok(cluster)
    }

    /// Returns a client whose metadata lists all nodes. Connecting may take several attempts, because a node can be
    /// ready before it knows about the last node that joined.
    pub async fn connect(&self, options: ClientOptions) -> Result<Client, String> {
        let deadline = Instant::now() + options.patience;
        while Instant::now() < deadline {
            let client = Client::connect_with(&self.bootstrap, options.clone()).await;
            let client = client.map_err(|error| error.to_string())?;
            if client.cluster().brokers.len() == NODES.len() {
                return Ok(client);
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Err("the nodes of the local cluster do not all register".to_owned())
    }

    /// Sends SIGKILL to a node.
    pub(crate) fn kill(&mut self, node: NodeId) -> Result<(), String> {
        let process = self.nodes.get_mut(&node);
        let process = process.ok_or_else(|| format!("the local cluster has no node {node}"))?;
        process
            .0
            .kill()
            .map_err(|error| format!("cannot kill node {node}: {error}"))
    }

    fn spawn(&mut self, binary: &Path) -> io::Result<()> {
        let mut voters = Vec::new();
        for id in NODES {
            voters.push(format!("{id}@{}", self.reserve_port()?));
        }
        for id in NODES.map(NodeId::new) {
            let address = self.reserve_port()?.to_string();
            let child = Command::new(binary)
                .args([
                    "start",
                    "--node-id",
                    &id.to_string(),
                    "--voters",
                    &voters.join(","),
                ])
                .args(["--listen", &address, "--http", "127.0.0.1:0", "--data-dir"])
                .arg(self.directory.join(format!("node-{id}")))
                // The environment is cleared, because the user's variables may be meant for a node outside this
                // benchmark.
                .env_clear()
                .stdin(Stdio::null())
                .stdout(Stdio::null())
                .stderr(File::create(self.log_path(id))?)
                .spawn()?;
            self.nodes.insert(id, KillOnDrop(child));
            self.bootstrap.push(address);
        }
        Ok(())
    }

    /// Reserves a free port by binding a socket that does not listen. SO_REUSEADDR is set after the bind, so that the
    /// node can still listen on the port.
    fn reserve_port(&mut self) -> io::Result<SocketAddr> {
        let socket = TcpSocket::new_v4()?;
        socket.bind((Ipv4Addr::LOCALHOST, 0).into())?;
        socket.set_reuseaddr(true)?;
        let address = socket.local_addr()?;
        self.reserved.push(socket);
        Ok(address)
    }

    fn node_not_ready(&mut self) -> Result<Option<NodeId>, String> {
        let mut nodes = self.nodes.iter_mut();
        let exited = nodes.find_map(|(id, node)| Some((*id, node.0.try_wait().ok()??)));
        if let Some((id, status)) = exited {
            return Err(self.failure(id, &format!("stopped ({status})")));
        }
        Ok(self
            .nodes
            .keys()
            .copied()
            .find(|id| !self.log(*id).contains(READY)))
    }

    fn failure(&self, node: NodeId, what: &str) -> String {
        let log = self.log(node);
        let last = log.lines().next_back().unwrap_or("its log is empty");
        format!("node {node} of the local cluster {what}: {last}")
    }

    fn log(&self, node: NodeId) -> String {
        std::fs::read_to_string(self.log_path(node)).unwrap_or_default()
    }

    fn log_path(&self, node: NodeId) -> PathBuf {
        self.directory.join(format!("node-{node}.log"))
    }
}

impl Drop for LocalCluster {
    fn drop(&mut self) {
        self.nodes.clear();
        // A failure to remove the directory is ignored. If the directory remains, its name shows that the benchmark
        // created it.
        let _ = std::fs::remove_dir_all(&self.directory);
    }
}
