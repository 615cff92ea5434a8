//! Sends Fetch, ListOffsets and ImportBatches for many partitions of one leader, without retries.
//!
//! Batches stay as they are on the wire, with markers and aborted records.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use chronik_client::{ClientError, Connection, OffsetSpec};
use chronik_protocol::generated::fetch_request::{FetchPartition, FetchTopic};
use chronik_protocol::generated::fetch_response::PartitionData;
use chronik_protocol::generated::import_batches_request::ImportedPartition;
use chronik_protocol::generated::import_batches_response::ImportResult;
use chronik_protocol::generated::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use chronik_protocol::generated::{FetchRequest, ImportBatchesRequest, ListOffsetsRequest};
use chronik_protocol::{ApiKey, Str};
use chronik_types::{ErrorCode, IsolationLevel, LeaderEpoch, TopicId, Uuid};

use crate::route::{Fault, Partition, Results, Route, Side};

/// The last version of Fetch with topic names, and the first with topic ids.
const FETCH_BY_NAME: i16 = 12;
const FETCH_BY_ID: i16 = 13;
/// How long a leader waits for its followers, or for a remote log.
pub(crate) const SERVER_TIMEOUT_MS: i32 = 15_000;

pub(crate) fn is_out_of_range(error: &ClientError) -> bool {
    error.code() == Some(ErrorCode::OffsetOutOfRange)
}

fn epoch(route: &Route) -> i32 {
    route.leader.epoch.map_or(-1, LeaderEpoch::get)
}

fn is_same_topic<A>(a: &(Route, A), b: &(Route, A)) -> bool {
    a.0.partition.topic.name == b.0.partition.topic.name
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct FetchLimits {
    /// The size limit of the whole response, and of each partition. The first batch may exceed it.
    pub(crate) bytes: i32,
    pub(crate) wait: Duration,
    pub(crate) isolation: IsolationLevel,
}

/// Fetches at these offsets. A partition's result is `None` if the response omits it, as happens under a quota. The
/// leader rejects a mismatched leader epoch and, from Kafka 3.1 on, a mismatched topic id.
pub(crate) async fn fetch(
    connection: &Connection,
    wanted: &[(Route, i64)],
    limits: FetchLimits,
) -> Result<Vec<Result<Option<PartitionData>, ClientError>>, ClientError> {
    fetch_at_most(connection, wanted, limits, limits.bytes).await
}

/// Like [`fetch`], but with a lower size limit for each partition.
pub(crate) async fn fetch_at_most(
    connection: &Connection,
    wanted: &[(Route, i64)],
    limits: FetchLimits,
    partition_bytes: i32,
) -> Result<Vec<Result<Option<PartitionData>, ClientError>>, ClientError> {
    let has_ids = wanted
        .iter()
        .all(|requested| requested.0.leader.topic_id.is_some());
    let newest = if has_ids { FETCH_BY_ID } else { FETCH_BY_NAME };
    let version = connection.pick_at_most(ApiKey::Fetch, newest)?;
    let key = |route: &Route| match route.leader.topic_id.map(TopicId::get) {
        Some(id) if version >= FETCH_BY_ID => (Str::default(), id),
        _ => (Str::from(&route.partition.topic.name), Uuid::default()),
    };
    let partition = |(route, offset): &(Route, i64)| FetchPartition {
        partition: route.partition.id.get(),
        current_leader_epoch: epoch(route),
        fetch_offset: *offset,
        partition_max_bytes: partition_bytes,
        ..FetchPartition::default()
    };
    let topics = wanted.chunk_by(is_same_topic).map(|run| {
        let (topic, topic_id) = key(&run[0].0);
        FetchTopic {
            topic,
            topic_id,
            partitions: run.iter().map(partition).collect(),
        }
    });
    let request = FetchRequest {
        max_wait_ms: i32::try_from(limits.wait.as_millis()).unwrap_or(i32::MAX),
        min_bytes: 1,
        max_bytes: limits.bytes,
        isolation_level: limits.isolation as i8,
        topics: topics.collect(),
        ..FetchRequest::default()
    };
    let response = connection.send(&request, version).await?;
    ClientError::check(ApiKey::Fetch, "", response.error_code, None)?;
    let mut found = BTreeMap::new();
    for topic in response.responses {
        for data in topic.partitions {
            let key = (topic.topic.clone(), topic.topic_id);
            found.insert((key, data.partition_index), data);
        }
    }
    let results = wanted.iter().map(|(route, _)| {
        let data = found.remove(&(key(route), route.partition.id.get()));
        let code = data.as_ref().map_or(0, |data| data.error_code);
        ClientError::check(ApiKey::Fetch, "", code, None).map(|()| data)
    });
    Ok(results.collect())
}

/// A result of ListOffsets. Either field is -1 if no record matches the query.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Listed {
    pub(crate) offset: i64,
    pub(crate) timestamp: i64,
}

