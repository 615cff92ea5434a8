//! Detects problems in a cluster or its clients, and builds the alerts about them.
//!
//! ```text
//! samples ─► groups, faults, disk, nodes ─► findings ─► ledger ─► message
//! ```
//! Time is counted in rounds of `chronik.findings.interval.ms`, 30 s by default. Upholds invariant I14: every table has
//! a limit.
//! Out of scope: sampling and sending (the server's `diagnostics`), and the rules that read the responses of any Kafka
//! cluster (the client's `health`), which return the same [`Finding`].

pub mod blocking_keys;
pub mod clients;
pub mod code;
pub mod deleted_topics;
pub mod disk;
pub mod events;
pub mod faults;
mod finding;
pub mod groups;
pub mod ledger;
pub mod message;
pub mod nodes;
pub mod report;
pub mod security;
pub mod text;

pub use finding::{Finding, Severity, Subject, combine, limit_per_code};

/// The time of a round.
#[derive(Clone, Copy, Debug)]
pub struct Now {
    /// The wall-clock time in milliseconds.
    pub ms: i64,
    /// The length of a round.
    pub interval_ms: i64,
}

impl Now {
    /// The length of `count` rounds, in milliseconds.
    pub const fn rounds(self, count: i64) -> i64 {
        self.interval_ms.saturating_mul(count)
    }

    /// The milliseconds that have passed since `earlier_ms`.
    pub const fn since(self, earlier_ms: i64) -> i64 {
        self.ms.saturating_sub(earlier_ms)
    }

    /// Whether `of_ms` is less than `rounds` rounds ago.
    pub const fn is_within(self, rounds: i64, of_ms: i64) -> bool {
        self.since(of_ms) < self.rounds(rounds)
    }
}
