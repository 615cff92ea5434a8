//! The processes of a chaos run (three nodes and three clients), and functions that wait for their progress.
//!
//! Every wait ends early when a client reports an anomaly or a node exits unexpectedly.

use std::collections::BTreeMap;
use std::ops::Range;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use chronik_client::{ConfigChange, ConfigTarget, NewTopic, OffsetSpec, Stop};
use chronik_testkit::Signal;
use chronik_types::{ErrorCode, Offset, PartitionId};
use chronik_verify::Reader;
use chronik_verify::history::{Operation, Outcome};

use super::Options;
use super::client::{Client, Library};
use super::ledger::{Ledger, PARTITIONS, RECREATED, STEADY, SharedLedger, TOPICS, TRIMMED};
use super::members::{self, COMMITTING_MEMBERS, SHARE_MEMBERS, group};
use super::processes::{check_running, start_cluster};
use crate::Failure;
use crate::cluster::{Cluster, View};
use crate::load::{connect, in_time};

pub(super) const NODES: [usize; 3] = [1, 2, 3];

/// The process number under which the history records the read-back of a topic.
const FINAL_READER: u32 = 1;

/// The timeout of every wait. A rebalance can wait for the clients' default session timeout of 45 s, and the next fault
/// can cause the same wait again.
pub(super) const WAIT_LIMIT: Duration = Duration::from_secs(150);
/// No fault begins while a record has been outstanding for longer than this. Each coordinator failover restarts the
/// session timeout of a dead group member. An unbroken series of faults could therefore delay a rebalance beyond
/// `WAIT_LIMIT`, even in a correct cluster.
const BACKLOG_AGE_MAX: Duration = Duration::from_secs(15);
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Group settings with short intervals and timeouts. With these settings, members learn of their assignments promptly.
/// Also, if a fault prevents a share consumer from closing cleanly, its partitions and records are released soon.
const GROUP_SETTINGS: [(&str, &str); 8] = [
    ("group.consumer.min.heartbeat.interval.ms", "500"),
    ("group.consumer.heartbeat.interval.ms", "500"),
    ("group.share.min.heartbeat.interval.ms", "500"),
    ("group.share.heartbeat.interval.ms", "500"),
    ("group.share.min.session.timeout.ms", "10000"),
    ("group.share.session.timeout.ms", "10000"),
    ("group.share.min.record.lock.duration.ms", "10000"),
    ("group.share.record.lock.duration.ms", "10000"),
];

/// The running processes.
#[derive(Debug)]
pub(super) struct System {
    clients: Vec<Client>,
    pub(super) cluster: Cluster,
    pub(super) admin: chronik_client::Client,
    pub(super) ledger: SharedLedger,
    started: Instant,
    binary: PathBuf,
}

impl System {
    pub(super) async fn start(options: &Options, seed: u64) -> Result<Self, Failure> {
        let started = Instant::now();
        let lake = format!("file://{}/lake", options.work.display());
        let table_settings = [
            ("chronik.table.url", lake.as_str()),
            ("log.cleaner.backoff.ms", "300"),
        ];
        let cluster =
            start_cluster(options, &[&GROUP_SETTINGS[..], &table_settings].concat()).await?;
        let bootstrap = cluster.bootstrap();
        let mut system = Self {
            clients: Vec::new(),
            cluster,
            admin: connect(&bootstrap).await?,
            ledger: SharedLedger::new(Ledger::new(started)),
            started,
            binary: options.binary.clone(),
        };
        system.wait_healthy().await?;
        for topic in TOPICS {
            system.create_topic(topic).await?;
        }
        for library in Library::ALL {
            let share_group = ConfigTarget::Group(group(library, SHARE_MEMBERS[0]));
            let from_start = [ConfigChange::Set(
                "share.auto.offset.reset".to_owned(),
                "earliest".to_owned(),
            )];
            system
                .admin
                .alter_configs(&share_group, &from_start)
                .await?;
            let client = Client::start(library, options, &bootstrap, &system.ledger, seed)?;
            for member in members::of(library) {
                client.command(members::start_command(library, member));
            }
            system.clients.push(client);
        }
        Ok(system)
    }

