//! Tests with permanent faults on a minority of the nodes.

use std::time::Duration;

use chronik_sim::liveness::{self, KNOWN_OUTAGES, comparison};
use chronik_sim::steered::{self, with_defaults};
use chronik_types::NodeId;
use tracing::Level;

use crate::{assert_clean, assert_repeats, is_full, seeds};

#[test]
fn a_healthy_majority_makes_progress_whatever_faults_the_other_nodes_have() {
    for seed in seeds(KNOWN_OUTAGES as usize, 1..=200) {
        assert_clean("liveness", seed, &liveness::run(seed, Level::INFO));
    }
    if is_full() {
        assert_repeats(|seed| liveness::run(seed, Level::INFO));
        for seed in 1..=4 {
            assert_clean("flapping", seed, &liveness::flapping(seed, Level::INFO));
        }
    }
}

#[test]
fn stepping_aside_is_never_worse_than_doing_nothing() {
    let mut sums = [Duration::ZERO; 2];
    for seed in seeds(comparison::KNOWN_CASES as usize, 1..=200) {
        let compared = comparison::run(seed, Level::INFO);
        assert_clean("comparison", seed, &compared.report);
        if compared.class == comparison::Class::TwoFaults {
            sums = [0, 1].map(|index| sums[index] + compared.outages[index]);
        }
    }
    assert!(sums[0] < sums[1], "outages with two faults: {sums:?}");
}

#[test]
fn an_idle_follower_reconnects_when_its_requests_no_longer_arrive() {
    let report = steered::run(with_defaults(1), 3, Level::INFO, |nodes| {
        nodes.start_all()?;
        nodes.make_topic()?;
        nodes.run_for(Duration::from_secs(3))?;
        let controller = nodes.controller()?.get();
        let [follower, leader] = [0, 1].map(|n| NodeId::new((controller + n) % 3 + 1));
        nodes.note("the requests are lost");
        nodes.cut_one_way(follower, leader, Duration::from_millis(1200))?;
        nodes.run_for(Duration::from_secs(10))
    });
    assert_eq!(report.violations, [""; 0]);
    let text = report.log.text();
    let (_, after) = text.split_once("the requests are lost").unwrap();
    // Two replica fetchers log that they are waiting, because the one-way cut drops both the follower's fetch requests
    // and its responses to the other node's fetches.
    assert_eq!(after.matches("replica_fetcher_waits").count(), 2, "{after}");
}

#[test]
fn nothing_moves_for_a_node_that_is_80_ms_away() {
    let report = steered::run(with_defaults(1), 3, Level::INFO, |nodes| {
        nodes.start_all()?;
        nodes.make_topic()?;
        let far = NodeId::new(nodes.controller()?.get() % 3 + 1);
        nodes.start_clients();
        nodes.set_round_trip(far, Duration::from_millis(160));
        nodes.run_for(Duration::from_secs(30))?;
        nodes.end_clients()
    });
    assert_eq!(report.violations, [""; 0]);
    for event in ["broker_stepped_aside", "broker_fenced", "cut_off"] {
        assert!(!report.log.text().contains(event), "{event}");
    }
}

#[test]
fn no_node_steps_aside_when_a_minority_stops_and_returns() {
    for seed in seeds(2, 1..=20) {
        let report = steered::run(with_defaults(seed), 5, Level::INFO, |nodes| {
            nodes.start_all()?;
            let absent = [4, 5].map(NodeId::new);
            nodes.run_for(Duration::from_secs(7))?;
            for node in absent {
                nodes.kill(node);
            }
            nodes.run_for(Duration::from_secs(10))?;
            for node in absent {
                nodes.start(node);
            }
            nodes.run_for(Duration::from_secs(8))
        });
        assert_eq!(report.violations, [""; 0]);
        assert!(
            !report.log.text().contains("broker_stepped_aside"),
            "seed {seed}"
        );
    }
}
