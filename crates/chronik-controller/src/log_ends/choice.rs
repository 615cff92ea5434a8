//! Chooses a leader for a partition whose ISR is empty, by comparing the log ends of its replicas.
//!
//! After all replicas have restarted, a replica cannot tell whether its disk has lost the last synced records or only
//! had a torn last write. Only a comparison with another replica shows the difference, so the replica with the longest
//! log becomes the leader. Upholds invariant I1: an ineligible replica is elected only if its log contains the log of
//! the best eligible replica. Out of scope: an ineligible replica that has missed the last deletion of records. It is
//! not elected, even if the eligible replica has lost its tail.
//!
//! ```text
//! log tail:      log end, log start i64, is intact bool, list of (leader epoch i32, its end i64)
//! chosen leader: topic id, partition i32, partition epoch i32, node i32, broker epoch u64, is unclean bool
//! ```

use chronik_types::codec::{DecodeError, Reader, Writer};
use chronik_types::{
    BrokerEpoch, LeaderEpoch, NodeId, Offset, PartitionEpoch, PartitionId, TopicId,
};

use crate::log_ends::{self, LogEnd};

/// An election that is waiting for the replicas to report their log ends.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PendingElection {
    /// The partition's topic.
    pub topic: TopicId,
    /// The partition.
    pub partition: PartitionId,
    /// Whether enough replicas are running to hold the election now, without a short wait for more.
    pub has_enough_replicas: bool,
    pub(crate) partition_epoch: PartitionEpoch,
    pub(crate) is_unclean: bool,
    /// The running replicas, the preferred one first.
    pub(crate) candidates: Vec<Candidate>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Candidate {
    pub(crate) node: NodeId,
    pub(crate) broker_epoch: BrokerEpoch,
    /// Whether the replica may be elected regardless of what the other replicas' logs contain.
    pub(crate) is_eligible: bool,
}

/// A replica's report about the end of its log.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct LogTail {
    /// The end of the log.
    pub end: LogEnd,
    /// The log start offset.
    pub log_start: Offset,
    /// Whether the log has no known corrupt range.
    pub is_intact: bool,
    /// The log's last leader epochs, each with the end offset of its durable records.
    pub epoch_ends: Vec<(LeaderEpoch, Offset)>,
}

/// The outcome of a [`PendingElection`], with the partition epoch and broker epoch for which it is valid.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ChosenLeader {
    pub(crate) topic: TopicId,
    pub(crate) partition: PartitionId,
    pub(crate) partition_epoch: PartitionEpoch,
    pub(crate) node: NodeId,
    pub(crate) broker_epoch: BrokerEpoch,
    pub(crate) is_unclean: bool,
}

impl PendingElection {
    /// The nodes whose logs are compared.
    pub fn nodes(&self) -> impl Iterator<Item = NodeId> {
        self.candidates.iter().map(|candidate| candidate.node)
    }

    /// Chooses a leader among the replicas that have reported their logs. Returns `None` if no eligible replica has
    /// reported a usable log.
    pub fn choose<'a>(
        &self,
        tail_of: impl Fn(NodeId) -> Option<&'a LogTail>,
    ) -> Option<ChosenLeader> {
        let mut reported: Vec<_> = self
            .candidates
            .iter()
            .filter_map(|candidate| Some((candidate, tail_of(candidate.node)?)))
            // Skip a replica whose log is offline. If it became the leader, a usable replica that returns later could
            // not be elected.
            .filter(|(_, tail)| tail.end.is_usable)
            .collect();
        reported.sort_by_key(|(candidate, tail)| (!tail.is_intact, !candidate.is_eligible));
        let longest = |admits: &dyn Fn(&Candidate, &LogTail) -> bool| {
            let admitted = reported
                .iter()
                .filter(|(candidate, tail)| admits(candidate, tail));
            let ends: Vec<_> = admitted
                .map(|(candidate, tail)| (candidate.node, tail.end))
                .collect();
            let node = log_ends::longest(&ends)?;
            reported
                .iter()
                .find(|(candidate, _)| candidate.node == node)
        };
        let (_, best) = longest(&|candidate, _| candidate.is_eligible)?;
        let (winner, _) = longest(&|candidate, tail| candidate.is_eligible || tail.contains(best))?;
        Some(self.won_by(winner))
    }

    pub(crate) const fn won_by(&self, winner: &Candidate) -> ChosenLeader {
        ChosenLeader {
            topic: self.topic,
            partition: self.partition,
            partition_epoch: self.partition_epoch,
            node: winner.node,
            broker_epoch: winner.broker_epoch,
            is_unclean: self.is_unclean,
        }
    }
}

impl LogTail {
    /// Whether this log has every record of `other`, and no record that `other` has deleted. It is not enough that this
    /// log ends in a later leader epoch, because the records of that epoch may never have been committed.
    fn contains(&self, other: &Self) -> bool {
        let has_its_end = |(epoch, end): &(LeaderEpoch, Offset)| {
            other.end.offset == Offset::ZERO
                || (Some(*epoch) == other.end.last_epoch && *end >= other.end.offset)
        };
        self.end.is_usable
            && other.end.is_usable
            && self.log_start >= other.log_start
            && self.epoch_ends.iter().any(has_its_end)
    }

