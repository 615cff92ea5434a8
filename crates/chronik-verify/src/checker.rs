//! The history checker: a pure function from the operations that clients observed to the guarantees that were violated.
//!
//! The rules rely only on outcomes that are known for certain. A send or a commit with an unknown outcome may or may
//! not have taken effect, and the checker accepts both possibilities.
//!
//! | rule | invariant | anomaly |
//! |---|---|---|
//! | unique offsets | I2, I7 | one offset with two values, or one value at two offsets |
//! | polls | I7 | a poll that goes back, or skips a record that another poll read |
//! | reads | I1 | a value that is read although its send failed or it was never sent |
//! | acknowledged | I1 | an acknowledged value that is never read |
//! | send order | I7 | sends of one process that are reordered in the log |
//! | log ends | I1 | a log end offset that goes back, or is below a known record |
//! | committed offsets | I9 | a committed offset that goes back without a reset, or was never committed |
//! | stale commits | I9 | a commit in a generation that has ended |
//! | owners | I10 | a partition with two owners in a generation, or a generation that goes back |
//! | live groups | I10 | an undisturbed group that does not become stable |
//! | assignments | I10 | two members of the consumer protocol that commit one partition in the same period |
//! | deliveries | | a record that a share group acquires again after accepting it |
//! | key order | I24 | a record that a share group acquires before it has accepted the previous one with that key |
//! | transactions | I8, I9 | see `transactions` |
//!
//! The checker makes three assumptions:
//! - Every producer is idempotent or keeps one request in flight, because only then is the order of its sends
//!   guaranteed.
//! - Records are deleted only from partitions for which the history records that cleanup is enabled.
//! - A send with acks=1 is recorded as unknown if its partition was below `min.insync.replicas` or is `quorum-memory`,
//!   because it need not survive a failover then.
//!
//! Out of scope: detecting dependency cycles between transactions, I/O and clocks.

mod anomaly;
mod assignments;
mod deliveries;
mod groups;
mod key_order;
#[cfg(test)]
mod property_tests;
#[cfg(test)]
mod tests;
mod transactions;

pub use anomaly::{Anomaly, Observation};
pub use transactions::TransactionAnomaly;

pub(crate) use self::transactions::{Decision, decisions};
use crate::history::{
    Cleanup, Entry, History, Isolation, Operation, Outcome, Process, TopicPartition, Transaction,
    Value,
};
use std::collections::{BTreeMap, BTreeSet};

/// Returns every anomaly in a history, ordered by rule. An empty result shows only that these rules hold.
pub fn check(history: &History) -> Vec<Anomaly> {
    let facts = HistoryIndex::gather(history);
    let mut found = Vec::new();
    check_unique_offsets(&facts, &mut found);
    check_polls(&facts, &mut found);
    check_reads(&facts, &mut found);
    check_acknowledged(&facts, &mut found);
    check_send_order(&facts, &mut found);
    check_log_ends(&facts, &mut found);
    groups::check(&history.entries, &mut found);
    assignments::check(&history.entries, &mut found);
    deliveries::check(&history.entries, &mut found);
    key_order::check(&history.entries, &mut found);
    transactions::check(&facts, &mut found);
    found
}

/// A send as recorded in the history.
struct Send<'a> {
    entry: usize,
    at: &'a TopicPartition,
    offset: Option<u64>,
    outcome: Outcome,
    transaction: Option<Transaction>,
}

/// A successful poll, with the half-open range of offsets that it covered.
struct Poll<'a> {
    entry: usize,
    process: Process,
    at: &'a TopicPartition,
    isolation: Isolation,
    covered: std::ops::Range<u64>,
    offsets: BTreeSet<u64>,
}

