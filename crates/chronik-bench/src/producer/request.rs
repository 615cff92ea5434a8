//! One Produce request with a batch for each of several partitions, and the result of each batch.

use chronik_client::{Acks, ClientError, Connection};
use chronik_io::task::BoxFuture;
use chronik_protocol::ApiKey;
use chronik_protocol::generated::produce_request::{PartitionProduceData, TopicProduceData};
use chronik_protocol::generated::{ApiVersionsRequest, ProduceRequest, ProduceResponse};
use chronik_types::ErrorCode;

use super::partition::Batch;
use crate::run::Context;

/// The last Produce version that identifies a topic by its name.
const VERSION_MAX: i16 = 12;

/// Each batch of a request, with its base offset if the broker returned one.
pub(super) type Results = Vec<(Batch, Result<Option<i64>, ClientError>)>;

/// Sends the request at once; the future waits for the response.
pub(super) fn send(
    context: &Context,
    connection: &Connection,
    batches: Vec<Batch>,
) -> BoxFuture<'static, Results> {
    let response = transmit(context, connection, &batches);
    Box::pin(async move {
        let response = match response {
            Ok(response) => response.await,
            Err(error) => Err(error),
        };
        let with_result = |(position, batch): (usize, Batch)| {
            let result = match &response {
                Ok(Some(response)) => result_of(response, position, batch.partition as i32),
                Ok(None) => Ok(None),
                Err(error) => Err(error.clone()),
            };
            (batch, result)
        };
        batches.into_iter().enumerate().map(with_result).collect()
    })
}

type Response = BoxFuture<'static, Result<Option<ProduceResponse>, ClientError>>;

fn transmit(
    context: &Context,
    connection: &Connection,
    batches: &[Batch],
) -> Result<Response, ClientError> {
    let data = |batch: &Batch| PartitionProduceData {
        index: batch.partition as i32,
        records: Some(batch.bytes.clone()),
    };
    let options = &context.options;
    // The broker's timeout is shorter than the client's, so that the broker times out first.
    let timeout = options.request_timeout * 4 / 5;
    let request = ProduceRequest {
        transactional_id: None,
        acks: match options.acks {
            Acks::None => 0,
            Acks::Leader => 1,
            Acks::All => -1,
        },
        timeout_ms: i32::try_from(timeout.as_millis()).unwrap_or(i32::MAX),
        topic_data: vec![TopicProduceData {
            name: context.target.topic.as_str().into(),
            partition_data: batches.iter().map(data).collect(),
            ..TopicProduceData::default()
        }],
    };
    let version = connection.pick_at_most(ApiKey::Produce, VERSION_MAX)?;
    if options.acks != Acks::None {
        let response = connection.send(&request, version);
        return Ok(Box::pin(async move { response.await.map(Some) }));
    }
    // With acks=0 there is no response, so an ApiVersions request follows. A broker reads a connection in order, so the
    // ApiVersions response shows that the Produce request was received. It also provides backpressure.
    connection.send_oneway(&request, version)?;
    let received = connection.send(&ApiVersionsRequest::default(), 0);
    Ok(Box::pin(async move { received.await.map(|_| None) }))
}

fn result_of(
    response: &ProduceResponse,
    position: usize,
    partition: i32,
) -> Result<Option<i64>, ClientError> {
    let topic = response.responses.first();
    let results = topic.map_or(&[][..], |topic| &topic.partition_responses);
    // Kafka's response need not list the partitions in request order, so the others are searched if the expected
    // position does not match.
    let mut candidates = results.get(position).into_iter().chain(results);
    let subject = || format!("partition {partition}");
    let Some(result) = candidates.find(|result| result.index == partition) else {
        return Err(ClientError::Incomplete {
            api: ApiKey::Produce,
            subject: subject(),
        });
    };
    let written = [ErrorCode::None, ErrorCode::DuplicateSequenceNumber].map(ErrorCode::code);
    if !written.contains(&result.error_code) {
        let message = result.error_message.as_deref();
        ClientError::check(ApiKey::Produce, &subject(), result.error_code, message)?;
    }
    Ok((result.base_offset >= 0).then_some(result.base_offset))
}
