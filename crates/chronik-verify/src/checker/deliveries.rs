//! The rule of share groups (KIP-932): an accepted record is never delivered again.
//!
//! A fetch that began before the acceptance was confirmed is exempt, because it may have acquired the record earlier,
//! under a lock that has since expired.

use std::collections::BTreeMap;

use super::Anomaly;
use crate::history::{Entry, Operation, Outcome, TopicPartition};

pub(super) fn check(entries: &[Entry], found: &mut Vec<Anomaly>) {
    let mut accepted_in: BTreeMap<(&str, &TopicPartition, u64), usize> = BTreeMap::new();
    for (index, entry) in entries.iter().enumerate() {
        match &entry.operation {
            Operation::Accept { group, at, offsets } if entry.outcome == Outcome::Ok => {
                for offset in offsets {
                    accepted_in.entry((group, at, *offset)).or_insert(index);
                }
            }
            Operation::Acquire {
                group, at, offsets, ..
            } => {
                for &offset in offsets {
                    if let Some(&accepted) = accepted_in.get(&(group.as_str(), at, offset))
                        && entries[accepted].returned_ns < entry.invoked_ns
                    {
                        found.push(Anomaly::Redelivered {
                            group: group.clone(),
                            at: at.clone(),
                            offset,
                            accepted,
                            acquired: index,
                        });
                    }
                }
            }
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::Process;

    /// Counts the anomalies in a history of two operations on offset 7. Group `g` accepts the record with `outcome`,
    /// and gets the response at 20 ns. `fetching_group` acquires the record in a fetch from `fetched_ns` to 40 ns.
    fn anomalies(outcome: Outcome, fetching_group: &str, fetched_ns: u64) -> usize {
        let topic = "t".to_owned();
        let at = TopicPartition {
            topic,
            partition: 0,
        };
        let offsets = vec![7];
        let accept = Entry {
            process: Process(1),
            invoked_ns: 10,
            returned_ns: 20,
            outcome,
            operation: Operation::Accept {
                group: "g".to_owned(),
                at: at.clone(),
                offsets: offsets.clone(),
            },
        };
        let group = fetching_group.to_owned();
        let acquire = Entry {
            process: Process(2),
            invoked_ns: fetched_ns,
            returned_ns: 40,
            outcome: Outcome::Ok,
            operation: Operation::Acquire {
                group,
                at,
                offsets,
                keys: Vec::new(),
            },
        };
        let mut found = Vec::new();
        check(&[accept, acquire], &mut found);
        found.len()
    }

    #[test]
    fn only_a_confirmed_acceptance_forbids_the_next_delivery_to_its_group() {
        assert_eq!(anomalies(Outcome::Ok, "g", 30), 1);
        assert_eq!(anomalies(Outcome::Ok, "g", 15), 0);
        assert_eq!(anomalies(Outcome::Ok, "other", 30), 0);
        assert_eq!(anomalies(Outcome::Unknown, "g", 30), 0);
    }
}
