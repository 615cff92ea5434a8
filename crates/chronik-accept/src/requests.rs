//! Single requests over one connection, for parts that time one request or wait for a node.
//!
//! Absent: loads (`bench.rs`).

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

/// Versions that name topics by their names.
const CREATE_TOPICS: i16 = 7;
pub(crate) const PRODUCE: i16 = 9;
pub(crate) const FETCH: i16 = 11;

/// Between two attempts of a client that waits for a node to come up.
pub(crate) const PAUSE: Duration = Duration::from_millis(1);
/// And how long it does that.
pub(crate) const GIVE_UP: Duration = Duration::from_secs(60);

/// Connects as soon as a node that began to start at `begun` lets it: tries after every [`PAUSE`].
pub(crate) async fn connect_early(address: &str, begun: Instant) -> Result<Connection, Failure> {
    loop {
        match Connection::connect(address).await {
            Ok(connection) => return Ok(connection),
            Err(error) if begun.elapsed() > GIVE_UP => return Err(error.into()),
            Err(_) => tokio::time::sleep(PAUSE).await,
        }
    }
}

/// A request for one topic with defaults; -1 replicas are as many as the node makes by itself.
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

/// A topic whose partitions are all on these nodes, each of which must have a record.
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

/// Makes a topic. A node that listens already but has no controller yet says so, with codes that a
/// client tries again: this one does after every [`PAUSE`].
pub(crate) async fn create_topic(
    connection: &Connection,
    name: &str,
    partitions: i32,
) -> Result<(), Failure> {
    let request = create_request(name, partitions, -1);
    create(connection, &request, ErrorCode::is_retriable).await
}

/// The same with three replicas, for which the other nodes may still be missing.
pub(crate) async fn create_replicated(
    connection: &Connection,
    name: &str,
    partitions: i32,
) -> Result<(), Failure> {
    let request = create_request(name, partitions, 3);
    let passes =
        |code: ErrorCode| code.is_retriable() || code == ErrorCode::InvalidReplicationFactor;
    create(connection, &request, passes).await
}

/// Sends a request for one topic until its error code is not one that `passes`.
pub(crate) async fn create(
    connection: &Connection,
    request: &m::CreateTopicsRequest,
    passes: impl Fn(ErrorCode) -> bool,
) -> Result<(), Failure> {
    let begun = Instant::now();
    loop {
        let response = connection.call(request, CREATE_TOPICS).await?;
        let code = response.topics.first().map(|topic| topic.error_code);
        let error = code.and_then(ErrorCode::from_code);
        if !error.is_some_and(&passes) || begun.elapsed() > GIVE_UP {
            return expect_none("CreateTopics", code.into_iter());
        }
        tokio::time::sleep(PAUSE).await;
    }
}

/// A request for the metadata of one topic, which it does not create.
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

/// A produce request with acks=all of one batch.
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

/// One answer for one batch, without an error.
pub(crate) fn check_produced(response: &m::ProduceResponse) -> Result<(), Failure> {
    let partitions = response
        .responses
        .iter()
        .flat_map(|t| &t.partition_responses);
    expect_none("Produce", partitions.map(|p| p.error_code))
}

/// A batch of one record of `bytes`.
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

/// As [`fetch_request`], of any partition, from any offset.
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

/// No error code anywhere in an answer.
pub(crate) fn expect_no_errors<T: Response>(response: &T) -> Result<(), Failure> {
    let mut errors = Vec::new();
    response.visit_errors(&mut |code| errors.extend((code != 0).then_some(code)));
    let Some(first) = errors.first() else {
        return Ok(());
    };
    let name = ErrorCode::from_code(*first).map_or("unknown", ErrorCode::name);
    let (api, count) = (T::KEY, errors.len());
    Err(Failure::new(format!(
        "{api} is answered with {count} errors, {name} first"
    )))
}

/// Exactly one answer, and no error in it.
fn expect_none(api: &str, codes: impl Iterator<Item = i16>) -> Result<(), Failure> {
    let codes: Vec<i16> = codes.collect();
    match codes == [0] {
        true => Ok(()),
        false => Err(Failure::new(format!("{api} is answered with {codes:?}"))),
    }
}
