//! Tests that the `absences` scenario causes replica rebuilds and finds no violation.

use chronik_sim::Scenario;
use tracing::Level;

use crate::{assert_clean, is_full, seeds};

#[test]
fn every_replica_has_what_was_committed_after_long_absences_seeds_1_to_20() {
    let mut rebuilds = 0;
    for seed in seeds(2, 1..=20) {
        let report = Scenario::Absences.run(seed, None, Level::INFO);
        assert_clean("absences", seed, &report);
        rebuilds += report.log.text().matches("replica_rebuilt").count();
    }
    assert!(rebuilds > 0 || !is_full(), "no seed rebuilds a replica");
}

#[test]
fn a_replicated_log_levels_off_under_small_transactions_seeds_1_to_5() {
    for seed in seeds(1, 1..=5) {
        let report =
            chronik_sim::cluster_scenario::absences::run_small_transactions(seed, Level::INFO);
        assert_clean("small transactions", seed, &report);
    }
}
