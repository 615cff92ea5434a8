//! A table's progress, as stored in its properties: which topic the table holds, and the offsets at which the next
//! round continues.
//!
//! Invariant: a position moves back only when a leader with a later epoch reports a shorter log. A former leader that
//! was paused reports a stale log end offset, and moving back to that offset would copy records twice. Out of scope:
//! detecting a truncated log that has grown past the position again between two rounds.

use std::collections::BTreeMap;

use chronik_controller::table::Takeover;
use chronik_iceberg::{Invalid, Metadata, names};
use chronik_types::{LeaderEpoch, Offset, PartitionId, TopicId};

use crate::Error;

const TOPIC_ID: &str = "chronik.topic-id";
const MODE: &str = "chronik.mode";
const APPEND: &str = "append";
/// `partition:offset:leader epoch`, separated by commas. An unknown epoch is empty.
const POSITIONS: &str = "chronik.positions";

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Position {
    /// The table has every committed record below this offset.
    pub(crate) offset: Offset,
    /// An upper bound on the epochs of the leaders that served the records below `offset`.
    pub(crate) epoch: Option<LeaderEpoch>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Progress {
    pub(crate) topic_id: TopicId,
    pub(crate) positions: BTreeMap<PartitionId, Position>,
}

/// A partition's log, as its leader has reported it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Log {
    pub(crate) start: Offset,
    pub(crate) last_stable: Offset,
    pub(crate) high_watermark: Offset,
    /// The epoch of the leader that reported the high watermark.
    pub(crate) epoch: Option<LeaderEpoch>,
}

/// Records that a position was moved, because it was outside its partition's log.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Gap {
    pub(crate) partition: PartitionId,
    pub(crate) from: Offset,
    /// Greater than `from` if the log has deleted records that the table lacks; less than `from` if the log has lost
    /// records that the table has.
    pub(crate) to: Offset,
}

impl Progress {
    /// Reads the progress from a table's properties. Fails unless the topic with `topic_id` may write the table.
    pub(crate) fn of(
        metadata: &Metadata,
        topic_id: TopicId,
        takeover: Option<&Takeover>,
    ) -> Result<Self, Error> {
        let mut progress = Self {
            topic_id,
            positions: BTreeMap::new(),
        };
        if metadata.version() == 0 {
            return Ok(progress);
        }
        let property = |name| metadata.properties.get(name).map_or("", String::as_str);
        let invalid = |name| {
            let cause = Invalid::new(format!("its property {name} is invalid"));
            Error::Unreadable(names::metadata(metadata.version()), cause)
        };
        if property(MODE) != APPEND {
            return Err(Error::OtherMode(property(MODE).to_owned()));
        }
        let stored = property(TOPIC_ID).parse().map_err(|_| invalid(TOPIC_ID))?;
        let stored = TopicId::new(stored);
        let positions = property(POSITIONS).split_terminator(',');
        let positions = positions.map(parse_position).collect::<Option<_>>();
        progress.positions = positions.ok_or_else(|| invalid(POSITIONS))?;
        if stored == topic_id {
            return Ok(progress);
        }
        let takeover = takeover.filter(|takeover| takeover.former == stored);
        let Some(copied) = &takeover.ok_or(Error::OtherTopic(stored))?.copied else {
            progress.positions.clear();
            return Ok(progress);
        };
        for (partition, position) in &mut progress.positions {
            // The topic was restored from a backup, which may end before the table's position. Move the position back
            // to the end of the restored records, because new records are appended from there.
            position.offset = Offset::new(copied.end(partition.get(), position.offset.get()));
            // The leader epochs of two different topics are not comparable.
            position.epoch = None;
        }
        Ok(progress)
    }

    /// Writes the progress to the table's properties, and returns whether they have changed.
    pub(crate) fn store(&self, metadata: &mut Metadata) -> bool {
        let positions = self.positions.iter().map(|(partition, position)| {
            let epoch = position.epoch.map(|epoch| epoch.to_string());
            format!(
                "{partition}:{}:{}",
                position.offset,
                epoch.unwrap_or_default()
            )
        });
        let properties = [
            (TOPIC_ID, self.topic_id.to_string()),
            (MODE, APPEND.to_owned()),
            (POSITIONS, positions.collect::<Vec<_>>().join(",")),
        ];
        let mut has_changed = false;
        for (name, value) in properties {
            let former = metadata.properties.insert(name.to_owned(), value.clone());
            has_changed |= former != Some(value);
        }
        has_changed
    }

