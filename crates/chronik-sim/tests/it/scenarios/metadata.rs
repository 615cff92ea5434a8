//! Tests how brokers, topics and leaders enter the metadata, and that every node returns the same metadata.

use std::collections::BTreeSet;
use std::time::Duration;

use chronik_client::{Connection, NewTopic};
use chronik_controller::{MetadataImage, PartitionRegistration, TopicImage};
use chronik_io::fs::sim::Fault;
use chronik_protocol::generated as m;
use chronik_protocol::generated::fetch_request::{FetchPartition, FetchTopic};
use chronik_sim::Stuck;
use chronik_sim::steered::Nodes;
use chronik_types::{ErrorCode, LeaderEpoch, NodeId, TopicId};
use tracing::Level;

use super::{
    ALL, FIRST, are_in_sync, connect, ensure_topic, fetch_metadata, field, host, in_any_order,
    on_three, run, until_metadata_agrees,
};

#[test]
fn s02_a_broker_registers_once_per_incarnation_even_during_a_controller_failover() {
    for seed in crate::seeds(1, 1..=5) {
        let report = run(seed, 3, Level::INFO, |nodes| {
            nodes.start_all()?;
            for _ in 0..2 {
                let controller = nodes.controller()?;
                let restarted = in_any_order(nodes).into_iter().find(|n| *n != controller);
                let restarted = restarted.unwrap();
                nodes.kill(restarted);
                nodes.start(restarted);
                let wait = Duration::from_millis(nodes.draw(150));
                nodes.run_for(wait)?;
                nodes.kill(controller);
                nodes.until_serves(restarted)?;
                nodes.start(controller);
                nodes.until_ready()?;
            }
            let view = until_metadata_agrees(nodes.addresses(), |view| view.brokers.len() == 3);
            let view = nodes.run_client("not all nodes find all brokers", view)?;
            let found = view.brokers.into_values().map(|broker| broker.addr);
            assert_eq!(found.collect::<Vec<_>>(), nodes.addresses());
            Ok(())
        });
        let lines = report.log.text().lines();
        let registered = lines.filter(|line| line.contains("event=\"registered\""));
        let registered: Vec<_> = registered
            .map(|line| (host(line), field(line, "incarnation").unwrap()))
            .collect();
        let incarnations: BTreeSet<_> = registered.iter().collect();
        assert_eq!(registered.len(), 3 + 2 * 2, "seed {seed}: {registered:?}");
        assert_eq!(
            incarnations.len(),
            registered.len(),
            "seed {seed}: {registered:?}"
        );
    }
}

#[test]
fn s03_nodes_return_the_same_metadata_report_lag_and_refuse_changes_without_a_quorum() {
    on_three(1..=3, |nodes| {
        nodes.start_all()?;
        for (node, name) in ALL.into_iter().zip(["first", "second", "third"]) {
            let address = nodes.address(node);
            let made = async move {
                let client = connect(&[address]).await;
                ensure_topic(&client, name, 2).await;
                client.all_topics().await.unwrap().contains_key(name)
            };
            let is_listed = nodes.run_client("a topic is not made", made)?;
            assert!(
                is_listed,
                "node {node} does not list the topic that it created"
            );
        }
        let view = until_metadata_agrees(nodes.addresses(), |view| are_in_sync(view, 3));
        let view = nodes.run_client("the nodes return different metadata", view)?;
        assert_eq!(view.topics.len(), 3);
        assert_eq!(view.controller, Some(nodes.controller()?));

        let [gone, other, last] = in_any_order(nodes);
        nodes.kill(gone);
        let two = [other, last].map(|node| nodes.address(node));
        let view = until_metadata_agrees(two.into(), |view| are_in_sync(view, 2));
        nodes.run_client("two nodes return different metadata", view)?;
        let address = nodes.address(other);
        let quorum = async move {
            let client = connect(&[address]).await;
            ensure_topic(&client, "fourth", 1).await;
            client.describe_quorum().await.unwrap()
        };
        let quorum = nodes.run_client("DescribeQuorum gets no response", quorum)?;
        let behind = quorum.replicas.iter();
        let behind = behind.filter(|replica| replica.end < Some(quorum.high_watermark));
        let behind: Vec<_> = behind.map(|replica| replica.node).collect();
        assert_eq!(behind, [gone], "{quorum:?}");

        // The last node must still return the committed metadata after the quorum is lost.
        nodes.until_all_show("two nodes do not show the same", |image| {
            image.topic("fourth").is_some()
        })?;
        nodes.kill(other);
        let list_and_create_topic = list_and_create_topic(nodes.address(last));
        let (topics, refusal) =
            nodes.run_client("the last node does not respond", list_and_create_topic)?;
        assert_eq!(topics, ["first", "fourth", "second", "third"]);
        assert!(refusal.is_retriable(), "{refusal:?}");
        Ok(())
    });
}

