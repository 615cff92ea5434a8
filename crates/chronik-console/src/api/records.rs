//! Records: scanning a topic, exporting and copying the matches, producing one record, and the jobs of share groups.

mod content;
mod copy;
mod decoding;
mod export;
mod jobs;
mod lane;
mod part;
mod scanner;
mod transactions;

use std::collections::BTreeMap;
use std::time::Duration;

use axum::http::StatusCode;
use chronik_client::{ClientError, IfMissing, Producer, ProducerOptions, ProducerRecord};
use chronik_copy::Partitioner;
use chronik_protocol::RecordHeader;
use chronik_records::{Encoding, SearchIn};
use chronik_types::PartitionId;
use serde::Deserialize;
use serde_json::json;

use self::content::Payload;
pub(super) use self::copy::copy;
pub(super) use self::export::export;
pub(super) use self::jobs::{discard_jobs, list_jobs, retry_jobs};
use self::lane::{Direction, Found, Lane};
use self::part::Part;
use self::scanner::Scanner;
use super::{Call, Outcome, bodies, respond};
use crate::cluster::{Position, Topics, Unavailable};
use crate::error::ApiError;

#[derive(Deserialize, Default)]
#[serde(deny_unknown_fields, default)]
struct Scan {
    /// The topic's id in an earlier response. The scan fails if the topic has been created again since.
    topic_id: Option<String>,
    direction: Direction,
    /// The offset ranges to scan. `None` scans all partitions completely.
    ranges: Option<Vec<Range>>,
    /// Each range begins no earlier than the partition's first record at or after this time.
    time_ms: Option<i64>,
    limit: Option<usize>,
    /// How many offsets to read from each partition in the first round of fetches. A scan normally starts with few
    /// offsets and grows; a continued scan sets this to resume at the size that it had reached.
    window: Option<u32>,
    search: String,
    search_in: SearchIn,
    filter: String,
    /// The time that relative times in the filter refer to. The client sends it back with each page request, so that
    /// all pages of a scan use the same time.
    now_ms: Option<i64>,
    columns: String,
    key_format: Encoding,
    value_format: Encoding,
    read_committed: bool,
    /// Whether keys, values and headers are returned in full instead of truncated.
    full: bool,
    /// Whether to use the small time and byte budget of a live tail.
    quick: bool,
}

#[derive(Deserialize, Clone, Copy)]
#[serde(deny_unknown_fields)]
struct Range {
    partition: i32,
    start: Option<i64>,
    /// The exclusive end offset.
    end: Option<i64>,
}

pub(super) async fn scan(call: &Call) -> Outcome {
    let request: Scan = call.body()?;
    if request.full && request.direction == Direction::Backward {
        return Err(ApiError::invalid("`full` needs the direction `forward`"));
    }
    let mut scanner = Scanner::for_list(call, &request).await?;
    let records = scanner
        .run(false)
        .await?
        .into_iter()
        .filter_map(Found::into_json);
    let mut records: Vec<_> = records.collect();
    decoding::add_links(call, &mut records).await;
    respond(bodies::Scan {
        coverage: scanner.coverage(),
        records,
        columns: scanner.columns.names(),
    })
}

