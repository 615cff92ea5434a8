//! The result of a run: each kind of anomaly with its count and a smallest example.
//!
//! The example is the earliest anomaly of its kind, reduced to the one or two operations that show it.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use serde::Serialize;

use super::{FINAL_READER, FIRST_MEMBER};
use crate::checker::{Decision, decisions};
use crate::history::{Process, Value};
use crate::{Anomaly, Entry, History, Operation, Outcome, Violation, check};

/// What a run found.
#[derive(Clone, Debug, Serialize)]
pub struct Verdict {
    /// The overall result.
    #[serde(rename = "verdict")]
    pub status: Status,
    /// What the clients did.
    pub operations: Counts,
    /// One finding per kind of anomaly.
    pub anomalies: Vec<Finding>,
    /// Why not everything could be checked.
    pub incomplete: Option<String>,
}

/// The overall result of a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Status {
    /// Everything was checked, and no anomaly found.
    Passed,
    /// At least one anomaly was found.
    Violated,
    /// No anomaly was found, but not everything could be checked.
    Inconclusive,
}

/// The operations of a history, by kind.
#[derive(Clone, Copy, Debug, Default, Serialize)]
pub struct Counts {
    /// Records that the broker acknowledged.
    pub acknowledged: u64,
    /// Records that the broker definitely rejected.
    pub failed: u64,
    /// Records whose outcome the producer never learned.
    pub unknown: u64,
    /// Records read, by all consumers together.
    pub read: u64,
    /// Acknowledged offset commits.
    pub commits: u64,
    /// Assignments that group members received.
    pub assignments: u64,
    /// Records whose acceptance by a share group was confirmed; present if there were any.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub accepted: Option<u64>,
    /// Present if the run had transactions.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub transactions: Option<TransactionCounts>,
}

/// Transactions, by the result that their producers learned.
#[derive(Clone, Copy, Debug, Default, Serialize)]
pub struct TransactionCounts {
    /// The commit was acknowledged.
    pub committed: u64,
    /// The abort was acknowledged, or the producer was fenced.
    pub aborted: u64,
    /// The commit got no response.
    pub unknown: u64,
}

/// All anomalies of one kind.
#[derive(Clone, Debug, Serialize)]
pub struct Finding {
    /// The name of the kind of anomaly.
    pub name: &'static str,
    /// How often this kind of anomaly occurred.
    pub count: usize,
    /// A description of the first occurrence.
    pub example: String,
    /// The operations that show the first occurrence.
    pub evidence: Vec<Evidence>,
}

/// One operation of the history.
#[derive(Clone, Debug, Serialize)]
pub struct Evidence {
    /// The operation's index in the history, from 0.
    pub entry: usize,
    /// The operation.
    #[serde(flatten)]
    pub operation: Entry,
}

impl Verdict {
    pub(super) fn new(
        history: &History,
        violations: &[Violation],
        incomplete: Option<String>,
    ) -> Self {
        let mut anomalies = check(history);
        if history.read_to_the_end {
            // These anomalies are dropped, because `lost_writes` reports the same records. It also finds records that a
            // consumer read before they were lost.
            anomalies.retain(|a| !matches!(a, Anomaly::Lost { .. } | Anomaly::Unseen { .. }))
        } else {
            // `NeverSent` anomalies are dropped. An incomplete history lacks the sends that were still pending, so
            // their records would wrongly count as never sent.
            anomalies.retain(|a| !matches!(a, Anomaly::NeverSent { .. }))
        }
        anomalies.sort_by_key(Anomaly::entry);
        let mut findings: Vec<Finding> = lost_writes(history).into_iter().collect();
        for anomaly in &anomalies {
            count(&mut findings, anomaly.name(), || {
                let text = anomaly.to_string();
                let details = text.split_once(": ").map_or(&*text, |(_, details)| details);
                (details.to_owned(), evidence(history, anomaly.evidence()))
            });
        }
        for violation in violations {
            count(&mut findings, violation.name, || {
                (violation.text.clone(), Vec::new())
            });
        }
        let operations = Counts::of(history);
        let no_records = || "no record was acknowledged".to_owned();
        let incomplete = incomplete.or_else(|| (operations.acknowledged == 0).then(no_records));
        let no_commits = || "no transaction was committed".to_owned();
        let has_no_commits = operations
            .transactions
            .is_some_and(|all| all.committed == 0);
        let incomplete = incomplete.or_else(|| has_no_commits.then(no_commits));
        Self {
            status: match (findings.is_empty(), &incomplete) {
                (false, _) => Status::Violated,
                (true, Some(_)) => Status::Inconclusive,
                (true, None) => Status::Passed,
            },
            operations,
            anomalies: findings,
            incomplete,
        }
    }
}

fn count(
    findings: &mut Vec<Finding>,
    name: &'static str,
    example: impl FnOnce() -> (String, Vec<Evidence>),
) {
    match findings.iter_mut().find(|finding| finding.name == name) {
        Some(finding) => finding.count += 1,
        None => {
            let (example, evidence) = example();
            findings.push(Finding {
                name,
                count: 1,
                example,
                evidence,
            });
        }
    }
}

