//! Tests that a node with a slow or failing disk steps aside (gives up its leaderships), and later returns without an
//! operator.

use std::time::Duration;

use chronik_controller::MetadataImage;
use chronik_io::fs::sim::Fault;
use chronik_sim::Stuck;
use chronik_sim::steered::{Nodes, with_defaults};
use chronik_types::{DiskFault, NodeId};
use tracing::Level;

use super::{ALL, connect, ensure_topic, run, write};

const LIMIT: Duration = Duration::from_secs(15);

fn slow(millis: u64) -> Fault {
    let min = Duration::from_millis(millis);
    Fault::SlowSync { min, max: min }
}

/// Starts the cluster and its clients, and returns the controller.
fn start_under_load(nodes: &mut Nodes<'_, '_>) -> Result<NodeId, Stuck> {
    nodes.start_all()?;
    nodes.make_topic()?;
    nodes.start_clients();
    nodes.until_written(20)?;
    nodes.until_healthy()?;
    nodes.controller()
}

fn is_in_no_isr(image: &MetadataImage, node: NodeId) -> bool {
    let mut states = image.topics().flat_map(|topic| topic.partitions());
    states.all(|(_, state)| state.leader.is_some() && !state.isr.contains(&node))
}

fn steps_aside(files: &str, fault: Fault, cause: DiskFault) {
    for seed in crate::seeds(2, 1..=10) {
        let report = run(with_defaults(seed), 3, Level::INFO, |nodes| {
            let controller = start_under_load(nodes)?;
            let faulty = ALL
                .into_iter()
                .find(|node| (*node == controller) == (seed % 2 == 0))
                .unwrap();
            let began = nodes.elapsed();
            let injected = nodes.disk(faulty).inject(files, fault);
            let image = nodes.until_any_shows("the node does not step aside", |image| {
                is_in_no_isr(image, faulty) && image.broker(faulty).unwrap().disk_fault.is_some()
            })?;
            assert!(
                nodes.elapsed() - began < LIMIT,
                "{:?}",
                nodes.elapsed() - began
            );
            assert_eq!(image.broker(faulty).unwrap().disk_fault, Some(cause));
            nodes.until_written(20)?;
            nodes.run_for(LIMIT)?;
            assert_ne!(nodes.controller()?, faulty);
            nodes.disk(faulty).heal(injected);
            nodes.until_healthy()?;
            nodes.end_clients()
        });
        for event in ["event=\"disk_fault\"", "event=\"disk_recovered\""] {
            assert_eq!(
                report.log.text().matches(event).count(),
                1,
                "seed {seed}: {event}"
            );
        }
    }
}

#[test]
fn a_node_whose_syncs_take_two_seconds_steps_aside() {
    steps_aside("*", slow(2000), DiskFault::SlowSyncs);
}

#[test]
fn a_node_whose_journal_alone_is_slow_steps_aside() {
    steps_aside("*.journal", slow(300), DiskFault::SlowSyncs);
}

#[test]
fn a_node_whose_quota_is_used_up_steps_aside() {
    steps_aside("*", Fault::QuotaExceeded, DiskFault::Quota);
}

#[test]
fn a_node_whose_reads_fail_steps_aside() {
    steps_aside("*/disk-probe", Fault::ReadError, DiskFault::ReadErrors);
}

#[test]
fn a_node_that_gets_no_metadata_reports_that_its_disk_has_recovered() {
    run(with_defaults(1), 3, Level::INFO, |nodes| {
        nodes.start_all()?;
        nodes.make_topic()?;
        let controller = nodes.controller()?;
        let faulty = ALL.into_iter().find(|node| *node != controller).unwrap();
        let has_fault = |image: &MetadataImage| image.broker(faulty).unwrap().disk_fault.is_some();
        nodes.close_port(controller, faulty);
        let injected = nodes.disk(faulty).inject("*/disk-probe", Fault::ReadError);
        let reported = nodes.until_any_shows("the fault is not reported", has_fault)?;
        nodes.disk(faulty).heal(injected);
        nodes.until_any_shows("the recovery is not reported", |image| {
            image.applied() > reported.applied() && !has_fault(image)
        })?;
        nodes.until_any_shows("the node has got the metadata", |image| {
            image.applied() < reported.applied()
        })?;
        Ok(())
    });
}

#[test]
fn nothing_moves_when_all_disks_are_slow() {
    run(with_defaults(1), 3, Level::INFO, |nodes| {
        start_under_load(nodes)?;
        let before = nodes.until_healthy()?;
        for (node, millis) in ALL.into_iter().zip([2000, 1500, 1000]) {
            nodes.disk(node).inject("*", slow(millis));
        }
        nodes.run_for(LIMIT * 2)?;
        let after = nodes.until_healthy()?;
        assert!(
            before
                .topics()
                .all(|topic| Some(topic) == after.topic_by_id(topic.id))
        );
        assert!(after.brokers().all(|broker| broker.disk_fault.is_none()));
        for node in ALL {
            nodes.disk(node).heal_all();
        }
        nodes.end_clients()
    });
}

#[test]
fn a_slow_node_is_in_an_isr_only_while_min_insync_replicas_needs_it() {
    run(with_defaults(1), 3, Level::INFO, |nodes| {
        nodes.start_all()?;
        let [faulty, other, _] = ALL;
        nodes.disk(faulty).inject("*", slow(300));
        nodes.run_for(LIMIT)?;
        let addresses = nodes.addresses();
        nodes.run_client("the topic is not created", async move {
            ensure_topic(&connect(&addresses).await, "later", 3).await
        })?;
        nodes.until_all_show("the node stays in a new ISR", |image| {
            is_in_no_isr(image, faulty)
        })?;
        nodes.kill(other);
        let addresses = nodes.addresses();
        nodes.run_client("two nodes acknowledge nothing", async move {
            write(connect(&addresses).await, "later", "a".to_owned()).await
        })?;
        nodes.start(other);
        nodes
            .until_all_show("the node stays in the ISR", |image| {
                is_in_no_isr(image, faulty)
            })
            .map(drop)
    });
}