/// The history, indexed for the rules.
struct HistoryIndex<'a> {
    history: &'a History,
    sends: BTreeMap<Value, Send<'a>>,
    decisions: BTreeMap<Transaction, Decision>,
    /// The first read_committed read of each value, as an index into `observations`.
    read_committed: BTreeMap<Value, usize>,
    /// The partitions whose records compaction or retention may delete.
    cleaned: BTreeMap<&'a TopicPartition, Cleanup>,
    polls: Vec<Poll<'a>>,
    /// The polls that returned an offset below the expected one. `gather_polls` finds them, and `check_polls` reports
    /// them.
    went_back: Vec<Anomaly>,
    /// All acknowledgements followed by all reads, each in the history's order.
    observations: Vec<Observation>,
    read: BTreeSet<Value>,
    /// The first observation of each partition and offset, as an index into `observations`.
    contents: BTreeMap<&'a TopicPartition, BTreeMap<u64, usize>>,
}

impl<'a> HistoryIndex<'a> {
    fn gather(history: &'a History) -> Self {
        let mut facts = Self {
            history,
            sends: BTreeMap::new(),
            decisions: decisions(&history.entries),
            read_committed: BTreeMap::new(),
            cleaned: BTreeMap::new(),
            polls: Vec::new(),
            went_back: Vec::new(),
            observations: Vec::new(),
            read: BTreeSet::new(),
            contents: BTreeMap::new(),
        };
        facts.gather_sends();
        facts.gather_polls();
        for (index, observation) in facts.observations.iter().enumerate() {
            let at = facts.partition_of(observation);
            facts
                .contents
                .entry(at)
                .or_default()
                .entry(observation.offset)
                .or_insert(index);
        }
        facts
    }

    fn gather_sends(&mut self) {
        for (index, entry) in self.history.entries.iter().enumerate() {
            match &entry.operation {
                Operation::Produce {
                    at,
                    value,
                    offset,
                    transaction,
                } => {
                    let send = Send {
                        entry: index,
                        at,
                        offset: *offset,
                        outcome: entry.outcome,
                        transaction: *transaction,
                    };
                    let earlier = self.sends.insert(*value, send);
                    chronik_types::debug_check!(
                        earlier.is_none(),
                        "{value} is sent twice by the workload"
                    );
                    if let (Outcome::Ok, Some(offset)) = (entry.outcome, *offset) {
                        self.observations.push(Observation {
                            entry: index,
                            at: at.clone(),
                            offset,
                            value: *value,
                        });
                    }
                }
                Operation::EnableCleanup { at, cleanup } => {
                    self.cleaned.insert(at, *cleanup);
                }
                _ => {}
            }
        }
    }

    /// Processes the polls in the order in which they began, so that the expected start offset of each poll is known.
    fn gather_polls(&mut self) {
        let mut positions: BTreeMap<(Process, &TopicPartition), u64> = BTreeMap::new();
        for index in in_order(&self.history.entries) {
            let entry = &self.history.entries[index];
            let Operation::Poll {
                at,
                sought,
                isolation,
                reads,
            } = &entry.operation
            else {
                continue;
            };
            if entry.outcome != Outcome::Ok {
                continue;
            }
            let key = (entry.process, at);
            let expected = sought.or_else(|| positions.get(&key).copied());
            let mut next = expected;
            let mut offsets = BTreeSet::new();
            for read in reads {
                let observation = Observation {
                    entry: index,
                    at: at.clone(),
                    offset: read.offset,
                    value: read.value,
                };
                if let Some(expected_at_least) = next.filter(|next| read.offset < *next) {
                    self.went_back.push(Anomaly::PollWentBack {
                        process: entry.process,
                        expected_at_least,
                        read: observation.clone(),
                    });
                }
                next = next.max(Some(read.offset + 1));
                offsets.insert(read.offset);
                self.read.insert(read.value);
                if *isolation == Isolation::ReadCommitted {
                    let first = self.read_committed.entry(read.value);
                    first.or_insert(self.observations.len());
                }
                self.observations.push(observation);
            }
            let Some(end) = next else { continue };
            positions.insert(key, end);
            let start = expected.unwrap_or_else(|| reads.first().map_or(end, |r| r.offset));
            self.polls.push(Poll {
                entry: index,
                process: entry.process,
                at,
                isolation: *isolation,
                covered: start..end,
                offsets,
            });
        }
    }

