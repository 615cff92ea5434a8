//! The acceptance runs and their parts. Each part is a function from a [`Setup`] to an [`Outcome`].

mod aged;
mod background;
mod cluster;
pub(crate) mod compare;
mod kill;
mod million;
mod offsets;
mod parked;
mod partitions;
mod power;
mod recovery;
mod registry;
mod rest;
mod restart;
mod security;
mod start;
mod transactions;
mod upgrade;
mod windows;

use std::time::Duration;

use chronik_testkit::stats::median;

use crate::{Failure, Outcome, Setup, Size};

/// An acceptance run: a group of parts that share a results page.
#[derive(Debug)]
pub struct Run {
    /// The run's name on the command line, which is also the name of its results page.
    pub name: &'static str,
    /// What the run tests. The text completes the title of the results page.
    pub of: &'static str,
    /// Paragraphs that precede the results table. They explain the details of the method that the rows do not state.
    pub notes: &'static str,
    /// The parts that `--quick` runs unless others are named. Empty if the run has no quick form.
    pub quick: &'static [&'static str],
    /// The parts, in the order in which the results page shows them.
    pub parts: &'static [Part],
}

/// All runs.
pub const RUNS: &[Run] = &[
    Run {
        name: "node",
        of: "the single node",
        notes: "",
        quick: &[],
        parts: NODE,
    },
    Run {
        name: "storage",
        of: "storage and consumer groups",
        notes: "",
        quick: &[],
        parts: STORAGE,
    },
    Run {
        name: "cluster",
        of: "a cluster of three nodes",
        notes: cluster::NOTES,
        quick: &["cut", "resize", "rebalance"],
        parts: cluster::PARTS,
    },
    Run {
        name: "transactions",
        of: "transactions",
        notes: transactions::NOTES,
        quick: &["commit", "takeover", "plain"],
        parts: transactions::PARTS,
    },
    Run {
        name: "aged",
        of: "a cluster that has aged",
        notes: aged::NOTES,
        quick: &[],
        parts: aged::PARTS,
    },
    Run {
        name: "registry",
        of: "the schema registry",
        notes: registry::NOTES,
        quick: &[],
        parts: registry::PARTS,
    },
    Run {
        name: "compare",
        of: "Chronik beside Apache Kafka",
        notes: compare::NOTES,
        quick: &["throughput"],
        parts: compare::PARTS,
    },
    Run {
        name: "upgrade",
        of: "a rolling upgrade",
        notes: "",
        quick: &[],
        parts: upgrade::PARTS,
    },
];

/// One part of an acceptance run, which can also be run alone.
#[derive(Debug)]
pub struct Part {
    /// The part's name on the command line.
    pub name: &'static str,
    /// A one-line description of what the part measures.
    pub about: &'static str,
    /// Runs the part.
    pub run: fn(&Setup, Size) -> Result<Outcome, Failure>,
}

const NODE: &[Part] = &[
    Part {
        name: "million",
        about: "a million records come back complete and in order through two clients",
        run: million::run,
    },
    Part {
        name: "kill",
        about: "kill -9 under idempotent load loses, moves and duplicates nothing",
        run: kill::run,
    },
    Part {
        name: "power",
        about: "power cuts lose nothing acknowledged",
        run: power::run,
    },
    Part {
        name: "rest",
        about: "memory at rest",
        run: rest::run,
    },
    Part {
        name: "start",
        about: "from the start to the first acknowledged produce",
        run: start::run,
    },
    Part {
        name: "parked",
        about: "CPU of waiting fetches",
        run: parked::run,
    },
    Part {
        name: "recovery",
        about: "what a restart reads",
        run: recovery::run,
    },
    Part {
        name: "windows",
        about: "one fdatasync per commit window",
        run: windows::run,
    },
    Part {
        name: "acls",
        about: "produce throughput with 10,000 ACLs",
        run: security::acls,
    },
    Part {
        name: "logins",
        about: "produce latency beside 1,000 failing logins a second",
        run: security::logins,
    },
];

