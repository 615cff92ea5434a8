//! Tests with a frozen node, and with a lost majority.

use std::cell::Cell;
use std::rc::Rc;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;

use chronik_client::Connection;
use chronik_protocol::generated::{
    DescribeQuorumRequest, RecoverQuorumRequest, describe_quorum_request,
};
use chronik_sim::Stuck;
use chronik_sim::steered::Nodes;
use tracing::Level;

use super::{ALL, connect, ensure_topic, in_any_order, read, run, write};

fn write_to(nodes: &mut Nodes<'_, '_>, value: &'static str) -> Result<(), Stuck> {
    let addresses = nodes.addresses();
    nodes.run_client("nothing is written", async move {
        let client = connect(&addresses).await;
        ensure_topic(&client, "kept", 1).await;
        write(client, "kept", value.to_owned()).await;
    })
}

#[test]
fn a_frozen_node_is_fenced_within_two_seconds_and_not_within_one() {
    // These seeds have the default session timeout.
    for (seed, is_controller) in [(2, true), (3, false), (6, false), (7, true)] {
        for (millis, is_fenced) in [(1000, false), (2000, true)] {
            let report = run(seed, 3, Level::INFO, |nodes| {
                nodes.start_all()?;
                write_to(nodes, "before")?;
                let controller = nodes.controller()?;
                let mut all = ALL.into_iter();
                let frozen = all.find(|node| (*node == controller) == is_controller);
                nodes.freeze(frozen.unwrap(), Duration::from_millis(millis))?;
                nodes.note("thawed");
                nodes.run_for(Duration::from_secs(2))?;
                nodes.until_healthy().map(drop)
            });
            let log = report.log.text();
            let (before, after) = log.split_once("thawed").unwrap();
            let fenced = [before, after].map(|log| log.matches("broker_fenced").count());
            assert_eq!(fenced, [usize::from(is_fenced), 0], "seed {seed}: {log}");
        }
    }
}

fn stop_during_describe_quorum(nodes: &mut Nodes<'_, '_>) -> Result<(), Stuck> {
    nodes.start_all()?;
    let controller = nodes.controller()?;
    let last = ALL.into_iter().find(|node| *node != controller).unwrap();
    for node in ALL.into_iter().filter(|node| *node != last) {
        nodes.kill(node);
    }
    let address = nodes.address(last);
    let responses = Rc::new(Cell::new(0));
    let counter = Rc::clone(&responses);
    nodes.begin(async move {
        let connection = Connection::connect(&address).await.unwrap();
        let request = DescribeQuorumRequest {
            topics: vec![describe_quorum_request::TopicData {
                topic_name: "__cluster_metadata".into(),
                partitions: vec![Default::default()],
            }],
            ..Default::default()
        };
        while connection.call(&request, 0).await.is_ok() {
            counter.update(|count| count + 1);
        }
    });
    // Each request times out after two seconds, so the third request is pending when the node stops.
    nodes.run_for(Duration::from_secs(5))?;
    assert_eq!(responses.get(), 2);
    nodes.stop(last)
}

/// The deadline uses real time, because a request that polled the stopped Raft node in a busy loop would stop the
/// simulated clock.
#[test]
fn a_node_stops_while_a_describe_quorum_request_waits_for_a_leader() {
    let (is_running, ended) = mpsc::sync_channel::<()>(0);
    let simulation = std::thread::spawn(move || {
        run(1, 3, Level::INFO, stop_during_describe_quorum);
        drop(is_running);
    });
    let waited = ended.recv_timeout(Duration::from_secs(120));
    assert_eq!(waited, Err(RecvTimeoutError::Disconnected), "the run hangs");
    simulation.join().unwrap();
}

#[test]
fn a_lost_majority_is_recovered_and_the_old_voters_are_refused() {
    // These seeds have `min.insync.replicas=1`.
    for seed in crate::seeds(2, [3, 6, 9, 12, 15, 18]) {
        let report = run(seed, 3, Level::INFO, |nodes| {
            nodes.start_all()?;
            write_to(nodes, "before")?;
            nodes.until_healthy()?;
            let [survivor, lost @ ..] = in_any_order(nodes);
            lost.iter().for_each(|node| nodes.kill(*node));
            let address = nodes.address(survivor);
            let response = nodes.run_client("the recovery does not end", async move {
                let request = RecoverQuorumRequest {
                    validate_only: false,
                    timeout_ms: 10_000,
                };
                let connection = Connection::connect(&address).await.unwrap();
                connection.call(&request, 0).await.unwrap()
            })?;
            assert_eq!(response.error_code, 0, "{response:?}");
            write_to(nodes, "after")?;
            for node in lost {
                nodes.allow_refusal(node, "recovered without this voter");
                nodes.start(node);
            }
            nodes.until_all_show("the emptied nodes do not catch up", |image| {
                let kept = image.topic("kept").into_iter();
                let mut kept = kept.flat_map(|topic| topic.partitions());
                image.recoveries().count() == 1 && kept.any(|(_, state)| state.isr.len() == 3)
            })?;
            let addresses = nodes.addresses();
            let values = nodes.run_client("nothing is read", async move {
                read(connect(&addresses).await, "kept").await
            })?;
            assert_eq!(values, ["before", "after"]);
            Ok(())
        });
        assert_eq!(report.log.text().matches("gets an empty disk:").count(), 2);
    }
}
