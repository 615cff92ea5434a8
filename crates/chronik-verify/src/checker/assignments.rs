//! The rule of the consumer protocol (KIP-848): a partition has one owner at a time (I10).
//!
//! A member may have been fenced without knowing it, so only an acknowledged commit proves that it still owned a
//! partition. A heartbeat proves nothing, because a deposed coordinator may respond to it.

use std::collections::BTreeMap;

use super::Anomaly;
use crate::history::{Entry, Operation, Outcome, Process, TopicPartition};

/// A period in which one member certainly owned a partition.
struct Period {
    entry: usize,
    member_epoch: u32,
    from_ns: u64,
    until_ns: u64,
}

pub(super) fn check(entries: &[Entry], found: &mut Vec<Anomaly>) {
    // The periods of each partition are in the history's order, which is also the order of `from_ns`.
    let mut periods: BTreeMap<(&str, &TopicPartition), Vec<Period>> = BTreeMap::new();
    let mut open: BTreeMap<(&str, &TopicPartition, Process), usize> = BTreeMap::new();
    for (index, entry) in entries.iter().enumerate() {
        match &entry.operation {
            Operation::Assign {
                group,
                at,
                member_epoch,
            } => {
                let all = periods.entry((group, at)).or_default();
                open.insert((group, at, entry.process), all.len());
                all.push(Period {
                    entry: index,
                    member_epoch: *member_epoch,
                    from_ns: entry.returned_ns,
                    until_ns: entry.returned_ns,
                });
            }
            Operation::CommitOffset { group, at, .. } if entry.outcome == Outcome::Ok => {
                if let Some(position) = open.get(&(group.as_str(), at, entry.process)) {
                    periods.entry((group, at)).or_default()[*position].until_ns = entry.invoked_ns;
                }
            }
            _ => {}
        }
    }
    for ((group, at), all) in &periods {
        let mut longest: Option<&Period> = None;
        for period in all.iter().filter(|period| period.until_ns > period.from_ns) {
            if let Some(earlier) = longest.filter(|earlier| earlier.until_ns > period.from_ns) {
                found.push(Anomaly::DoubleOwner {
                    group: (*group).to_owned(),
                    at: (*at).clone(),
                    generation: period.member_epoch,
                    first: earlier.entry,
                    second: period.entry,
                });
            }
            if longest.is_none_or(|earlier| earlier.until_ns < period.until_ns) {
                longest = Some(period);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Builds a history from `steps`, and returns the evidence of each anomaly in it. Each step is a member's process
    /// number and an event: `None` is an assignment, and `Some(outcome)` is a commit with that outcome.
    fn anomalies(steps: &[(u32, Option<Outcome>)]) -> Vec<Vec<usize>> {
        let entry = |(step, (process, commit)): (u64, &(u32, Option<Outcome>))| {
            let group = "g".to_owned();
            let topic = "t".to_owned();
            let at = TopicPartition {
                topic,
                partition: 0,
            };
            Entry {
                process: Process(*process),
                invoked_ns: step * 10,
                returned_ns: step * 10 + 5,
                outcome: commit.unwrap_or(Outcome::Ok),
                operation: match commit {
                    None => Operation::Assign {
                        group,
                        at,
                        member_epoch: 1,
                    },
                    Some(_) => Operation::CommitOffset {
                        group,
                        at,
                        offset: step,
                        generation: None,
                        reset: false,
                    },
                },
            }
        };
        let mut found = Vec::new();
        check(&(0..).zip(steps).map(entry).collect::<Vec<_>>(), &mut found);
        found.iter().map(Anomaly::evidence).collect()
    }

    #[test]
    fn the_previous_owner_cannot_commit_while_the_next_owner_holds_the_partition() {
        let ok = Some(Outcome::Ok);
        let unknown = Some(Outcome::Unknown);
        assert_eq!(
            anomalies(&[(1, None), (2, None), (1, ok), (2, ok)]),
            [[0, 1]]
        );
        assert!(anomalies(&[(1, None), (1, ok), (2, None), (1, unknown), (2, ok)]).is_empty());
        assert!(
            anomalies(&[(1, None), (1, ok), (2, None), (2, ok), (1, None), (1, ok)]).is_empty()
        );
    }
}
