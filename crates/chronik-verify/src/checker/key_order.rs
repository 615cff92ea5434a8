//! The rule of a share group with key order (I24): a record is acquired only after the previous record with its key was
//! accepted.
//!
//! The acceptance must have been sent by then, and no later fetch may return the accepted record. A record without any
//! acceptance is not reported here, because a history that is still being written may not have it yet. Its group
//! stalls instead. A rejected record is exempt, because its retry comes after later records.

use std::collections::{BTreeMap, BTreeSet};

use super::Anomaly;
use crate::history::{Entry, Operation, TopicPartition};

/// The entries that acquired one record.
struct Acquisitions {
    returned_first: usize,
    invoked_last: usize,
}

pub(super) fn check(entries: &[Entry], found: &mut Vec<Anomaly>) {
    let mut by_key: BTreeMap<(&str, &TopicPartition, u64), BTreeMap<u64, Acquisitions>> =
        BTreeMap::new();
    let mut accepted_in: BTreeMap<(&str, &TopicPartition, u64), usize> = BTreeMap::new();
    let mut rejected = BTreeSet::new();
    for (index, entry) in entries.iter().enumerate() {
        match &entry.operation {
            Operation::Reject { group, at, offset } => {
                rejected.insert((group.as_str(), at, *offset));
            }
            Operation::Accept { group, at, offsets } => {
                for offset in offsets {
                    let first = accepted_in.entry((group, at, *offset)).or_insert(index);
                    if entry.invoked_ns < entries[*first].invoked_ns {
                        *first = index;
                    }
                }
            }
            Operation::Acquire {
                group,
                at,
                offsets,
                keys,
            } => {
                for (offset, key) in offsets.iter().zip(keys) {
                    let record = by_key.entry((group, at, *key)).or_default().entry(*offset);
                    let record = record.or_insert(Acquisitions {
                        returned_first: index,
                        invoked_last: index,
                    });
                    if entry.invoked_ns > entries[record.invoked_last].invoked_ns {
                        record.invoked_last = index;
                    }
                }
            }
            _ => {}
        }
    }
    for ((group, at, _), records) in &mut by_key {
        records.retain(|offset, _| !rejected.contains(&(*group, *at, *offset)));
        for ((&earlier, before), (&offset, next)) in records.iter().zip(records.iter().skip(1)) {
            let acquired = next.returned_first;
            let is_late =
                |entry: &usize| entries[*entry].invoked_ns > entries[acquired].returned_ns;
            let accepted = accepted_in.get(&(*group, *at, earlier)).copied();
            if let Some(unfinished) = accepted
                .into_iter()
                .chain([before.invoked_last])
                .find(is_late)
            {
                found.push(Anomaly::KeyOvertaken {
                    group: (*group).to_owned(),
                    at: (*at).clone(),
                    offset,
                    earlier,
                    acquired,
                    unfinished,
                });
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::{Outcome, Process};

    /// Checks operations that follow each other: whether it is an acceptance, an offset, and its key.
    fn overtaken(steps: &[(bool, u64, u64)]) -> usize {
        let entry = |(time, &(accepts, offset, key)): (u64, &(bool, u64, u64))| {
            let group = "g".to_owned();
            let at = TopicPartition {
                topic: "t".to_owned(),
                partition: 0,
            };
            let offsets = vec![offset];
            Entry {
                process: Process(1),
                invoked_ns: 2 * time,
                returned_ns: 2 * time + 1,
                outcome: Outcome::Ok,
                operation: if accepts {
                    Operation::Accept { group, at, offsets }
                } else {
                    Operation::Acquire {
                        group,
                        at,
                        offsets,
                        keys: vec![key],
                    }
                },
            }
        };
        let mut found = Vec::new();
        check(&(0..).zip(steps).map(entry).collect::<Vec<_>>(), &mut found);
        found.len()
    }

    #[test]
    fn a_record_may_be_acquired_only_after_the_previous_one_with_its_key_is_accepted() {
        let acquire = |offset, key| (false, offset, key);
        let accept = |offset| (true, offset, 0);
        assert_eq!(overtaken(&[acquire(0, 7), accept(0), acquire(1, 7)]), 0);
        assert_eq!(overtaken(&[acquire(0, 7), acquire(1, 8), accept(0)]), 0);
        assert_eq!(overtaken(&[acquire(0, 7), acquire(1, 7), accept(0)]), 1);
        assert_eq!(
            overtaken(&[acquire(0, 7), accept(0), acquire(1, 7), acquire(0, 7)]),
            1
        );
    }
}
