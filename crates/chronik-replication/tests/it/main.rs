//! Runs the replicas of one partition against each other, using only the public interface.

mod cluster;
mod controller;
mod log;
mod random;

use cluster::Cluster;
use random::Random;

const SEEDS: u64 = 500;
const STEPS: usize = 400;

/// Each run checks I1 (acks=all), I2, I3 and I6 after every step. At the end it checks that the partition converges:
/// all logs are equal, all replicas are in sync, and every record is committed.
#[test]
fn random_clusters_keep_what_is_committed() {
    let mut committed = 0;
    for seed in 0..SEEDS {
        // The output is shown only if the test fails.
        println!("seed {seed}");
        let mut cluster = Cluster::new(Random::new(seed));
        for _ in 0..STEPS {
            cluster.step();
        }
        cluster.heal();
        committed += cluster.committed();
    }
    let expected = usize::try_from(SEEDS).unwrap() * STEPS / 50;
    assert!(
        committed > expected,
        "only {committed} records: too idle to mean anything"
    );
}
