//! Tests with long round-trip times between the voters.

use std::time::Duration;

use chronik_client::{Connection, GroupOffsets};
use chronik_protocol::generated::OffsetFetchRequest;
use chronik_protocol::generated::offset_fetch_request::OffsetFetchRequestGroup;
use chronik_sim::Stuck;
use chronik_sim::steered::Nodes;
use chronik_types::Offset;
use tokio::time::Instant;
use tracing::Level;

use super::{ALL, FIRST, connect, ensure_topic, on_three, run, write};

fn make_and_write(nodes: &mut Nodes<'_, '_>, topic: &'static str) -> Result<(), Stuck> {
    let addresses = nodes.addresses();
    nodes.run_client("the topic is not created and written", async move {
        let client = connect(&addresses).await;
        ensure_topic(&client, topic, 1).await;
        write(client, topic, "first".to_owned()).await;
    })
}

#[test]
fn a_controller_with_a_long_round_trip_to_both_other_voters_hands_over() {
    on_three(1..=4, |nodes| {
        nodes.start_all()?;
        let far = nodes.controller()?;
        nodes.set_round_trip(far, Duration::from_millis(250));
        nodes.run_for(Duration::from_secs(5))?;
        assert_ne!(nodes.controller()?, far);
        make_and_write(nodes, "near")?;
        nodes.until_healthy().map(drop)
    });
}

#[test]
fn distant_voters_form_a_cluster_and_fail_over_if_the_round_trip_is_configured() {
    // These seeds have the default session timeout.
    for seed in crate::seeds(1, [4, 8, 12]) {
        let report = run(seed, 3, Level::INFO, |nodes| {
            nodes.set("chronik.quorum.round.trip.max.ms", "250");
            for node in ALL {
                nodes.set_round_trip(node, Duration::from_millis(220));
            }
            nodes.start_all()?;
            make_and_write(nodes, "before")?;
            let lost = nodes.controller()?;
            nodes.kill(lost);
            make_and_write(nodes, "after")?;
            nodes.start(lost);
            nodes.until_healthy().map(drop)
        });
        assert!(!report.log.text().contains("leader_unanswered"));
    }
}

/// `ROUND_TRIP` is longer than the timeout of the shared read barrier, with which a node confirms that its metadata is
/// up to date.
#[test]
fn a_group_coordinator_far_from_the_controller_returns_stable_offsets() {
    const ROUND_TRIP: Duration = Duration::from_millis(600);
    let groups = || (0..12).map(|number| format!("group-{number}"));
    let offsets = || GroupOffsets::from([(("input".to_owned(), FIRST), Offset::new(7))]);
    on_three(1..=2, |nodes| {
        nodes.set("offsets.topic.num.partitions", "3");
        nodes.set("chronik.quorum.round.trip.max.ms", "250");
        nodes.start_all()?;
        let addresses = nodes.addresses();
        nodes.run_client("the offsets are not committed", async move {
            let client = connect(&addresses).await;
            ensure_topic(&client, "input", 1).await;
            // Create `__transaction_state`. An OffsetFetch with `require_stable` waits for a read barrier only if that
            // topic exists.
            client.fence_producer("application").await.unwrap();
            for group in groups() {
                client.set_group_offsets(&group, &offsets()).await.unwrap();
            }
        })?;
        nodes.until_healthy()?;
        let controller = nodes.controller()?;
        let far = ALL.into_iter().find(|node| *node != controller).unwrap();
        nodes.set_round_trip(far, ROUND_TRIP);
        let addresses = [nodes.address(controller)];
        let slowest = nodes.run_client("the offsets are not returned", async move {
            let client = connect(&addresses).await;
            let mut slowest = Duration::ZERO;
            for group in groups() {
                let begun = Instant::now();
                let fetched = client.stable_group_offsets(&group).await;
                assert_eq!(fetched.unwrap(), offsets(), "{group}");
                slowest = slowest.max(begun.elapsed());
            }
            slowest
        })?;
        assert!(slowest > ROUND_TRIP, "the far node coordinates no group");
        assert!(slowest < ROUND_TRIP * 3, "a fetch took {slowest:?}");
        Ok(())
    });
}

/// The majority may have elected another controller and another coordinator, and accepted later commits.
#[test]
fn a_coordinator_on_the_controllers_side_of_a_partition_returns_no_stable_offsets() {
    run(1, 5, Level::INFO, |nodes| {
        nodes.set("offsets.topic.num.partitions", "5");
        nodes.start_all()?;
        let addresses = nodes.addresses();
        nodes.run_client("the internal topics are not created", async move {
            let client = connect(&addresses).await;
            client.fence_producer("application").await.unwrap();
            client.stable_group_offsets("any").await.unwrap();
        })?;
        nodes.until_healthy()?;
        let controller = nodes.controller()?;
        let mut others = nodes.voters();
        others.retain(|node| *node != controller);
        let address = nodes.address(others.pop().unwrap());
        let answered = |nodes: &mut Nodes<'_, '_>| {
            let address = address.clone();
            nodes.run_client("the coordinator does not respond", async move {
                let groups = (0..20).map(|number| OffsetFetchRequestGroup {
                    group_id: format!("group-{number}").into(),
                    ..Default::default()
                });
                let request = OffsetFetchRequest {
                    groups: groups.collect(),
                    require_stable: true,
                    ..Default::default()
                };
                let connection = Connection::connect(&address).await.unwrap();
                let response = connection.call(&request, 8).await.unwrap();
                response.groups.iter().any(|group| group.error_code == 0)
            })
        };
        assert!(answered(nodes)?);
        others.into_iter().for_each(|node| nodes.cut_power(node));
        assert!(!answered(nodes)?);
        Ok(())
    });
}

/// The controller's heartbeats must continue, because they detect a voter that returns with an old copy of its disk.
#[test]
fn a_controller_keeps_sending_heartbeats_while_the_other_voters_are_down() {
    let report = run(1, 3, Level::INFO, |nodes| {
        nodes.start_all()?;
        let controller = nodes.controller()?;
        for node in ALL.into_iter().filter(|node| *node != controller) {
            nodes.kill(node);
        }
        nodes.run_for(Duration::from_secs(10))
    });
    assert!(!report.log.text().contains("leader_unanswered"));
}
