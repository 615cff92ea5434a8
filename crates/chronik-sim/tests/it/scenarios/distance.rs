//! Voters that are far from each other.

use std::time::Duration;

use chronik_sim::Stuck;
use chronik_sim::steered::Nodes;
use tracing::Level;

use super::{ALL, connect, make, on_three, run, write};

fn make_and_write(nodes: &mut Nodes<'_, '_>, topic: &'static str) -> Result<(), Stuck> {
    let addresses = nodes.addresses();
    nodes.ask("nothing is decided", async move {
        let client = connect(&addresses).await;
        make(&client, topic, 1).await;
        write(client, topic, "first".to_owned()).await;
    })
}

#[test]
fn a_controller_that_is_too_far_from_both_others_makes_way_for_one_of_them() {
    on_three(1..=4, |nodes| {
        nodes.start_all()?;
        let far = nodes.controller()?;
        nodes.move_away(far, Duration::from_millis(120));
        nodes.run_for(Duration::from_secs(5))?;
        assert_ne!(nodes.controller()?, far);
        make_and_write(nodes, "near")?;
        nodes.until_whole().map(drop)
    });
}

#[test]
fn voters_on_three_continents_form_a_cluster_and_replace_a_controller_if_they_are_told_how_far() {
    // Seeds with the usual session.
    for seed in [4, 8, 12] {
        let report = run(seed, 3, Level::INFO, |nodes| {
            nodes.set("chronik.quorum.round.trip.max.ms", "250");
            for node in ALL {
                nodes.move_away(node, Duration::from_millis(220));
            }
            nodes.start_all()?;
            make_and_write(nodes, "before")?;
            let lost = nodes.controller()?;
            nodes.kill(lost);
            make_and_write(nodes, "after")?;
            nodes.start(lost);
            nodes.until_whole().map(drop)
        });
        assert!(!report.log.text().contains("leader_unanswered"));
    }
}

/// Its heartbeats are what finds out a voter that comes back with an old copy of its disk.
#[test]
fn a_controller_whose_voters_are_down_does_not_fall_silent() {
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
