//! Three nodes of one system as processes on this machine, as their clients see them.
//!
//! What a node is started with is all that differs between Chronik and Kafka. Whether it is ready is
//! asked over sockets, like everything else. Each node's log stays in the run's folder.

mod links;
mod view;

use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use chronik_client::NewTopic;
use rustix::process::{Pid, Signal, kill_process};
use tempfile::TempDir;

use crate::load::connect;
use crate::node::Reserved;
use crate::{Failure, Setup, kafka};
use links::Links;
pub(crate) use view::{Led, Phase, View, Watched, watch_over};

/// The nodes' ids.
pub(crate) const NODES: [i32; 3] = [1, 2, 3];

/// How long anything may take on a busy machine before the run has failed.
const PATIENCE: Duration = Duration::from_secs(120);
/// Between two looks at what the nodes tell.
const LOOK: Duration = Duration::from_millis(10);

/// What the nodes know and nobody else, where they are not on one loopback.
const SECRET: &str = "known to the nodes of an acceptance run";

/// Whose nodes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum System {
    /// Of what is accepted.
    Chronik,
    /// Of a real Kafka.
    Kafka,
}

/// Where nodes listen: each for clients at every other port from the first on, and for the other
/// nodes at the port after that.
#[derive(Debug)]
pub(crate) struct Places {
    pub(crate) hosts: [String; 3],
    pub(crate) port: u16,
}

impl Places {
    fn for_clients(&self) -> Vec<String> {
        self.beginning_at(self.port)
    }

    fn for_nodes(&self) -> Vec<String> {
        self.beginning_at(self.port + 1)
    }

    fn beginning_at(&self, port: u16) -> Vec<String> {
        let hosts = self.hosts.iter().zip([port, port + 2, port + 4]);
        hosts.map(|(host, port)| format!("{host}:{port}")).collect()
    }
}

/// Three nodes, running or not.
#[derive(Debug)]
pub(crate) struct Cluster {
    name: String,
    members: Vec<Member>,
    links: Option<Links>,
    _reserved: Vec<Reserved>,
    _folder: TempDir,
}

#[derive(Debug)]
struct Member {
    id: i32,
    /// Where it serves clients.
    address: String,
    words: Vec<String>,
    environment: Vec<(String, String)>,
    log: PathBuf,
    child: Option<Child>,
}

impl Cluster {
    /// Nodes on empty directories, which are formatted where the system wants that; none is started.
    /// Has to be called within a runtime.
    pub(crate) fn of(setup: &Setup, system: System, name: &str) -> Result<Self, Failure> {
        let reserved = Reserved::row(2 * NODES.len())?;
        let places = Places {
            hosts: NODES.map(|_| "127.0.0.1".to_owned()),
            port: reserved[0].port(),
        };
        Self::at(setup, system, name, &places, reserved)
    }

    /// The same with a machine's network each, so that one can be cut off without a word. Only
    /// where this process has a network of its own, and once at a time for each system.
    pub(crate) fn linked(setup: &Setup, system: System, name: &str) -> Result<Self, Failure> {
        let links = Links::new(system as u8)?;
        let places = Places {
            hosts: NODES.map(|id| links.host(id)),
            port: 9092,
        };
        let mut cluster = Self::at(setup, system, name, &places, Vec::new())?;
        for member in &mut cluster.members {
            let secret = ("CHRONIK_CLUSTER_SECRET".to_owned(), SECRET.to_owned());
            member.environment.push(secret);
        }
        cluster.links = Some(links);
        Ok(cluster)
    }

    fn at(
        setup: &Setup,
        system: System,
        name: &str,
        places: &Places,
        reserved: Vec<Reserved>,
    ) -> Result<Self, Failure> {
        let is_kafka = system == System::Kafka || setup.against_kafka;
        let name = format!("{name}{}", if is_kafka { "-kafka" } else { "" });
        let folder = setup.folder(&name)?;
        let commands = match is_kafka {
            true => kafka::commands(setup, folder.path(), places)?,
            false => commands(setup, folder.path(), places),
        };
        let members = NODES.into_iter().zip(places.for_clients()).zip(commands);
        let members = members.map(|((id, at), words)| Member::new(setup, &name, id, at, words));
        Ok(Self {
            members: members.collect::<Result<_, _>>()?,
            name,
            links: None,
            _reserved: reserved,
            _folder: folder,
        })
    }

    /// What its logs are called, which is another name for each system.
    pub(crate) fn name(&self) -> &str {
        &self.name
    }

