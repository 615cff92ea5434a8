//! AlterPartitionReassignments: v0-v1. Reassigns partitions to other replicas (KIP-455).
//!
//! Behaviour: the response is sent once the reassignment has begun. ListPartitionReassignments lists the reassignment
//! until it is done. A null replica list cancels a reassignment. Version notes: v1 can forbid a change of the
//! replication factor (KIP-860).
//!
//! The controller adds the new replicas. When a new replica has caught up, the leader proposes it for the ISR. The
//! controller then removes the old replicas. `replica/manager/deletions.rs` deletes the log of a removed replica. If
//! the other replicas may lack some of that log's records, the log is kept as a stray partition instead.

use std::ops::RangeInclusive;

use chronik_controller::acl::AclOperation;
use chronik_controller::{ApiError, ItemResult, PartitionReassignment, PartitionResults};
use chronik_protocol::generated::alter_partition_reassignments_request::{
    AlterPartitionReassignmentsRequest, ReassignableTopic,
};
use chronik_protocol::generated::alter_partition_reassignments_response::{
    AlterPartitionReassignmentsResponse, ReassignablePartitionResponse, ReassignableTopicResponse,
};
use chronik_types::{ErrorCode, NodeId, PartitionId};

use super::{Access, Context, Handled, Handler, message};

pub(super) struct AlterPartitionReassignments;

impl Handler for AlterPartitionReassignments {
    type Request = AlterPartitionReassignmentsRequest;
    const VERSIONS: RangeInclusive<i16> = 0..=1;
    const ACCESS: Access<AlterPartitionReassignmentsRequest> =
        Access::cluster(AclOperation::Alter, |_, request, error| {
            response(request, Err(error))
        });

    async fn handle(
        context: Context,
        request: AlterPartitionReassignmentsRequest,
    ) -> Handled<AlterPartitionReassignmentsResponse> {
        let may_change_factor = request.allow_replication_factor_change;
        let requested = chronik_controller::AlterPartitionReassignments {
            topics: request.topics.iter().map(read).collect(),
            may_change_factor,
        };
        let result = context
            .submit(requested, request.timeout_ms)
            .await
            .flatten();
        response(&request, result).into()
    }
}

fn response(
    request: &AlterPartitionReassignmentsRequest,
    result: ItemResult<PartitionResults>,
) -> AlterPartitionReassignmentsResponse {
    let (error, responses) = match result {
        Ok(results) => {
            let responses = results.into_iter().map(respond);
            (ApiError::bare(ErrorCode::None), responses.collect())
        }
        Err(error) => {
            let responses = request.topics.iter().map(|topic| failed(topic, error.code));
            let responses = responses.collect();
            (error, responses)
        }
    };
    AlterPartitionReassignmentsResponse {
        allow_replication_factor_change: request.allow_replication_factor_change,
        error_code: error.code.code(),
        error_message: message(error.message),
        responses,
        ..AlterPartitionReassignmentsResponse::default()
    }
}

fn read(topic: &ReassignableTopic) -> (String, Vec<PartitionReassignment>) {
    let partitions = topic.partitions.iter().map(|partition| {
        let replicas = partition.replicas.as_ref();
        PartitionReassignment {
            partition: PartitionId::new(partition.partition_index),
            replicas: replicas.map(|ids| ids.iter().copied().map(NodeId::new).collect()),
        }
    });
    (topic.name.to_string(), partitions.collect())
}

fn respond(
    (name, results): (String, Vec<(PartitionId, ItemResult<()>)>),
) -> ReassignableTopicResponse {
    let partitions = results.into_iter().map(|(id, result)| {
        let error = result.err().unwrap_or(ApiError::bare(ErrorCode::None));
        ReassignablePartitionResponse {
            partition_index: id.get(),
            error_code: error.code.code(),
            error_message: message(error.message),
        }
    });
    ReassignableTopicResponse {
        name: name.into(),
        partitions: partitions.collect(),
    }
}

/// Builds a topic's response in which every requested partition has the error `code`.
fn failed(topic: &ReassignableTopic, code: ErrorCode) -> ReassignableTopicResponse {
    let partitions = topic.partitions.iter();
    let partitions = partitions.map(|partition| ReassignablePartitionResponse {
        partition_index: partition.partition_index,
        error_code: code.code(),
        error_message: None,
    });
    ReassignableTopicResponse {
        name: topic.name.clone(),
        partitions: partitions.collect(),
    }
}
