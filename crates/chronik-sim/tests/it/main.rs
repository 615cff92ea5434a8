//! Tests that the simulation is deterministic, that the nodes maintain their invariants, and that the simulation can
//! detect violations.

mod absences;
mod backup;
mod bandwidth;
mod damage;
mod groups;
mod liveness;
mod migration;
mod registry;
mod scenarios;
mod transactions;

use chronik_sim::{Report, Variant, cluster_scenario, node_scenario};
use tracing::Level;

/// Whether the tests run all their seeds, as in `cargo xtask verify --full`.
fn is_full() -> bool {
    std::env::var_os("SIM_ALL_SEEDS").is_some()
}

/// The seeds of a test: the first `count`, or all of them in a full run.
fn seeds(count: usize, all: impl IntoIterator<Item = u64>) -> impl Iterator<Item = u64> {
    all.into_iter()
        .take(if is_full() { usize::MAX } else { count })
}

fn node(seed: u64, variant: Variant) -> Report {
    node_scenario::run(seed, variant, Level::INFO)
}

fn cluster(seed: u64) -> Report {
    cluster_scenario::run(seed, None, Level::INFO)
}

fn assert_clean(name: &str, seed: u64, report: &Report) {
    assert!(
        report.violations.is_empty(),
        "{}\n{:#?}\nsettings: {}\nreplay: cargo xtask sim {name} --seed {seed} --log",
        report.summary(),
        report.violations,
        report.settings
    );
}

/// Asserts that each seed passes. Returns whether any seed compacted the committed offsets.
fn assert_nodes_clean(seeds: impl Iterator<Item = u64>) -> bool {
    let mut compacted = false;
    for seed in seeds {
        let report = node(seed, Variant::Honest);
        compacted |= report.offsets_compacted;
        assert_clean("node", seed, &report);
    }
    compacted
}

fn assert_repeats(run: impl Fn(u64) -> Report) {
    let first = run(1);
    let again = run(1);
    let lines = first.log.text().lines().zip(again.log.text().lines());
    for (first, again) in lines {
        assert_eq!(first, again);
    }
    assert_eq!(first.log.hash(), again.log.hash());
    assert_ne!(first.log.hash(), run(2).log.hash());
}

#[test]
fn the_same_seed_gives_the_same_log_and_another_seed_a_different_log() {
    assert_repeats(|seed| node(seed, Variant::Honest));
}

#[test]
fn a_run_with_three_nodes_is_deterministic() {
    assert_repeats(cluster);
}

// The seeds are split into two tests, so that they run on two cores.
#[test]
fn a_node_keeps_its_invariants_through_crashes_and_failing_disks_seeds_1_to_10() {
    let compacted = assert_nodes_clean(1..=10);
    assert!(compacted, "no seed compacts the committed offsets");
}

#[test]
fn a_node_keeps_its_invariants_through_crashes_and_failing_disks_seeds_11_to_20() {
    assert_nodes_clean(seeds(2, 11..=20));
}

#[test]
fn a_node_without_the_authorizer_setting_enforces_the_clusters_acls() {
    assert_clean("slips", 13, &chronik_sim::slips::run(13, Level::INFO));
}

#[test]
fn one_slip_under_default_settings_costs_no_record_seeds_1_to_20() {
    for seed in seeds(5, 1..=20) {
        assert_clean("slips", seed, &chronik_sim::slips::run(seed, Level::INFO));
    }
}

#[test]
fn an_undo_beside_faults_loses_and_repeats_no_record_seeds_1_to_12() {
    for seed in seeds(2, 1..=12) {
        assert_clean("undo", seed, &chronik_sim::undo::run(seed, Level::INFO));
    }
}

