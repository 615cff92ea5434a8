//! The reports that surviving members send before a recovery, and the reasons for refusing a recovery.
//!
//! ```text
//! report: member, log position (option: term u64, index u64), leader (option: member)
//! ```

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use bytes::Bytes;
use chronik_raft::{LogPosition, Member, TransportError, read_member, write_member};
use chronik_types::codec::{DecodeError, Reader, Writer};
use chronik_types::{LogIndex, NodeId};

/// One member's state.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Report {
    pub(super) member: Member,
    pub(super) position: Option<LogPosition>,
    /// The leader with which the member had recent contact. A leader reports itself if a majority has responded to it
    /// recently.
    pub(super) leader: Option<Member>,
}

impl Report {
    pub(super) fn encode(&self) -> Bytes {
        let mut w = Writer::default();
        write_member(&mut w, &self.member);
        w.option(self.position, |w, position| {
            w.u64(position.term);
            w.u64(position.index.get());
        });
        w.option(self.leader.as_ref(), write_member);
        w.bytes.into()
    }

    pub(super) fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        let mut r = Reader::new(bytes);
        Ok(Self {
            member: read_member(&mut r)?,
            position: r.option(|r| {
                let term = r.u64()?;
                let index = LogIndex::new(r.u64()?);
                Ok(LogPosition { term, index })
            })?,
            leader: r.option(read_member)?,
        })
    }
}

/// The reason why a recovery was refused or failed.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Refusal {
    NoMetadata,
    MajorityResponds(BTreeSet<Member>),
    LeaderAlive { heard_by: NodeId, leader: NodeId },
    LongerLog(NodeId),
    OlderVersion(NodeId),
    NotReserved(NodeId, String),
    Failed(String),
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NoMetadata => f.write_str(
                "this node has no metadata log; run the command against a node that still has its data directory",
            ),
            Self::MajorityResponds(members) => {
                let nodes: Vec<_> = members.iter().map(|m| m.node_id.to_string()).collect();
                write!(
                    f,
                    "a majority of the voters responds (nodes {}), so the quorum needs no recovery",
                    nodes.join(",")
                )
            }
            Self::LeaderAlive { heard_by, leader } => write!(
                f,
                "node {heard_by} is in contact with an active controller, node {leader}, so a majority may be \
                 running; check the network of this node"
            ),
            Self::LongerLog(node) => write!(
                f,
                "node {node} has a longer metadata log; run the command against that node"
            ),
            Self::OlderVersion(node) => write!(
                f,
                "node {node} runs a version of Chronik without recovery; restart it with this version first"
            ),
            Self::NotReserved(node, why) => write!(
                f,
                "node {node} cannot take part in this recovery ({why}); try again in 15 s"
            ),
            Self::Failed(why) => write!(f, "cannot write the recovered metadata: {why}"),
        }
    }
}

/// Checks that the recovery may continue from the log of `me`. The `reports` come from a minority of the voters, and
/// include the report of `me`.
pub(super) fn check(me: Member, reports: &BTreeMap<Member, Report>) -> Result<(), Refusal> {
    for report in reports.values() {
        // If the reported leader is itself a survivor, only the leader's own report shows whether it is active. The
        // followers' reports do not show that, because a leader keeps sending heartbeats after it has lost its
        // majority.
        let is_active = |leader: &Member| *leader == report.member || !reports.contains_key(leader);
        if let Some(leader) = report.leader.filter(is_active) {
            return Err(Refusal::LeaderAlive {
                heard_by: report.member.node_id,
                leader: leader.node_id,
            });
        }
    }
    let longest = reports
        .values()
        .max_by_key(|r| (r.position, r.member == me));
    match longest {
        Some(longest) if longest.member != me => Err(Refusal::LongerLog(longest.member.node_id)),
        _ => Ok(()),
    }
}

/// Whether the error comes from a running node whose version does not support the survey request.
pub(super) fn is_unknown_request(error: &TransportError) -> bool {
    // A node with `chronik.version` 1 rejects the survey request with one of these error texts.
    let texts = ["does not belong on this connection", "unexpected message"];
    matches!(error, TransportError::Unreachable(why) if texts.iter().any(|text| why.contains(text)))
}

#[cfg(test)]
mod tests {
    use chronik_types::{DirectoryId, Uuid};

    use super::*;

    fn member(id: i32) -> Member {
        Member {
            node_id: NodeId::new(id),
            directory_id: DirectoryId::new(Uuid::ZERO),
        }
    }

    /// Runs the check on node 1. The arguments are the reports of nodes 1 and 2, each as term, index and leader.
    fn verdict(reports: [(u64, u64, Option<i32>); 2]) -> Result<(), Refusal> {
        let reports = (1..).zip(reports).map(|(id, (term, index, leader))| {
            let index = LogIndex::new(index);
            let report = Report {
                member: member(id),
                position: Some(LogPosition { term, index }),
                leader: leader.map(member),
            };
            (member(id), Report::decode(&report.encode()).unwrap())
        });
        check(member(1), &reports.collect())
    }

    #[test]
    fn only_the_longest_log_is_continued_and_only_without_an_active_controller() {
        let two = NodeId::new(2);
        assert_eq!(verdict([(3, 9, None), (3, 9, None)]), Ok(()));
        assert_eq!(verdict([(4, 8, None), (3, 9, None)]), Ok(()));
        let longer = Err(Refusal::LongerLog(two));
        assert_eq!(verdict([(3, 8, None), (3, 9, None)]), longer);
        assert_eq!(verdict([(3, 9, Some(2)), (3, 9, None)]), Ok(()));
        for leader in [2, 5] {
            let alive = Refusal::LeaderAlive {
                heard_by: two,
                leader: NodeId::new(leader),
            };
            assert_eq!(verdict([(3, 9, None), (3, 9, Some(leader))]), Err(alive));
        }
    }
}
