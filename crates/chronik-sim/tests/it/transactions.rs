//! Tests that the `transactions` scenario is deterministic, produces its rare events, and finds no violation.

use std::ops::RangeInclusive;

use chronik_sim::{Report, cluster_scenario};
use tracing::Level;

use crate::{assert_clean, assert_repeats, is_full};

fn run(seed: u64) -> Report {
    cluster_scenario::transactions::run(seed, None, Level::INFO)
}

/// Asserts that the first two seeds pass. A full run checks all seeds, and then further seeds until each rare event has
/// occurred.
fn assert_seeds_clean(seeds: RangeInclusive<u64>) {
    if !is_full() {
        return seeds
            .take(2)
            .for_each(|seed| assert_clean("transactions", seed, &run(seed)));
    }
    let further = seeds.start() + 1000..=seeds.end() + 1000;
    let mut unseen = vec![
        "/32766 in V2",
        "the coordinator stops after each record",
        "a leader stops between data and marker",
        "connections stall",
        "on another connection: Ok(Some(ProducerFenced))",
        "is deleted in a transaction: Ok(()), Some(Commit)",
        "the producer is fenced",
    ];
    for seed in seeds.chain(further.clone()) {
        if further.contains(&seed) && unseen.is_empty() {
            break;
        }
        let report = run(seed);
        assert_clean("transactions", seed, &report);
        unseen.retain(|event| !report.log.text().contains(event));
    }
    assert!(unseen.is_empty(), "no seed shows {unseen:?}");
}

#[test]
fn transactions_are_atomic_and_isolated_through_every_fault_seeds_1_to_5() {
    assert_seeds_clean(1..=5);
}

#[test]
fn a_run_with_transactions_is_deterministic() {
    // Even seeds have no cluster operations, and are shorter.
    assert_repeats(|seed| run(seed * 4));
}
