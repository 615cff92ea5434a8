//! Checks the last record of each key on every replica of the compacted topic.
//!
//! I11: on each replica, the last record of a key is the last acknowledged record of that key or a later record. I2:
//! the last record of a key is the same on all replicas, although each replica is compacted on its own schedule.

use std::collections::BTreeMap;

use chronik_log::PartitionLog;
use chronik_server::Replica;
use chronik_types::Offset;

use super::compacted::records;
use super::replicas;
use crate::clients::{Clients, KEYED, KeyedRecord, LastRecords, value_of};
use crate::world::World;

pub(super) fn compare(world: &World<'_>, clients: &Clients) {
    let is_keyed = |replica: &Replica| replica.log.key().topic.as_str() == KEYED;
    let mut found = Vec::new();
    for replica in replicas(world).into_iter().flatten().filter(is_keyed) {
        match last_records(&replica.log) {
            Ok(last) => found.push(last),
            Err(error) => world
                .recorder
                .violation(format_args!("I11: {KEYED} cannot be read: {error}")),
        }
    }
    let topic = world.watch.newest().and_then(|image| image.topic(KEYED));
    let partition = topic.and_then(|topic| topic.partitions().next());
    if Some(found.len()) != partition.map(|(_, state)| state.replicas.len()) {
        let text = format!("I2: {} replicas of {KEYED} are there", found.len());
        world.recorder.violation(text);
    }
    for text in evaluate(&clients.keys.acknowledged(), &found) {
        world.recorder.violation(text);
    }
}

/// The last record of each key in a log.
fn last_records(log: &PartitionLog) -> Result<LastRecords, String> {
    let mut last = BTreeMap::new();
    for record in records(log, log.offsets().log_start)?.into_values() {
        let offset = Offset::new(record.offset);
        let damaged = || format!("the record at {offset} is damaged");
        let key = record.key.ok_or_else(damaged)?;
        let version = match &record.value {
            Some(value) => Some(value_of(value).ok_or_else(damaged)?),
            None => None,
        };
        last.insert(key, KeyedRecord { offset, version });
    }
    Ok(last)
}

/// Compares the replicas' last records with the acknowledged ones and with each other, and describes each violation.
fn evaluate(acknowledged: &LastRecords, replicas: &[LastRecords]) -> Vec<String> {
    let mut wrong = Vec::new();
    for (at, found) in replicas.iter().enumerate() {
        for (key, last) in acknowledged {
            let left = found.get(key);
            if !left.is_some_and(|left| left.offset > last.offset || left == last) {
                wrong.push(format!(
                    "I11: replica {at} of {KEYED} ends {key:?} with {left:?}, and {last:?} was acknowledged"
                ));
            }
        }
        if *found != replicas[0] {
            wrong.push(format!(
                "I2: replicas 0 and {at} of {KEYED} end keys with other records"
            ));
        }
    }
    wrong
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use chronik_verify::history::Value;

    use super::*;

    fn last(records: &[(&'static str, i64, Option<u64>)]) -> LastRecords {
        let record = |(key, offset, version): &(&'static str, i64, Option<u64>)| {
            let offset = Offset::new(*offset);
            let version = version.map(Value);
            let key = Bytes::from_static(key.as_bytes());
            (key, KeyedRecord { offset, version })
        };
        records.iter().map(record).collect()
    }

    #[test]
    fn the_last_acknowledged_record_or_a_later_one_has_to_be_on_every_replica() {
        let acknowledged = last(&[("a", 7, Some(3)), ("b", 9, None)]);
        let violations = |replicas: &[LastRecords]| evaluate(&acknowledged, replicas).len();
        let same = acknowledged.clone();
        let later = last(&[("a", 8, Some(4)), ("b", 9, None), ("c", 1, Some(1))]);
        assert_eq!(violations(&[same.clone(), same.clone()]), 0);
        assert_eq!(violations(&[later.clone(), later.clone()]), 0);
        assert_eq!(violations(&[same.clone(), later]), 1, "they differ");
        for wrong in [
            last(&[("a", 5, Some(2)), ("b", 9, None)]),
            last(&[("a", 7, Some(2)), ("b", 9, None)]),
            last(&[("a", 7, Some(3))]),
        ] {
            assert_eq!(violations(std::slice::from_ref(&wrong)), 1, "{wrong:?}");
            assert_eq!(violations(&[same.clone(), wrong]), 2);
        }
    }
}
