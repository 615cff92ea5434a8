//! ElectLeaders: v0-v2. Triggers preferred or unclean leader elections (KIP-460).
//!
//! Behaviour: a null topic list means every partition, and the response then omits the partitions that need no
//! election. Election type 0 (preferred) elects the preferred replica if it is in sync. Type 1 (unclean) applies to a
//! partition without a leader, and elects the running replica that has the most records. A request for many partitions
//! is sent to the controller in parts. Version notes: v0 supports only type 0; v1 adds a top-level error.

use std::ops::RangeInclusive;

use chronik_controller::acl::AclOperation;
use chronik_controller::{ApiError, ElectionType, MAX_RECORDS_PER_USER_REQUEST};
use chronik_protocol::generated::elect_leaders_request::{ElectLeadersRequest, TopicPartitions};
use chronik_protocol::generated::elect_leaders_response::{
    ElectLeadersResponse, PartitionResult, ReplicaElectionResult,
};
use chronik_types::{ErrorCode, PartitionId};

use super::{Access, Context, Handled, Handler, message};

/// The maximum number of error messages in one response; further partitions get only the code.
const TEXTS_MAX: usize = 10_000;

/// The partitions of one request to the controller, grouped by topic.
type Part = Vec<(String, Vec<PartitionId>)>;

pub(super) struct ElectLeaders;

impl Handler for ElectLeaders {
    type Request = ElectLeadersRequest;
    const VERSIONS: RangeInclusive<i16> = 0..=2;
    const ACCESS: Access<ElectLeadersRequest> =
        Access::cluster(AclOperation::Alter, |context, request, error| {
            failed(context, request, &error)
        });

    async fn handle(
        context: Context,
        request: ElectLeadersRequest,
    ) -> Handled<ElectLeadersResponse> {
        let result = match request.election_type {
            0 => submit(&context, ElectionType::Preferred, &request).await,
            1 => submit(&context, ElectionType::Unclean, &request).await,
            unknown => Err(ApiError::new(
                ErrorCode::InvalidRequest,
                format!("Unknown election type {unknown}"),
            )),
        };
        match result {
            Ok(results) => ElectLeadersResponse {
                replica_election_results: results,
                ..ElectLeadersResponse::default()
            },
            Err(error) => failed(&context, &request, &error),
        }
        .into()
    }
}

async fn submit(
    context: &Context,
    kind: ElectionType,
    request: &ElectLeadersRequest,
) -> Result<Vec<ReplicaElectionResult>, ApiError> {
    let clock = &context.node.env.clock;
    let began = clock.now();
    let parts: Vec<Option<Part>> = match &request.topic_partitions {
        Some(topics) => split(topics).into_iter().map(Some).collect(),
        None => vec![None],
    };
    let mut results: Vec<ReplicaElectionResult> = Vec::new();
    let mut texts = 0;
    for topics in parts {
        let log_ends = match kind {
            ElectionType::Preferred => None,
            ElectionType::Unclean => Some(Box::pin(context.node.log_ends(topics.as_deref())).await),
        };
        let elections = chronik_controller::ElectLeaders {
            kind,
            topics,
            log_ends,
        };
        let spent_ms = i32::try_from(clock.now().since(began).as_millis()).unwrap_or(i32::MAX);
        let timeout_ms = request.timeout_ms.saturating_sub(spent_ms);
        let part = context.submit(elections, timeout_ms).await??;
        for (name, partitions) in part {
            let partitions = partitions.into_iter().map(|(id, result)| {
                let error = result.err().unwrap_or(ApiError::bare(ErrorCode::None));
                texts += usize::from(error.message.is_some());
                PartitionResult {
                    partition_id: id.get(),
                    error_code: error.code.code(),
                    error_message: message(error.message.filter(|_| texts <= TEXTS_MAX)),
                }
            });
            match results.last_mut() {
                Some(last) if *last.topic == *name => last.partition_result.extend(partitions),
                _ => results.push(ReplicaElectionResult {
                    topic: name.into(),
                    partition_result: partitions.collect(),
                }),
            }
        }
    }
    Ok(results)
}

/// Splits the partitions, in order, into parts that are each small enough for one request to the controller.
fn split(topics: &[TopicPartitions]) -> Vec<Part> {
    let mut parts = Vec::new();
    let mut part = Part::new();
    let mut count = 0;
    for topic in topics {
        if topic.partitions.is_empty() {
            part.push((topic.topic.to_string(), Vec::new()));
        }
        for chunk in topic.partitions.chunks(MAX_RECORDS_PER_USER_REQUEST) {
            if count + chunk.len() > MAX_RECORDS_PER_USER_REQUEST {
                parts.push(std::mem::take(&mut part));
                count = 0;
            }
            count += chunk.len();
            let partitions = chunk.iter().copied().map(PartitionId::new);
            part.push((topic.topic.to_string(), partitions.collect()));
        }
    }
    parts.push(part);
    parts
}

/// Gives the top-level error to every requested partition too. The message is included only if there are at most
/// `TEXTS_MAX` partitions.
fn failed(
    context: &Context,
    request: &ElectLeadersRequest,
    error: &ApiError,
) -> ElectLeadersResponse {
    let topics = request.topic_partitions.as_deref().unwrap_or_default();
    let requested: usize = topics.iter().map(|topic| topic.partitions.len()).sum();
    let text = message(error.message.clone()).filter(|_| requested <= TEXTS_MAX);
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
        error_code: if context.version == 0 {
            0
        } else {
            error.code.code()
        },
        replica_election_results: topics.iter().map(topic).collect(),
        ..ElectLeadersResponse::default()
    }
}
