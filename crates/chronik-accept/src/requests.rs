//! Single requests over one connection, for parts that time one request or wait for a node.
//!
//! Out of scope: loads (`bench.rs`).

use std::time::{Duration, Instant};

use bytes::Bytes;
use chronik_client::Connection;
use chronik_protocol::generated as m;
use chronik_protocol::generated::create_topics_request::{
    CreatableReplicaAssignment, CreatableTopic, CreatableTopicConfig,
};
use chronik_protocol::{BatchBuilder, Codec, Response};
use chronik_types::ErrorCode;
use chronik_verify::content::{content, now};

use crate::Failure;

/// These API versions identify topics by name rather than by id.
const CREATE_TOPICS: i16 = 7;
pub(crate) const PRODUCE: i16 = 9;
pub(crate) const FETCH: i16 = 11;

/// The pause between two attempts of a client that waits for a node to start.
pub(crate) const PAUSE: Duration = Duration::from_millis(1);
/// How long a client keeps retrying before it gives up.
pub(crate) const GIVE_UP: Duration = Duration::from_secs(60);

/// Connects to a node that was launched at `begun`, and retries after every [`PAUSE`] until the node accepts.
pub(crate) async fn connect_early(address: &str, begun: Instant) -> Result<Connection, Failure> {
    loop {
        match Connection::connect(address).await {
            Ok(connection) => return Ok(connection),
            Err(error) if begun.elapsed() > GIVE_UP => return Err(error.into()),
            Err(_) => tokio::time::sleep(PAUSE).await,
        }
    }
}

/// Builds a request for one topic with default configs. If `replicas` is -1, the node uses its default replication
/// factor.
fn create_request(name: &str, partitions: i32, replicas: i16) -> m::CreateTopicsRequest {
    m::CreateTopicsRequest {
        topics: vec![CreatableTopic {
            name: name.into(),
            num_partitions: partitions,
            replication_factor: replicas,
            ..Default::default()
        }],
        timeout_ms: 30_000,
        ..Default::default()
    }
}

/// Describes a topic whose partitions all have these replicas, with `min.insync.replicas` equal to their number.
pub(crate) fn assigned(name: &str, partitions: i32, replicas: &[i32]) -> CreatableTopic {
    let assignment = |partition_index| CreatableReplicaAssignment {
        partition_index,
        broker_ids: replicas.to_vec(),
    };
    CreatableTopic {
        name: name.into(),
        num_partitions: -1,
        replication_factor: -1,
        assignments: (0..partitions).map(assignment).collect(),
        configs: vec![CreatableTopicConfig {
            name: "min.insync.replicas".into(),
            value: Some(replicas.len().to_string().into()),
        }],
    }
}

/// Creates a topic. A node that is listening but has no controller yet returns retriable errors, so the request is
/// retried after every [`PAUSE`].
pub(crate) async fn create_topic(
    connection: &Connection,
    name: &str,
    partitions: i32,
) -> Result<(), Failure> {
    let request = create_request(name, partitions, -1);
    create(connection, &request, ErrorCode::is_retriable).await
}

/// Like [`create_topic`], with three replicas. Also retries INVALID_REPLICATION_FACTOR, because the other nodes may not
/// have registered yet.
pub(crate) async fn create_replicated(
    connection: &Connection,
    name: &str,
    partitions: i32,
) -> Result<(), Failure> {
    let request = create_request(name, partitions, 3);
    let should_retry =
        |code: ErrorCode| code.is_retriable() || code == ErrorCode::InvalidReplicationFactor;
    create(connection, &request, should_retry).await
}

/// Sends a CreateTopics request for one topic, and repeats it while `should_retry` accepts the error code.
pub(crate) async fn create(
    connection: &Connection,
    request: &m::CreateTopicsRequest,
    should_retry: impl Fn(ErrorCode) -> bool,
) -> Result<(), Failure> {
    let begun = Instant::now();
    loop {
        let response = connection.call(request, CREATE_TOPICS).await?;
        let code = response.topics.first().map(|topic| topic.error_code);
        let error = code.and_then(ErrorCode::from_code);
        if !error.is_some_and(&should_retry) || begun.elapsed() > GIVE_UP {
            return expect_none("CreateTopics", code.into_iter());
        }
        tokio::time::sleep(PAUSE).await;
    }
}