/// Returns the topics that a node lists, and its error code for a request to create another topic.
async fn list_and_create_topic(address: String) -> (Vec<String>, ErrorCode) {
    let view = fetch_metadata(address.clone()).await.unwrap();
    let connection = Connection::connect(&address).await.unwrap();
    let request = m::CreateTopicsRequest {
        topics: vec![m::create_topics_request::CreatableTopic {
            name: "never".into(),
            num_partitions: 1,
            replication_factor: -1,
            ..Default::default()
        }],
        timeout_ms: 500,
        ..Default::default()
    };
    let response = connection.call(&request, 7).await.unwrap();
    let code = ErrorCode::from_code(response.topics[0].error_code);
    (view.topics.into_keys().collect(), code.unwrap())
}

/// The topic id and replicas of each partition. Leaders are left out, because they may change with a restart.
fn assignments(image: &MetadataImage) -> Vec<(TopicId, Vec<NodeId>)> {
    let of_topic = |topic: &TopicImage| {
        let partitions = topic.partitions();
        let assignments = partitions.map(|(_, state)| (topic.id, state.replicas.clone()));
        assignments.collect::<Vec<_>>()
    };
    image.topics().flat_map(of_topic).collect()
}

/// Marks the point in the event log at which the topic has been created.
const MADE: &str = "the topic is made, and all nodes show it";

#[test]
fn s04_each_step_of_an_entry_is_traced_on_all_nodes_and_a_restart_gives_the_same_topics() {
    // The first seed keeps its whole metadata log. The other seeds trim it after every 2 KiB.
    for seed in crate::seeds(2, 1..=3) {
        let report = run(seed, 3, Level::TRACE, |nodes| {
            nodes.start_all()?;
            let addresses = nodes.addresses();
            let made = async move { ensure_topic(&connect(&addresses).await, "traced", 2).await };
            nodes.run_client("the topic is not made", made)?;
            let before = nodes.until_healthy()?;
            nodes.note(MADE);
            // Wait for the syncs, because followers may apply an entry before they have synced it.
            nodes.run_for(Duration::from_millis(500))?;
            for node in ALL {
                nodes.kill(node);
            }
            nodes.start_all()?;
            let after = nodes.until_healthy()?;
            assert_eq!(assignments(&after), assignments(&before));
            Ok(())
        });
        let (before, after) = report.log.text().split_once(MADE).unwrap();
        let (until_kill, _) = after.split_once("is down: killed").unwrap();
        assert_steps(before, until_kill);
    }
}

/// Finds the last metadata log entry for which `before` shows a response from the controller. Asserts that the nodes
/// traced every step of processing that entry.
fn assert_steps(before: &str, after: &str) {
    let is_answer = |line: &&str| line.contains("step=\"answer\"");
    let responded = before.lines().rfind(is_answer).unwrap();
    let index_of = |line: &str| field(line, "index").map(|index| index.parse::<u64>().unwrap());
    let controller = host(responded);
    let index = index_of(responded);
    let has_done = |node: &str, step: &str| {
        let traced = format!("step=\"{step}\"");
        let mut lines = before.lines().chain(after.lines());
        lines.any(|line| {
            let is_traced = line.contains(&traced) && host(line) == node;
            is_traced
                && match step {
                    // A proposed entry has no index yet.
                    "propose" => true,
                    // Several entries are persisted at once, and only the last index is traced.
                    "persist" => index_of(line) >= index,
                    _ => index_of(line) == index,
                }
        })
    };
    for node in ALL.map(|node| format!("node-{node}")) {
        let steps: &[&str] = if node == controller {
            &["propose", "persist", "commit", "apply", "answer"]
        } else {
            &["persist", "apply"]
        };
        for step in steps {
            assert!(has_done(&node, step), "{node}: no {step} of {responded}");
        }
    }
}

#[test]
fn s04_a_stalled_step_is_logged_by_name_and_the_cluster_recovers() {
    let report = run(1, 3, Level::INFO, |nodes| {
        nodes.start_all()?;
        let addresses = nodes.addresses();
        let made = async move { ensure_topic(&connect(&addresses).await, "early", 1).await };
        nodes.run_client("the topic is not made", made)?;
        let addresses = nodes.addresses();
        nodes.begin(async move {
            let topic = NewTopic {
                name: "late".to_owned(),
                ..NewTopic::default()
            };
            // The client's result does not matter here.
            let _ = connect(&addresses).await.create_topic(&topic).await;
        });
        // A proposal times out after 30 s.
        nodes.with_fault("metadata", Fault::HungSync, Duration::from_secs(35))?;
        nodes.until_healthy()?;
        Ok(())
    });
    let mut lines = report.log.text().lines();
    let stalled = lines.find(|line| line.contains("event=\"metadata_stalled\""));
    assert_eq!(field(stalled.unwrap(), "step"), Some("\"persist\""));
}