    /// Kills the clients, and returns the ledger as it was before they were killed.
    pub(super) fn stop(self) -> (Ledger, Cluster) {
        let ledger = std::mem::replace(&mut *self.ledger.lock(), Ledger::new(self.started));
        (ledger, self.cluster)
    }

    pub(super) fn elapsed(&self) -> Duration {
        self.started.elapsed()
    }

    pub(super) fn data_dir(&self, node: usize) -> PathBuf {
        self.cluster.folder().join(format!("node-{node}"))
    }

    pub(super) fn kill(&mut self, nodes: &[usize]) -> Result<(), Failure> {
        self.check()?;
        for node in nodes {
            self.cluster.nodes.take(*node)?.kill()?;
        }
        Ok(())
    }

    /// Sends SIGTERM to the nodes at once; each must exit with 0.
    pub(super) fn terminate(&mut self, nodes: &[usize]) -> Result<(), Failure> {
        for node in nodes {
            self.cluster.nodes.node(*node)?.signal(Signal::TERM)?;
        }
        for node in nodes {
            let status = self.cluster.nodes.take(*node)?.wait_exit()?;
            if !status.success() {
                let text = format!("node {node} ended with {status} after SIGTERM");
                return Err(Failure::new(text));
            }
        }
        Ok(())
    }

    /// Starts the nodes at once, and waits until they are ready.
    pub(super) fn start_nodes(&mut self, nodes: &[usize]) -> Result<(), Failure> {
        for node in nodes {
            self.cluster.nodes.spawn(*node)?;
        }
        for node in nodes {
            self.cluster.nodes.node_mut(*node)?.wait_ready()?;
        }
        Ok(())
    }

    pub(super) fn command_all(&self, line: &str) {
        for client in &self.clients {
            client.command(line.to_owned());
        }
    }

    /// Starts this member in every library.
    pub(super) fn join(&self, member: u32) {
        for client in &self.clients {
            self.ledger.lock().joining(client.library, member);
            client.command(members::start_command(client.library, member));
        }
    }

    /// Closes this member in every library.
    pub(super) async fn leave(&mut self, member: u32) -> Result<(), Failure> {
        self.command_all(&format!("leave {member}"));
        for library in Library::ALL {
            let has_left = |ledger: &Ledger| ledger.work(library).left.contains(&member);
            let what = format!("member {member} of {library} to close");
            self.wait_for_ledger(&what, has_left).await?;
        }
        Ok(())
    }

    /// Creates a topic and waits until every running node knows it.
    pub(super) async fn create_topic(&mut self, name: &str) -> Result<(), Failure> {
        let topic = NewTopic {
            name: name.to_owned(),
            partitions: Some(PARTITIONS),
            replication_factor: Some(3),
            configs: vec![("min.insync.replicas".to_owned(), "2".to_owned())],
        };
        match self.admin.create_topic(&topic).await {
            // TOPIC_ALREADY_EXISTS is accepted, because a retry finds the topic that the first attempt created.
            Err(error) if error.code() != Some(ErrorCode::TopicAlreadyExists) => Err(error.into()),
            _ => self.wait_for_topic(name, true).await,
        }
    }

    /// Waits until the metadata of every running node has the topic or, if `exists` is false, no longer has it.
    async fn wait_for_topic(&mut self, name: &str, exists: bool) -> Result<(), Failure> {
        let first = (name.to_owned(), 0);
        let all_agree = async |system: &Self| {
            for (id, _) in system.cluster.nodes.running() {
                let view = View::request(system.cluster.nodes.addresses.kafka_of(id)).await;
                if !view.is_ok_and(|view| view.partitions.contains_key(&first) == exists) {
                    return Ok(false);
                }
            }
            Ok(true)
        };
        let change = if exists { "creation" } else { "deletion" };
        let what = format!("every node to apply the {change} of {name}");
        self.wait_for(&what, all_agree).await
    }

