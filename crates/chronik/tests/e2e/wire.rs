//! Protocol helpers that several tests share: raw frames, and requests that create a topic and produce and fetch
//! records.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use bytes::Bytes;
use chronik_client::Connection;
use chronik_protocol::generated as m;
use chronik_protocol::{BatchBuilder, BatchHeader, BatchIter, Codec, ProducerStamp, RecordIter};

/// How long a socket read waits for data before it fails, which fails the test.
pub(crate) const READ_MAX: Duration = Duration::from_secs(60);

/// Frames a request for the wire: its size, followed by `body`.
pub(crate) fn frame(body: &[u8]) -> Vec<u8> {
    let mut frame = i32::try_from(body.len()).unwrap().to_be_bytes().to_vec();
    frame.extend_from_slice(body);
    frame
}

/// A request header (v1) with correlation id 7 and no client id.
pub(crate) fn header(api: i16, version: i16) -> Vec<u8> {
    let mut header = api.to_be_bytes().to_vec();
    header.extend_from_slice(&version.to_be_bytes());
    header.extend_from_slice(&7_i32.to_be_bytes());
    header.extend_from_slice(&(-1_i16).to_be_bytes());
    header
}

/// Opens a blocking connection.
pub(crate) fn connect(address: &str) -> TcpStream {
    let socket = TcpStream::connect(address).unwrap();
    socket.set_read_timeout(Some(READ_MAX)).unwrap();
    socket
}

/// Sends bytes and reads until the node closes the connection. Returns what the node sent before that.
pub(crate) fn send(address: &str, bytes: &[u8]) -> Vec<u8> {
    let mut socket = connect(address);
    // The write fails with a broken pipe if the node closes early. The error is ignored, because only the close
    // matters.
    let _ = socket.write_all(bytes);
    let mut response = Vec::new();
    match socket.read_to_end(&mut response) {
        Ok(_) => response,
        Err(error) if error.kind() == std::io::ErrorKind::ConnectionReset => response,
        Err(error) => panic!("the node did not close: {error}"),
    }
}

/// Checks that the node responds to ApiVersions, the first request of every client.
pub(crate) async fn assert_serves(address: &str) {
    let connection = Connection::connect(address).await.unwrap();
    let request = m::ApiVersionsRequest::default();
    connection.call(&request, 0).await.unwrap();
}

/// Creates a topic with one partition.
pub(crate) async fn create_topic(connection: &Connection, name: &str, configs: &[(&str, &str)]) {
    let configs =
        configs.iter().map(
            |(name, value)| m::create_topics_request::CreatableTopicConfig {
                name: (*name).into(),
                value: Some((*value).into()),
            },
        );
    let request = m::CreateTopicsRequest {
        topics: vec![m::create_topics_request::CreatableTopic {
            name: name.into(),
            num_partitions: 1,
            replication_factor: -1,
            configs: configs.collect(),
            ..Default::default()
        }],
        timeout_ms: 30_000,
        ..Default::default()
    };
    let response = connection.call(&request, 7).await.unwrap();
    assert_eq!(response.topics[0].error_code, 0, "{:?}", response.topics[0]);
}

/// Builds a batch of one record without a key.
pub(crate) fn batch(codec: Codec, value: &[u8]) -> Bytes {
    let mut builder = BatchBuilder::new(codec);
    builder.push(recent(), None, Some(value), &[]).unwrap();
    builder.build().unwrap()
}

/// Builds a Produce request for one partition with acks=all.
pub(crate) fn produce_request(topic: &str, partition: i32, records: Bytes) -> m::ProduceRequest {
    m::ProduceRequest {
        acks: -1,
        timeout_ms: 30_000,
        transactional_id: None,
        topic_data: vec![m::produce_request::TopicProduceData {
            name: topic.into(),
            partition_data: vec![m::produce_request::PartitionProduceData {
                index: partition,
                records: Some(records),
            }],
            ..Default::default()
        }],
    }
}

/// Builds a transactional Produce request for partition 0, with one record whose value has `bytes` bytes.
pub(crate) fn transactional_request(
    transactional_id: &str,
    (producer_id, producer_epoch): (i64, i16),
    base_sequence: i32,
    topic: &str,
    bytes: usize,
) -> m::ProduceRequest {
    let mut builder = BatchBuilder::new(Codec::None).producer(ProducerStamp {
        producer_id,
        producer_epoch,
        base_sequence,
    });
    let value = vec![7; bytes];
    builder.push(recent(), None, Some(&value), &[]).unwrap();
    m::ProduceRequest {
        transactional_id: Some(transactional_id.into()),
        ..produce_request(topic, 0, builder.transactional().build().unwrap())
    }
}

/// Produces to partition 0 with acks=all. Returns the error code and the base offset, or `None` if there is no
/// response.
pub(crate) async fn produce(
    connection: &Connection,
    topic: &str,
    records: Bytes,
) -> Option<(i16, i64)> {
    let request = produce_request(topic, 0, records);
    let response = connection.call(&request, 9).await.ok()?;
    let result = &response.responses[0].partition_responses[0];
    Some((result.error_code, result.base_offset))
}

/// Builds a Fetch request for at most `max_bytes` of partition 0.
pub(crate) fn fetch_request(topic: &str, offset: i64, max_bytes: i32) -> m::FetchRequest {
    m::FetchRequest {
        max_bytes,
        session_epoch: -1,
        topics: vec![m::fetch_request::FetchTopic {
            topic: topic.into(),
            partitions: vec![m::fetch_request::FetchPartition {
                fetch_offset: offset,
                partition_max_bytes: max_bytes,
                ..Default::default()
            }],
            ..Default::default()
        }],
        ..Default::default()
    }
}

