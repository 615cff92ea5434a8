//! The faults of a single machine. They are drawn from the seed and injected one at a time.

use std::time::Duration;

use chronik_io::Rng;
use chronik_io::fs::sim::Fault;

use crate::machine::DATA_DIR;

/// One fault of a machine, with its duration if it has one.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum MachineFault {
    /// The power is cut, and unsynced writes are kept, lost or torn.
    PowerCut,
    /// The power is cut after `first` disk operations. If `again` is set, the power is cut a second time, that many
    /// operations after the restart.
    PowerCutAtOperation { first: u64, again: Option<u64> },
    /// The process is killed, and the page cache survives.
    Kill,
    /// The node is stopped cleanly.
    Stop,
    /// Syncs are slow.
    Slow { max: Duration, lasts: Duration },
    /// Syncs hang for a while. Optionally, the power is cut before they complete.
    Hung { lasts: Duration, power_cut: bool },
    /// Operations on some files fail. The node must exit rather than continue.
    Failing {
        fault: Fault,
        pattern: String,
        times: u64,
        lasts: Duration,
    },
    /// Only this much disk space is free for a while. Optionally, the power is cut at the end.
    DiskFull {
        free_bytes: u64,
        lasts: Duration,
        power_cut: bool,
    },
    /// The node is cut off from the clients on one host.
    Unreachable { host: &'static str, lasts: Duration },
}

impl MachineFault {
    pub(crate) fn draw(rng: &Rng) -> Self {
        match rng.below(20) {
            0..=2 => Self::PowerCut,
            3..=6 => Self::PowerCutAtOperation {
                first: 1 + rng.below(300),
                again: coin(rng).then(|| 1 + rng.below(40)),
            },
            7 | 8 => Self::Kill,
            9 => Self::Stop,
            10 => Self::Slow {
                max: millis(rng, 20, 500),
                lasts: millis(rng, 300, 2000),
            },
            11 | 12 => Self::Hung {
                lasts: millis(rng, 100, 3000),
                power_cut: coin(rng),
            },
            13..=15 => Self::failing(rng),
            16 | 17 => Self::DiskFull {
                free_bytes: rng.below(3 << 20),
                lasts: millis(rng, 300, 3000),
                power_cut: coin(rng),
            },
            _ => Self::Unreachable {
                host: match rng.below(4) {
                    0 => "writers",
                    1 => "readers",
                    2 => "members-1",
                    _ => "members-2",
                },
                lasts: millis(rng, 50, 3000),
            },
        }
    }

    fn failing(rng: &Rng) -> Self {
        let fault = match rng.below(4) {
            0 => Fault::WriteError,
            1 => Fault::ShortWrite,
            _ => Fault::SyncError,
        };
        let pattern = match rng.below(5) {
            0 => "journal/*",
            1 => "metadata/*",
            2 => "t-*",
            3 => "__consumer_offsets-*",
            _ => "*",
        };
        Self::Failing {
            fault,
            pattern: format!("{DATA_DIR}/{pattern}"),
            times: 1 + rng.below(3),
            lasts: millis(rng, 200, 1500),
        }
    }
}

pub(crate) fn coin(rng: &Rng) -> bool {
    rng.below(2) == 0
}

/// Picks a random element, or returns `None` if `values` is empty.
pub(crate) fn pick<T: Clone>(rng: &Rng, values: &[T]) -> Option<T> {
    let index = usize::try_from(rng.below(values.len().max(1) as u64)).ok()?;
    values.get(index).cloned()
}

/// Draws a duration of `min` to `max` milliseconds.
pub(crate) fn millis(rng: &Rng, min: u64, max: u64) -> Duration {
    Duration::from_millis(min + rng.below(max - min + 1))
}
