//! Tests the matrix of damaged files, and the two defences against a disk that silently loses the end of a log.

use std::process::Command;

use chronik_sim::variants::{CASES, Case};
use chronik_sim::{Report, Scenario};
use tracing::Level;

use crate::{assert_clean, seeds};

/// Runs a sample of the cells; `cargo xtask sim matrix` runs all of them.
#[test]
fn no_damaged_file_costs_a_record() {
    for seed in 1..=24 {
        assert_clean(
            "damage",
            seed,
            &Scenario::Damage.run(seed, None, Level::INFO),
        );
    }
}

/// Adding a kind of file renumbers the matrix cells, which can make this test fail. Run `cargo xtask sim matrix
/// --variant NAME` to find a variant's new seed.
#[test]
fn each_broken_variant_names_a_cell_that_shows_it() {
    let cases = CASES
        .iter()
        .filter(|case| case.scenario == Scenario::Damage);
    let names: Vec<_> = cases.map(|case| case.name).collect();
    let mut search = Command::new(env!("CARGO_BIN_EXE_sim"));
    let output = search.arg("variants").args(&names).output().unwrap();
    let printed = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success(), "{printed}");
    let found = printed
        .lines()
        .filter_map(|line| line.split_once(": found by"));
    assert_eq!(Vec::from_iter(found.map(|(name, _)| name)), names);
}

/// Runs a sample of the cells; `cargo xtask sim all-mistakes` runs all of them.
#[test]
fn following_the_advice_after_an_operator_mistake_loses_no_further_record() {
    for seed in 1..=20 {
        assert_clean(
            "mistakes",
            seed,
            &Scenario::Mistakes.run(seed, None, Level::INFO),
        );
    }
}

fn lost_tail(seed: u64) -> Report {
    Scenario::LostTail.run(seed, None, Level::INFO)
}

#[test]
fn a_tail_that_one_disk_has_lost_survives_on_the_others() {
    for seed in seeds(6, 1..=60) {
        assert_clean("lost-tail", seed, &lost_tail(seed));
    }
}

#[test]
fn each_defence_against_a_lost_tail_holds_without_the_other() {
    let without = |name, seed| {
        let report = Case::named(name).unwrap().variant.run(|| lost_tail(seed));
        assert_clean(&format!("lost-tail --variant {name}"), seed, &report);
        report
    };
    // In these seeds the followers have checkpointed their high watermarks.
    let has_yielded = (3..=90).step_by(3).any(|seed| {
        without("committed-forgotten", seed);
        without("elects-without-log-ends", seed)
            .log
            .text()
            .contains("event=\"leader_incomplete\"")
    });
    assert!(has_yielded, "no seed elects the shorter log");
}