    fn member(&mut self, id: i32) -> &mut Member {
        let member = self.members.iter_mut().find(|member| member.id == id);
        member.expect("a cluster has the nodes 1 to 3")
    }

    /// Starts a node and returns at once.
    pub(crate) fn start(&mut self, id: i32) -> Result<(), Failure> {
        let links = self.links.take();
        let started = self.member(id).start(links.as_ref());
        self.links = links;
        started
    }

    pub(crate) fn start_all(&mut self) -> Result<(), Failure> {
        NODES.into_iter().try_for_each(|id| self.start(id))
    }

    /// SIGKILL, and gone when this returns.
    pub(crate) fn kill(&mut self, id: i32) -> Result<(), Failure> {
        self.member(id).kill()
    }

    /// SIGTERM, and gone when this returns.
    pub(crate) fn terminate(&mut self, id: i32) -> Result<(), Failure> {
        self.member(id).terminate()
    }

    /// Nobody hears of a node any more, and it of nobody: its link is cut, or it stands still.
    pub(crate) fn silence(&mut self, id: i32) -> Result<(), Failure> {
        match &self.links {
            Some(links) => links.cut(id),
            None => self.member(id).signal(Signal::STOP),
        }
    }

    /// The end of [`Self::silence`].
    pub(crate) fn unsilence(&mut self, id: i32) -> Result<(), Failure> {
        match &self.links {
            Some(links) => links.mend(id),
            None => self.member(id).signal(Signal::CONT),
        }
    }

    /// Where a node serves clients.
    pub(crate) fn address(&self, id: i32) -> &str {
        let member = self.members.iter().find(|member| member.id == id);
        &member.expect("a cluster has the nodes 1 to 3").address
    }

    /// All addresses, as clients take them.
    pub(crate) fn bootstrap(&self) -> String {
        NODES.map(|id| self.address(id)).join(",")
    }

    /// The processes that run.
    pub(crate) fn pids(&self) -> impl Iterator<Item = u32> {
        let children = self.members.iter().filter_map(|m| m.child.as_ref());
        children.map(Child::id)
    }

    /// What each running node tells, in the order of their ids, once a condition on it holds.
    pub(crate) async fn until(
        &self,
        what: &str,
        holds: impl Fn(&[View]) -> bool,
    ) -> Result<Vec<View>, Failure> {
        let running = || self.members.iter().filter(|m| m.child.is_some());
        let begun = Instant::now();
        loop {
            let mut views = Vec::new();
            for member in running() {
                views.push(View::ask(&member.address).await);
            }
            let told: Result<Vec<View>, Failure> = views.into_iter().collect();
            let last = match told {
                Ok(views) if holds(&views) => return Ok(views),
                last => last,
            };
            if begun.elapsed() > PATIENCE {
                let logs: Vec<_> = running().map(|m| m.log.display().to_string()).collect();
                return Err(Failure::new(format!(
                    "not in {PATIENCE:?}: {what}; the nodes tell {last:?}; their logs: {}",
                    logs.join(", ")
                )));
            }
            tokio::time::sleep(LOOK).await;
        }
    }

    /// Who leads the metadata log.
    pub(crate) async fn controller(&self) -> Result<i32, Failure> {
        view::controller(self.address(NODES[0])).await
    }

    /// Waits until all nodes know each other and every replica is in sync.
    pub(crate) async fn whole(&self) -> Result<Vec<View>, Failure> {
        let is_whole = |views: &[View]| {
            let all = views.len() == NODES.len();
            all && views.iter().all(|view| {
                let is_led = |led: &Led| led.leader.is_some() && led.in_sync == led.replicas;
                view.brokers.len() == NODES.len() && view.partitions.values().all(is_led)
            })
        };
        self.until("every node there and every replica in sync", is_whole)
            .await
    }

    /// Makes a topic with three replicas, of which two have to have a record; every running node
    /// knows it when this returns.
    pub(crate) async fn create(&self, name: &str, partitions: i32) -> Result<(), Failure> {
        let topic = NewTopic {
            name: name.to_owned(),
            partitions: Some(partitions),
            replication_factor: Some(3),
            configs: vec![("min.insync.replicas".to_owned(), "2".to_owned())],
        };
        let client = connect(&self.bootstrap()).await?;
        client.create_topic(&topic).await?;
        self.known(name, partitions).await
    }

    /// Waits until every running node knows a topic with so many partitions.
    pub(crate) async fn known(&self, topic: &str, partitions: i32) -> Result<(), Failure> {
        let last = (topic.to_owned(), partitions - 1);
        let knows = |view: &View| view.partitions.contains_key(&last);
        self.until("every node knows a new topic", |views| {
            views.iter().all(knows)
        })
        .await
        .map(drop)
    }
}

