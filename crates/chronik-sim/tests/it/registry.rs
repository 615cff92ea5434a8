//! Tests that the `registry` scenario finds no violation.

use chronik_sim::Scenario;
use tracing::Level;

use crate::{assert_clean, seeds};

#[test]
fn schemas_keep_their_ids_through_kills_and_partitions_seeds_1_to_20() {
    for seed in seeds(2, 1..=20) {
        let report = Scenario::Registry.run(seed, None, Level::INFO);
        assert_clean("registry", seed, &report);
    }
}