/// Reads all records of partition 0 in order, as (offset, value).
pub(crate) async fn read_all(connection: &Connection, topic: &str) -> Vec<(i64, Vec<u8>)> {
    read_partition(connection, topic, 0).await
}

/// Reads the records of a partition up to this node's high watermark, as (offset, value).
pub(crate) async fn read_partition(
    connection: &Connection,
    topic: &str,
    partition: i32,
) -> Vec<(i64, Vec<u8>)> {
    let mut values = Vec::new();
    for (_, batch) in read_batches(connection, topic, partition).await {
        for record in RecordIter::new(&batch, 1 << 20).unwrap() {
            let record = record.unwrap();
            values.push((record.offset, record.value.unwrap().to_vec()));
        }
    }
    values
}

/// Reads the batches of a partition up to this node's high watermark, exactly as they are stored.
pub(crate) async fn read_batches(
    connection: &Connection,
    topic: &str,
    partition: i32,
) -> Vec<(BatchHeader, Bytes)> {
    let mut batches: Vec<(BatchHeader, Bytes)> = Vec::new();
    loop {
        let offset = batches.last().map_or(0, |(last, _)| last.next_offset());
        let mut request = fetch_request(topic, offset, 1 << 20);
        request.topics[0].partitions[0].partition = partition;
        let response = connection.call(&request, 11).await.unwrap();
        let data = &response.responses[0].partitions[0];
        assert_eq!(data.error_code, 0);
        let records = data.records.clone().unwrap_or_default();
        if records.is_empty() {
            assert_eq!(
                offset, data.high_watermark,
                "a gap below the high watermark"
            );
            return batches;
        }
        for batch in BatchIter::new(&records) {
            let (position, header) = batch.unwrap();
            let bytes = records.slice(position..position + header.size());
            assert!(
                header.checksum_matches(&bytes),
                "{topic}-{partition}: {header:?}"
            );
            batches.push((header, bytes));
        }
    }
}

/// A request to delete the first record of each of these partitions.
pub(crate) fn delete_request(
    partitions: &[(&str, i32)],
    timeout_ms: i32,
) -> m::DeleteRecordsRequest {
    use m::delete_records_request::{DeleteRecordsPartition, DeleteRecordsTopic};
    let topics = partitions.iter().map(|(topic, partition)| {
        let partition = DeleteRecordsPartition {
            partition_index: *partition,
            offset: 1,
        };
        DeleteRecordsTopic {
            name: (*topic).into(),
            partitions: vec![partition],
        }
    });
    m::DeleteRecordsRequest {
        topics: topics.collect(),
        timeout_ms,
    }
}

/// Returns each partition's error code and low watermark.
pub(crate) fn deleted(response: &m::DeleteRecordsResponse) -> Vec<(i16, i64)> {
    let partitions = response.topics.iter().flat_map(|topic| &topic.partitions);
    partitions
        .map(|partition| (partition.error_code, partition.low_watermark))
        .collect()
}

/// Returns the current time, so that retention does not delete a record with this timestamp.
pub(crate) fn recent() -> i64 {
    chronik_io::Clock::real().wall().as_millis()
}

/// A WriteTxnMarkers request for one partition and a producer's id and epoch.
pub(crate) fn marker_request(
    topic: &str,
    partition: i32,
    (producer_id, producer_epoch): (i64, i16),
    commits: bool,
) -> m::WriteTxnMarkersRequest {
    let marker = m::write_txn_markers_request::WritableTxnMarker {
        producer_id,
        producer_epoch,
        transaction_result: commits,
        topics: vec![m::write_txn_markers_request::WritableTxnMarkerTopic {
            name: topic.into(),
            partition_indexes: vec![partition],
        }],
        coordinator_epoch: -1,
        ..Default::default()
    };
    m::WriteTxnMarkersRequest {
        markers: vec![marker],
    }
}

/// A TxnOffsetCommit request for partition 0 of a topic, from a client that is not a member of the group.
pub(crate) fn txn_offset_request(
    transactional_id: &str,
    (producer_id, producer_epoch): (i64, i16),
    group: &str,
    (topic, offset): (&str, i64),
) -> m::TxnOffsetCommitRequest {
    let partition = m::txn_offset_commit_request::TxnOffsetCommitRequestPartition {
        committed_offset: offset,
        ..Default::default()
    };
    m::TxnOffsetCommitRequest {
        transactional_id: transactional_id.into(),
        group_id: group.into(),
        producer_id,
        producer_epoch,
        topics: vec![m::txn_offset_commit_request::TxnOffsetCommitRequestTopic {
            name: topic.into(),
            partitions: vec![partition],
            ..Default::default()
        }],
        ..Default::default()
    }
}

/// Builds a Fetch request for the first `count` partitions, from offset 0.
pub(crate) fn fetch_partitions(topic: &str, count: i32, max_bytes: i32) -> m::FetchRequest {
    let mut request = fetch_request(topic, 0, max_bytes);
    let first = request.topics[0].partitions[0].clone();
    request.topics[0].partitions = (0..count)
        .map(|partition| m::fetch_request::FetchPartition { partition, ..first })
        .collect();
    request
}
