//! Monitors this node's disk and its links to other nodes. A node with a fault in either is made to step aside: it
//! gives up leaderships and leaves ISRs where other replicas can take over (decision 0059).
//!
//! | module | job |
//! |---|---|
//! | `disk` | tests this node's disk, and compares it with the disks of its peers |
//! | `probes`, `wire` | test every link, and carry the reports |
//! | `commits` | samples how long this node's partitions wait for each follower |
//! | `monitor` | keeps the samples and reports, and passes them to the supervisor |
//! | `remedy` | on the controller, writes the assessment to the metadata |
//! | `findings` | feeds the status and the metrics |
//!
//! Out of scope: the decisions (`chronik-replication`), the choice of the controller's successor
//! (`metadata/successor.rs`), and redirecting clients to other nodes (`api/steering.rs`).

mod commits;
mod disk;
mod findings;
mod monitor;
mod probes;
mod remedy;
mod wire;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use chronik_io::sync::Mutex;
use chronik_raft::RaftNode;
use chronik_replication::health::steering::{CutOff, Others, RecentCloses};
use chronik_replication::health::{Assessment, SAMPLE_INTERVAL};
use chronik_settings::SessionTiming;
use chronik_types::codec::DecodeError;
use chronik_types::{Instant, LinkFailure, NodeId, Offset};

use self::commits::Commits;
use self::disk::DiskHealth;
use self::monitor::Monitor;
use self::probes::Probes;
use self::wire::Report;
use crate::broker::Broker;
use crate::replica::replication::TopicIdPartition;

/// This node's view of the cluster's health.
pub(crate) struct ClusterHealth {
    node: Arc<Broker>,
    pub(crate) disk: DiskHealth,
    monitor: Mutex<Monitor>,
    commits: Mutex<Commits>,
    pub(crate) recent_closes: Mutex<RecentCloses>,
}

impl ClusterHealth {
    pub(crate) fn new(node: Arc<Broker>) -> Self {
        Self {
            disk: DiskHealth::new(Arc::clone(&node)),
            node,
            monitor: Mutex::default(),
            commits: Mutex::default(),
            recent_closes: Mutex::default(),
        }
    }

    /// Returns the brokers that have had a repeated fault within `span`. If these brokers got their leaderships back,
    /// they would probably lose them again.
    pub(crate) fn relapsing(&self, span: Duration) -> Vec<NodeId> {
        if !self
            .node
            .in_force(&self.node.image())
            .settings
            .may_step_aside()
        {
            return Vec::new();
        }
        self.monitor
            .lock()
            .supervisor
            .relapsing(self.node.env.clock.now(), span)
    }

    /// Returns `Some` while this node is cut off from the metadata and redirects its clients to other nodes.
    pub(crate) fn steering(&self) -> Option<CutOff> {
        let since = self.node.health.cut_off_since()?;
        if !self
            .node
            .in_force(&self.node.image())
            .settings
            .may_step_aside()
        {
            return None;
        }
        let monitor = self.monitor.lock();
        let failures = || monitor.peers.values().map(monitor::Peer::failure);
        let is_silent = |failure: Option<LinkFailure>| {
            failure.is_some_and(|failure| failure != LinkFailure::Refused)
        };
        let others = if !failures().any(is_silent)
            && failures().flatten().count() * 2 > monitor.peers.len()
        {
            Others::Down
        } else if failures().any(is_silent) && failures().any(|failure| failure.is_none()) {
            Others::SomeRespond
        } else {
            Others::Silent
        };
        Some(CutOff { since, others })
    }

    /// Whether commits are stalled on a partition that this node leads. They are stalled if the partition had
    /// uncommitted records in the last two samples and its high watermark has not moved.
    pub(crate) fn is_commit_stalled(
        &self,
        key: TopicIdPartition,
        uncommitted_from: Option<Offset>,
    ) -> bool {
        let known = self.commits.lock().uncommitted.get(&key).copied();
        known.is_some_and(|(offset, since)| {
            Some(offset) == uncommitted_from
                && self.node.env.clock.now().since(since) >= SAMPLE_INTERVAL
        })
    }

    /// Responds to a peer's probe.
    pub(crate) fn respond(&self, peer: NodeId, body: &[u8]) -> Result<Bytes, DecodeError> {
        let report = Report::decode(body)?;
        let mut monitor = self.monitor.lock();
        monitor.receive(self.node.env.clock.now(), peer, report);
        Ok(monitor.report.encode(0))
    }

    /// Runs the health checks. Never returns.
    pub(crate) async fn run(self: Arc<Self>, raft: RaftNode, timing: SessionTiming) {
        // With the default session timeout, the disk is probed once a second.
        let disk_probe_interval = timing.stall_max / 7;
        tokio::join!(
            biased;
            self.disk.run(disk_probe_interval),
            self.watch(&raft, timing.timeout),
            remedy::run(&self.node, &raft),
        );
    }

    async fn watch(self: &Arc<Self>, raft: &RaftNode, session: Duration) {
        let node = &self.node;
        let clock = &self.node.env.clock;
        // Read the metadata image directly from Raft, because a slow disk delays the image that the node publishes.
        let mut images = raft.image();
        // Wait until there is a second broker, or a fault to clear from the metadata. Until then, a single node has
        // nothing to monitor.
        let has_work = images.wait_for(|image| {
            image.brokers().nth(1).is_some() || image.brokers().any(|broker| broker.has_fault())
        });
        drop(has_work.await);
        let mut probes = Probes::new(session);
        let mut due = clock.now();
        loop {
            tokio::select! {
                biased;
                () = clock.sleep_until(due) => {}
                Ok(()) = images.changed() => {
                    let brokers = monitor::broker_states(&images.borrow());
                    self.monitor.lock().supervisor.follow(clock.now(), &brokers);
                    continue;
                }
            }
            let image = Arc::clone(&images.borrow());
            probes.follow(self, &image);
            let now = clock.now();
            let commits = self.commits.lock().sample(node, now);
            let sample = monitor::Sample {
                now,
                late: now.since(due),
                session,
                quorum: raft.metrics(),
                commits,
                disk_fault: self.disk.fault(),
            };
            let outcome = self.monitor.lock().record(node, &image, &sample);
            node.assessment.send_if_modified(|assessment| {
                *assessment = outcome.assessment;
                // Subscribers are not woken while the cluster is healthy.
                *assessment != Assessment::default()
                    || image.brokers().any(|broker| broker.has_fault())
            });
            self.set_cut_off(outcome.is_cut_off, now);
            due = clock.now() + SAMPLE_INTERVAL;
        }
    }

    fn set_cut_off(&self, is_cut_off: bool, now: Instant) {
        if self.node.health.cut_off_since().is_some() == is_cut_off {
            return;
        }
        self.node
            .health
            .set_cut_off_since(is_cut_off.then_some(now));
        if is_cut_off {
            tracing::info!(
                event = "cut_off",
                "this node gets no metadata and may have been replaced; it keeps serving reads, and sends clients \
                 that wait to other nodes"
            );
        } else {
            tracing::info!(event = "cut_off_ended", "this node gets metadata again");
        }
    }
}