/// Builds a Metadata request for one topic, without auto-creation.
pub(crate) fn metadata_request(topic: &str) -> m::MetadataRequest {
    m::MetadataRequest {
        topics: Some(vec![m::metadata_request::MetadataRequestTopic {
            name: Some(topic.into()),
            ..Default::default()
        }]),
        allow_auto_topic_creation: false,
        ..Default::default()
    }
}

/// Builds a produce request for one batch, with acks=all.
pub(crate) fn produce_request(topic: &str, partition: i32, records: Bytes) -> m::ProduceRequest {
    let partition = m::produce_request::PartitionProduceData {
        index: partition,
        records: Some(records),
    };
    m::ProduceRequest {
        acks: -1,
        timeout_ms: 30_000,
        transactional_id: None,
        topic_data: vec![m::produce_request::TopicProduceData {
            name: topic.into(),
            partition_data: vec![partition],
            ..Default::default()
        }],
    }
}

/// Checks that the response has exactly one partition, and no error.
pub(crate) fn check_produced(response: &m::ProduceResponse) -> Result<(), Failure> {
    let partitions = response
        .responses
        .iter()
        .flat_map(|t| &t.partition_responses);
    expect_none("Produce", partitions.map(|p| p.error_code))
}

/// Builds a batch with one record whose value has `bytes` bytes.
pub(crate) fn batch_of_one(number: u64, bytes: usize) -> Result<Bytes, Failure> {
    let failed = |e| Failure::new(format!("cannot encode a batch: {e}"));
    let mut builder = BatchBuilder::new(Codec::None);
    let value = content(0, number, bytes);
    builder
        .push(now().as_millis(), None, Some(&value), &[])
        .map_err(failed)?;
    builder.build().map_err(failed)
}

/// A fetch of partition 0 from its beginning that waits up to `max_wait_ms` for one byte.
pub(crate) fn fetch_request(topic: &str, max_wait_ms: i32) -> m::FetchRequest {
    fetch_from(topic, 0, 0, max_wait_ms)
}

/// Like [`fetch_request`], for any partition and offset.
pub(crate) fn fetch_from(
    topic: &str,
    partition: i32,
    fetch_offset: i64,
    max_wait_ms: i32,
) -> m::FetchRequest {
    m::FetchRequest {
        max_wait_ms,
        min_bytes: 1,
        max_bytes: 1 << 20,
        session_epoch: -1,
        topics: vec![m::fetch_request::FetchTopic {
            topic: topic.into(),
            partitions: vec![m::fetch_request::FetchPartition {
                partition,
                fetch_offset,
                partition_max_bytes: 1 << 20,
                ..Default::default()
            }],
            ..Default::default()
        }],
        ..Default::default()
    }
}

/// Checks that a response contains no error code at any level.
pub(crate) fn expect_no_errors<T: Response>(response: &T) -> Result<(), Failure> {
    let mut errors = Vec::new();
    response.visit_errors(&mut |code| errors.extend((code != 0).then_some(code)));
    let Some(first) = errors.first() else {
        return Ok(());
    };
    let name = ErrorCode::from_code(*first).map_or("unknown", ErrorCode::name);
    let api = T::KEY;
    let count = errors.len();
    Err(Failure::new(format!(
        "{api} is answered with {count} errors, {name} first"
    )))
}

/// Checks that `codes` has exactly one entry, and that it is no error.
fn expect_none(api: &str, codes: impl Iterator<Item = i16>) -> Result<(), Failure> {
    let codes: Vec<i16> = codes.collect();
    if codes == [0] {
        Ok(())
    } else {
        Err(Failure::new(format!("{api} is answered with {codes:?}")))
    }
}
