//! One node's view of the cluster metadata, and a watcher that checks whether the views of all nodes agree.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use chronik_client::{Connection, ConnectionOptions};
use chronik_protocol::generated::metadata_response::MetadataResponseBroker;
use chronik_protocol::generated::{
    DescribeQuorumRequest, MetadataRequest, MetadataResponse, describe_quorum_request,
};
use tokio::sync::watch;

use crate::Failure;
use crate::requests::metadata_request;

/// The newest Metadata version that identifies topics by name alone.
const METADATA: i16 = 9;
const DESCRIBE_QUORUM: i16 = 0;
/// The timeout for a node's response. A node that times out is left out of a sample, and does not count as disagreeing.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);
/// The interval between two samples of the watcher.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(20);
/// How long after a change the nodes may take to return the same metadata.
const AGREE_MAX: Duration = Duration::from_secs(1);

/// The brokers, topics and leaders in one node's Metadata response.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct View {
    pub(crate) brokers: BTreeMap<i32, String>,
    /// The partitions, by topic name and partition index.
    pub(crate) partitions: BTreeMap<(String, i32), PartitionView>,
}

/// A partition's leader, and the sizes of its replica set and ISR.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct PartitionView {
    pub(crate) leader: Option<i32>,
    pub(crate) replicas: usize,
    pub(crate) in_sync: usize,
}

impl View {
    /// Requests the metadata of all topics from a node, over a new connection.
    pub(crate) async fn request(address: &str) -> Result<Self, Failure> {
        Self::request_over(&connect(address).await?).await
    }

    /// Requests the metadata of one topic from a node, over a new connection.
    pub(crate) async fn of_topic(address: &str, topic: &str) -> Result<Self, Failure> {
        let connection = connect(address).await?;
        let request = metadata_request(topic);
        Ok(Self::of(&connection.call(&request, METADATA).await?))
    }

    async fn request_over(connection: &Connection) -> Result<Self, Failure> {
        let everything = MetadataRequest {
            topics: None,
            ..MetadataRequest::default()
        };
        Ok(Self::of(&connection.call(&everything, METADATA).await?))
    }

    fn of(response: &MetadataResponse) -> Self {
        let known = |id: i32| (id >= 0).then_some(id);
        let broker = |b: &MetadataResponseBroker| (b.node_id, format!("{}:{}", b.host, b.port));
        let mut partitions = BTreeMap::new();
        for topic in &response.topics {
            let name = topic.name.as_ref().map_or("", |name| name);
            for partition in &topic.partitions {
                let state = PartitionView {
                    leader: known(partition.leader_id),
                    replicas: partition.replica_nodes.len(),
                    in_sync: partition.isr_nodes.len(),
                };
                partitions.insert((name.to_owned(), partition.partition_index), state);
            }
        }
        Self {
            brokers: response.brokers.iter().map(broker).collect(),
            partitions,
        }
    }

    /// Returns the leader of a partition, if it has one.
    pub(crate) fn leader(&self, topic: &str, partition: i32) -> Option<i32> {
        self.partitions.get(&(topic.to_owned(), partition))?.leader
    }

    /// Returns the part of the view that all nodes must agree on: brokers and leaders. The ISR is left out, because it
    /// may change at any moment.
    fn agreed(&self) -> BrokersAndLeaders {
        let leader = |(at, state): (&(String, i32), &PartitionView)| (at.clone(), state.leader);
        (
            self.brokers.clone(),
            self.partitions.iter().map(leader).collect(),
        )
    }
}

type BrokersAndLeaders = (BTreeMap<i32, String>, BTreeMap<(String, i32), Option<i32>>);

/// Returns the leader of the metadata log, according to the node at `address`.
pub(super) async fn controller(address: &str) -> Result<i32, Failure> {
    let log = describe_quorum_request::TopicData {
        topic_name: "__cluster_metadata".into(),
        partitions: vec![describe_quorum_request::PartitionData::default()],
    };
    let request = DescribeQuorumRequest {
        topics: vec![log],
        ..Default::default()
    };
    let connection = connect(address).await?;
    let response = connection.call(&request, DESCRIBE_QUORUM).await?;
    let partition = response
        .topics
        .first()
        .and_then(|topic| topic.partitions.first());
    let leader = partition.map(|partition| partition.leader_id);
    let leader = leader.filter(|leader| *leader >= 0);
    leader.ok_or_else(|| Failure::new(format!("the metadata log has no leader: {response:?}")))
}

async fn connect(address: &str) -> Result<Connection, Failure> {
    let options = ConnectionOptions {
        connect_timeout: RESPONSE_TIMEOUT,
        request_timeout: RESPONSE_TIMEOUT,
        ..ConnectionOptions::default()
    };
    Ok(Connection::connect_with(address, options).await?)
}

/// What the test is currently doing to the watched cluster.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Phase {
    /// A slow operation, such as a node start, is in progress. Nodes must agree within [`AGREE_MAX`] of the last
    /// change: a node returned different metadata, or started or stopped responding.
    Busy,
    /// The cluster has been left alone since `since`. Nodes must agree within [`AGREE_MAX`] of that time, and later
    /// changes do not extend the deadline.
    Quiet { since: Instant },
    /// The watcher must stop.
    Over,
}