/// Asserts that the first two seeds pass. A full run checks all the given seeds, and then continues with further seeds
/// until each of the rare events listed below has occurred. A fixed list of seeds would not do, because any timing
/// change affects which seeds produce these events.
fn assert_clusters_clean(seeds: std::ops::RangeInclusive<u64>) {
    if !is_full() {
        let run = |seed| assert_clean("cluster", seed, &cluster(seed));
        return seeds.take(2).for_each(run);
    }
    let further = seeds.start() + 1000..=seeds.end() + 1000;
    let mut snapshots = 0;
    let mut compacted = false;
    let mut large = false;
    let mut unseen = vec![
        "compacted",
        "durability_changed",
        "replica_deleted",
        "resetting",
        "unclean_leader",
    ];
    for seed in seeds.chain(further.clone()) {
        if further.contains(&seed) && unseen.is_empty() && large && snapshots > 0 && compacted {
            break;
        }
        let report = cluster(seed);
        snapshots += report.snapshots_installed;
        compacted |= report.keys_compacted;
        large |= report.log.text().contains("a large record is acknowledged");
        assert_clean("cluster", seed, &report);
        for line in report
            .log
            .text()
            .lines()
            .filter(|line| line.contains("restless"))
        {
            unseen.retain(|event| !line.contains(&format!("event=\"{event}\"")));
        }
    }
    assert!(
        unseen.is_empty(),
        "no seed logs {unseen:?} for the restless topic"
    );
    assert!(large, "no seed writes a large record");
    assert!(snapshots > 0, "no seed installs a snapshot of the metadata");
    assert!(compacted, "no seed compacts the topic with keys");
}

// The seeds are split into two tests, so that they run on two cores.
#[test]
fn three_nodes_keep_their_invariants_through_every_fault_seeds_1_to_15() {
    assert_clusters_clean(1..=15);
}

#[test]
fn three_nodes_keep_their_invariants_through_every_fault_seeds_16_to_30() {
    assert_clusters_clean(16..=30);
}

#[test]
fn three_nodes_keep_their_invariants_while_their_links_flip_bits() {
    let mut was_noticed = false;
    for seed in seeds(2, 1..=30) {
        let report = cluster_scenario::flipped_bits::run(seed, Level::INFO);
        assert_clean("flipped-bits", seed, &report);
        was_noticed |= report.log.text().contains("peer_message_corrupt");
    }
    assert!(was_noticed, "no node logs a corrupt message");
}

/// Runs three nodes with one kind of fault, and asserts that the event log contains all these texts.
fn assert_logs(kind: &str, all: &[&str]) {
    let kind = kind.parse().expect("it is a kind");
    // Try several seeds, because the messages depend on which node has the fault. For example, a controller that
    // returns with an old copy of its disk just catches up.
    let is_logged = (1..=3).any(|seed| {
        let report = cluster_scenario::run(seed, Some(kind), Level::INFO);
        assert!(report.violations.is_empty(), "{:#?}", report.violations);
        all.iter().all(|words| report.log.text().contains(words))
    });
    assert!(is_logged, "no seed logs {all:?}");
}

#[test]
fn nodes_log_the_cause_and_the_remedy_for_a_bad_disk_or_a_duplicate_id() {
    assert_logs(
        "double",
        &["if both are running, give one a different node.id"],
    );
    assert_logs("majority", &["needs a majority of the voters"]);
    assert_logs("copy", &["Move the data directory aside and restart"]);
    assert_logs("metadata", &["Move the data directory aside and restart"]);
    assert_logs(
        "hole",
        &["deleting a corrupt log to replicate it again from the leader"],
    );
}

#[test]
fn unauthenticated_peers_and_clients_that_claim_to_be_brokers_are_refused() {
    let refusals = [
        "not a Chronik node",
        "the cluster secrets differ",
        "refuses a client as replica",
        "is not supported",
    ];
    assert_logs("stranger", &refusals);
}

#[test]
fn the_checker_detects_the_data_loss_from_faked_journal_syncs() {
    let found: Vec<String> = (1..=5)
        .flat_map(|seed| node(seed, Variant::LyingJournal).violations)
        .collect();
    let names = |kinds: [&str; 2]| {
        let is_one = |v: &String| kinds.iter().any(|kind| v.starts_with(kind));
        found.iter().any(is_one)
    };
    assert!(
        names(["lost write", "unseen write"]),
        "five seeds of a lying disk and nothing is lost"
    );
    assert!(
        names(["committed offset went back", "generation went back"]),
        "five seeds of a lying disk and no group has lost anything"
    );
}