/// Waits until the topic's only partition meets the condition on all running nodes, and returns its state.
fn until_partition(
    nodes: &mut Nodes<'_, '_>,
    otherwise: &str,
    condition: impl Fn(&PartitionRegistration) -> bool,
) -> Result<PartitionRegistration, Stuck> {
    let state = |image: &MetadataImage| image.topic("led")?.partition(FIRST).cloned();
    let image = nodes.until_all_show(otherwise, |image| {
        state(image).is_some_and(|state| condition(&state))
    })?;
    Ok(state(&image).unwrap())
}

/// Whether the ISR is full and the preferred replica leads, so that nothing will change any more.
fn is_settled(state: &PartitionRegistration) -> bool {
    state.isr.len() == 3 && state.leader == state.replicas.first().copied()
}

#[test]
fn s08_replicas_leader_and_isr_are_the_same_everywhere_and_fenced_by_epoch() {
    on_three(1..=3, |nodes| {
        nodes.start_all()?;
        let addresses = nodes.addresses();
        let made = async move { ensure_topic(&connect(&addresses).await, "led", 1).await };
        nodes.run_client("the topic is not made", made)?;
        let before = until_partition(nodes, "the partition is not in sync", is_settled)?;
        let gone = before.leader.unwrap();
        nodes.kill(gone);
        let after = until_partition(nodes, "no other node becomes leader", |state| {
            state.leader.is_some_and(|leader| leader != gone) && !state.isr.contains(&gone)
        })?;
        assert_eq!(after.replicas, before.replicas);
        assert!(after.leader_epoch > before.leader_epoch, "{after:?}");

        nodes.start(gone);
        let again = until_partition(
            nodes,
            "the preferred replica does not lead again",
            is_settled,
        )?;
        assert_eq!(again.replicas, before.replicas);
        assert!(again.leader_epoch > after.leader_epoch, "{again:?}");
        // Every replica rejects a fetch whose leader epoch is older or newer than the current epoch.
        let old = after.leader_epoch;
        let now = again.leader_epoch;
        for node in ALL {
            let address = nodes.address(node);
            let codes = async move {
                let connection = Connection::connect(&address).await.unwrap();
                let mut codes = Vec::new();
                for epoch in [old, now, now.next()] {
                    codes.push(fetch(&connection, Some(epoch), 0).await);
                }
                codes
            };
            let wanted = [
                ErrorCode::FencedLeaderEpoch,
                ErrorCode::None,
                ErrorCode::UnknownLeaderEpoch,
            ];
            assert_eq!(
                nodes.run_client("a replica does not respond", codes)?,
                wanted
            );
        }
        Ok(())
    });
}

#[test]
fn a_leader_without_the_controller_does_not_call_a_later_offset_out_of_range() {
    on_three(1..=2, |nodes| {
        nodes.start_all()?;
        let addresses = nodes.addresses();
        let made = async move { ensure_topic(&connect(&addresses).await, "led", 1).await };
        nodes.run_client("the topic is not made", made)?;
        let leader = until_partition(nodes, "the partition is not in sync", is_settled)?.leader;
        let address = nodes.address(leader.unwrap());
        let fetch_from = |offset| {
            let address = address.clone();
            async move { fetch(&Connection::connect(&address).await.unwrap(), None, offset).await }
        };
        let code = nodes.run_client("no response", fetch_from(50))?;
        assert_eq!(code, ErrorCode::OffsetOutOfRange);

        let others = || ALL.into_iter().filter(|node| Some(*node) != leader);
        others().for_each(|node| nodes.kill(node));
        nodes.run_for(Duration::from_secs(2))?;
        let code = nodes.run_client("no response", fetch_from(50))?;
        assert_eq!(code, ErrorCode::NotLeaderOrFollower);
        assert_eq!(
            nodes.run_client("no response", fetch_from(0))?,
            ErrorCode::None
        );
        others().for_each(|node| nodes.start(node));
        nodes.until_healthy().map(drop)
    });
}

/// The error code of a fetch with this leader epoch.
async fn fetch(connection: &Connection, epoch: Option<LeaderEpoch>, offset: i64) -> ErrorCode {
    let request = m::FetchRequest {
        max_bytes: 1 << 20,
        session_epoch: -1,
        topics: vec![FetchTopic {
            topic: "led".into(),
            partitions: vec![FetchPartition {
                current_leader_epoch: epoch.map_or(-1, LeaderEpoch::get),
                fetch_offset: offset,
                partition_max_bytes: 1 << 20,
                ..Default::default()
            }],
            ..Default::default()
        }],
        ..Default::default()
    };
    let response = connection.call(&request, 11).await.unwrap();
    ErrorCode::from_code(response.responses[0].partitions[0].error_code).unwrap()
}
