//! The streams of one connection that have a backlog, in the order of their turns.
//!
//! There is a separate queue for each set of throttles, so an exhausted throttle holds up only its own streams, and the
//! cost of finding the next turn does not depend on how many streams are waiting.

use std::collections::BTreeMap;

use super::{Throttle, ThrottleSet};

/// The maximum number of streams in one turn.
const TURN_STREAMS_MAX: usize = 64;

/// A stream's position in the queue: its throttles, and a sequence number that gives the order of arrival.
type Position = (ThrottleSet, u64);

/// The streams that wait for their turn. A stream is known by its index on the connection.
#[derive(Debug, Default)]
pub(crate) struct BacklogQueue {
    streams: BTreeMap<Position, u32>,
    /// The inverse of `streams`.
    positions: BTreeMap<u32, Position>,
    arrivals: u64,
}

/// One turn of the queue: the streams that may be read now, one after the other, until `bytes` are used up.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Turn {
    pub(crate) throttles: ThrottleSet,
    pub(crate) bytes: usize,
    pub(crate) streams: Vec<u32>,
}

impl BacklogQueue {
    /// Queues a stream at the back. A stream that is already queued with these throttles keeps its position.
    pub(crate) fn push(&mut self, index: u32, throttles: ThrottleSet) {
        if self.positions.get(&index).map(|(set, _)| *set) == Some(throttles) {
            return;
        }
        self.remove(index);
        self.arrivals += 1;
        self.streams.insert((throttles, self.arrivals), index);
        self.positions.insert(index, (throttles, self.arrivals));
    }

    pub(crate) fn remove(&mut self, index: u32) {
        if let Some(position) = self.positions.remove(&index) {
            self.streams.remove(&position);
        }
    }

    pub(crate) fn contains(&self, index: u32) -> bool {
        self.positions.contains_key(&index)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.streams.is_empty()
    }

    /// Returns the next turn, which consists of the streams that have waited longest. A stream is eligible only if each
    /// of its throttles allows some bytes. The streams stay queued until they are removed.
    pub(crate) fn next_turn(&self, allowance: impl Fn(Throttle) -> usize) -> Option<Turn> {
        let queued = |set: ThrottleSet| self.streams.range((set, 0)..=(set, u64::MAX));
        let allowed = ThrottleSet::all().filter_map(|set| {
            let ((_, arrival), _) = queued(set).next()?;
            let bytes = set.iter().map(&allowance).min().unwrap_or(usize::MAX);
            (bytes > 0).then_some((*arrival, set, bytes))
        });
        let (_, throttles, bytes) = allowed.min()?;
        let streams = queued(throttles).map(|(_, index)| *index);
        Some(Turn {
            throttles,
            bytes,
            streams: streams.take(TURN_STREAMS_MAX).collect(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LISTED: ThrottleSet = ThrottleSet::NONE.with(Throttle::Leader);
    const MOVED: ThrottleSet = ThrottleSet::NONE.with(Throttle::MoveOut);

    #[test]
    fn streams_take_turns_however_often_records_arrive() {
        let mut queue = BacklogQueue::default();
        let throttles = |index| if index == 2 { MOVED } else { LISTED };
        let mut served = Vec::new();
        for _ in 0..6 {
            for index in 1..=3 {
                queue.push(index, throttles(index));
            }
            let first = queue.next_turn(|_| 1).unwrap().streams[0];
            queue.remove(first);
            served.push(first);
        }
        assert_eq!(served, [1, 2, 3, 1, 2, 3]);
    }

    #[test]
    fn the_strictest_throttle_of_a_stream_counts_and_holds_up_no_other_stream() {
        let mut queue = BacklogQueue::default();
        queue.push(1, LISTED.with(Throttle::MoveOut));
        queue.push(2, MOVED);
        let turn = |leader| {
            let turn = queue.next_turn(|throttle| match throttle {
                Throttle::Leader => leader,
                _ => 100,
            });
            turn.map(|turn| (turn.streams, turn.bytes))
        };
        assert_eq!(turn(10), Some((vec![1], 10)));
        assert_eq!(turn(0), Some((vec![2], 100)));
        assert_eq!(queue.next_turn(|_| 0), None);
        queue.push(3, ThrottleSet::NONE);
        assert_eq!(queue.next_turn(|_| 0).unwrap().streams, [3]);
    }
}
