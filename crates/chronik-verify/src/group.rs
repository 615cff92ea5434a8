//! Members of a consumer group that join, commit and keep working through coordinator failovers.
//!
//! There are three kinds of member. A consuming member reads a [`Workload`], and records its reads and commits. A
//! counting member reads nothing, and only increments and commits its position in each partition. A [`Processor`]
//! commits its offsets in transactions.
//!
//! Upholds invariant I9: a member fails if it does not find the last acknowledged commit of a newly assigned partition.

mod membership;
mod processor;
mod session;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use chronik_client::{Client, ConnectionOptions};
use chronik_types::PartitionId;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::timeout;

use self::membership::Membership;
pub use self::processor::{Processor, ProcessorOptions};
pub(crate) use self::session::SESSION_TIMEOUT;
use self::session::Session;
use crate::{Recorder, Workload};

/// A group on the partitions of one topic.
#[derive(Debug)]
pub struct Group {
    name: String,
    topic: String,
    partitions: u8,
    options: GroupOptions,
    /// The highest acknowledged commit of each partition.
    committed: watch::Sender<BTreeMap<u8, i64>>,
}

/// How the members of a group behave.
#[derive(Clone, Copy, Debug)]
pub struct GroupOptions {
    /// The time between two rounds of commits.
    pub commit_interval: Duration,
    /// Whether consumers record their assignments, for the checker's rules on generations.
    pub records_assignments: bool,
    /// The protocol that the group's [`Member`]s use.
    pub protocol: Protocol,
}

/// How a group assigns its partitions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Protocol {
    /// JoinGroup and SyncGroup, in generations.
    Classic,
    /// ConsumerGroupHeartbeat (KIP-848).
    Consumer,
}

impl Group {
    /// Creates a group without members.
    pub fn new(name: &str, topic: &str, partitions: u8) -> Arc<Self> {
        let options = GroupOptions {
            commit_interval: Duration::from_millis(20),
            records_assignments: false,
            protocol: Protocol::Classic,
        };
        Self::with_options(name, topic, partitions, options)
    }

    /// Like [`Self::new`], but with the given options.
    pub fn with_options(
        name: &str,
        topic: &str,
        partitions: u8,
        options: GroupOptions,
    ) -> Arc<Self> {
        Arc::new(Self {
            name: name.to_owned(),
            topic: topic.to_owned(),
            partitions,
            options,
            committed: watch::Sender::default(),
        })
    }

    /// The group id.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Waits until the group has committed at least these offsets.
    pub async fn wait_for_offsets(&self, offsets: &BTreeMap<u8, i64>) {
        let has_reached = |now: &BTreeMap<u8, i64>| {
            let mut offsets = offsets.iter();
            offsets.all(|(partition, offset)| now.get(partition) >= Some(offset))
        };
        // The sender is in `self`, so the channel stays open.
        let _ = self.committed.subscribe().wait_for(has_reached).await;
    }

    /// Waits for each group to commit the end offsets. Records a violation if a group does not do so within `limit`.
    pub(crate) async fn wait_for_all(
        groups: &[Arc<Self>],
        ends: &BTreeMap<u8, i64>,
        recorder: &Recorder,
        limit: Duration,
    ) {
        // After an anomaly a group may be unable to make progress, so waiting would only delay the result.
        if !recorder.check().is_empty() {
            return;
        }
        for group in groups {
            if timeout(limit, group.wait_for_offsets(ends)).await.is_err() {
                let name = group.name();
                let text = format!("{name} did not commit the end offsets within {limit:?}");
                return recorder.named_violation("stalled group", text);
            }
        }
    }

    /// Waits until every partition has a higher commit than at the time of this call.
    pub async fn wait_for_commits(&self) {
        let mut committed = self.committed.subscribe();
        let before = committed.borrow().clone();
        let has_advanced = |now: &BTreeMap<u8, i64>| {
            (0..self.partitions).all(|partition| before.get(&partition) < now.get(&partition))
        };
        // The sender is in `self`, so the channel stays open.
        let _ = committed.wait_for(has_advanced).await;
    }

    /// Fails unless the cluster returns the last acknowledged commits, or newer ones.
    pub async fn check_offsets(&self, client: &Client) -> Result<(), String> {
        let committed = self.committed.borrow().clone();
        let fetched = client.group_offsets(&self.name).await;
        let fetched = fetched.map_err(|error| error.to_string())?;
        committed.keys().try_for_each(|&partition| {
            let key = (self.topic.clone(), PartitionId::new(partition.into()));
            let found = fetched.get(&key).map_or(-1, |offset| offset.get());
            self.check_offset(partition, found, &committed)
        })
    }

    fn note_commit(&self, partition: u8, offset: i64) {
        self.committed.send_modify(|committed| {
            let highest = committed.entry(partition).or_insert(offset);
            *highest = offset.max(*highest);
        });
    }

    fn check_offset(
        &self,
        partition: u8,
        found: i64,
        committed: &BTreeMap<u8, i64>,
    ) -> Result<(), String> {
        let Self { name, topic, .. } = self;
        match committed.get(&partition).copied().unwrap_or(-1) {
            expected if found >= expected => Ok(()),
            expected => Err(format!(
                "group {name} committed offset {expected} of {topic}-{partition}, but OffsetFetch returns {found}"
            )),
        }
    }
}

/// A member's partitions in one generation.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Assignment {
    /// The generation id.
    pub generation: i32,
    /// The assigned partitions. The set is empty while the member has no coordinator.
    pub partitions: BTreeSet<u8>,
}

/// The client and workload with which a member consumes its partitions.
#[derive(Clone)]
pub struct Consumer {
    /// Fetches the records.
    pub client: Client,
    /// The group's topic and its history.
    pub workload: Workload,
    /// The member's process number in the history.
    pub process: u32,
}

/// A running member.
#[derive(Debug)]
pub struct Member {
    /// The member's current assignment.
    pub assignment: watch::Receiver<Assignment>,
    stop: watch::Sender<bool>,
    task: JoinHandle<Result<(), String>>,
}

impl Member {
    /// Starts a member that commits increasing offsets without consuming. It sends FindCoordinator to these addresses
    /// in turn.
    pub fn start(group: &Arc<Group>, addresses: Vec<String>, options: ConnectionOptions) -> Self {
        Self::spawn(group, addresses, options, None)
    }

    /// Starts a member that consumes, and commits what it has read.
    pub fn start_consuming(
        group: &Arc<Group>,
        addresses: Vec<String>,
        options: ConnectionOptions,
        consumer: Consumer,
    ) -> Self {
        Self::spawn(group, addresses, options, Some(consumer))
    }

    fn spawn(
        group: &Arc<Group>,
        addresses: Vec<String>,
        options: ConnectionOptions,
        consumer: Option<Consumer>,
    ) -> Self {
        let (sender, assignment) = watch::channel(Assignment::default());
        let stop = watch::Sender::new(false);
        let session = Session {
            group: Arc::clone(group),
            membership: Membership::new(group, addresses, options, SESSION_TIMEOUT),
            consumer,
            assignment: sender,
            stop: stop.subscribe(),
        };
        Self {
            assignment,
            stop,
            task: chronik_io::task::spawn(session.run()),
        }
    }

    /// Leaves the group. Fails if the member had stopped on an error.
    pub async fn leave(self) -> Result<(), String> {
        self.stop.send_replace(true);
        self.task.await.map_err(|error| error.to_string())?
    }
}
