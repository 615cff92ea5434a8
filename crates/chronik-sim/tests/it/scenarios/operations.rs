//! A cluster that grows, shrinks and replaces nodes while its clients work.

use std::time::Duration;

use chronik_client::Connection;
use chronik_controller::{Drain, MetadataImage};
use chronik_protocol::generated::{DescribeOperationsRequest, OperateClusterRequest};
use chronik_sim::steered::{self, Nodes};
use chronik_sim::{Entry, Operation, Report, Response, Stuck};
use chronik_types::{ErrorCode, NodeId};
use chronik_verify::history::{self, Outcome};
use tracing::Level;

use super::{ALL, assert_clean, on_three};

const FOURTH: NodeId = NodeId::new(4);
const FIFTH: NodeId = NodeId::new(5);
/// The topic of the scenario's clients.
const TOPIC: &str = "t";
const RATE: &str = "chronik.moves.bytes.per.second";
/// The writer that does not retry.
const PLAIN_WRITER: u32 = 3;

fn run(
    seed: u64,
    founders: usize,
    steps: impl FnOnce(&mut Nodes<'_, '_>) -> Result<(), Stuck>,
) -> Report {
    let report = steered::run_with_spares(seed, founders, 5, Level::INFO, |nodes| {
        nodes.set("chronik.moves.concurrent.max", "1");
        nodes.start_all()?;
        nodes.make_topic()?;
        nodes.start_clients();
        nodes.until_written(20)?;
        steps(nodes)?;
        nodes.until_groups_are_stable()?;
        nodes.end_clients()
    });
    assert_clean(seed, &report);
    report
}

fn accept(nodes: &mut Nodes<'_, '_>, operation: Operation) -> Result<(), Stuck> {
    assert_eq!(nodes.operate(operation)?, Response::Accepted);
    Ok(())
}

/// Waits for all operations to complete and for further writes. Returns the number of brokers and the number of voters.
fn complete(nodes: &mut Nodes<'_, '_>) -> Result<(usize, usize), Stuck> {
    let image = nodes.until_operations_complete()?;
    nodes.until_written(10)?;
    Ok((image.brokers().count(), nodes.voters().len()))
}

fn replication_factor(factor: i16) -> Operation {
    Operation::SetReplicationFactor(vec![TOPIC.to_owned()], factor)
}

/// How many replicas of the clients' topic each broker has, in ascending order.
fn replica_counts(image: &MetadataImage) -> Vec<usize> {
    let partitions = || image.topic(TOPIC).unwrap().partitions();
    let count = |node| {
        partitions()
            .filter(|(_, s)| s.replicas.contains(&node))
            .count()
    };
    let mut counts: Vec<_> = image.brokers().map(|b| count(b.node)).collect();
    counts.sort_unstable();
    counts
}

#[test]
fn s07_nodes_are_added_drained_removed_and_replaced_through_a_controller_failover() {
    run(2, 3, |nodes| {
        nodes.join(FOURTH, Entry::Join);
        assert_eq!(complete(nodes)?, (4, 3));
        accept(nodes, Operation::AddVoter(FOURTH))?;

        // The next controller continues the drain.
        let first = nodes.controller()?;
        let drained = ALL.into_iter().find(|node| *node != first).unwrap();
        accept(nodes, Operation::Drain(drained))?;
        nodes.kill(first);
        nodes.until_all_show("the drain does not survive the failover", |image| {
            !image.is_active(first) && image.node_intent(drained).drain == Drain::Draining
        })?;
        nodes.start(first);
        let image = nodes.until_operations_complete()?;
        assert_eq!(replica_counts(&image), [0, 3, 3, 3]);
        accept(nodes, Operation::Undrain(drained))?;

        // A dead node is removed, and its directory is refused afterwards.
        nodes.retire(first);
        accept(nodes, Operation::RemoveNode(first))?;
        assert_eq!(complete(nodes)?, (3, 3));
        nodes.restore(first);
        assert_eq!(complete(nodes)?, (3, 3));
        let too_few = Response::Refused(ErrorCode::InvalidReplicationFactor);
        assert_eq!(nodes.operate(Operation::RemoveNode(FOURTH))?, too_few);

        // A node with an empty directory takes over the removed node's id.
        nodes.join(first, Entry::Listed);
        assert_eq!(complete(nodes)?, (4, 4));
        accept(nodes, Operation::RemoveVoter(FOURTH))?;
        assert_eq!(complete(nodes)?, (4, 3));
        Ok(())
    });
}