    /// Returns an observation's partition as a reference into the history, which outlives the observation.
    fn partition_of(&self, observation: &Observation) -> &'a TopicPartition {
        match &self.history.entries[observation.entry].operation {
            Operation::Produce { at, .. } | Operation::Poll { at, .. } => at,
            _ => unreachable!("only sends and polls are observations"),
        }
    }

    /// Whether a poll with this isolation level must also return a value that another poll returned.
    fn must_be_visible(&self, value: Value, isolation: Isolation) -> bool {
        let transaction = self.sends.get(&value).and_then(|send| send.transaction);
        match (isolation, transaction) {
            (Isolation::ReadUncommitted, _) | (_, None) => true,
            (Isolation::ReadCommitted, Some(transaction)) => {
                let is_read = self.read_committed.contains_key(&value);
                let decision = self.decisions.get(&transaction);
                is_read && decision.is_some_and(|decision| decision.commit_requested_ns().is_some())
            }
        }
    }
}

/// Returns the indexes of the entries, sorted by start time. Ties keep the history's order.
fn in_order(entries: &[Entry]) -> Vec<usize> {
    let mut order: Vec<usize> = (0..entries.len()).collect();
    order.sort_by_key(|index| entries[*index].invoked_ns);
    order
}

/// Checks that each offset has one value (I2), and that each value has one partition and offset (I7).
fn check_unique_offsets(facts: &HistoryIndex<'_>, found: &mut Vec<Anomaly>) {
    let mut first_of_value: BTreeMap<Value, &Observation> = BTreeMap::new();
    let mut reported: BTreeSet<(&TopicPartition, u64, Value)> = BTreeSet::new();
    for observation in &facts.observations {
        let first = &facts.observations[facts.contents[&observation.at][&observation.offset]];
        let location = (&observation.at, observation.offset, observation.value);
        if first.value != observation.value && reported.insert(location) {
            found.push(Anomaly::ChangedContent {
                first: first.clone(),
                second: observation.clone(),
            });
        }
        let first = *first_of_value
            .entry(observation.value)
            .or_insert(observation);
        let elsewhere = (&first.at, first.offset) != (&observation.at, observation.offset);
        if elsewhere && reported.insert(location) {
            found.push(Anomaly::Duplicated {
                first: first.clone(),
                second: observation.clone(),
            });
        }
    }
}

/// Checks that polls move forward, and skip no record that another poll returned.
fn check_polls(facts: &HistoryIndex<'_>, found: &mut Vec<Anomaly>) {
    found.extend(facts.went_back.iter().cloned());
    for poll in &facts.polls {
        let contents = facts.contents.get(poll.at);
        let Some(contents) = contents.filter(|_| !facts.cleaned.contains_key(poll.at)) else {
            continue;
        };
        for (offset, observation) in contents.range(poll.covered.clone()) {
            let known = &facts.observations[*observation];
            // A value that no poll read is ignored here. It is reported once as lost, instead of once for each poll
            // that skipped it.
            if !poll.offsets.contains(offset)
                && facts.read.contains(&known.value)
                && facts.must_be_visible(known.value, poll.isolation)
            {
                found.push(Anomaly::PollSkipped {
                    process: poll.process,
                    poll: poll.entry,
                    skipped: known.clone(),
                });
            }
        }
    }
}

/// Checks that every value that a poll returned was sent, and that its send did not fail.
fn check_reads(facts: &HistoryIndex<'_>, found: &mut Vec<Anomaly>) {
    for observation in &facts.observations {
        let Operation::Poll { .. } = &facts.history.entries[observation.entry].operation else {
            continue;
        };
        let Some(send) = facts.sends.get(&observation.value) else {
            found.push(Anomaly::NeverSent {
                read: observation.clone(),
            });
            continue;
        };
        if send.outcome == Outcome::Fail {
            found.push(Anomaly::FailedRead {
                sent: send.entry,
                read: observation.clone(),
            });
        }
    }
}

