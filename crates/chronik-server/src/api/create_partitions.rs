//! CreatePartitions: v0-v3. Raises a topic's number of partitions.

use std::ops::RangeInclusive;

use chronik_controller::ItemResult;
use chronik_controller::acl::AclOperation;
use chronik_protocol::generated::create_partitions_request::{
    CreatePartitionsRequest, CreatePartitionsTopic,
};
use chronik_protocol::generated::create_partitions_response::{
    CreatePartitionsResponse, CreatePartitionsTopicResult,
};
use chronik_types::NodeId;

use super::create_topics::{all_failed, split_denied};
use super::{Access, Context, Handled, Handler, message};

pub(super) struct CreatePartitions;

impl Handler for CreatePartitions {
    type Request = CreatePartitionsRequest;
    const VERSIONS: RangeInclusive<i16> = 0..=3;
    const ACCESS: Access<CreatePartitionsRequest> = Access::topics(AclOperation::Alter);

    async fn handle(
        context: Context,
        request: CreatePartitionsRequest,
    ) -> Handled<CreatePartitionsResponse> {
        let (allowed, mut results) = split_denied(&context, &request.topics, |topic| &topic.name);
        if !allowed.is_empty() {
            let create = chronik_controller::CreatePartitions {
                topics: allowed.iter().copied().map(read).collect(),
                validate_only: request.validate_only,
            };
            results.extend(
                match context
                    .submit_within_quota(create, request.timeout_ms)
                    .await
                {
                    Ok(results) => results,
                    Err(error) => all_failed(allowed.iter().map(|topic| &topic.name), &error),
                },
            );
        }
        CreatePartitionsResponse {
            results: results.into_iter().map(respond).collect(),
            ..CreatePartitionsResponse::default()
        }
        .into()
    }
}

fn read(topic: &CreatePartitionsTopic) -> chronik_controller::CreatePartitionsTopic {
    chronik_controller::CreatePartitionsTopic {
        name: topic.name.to_string(),
        count: topic.count,
        assignments: topic.assignments.as_ref().map(|assignments| {
            assignments
                .iter()
                .map(|replicas| {
                    replicas
                        .broker_ids
                        .iter()
                        .map(|id| NodeId::new(*id))
                        .collect()
                })
                .collect()
        }),
    }
}

fn respond((name, result): (String, ItemResult<()>)) -> CreatePartitionsTopicResult {
    let mut response = CreatePartitionsTopicResult {
        name: name.into(),
        ..CreatePartitionsTopicResult::default()
    };
    if let Err(error) = result {
        response.error_code = error.code.code();
        response.error_message = message(error.message);
    }
    response
}
