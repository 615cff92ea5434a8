//! Derives the progress of an operation from successive polls: moves, bytes, rate, time left and the reason for a
//! stall.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use chronik_client::{Move, Operations};
use chronik_types::words::span;
use chronik_types::{CollectBTree, NodeId, PartitionId};

use super::goal::Goal;
use crate::output::{node_ids, size};

/// The period over which the copy rate is averaged.
const RATE_WINDOW: Duration = Duration::from_secs(15);

const NOT_CATCHING_UP: &str = "the moves are not catching up with the producers; raise \
                               chronik.moves.bytes.per.second, or lower chronik.moves.concurrent.max";

/// The progress of an operation, accumulated over all polls so far.
#[derive(Debug)]
pub(super) struct Progress {
    /// Every move of the operation that was planned or observed, including the moves that have ended.
    moves: BTreeMap<(String, PartitionId), Move>,
    moves_left: usize,
    bytes_left: u64,
    /// Nodes whose drain or removal is unfinished.
    leaving: Vec<NodeId>,
    /// The time since the start and the bytes copied, at each poll within the rate's window.
    samples: VecDeque<(Duration, u64)>,
    /// The last time that the operation made progress, and the remaining moves and bytes at that time. Progress means
    /// that the number of remaining moves changed, or that the remaining bytes reached a new low.
    best: (Duration, usize, u64),
    pub(super) stall: Option<String>,
}

impl Progress {
    pub(super) fn new(planned: &[Move]) -> Self {
        Self {
            moves: planned.iter().map(keyed).collect_btree(),
            moves_left: planned.len(),
            bytes_left: planned.iter().map(|planned| planned.bytes).sum(),
            leaving: Vec::new(),
            samples: VecDeque::new(),
            best: (Duration::ZERO, usize::MAX, u64::MAX),
            stall: None,
        }
    }

    pub(super) fn update(&mut self, elapsed: Duration, goal: &Goal, operations: &Operations) {
        let moves = operations.moves.iter().filter(|m| goal.includes(m));
        let nodes = operations.nodes.iter();
        let nodes = nodes.filter(|(id, node)| goal.includes_node(**id) && node.is_leaving());
        self.moves.extend(moves.clone().map(|m| keyed(&m.planned)));
        self.moves_left = moves.clone().count();
        let left = moves.clone();
        self.bytes_left = left
            .map(|m| m.planned.bytes.saturating_sub(m.copied_bytes))
            .sum();
        self.leaving = nodes.clone().map(|(id, _)| *id).collect();
        let of_nodes = nodes.filter_map(|(id, node)| {
            let stall = node.stall.as_ref()?;
            Some(format!("node {id}: {stall}"))
        });
        let of_moves = moves.filter_map(|m| {
            let stall = m.stall.as_ref()?;
            let planned = &m.planned;
            Some(format!("{}-{}: {stall}", planned.topic, planned.partition))
        });
        if self.moves_left != self.best.1 || self.bytes_left < self.best.2 {
            self.best = (elapsed, self.moves_left, self.bytes_left);
        }
        let is_outrun = self.bytes_left > 0 && elapsed.saturating_sub(self.best.0) > RATE_WINDOW;
        let outrun = is_outrun.then(|| NOT_CATCHING_UP.to_owned());
        self.stall = of_nodes.chain(of_moves).chain(outrun).next();
        let is_old = |(at, _): &(Duration, u64)| elapsed.saturating_sub(*at) > RATE_WINDOW;
        self.samples.retain(|sample| !is_old(sample));
        self.samples.push_back((elapsed, self.bytes_copied()));
    }

    pub(super) const fn has_ended(&self) -> bool {
        self.moves_left == 0 && self.leaving.is_empty()
    }

    pub(super) fn moves(&self) -> impl Iterator<Item = &Move> {
        self.moves.values()
    }

    fn bytes_total(&self) -> u64 {
        self.moves().map(|planned| planned.bytes).sum()
    }

    fn bytes_copied(&self) -> u64 {
        self.bytes_total().saturating_sub(self.bytes_left)
    }

    /// Returns the completed and the total amount of work: in bytes, or in moves if there is nothing to copy.
    pub(super) fn fraction(&self) -> (u64, u64) {
        let count = self.moves.len() as u64;
        match self.bytes_total() {
            0 => (count.saturating_sub(self.moves_left as u64), count),
            total => (self.bytes_copied(), total),
        }
    }

