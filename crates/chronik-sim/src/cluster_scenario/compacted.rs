//! Compares the replicas of a compacted partition record by record, because each replica is compacted on its own
//! schedule.
//!
//! I2: no two replicas hold different records at the same offset.
//!
//! I1 and I11: if a record was acknowledged or exists on any replica, every replica must have it, with these
//! exceptions:
//! - The replica has a later record with the same key.
//! - The record is a tombstone, and the replica has removed it together with all earlier records of its key.
//! - The partition had an unclean election, after which any record may be missing.

use std::collections::BTreeMap;

use chronik_log::PartitionLog;
use chronik_protocol::{BatchIter, Record, RecordIter};
use chronik_types::Offset;

use super::contents;

/// A replica's records, by offset.
pub(super) type Records = BTreeMap<i64, Record>;

/// Returns all records of a log from an offset on.
pub(super) fn records(log: &PartitionLog, start: Offset) -> Result<Records, String> {
    let bytes = contents(log, start)?;
    let mut all = Records::new();
    for batch in BatchIter::new(&bytes) {
        let (at, header) = batch.map_err(|error| error.to_string())?;
        let batch = bytes.slice(at..at + header.size());
        for record in RecordIter::new(&batch, usize::MAX).map_err(|error| error.to_string())? {
            let record = record.map_err(|error| error.to_string())?;
            all.insert(record.offset, record);
        }
    }
    // A log may begin inside a batch.
    Ok(all.split_off(&start.get()))
}

/// Compares the replicas, and fails with a description of the first violation.
pub(super) fn evaluate(
    replicas: &[Records],
    acknowledged: &[Record],
    was_unclean: bool,
) -> Result<(), String> {
    let promised = acknowledged.iter().filter(|_| !was_unclean);
    for record in replicas.iter().flat_map(Records::values).chain(promised) {
        let offset = record.offset;
        for (at, replica) in replicas.iter().enumerate() {
            match replica.get(&offset) {
                Some(there) if there == record => {}
                Some(_) => return Err(format!("replica {at} has another record at {offset}")),
                None if was_unclean => {}
                None if record.value.is_none()
                    && replica.values().all(|other| other.key != record.key) => {}
                None if replica
                    .range(offset..)
                    .any(|(_, later)| later.key == record.key) => {}
                None => return Err(format!("replica {at} lacks {offset}, the last of its key")),
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Builds a log from text: a lowercase letter is a record's key, a capital is a tombstone's key, and a blank is a
    /// gap.
    fn log(keys: &str) -> Records {
        let record = |(offset, key): (i64, u8)| Record {
            offset,
            timestamp: 0,
            key: Some(vec![key.to_ascii_lowercase()].into()),
            value: key.is_ascii_lowercase().then(|| "value".into()),
            headers: Vec::new(),
        };
        let there = (0..).zip(keys.bytes()).filter(|(_, key)| *key != b' ');
        there.map(|entry| (entry.0, record(entry))).collect()
    }

    #[test]
    fn a_gap_needs_a_later_record_or_an_unclean_election_and_differing_records_always_fail() {
        for (replicas, acknowledged, is_right, is_right_if_unclean) in [
            (["aba", " ba"], "aba", true, true),
            (["aba", "a a"], "", false, true),
            ([" Ab", "  b"], "", true, true),
            ([" Ab", "a b"], "", false, true),
            (["aAb", "  b"], "", false, true),
            (["a a", "a a"], " b", false, true),
            (["aba", "aba"], " c", false, true),
            (["aba", "bba"], "", false, false),
        ] {
            let acknowledged: Vec<_> = log(acknowledged).into_values().collect();
            let violations =
                [false, true].map(|was| evaluate(&replicas.map(log), &acknowledged, was).is_ok());
            assert_eq!(violations, [is_right, is_right_if_unclean], "{replicas:?}");
        }
    }
}