    /// Waits until `chronik cluster status` finds the cluster healthy.
    pub(super) async fn wait_healthy(&mut self) -> Result<(), Failure> {
        let deadline = Instant::now() + WAIT_LIMIT;
        loop {
            self.check()?;
            match self
                .cluster
                .nodes
                .wait_healthy(&self.binary, Duration::from_secs(5))
            {
                Ok(_) => return Ok(()),
                Err(last) if Instant::now() > deadline => {
                    let text = format!("timed out after {WAIT_LIMIT:?}; the last check: {last}");
                    return Err(Failure::new(text));
                }
                Err(_) => tokio::time::sleep(POLL_INTERVAL).await,
            }
        }
    }

    /// Waits until every member has received a record.
    pub(super) async fn wait_for_every_client(&mut self) -> Result<(), Failure> {
        for library in Library::ALL {
            let all_read =
                |ledger: &Ledger| ledger.work(library).read.len() == members::of(library).count();
            let what = format!("every member of {library} to receive a record");
            self.wait_for_ledger(&what, all_read).await?;
        }
        Ok(())
    }

    /// Waits until the clients have recovered from all but the most recent faults.
    pub(super) async fn wait_for_backlog(&mut self) -> Result<(), Failure> {
        let is_recent = |ledger: &Ledger| ledger.backlog_age() < BACKLOG_AGE_MAX;
        self.wait_for_ledger("the clients to catch up", is_recent)
            .await
    }

    /// Deletes a topic and waits until every running node has applied the deletion.
    pub(super) async fn delete_topic(&mut self, name: &str) -> Result<(), Failure> {
        let unknown = Some(ErrorCode::UnknownTopicOrPartition);
        match self.admin.delete_topic(name).await {
            // UNKNOWN_TOPIC_OR_PARTITION is accepted, because a retry does not find the topic that the first attempt
            // deleted.
            Err(error) if error.code() != unknown => Err(error.into()),
            _ => self.wait_for_topic(name, false).await,
        }
    }

    /// Waits until every producer gets a new acknowledgement in each topic, pauses sending to the topics, and waits
    /// until none of their records is outstanding.
    pub(super) async fn drain(&mut self, topics: &[&str]) -> Result<(), Failure> {
        let acked = |ledger: &Ledger, (library, topic): (Library, &str)| {
            ledger.work(library).acked.get(topic).copied()
        };
        let mut before = Vec::new();
        for library in Library::ALL {
            let ledger = self.ledger.lock();
            let pairs = topics.iter().map(|topic| (library, *topic));
            before.extend(pairs.map(|pair| (pair, acked(&ledger, pair))));
        }
        for (pair @ (library, topic), count) in before {
            let what = format!("{library} to write to {topic}");
            self.wait_for_ledger(&what, |ledger| acked(ledger, pair) > count)
                .await?;
        }
        for topic in topics {
            self.ledger.lock().set_paused(topic, true);
        }
        let is_drained = |ledger: &Ledger| topics.iter().all(|topic| ledger.is_drained(topic));
        self.wait_for_ledger("the outstanding records", is_drained)
            .await
    }

