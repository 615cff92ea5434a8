//! Tests that the `backup` scenario is deterministic and finds no violation.

use chronik_sim::{Report, Scenario};
use tracing::Level;

use crate::{assert_clean, assert_repeats, is_full, seeds};

fn run(seed: u64) -> Report {
    Scenario::Backup.run(seed, None, Level::INFO)
}

#[test]
fn the_backup_stays_complete_and_bounded_through_every_fault_seeds_1_to_20() {
    let mut unseen = vec![
        "deleted topics/",
        "/pages/",
        "chronik.remote.store.id",
        "the restored records are compared",
    ];
    for seed in seeds(2, 1..=20) {
        let report = run(seed);
        assert_clean("backup", seed, &report);
        unseen.retain(|event| !report.log.text().contains(event));
    }
    assert!(unseen.is_empty(), "no seed shows {unseen:?}");
    if is_full() {
        assert_repeats(|seed| run(seed * 2));
    }
}