    /// Moves each position that is outside its log to the nearest end of that log. A new partition begins at its log
    /// start offset.
    pub(crate) fn fit(&mut self, logs: &BTreeMap<PartitionId, Log>) -> Vec<Gap> {
        let mut gaps = Vec::new();
        for (partition, log) in logs {
            let position = self.positions.entry(*partition).or_insert(Position {
                offset: log.start,
                epoch: log.epoch,
            });
            let from = position.offset;
            if from < log.start {
                position.offset = log.start;
            } else if from > log.high_watermark && log.epoch > position.epoch {
                position.offset = log.last_stable.max(log.start);
            } else {
                if from <= log.high_watermark {
                    position.epoch = position.epoch.or(log.epoch);
                }
                continue;
            }
            position.epoch = position.epoch.max(log.epoch);
            gaps.push(Gap {
                partition: *partition,
                from,
                to: position.offset,
            });
        }
        gaps
    }

    /// The number of offsets that the table lacks, up to the last stable offsets.
    pub(crate) fn lag(&self, logs: &BTreeMap<PartitionId, Log>) -> u64 {
        let lag = |(partition, log): (&PartitionId, &Log)| {
            let offset = self
                .positions
                .get(partition)
                .map_or(log.start, |at| at.offset);
            let lag = log.last_stable.get().saturating_sub(offset.get());
            u64::try_from(lag).unwrap_or(0)
        };
        logs.iter().map(lag).sum()
    }
}

fn parse_position(text: &str) -> Option<(PartitionId, Position)> {
    let (partition, rest) = text.split_once(':')?;
    let (offset, epoch) = rest.split_once(':')?;
    let position = Position {
        offset: Offset::new(offset.parse().ok()?),
        epoch: match epoch {
            "" => None,
            epoch => Some(LeaderEpoch::new(epoch.parse().ok()?)),
        },
    };
    Some((PartitionId::new(partition.parse().ok()?), position))
}

#[cfg(test)]
mod tests {
    use chronik_controller::topic_import::Imported;
    use chronik_iceberg::Commit;
    use chronik_types::Uuid;

    use super::*;

    const ZERO: PartitionId = PartitionId::new(0);

    fn id(byte: u8) -> TopicId {
        TopicId::new(Uuid::from_bytes([byte; 16]))
    }

    fn at(offset: i64, epoch: Option<i32>) -> Progress {
        let position = Position {
            offset: Offset::new(offset),
            epoch: epoch.map(LeaderEpoch::new),
        };
        Progress {
            topic_id: id(1),
            positions: [(ZERO, position)].into(),
        }
    }

    #[test]
    fn a_position_outside_the_log_moves_to_its_nearest_end_but_never_for_a_former_leader() {
        for (start, end, epoch, expected) in [
            (0, 80, 5, 50),
            (60, 80, 4, 60),
            (0, 40, 6, 38),
            (0, 40, 5, 50),
            (0, 40, 4, 50),
            // An open transaction holds the last stable offset below the position.
            (0, 51, 6, 50),
        ] {
            let log = Log {
                start: Offset::new(start),
                last_stable: Offset::new(end - 2),
                high_watermark: Offset::new(end),
                epoch: Some(LeaderEpoch::new(epoch)),
            };
            let mut progress = at(50, Some(5));
            let gaps = progress.fit(&[(ZERO, log)].into());
            assert_eq!(progress.positions[&ZERO].offset.get(), expected, "{log:?}");
            assert_eq!(gaps.len(), usize::from(expected != 50), "{log:?}");
        }
    }

    #[test]
    fn a_position_that_was_taken_over_gets_the_epoch_of_its_log() {
        let log = |end, epoch| Log {
            start: Offset::ZERO,
            last_stable: Offset::new(end),
            high_watermark: Offset::new(end),
            epoch: Some(LeaderEpoch::new(epoch)),
        };
        let mut progress = at(50, None);
        for log in [log(50, 2), log(40, 1)] {
            assert_eq!(progress.fit(&[(ZERO, log)].into()), []);
        }
        assert_eq!(progress, at(50, Some(2)));
    }

    #[test]
    fn another_topic_continues_a_table_only_with_a_takeover_of_its_id() {
        let mut metadata = Metadata::new("s3://lake/t", [0; 16], crate::rows::first_schema());
        assert!(at(50, Some(5)).store(&mut metadata));
        assert!(!at(50, Some(5)).store(&mut metadata));
        let metadata = Commit::new(metadata, 0).metadata;
        let of = |topic, former, copied_end: Option<i64>| {
            let takeover = Takeover {
                former: id(former),
                copied: copied_end.map(|end| Imported(Some(vec![end]))),
            };
            Progress::of(&metadata, id(topic), Some(&takeover)).map(|progress| progress.positions)
        };
        assert_eq!(of(1, 9, None).unwrap(), at(50, Some(5)).positions);
        assert_eq!(of(2, 1, Some(70)).unwrap(), at(50, None).positions);
        assert_eq!(of(2, 1, Some(30)).unwrap(), at(30, None).positions);
        assert_eq!(of(2, 1, None).unwrap(), BTreeMap::new());
        assert!(matches!(of(2, 9, None), Err(Error::OtherTopic(stored)) if stored == id(1)));
    }
}
