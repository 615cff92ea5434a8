//! Tracks which records were acknowledged and which were read, and compares the two sets.
//!
//! Record numbers are stored as ranges, so memory use grows with the number of anomalies and not with the number of
//! records.

use std::collections::BTreeMap;
use std::ops::Range;

use crate::payload::Stamp;
use crate::report::ReadBack;

/// A set of record numbers. Invariant: the ranges are sorted and neither overlap nor touch.
#[derive(Clone, Debug, Default)]
pub(crate) struct Numbers(Vec<Range<u64>>);

impl Numbers {
    /// Adds a range, and returns how many of its numbers were already in the set.
    pub(crate) fn insert(&mut self, new: Range<u64>) -> u64 {
        if let Some(last) = self.0.last_mut().filter(|last| last.end == new.start) {
            last.end = new.end;
            return 0;
        }
        let repeated = self.count_within(&new);
        let first = self.0.partition_point(|range| range.end < new.start);
        let end = self.0.partition_point(|range| range.start <= new.end);
        let merged = self.0[first..end].iter().fold(new, |merged, range| {
            merged.start.min(range.start)..merged.end.max(range.end)
        });
        self.0.splice(first..end, [merged]);
        repeated
    }

    pub(crate) fn count(&self) -> u64 {
        self.0.iter().map(|range| range.end - range.start).sum()
    }

    fn count_within(&self, within: &Range<u64>) -> u64 {
        let first = self.0.partition_point(|range| range.end <= within.start);
        let ranges = self.0[first..]
            .iter()
            .take_while(|range| range.start < within.end);
        ranges
            .map(|range| range.end.min(within.end) - range.start.max(within.start))
            .sum()
    }

    fn count_missing_from(&self, other: &Self) -> u64 {
        let found: u64 = self.0.iter().map(|range| other.count_within(range)).sum();
        self.count() - found
    }
}

/// Record numbers by partition and producer.
pub(crate) type Streams = BTreeMap<(u32, u32), Numbers>;

/// What consumers have read in one pass over the topic.
#[derive(Debug, Default)]
pub(crate) struct Tally {
    seen: Streams,
    read: u64,
    duplicated: u64,
    corrupt: u64,
    reordered: u64,
}

impl Tally {
    /// Counts an intact record.
    pub(crate) fn intact(&mut self, stamp: Stamp) {
        let seen = self
            .seen
            .entry((stamp.partition, stamp.producer))
            .or_default();
        let is_late = seen.0.last().is_some_and(|last| stamp.number < last.end);
        let repeated = seen.insert(stamp.number..stamp.number.saturating_add(1));
        self.duplicated += repeated;
        self.reordered += u64::from(is_late && repeated == 0);
        self.read += 1;
    }

    /// Counts records whose content differs from what was sent.
    pub(crate) fn corrupt(&mut self, records: u64) {
        self.corrupt += records;
        self.read += records;
    }

    /// Adds the tally of another consumer, which must have read different partitions.
    pub(crate) fn merge(&mut self, other: Self) {
        self.seen.extend(other.seen);
        self.read += other.read;
        self.duplicated += other.duplicated;
        self.corrupt += other.corrupt;
        self.reordered += other.reordered;
    }

    /// The number of records read, not counting duplicates.
    pub(crate) fn distinct(&self) -> u64 {
        self.read - self.duplicated
    }

    /// The number of records that were read after a later record of the same producer and partition.
    pub(crate) fn reordered(&self) -> u64 {
        self.reordered
    }

    /// Compares the records of a complete pass over the topic with the acknowledged records. A corrupt record also
    /// counts as lost, because it was never read intact.
    pub(crate) fn compare(&self, acknowledged: &Streams) -> ReadBack {
        let lost = |(stream, numbers): (_, &Numbers)| match self.seen.get(stream) {
            Some(seen) => numbers.count_missing_from(seen),
            None => numbers.count(),
        };
        ReadBack {
            acknowledged: acknowledged.values().map(Numbers::count).sum(),
            read: self.read,
            lost: acknowledged.iter().map(lost).sum(),
            duplicated: self.duplicated,
            corrupt: self.corrupt,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn lost_and_duplicated_records_are_counted_exactly(
            batches in vec((0..60_u64, 1..6_u64), 0..20),
            reads in vec(0..70_u64, 0..100),
        ) {
            let mut numbers = Numbers::default();
            let mut expected = BTreeSet::new();
            for (start, count) in batches {
                let repeated = (start..start + count).filter(|n| !expected.insert(*n)).count();
                prop_assert_eq!(numbers.insert(start..start + count), repeated as u64);
            }
            let mut tally = Tally::default();
            for number in reads.iter().copied() {
                tally.intact(Stamp { producer: 1, partition: 2, number, due_ns: 0 });
            }
            let distinct: BTreeSet<u64> = reads.iter().copied().collect();
            let counted = tally.compare(&Streams::from([((2, 1), numbers)]));
            prop_assert_eq!(counted.acknowledged, expected.len() as u64);
            prop_assert_eq!(counted.lost, expected.difference(&distinct).count() as u64);
            prop_assert_eq!(counted.duplicated, (reads.len() - distinct.len()) as u64);
        }
    }
}
