//! The messages that replicas of a compacted partition exchange, so that no replica misses a tombstone or a transaction
//! marker (decision 0032).
//!
//! ```text
//! follower ── CleanupReport: how far it has compacted ──► leader: the minimum is the removal offset
//! follower ◄── CleanupNotice, with every response ─────── leader
//!    └─► continue, adopt the offset (an empty log), or rebuild (a stale log)
//! ```
//!
//! The follower checks each notice before it appends the records that came with the notice. That check alone guarantees
//! safety. The leader also waits for its followers to compact before it removes tombstones, but only to make failed
//! checks rare. Upholds invariants I8 and I11. Out of scope: compaction, and the old log that is kept during a rebuild
//! (`chronik-log`).

use chronik_types::Offset;
use chronik_variants::BrokenVariant;

/// How far one log is compacted. Both offsets are exclusive, and `removal` is at most `cleaned`.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Compacted {
    /// Compaction has applied every tombstone and marker below this offset: the records that they delete or abort are
    /// gone.
    pub cleaned: Offset,
    /// Below this offset, tombstones and markers may have been removed from the log.
    pub removal: Offset,
}

impl Compacted {
    /// A value for which [`Self::may_mix`] is always true, for a log that needs no comparison.
    pub const MIXES_WITH_ANY: Self = Self {
        cleaned: Offset::new(i64::MAX),
        removal: Offset::ZERO,
    };

    /// Whether batches of the two logs from `start` on may be combined in one log. That is safe if neither log has a
    /// record whose tombstone or marker the other log may have removed.
    #[must_use]
    pub fn may_mix(self, other: Self, start: Offset) -> bool {
        let is_safe = |a: Self, b: Self| b.removal <= a.cleaned.max(start);
        is_safe(self, other) && is_safe(other, self)
    }
}

/// The compaction state that a follower reports along with its offsets. The default describes a log that was never
/// compacted.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct CleanupReport {
    /// See [`Compacted::cleaned`].
    pub cleaned: Offset,
    /// Whether the follower is rebuilding its log. It must not join the ISR meanwhile, because if it were elected
    /// leader it would fall back to its old log.
    pub is_rebuilding: bool,
}

/// The compaction state that a leader sends with its records. It is captured after the records were read.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct CleanupNotice {
    /// How far the leader's log is compacted.
    pub leader: Compacted,
    /// A log that reaches this offset has all committed records.
    pub join_offset: Offset,
    /// Whether the follower is outside the ISR and the ELR, and by its last report has not compacted far enough to
    /// join.
    pub is_stale: bool,
}

/// What a follower does before it appends.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[must_use]
pub enum CleanupStep {
    /// Raise the removal offset to the leader's, but not beyond this log's cleaned offset. Then append.
    Continue,
    /// The log is empty: store the leader's removal offset, then fetch again.
    Adopt,
    /// Keep the current log as a fallback (the "old log"), and replicate the partition again from its start.
    Rebuild,
}

impl CleanupNotice {
    /// Returns the next step for a follower whose log spans `offsets`.
    pub fn step(&self, own: Compacted, offsets: std::ops::Range<Offset>) -> CleanupStep {
        let leader = self.leader;
        if offsets.is_empty() {
            return if own.removal == leader.removal {
                CleanupStep::Continue
            } else {
                CleanupStep::Adopt
            };
        }
        // If the leader reports this log as stale, compare the logs from offset 0. The log is then rebuilt even if it
        // has all its tombstones, because damage to it could not be repaired from the other replicas.
        let from = if self.is_stale && own.cleaned < leader.removal {
            Offset::ZERO
        } else {
            offsets.end
        };
        if own.may_mix(leader, from) {
            CleanupStep::Continue
        } else if BrokenVariant::StaleReplicaNotRebuilt.is_active() {
            if own.removal == leader.removal {
                CleanupStep::Continue
            } else {
                CleanupStep::Adopt
            }
        } else {
            CleanupStep::Rebuild
        }
    }
}

#[cfg(test)]
mod tests {
    use super::CleanupStep::{Adopt, Continue, Rebuild};
    use super::*;

    fn compacted((cleaned, removal): (i64, i64)) -> Compacted {
        Compacted {
            cleaned: Offset::new(cleaned),
            removal: Offset::new(removal),
        }
    }

    #[test]
    fn a_follower_is_rebuilt_only_if_its_log_and_the_leaders_cannot_be_joined() {
        for (case, own, log_end, leader, is_stale, step) in [
            (
                "compacted far enough",
                (60, 0),
                70,
                (90, 50),
                false,
                Continue,
            ),
            (
                "ends below a removal",
                (10, 0),
                40,
                (90, 50),
                false,
                Rebuild,
            ),
            ("in sync", (10, 0), 95, (90, 50), false, Continue),
            ("given up", (10, 0), 95, (90, 50), true, Rebuild),
            ("has compacted since", (50, 0), 95, (90, 50), true, Continue),
            ("empty", (0, 0), 0, (90, 50), true, Adopt),
            (
                "empty, with a higher offset",
                (50, 50),
                0,
                (0, 0),
                false,
                Adopt,
            ),
            ("empty, has adopted", (50, 50), 0, (90, 50), false, Continue),
            ("a partial copy", (50, 50), 20, (90, 50), false, Continue),
            (
                "a partial copy, overtaken",
                (50, 50),
                20,
                (90, 80),
                false,
                Rebuild,
            ),
            (
                "a less compacted source",
                (50, 50),
                20,
                (30, 30),
                false,
                Rebuild,
            ),
            (
                "has passed the gaps",
                (50, 50),
                55,
                (30, 30),
                false,
                Continue,
            ),
        ] {
            let notice = CleanupNotice {
                leader: compacted(leader),
                join_offset: Offset::new(100),
                is_stale,
            };
            let offsets = Offset::ZERO..Offset::new(log_end);
            assert_eq!(notice.step(compacted(own), offsets), step, "{case}");
        }
    }

    #[test]
    fn a_range_below_a_removal_is_not_mixed_with_a_less_compacted_log() {
        let ahead = compacted((90, 50));
        let behind = compacted((10, 0));
        for (start, may) in [(0, false), (49, false), (50, true)] {
            assert_eq!(ahead.may_mix(behind, Offset::new(start)), may);
            assert_eq!(behind.may_mix(ahead, Offset::new(start)), may);
        }
        assert!(ahead.may_mix(compacted((50, 0)), Offset::ZERO));
    }
}
