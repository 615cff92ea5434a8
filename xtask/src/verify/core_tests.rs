//! The stages of `cargo xtask test`: the tests of the core, and each main feature once on real processes.
//!
//! The tests link the libraries that `cargo b` has built, and need neither root nor other programs. Out of scope: most
//! unit tests, which would compile their crates a second time. `cargo xtask verify` runs those.

use std::process::Command;

use super::stages::{BUILD_MINUTES_MAX, Run, Stage, all, end_to_end_tests, for_tests};
use crate::process::{cargo, on_tested, output};

pub(super) const STAGES: &[Stage] = &[
    Stage {
        name: "build",
        about: "the tests compile",
        after: &[],
        is_long: false,
        minutes_max: BUILD_MINUTES_MAX,
        run: build,
    },
    Stage {
        name: "core",
        about: "the log, replication, the coordinators and the protocol",
        after: &["build"],
        is_long: false,
        minutes_max: 15,
        run: |run| {
            all([
                run.cargo(tests(INTEGRATION_TESTS)),
                run.cargo(tests(UNIT_TESTS)),
            ])
        },
    },
    Stage {
        name: "features",
        about: "each main feature, on real processes",
        after: &["build"],
        is_long: false,
        minutes_max: 15,
        run: features,
    },
];

const INTEGRATION_TESTS: &[&str] = &[
    "--test=it",
    "-pchronik-log",
    "-pchronik-replication",
    "-pchronik-coordinator",
    "-pchronik-protocol",
];
const UNIT_TESTS: &[&str] = &["--lib", "-pchronik-replication"];
const END_TO_END: &[&str] = &["--test=e2e"];

/// Filters for the end-to-end tests.
const FEATURES: &[&str] = &[
    "acls::a_revoked_right_ends_a_parked_fetch",
    "backup::tiering::evicted_records_are_found_by_offset_and_time",
    "backup::a_restore_brings_back_configs",
    "cluster::scenarios::s09_",
    "cluster::scenarios::s10_",
    "compact::the_last_value_of_every_key_is_read",
    "console::without_a_login_the_console_is_guarded",
    "groups::consumer_protocol::a_member_follows_its_topics",
    "groups::offsets_and_members_survive_a_kill",
    "groups::share::only_unfinished_records_are_delivered_again",
    "groups::streams::a_topology_gets_its_internal_topics",
    "kill::acknowledged_records_survive_kill_nine",
    "migrate::follow::offsets_follow_until_the_promotion",
    "readme::readmes_commands_work_as_written",
    "registry::the_registry_creates_and_protects_its_topic",
    "sample::a_directory_of_disk_format_1",
    "sample::a_directory_of_release_0_7_0",
    "sasl::each_mechanism_logs_in",
    "tables::removal::a_trim_and_the_deletion_of_the_topic",
    "tls::records_cross_a_tls_listener_unchanged",
    "transactions::consumers_read_only_committed_transactions",
];

fn tests(options: &[&str]) -> Command {
    let mut command = for_tests(cargo(["t", "--locked", "--no-fail-fast"]));
    command.args(options);
    command
}

fn build(run: &Run) -> Result<(), String> {
    println!("building the tests; the logs are in target/verify");
    run.cargo(tests(
        &[INTEGRATION_TESTS, END_TO_END, &["--no-run"]].concat(),
    ))?;
    run.cargo(tests(&[UNIT_TESTS, &["--no-run"]].concat()))
}

fn features(run: &Run) -> Result<(), String> {
    let names = end_to_end_tests()?;
    if let Some(filter) = FEATURES.iter().find(|filter| !names.contains(**filter)) {
        return Err(format!("no end-to-end test matches {filter}"));
    }
    run.cargo(tests(&[END_TO_END, &["--"], FEATURES].concat()))
}

/// Returns the names of the tests that these stages run, except for names that also occur in another test binary.
pub(super) fn names() -> Result<Vec<String>, String> {
    let mut own = String::new();
    for (selection, filters) in [
        (INTEGRATION_TESTS, &[][..]),
        (UNIT_TESTS, &[]),
        (END_TO_END, FEATURES),
    ] {
        own += &output(&mut tests(
            &[selection, &["--", "--list"], filters].concat(),
        ))?;
    }
    let everything = output(on_tested(["test", "--tests"]).args(["--", "--list"]))?;
    Ok(unique_among(&own, &everything))
}

fn unique_among(own: &str, everything: &str) -> Vec<String> {
    let count = |listing: &str, line: &str| listing.lines().filter(|other| *other == line).count();
    let unique = own
        .lines()
        .filter(|line| count(own, line) == count(everything, line));
    unique
        .filter_map(|line| Some(line.strip_suffix(": test")?.to_owned()))
        .collect()
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_name_that_another_test_binary_has_too_is_not_left_out() {
        let own = "a: test\nb: test\n\n2 tests, 0 benchmarks\n";
        assert_eq!(super::unique_among(own, &format!("b: test\n{own}")), ["a"]);
    }
}
