//! Drain, maintenance, rebalance and cancelling moves, each also as a dry run.
//!
//! Out of scope: safety checks of an operation. The controller refuses unsafe operations.

use std::collections::BTreeMap;

use chronik_client::{Operation, Operations, Plan, ReplicatedTopic};
use chronik_types::{ErrorCode, NodeId, PartitionId};
use serde::Deserialize;

use super::{Call, Outcome, bodies, respond};
use crate::cluster::describe_error;
use crate::error::ApiError;

/// A response lists at most this many moves, and this many partitions that cannot be placed. The counts include the
/// unlisted ones.
const LISTED_MAX: usize = 500;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Request {
    operation: String,
    node: Option<i32>,
    topic: Option<String>,
    partition: Option<i32>,
}

impl Request {
    fn into_operation(self) -> Result<Operation, ApiError> {
        let node = self.node.filter(|id| *id >= 0).map(NodeId::new);
        let partition = self.partition.map(PartitionId::new);
        let given = (self.node.is_some(), self.topic, partition);
        Ok(match (self.operation.as_str(), node, given) {
            ("drain", Some(node), (_, None, None)) => Operation::Drain(node),
            ("undrain", Some(node), (_, None, None)) => Operation::Undrain(node),
            ("maintenance-on", Some(node), (_, None, None)) => Operation::Maintenance(node, true),
            ("maintenance-off", Some(node), (_, None, None)) => Operation::Maintenance(node, false),
            ("rebalance", _, (false, None, None)) => Operation::Rebalance,
            ("cancel-moves", _, (false, None, None)) => Operation::CancelAllMoves,
            ("cancel-moves", _, (false, Some(topic), partition)) => {
                Operation::CancelMoves(topic, Vec::from_iter(partition))
            }
            _ => {
                return Err(ApiError::invalid(
                    "`operation` must be drain, undrain, maintenance-on or maintenance-off with a `node`, rebalance \
                     without arguments, or cancel-moves with an optional `topic` and its `partition`",
                ));
            }
        })
    }
}

/// Returns the plan of a dry run. If the controller refuses the operation, the refusal is part of the response rather
/// than an error, because the plan shows its cause.
pub(super) async fn preview(call: &Call) -> Outcome {
    let operation = call.body::<Request>()?.into_operation()?;
    let client = &call.cluster.client;
    let mut plan = client.operate(&operation, true).await?;
    let denied = Some(ErrorCode::ClusterAuthorizationFailed);
    if let Some(refusal) = plan.refusal.take_if(|refusal| refusal.code() == denied) {
        return Err(refusal.into());
    }
    let mut maintenance = None;
    if let (Operation::Maintenance(node, is_on), None) = (operation, &plan.refusal) {
        let operations = client.describe_operations(false).await?;
        let topics = client.describe_replicas(None).await?;
        maintenance = Some(maintenance_effect(node, is_on, &operations, &topics));
    }
    respond_with(&plan, maintenance)
}

pub(super) async fn submit(call: &Call) -> Outcome {
    let operation = call.body::<Request>()?.into_operation()?;
    let mut plan = call.cluster.client.operate(&operation, false).await?;
    match plan.refusal.take() {
        Some(refusal) => Err(refusal.into()),
        None => respond_with(&plan, None),
    }
}

fn respond_with(plan: &Plan, maintenance: Option<bodies::Maintenance>) -> Outcome {
    let mut listed = plan.json();
    listed.moves.truncate(LISTED_MAX);
    listed.unplaced.truncate(LISTED_MAX);
    respond(bodies::Operation {
        plan: listed,
        move_count: plan.moves.len(),
        unplaced_count: plan.unplaced.len(),
        refusal: plan.refusal.as_ref().map(describe_error),
        maintenance,
    })
}

/// Counts how many partition leaderships would move, and how many would stay, if maintenance mode were switched on or
/// off for `node`. They are computed here because the controller's plan lists only replica moves.
fn maintenance_effect(
    node: NodeId,
    is_on: bool,
    operations: &Operations,
    topics: &BTreeMap<String, ReplicatedTopic>,
) -> bodies::Maintenance {
    let state = |id: &NodeId| operations.nodes.get(id).filter(|state| !state.fenced);
    let can_lead = |id: &NodeId| *id != node && state(id).is_some_and(|state| !state.maintenance);
    let mut moved = 0_usize;
    let mut kept = 0_usize;
    for partition in topics.values().flat_map(|topic| topic.partitions.values()) {
        let Some(leader) = partition.leader else {
            continue;
        };
        let (is_affected, moves) = if is_on {
            (leader == node, partition.isr.iter().any(can_lead))
        } else {
            let is_preferred = partition.replicas.first() == Some(&node);
            let is_ready = partition.isr.contains(&node) && state(&node).is_some();
            let returns = is_preferred || (is_ready && !can_lead(&leader));
            (leader != node && returns, is_ready)
        };
        moved += usize::from(is_affected && moves);
        kept += usize::from(is_affected && !moves);
    }
    let own = operations.nodes.get(&node).filter(|_| is_on);
    bodies::Maintenance {
        leaderships_moved: moved,
        leaderships_kept: kept,
        restart_blockers: own
            .map(|state| state.restart_blockers.clone())
            .unwrap_or_default(),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use chronik_client::{NodeState, ReplicatedPartition};

    use super::*;

    #[test]
    fn an_argument_that_does_not_belong_to_the_operation_is_refused() {
        let parse = |body: serde_json::Value| {
            let request: Request = serde_json::from_value(body).unwrap();
            request.into_operation().ok()
        };
        let all = json!({ "operation": "cancel-moves" });
        assert_eq!(parse(all), Some(Operation::CancelAllMoves));
        for body in [
            json!({ "operation": "cancel-moves", "node": 1 }),
            json!({ "operation": "cancel-moves", "node": -1 }),
            json!({ "operation": "cancel-moves", "partition": 1 }),
            json!({ "operation": "rebalance", "topic": "t" }),
            json!({ "operation": "drain" }),
            json!({ "operation": "remove-node", "node": 1 }),
        ] {
            assert_eq!(parse(body.clone()), None, "{body}");
        }
    }

    #[test]
    fn maintenance_moves_only_the_leaderships_that_another_replica_can_take() {
        let ids = |ids: &[i32]| ids.iter().copied().map(NodeId::new).collect();
        let partition = |replicas: &[i32], isr: &[i32]| ReplicatedPartition {
            leader: Some(NodeId::new(isr[0])),
            replicas: ids(replicas),
            isr: ids(isr),
            ..ReplicatedPartition::default()
        };
        let partitions = [
            partition(&[1, 2], &[1, 2]),
            partition(&[1, 2], &[1]),
            partition(&[1, 3], &[1, 3]),
            partition(&[2, 1], &[1, 2]),
            partition(&[2, 3], &[3]),
        ];
        let mut topic = ReplicatedTopic::default();
        topic
            .partitions
            .extend((0..).map(PartitionId::new).zip(partitions));
        let topics = BTreeMap::from([("t".to_owned(), topic)]);
        let mut operations = Operations::default();
        for id in 1..=3 {
            let state = NodeState {
                maintenance: id == 3,
                ..NodeState::default()
            };
            operations.nodes.insert(NodeId::new(id), state);
        }
        let effect = |node, is_on| {
            let effect = maintenance_effect(NodeId::new(node), is_on, &operations, &topics);
            json!([effect.leaderships_moved, effect.leaderships_kept])
        };
        assert_eq!(effect(1, true), json!([2, 2]));
        assert_eq!(effect(2, false), json!([1, 1]));
    }
}
