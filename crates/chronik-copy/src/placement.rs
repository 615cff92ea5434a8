//! Chooses the partition of each copy, so that a key goes where the application's own producer would send it.

use chronik_types::PartitionId;

use crate::Partitioner;
use chronik_client::partitioners::Sample;

/// How the user wants the partitions to be chosen.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum PartitionChoice {
    /// As the records of both topics suggest.
    Detect,
    /// Like `Detect`, but the key always chooses, with the Java client's partitioner if no other is found.
    ByKey,
    /// A record keeps its partition's number, modulo the target's partition count.
    Keep,
    /// By this partitioner.
    With(Partitioner),
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Placement {
    pub(crate) partition_count: usize,
    keeps_partitions: bool,
    /// Places all keys, or with `keeps_partitions` only those whose bytes the copy has changed.
    partitioner: Option<Partitioner>,
}

impl Placement {
    /// `source` is `None` for dead letters, which name their original partition. Returns `None` if the samples do not
    /// show how to place the keys.
    pub(crate) fn choose(
        choice: PartitionChoice,
        source: Option<&Sample>,
        target: &Sample,
    ) -> Option<Self> {
        let partition_count = target.partition_count;
        let placement = |keeps_partitions, partitioner| {
            Some(Self {
                partition_count,
                keeps_partitions,
                partitioner,
            })
        };
        let of_source = source.map_or(&[][..], |source| &source.matching);
        let common = of_source
            .iter()
            .find(|partitioner| target.matching.contains(partitioner))
            .copied();
        let of_target = target.identified();
        match choice {
            PartitionChoice::Keep => placement(true, None),
            PartitionChoice::With(partitioner) => placement(false, Some(partitioner)),
            PartitionChoice::ByKey => {
                placement(false, of_target.or(common).or(Some(Partitioner::Java)))
            }
            PartitionChoice::Detect if of_target.is_some() => placement(false, of_target),
            PartitionChoice::Detect => {
                let is_contradicted =
                    common.is_none() && !of_source.is_empty() && !target.matching.is_empty();
                let is_alike = source.is_none_or(|source| {
                    let has_grown = source.has_split_keys && common.is_some();
                    source.partition_count == partition_count && !has_grown && !is_contradicted
                });
                if is_alike || partition_count == 1 {
                    placement(true, of_source.first().copied())
                } else {
                    placement(false, Some(common?))
                }
            }
        }
    }

    /// Whether the samples allow for another partitioner than the chosen one.
    pub(crate) fn is_guess(self, source: &Sample, target: &Sample) -> bool {
        let common = source
            .matching
            .iter()
            .filter(|partitioner| target.matching.contains(partitioner));
        !self.keeps_partitions && target.identified().is_none() && common.count() > 1
    }

    /// Whether records from different partitions of the source can arrive in one partition.
    pub(crate) const fn joins_partitions(self, source: &Sample) -> bool {
        source.partition_count > 1
            && !(self.keeps_partitions && source.partition_count <= self.partition_count)
    }

    /// The partitioner that places all keys, if there is one.
    pub(crate) fn partitioner(self) -> Option<Partitioner> {
        self.partitioner.filter(|_| !self.keeps_partitions)
    }

    /// Records without a key from one partition all go to one partition, so that they keep their order.
    pub(crate) fn partition(
        self,
        key: Option<&[u8]>,
        is_key_changed: bool,
        original: PartitionId,
    ) -> PartitionId {
        match (key, self.partitioner) {
            (Some(key), Some(partitioner)) if is_key_changed || !self.keeps_partitions => {
                partitioner.partition(key, self.partition_count)
            }
            _ => {
                let count = i32::try_from(self.partition_count)
                    .unwrap_or(i32::MAX)
                    .max(1);
                PartitionId::new(original.get().rem_euclid(count))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use chronik_types::Timestamp;

    use super::*;

    /// A topic whose keys are placed by a partitioner, or else all in its last partition.
    fn topic(partitions: usize, keys: u32, partitioner: Option<Partitioner>) -> Sample {
        let mut sample = Sample::empty(partitions);
        for key in (0..keys).map(|number| format!("key-{number}")) {
            let last = PartitionId::new(i32::try_from(partitions).unwrap() - 1);
            let partition = partitioner.map_or(last, |partitioner| {
                partitioner.partition(key.as_bytes(), partitions)
            });
            sample.add(key.as_bytes(), partition, Timestamp::from_millis(9));
        }
        sample
    }

    fn detect(source: &Sample, target: &Sample) -> Option<&'static str> {
        let placement = Placement::choose(PartitionChoice::Detect, Some(source), target)?;
        Some(placement.partitioner().map_or("keep", Partitioner::name))
    }

    #[test]
    fn the_targets_producers_decide_and_then_the_sources() {
        let [java, librdkafka, sarama] = Partitioner::ALL.map(Some);
        assert_eq!(
            detect(&topic(3, 60, librdkafka), &topic(6, 0, None)),
            Some("librdkafka")
        );
        assert_eq!(
            detect(&topic(3, 60, java), &topic(3, 60, sarama)),
            Some("sarama")
        );
        assert_eq!(
            detect(&topic(1, 60, None), &topic(6, 0, None)),
            Some("java")
        );
        assert_eq!(
            detect(&topic(3, 60, java), &topic(3, 0, None)),
            Some("keep")
        );
    }

    #[test]
    fn a_source_that_has_grown_is_placed_again_and_a_contradiction_stops_the_copy() {
        let mut grown = topic(6, 60, Some(Partitioner::Sarama));
        for (time, count) in [(1, 3), (2, 4)] {
            for key in (0..60).map(|number| format!("key-{number}")) {
                let partition = Partitioner::Sarama.partition(key.as_bytes(), count);
                grown.add(key.as_bytes(), partition, Timestamp::from_millis(time));
            }
        }
        grown.allow_for_growth();
        assert_eq!(detect(&grown, &topic(6, 0, None)), Some("sarama"));
        let [java, librdkafka, _] = Partitioner::ALL.map(Some);
        assert_eq!(detect(&topic(3, 60, java), &topic(3, 6, librdkafka)), None);
    }

    #[test]
    fn keys_that_an_application_keeps_in_partition_0_stay_there() {
        let mut pinned = Sample::empty(6);
        for number in 0..60 {
            pinned.add(
                format!("key-{number}").as_bytes(),
                PartitionId::new(0),
                Timestamp::from_millis(number),
            );
        }
        pinned.allow_for_growth();
        assert_eq!(detect(&pinned, &topic(6, 0, None)), Some("keep"));
        assert_eq!(detect(&pinned, &topic(3, 0, None)), None);
    }

    #[test]
    fn an_unknown_partitioner_is_kept_or_stops_the_copy() {
        let custom = topic(3, 60, None);
        assert_eq!(
            detect(&custom, &topic(3, 1, Some(Partitioner::Java))),
            Some("keep")
        );
        assert_eq!(detect(&custom, &topic(1, 0, None)), Some("keep"));
        assert_eq!(detect(&custom, &topic(6, 0, None)), None);
        assert_eq!(
            detect(&topic(3, 60, Some(Partitioner::Java)), &topic(6, 60, None)),
            None
        );
    }
}