    /// Bytes per second; `None` until the polls span a second.
    fn rate(&self) -> Option<u64> {
        let first = self.samples.front()?;
        let last = self.samples.back()?;
        let millis = u64::try_from(last.0.saturating_sub(first.0).as_millis()).ok()?;
        (millis >= 1000).then(|| last.1.saturating_sub(first.1).saturating_mul(1000) / millis)
    }

    /// Formats the progress as one line, without the reason for a stall.
    pub(super) fn line(&self) -> String {
        if self.moves_left == 0 && !self.leaving.is_empty() {
            let nodes = node_ids(self.leaving.iter().copied());
            return format!("no moves left; waiting for the drain or removal of node {nodes}");
        }
        let count = self.moves.len();
        let mut line = format!(
            "{} of {count} moves, {} of {}",
            count.saturating_sub(self.moves_left),
            size(self.bytes_copied()),
            size(self.bytes_total())
        );
        if let Some(rate) = self.rate() {
            line += &format!(", {}/s", size(rate));
            if let Some(seconds) = self.bytes_left.checked_div(rate) {
                line += &format!(", {} left", span(Duration::from_secs(seconds.max(1))));
            }
        }
        line
    }
}

fn keyed(planned: &Move) -> ((String, PartitionId), Move) {
    ((planned.topic.clone(), planned.partition), planned.clone())
}

#[cfg(test)]
mod tests {
    use chronik_client::{DrainState, MoveProgress, NodeState};

    use super::*;

    const MIB: u64 = 1 << 20;

    fn moving(partition: i32, from: i32, copied_mib: u64) -> MoveProgress {
        MoveProgress {
            planned: Move {
                topic: "t".to_owned(),
                partition: PartitionId::new(partition),
                from: vec![NodeId::new(from)],
                to: vec![NodeId::new(9)],
                bytes: 100 * MIB,
            },
            cause: "drain".to_owned(),
            started: true,
            copied_bytes: copied_mib * MIB,
            stall: None,
        }
    }

    #[test]
    fn a_move_that_copies_no_faster_than_its_partition_grows_is_a_stall() {
        let mut progress = Progress::new(&[]);
        let stalls = [0, 10, 20].map(|seconds| {
            let mut growing = moving(0, 1, seconds);
            growing.planned.bytes += seconds * MIB;
            let operations = Operations {
                moves: vec![growing],
                ..Operations::default()
            };
            let goal = Goal::Removed(NodeId::new(1));
            progress.update(Duration::from_secs(seconds), &goal, &operations);
            progress.stall.clone()
        });
        assert_eq!(stalls, [None, None, Some(NOT_CATCHING_UP.to_owned())]);
    }

    #[test]
    fn a_removal_reports_bytes_rate_time_left_and_stall_until_the_node_is_gone() {
        let id = NodeId::new(1);
        let mut progress = Progress::new(&[moving(0, 1, 0).planned, moving(1, 1, 0).planned]);
        let mut poll = |seconds, moves, is_registered: bool| {
            let node = NodeState {
                drain: DrainState::Removing,
                ..NodeState::default()
            };
            let operations = Operations {
                nodes: is_registered.then_some((id, node)).into_iter().collect(),
                moves,
                ..Operations::default()
            };
            let elapsed = Duration::from_secs(seconds);
            progress.update(elapsed, &Goal::Removed(id), &operations);
            let stall = progress.stall.as_deref().unwrap_or("-");
            format!("{} | {stall} | {}", progress.line(), progress.has_ended())
        };
        let stalled = MoveProgress {
            stall: Some("node 9 is down".to_owned()),
            ..moving(1, 1, 20)
        };
        let of_another_node = moving(2, 2, 0);
        let lines = [
            poll(0, vec![moving(0, 1, 0), moving(1, 1, 0)], true),
            poll(10, vec![moving(1, 1, 20), of_another_node], true),
            poll(20, vec![stalled], true),
            poll(21, vec![], true),
            poll(40, vec![], false),
        ];
        expect_test::expect![[r"
            0 of 2 moves, 0 B of 200.0 MiB | - | false
            1 of 2 moves, 120.0 MiB of 200.0 MiB, 12.0 MiB/s, 6 s left | - | false
            1 of 2 moves, 120.0 MiB of 200.0 MiB, 0 B/s | t-1: node 9 is down | false
            no moves left; waiting for the drain or removal of node 1 | - | false
            2 of 2 moves, 200.0 MiB of 200.0 MiB | - | true"]]
        .assert_eq(&lines.join("\n"));
    }
}
