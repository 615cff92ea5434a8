//! Tests that the `migration` scenario is deterministic and finds no violation.

use chronik_sim::{Report, Scenario};
use tracing::Level;

use crate::{assert_clean, assert_repeats, is_full, seeds};

fn run(seed: u64) -> Report {
    Scenario::Migration.run(seed, None, Level::INFO)
}

#[test]
fn topics_migrate_completely_through_every_fault_and_crash_seeds_1_to_20() {
    let mut unseen = vec!["compared; forced: true", "compared; forced: false"];
    for seed in seeds(2, (2..=20).chain([1])) {
        let report = run(seed);
        assert_clean("migration", seed, &report);
        unseen.retain(|event| !report.log.text().contains(event));
    }
    assert!(unseen.is_empty(), "no seed shows {unseen:?}");
    if is_full() {
        assert_repeats(run);
    }
}