/// Creates the scan state (a [`Lane`]) for each requested range, clamped to the partition's start and end offsets. Also
/// returns the topic's partition count and its id.
async fn lanes(call: &Call, request: &Scan) -> Result<(Vec<Lane>, usize, String), ApiError> {
    let name = &call.topic;
    let cluster = &call.cluster;
    let mut topic = cluster.client.topic(name, IfMissing::Fail).await?;
    let count = topic.partitions.len();
    let topic_id = topic.id.map(|id| id.to_string()).unwrap_or_default();
    if request
        .topic_id
        .as_ref()
        .is_some_and(|asked| *asked != topic_id)
    {
        let text = ClientError::TopicReplaced(name.clone()).to_string();
        return Err(ApiError::new(StatusCode::CONFLICT, "TOPIC_REPLACED", text));
    }
    let mut ranges = BTreeMap::new();
    for range in request.ranges.iter().flatten() {
        let id = PartitionId::new(range.partition);
        if !topic.partitions.contains_key(&id) {
            let text = format!("the topic has no partition {id}; it has {count}, numbered from 0");
            return Err(ApiError::invalid(text));
        }
        if ranges.insert(id, (range.start, range.end)).is_some() {
            return Err(ApiError::invalid(format!("partition {id} has two ranges")));
        }
    }
    if request.ranges.is_none() {
        ranges.extend(topic.partitions.keys().map(|id| (*id, (None, None))));
    }
    topic.partitions.retain(|id, _| ranges.contains_key(id));
    let topics = Topics::from([(name.clone(), topic)]);
    let unavailable = &mut Unavailable::default();
    let starts = cluster
        .client
        .offsets_of_all(&topics, Position::Start, unavailable)
        .await;
    // A last stable offset below an end offset that was read before it proves that a transaction is open.
    let mut open_ends = BTreeMap::new();
    if request.read_committed {
        let ends = cluster
            .client
            .offsets_of_all(&topics, Position::End, unavailable);
        open_ends = ends.await;
    }
    // The last stable offsets are read before the end offsets, so that they never exceed the end offsets.
    let stable = cluster
        .client
        .offsets_of_all(&topics, Position::LastStable, unavailable)
        .await;
    let ends = if request.read_committed {
        stable.clone()
    } else {
        cluster
            .client
            .offsets_of_all(&topics, Position::End, unavailable)
            .await
    };
    let firsts = match request.time_ms {
        Some(ms) => {
            cluster
                .client
                .offsets_of_all(&topics, Position::Time(ms), unavailable)
                .await
        }
        None => BTreeMap::new(),
    };
    let lanes = ranges.into_iter().map(|(id, (start, end))| {
        let partition_key = (name.clone(), id);
        let bounds = || {
            let log = *starts.get(&partition_key)?..*ends.get(&partition_key)?;
            let first = match request.time_ms {
                Some(_) => firsts
                    .get(&partition_key)
                    .map(|at| if *at < 0 { log.end } else { *at })?,
                None => return Some((log, start)),
            };
            Some((log, start.max(Some(first))))
        };
        match bounds().zip(stable.get(&partition_key)) {
            Some(((log, start), stable)) => {
                let mut lane = Lane::new(id, request.direction, log, start, end)
                    .with_last_stable_offset(*stable);
                lane.ends_at_open_transaction = request.read_committed
                    && end.is_none_or(|end| end > *stable)
                    && open_ends
                        .get(&partition_key)
                        .is_some_and(|high| high > stable);
                lane
            }
            None => Lane::unavailable(id, request.direction),
        }
    });
    Ok((lanes.collect(), count, topic_id))
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct NewRecord {
    partition: Option<i32>,
    key: Option<Part>,
    value: Option<Part>,
    #[serde(default)]
    headers: Vec<NewHeader>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct NewHeader {
    key: Payload,
    value: Option<Payload>,
}

pub(super) async fn produce(call: &Call) -> Outcome {
    let new: NewRecord = call.body()?;
    let mut headers = Vec::new();
    for header in new.headers {
        headers.push(RecordHeader {
            key: header.key.into_bytes()?,
            value: header.value.map(Payload::into_bytes).transpose()?,
        });
    }
    let record = ProducerRecord {
        timestamp: call.clock.wall(),
        key: part::encode(call, "key", new.key).await?,
        value: part::encode(call, "value", new.value).await?,
        headers,
    };
    let options = ProducerOptions {
        delivery_timeout: Duration::from_secs(10),
        ..ProducerOptions::default()
    };
    let producer = Producer::new(call.cluster.client.clone(), options).await?;
    let partition = match (new.partition, &record.key) {
        (None, Some(key)) => Some(partition_of(call, key).await?),
        (partition, _) => partition.map(PartitionId::new),
    };
    let delivery = producer.send(&call.topic, partition, record).await?;
    let delivered = delivery.await.map_err(|error| {
        let mut failure = ApiError::from(error.cause);
        if error.maybe_written {
            failure.message += "; the record may still have been written";
        }
        failure
    })?;
    Ok(json!({
        "partition": delivered.partition.get(),
        "offset": delivered.offset.map(|offset| offset.get()),
    }))
}

/// Chooses the partition of a key as the topic's other producers do.
async fn partition_of(call: &Call, key: &[u8]) -> Result<PartitionId, ApiError> {
    let client = &call.cluster.client;
    let topic = client.topic(&call.topic, IfMissing::Fail).await?;
    let partitioner = Box::pin(Partitioner::of_topic(client, &call.topic, &topic)).await;
    Ok(partitioner
        .map_err(|cause| ApiError::invalid(format!("{cause}; choose a partition")))?
        .partition(key, topic.partitions.len()))
}
