//! Tracks the offsets at which a table's rounds stop, and how far the table has caught up with its topic.

use chronik_types::{Instant, Offset, PartitionId};

use crate::progress::{Log, Progress};
use crate::round::{Logs, Stops};

#[derive(Default)]
pub(super) struct Backlog {
    /// The offset at which rounds stop reading each partition. New stops are set only after all are reached, so that a
    /// busy partition cannot starve the others.
    pub(super) stops: Stops,
    /// Two marks from earlier rounds that the table has not reached yet: the oldest with last stable offsets, and the
    /// oldest with high watermarks.
    marks: [Option<Mark>; 2],
}

/// The start time of a round, and an offset for every partition as of that round.
struct Mark(Instant, Stops);

impl Backlog {
    /// Keeps the stop offsets that have not been reached. If none remain, the last stable offsets become the new stops.
    pub(super) fn plan(&mut self, progress: &Progress, logs: &Logs) {
        let is_behind = |id: &PartitionId, stop: Offset| progress.positions[id].offset < stop;
        let stable = logs.known.iter().map(|(id, log)| (*id, log.last_stable));
        let former = stable.clone().filter_map(|(id, stable)| {
            Some((id, stable.min(*self.stops.get(&id)?))).filter(|(id, stop)| is_behind(id, *stop))
        });
        self.stops = former.collect();
        if self.stops.is_empty() {
            self.stops = stable.filter(|(id, stop)| is_behind(id, *stop)).collect();
        }
    }

    /// Updates the marks after a round that began at `start`, and returns how far the table has caught up. The table
    /// now has all records below the last stable offsets as of the first returned time, and below the high watermarks
    /// as of the second. Each time is `None` if no mark was reached.
    pub(super) fn reached(
        &mut self,
        start: Instant,
        progress: &Progress,
        logs: &Logs,
    ) -> [Option<Instant>; 2] {
        let is_reached = |Mark(_, offsets): &Mark| {
            offsets.iter().all(|(id, offset)| {
                // Cap the offset at the current high watermark, because the log may have lost records since the mark
                // was taken.
                let end = logs.known.get(id).map_or(*offset, |log| log.high_watermark);
                progress
                    .positions
                    .get(id)
                    .is_some_and(|at| at.offset >= end.min(*offset))
            })
        };
        let pass = |oldest: &mut Option<Mark>, of: fn(&Log) -> Offset| {
            let passed = oldest.take_if(|mark| is_reached(mark)).map(|mark| mark.0);
            let mark = Mark(
                start,
                logs.known.iter().map(|(id, log)| (*id, of(log))).collect(),
            );
            if !logs.unavailable.is_empty() {
                return passed;
            }
            if is_reached(&mark) {
                *oldest = None;
                return Some(start);
            }
            oldest.get_or_insert(mark);
            passed
        };
        let [stable, written] = &mut self.marks;
        [
            pass(stable, |log| log.last_stable),
            pass(written, |log| log.high_watermark),
        ]
    }
}

#[cfg(test)]
mod tests {
    use chronik_types::{TopicId, Uuid};

    use super::*;
    use crate::progress::Position;

    #[test]
    fn records_behind_an_open_transaction_count_until_the_table_has_them() {
        let mut backlog = Backlog::default();
        let zero = PartitionId::new(0);
        // Each tuple holds the position, the last stable offset, the high watermark, whether a partition is
        // unavailable, and the expected times.
        let rounds = [
            (5, 5, 9, false, [Some(0), None]),
            (5, 5, 12, false, [Some(1), None]),
            (10, 14, 15, false, [None, Some(0)]),
            (20, 20, 20, true, [Some(2), Some(2)]),
            (20, 20, 20, true, [None, None]),
            (20, 20, 20, false, [Some(5), Some(5)]),
        ];
        for (time, (position, stable, end, is_partial, expected)) in (0..).zip(rounds) {
            let log = Log {
                start: Offset::ZERO,
                last_stable: Offset::new(stable),
                high_watermark: Offset::new(end),
                epoch: None,
            };
            let logs = Logs {
                known: [(zero, log)].into(),
                unavailable: is_partial
                    .then_some(PartitionId::new(1))
                    .into_iter()
                    .collect(),
            };
            let position = Position {
                offset: Offset::new(position),
                epoch: None,
            };
            let progress = Progress {
                topic_id: TopicId::new(Uuid::ZERO),
                positions: [(zero, position)].into(),
            };
            let reached = backlog.reached(Instant::from_nanos(time), &progress, &logs);
            assert_eq!(
                reached.map(|at| at.map(Instant::as_nanos)),
                expected,
                "round {time}"
            );
        }
    }
}
