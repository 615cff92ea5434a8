//! Tests how nodes start: in any order, as a single node, and which events they log meanwhile.

use std::time::Duration;

use chronik_sim::Stuck;
use chronik_sim::steered::Nodes;
use chronik_types::{NodeId, Offset};
use tracing::Level;

use super::{
    ALL, are_in_sync, connect, ensure_topic, field, in_any_order, on_three, run,
    until_metadata_agrees, write,
};

/// The time limit for the first write, from the start of the last node that the write needs.
const FIRST_RECORD_MAX: Duration = Duration::from_secs(2);
/// The time limit for the first write on a single node.
const SINGLE_NODE_FIRST_RECORD_MAX: Duration = Duration::from_secs(1);

/// Measures how long a client needs to create a topic and get a write acknowledged by the whole ISR.
fn first_record(nodes: &mut Nodes<'_, '_>, topic: &'static str) -> Result<Duration, Stuck> {
    let begun = nodes.elapsed();
    let addresses = nodes.addresses();
    let written = async move {
        let client = connect(&addresses).await;
        ensure_topic(&client, topic, 1).await;
        write(client, topic, "first".to_owned()).await
    };
    nodes.run_client("the first write is not acknowledged", written)?;
    Ok(nodes.elapsed() - begun)
}

/// Starts the nodes one after the other, waiting up to three seconds before each.
fn start_staggered(nodes: &mut Nodes<'_, '_>, order: &[NodeId]) -> Result<(), Stuck> {
    for node in order {
        let wait = Duration::from_millis(nodes.draw(3_000));
        nodes.run_for(wait)?;
        nodes.start(*node);
    }
    Ok(())
}

#[test]
fn s01_nodes_that_start_in_any_order_at_any_spacing_form_one_cluster_and_find_each_other_again() {
    on_three(1..=5, |nodes| {
        let order = in_any_order(nodes);
        start_staggered(nodes, &order)?;
        let formed = first_record(nodes, "formed")?;
        assert!(formed < FIRST_RECORD_MAX, "{formed:?} after the last node");
        let view = until_metadata_agrees(nodes.addresses(), |view| are_in_sync(view, 3));
        let before = nodes.run_client("not all nodes are in one cluster", view)?;
        assert!(before.id.is_some());

        for node in ALL {
            nodes.kill(node);
        }
        let order = in_any_order(nodes);
        start_staggered(nodes, &order[..2])?;
        let again = first_record(nodes, "again")?;
        assert!(again < FIRST_RECORD_MAX, "{again:?} after the second node");
        start_staggered(nodes, &order[2..])?;
        let view = until_metadata_agrees(nodes.addresses(), |view| are_in_sync(view, 3));
        let after = nodes.run_client("not all nodes are in the cluster again", view)?;
        assert_eq!((after.id, after.brokers), (before.id, before.brokers));
        assert_eq!(after.topics["formed"].id, before.topics["formed"].id);
        Ok(())
    });
}

#[test]
fn s05_a_single_node_serves_within_a_second_and_keeps_its_records_across_a_restart() {
    let only = ALL[0];
    for seed in 1..=5 {
        run(seed, 1, Level::INFO, |nodes| {
            nodes.start(only);
            let served = first_record(nodes, "own")?;
            assert!(served < SINGLE_NODE_FIRST_RECORD_MAX, "{served:?}");
            nodes.kill(only);
            nodes.start(only);
            let addresses = nodes.addresses();
            let second = async move {
                let client = connect(&addresses).await;
                write(client, "own", "second".to_owned()).await
            };
            let at = nodes.run_client("the node does not serve after its restart", second)?;
            assert_eq!(at, Offset::new(1));
            Ok(())
        });
    }
}

#[test]
fn s13_nodes_log_their_milestones_in_order_and_registered_only_once_it_is_applied() {
    for seed in 1..=3 {
        let report = run(seed, 3, Level::TRACE, |nodes| nodes.start_all());
        let lines: Vec<&str> = report.log.text().lines().collect();
        for node in ALL {
            let node_prefix = format!(" node-{node} logs ");
            let mut at = 0;
            for milestone in [
                "starting",
                "in_cluster",
                "leader_known",
                "registered",
                "ready",
            ] {
                let event = format!("event=\"{milestone}\"");
                let is_milestone =
                    |line: &&str| line.contains(&node_prefix) && line.contains(&event);
                let ahead = lines[at..].iter().position(is_milestone);
                at += ahead
                    .unwrap_or_else(|| panic!("seed {seed}: no {event} of {node} in its place"));
                if milestone == "registered" {
                    let index = field(lines[at], "index").unwrap();
                    let is_applied = |line: &&str| {
                        line.contains("step=\"apply\"") && field(line, "index") == Some(index)
                    };
                    assert!(lines[..at].iter().any(is_applied), "{}", lines[at]);
                }
            }
        }
    }
}