    /// Reads a drained topic again and adds the reads to its history. This reveals records that the leaders lost after
    /// the groups had read them. Returns each partition's offset range.
    pub(super) async fn read_back(
        &self,
        topic: &str,
    ) -> Result<BTreeMap<PartitionId, Range<Offset>>, Failure> {
        let workload = self.ledger.lock().workload(topic);
        let recorder = &workload.recorder;
        let client = connect(&self.cluster.nodes.bootstrap()).await?;
        let partitions = workload.partitions();
        let latest: Vec<_> = partitions.map(|id| (id, OffsetSpec::Latest)).collect();
        let invoked = recorder.stamp();
        let mut ranges = BTreeMap::new();
        for (id, listed) in client.list_offsets(topic, &latest).await? {
            let listed = listed.ok_or_else(|| Failure::new(format!("{topic}-{id} has no end")))?;
            let log_end = Operation::LogEnd {
                at: workload.at(id),
                offset: Some(listed.offset.get().unsigned_abs()),
            };
            recorder.ended(FINAL_READER, invoked, Outcome::Ok, log_end);
            let start = self.ledger.lock().log_start(topic, id.get());
            ranges.insert(id, Offset::new(start.cast_signed())..listed.offset);
        }
        let reads = ranges.iter();
        let reads = reads.map(|(id, range)| (*id, range.start, Stop::Offset(range.end)));
        let reader = Reader::open(client, &workload, FINAL_READER, reads.collect()).await?;
        in_time(&format!("the records of {topic}"), reader.finish()).await?;
        Ok(ranges)
    }

    /// Records the current committed offsets. From now on, no member may resume below them.
    pub(super) async fn sample_commits(&self) -> Result<(), Failure> {
        for (library, member) in committing_members() {
            let group = group(library, member);
            let offsets = self.admin.group_offsets(&group).await?;
            let mut ledger = self.ledger.lock();
            for ((topic, partition), offset) in offsets {
                let offset = offset.get().unsigned_abs();
                ledger.committed(library, member, (&topic, partition.get()), offset);
            }
        }
        Ok(())
    }

    /// Checks, after the last fault, that every producer can still write, that every group receives all records and
    /// commits the end offsets of `STEADY`, and that the logs still have every record.
    pub(super) async fn verify_end(&mut self) -> Result<(), Failure> {
        self.drain(&TOPICS).await?;
        self.read_back(TRIMMED).await?;
        self.read_back(RECREATED).await?;
        let ranges = self.read_back(STEADY).await?;
        for (library, member) in committing_members() {
            let group = group(library, member);
            let has_committed = async |system: &Self| {
                let offsets = system.admin.group_offsets(&group).await?;
                Ok(ranges.iter().all(|(id, range)| {
                    let committed = offsets.get(&(STEADY.to_owned(), *id));
                    committed.copied().unwrap_or(Offset::ZERO) == range.end
                }))
            };
            let what = format!("the group {group} to commit the end of {STEADY}");
            self.wait_for(&what, has_committed).await?;
        }
        self.check()
    }

    pub(super) async fn wait_for(
        &mut self,
        what: &str,
        holds: impl AsyncFn(&Self) -> Result<bool, Failure>,
    ) -> Result<(), Failure> {
        let deadline = Instant::now() + WAIT_LIMIT;
        while !holds(self).await? {
            self.check()?;
            if Instant::now() > deadline {
                let text = format!("timed out after {WAIT_LIMIT:?} waiting for {what}");
                return Err(Failure::new(text));
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    pub(super) async fn wait_for_ledger(
        &mut self,
        what: &str,
        holds: impl Fn(&Ledger) -> bool,
    ) -> Result<(), Failure> {
        let holds = async |system: &Self| Ok(holds(&system.ledger.lock()));
        self.wait_for(what, holds).await
    }

    fn check(&mut self) -> Result<(), Failure> {
        let programs = self.clients.iter_mut().map(|client| &mut client.program);
        check_running(&mut self.cluster, programs)?;
        self.ledger.lock().check_progress(WAIT_LIMIT)
    }
}

/// For every library, one member of each group that commits offsets for `STEADY` and `TRIMMED`.
fn committing_members() -> impl Iterator<Item = (Library, u32)> {
    let of_library = |library| COMMITTING_MEMBERS.map(|member| (library, member));
    Library::ALL.into_iter().flat_map(of_library)
}
