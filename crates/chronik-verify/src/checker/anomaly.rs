//! The kinds of anomaly in a history, each with its evidence.
//!
//! An `entry` number is an index into the history, counted from 0. In the history's JSON lines file, that entry is on
//! line `entry + 1`.

use super::TransactionAnomaly;
use crate::history::{Process, TopicPartition, Value};
use std::fmt;

/// A value that was observed at a partition and offset, and the history entry that observed it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Observation {
    pub entry: usize,
    pub at: TopicPartition,
    pub offset: u64,
    pub value: Value,
}

/// A violated guarantee.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Anomaly {
    /// An acknowledged value was never read, although a poll went past its offset.
    Lost {
        sent: Observation,
        /// The poll that covered the offset.
        passed_by: usize,
    },
    /// An acknowledged value was never read, although the run read every partition to its end.
    Unseen {
        entry: usize,
        at: TopicPartition,
        value: Value,
        offset: Option<u64>,
    },
    /// One value was observed at two different offsets or partitions.
    Duplicated {
        first: Observation,
        second: Observation,
    },
    /// Two different values were observed at one offset.
    ChangedContent {
        first: Observation,
        second: Observation,
    },
    /// Two acknowledged sends of one process were stored in reverse order.
    Reordered {
        process: Process,
        first: Observation,
        second: Observation,
    },
    /// A poll returned an offset below the next expected offset.
    PollWentBack {
        process: Process,
        expected_at_least: u64,
        read: Observation,
    },
    /// A poll skipped a record that another poll returned.
    PollSkipped {
        process: Process,
        poll: usize,
        skipped: Observation,
    },
    /// A poll returned a value whose send definitely failed.
    FailedRead { sent: usize, read: Observation },
    /// A poll returned a value that was never sent.
    NeverSent { read: Observation },
    /// A query returned a lower latest offset than an earlier query that had already completed.
    LogEndWentBack {
        at: TopicPartition,
        earlier: usize,
        earlier_offset: u64,
        later: usize,
        later_offset: u64,
    },
    /// A query returned a latest offset that was not above the offset of a record known before the query began.
    LogEndTooLow {
        query: usize,
        log_end: u64,
        known: Observation,
    },
    /// An offset fetch returned a lower offset than the group was known to have committed, although the offset was not
    /// reset.
    CommitWentBack {
        group: String,
        at: TopicPartition,
        /// The entry of the commit, or of the earlier fetch, that established the known offset.
        known: usize,
        /// The lowest offset that the fetch was allowed to return.
        known_offset: u64,
        query: usize,
        /// The offset that the fetch returned; `None` if it found no committed offset.
        found: Option<u64>,
    },
    /// A fetch returned a committed offset that no client committed, or whose commits all failed.
    NeverCommitted {
        group: String,
        at: TopicPartition,
        query: usize,
        found: u64,
    },
    /// A commit for an old generation was acknowledged, although a member already knew a later generation.
    StaleCommit {
        group: String,
        commit: usize,
        generation: u32,
        later: usize,
        later_generation: u32,
    },
    /// Two members owned a partition in the same generation or, in the consumer protocol, at the same time.
    DoubleOwner {
        group: String,
        at: TopicPartition,
        generation: u32,
        first: usize,
        second: usize,
    },
    /// A joining member received an older generation than another member had received before that join began.
    GenerationWentBack {
        group: String,
        earlier: usize,
        earlier_generation: u32,
        later: usize,
        later_generation: u32,
    },
    /// A group with live members did not become stable during a period without disturbances: no generation had an owner
    /// for every partition.
    StalledGroup { group: String, entry: usize },
    /// A share group acquired a record after the broker had confirmed its acceptance.
    Redelivered {
        group: String,
        at: TopicPartition,
        offset: u64,
        accepted: usize,
        acquired: usize,
    },
    /// A share group with key order acquired `offset` before it had finished `earlier`, which has the same key.
    KeyOvertaken {
        group: String,
        at: TopicPartition,
        offset: u64,
        earlier: u64,
        acquired: usize,
        unfinished: usize,
    },
    /// A guarantee of transactions was broken.
    Transaction(TransactionAnomaly),
}

