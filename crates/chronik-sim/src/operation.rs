//! The cluster operations that a run requests, and which of them must be in effect at the end of the run.
//!
//! A request that timed out may still be executed later, for example by a node that was frozen. Such a late request may
//! undo an operation that was accepted in the meantime. An accepted operation therefore has to be in effect only if it
//! is certain that no conflicting operation ran after it.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use chronik_types::{ErrorCode, NodeId, PartitionId};

/// The setting that lets the cluster move replicas automatically.
pub(crate) const AUTO_REBALANCE: &str = "chronik.auto.rebalance";

/// One request of an operator.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Operation {
    /// `chronik cluster add-voter`
    AddVoter(NodeId),
    /// `chronik cluster remove-voter`
    RemoveVoter(NodeId),
    /// `chronik cluster maintenance`, on or off.
    Maintenance(NodeId, bool),
    /// `chronik cluster drain`
    Drain(NodeId),
    /// `chronik cluster undrain`
    Undrain(NodeId),
    /// `chronik cluster remove-node`
    RemoveNode(NodeId),
    /// `chronik topic alter --replication-factor`, for several topics at once.
    SetReplicationFactor(Vec<String>, i16),
    /// `chronik cluster reassign`
    Reassign(String, PartitionId, Vec<NodeId>),
    /// `chronik cluster rebalance`
    Rebalance,
    /// `chronik cluster moves --cancel`, for one topic or for all topics.
    Cancel(Option<String>),
    /// `chronik cluster upgrade`
    Upgrade,
    /// `chronik config set --cluster`
    Configure(&'static str, &'static str),
    /// `chronik cluster moves`
    Describe,
}

impl Operation {
    /// The node that the operation applies to.
    pub(crate) const fn node(&self) -> Option<NodeId> {
        match self {
            Self::AddVoter(node)
            | Self::RemoveVoter(node)
            | Self::Maintenance(node, _)
            | Self::Drain(node)
            | Self::Undrain(node)
            | Self::RemoveNode(node) => Some(*node),
            _ => None,
        }
    }

    /// The node that the operation may remove from the voters.
    pub(crate) const fn leaving_voter(&self) -> Option<NodeId> {
        match self {
            Self::RemoveVoter(node) | Self::RemoveNode(node) => Some(*node),
            _ => None,
        }
    }

    /// Whether the operation continues to change the cluster after the cluster has responded to the request.
    fn is_lasting(&self) -> bool {
        matches!(
            self,
            Self::RemoveNode(_) | Self::Configure(AUTO_REBALANCE, _)
        )
    }

    /// Whether this operation may undo the effect of `other`.
    fn undoes(&self, other: &Self) -> bool {
        let is_same_node = self.node().is_some() && self.node() == other.node();
        match (self, other) {
            _ if self == other => false,
            (Self::RemoveNode(_), _) if is_same_node => true,
            (Self::AddVoter(_), Self::RemoveVoter(_))
            | (Self::RemoveVoter(_), Self::AddVoter(_))
            | (Self::Maintenance(..), Self::Maintenance(..))
            | (Self::Drain(_), Self::Undrain(_))
            | (Self::Undrain(_), Self::Drain(_) | Self::RemoveNode(_)) => is_same_node,
            (Self::Cancel(None), Self::Drain(_) | Self::RemoveNode(_))
            | (
                Self::Cancel(_) | Self::Undrain(_),
                Self::SetReplicationFactor(..) | Self::Reassign(..),
            )
            | (
                Self::Drain(_)
                | Self::RemoveNode(_)
                | Self::Rebalance
                | Self::Configure(AUTO_REBALANCE, _),
                Self::Reassign(..),
            ) => true,
            _ => self.topics().iter().any(|t| other.topics().contains(t)),
        }
    }

    /// The topics whose replicas the operation sets.
    fn topics(&self) -> &[String] {
        match self {
            Self::SetReplicationFactor(topics, _) => topics,
            Self::Reassign(topic, ..) => std::slice::from_ref(topic),
            _ => &[],
        }
    }
}

/// How a request ended.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Response {
    /// The cluster accepted the whole request.
    Accepted,
    /// The cluster accepted the request, except for partitions whose replicas it cannot place.
    AcceptedInPart,
    /// The cluster refused the request.
    Refused(ErrorCode),
    /// No controller responded in time.
    TimedOut,
}

/// An operation and its outcome. The times are timestamps from the recorder.
#[derive(Clone, Debug)]
pub(crate) struct Attempt {
    pub(crate) operation: Operation,
    pub(crate) begun_ns: u64,
    /// The response and its time, or `None` while the operation is queued or running.
    pub(crate) ended: Option<(Response, u64)>,
    /// Whether any request for the operation got no definite response.
    pub(crate) is_in_doubt: bool,
}

impl Attempt {
    fn is_accepted(&self) -> bool {
        matches!(
            self.ended,
            Some((Response::Accepted | Response::AcceptedInPart, _))
        )
    }

