//! Tests that the `groups` scenario compacts the groups' records and finds no violation.

use chronik_sim::Scenario;
use tracing::Level;

use crate::{assert_clean, seeds};

#[test]
fn groups_keep_their_owners_and_acknowledgements_through_failovers_seeds_1_to_20() {
    let mut is_compacted = false;
    for seed in seeds(3, 1..=20) {
        let report = Scenario::Groups.run(seed, None, Level::INFO);
        assert_clean("groups", seed, &report);
        is_compacted |= report.offsets_compacted;
    }
    assert!(is_compacted, "no seed compacts __consumer_offsets");
}