impl Anomaly {
    /// The entry at which the anomaly appears. For a record that was never read, this is the entry of its send.
    pub fn entry(&self) -> usize {
        match self {
            Self::Lost { sent: seen, .. }
            | Self::Duplicated { second: seen, .. }
            | Self::ChangedContent { second: seen, .. }
            | Self::Reordered { second: seen, .. }
            | Self::PollWentBack { read: seen, .. }
            | Self::FailedRead { read: seen, .. }
            | Self::NeverSent { read: seen } => seen.entry,
            Self::Unseen { entry, .. }
            | Self::PollSkipped { poll: entry, .. }
            | Self::LogEndWentBack { later: entry, .. }
            | Self::LogEndTooLow { query: entry, .. }
            | Self::CommitWentBack { query: entry, .. }
            | Self::NeverCommitted { query: entry, .. }
            | Self::StaleCommit { commit: entry, .. }
            | Self::DoubleOwner { second: entry, .. }
            | Self::GenerationWentBack { later: entry, .. }
            | Self::Redelivered {
                acquired: entry, ..
            }
            | Self::KeyOvertaken {
                acquired: entry, ..
            }
            | Self::StalledGroup { entry, .. } => *entry,
            Self::Transaction(anomaly) => anomaly.entry,
        }
    }

    /// The entries that together show the anomaly, in the order of the history.
    pub fn evidence(&self) -> Vec<usize> {
        let other = match self {
            Self::Duplicated { first: seen, .. }
            | Self::ChangedContent { first: seen, .. }
            | Self::Reordered { first: seen, .. }
            | Self::PollSkipped { skipped: seen, .. }
            | Self::LogEndTooLow { known: seen, .. } => seen.entry,
            Self::Lost {
                passed_by: entry, ..
            }
            | Self::FailedRead { sent: entry, .. }
            | Self::LogEndWentBack { earlier: entry, .. }
            | Self::CommitWentBack { known: entry, .. }
            | Self::StaleCommit { later: entry, .. }
            | Self::DoubleOwner { first: entry, .. }
            | Self::Redelivered {
                accepted: entry, ..
            }
            | Self::KeyOvertaken {
                unfinished: entry, ..
            }
            | Self::GenerationWentBack { earlier: entry, .. } => *entry,
            Self::Unseen { .. }
            | Self::PollWentBack { .. }
            | Self::NeverSent { .. }
            | Self::NeverCommitted { .. }
            | Self::StalledGroup { .. } => return vec![self.entry()],
            Self::Transaction(anomaly) => anomaly.other.unwrap_or(anomaly.entry),
        };
        let mut entries = vec![other.min(self.entry()), other.max(self.entry())];
        entries.dedup();
        entries
    }

    /// The anomaly's name, by which reports count anomalies.
    pub fn name(&self) -> &'static str {
        match self {
            Self::Lost { .. } => "lost write",
            Self::Unseen { .. } => "unseen write",
            Self::Duplicated { .. } => "duplicate",
            Self::ChangedContent { .. } => "changed content",
            Self::Reordered { .. } => "reordered sends",
            Self::PollWentBack { .. } => "poll went back",
            Self::PollSkipped { .. } => "poll skipped",
            Self::FailedRead { .. } => "failed write read",
            Self::NeverSent { .. } => "never sent",
            Self::LogEndWentBack { .. } => "log end went back",
            Self::LogEndTooLow { .. } => "log end too low",
            Self::CommitWentBack { .. } => "committed offset went back",
            Self::NeverCommitted { .. } => "never committed",
            Self::StaleCommit { .. } => "stale commit",
            Self::DoubleOwner { .. } => "double owner",
            Self::GenerationWentBack { .. } => "generation went back",
            Self::StalledGroup { .. } => "stalled group",
            Self::Redelivered { .. } => "accepted record delivered again",
            Self::KeyOvertaken { .. } => "key out of order",
            Self::Transaction(anomaly) => anomaly.name,
        }
    }
}

