//! ElectLeaders: v0-v2. An operator asks for other leaders (KIP-460).
//!
//! Behaviour: null topics mean every partition, and the answer then leaves out those that need no
//! election. Type 0 wants the preferred replica where that is in sync, type 1 anybody where nobody
//! leads.
//! Version notes: v0 knows type 0 alone; v1 has an error of its own beside those of partitions.

use std::ops::RangeInclusive;

use chronik_controller::{ApiError, ControllerRequest, ControllerResponse, ElectionType};
use chronik_protocol::generated::elect_leaders_request::{ElectLeadersRequest, TopicPartitions};
use chronik_protocol::generated::elect_leaders_response::{
    ElectLeadersResponse, PartitionResult, ReplicaElectionResult,
};
use chronik_types::{ErrorCode, PartitionId};

use super::{Context, Handled, Handler, message};

pub(super) struct ElectLeaders;

impl Handler for ElectLeaders {
    type Request = ElectLeadersRequest;
    const VERSIONS: RangeInclusive<i16> = 0..=2;

    async fn handle(
        context: Context,
        request: ElectLeadersRequest,
    ) -> Handled<ElectLeadersResponse> {
        let topics = request.topic_partitions.as_deref();
        let result = match request.election_type {
            0 => submit(&context, ElectionType::Preferred, &request).await,
            1 => submit(&context, ElectionType::Unclean, &request).await,
            unknown => Err(ApiError::new(
                ErrorCode::InvalidRequest,
                format!("Unknown election type {unknown}"),
            )),
        };
        let mut response = match result {
            Ok(results) => ElectLeadersResponse {
                replica_election_results: results,
                ..ElectLeadersResponse::default()
            },
            Err(error) => failed(topics.unwrap_or_default(), &error),
        };
        if context.version == 0 {
            response.error_code = 0;
        }
        response.into()
    }
}

async fn submit(
    context: &Context,
    kind: ElectionType,
    request: &ElectLeadersRequest,
) -> Result<Vec<ReplicaElectionResult>, ApiError> {
    let read = |topic: &TopicPartitions| {
        let partitions = topic.partitions.iter().copied().map(PartitionId::new);
        (topic.topic.to_string(), partitions.collect())
    };
    let asked = request.topic_partitions.as_ref();
    let elections = ControllerRequest::ElectLeaders(chronik_controller::ElectLeaders {
        kind,
        topics: asked.map(|topics| topics.iter().map(read).collect()),
    });
    let results = match context.node.submit(elections, request.timeout_ms).await? {
        ControllerResponse::ElectLeaders(results) => results?,
        _ => unreachable!("the controller's response has the type of its request"),
    };
    let result = |(id, result): (PartitionId, Result<(), ApiError>)| {
        let error = result.err().unwrap_or(ApiError::bare(ErrorCode::None));
        PartitionResult {
            partition_id: id.get(),
            error_code: error.code.code(),
            error_message: message(error.message),
        }
    };
    let topic = |(name, partitions): (String, Vec<_>)| ReplicaElectionResult {
        topic: name.into(),
        partition_result: partitions.into_iter().map(result).collect(),
    };
    Ok(results.into_iter().map(topic).collect())
}

/// Every partition that was asked for has the error too, and the text while that is no burden.
fn failed(topics: &[TopicPartitions], error: &ApiError) -> ElectLeadersResponse {
    const TEXTS_MAX: usize = 10_000;
    let asked: usize = topics.iter().map(|topic| topic.partitions.len()).sum();
    let text = message(error.message.clone()).filter(|_| asked <= TEXTS_MAX);
    let result = |id: &i32| PartitionResult {
        partition_id: *id,
        error_code: error.code.code(),
        error_message: text.clone(),
    };
    let topic = |topic: &TopicPartitions| ReplicaElectionResult {
        topic: topic.topic.clone(),
        partition_result: topic.partitions.iter().map(result).collect(),
    };
    ElectLeadersResponse {
        error_code: error.code.code(),
        replica_election_results: topics.iter().map(topic).collect(),
        ..ElectLeadersResponse::default()
    }
}
