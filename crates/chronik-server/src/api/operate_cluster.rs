//! OperateCluster: v0, a Chronik extension. Changes voters, drains and removes nodes, and moves replicas.
//!
//! Behaviour: the response includes the plan even if the operation is refused, so that the client can show which
//! partitions cannot be placed.
//!
//! `broker/operations.rs` adds each node's disk usage to the request. The controller plans the operation, and commits
//! the intended changes to the metadata log. `tasks/moves.rs` then turns queued moves into reassignments, and
//! `metadata/membership.rs` changes the voters (decision 0017).

use std::ops::RangeInclusive;

use chronik_controller::acl::AclOperation;
use chronik_controller::{ApiError, Operation, Plan};
use chronik_protocol::generated::operate_cluster_request::{OperateClusterRequest, OperatedTopic};
use chronik_protocol::generated::operate_cluster_response::{
    OperateClusterResponse, PlannedMove, PlannedNode, UnplacedPartition,
};
use chronik_types::{ErrorCode, NodeId, PartitionId};

use super::{Access, Context, Handled, Handler, message};

pub(super) struct OperateCluster;

impl Handler for OperateCluster {
    type Request = OperateClusterRequest;
    const VERSIONS: RangeInclusive<i16> = 0..=0;
    const ACCESS: Access<OperateClusterRequest> =
        Access::cluster(AclOperation::Alter, |_, _, error| response(error.into()));

    async fn handle(
        context: Context,
        request: OperateClusterRequest,
    ) -> Handled<OperateClusterResponse> {
        let dry_run = request.validate_only;
        let timeout_ms = request.timeout_ms;
        let plan = match operation(&request) {
            Some(operation) => context.operate(operation, dry_run, timeout_ms).await,
            None => {
                let text = format!("Operation {} is unknown.", request.operation);
                ApiError::new(ErrorCode::InvalidRequest, text).into()
            }
        };
        response(plan).into()
    }
}

fn operation(request: &OperateClusterRequest) -> Option<Operation> {
    let node = NodeId::new(request.node_id);
    let topics = request.topics.iter();
    // Truncate the topic name to bound memory use, because the name is copied for each of the topic's partitions. No
    // valid topic name is long enough to be truncated.
    let name = |topic: &OperatedTopic| topic.name.chars().take(250).collect::<String>();
    Some(match request.operation {
        1 => Operation::AddVoter(node),
        2 => Operation::RemoveVoter(node),
        3 => Operation::Maintenance(node, true),
        4 => Operation::Maintenance(node, false),
        5 => Operation::Drain(node),
        6 => Operation::Undrain(node),
        7 => Operation::RemoveNode(node),
        8 => Operation::SetReplicationFactor(
            topics.map(|t| (name(t), t.replication_factor)).collect(),
        ),
        9 => {
            let partitions = topics.flat_map(|topic| {
                topic.partitions.iter().map(|partition| {
                    let replicas = partition.replicas.iter().copied().map(NodeId::new);
                    (
                        name(topic),
                        PartitionId::new(partition.index),
                        replicas.collect(),
                    )
                })
            });
            Operation::Reassign(partitions.collect())
        }
        10 => Operation::Rebalance { dead: Vec::new() },
        11 => {
            let named = topics.map(|topic| {
                let partitions = topic.partitions.iter().map(|p| PartitionId::new(p.index));
                (name(topic), partitions.collect())
            });
            Operation::CancelMoves(named.collect())
        }
        12 => Operation::RemoveNodeAndShrink(node),
        13 => Operation::RecreatePartitions {
            lost: request
                .lost_nodes
                .iter()
                .copied()
                .map(NodeId::new)
                .collect(),
            topics: topics.map(name).collect(),
        },
        _ => return None,
    })
}

pub(super) fn ids(nodes: &[NodeId]) -> Vec<i32> {
    nodes.iter().map(|node| node.get()).collect()
}

pub(super) fn bytes(bytes: u64) -> i64 {
    i64::try_from(bytes).unwrap_or(i64::MAX)
}

pub(super) fn count(count: impl TryInto<i32>) -> i32 {
    count.try_into().unwrap_or(i32::MAX)
}

fn response(plan: Plan) -> OperateClusterResponse {
    let moves = plan.moves.into_iter().map(|step| PlannedMove {
        topic: step.topic.into(),
        partition: step.partition.get(),
        from: ids(&step.from),
        to: ids(&step.to),
        bytes: bytes(step.bytes),
    });
    let nodes = plan.nodes.into_iter().map(|change| PlannedNode {
        node_id: change.node.get(),
        replicas_before: count(change.before.replicas),
        replicas_after: count(change.after.replicas),
        leaders_before: count(change.before.leaders),
        leaders_after: count(change.after.leaders),
        bytes_before: bytes(change.before.bytes),
        bytes_after: bytes(change.after.bytes),
        disk_total_bytes: change.disk_after.map_or(-1, |disk| bytes(disk.total)),
        disk_usable_bytes_after: change.disk_after.map_or(-1, |disk| bytes(disk.usable)),
    });
    let unplaced = plan.unplaced.into_iter().map(|item| UnplacedPartition {
        topic: item.topic.into(),
        partition: item.partition.get(),
        reason: item.reason.into(),
    });
    OperateClusterResponse {
        error_code: plan.refusal.as_ref().map_or(0, |error| error.code.code()),
        error_message: message(plan.refusal.and_then(|error| error.message)),
        moves: moves.collect(),
        nodes: nodes.collect(),
        unplaced: unplaced.collect(),
    }
}
