//! The rules of transactions (I8), and of the offsets that they commit (I9).
//!
//! | anomaly | meaning |
//! |---|---|
//! | aborted write read | read_committed returned a record of an aborted transaction |
//! | uncommitted write read | read_committed returned a record before the transaction's commit was requested |
//! | lost transaction | a commit was acknowledged, and read_committed returns none of its records |
//! | torn transaction | read_committed returns some records of a transaction and not others |
//! | commit after abort | a commit was acknowledged after an abort, or after the producer was fenced |
//! | processed twice, never processed | an input has two outputs, or none although the group's offset passed it |
//! | uncommitted offset read | OffsetFetch returned an offset that only open or aborted transactions sent |
//! | stale offset read | OffsetFetch with `require_stable` returned less than a committed transaction sent |
//! | stuck last stable offset | a transaction is open long after its timeout |
//!
//! A commit with an unknown outcome may take effect, even if a later abort is acknowledged.
//! Out of scope: order between transactions. They may interleave, and become visible partition by partition.

use std::collections::{BTreeMap, BTreeSet};

use super::{Anomaly, HistoryIndex, Observation, Send, in_order};
use crate::history::{
    Cleanup, Entry, Isolation, Operation, Outcome, Process, TopicPartition, Transaction, Value,
};

/// A broken guarantee of transactions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TransactionAnomaly {
    /// One of the names in the module's table.
    pub name: &'static str,
    /// The entry at which the anomaly appears.
    pub entry: usize,
    /// The entry that `entry` contradicts, if any.
    pub other: Option<usize>,
    /// A description of the anomaly.
    pub details: String,
}

/// The result of a transaction, as far as its producer knows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Decision {
    /// The commit in `entry` was acknowledged. The first attempt began at `requested_ns`.
    Committed { entry: usize, requested_ns: u64 },
    /// A commit may have taken effect from `requested_ns` on.
    Unknown { requested_ns: u64 },
    /// The abort in `entry` was acknowledged, and no earlier commit can have taken effect.
    Aborted { entry: usize },
}

impl Decision {
    /// The time from which the transaction may be committed.
    pub(super) fn commit_requested_ns(&self) -> Option<u64> {
        match *self {
            Self::Committed { requested_ns, .. } | Self::Unknown { requested_ns } => {
                Some(requested_ns)
            }
            Self::Aborted { .. } => None,
        }
    }
}

/// Returns the decision of each transaction that has one. A transaction without a decision never commits.
pub(crate) fn decisions(entries: &[Entry]) -> BTreeMap<Transaction, Decision> {
    let mut decisions: BTreeMap<Transaction, Decision> = BTreeMap::new();
    for entry in in_order(entries) {
        let Operation::EndTransaction {
            transaction,
            commit,
        } = entries[entry].operation
        else {
            continue;
        };
        let before = decisions.get(&transaction);
        let requested_ns = before.and_then(Decision::commit_requested_ns);
        let requested_ns = requested_ns.unwrap_or(entries[entry].invoked_ns);
        let decision = match (before, commit, entries[entry].outcome) {
            (None | Some(Decision::Unknown { .. }), true, Outcome::Ok) => Decision::Committed {
                entry,
                requested_ns,
            },
            (None, true, Outcome::Unknown) => Decision::Unknown { requested_ns },
            (None, false, Outcome::Ok) => Decision::Aborted { entry },
            _ => continue,
        };
        decisions.insert(transaction, decision);
    }
    decisions
}

pub(super) fn check(facts: &HistoryIndex<'_>, found: &mut Vec<Anomaly>) {
    let mut rules = Rules { facts, found };
    rules.check_isolation();
    rules.check_atomicity();
    rules.check_fencing();
    rules.check_exactly_once();
    rules.check_offsets();
    rules.check_last_stable_offsets();
}

struct Rules<'a> {
    facts: &'a HistoryIndex<'a>,
    found: &'a mut Vec<Anomaly>,
}

/// One partition of one group.
type GroupPartition<'a> = (&'a str, &'a TopicPartition);

impl<'a> Rules<'a> {
    fn report(&mut self, name: &'static str, entry: usize, other: Option<usize>, details: String) {
        self.found.push(Anomaly::Transaction(TransactionAnomaly {
            name,
            entry,
            other,
            details,
        }));
    }