fn evidence(history: &History, entries: impl IntoIterator<Item = usize>) -> Vec<Evidence> {
    let of = |entry: usize| Evidence {
        entry,
        operation: history.entries[entry].clone(),
    };
    entries.into_iter().map(of).collect()
}

/// The acknowledged records that a complete final read did not return.
fn lost_writes(history: &History) -> Option<Finding> {
    if !history.read_to_the_end {
        return None;
    }
    let mut values: BTreeSet<Value> = BTreeSet::new();
    let mut polls = BTreeMap::new();
    for (index, entry) in history.entries.iter().enumerate() {
        if let Operation::Poll { at, reads, .. } = &entry.operation
            && entry.process == Process(FINAL_READER)
        {
            values.extend(reads.iter().map(|read| read.value));
            polls.extend(reads.iter().map(|read| ((at, read.offset), index)));
        }
    }
    let decisions = decisions(&history.entries);
    let is_committed = |id| matches!(decisions.get(&id), Some(Decision::Committed { .. }));
    let entries = history.entries.iter().enumerate();
    let mut lost = entries.filter_map(|(index, entry)| match &entry.operation {
        Operation::Produce {
            at,
            value,
            offset,
            transaction,
        } if entry.outcome == Outcome::Ok
            && transaction.is_none_or(is_committed)
            && !values.contains(value) =>
        {
            Some((index, at, value, offset))
        }
        _ => None,
    });
    let (send, at, value, offset) = lost.next()?;
    let replacement = offset.and_then(|offset| polls.get(&(at, offset)).copied());
    Some(Finding {
        name: "lost write",
        count: 1 + lost.count(),
        example: format!("{value} was acknowledged, but the final read of {at} lacks it"),
        evidence: evidence(history, [send].into_iter().chain(replacement)),
    })
}

impl Counts {
    fn of(history: &History) -> Self {
        let mut counts = Self::default();
        for entry in &history.entries {
            match (&entry.operation, entry.outcome) {
                (Operation::Produce { .. }, Outcome::Ok) => counts.acknowledged += 1,
                (Operation::Produce { .. }, Outcome::Fail) => counts.failed += 1,
                (Operation::Produce { .. }, Outcome::Unknown) => counts.unknown += 1,
                (Operation::Poll { reads, .. }, _) => counts.read += reads.len() as u64,
                (Operation::CommitOffset { .. }, Outcome::Ok) => counts.commits += 1,
                (Operation::Own { .. } | Operation::Assign { .. }, _) => counts.assignments += 1,
                (Operation::Accept { offsets, .. }, Outcome::Ok) => {
                    *counts.accepted.get_or_insert(0) += offsets.len() as u64;
                }
                _ => {}
            }
        }
        for decision in decisions(&history.entries).into_values() {
            let transactions = counts.transactions.get_or_insert_default();
            match decision {
                Decision::Committed { .. } => transactions.committed += 1,
                Decision::Aborted { .. } => transactions.aborted += 1,
                Decision::Unknown { .. } => transactions.unknown += 1,
            }
        }
        counts
    }
}