    /// Whether the attempt may have changed the cluster after this timestamp, or may still do so.
    fn may_act_after(&self, stamp_ns: u64) -> bool {
        match self.ended {
            Some((_, ended_ns)) if !self.is_in_doubt => {
                self.is_accepted() && (ended_ns > stamp_ns || self.operation.is_lasting())
            }
            _ => true,
        }
    }
}

/// Operations that are requested one after the other.
#[derive(Debug)]
pub(crate) struct Job {
    pub(crate) delay: Duration,
    /// Whether a request is retried for as long as the cluster is busy or has no controller.
    pub(crate) insists: bool,
    /// The job's indexes in [`Log::attempts`].
    pub(crate) attempts: std::ops::Range<usize>,
}

#[derive(Debug, Default)]
pub(crate) struct Log {
    pub(crate) attempts: Vec<Attempt>,
    /// Jobs that the operator client has not started yet.
    pub(crate) queue: Vec<Job>,
}

/// All operations of a run, shared by the driver and the operator client.
#[derive(Clone, Debug, Default)]
pub(crate) struct Operations(Arc<Mutex<Log>>);

impl Operations {
    pub(crate) fn lock(&self) -> MutexGuard<'_, Log> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Queues a job, and returns the index of its first attempt.
    pub(crate) fn push(&self, operations: Vec<Operation>, delay: Duration, insists: bool) -> usize {
        let mut log = self.lock();
        let first = log.attempts.len();
        let attempts = operations.into_iter().map(|operation| Attempt {
            operation,
            begun_ns: 0,
            ended: None,
            is_in_doubt: false,
        });
        log.attempts.extend(attempts);
        let attempts = first..log.attempts.len();
        log.queue.push(Job {
            delay,
            insists,
            attempts,
        });
        first
    }

    pub(crate) fn response(&self, attempt: usize) -> Option<Response> {
        let ended = self.lock().attempts[attempt].ended;
        ended.map(|(response, _)| response)
    }

    pub(crate) fn have_ended(&self) -> bool {
        self.lock()
            .attempts
            .iter()
            .all(|attempt| attempt.ended.is_some())
    }

    /// Whether a pending or in-doubt request may still remove this node from the voters, although the metadata does not
    /// show that yet.
    pub(crate) fn may_take_vote_of(&self, node: NodeId) -> bool {
        self.lock().attempts.iter().any(|attempt| {
            attempt.operation.leaving_voter() == Some(node)
                && (attempt.ended.is_none() || attempt.is_in_doubt)
        })
    }

    /// The accepted operations that must be in effect, because no other operation can have undone them.
    pub(crate) fn binding(&self) -> Vec<Operation> {
        let log = self.lock();
        let is_undone = |attempt: &Attempt| {
            log.attempts.iter().any(|other| {
                other.operation.undoes(&attempt.operation) && other.may_act_after(attempt.begun_ns)
            })
        };
        let accepted = log.attempts.iter().filter(|attempt| attempt.is_accepted());
        let binding = accepted.filter(|attempt| !is_undone(attempt));
        binding.map(|attempt| attempt.operation.clone()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::Operation::{Drain, Maintenance, RemoveNode, Undrain};
    use super::*;

    const NODE: NodeId = NodeId::new(2);

    /// Returns the result of `Operations::binding` for these attempts, made one after the other. The `bool` says
    /// whether an attempt is in doubt.
    fn binding(attempts: &[(Operation, Response, bool)]) -> Vec<Operation> {
        let operations = Operations::default();
        for (begun_ns, (operation, response, is_in_doubt)) in (0..).step_by(2).zip(attempts) {
            operations.lock().attempts.push(Attempt {
                operation: operation.clone(),
                begun_ns,
                ended: Some((*response, begun_ns + 1)),
                is_in_doubt: *is_in_doubt,
            });
        }
        operations.binding()
    }

    #[test]
    fn an_operation_binds_unless_a_conflicting_one_may_have_followed() {
        let accepted = |operation| (operation, Response::Accepted, false);
        let drain = accepted(Drain(NODE));
        let undrain = accepted(Undrain(NODE));
        assert_eq!(binding(&[undrain.clone(), drain.clone()]), [Drain(NODE)]);
        assert_eq!(binding(&[drain.clone(), undrain]), [Undrain(NODE)]);
        let refusal = Response::Refused(ErrorCode::InvalidRequest);
        let refused = (Undrain(NODE), refusal, false);
        assert_eq!(binding(&[drain.clone(), refused]), [Drain(NODE)]);
        let late = (Undrain(NODE), Response::TimedOut, true);
        assert_eq!(binding(&[late, drain]), []);
        let removal = [RemoveNode(NODE), Maintenance(NODE, true)].map(accepted);
        assert_eq!(binding(&removal), [RemoveNode(NODE)]);
    }
}