#[test]
fn s15_one_node_grows_to_three_and_five_and_shrinks_back_without_a_failed_delivery() {
    let report = run(7, 1, |nodes| {
        nodes.join(ALL[1], Entry::Listed);
        nodes.join(ALL[2], Entry::Listed);
        assert_eq!(complete(nodes)?, (3, 3));
        accept(nodes, Operation::Configure(RATE, "1024"))?;
        accept(nodes, replication_factor(3))?;
        let address = nodes.address(ALL[1]);
        let described = nodes.run_client("the moves are not described", async move {
            let request = DescribeOperationsRequest {
                include_moves: true,
            };
            let connection = Connection::connect(&address).await.unwrap();
            connection.call(&request, 0).await.unwrap()
        })?;
        let causes: Vec<_> = described
            .moves
            .iter()
            .map(|planned| &*planned.cause)
            .collect();
        assert!(causes.contains(&"replication-factor"), "{described:?}");
        accept(nodes, Operation::Configure(RATE, "0"))?;
        assert_eq!(complete(nodes)?, (3, 3));

        nodes.join(FOURTH, Entry::Join);
        nodes.join(FIFTH, Entry::Join);
        assert_eq!(complete(nodes)?, (5, 3));
        accept(nodes, Operation::AddVoter(FOURTH))?;
        accept(nodes, Operation::AddVoter(FIFTH))?;
        accept(nodes, Operation::Rebalance)?;
        assert_eq!(complete(nodes)?, (5, 5));
        let image = nodes.until_healthy()?;
        assert_eq!(replica_counts(&image), [1, 2, 2, 2, 2]);

        // The first node to be removed is dead. Each further node is the controller when it is removed.
        nodes.retire(ALL[1]);
        accept(nodes, Operation::RemoveNode(ALL[1]))?;
        assert_eq!(complete(nodes)?, (4, 4));
        for left in [3_usize, 2, 1] {
            accept(nodes, replication_factor(i16::try_from(left).unwrap()))?;
            let controller = nodes.controller()?;
            accept(nodes, Operation::RemoveNode(controller))?;
            assert_eq!(complete(nodes)?, (left, left));
        }
        Ok(())
    });
    let failed = report.history.entries.iter().filter(|entry| {
        matches!(entry.operation, history::Operation::Produce { .. })
            && entry.process.0 != PLAIN_WRITER
            && entry.outcome != Outcome::Ok
    });
    assert_eq!(failed.count(), 0);
}

/// Returns the error code of a rebalance dry run, for which the node needs a report from every other node.
async fn plan_rebalance(address: String) -> i16 {
    let request = OperateClusterRequest {
        operation: 10,
        validate_only: true,
        timeout_ms: 500,
        ..Default::default()
    };
    let connection = Connection::connect(&address).await.unwrap();
    connection.call(&request, 0).await.unwrap().error_code
}

#[test]
fn a_control_connection_that_lost_a_request_is_replaced_within_seconds() {
    on_three(2..=2, |nodes| {
        nodes.start_all()?;
        // Neither of these two nodes is the controller, so they exchange no heartbeats that would detect the loss.
        let controller = nodes.controller()?;
        let mut others = ALL.into_iter().filter(|node| *node != controller);
        let between = [others.next().unwrap(), others.next().unwrap()];
        let address = nodes.address(between[0]);
        assert_eq!(
            nodes.run_client("no plan", plan_rebalance(address.clone()))?,
            0
        );
        let lost = plan_rebalance(address.clone());
        nodes.begin(async { assert_eq!(lost.await, ErrorCode::RequestTimedOut.code()) });
        nodes.silence(between, Duration::from_secs(1))?;
        nodes.run_for(Duration::from_secs(8))?;
        assert_eq!(nodes.run_client("no plan", plan_rebalance(address))?, 0);
        Ok(())
    });
}