    fn entries(&self) -> &'a [Entry] {
        &self.facts.history.entries
    }

    fn first_read(&self, value: Value) -> Option<&'a Observation> {
        let first = self.facts.read_committed.get(&value)?;
        Some(&self.facts.observations[*first])
    }

    /// Whether a commit of the transaction may have taken effect before `before_ns`. In an incomplete history, this is
    /// also true of a transaction without a decision, because requests that were still pending are not recorded.
    fn may_be_committed(&self, transaction: Transaction, before_ns: u64) -> bool {
        match self.facts.decisions.get(&transaction) {
            Some(decision) => decision
                .commit_requested_ns()
                .is_some_and(|ns| ns < before_ns),
            None => !self.facts.history.read_to_the_end,
        }
    }

    fn check_isolation(&mut self) {
        for (value, send) in &self.facts.sends {
            let (Some(transaction), Some(read)) = (send.transaction, self.first_read(*value))
            else {
                continue;
            };
            if self.may_be_committed(transaction, self.entries()[read.entry].returned_ns) {
                continue;
            }
            let subject = format!("{read} of transaction {}", transaction.0);
            if let Some(Decision::Aborted { entry }) = self.facts.decisions.get(&transaction) {
                let details = format!("{subject}, aborted in entry {entry}");
                self.report("aborted write read", read.entry, Some(*entry), details);
            } else {
                let details = format!("{subject}, before any commit that could succeed");
                let sent = Some(send.entry);
                self.report("uncommitted write read", read.entry, sent, details);
            }
        }
    }

    /// Whether read_committed consumers have read past the offset of an acknowledged record without returning the
    /// record.
    fn is_missing(&self, value: Value, send: &Send<'_>) -> bool {
        let facts = self.facts;
        let is_passed = |offset| {
            facts.polls.iter().any(|poll| {
                poll.isolation == Isolation::ReadCommitted
                    && poll.at == send.at
                    && poll.covered.contains(&offset)
            })
        };
        let is_complete = facts.history.read_to_the_end;
        send.outcome == Outcome::Ok
            && match facts.cleaned.get(send.at) {
                None => {
                    !facts.read_committed.contains_key(&value)
                        && (is_complete || send.offset.is_some_and(is_passed))
                }
                Some(Cleanup::Compact { keys }) => is_complete && !self.has_key(value, send, *keys),
                Some(Cleanup::Delete) => false,
            }
    }

    /// Whether the final read returned this record, or a later record with the same key (I11).
    fn has_key(&self, value: Value, send: &Send<'_>, keys: u64) -> bool {
        self.facts.observations.iter().rev().any(|read| {
            read.value.0 % keys == value.0 % keys
                && Some(read.offset) >= send.offset
                && read.at == *send.at
                && self.entries()[read.entry].process == Process::FINAL_READER
        })
    }

    fn check_atomicity(&mut self) {
        let mut transactions: BTreeMap<Transaction, Vec<(Value, &Send<'_>)>> = BTreeMap::new();
        for (value, send) in &self.facts.sends {
            if let Some(transaction) = send.transaction {
                let sends = transactions.entry(transaction).or_default();
                sends.push((*value, send));
            }
        }
        for (transaction, sends) in transactions {
            let read = sends.iter().find_map(|(value, _)| self.first_read(*value));
            let (name, other, fact) = match (self.facts.decisions.get(&transaction), read) {
                (Some(Decision::Committed { .. } | Decision::Unknown { .. }), Some(read)) => {
                    ("torn transaction", read.entry, format!("shows {read}"))
                }
                (Some(Decision::Committed { entry, .. }), None) => {
                    let fact = format!("was committed in entry {entry}");
                    ("lost transaction", *entry, fact)
                }
                _ => continue,
            };
            let mut sends = sends.into_iter();
            if let Some((value, send)) = sends.find(|(value, send)| self.is_missing(*value, send)) {
                let details = format!(
                    "transaction {} {fact}, but {} lacks its {value} (entry {})",
                    transaction.0, send.at, send.entry
                );
                self.report(name, send.entry, Some(other), details);
            }
        }
    }

    fn check_fencing(&mut self) {
        for (index, entry) in self.entries().iter().enumerate() {
            if let Operation::EndTransaction {
                transaction,
                commit: true,
            } = entry.operation
                && entry.outcome == Outcome::Ok
                && let Some(Decision::Aborted { entry }) = self.facts.decisions.get(&transaction)
            {
                let details = format!(
                    "transaction {} was aborted in entry {entry} and committed in entry {index}",
                    transaction.0
                );
                self.report("commit after abort", index, Some(*entry), details);
            }
        }
    }

    fn check_exactly_once(&mut self) {
        let mut outputs: BTreeMap<(&str, Value), &Observation> = BTreeMap::new();
        let mut offsets: BTreeMap<&TopicPartition, BTreeMap<&str, (u64, usize)>> = BTreeMap::new();
        for (index, entry) in self.entries().iter().enumerate() {
            match &entry.operation {
                Operation::Transform {
                    group,
                    input,
                    output,
                } => {
                    if let Some(second) = self.first_read(*output)
                        && let Some(first) = outputs.insert((group, *input), second)
                    {
                        let details = format!("{group} turned {input} into {first} and {second}");
                        self.report("processed twice", second.entry, Some(first.entry), details);
                    }
                }
                Operation::FetchTxnOffset {
                    group,
                    at,
                    offset: Some(offset),
                    ..
                } => {
                    let highest = offsets.entry(at).or_default().entry(group).or_default();
                    *highest = (*offset, index).max(*highest);
                }
                _ => {}
            }
        }
        if !self.facts.history.read_to_the_end {
            return;
        }
        for first in self.facts.read_committed.values() {
            let input = &self.facts.observations[*first];
            for (group, (offset, fetch)) in offsets.get(&input.at).into_iter().flatten() {
                if input.offset < *offset && !outputs.contains_key(&(group, input.value)) {
                    let details = format!(
                        "{input} has no output, but {group} committed offset {offset} (entry {fetch})"
                    );
                    self.report("never processed", input.entry, Some(*fetch), details);
                }
            }
        }
    }

    fn check_offsets(&mut self) {
        let mut sent: BTreeMap<GroupPartition<'_>, BTreeSet<(u64, Transaction)>> = BTreeMap::new();
        for entry in self.entries() {
            if let Operation::CommitTxnOffset {
                transaction,
                group,
                at,
                offset,
            } = &entry.operation
            {
                let offsets = sent.entry((group, at)).or_default();
                offsets.insert((*offset, *transaction));
            }
        }
        let none = BTreeSet::new();
        for (index, entry) in self.entries().iter().enumerate() {
            let Operation::FetchTxnOffset {
                group,
                at,
                offset,
                stable,
            } = &entry.operation
            else {
                continue;
            };
            let sent = sent.get(&(group, at)).unwrap_or(&none);
            let from = |offset| sent.range((offset, Transaction(0))..);
            if let Some(offset) = *offset
                && !from(offset)
                    .take_while(|(sent, _)| *sent == offset)
                    .any(|(_, transaction)| self.may_be_committed(*transaction, entry.returned_ns))
            {
                let details = format!("offset {offset} of {group} at {at} (entry {index})");
                self.report("uncommitted offset read", index, None, details);
            }
            let mut higher = from(offset.map_or(0, |offset| offset + 1)).filter(|_| *stable);
            let missed = higher.find_map(|(higher, transaction)| {
                Some((higher, self.committed_before(*transaction, entry)?))
            });
            if let Some((higher, commit)) = missed {
                let found = offset.map_or_else(|| "none".to_owned(), |offset| offset.to_string());
                let details = format!(
                    "{group} committed offset {higher} at {at} (entry {commit}), entry {index} returns {found}"
                );
                self.report("stale offset read", index, Some(commit), details);
            }
        }
    }

    /// The entry of the transaction's commit, if it was acknowledged before `later` began.
    fn committed_before(&self, transaction: Transaction, later: &Entry) -> Option<usize> {
        let Decision::Committed { entry, .. } = *self.facts.decisions.get(&transaction)? else {
            return None;
        };
        (self.entries()[entry].returned_ns < later.invoked_ns).then_some(entry)
    }

    fn check_last_stable_offsets(&mut self) {
        for (index, entry) in self.entries().iter().enumerate() {
            if let Operation::AwaitStableOffset {
                at,
                high_watermark,
                last_stable_offset,
            } = &entry.operation
                && last_stable_offset < high_watermark
            {
                let details = format!(
                    "{at} is stable only below {last_stable_offset} of {high_watermark} (entry {index})"
                );
                self.report("stuck last stable offset", index, None, details);
            }
        }
    }
}