/// Checks that no acknowledged value is lost (I1). Transactions have their own rules.
fn check_acknowledged(facts: &HistoryIndex<'_>, found: &mut Vec<Anomaly>) {
    for (value, send) in &facts.sends {
        if send.outcome != Outcome::Ok
            || facts.read.contains(value)
            || send.transaction.is_some()
            || facts.cleaned.contains_key(send.at)
        {
            continue;
        }
        let passed_by = send.offset.and_then(|offset| {
            let past = |poll: &&Poll<'_>| poll.at == send.at && poll.covered.contains(&offset);
            Some((offset, facts.polls.iter().find(past)?.entry))
        });
        if let Some((offset, passed_by)) = passed_by {
            found.push(Anomaly::Lost {
                sent: Observation {
                    entry: send.entry,
                    at: send.at.clone(),
                    offset,
                    value: *value,
                },
                passed_by,
            });
        } else if facts.history.read_to_the_end {
            found.push(Anomaly::Unseen {
                entry: send.entry,
                at: send.at.clone(),
                value: *value,
                offset: send.offset,
            });
        }
    }
}

/// Checks that the acknowledged sends of each process are in the log in the order in which they began (I7).
fn check_send_order(facts: &HistoryIndex<'_>, found: &mut Vec<Anomaly>) {
    let mut last: BTreeMap<(Process, &TopicPartition), Observation> = BTreeMap::new();
    for index in in_order(&facts.history.entries) {
        let entry = &facts.history.entries[index];
        let (
            Outcome::Ok,
            Operation::Produce {
                at,
                value,
                offset: Some(offset),
                ..
            },
        ) = (entry.outcome, &entry.operation)
        else {
            continue;
        };
        let second = Observation {
            entry: index,
            at: at.clone(),
            offset: *offset,
            value: *value,
        };
        let first = last.insert((entry.process, at), second.clone());
        if let Some(first) = first.filter(|first| first.offset > second.offset) {
            found.push(Anomaly::Reordered {
                process: entry.process,
                first,
                second,
            });
        }
    }
}

/// Checks that the latest offset never goes back, and is above every record that was known before the query began.
fn check_log_ends(facts: &HistoryIndex<'_>, found: &mut Vec<Anomaly>) {
    let entries = &facts.history.entries;
    let returned = |observation: &&Observation| entries[observation.entry].returned_ns;
    let mut known: Vec<&Observation> = facts.observations.iter().collect();
    known.sort_by_key(returned);
    let mut results: Vec<(usize, &TopicPartition, u64)> = Vec::new();
    for (index, entry) in entries.iter().enumerate() {
        let (
            Outcome::Ok,
            Operation::LogEnd {
                at,
                offset: Some(offset),
            },
        ) = (entry.outcome, &entry.operation)
        else {
            continue;
        };
        results.push((index, at, *offset));
    }
    let mut earlier_results = results.clone();
    earlier_results.sort_by_key(|(index, ..)| entries[*index].returned_ns);
    results.sort_by_key(|(index, ..)| entries[*index].invoked_ns);

    let mut known = known.into_iter().peekable();
    let mut earlier_results = earlier_results.into_iter().peekable();
    let mut highest_record: BTreeMap<&TopicPartition, &Observation> = BTreeMap::new();
    let mut highest_result: BTreeMap<&TopicPartition, (usize, u64)> = BTreeMap::new();
    for (query, at, log_end) in results {
        let began = entries[query].invoked_ns;
        while let Some(observation) = known.next_if(|s| entries[s.entry].returned_ns < began) {
            let highest = highest_record.entry(&observation.at).or_insert(observation);
            if highest.offset < observation.offset {
                *highest = observation;
            }
        }
        let before = |result: &(usize, &TopicPartition, u64)| entries[result.0].returned_ns < began;
        while let Some((index, at, offset)) = earlier_results.next_if(before) {
            let highest = highest_result.entry(at).or_insert((index, offset));
            if highest.1 < offset {
                *highest = (index, offset);
            }
        }
        if let Some((earlier, earlier_offset)) = highest_result.get(at).copied()
            && earlier_offset > log_end
        {
            found.push(Anomaly::LogEndWentBack {
                at: at.clone(),
                earlier,
                earlier_offset,
                later: query,
                later_offset: log_end,
            });
        }
        if let Some(known) = highest_record.get(at)
            && known.offset >= log_end
        {
            found.push(Anomaly::LogEndTooLow {
                query,
                log_end,
                known: (*known).clone(),
            });
        }
    }
}