/// The words that start each node of what is accepted.
fn commands(setup: &Setup, folder: &Path, places: &Places) -> Vec<Vec<String>> {
    let binary = setup.chronik().display().to_string();
    let voters = NODES.into_iter().zip(places.for_nodes());
    let voters: Vec<String> = voters.map(|(id, at)| format!("{id}@{at}")).collect();
    let voters = voters.join(",");
    let words = |(id, at): (i32, String)| -> Vec<String> {
        let data = folder.join(format!("node-{id}")).display().to_string();
        let id = id.to_string();
        let given = ["--node-id", &id, "--voters", &voters, "--listen", &at];
        let rest = ["--http", "127.0.0.1:0", "--data-dir", &data];
        let words = [&[binary.as_str(), "start"][..], &given, &rest].concat();
        words.into_iter().map(str::to_owned).collect()
    };
    let nodes = NODES.into_iter().zip(places.for_clients());
    nodes.map(words).collect()
}

impl Member {
    fn new(
        setup: &Setup,
        name: &str,
        id: i32,
        address: String,
        words: Vec<String>,
    ) -> Result<Self, Failure> {
        let logs = setup.work.join("logs");
        std::fs::create_dir_all(&logs).map_err(Failure::io(logs.display()))?;
        Ok(Self {
            id,
            address,
            words,
            environment: Vec::new(),
            log: logs.join(format!("{name}-{id}.log")),
            child: None,
        })
    }

    fn start(&mut self, links: Option<&Links>) -> Result<(), Failure> {
        let log = File::options().create(true).append(true).open(&self.log);
        let log = log.map_err(Failure::io(self.log.display()))?;
        let mut command = match links {
            Some(links) => links.wrap(self.id, &self.words),
            None => Command::new(&self.words[0]),
        };
        if links.is_none() {
            command.args(&self.words[1..]).stdin(Stdio::null());
            command.stdout(log.try_clone().map_err(Failure::io("a log"))?);
        }
        command.envs(self.environment.iter().map(|(key, value)| (key, value)));
        let child = command.stderr(log).spawn();
        let mut child = child.map_err(Failure::io(&self.words[0]))?;
        let connected = links.map_or(Ok(()), |links| links.connect(self.id, &mut child));
        // From here on it is killed with its owner.
        self.child = Some(child);
        connected
    }

    fn running(&mut self) -> Result<&mut Child, Failure> {
        let id = self.id;
        let child = self.child.as_mut();
        child.ok_or_else(|| Failure::new(format!("node {id} does not run")))
    }

    fn signal(&mut self, signal: Signal) -> Result<(), Failure> {
        let pid = Pid::from_child(self.running()?);
        let sent = kill_process(pid, signal);
        sent.map_err(|e| Failure::new(format!("node {} takes no signal: {e}", self.id)))
    }

    fn kill(&mut self) -> Result<(), Failure> {
        let child = self.running()?;
        let killed = child.kill().and_then(|()| child.wait());
        self.child = None;
        killed.map(drop).map_err(Failure::io("a node"))
    }

    fn terminate(&mut self) -> Result<(), Failure> {
        self.signal(Signal::TERM)?;
        let begun = Instant::now();
        while begun.elapsed() < PATIENCE {
            let ended = self.running()?.try_wait();
            if let Some(status) = ended.map_err(Failure::io("a node"))? {
                self.child = None;
                // A virtual machine says which signal ended it.
                return match status.code() {
                    Some(0 | 143) => Ok(()),
                    _ => Err(self.complaint(&format!("left with {status}"))),
                };
            }
            std::thread::sleep(Duration::from_millis(1));
        }
        Err(self.complaint("does not stop"))
    }

    fn complaint(&self, what: &str) -> Failure {
        Failure::new(format!("node {} {what}: {}", self.id, self.log.display()))
    }
}

impl Drop for Member {
    fn drop(&mut self) {
        if self.child.is_some() {
            let _ = self.kill();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nodes_have_an_address_for_clients_and_the_next_port_for_each_other() {
        let places = Places {
            hosts: NODES.map(|id| format!("10.0.0.{id}")),
            port: 9092,
        };
        assert_eq!(
            places.for_clients(),
            ["10.0.0.1:9092", "10.0.0.2:9094", "10.0.0.3:9096"]
        );
        assert_eq!(
            places.for_nodes(),
            ["10.0.0.1:9093", "10.0.0.2:9095", "10.0.0.3:9097"]
        );
    }
}