    /// Appends the encoded log tail to `w`.
    pub fn write(&self, w: &mut Writer) {
        self.end.write(w);
        w.i64(self.log_start.get());
        w.bool(self.is_intact);
        w.list(self.epoch_ends.iter(), |w, (epoch, end)| {
            w.i32(epoch.get());
            w.i64(end.get());
        });
    }

    /// Reads what [`Self::write`] wrote.
    pub fn read(r: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(Self {
            end: LogEnd::read(r)?,
            log_start: Offset::new(r.i64()?),
            is_intact: r.bool()?,
            epoch_ends: r.list(|r| Ok((LeaderEpoch::new(r.i32()?), Offset::new(r.i64()?))))?,
        })
    }
}

impl ChosenLeader {
    pub(crate) fn write(&self, w: &mut Writer) {
        w.uuid(self.topic.get());
        w.i32(self.partition.get());
        w.i32(self.partition_epoch.get());
        w.node(self.node);
        w.u64(self.broker_epoch.get());
        w.bool(self.is_unclean);
    }

    pub(crate) fn read(r: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(Self {
            topic: TopicId::new(r.uuid()?),
            partition: PartitionId::new(r.i32()?),
            partition_epoch: PartitionEpoch::new(r.i32()?),
            node: r.node()?,
            broker_epoch: BrokerEpoch::new(r.u64()?),
            is_unclean: r.bool()?,
        })
    }
}

#[cfg(test)]
mod tests {
    use chronik_types::Uuid;

    use super::*;

    fn tail(epochs: &[(i32, i64)]) -> LogTail {
        let epoch_ends: Vec<_> = epochs
            .iter()
            .map(|(epoch, end)| (LeaderEpoch::new(*epoch), Offset::new(*end)))
            .collect();
        let (last_epoch, offset) = epoch_ends.last().copied().unzip();
        LogTail {
            end: LogEnd {
                is_usable: true,
                last_epoch,
                offset: offset.unwrap_or_default(),
            },
            log_start: Offset::ZERO,
            is_intact: true,
            epoch_ends,
        }
    }

    /// Runs an election in which node 1 is eligible and node 2 is not.
    fn choose(tails: [Option<&LogTail>; 2]) -> Option<ChosenLeader> {
        let candidate = |id| Candidate {
            node: NodeId::new(id),
            broker_epoch: BrokerEpoch::new(9),
            is_eligible: id == 1,
        };
        let election = PendingElection {
            topic: TopicId::new(Uuid::from_bytes([7; 16])),
            partition: PartitionId::new(3),
            has_enough_replicas: true,
            partition_epoch: PartitionEpoch::new(5),
            is_unclean: false,
            candidates: vec![candidate(2), candidate(1)],
        };
        election.choose(|node| tails[usize::from(node.get() == 2)])
    }

    #[test]
    fn another_replica_leads_only_if_its_log_contains_the_eligible_one() {
        let ten = || tail(&[(1, 10)]);
        for (case, eligible, other, winner) in [
            ("equal", ten(), ten(), 1),
            ("shorter", ten(), tail(&[(1, 9)]), 1),
            ("longer", ten(), tail(&[(1, 11)]), 2),
            ("longer by an epoch", ten(), tail(&[(1, 10), (4, 12)]), 2),
            (
                "a later epoch that diverges",
                ten(),
                tail(&[(1, 9), (4, 12)]),
                1,
            ),
            ("the eligible log is empty", tail(&[]), ten(), 2),
            (
                "the eligible log has a hole",
                LogTail {
                    is_intact: false,
                    ..ten()
                },
                ten(),
                2,
            ),
            (
                "it has missed a deletion",
                LogTail {
                    log_start: Offset::new(5),
                    ..ten()
                },
                tail(&[(1, 11)]),
                1,
            ),
        ] {
            assert_eq!(
                choose([Some(&eligible), Some(&other)]).unwrap().node.get(),
                winner,
                "{case}"
            );
        }
        assert_eq!(choose([None, Some(&ten())]), None);
    }

    #[test]
    fn the_stored_bytes_of_a_tail_and_of_a_choice_are_read() {
        let stored = b"\x01\x01\0\0\0\x01\0\0\0\0\0\0\0\x0a\0\0\0\0\0\0\0\0\x01\0\0\0\x01\0\0\0\x01\0\0\0\0\0\0\0\x0a";
        let ten = LogTail::read(&mut Reader::new(stored)).unwrap();
        assert_eq!(ten, tail(&[(1, 10)]));
        let choice = [
            &[7; 16][..],
            b"\0\0\0\x03\0\0\0\x05\0\0\0\x01\0\0\0\0\0\0\0\x09\0",
        ]
        .concat();
        let chosen = ChosenLeader::read(&mut Reader::new(&choice)).unwrap();
        assert_eq!(Some(chosen), choose([Some(&ten), None]));
        let mut w = Writer::default();
        ten.write(&mut w);
        chosen.write(&mut w);
        assert_eq!(w.bytes, [&stored[..], &choice].concat());
    }
}