impl Phase {
    /// Whether the nodes must agree in a sample that begins at `now`. `changed` is when any node's view last changed.
    fn must_agree(self, changed: Instant, now: Instant) -> bool {
        let since = match self {
            Self::Quiet { since } => since,
            Self::Busy | Self::Over => changed,
        };
        now.saturating_duration_since(since) > AGREE_MAX
    }
}

/// What the watcher observed.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct WatchResult {
    /// The number of samples in which at least two nodes responded and were required to agree.
    pub(crate) samples: usize,
    /// `differing` counts the samples in which the nodes disagreed, and `first` describes the first of them.
    pub(crate) differing: usize,
    pub(crate) first: Option<String>,
    /// How often a node's view changed.
    pub(crate) changes: usize,
}

/// Polls the metadata of all nodes and compares it, until the phase is `Phase::Over`.
pub(crate) async fn watch_metadata(
    addresses: Vec<String>,
    phase: watch::Receiver<Phase>,
) -> WatchResult {
    let mut pollers: Vec<NodePoller> = addresses.into_iter().map(NodePoller::new).collect();
    let mut watched = WatchResult::default();
    let mut changed = Instant::now();
    loop {
        let during = *phase.borrow();
        let begun = Instant::now();
        if during == Phase::Over {
            return watched;
        }
        let mut views = Vec::new();
        for poller in &mut pollers {
            let (is_new, agreed) = poller.poll().await;
            if is_new {
                watched.changes += 1;
                changed = Instant::now();
            }
            views.extend(agreed.map(|agreed| (poller.address.clone(), agreed)));
        }
        // A sample is discarded if the phase changed meanwhile, because only the nodes polled last may have seen the
        // new operation.
        if *phase.borrow() == during && during.must_agree(changed, begun) {
            watched.add_sample(&views);
        }
        tokio::time::sleep(SAMPLE_INTERVAL.saturating_sub(begun.elapsed())).await;
    }
}

impl WatchResult {
    /// Adds up the results of several watchers.
    pub(crate) fn total(watches: Vec<Self>) -> Self {
        let mut total = Self::default();
        for one in watches {
            total.samples += one.samples;
            total.differing += one.differing;
            total.changes += one.changes;
            total.first = total.first.or(one.first);
        }
        total
    }

    /// Describes in how many samples the nodes disagreed.
    pub(crate) fn summary(&self) -> String {
        let Self {
            samples,
            differing,
            changes,
            ..
        } = self;
        format!("{differing} of {samples}, {changes} changes")
    }

    fn add_sample(&mut self, views: &[(String, BrokersAndLeaders)]) {
        if views.len() < 2 {
            return;
        }
        self.samples += 1;
        let different: BTreeSet<_> = views.iter().map(|(_, agreed)| agreed).collect();
        if different.len() > 1 {
            self.differing += 1;
            self.first.get_or_insert_with(|| format!("{views:?}"));
        }
    }
}

/// Polls the metadata of one node for the watcher.
struct NodePoller {
    address: String,
    connection: Option<Connection>,
    last: Option<BrokersAndLeaders>,
}

impl NodePoller {
    fn new(address: String) -> Self {
        Self {
            address,
            connection: None,
            last: None,
        }
    }

    /// Returns whether the node's view has changed since the last poll, and the view itself if the node responds.
    /// Responding again counts as a change, because a returning node first serves the metadata that it had when it
    /// left.
    async fn poll(&mut self) -> (bool, Option<BrokersAndLeaders>) {
        if self.connection.as_ref().is_none_or(Connection::is_closed) {
            self.connection = connect(&self.address).await.ok();
        }
        let current = match &self.connection {
            Some(connection) => View::request_over(connection).await.ok(),
            None => None,
        };
        if current.is_none() {
            self.connection = None;
        }
        let current = current.map(|view| view.agreed());
        let is_new = self.last != current;
        self.last.clone_from(&current);
        (is_new, current)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_late_metadata_change_extends_the_agreement_deadline_only_while_busy() {
        let done = Instant::now();
        let at = |millis| done + Duration::from_millis(millis);
        let quiet = Phase::Quiet { since: done };
        let late = at(1500);
        for (phase, now, must) in [
            (quiet, at(1000), false),
            (quiet, at(1001), true),
            (Phase::Busy, at(2500), false),
            (Phase::Busy, at(2501), true),
        ] {
            assert_eq!(phase.must_agree(late, now), must, "{phase:?}");
        }
    }

    #[test]
    fn samples_in_which_nodes_differ_are_counted() {
        let view_of = |brokers: &[i32]| {
            let brokers = brokers.iter().map(|id| (*id, format!("h:{id}"))).collect();
            (brokers, BTreeMap::new())
        };
        let both =
            |a: &[i32], b: &[i32]| [("a".to_owned(), view_of(a)), ("b".to_owned(), view_of(b))];
        let mut watched = WatchResult::default();
        watched.add_sample(&both(&[1, 2], &[1, 2]));
        assert_eq!((watched.samples, watched.differing), (1, 0));
        watched.add_sample(&both(&[1, 2], &[1]));
        assert_eq!((watched.samples, watched.differing), (2, 1));
        watched.add_sample(&both(&[1], &[1])[..1]);
        assert_eq!(
            watched.samples, 2,
            "a sample of a single node does not count"
        );
        let both = WatchResult::total(vec![
            WatchResult::default(),
            watched.clone(),
            watched.clone(),
        ]);
        assert_eq!(both.summary(), "2 of 4, 0 changes");
        assert_eq!(both.first, watched.first, "the first is shown");
    }
}