impl fmt::Display for Observation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{} at {} offset {} (entry {})",
            self.value, self.at, self.offset, self.entry
        )
    }
}

impl fmt::Display for Anomaly {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: ", self.name())?;
        match self {
            Self::Lost { sent, passed_by } => {
                write!(
                    f,
                    "{sent} was acknowledged, entry {passed_by} read past it, no poll returned it"
                )
            }
            Self::Unseen {
                entry,
                at,
                value,
                offset,
            } => match offset {
                Some(offset) => write!(
                    f,
                    "{value} at {at} offset {offset} (entry {entry}) was acknowledged and never read"
                ),
                None => write!(
                    f,
                    "{value} to {at} (entry {entry}) was acknowledged and never read"
                ),
            },
            Self::Duplicated { first, second } | Self::ChangedContent { first, second } => {
                write!(f, "{first} and {second}")
            }
            Self::Reordered {
                process,
                first,
                second,
            } => write!(f, "process {} sent {first} before {second}", process.0),
            Self::PollWentBack {
                process,
                expected_at_least,
                read,
            } => write!(
                f,
                "process {} read {read}, offset {expected_at_least} or later was expected",
                process.0
            ),
            Self::PollSkipped {
                process,
                poll,
                skipped,
            } => write!(
                f,
                "process {} passed by {skipped} in entry {poll}",
                process.0
            ),
            Self::FailedRead { sent, read } => {
                write!(f, "{read}, whose send failed in entry {sent}")
            }
            Self::NeverSent { read } => write!(f, "{read}"),
            Self::LogEndWentBack {
                at,
                earlier,
                earlier_offset,
                later,
                later_offset,
            } => write!(
                f,
                "{at} ended at {earlier_offset} (entry {earlier}), later at {later_offset} (entry {later})"
            ),
            Self::LogEndTooLow {
                query,
                log_end,
                known,
            } => write!(
                f,
                "entry {query} says {log_end}, before it {known} was known"
            ),
            Self::CommitWentBack {
                group,
                at,
                known,
                known_offset,
                query,
                found,
            } => {
                write!(
                    f,
                    "{group} had {known_offset} at {at} (entry {known}), entry {query} says "
                )?;
                match found {
                    Some(found) => write!(f, "{found}"),
                    None => write!(f, "nothing"),
                }
            }
            Self::NeverCommitted {
                group,
                at,
                query,
                found,
            } => write!(f, "{found} of {group} at {at} (entry {query})"),
            Self::StaleCommit {
                group,
                commit,
                generation,
                later,
                later_generation,
            } => write!(
                f,
                "{group} accepted a commit of generation {generation} (entry {commit}) after {later_generation} was \
                 known (entry {later})"
            ),
            Self::DoubleOwner {
                group,
                at,
                generation,
                first,
                second,
            } => write!(
                f,
                "{at} in generation {generation} of {group}, entries {first} and {second}"
            ),
            Self::GenerationWentBack {
                group,
                earlier,
                earlier_generation,
                later,
                later_generation,
            } => write!(
                f,
                "{group} was at {earlier_generation} (entry {earlier}), later at {later_generation} (entry {later})"
            ),
            Self::StalledGroup { group, entry } => {
                write!(f, "{group} did not become stable (entry {entry})")
            }
            Self::Redelivered {
                group,
                at,
                offset,
                accepted,
                acquired,
            } => write!(
                f,
                "{group} accepted offset {offset} of {at} (entry {accepted}) and acquired it again (entry {acquired})"
            ),
            Self::KeyOvertaken {
                group,
                at,
                offset,
                earlier,
                acquired,
                unfinished,
            } => write!(
                f,
                "{group} acquired offset {offset} of {at} (entry {acquired}) before it had finished offset {earlier}, \
                 which has the same key (entry {unfinished})"
            ),
            Self::Transaction(anomaly) => f.write_str(&anomaly.details),
        }
    }
}