pub(crate) async fn list_offsets(
    side: Side,
    connection: Connection,
    routes: Vec<(Route, ())>,
    spec: OffsetSpec,
    isolation: IsolationLevel,
) -> Result<Results<Listed>, ClientError> {
    let api = ApiKey::ListOffsets;
    let mut topics = BTreeMap::<&str, Vec<ListOffsetsPartition>>::new();
    for (route, ()) in &routes {
        let partitions = topics.entry(&route.partition.topic.name).or_default();
        partitions.push(ListOffsetsPartition {
            partition_index: route.partition.id.get(),
            current_leader_epoch: epoch(route),
            timestamp: spec.timestamp(),
        });
    }
    let topics = topics
        .into_iter()
        .map(|(name, partitions)| ListOffsetsTopic {
            name: name.into(),
            partitions,
        });
    let request = ListOffsetsRequest {
        replica_id: -1,
        isolation_level: isolation as i8,
        topics: topics.collect(),
        timeout_ms: SERVER_TIMEOUT_MS,
    };
    let response = connection.ask(&request).await?;
    let mut found = BTreeMap::new();
    for topic in &response.topics {
        for listed in &topic.partitions {
            found.insert((topic.name.as_str(), listed.partition_index), listed);
        }
    }
    let offset = |partition: &Partition| {
        let incomplete = || ClientError::Incomplete {
            api,
            subject: partition.to_string(),
        };
        let listed = found.get(&(partition.topic.name.as_str(), partition.id.get()));
        let listed = listed.ok_or_else(incomplete)?;
        ClientError::check(api, "", listed.error_code, None)?;
        Ok(Listed {
            offset: listed.offset,
            timestamp: listed.timestamp,
        })
    };
    let offsets = routes.iter().map(|(route, ())| offset(&route.partition));
    Ok(offsets
        .map(|offset| offset.map_err(|error| Fault::of(side, &error)))
        .collect())
}

/// What one request imports into a partition.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Import {
    /// The log end offset that the partition must have. In an import without batches, -1 accepts any offset.
    pub(crate) expected_end: i64,
    /// The source's log start offset, or -1.
    pub(crate) log_start: i64,
    pub(crate) batches: Bytes,
}

impl Import {
    /// An import without batches. It changes nothing, and its response has the partition's offsets once all of the log
    /// is committed.
    pub(crate) const PROBE: Self = Self {
        expected_end: -1,
        log_start: -1,
        batches: Bytes::new(),
    };
}

/// The committed offsets of a partition after an import.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Imported {
    pub(crate) start: i64,
    pub(crate) end: i64,
}

/// Sends an ImportBatches request immediately, instead of when the returned future is polled, so that the imports on a
/// connection keep their order.
pub(crate) fn import<I: Iterator<Item = (Partition, Import)>>(
    connection: &Connection,
    imports: I,
) -> impl Future<Output = Results<Imported>> + Send + use<I> {
    let api = ApiKey::ImportBatches;
    let partitions = imports.map(|(partition, import)| ImportedPartition {
        topic_id: partition.topic.target_id.get(),
        partition_index: partition.id.get(),
        expected_end_offset: import.expected_end,
        log_start_offset: import.log_start,
        records: Some(import.batches),
    });
    let request = ImportBatchesRequest {
        timeout_ms: SERVER_TIMEOUT_MS,
        partitions: partitions.collect(),
    };
    let count = request.partitions.len();
    let sent = connection
        .pick(api)
        .map(|version| connection.send(&request, version));
    async move {
        let results = async {
            let response = sent?.await?;
            let message = response.error_message.as_deref();
            ClientError::check(api, "", response.error_code, message)?;
            let subject = "every partition".to_owned();
            let results = Some(response.results).filter(|results| results.len() == count);
            results.ok_or(ClientError::Incomplete { api, subject })
        };
        match results.await {
            Ok(results) => results.iter().map(imported).collect(),
            Err(error) => vec![Err(Fault::of(Side::Target, &error)); count],
        }
    }
}

fn imported(result: &ImportResult) -> Result<Imported, Fault> {
    let message = result.error_message.as_deref();
    match ClientError::check(ApiKey::ImportBatches, "", result.error_code, message) {
        Ok(()) => Ok(Imported {
            start: result.log_start_offset,
            end: result.log_end_offset,
        }),
        Err(error) if error.code() == Some(ErrorCode::PolicyViolation) => Err(Fault::Promoted),
        Err(error) => Err(Fault::of(Side::Target, &error)),
    }
}

/// Returns the offsets of importing partitions, each with the connection to its leader.
pub(crate) async fn probe(
    connection: Connection,
    routes: Vec<(Route, ())>,
) -> Result<Results<(Imported, Connection)>, ClientError> {
    let probes = routes
        .into_iter()
        .map(|requested| (requested.0.partition, Import::PROBE));
    let results = import(&connection, probes).await.into_iter();
    Ok(results
        .map(|result| Ok((result?, connection.clone())))
        .collect())
}