impl fmt::Display for Evidence {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let entry = &self.operation;
        let seconds = entry.returned_ns as f64 / 1e9;
        write!(f, "entry {}, at {seconds:.3} s: ", self.entry)?;
        match entry.process.0 {
            FINAL_READER => f.write_str("the final reader ")?,
            member @ FIRST_MEMBER.. => write!(f, "consumer {member} ")?,
            producer => write!(f, "producer {producer} ")?,
        }
        let outcome = match entry.outcome {
            Outcome::Ok => "acknowledged",
            Outcome::Fail => "rejected",
            Outcome::Unknown => "outcome unknown",
        };
        match &entry.operation {
            Operation::Produce {
                at, value, offset, ..
            } => {
                write!(f, "sent {value} to {at}: {outcome}")?;
                offset.map_or(Ok(()), |offset| write!(f, " at offset {offset}"))
            }
            Operation::Poll { at, reads, .. } => reads.iter().try_for_each(|read| {
                write!(f, "read {} from {at} at offset {}", read.value, read.offset)
            }),
            Operation::CommitOffset { at, offset, .. } => {
                write!(f, "committed offset {offset} of {at}: {outcome}")
            }
            Operation::EndTransaction {
                transaction,
                commit,
            } => {
                let request = if *commit { "commit" } else { "abort" };
                write!(
                    f,
                    "requested the {request} of transaction {}: {outcome}",
                    transaction.0
                )
            }
            Operation::AwaitStableOffset {
                at,
                high_watermark,
                last_stable_offset,
            } => write!(
                f,
                "waited for offset {high_watermark} of {at} and found last stable offset {last_stable_offset}"
            ),
            Operation::FetchOffset { at, offset, .. }
            | Operation::FetchTxnOffset { at, offset, .. } => match offset {
                Some(offset) => write!(f, "fetched committed offset {offset} of {at}"),
                None => write!(f, "found no committed offset of {at}"),
            },
            Operation::Own {
                generation,
                partitions,
                ..
            } => {
                let ids: Vec<_> = partitions.iter().map(|at| at.partition).collect();
                write!(
                    f,
                    "was assigned partitions {ids:?} in generation {generation}"
                )
            }
            Operation::Assign {
                at, member_epoch, ..
            } => write!(f, "was assigned {at} in member epoch {member_epoch}"),
            Operation::Acquire { at, offsets, .. } => {
                write!(f, "acquired offsets {offsets:?} of {at}")
            }
            Operation::Accept { at, offsets, .. } => {
                write!(f, "accepted offsets {offsets:?} of {at}: {outcome}")
            }
            Operation::Reject { at, offset, .. } => {
                write!(f, "rejected offset {offset} of {at}: {outcome}")
            }
            other @ (Operation::LogEnd { .. }
            | Operation::Transform { .. }
            | Operation::CommitTxnOffset { .. }
            | Operation::EnableCleanup { .. }
            | Operation::GroupLives { .. }) => write!(f, "{other:?}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::{Isolation, Read, TopicPartition, Transaction};

    fn at() -> TopicPartition {
        TopicPartition {
            topic: "t".to_owned(),
            partition: 0,
        }
    }

    fn sent(value: u64, offset: u64) -> (u32, Operation) {
        let produce = Operation::Produce {
            at: at(),
            value: Value(value),
            offset: Some(offset),
            transaction: None,
        };
        (1, produce)
    }

    fn read(process: u32, value: u64, offset: u64) -> (u32, Operation) {
        let value = Value(value);
        let poll = Operation::Poll {
            at: at(),
            sought: None,
            isolation: Isolation::ReadUncommitted,
            reads: vec![Read { offset, value }],
        };
        (process, poll)
    }

    fn verdict(operations: Vec<(u32, Operation)>, incomplete: Option<&str>) -> Verdict {
        let entry = |(second, (process, operation)): (u64, _)| Entry {
            process: Process(process),
            invoked_ns: second * 1_000_000_000,
            returned_ns: second * 1_000_000_000 + 1,
            outcome: Outcome::Ok,
            operation,
        };
        let history = History {
            entries: (0..).zip(operations).map(entry).collect(),
            read_to_the_end: incomplete.is_none(),
        };
        Verdict::new(&history, &[], incomplete.map(str::to_owned))
    }

    #[test]
    fn a_record_that_a_consumer_read_before_it_vanished_is_a_lost_write() {
        let operations = vec![
            sent(7, 0),
            read(FIRST_MEMBER, 7, 0),
            sent(8, 0),
            read(FINAL_READER, 8, 0),
        ];
        let verdict = verdict(operations, None);
        assert_eq!(verdict.status, Status::Violated);
        let names: Vec<_> = verdict
            .anomalies
            .iter()
            .map(|a| (a.name, a.count))
            .collect();
        assert_eq!(names, [("lost write", 1), ("changed content", 1)]);
        let evidence = verdict.anomalies[0]
            .evidence
            .iter()
            .map(ToString::to_string);
        assert_eq!(
            evidence.collect::<Vec<_>>(),
            [
                "entry 0, at 0.000 s: producer 1 sent value 7 to t-0: acknowledged at offset 0",
                "entry 3, at 3.000 s: the final reader read value 8 from t-0 at offset 0",
            ]
        );
    }

    #[test]
    fn the_final_read_lacks_aborted_records_and_a_run_needs_a_commit() {
        let transaction = |id, commit| {
            let transaction = Transaction(id);
            let value = Value(id.into());
            let produce = Operation::Produce {
                at: at(),
                value,
                offset: Some(id.into()),
                transaction: Some(transaction),
            };
            vec![
                (1, produce),
                (
                    1,
                    Operation::EndTransaction {
                        transaction,
                        commit,
                    },
                ),
            ]
        };
        let aborted = verdict(transaction(0, false), None);
        assert_eq!(aborted.status, Status::Inconclusive);
        let both = verdict([transaction(0, false), transaction(2, true)].concat(), None);
        let names: Vec<_> = both.anomalies.iter().map(|a| (a.name, a.count)).collect();
        assert_eq!(names, [("lost write", 1), ("lost transaction", 1)]);
    }

    #[test]
    fn only_a_complete_run_with_records_passes() {
        let complete = vec![sent(7, 0), read(FINAL_READER, 7, 0)];
        assert_eq!(verdict(complete, None).status, Status::Passed);
        assert_eq!(verdict(Vec::new(), None).status, Status::Inconclusive);
        let pending_send = vec![sent(7, 0), read(FIRST_MEMBER, 8, 1)];
        assert_eq!(
            verdict(pending_send, Some("down")).status,
            Status::Inconclusive
        );
    }
}