const STORAGE: &[Part] = &[
    Part {
        name: "background",
        about: "checkpoints, retention and compaction beside a steady load",
        run: background::run,
    },
    Part {
        name: "partitions",
        about: "ten thousand partitions on one node",
        run: partitions::run,
    },
    Part {
        name: "offsets",
        about: "a million committed offsets",
        run: offsets::run,
    },
    Part {
        name: "restart",
        about: "kill -9 under a steady load with a large log",
        run: restart::run,
    },
];

/// Returns the median time of the baseline rounds. Rounds that took more than ten times as long as the fastest round
/// are left out. Such rounds are caused by a pause of the machine, and would raise the baseline so far that any result
/// would pass.
fn baseline(rounds: &[Duration]) -> Duration {
    let best = rounds.iter().min().copied().unwrap_or_default();
    let calm = rounds.iter().copied().filter(|round| *round <= best * 10);
    median(&mut calm.collect::<Vec<_>>())
}

/// Returns the order in which a comparison runs its variants: A B, then B A, and so on, so that any drift affects all
/// variants equally.
fn interleaved(kinds: usize, rounds: usize) -> impl Iterator<Item = usize> {
    (0..rounds).flat_map(move |round| {
        let turn = move |kind| {
            if round % 2 == 0 {
                kind
            } else {
                kinds - 1 - kind
            }
        };
        (0..kinds).map(turn)
    })
}

/// Whether the latency `long` is at most `times_max` times `short`. In the short form, `short` counts as at least 20
/// ms, because a few milliseconds are noise on a busy machine.
fn is_within(size: Size, long: Duration, times_max: u32, short: Duration) -> bool {
    let noise = size.pick(Duration::ZERO, Duration::from_millis(20));
    long <= size.bound(short.max(noise) * times_max)
}

/// The ratio of `long` to `short`.
fn times(long: Duration, short: Duration) -> f64 {
    long.as_secs_f64() / short.as_secs_f64()
}

fn millis(duration: Duration) -> String {
    format!("{:.1} ms", duration.as_secs_f64() * 1e3)
}

fn mib(bytes: u64) -> String {
    format!("{:.1} MiB", bytes as f64 / f64::from(1 << 20))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_of_the_machine_do_not_raise_a_baseline() {
        let rounds = [215, 1, 127, 2].map(Duration::from_millis);
        assert_eq!(baseline(&rounds), rounds[3]);
    }

    #[test]
    fn part_names_are_unique_and_the_median_is_the_middle_value() {
        let mut names: Vec<_> = RUNS.iter().flat_map(|run| run.parts).collect();
        names.sort_by_key(|part| part.name);
        assert!(names.windows(2).all(|two| two[0].name != two[1].name));
        assert_eq!(median(&mut [9, 1, 5]), 5);
        assert_eq!(median(&mut [3]), 3);
    }

    #[test]
    fn a_ratio_of_latencies_is_strict_in_the_long_form_only() {
        let is_met = |size, long, short| {
            is_within(
                size,
                Duration::from_millis(long),
                2,
                Duration::from_millis(short),
            )
        };
        assert!(is_met(Size::Long, 6, 3) && !is_met(Size::Long, 7, 3));
        assert!(is_met(Size::Short, 200, 3) && !is_met(Size::Short, 201, 3));
        assert!(is_met(Size::Short, 300, 30) && !is_met(Size::Short, 301, 30));
    }

    #[test]
    fn interleaved_variants_alternate_in_running_first() {
        let order = |kinds| interleaved(kinds, 3).collect::<Vec<_>>();
        assert_eq!(order(2), [0, 1, 1, 0, 0, 1]);
        assert_eq!(order(3), [0, 1, 2, 2, 1, 0, 0, 1, 2]);
    }
}
