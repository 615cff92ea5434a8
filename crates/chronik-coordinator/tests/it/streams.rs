//! Shared helpers for the tests of Streams groups (KIP-1071).

mod layout;
mod members;
mod property;
mod state_reuse;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use chronik_coordinator::{
    Client, ClusterMetadata, CoordinatorShard, GroupTiming, InternalTopic, Reply, Request,
    StreamsConfig, StreamsHeartbeat,
};
use chronik_protocol::Str;
use chronik_protocol::generated::streams_group_describe_response::DescribedGroup;
use chronik_protocol::generated::streams_group_heartbeat_request::{
    KeyValue, Subtopology, TaskIds, TopicInfo, Topology,
};
use chronik_protocol::generated::{
    StreamsGroupHeartbeatRequest as Beat, StreamsGroupHeartbeatResponse as Response,
};
use chronik_types::{GroupProtocol, TopicId};

use crate::bench::{Bench, error, seconds};
use crate::consumer::topic_id;

/// A task as (subtopology id, partition, whether it is active).
type Task = (Str, i32, bool);
type Tasks = BTreeSet<Task>;

#[derive(Debug)]
struct Cluster {
    version: u64,
    topics: Vec<(&'static str, usize)>,
    config: StreamsConfig,
}

impl ClusterMetadata for Cluster {
    fn version(&self) -> u64 {
        self.version
    }

    fn has_level(&self, _level: chronik_types::ChronikVersion) -> bool {
        true
    }

    fn topic(&self, name: &str) -> Option<(TopicId, usize)> {
        let index = self.topics.iter().position(|topic| topic.0 == name)?;
        Some((topic_id(index), self.topics[index].1))
    }

    fn topic_name(&self, id: TopicId) -> Option<&str> {
        let index = (0..self.topics.len()).find(|index| topic_id(*index) == id)?;
        Some(self.topics[index].0)
    }

    fn streams_config(&self, _group: &str) -> StreamsConfig {
        self.config.clone()
    }

    fn timing(&self, _protocol: GroupProtocol, _group: &str) -> GroupTiming {
        GroupTiming::default()
    }
}

fn set_topics(bench: &mut Bench, topics: &[(&'static str, usize)], config: StreamsConfig) {
    let version = bench
        .cluster
        .as_ref()
        .map_or(0, |previous| previous.version())
        + 1;
    let cluster = Arc::new(Cluster {
        version,
        topics: topics.to_vec(),
        config,
    });
    bench.cluster = Some(cluster.clone());
    bench.shard.metadata_changed(bench.now(), cluster);
}

/// A shard in a cluster that has the topics of [`join`], with two partitions each.
fn start() -> Bench {
    let mut bench = Bench::new();
    set_topics(
        &mut bench,
        &[("orders", 2), ("store", 2)],
        StreamsConfig::default(),
    );
    bench
}

fn internal(name: &str, partitions: i32) -> TopicInfo {
    TopicInfo {
        name: name.into(),
        partitions,
        ..TopicInfo::default()
    }
}

fn reading(id: &str, topics: &[&str]) -> Subtopology {
    Subtopology {
        subtopology_id: id.into(),
        source_topics: topics.iter().map(|topic| (*topic).into()).collect(),
        ..Subtopology::default()
    }
}

/// Subtopology 0, which reads `orders` and has the changelog `store`.
fn stateful() -> Subtopology {
    Subtopology {
        state_changelog_topics: vec![internal("store", 0)],
        ..reading("0", &["orders"])
    }
}

/// The first heartbeat of a member of `g` that runs in its own process.
fn join(member: &str) -> Beat {
    join_with(member, vec![stateful()])
}

fn join_with(member: &str, subtopologies: Vec<Subtopology>) -> Beat {
    Beat {
        rebalance_timeout_ms: 20_000,
        process_id: Some(member.into()),
        topology: Some(Topology {
            epoch: 0,
            subtopologies,
        }),
        ..owning(member, 0, &Tasks::new())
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

fn owning(member: &str, epoch: i32, owned: &Tasks) -> Beat {
    let ids = |is_active: bool| {
        let tasks = owned.iter().filter(|task| task.2 == is_active);
        Some(
            tasks
                .map(|task| TaskIds {
                    subtopology_id: task.0.clone(),
                    partitions: vec![task.1],
                })
                .collect(),
        )
    };
    Beat {
        active_tasks: ids(true),
        standby_tasks: ids(false),
        warmup_tasks: Some(Vec::new()),
        ..beat(member, epoch)
    }
}

fn zone(value: &str) -> Vec<KeyValue> {
    vec![KeyValue {
        key: "zone".into(),
        value: value.into(),
    }]
}

fn send(bench: &mut Bench, beat: Beat) -> (Response, Vec<InternalTopic>) {
    let client = Client {
        id: "app".into(),
        host: "/127.0.0.1".into(),
    };
    let beat = StreamsHeartbeat::from_wire(beat, 1, client);
    match beat.map(|beat| bench.call(Request::StreamsHeartbeat(beat))) {
        Ok(Reply::StreamsHeartbeat(response, missing)) => (*response, missing),
        Ok(other) => panic!("{other:?}"),
        Err(refusal) => (refusal.into(), Vec::new()),
    }
}

fn assigned(response: &Response) -> Option<Tasks> {
    let mut tasks = Tasks::new();
    for (lists, is_active) in [
        (&response.active_tasks, true),
        (&response.standby_tasks, false),
    ] {
        for ids in lists.as_ref()? {
            tasks.extend(
                ids.partitions
                    .iter()
                    .map(|partition| (ids.subtopology_id.clone(), *partition, is_active)),
            );
        }
    }
    Some(tasks)
}

/// Sends a heartbeat and returns the response as text: the error, or the epoch, the tasks (standbys in parentheses) and
/// the status codes.
fn exchange(bench: &mut Bench, beat: Beat) -> String {
    let (response, _) = send(bench, beat);
    if response.error_code != 0 {
        return error(response.error_code).name().to_owned();
    }
    let mut text = response.member_epoch.to_string();
    if let Some(tasks) = assigned(&response) {
        let names = tasks.iter().map(|(id, partition, is_active)| {
            if *is_active {
                format!("{id}_{partition}")
            } else {
                format!("({id}_{partition})")
            }
        });
        text += &format!(" [{}]", names.collect::<Vec<_>>().join(" "));
    }
    for status in response.status.unwrap() {
        text += &format!(" status {}", status.status_code);
    }
    text
}

fn describe(bench: &mut Bench) -> DescribedGroup {
    match bench.call(Request::DescribeStreamsGroups(vec!["g".into()])) {
        Reply::DescribeStreamsGroups(mut groups) => groups.remove(0),
        other => panic!("{other:?}"),
    }
}

/// Lets the assignment interval pass, and returns the members' targets.
fn targets(bench: &mut Bench) -> Vec<Tasks> {
    bench.pass(seconds(1));
    let members = describe(bench).members.into_iter().map(|member| {
        let target = member.target_assignment;
        let mut tasks = Tasks::new();
        for (lists, is_active) in [(target.active_tasks, true), (target.standby_tasks, false)] {
            for ids in lists {
                tasks.extend(
                    ids.partitions
                        .iter()
                        .map(|partition| (ids.subtopology_id.clone(), *partition, is_active)),
                );
            }
        }
        tasks
    });
    members.collect()
}
