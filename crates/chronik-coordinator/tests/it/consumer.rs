//! Shared helpers for the tests of consumer groups (KIP-848).

mod members;
mod migration;
mod offsets;
mod patterns;
mod property;
mod records;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use chronik_coordinator::{
    Client, ClusterMetadata, ConsumerHeartbeat, CoordinatorShard, GroupTiming, Reply, Request,
    Settings,
};
use chronik_protocol::generated::consumer_group_describe_response::DescribedGroup;
use chronik_protocol::generated::consumer_group_heartbeat_request::TopicPartitions;
use chronik_protocol::generated::{
    ConsumerGroupHeartbeatRequest as Beat, ConsumerGroupHeartbeatResponse as Response,
};
use chronik_types::{ChronikVersion, TopicId, Uuid};

use crate::bench::{Bench, error};

/// The topic names. Each byte of a topic's id is its index plus one.
const TOPICS: [&str; 3] = ["orders", "payments", "refunds"];

/// A set of partitions, each as (index into [`TOPICS`], partition number).
type Partitions = BTreeSet<(usize, i32)>;

#[derive(Debug)]
struct Cluster {
    version: u64,
    /// The partition count of each topic; 0 if it does not exist.
    partitions: [usize; 3],
    assignment_interval: Duration,
    level: ChronikVersion,
}

impl ClusterMetadata for Cluster {
    fn version(&self) -> u64 {
        self.version
    }

    fn has_level(&self, level: ChronikVersion) -> bool {
        level <= self.level
    }

    fn topic(&self, name: &str) -> Option<(TopicId, usize)> {
        let index = TOPICS.iter().position(|topic| *topic == name)?;
        (self.partitions[index] > 0).then_some((topic_id(index), self.partitions[index]))
    }

    fn topic_name(&self, id: TopicId) -> Option<&str> {
        let index = topic_index(id.get());
        (self.partitions[index] > 0).then_some(TOPICS[index])
    }

    fn streams_config(&self, _group: &str) -> chronik_coordinator::StreamsConfig {
        chronik_coordinator::StreamsConfig::default()
    }

    fn timing(&self, _protocol: chronik_types::GroupProtocol, _group: &str) -> GroupTiming {
        GroupTiming {
            assignment_interval: self.assignment_interval,
            ..GroupTiming::default()
        }
    }
}

pub(crate) fn topic_id(index: usize) -> TopicId {
    TopicId::new(Uuid::from_bytes([u8::try_from(index + 1).unwrap(); 16]))
}

fn topic_index(id: Uuid) -> usize {
    usize::from(id.as_bytes()[0]) - 1
}

/// Starts a shard that computes assignments without delay, in a cluster whose topic `orders` has four partitions.
pub(crate) fn start(settings: Settings) -> Bench {
    let mut bench = Bench::with(settings);
    bench.set_cluster([4, 0, 0], Duration::ZERO);
    bench
}

fn orders(indexes: &[i32]) -> Partitions {
    indexes.iter().map(|index| (0, *index)).collect()
}

/// The first heartbeat of a member of `g` that subscribes to `orders`.
pub(crate) fn join(member: &str) -> Beat {
    Beat {
        rebalance_timeout_ms: 20_000,
        subscribed_topic_names: Some(vec![TOPICS[0].into()]),
        topic_partitions: Some(Vec::new()),
        ..beat(member, 0)
    }
}

/// A heartbeat that changes nothing.
fn beat(member: &str, member_epoch: i32) -> Beat {
    Beat {
        group_id: "g".into(),
        member_id: member.into(),
        member_epoch,
        ..Beat::default()
    }
}

fn owning(beat: Beat, owned: &Partitions) -> Beat {
    let topics = owned.iter().map(|&(topic, index)| TopicPartitions {
        topic_id: topic_id(topic).get(),
        partitions: vec![index],
    });
    Beat {
        topic_partitions: Some(topics.collect()),
        ..beat
    }
}

fn assigned(response: &Response) -> Option<Partitions> {
    let topics = response.assignment.as_ref()?.topic_partitions.iter();
    let partitions = topics.flat_map(|topic| {
        let indexes = topic.partitions.iter();
        indexes.map(|index| (topic_index(topic.topic_id), *index))
    });
    Some(partitions.collect())
}

fn from_wire(beat: Beat) -> Result<ConsumerHeartbeat, Response> {
    let client = Client {
        id: "app".into(),
        host: "/127.0.0.1".into(),
    };
    Ok(ConsumerHeartbeat::from_wire(beat, 1, client, Uuid::ZERO)?)
}

impl Bench {
    pub(crate) fn set_cluster(&mut self, partitions: [usize; 3], assignment_interval: Duration) {
        self.set_cluster_at(ChronikVersion::NEWEST, partitions, assignment_interval);
    }

    pub(crate) fn set_cluster_at(
        &mut self,
        level: ChronikVersion,
        partitions: [usize; 3],
        assignment_interval: Duration,
    ) {
        let version = self
            .cluster
            .as_ref()
            .map_or(0, |previous| previous.version())
            + 1;
        let cluster = Arc::new(Cluster {
            version,
            partitions,
            assignment_interval,
            level,
        });
        self.cluster = Some(cluster.clone());
        self.shard.metadata_changed(self.now(), cluster);
    }

    fn send_beat(&mut self, beat: Beat) -> Response {
        let beat = match from_wire(beat) {
            Ok(beat) => beat,
            Err(refused) => return refused,
        };
        match self.call(Request::ConsumerHeartbeat(beat)) {
            Reply::ConsumerHeartbeat(response) => response,
            other => panic!("{other:?}"),
        }
    }

    /// The response to a heartbeat as text: the error, or the epoch with the partition numbers.
    pub(crate) fn beat(&mut self, beat: Beat) -> String {
        summary(&self.send_beat(beat))
    }

    /// Forms a stable group in epoch 3, in which `a` has partitions 0 and 1 of `orders` and `b` has 2 and 3.
    fn stable_pair(&mut self, b: Beat) {
        assert_eq!(self.beat(join("a")), "2 [0, 1, 2, 3]");
        assert_eq!(self.beat(b), "3 []");
        assert_eq!(self.beat(beat("a", 2)), "2 [0, 1]");
        assert_eq!(self.beat(owning(beat("a", 2), &orders(&[0, 1]))), "3");
        assert_eq!(self.beat(beat("b", 3)), "3 [2, 3]");
        assert_eq!(self.state(), "Stable");
    }

    fn describe(&mut self) -> DescribedGroup {
        match self.call(Request::DescribeConsumerGroups(vec!["g".into()])) {
            Reply::DescribeConsumerGroups(mut groups) => groups.remove(0),
            other => panic!("{other:?}"),
        }
    }
}

pub(crate) fn summary(response: &Response) -> String {
    if response.error_code != 0 {
        return error(response.error_code).name().to_owned();
    }
    let indexes = assigned(response).map(|partitions| {
        partitions
            .iter()
            .map(|(_, index)| *index)
            .collect::<Vec<_>>()
    });
    let indexes = indexes.map(|indexes| format!(" {indexes:?}"));
    format!("{}{}", response.member_epoch, indexes.unwrap_or_default())
}
