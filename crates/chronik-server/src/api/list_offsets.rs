//! ListOffsets: v1-v11.
//!
//! A timestamp of 0 or more finds the first record at or after that time. If there is no such record, the returned
//! offset and timestamp are -1. Negative timestamps have special meanings:
//!
//! | Timestamp | Finds | From |
//! |---|---|---|
//! | -1 | the high watermark | v1 |
//! | -2 | the earliest offset | v1 |
//! | -3 | the record with the greatest timestamp | v7 |
//! | -4 | the earliest offset on the local disk | v8 |
//! | -5 | the last offset in tiered storage | v9 |
//! | -6 | the earliest offset that is not uploaded yet | v11 |
//!
//! Behaviour: with `read_committed`, -1 finds the last stable offset, and searches by time also stop at that offset. A
//! partition that is requested twice gets a single error. If a result depends on the high watermark, a new leader
//! returns an error until it knows the high watermark (KIP-207). Errors that may come from an outdated image are
//! rechecked after a read barrier, because the client may have learned of a new topic or leader before this node did. A
//! lookup of evicted records waits for tiered storage.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::sync::Arc;

use chronik_controller::acl::AclOperation;
use chronik_protocol::generated::list_offsets_request::{
    ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic,
};
use chronik_protocol::generated::list_offsets_response::{
    ListOffsetsPartitionResponse, ListOffsetsResponse, ListOffsetsTopicResponse,
};
use chronik_protocol::{Response as _, Str};
use chronik_types::{
    CollectBTree, ErrorCode, Instant, IsolationLevel, LeaderEpoch, Offset, PartitionId, Timestamp,
    TopicId,
};
use futures_util::{StreamExt, stream};

use super::access::TopicKey;
use super::{Access, Context, Handled, Handler};
use crate::remote::{Remote, search_deadline};
use crate::replica::error_code::{may_be_outdated, of_partition};
use crate::replica::partition::{Partition, Positions, TimeQuery};

const LATEST: i64 = -1;
const EARLIEST: i64 = -2;
const MAX_TIMESTAMP: i64 = -3;
const EARLIEST_LOCAL: i64 = -4;
const LATEST_TIERED: i64 = -5;
const EARLIEST_PENDING_UPLOAD: i64 = -6;
/// The number of lookups that run concurrently if a request includes a tiered topic. Each such lookup may wait for
/// tiered storage.
const PARTITIONS_AT_ONCE: usize = 256;

pub(super) struct ListOffsets;

impl Handler for ListOffsets {
    type Request = ListOffsetsRequest;
    const VERSIONS: RangeInclusive<i16> = 1..=11;
    const ACCESS: Access<ListOffsetsRequest> = Access::topics(AclOperation::Describe);

    async fn handle(context: Context, request: ListOffsetsRequest) -> Handled<ListOffsetsResponse> {
        let mut response = build_response(&context, &request).await;
        let mut is_outdated = false;
        response.visit_errors(&mut |code| is_outdated |= may_be_outdated(code));
        if is_outdated {
            context.node.wait_for_read_barrier().await;
            response = build_response(&context, &request).await;
        }
        response.into()
    }
}

/// Builds the response from this node's current image.
async fn build_response(context: &Context, request: &ListOffsetsRequest) -> ListOffsetsResponse {
    let requested = &request.topics;
    let isolation = IsolationLevel::from_id(request.isolation_level);
    let image = context.node.image();
    let deadline = search_deadline(context.node.env.clock.now());
    let mut duplicates = duplicates(requested);
    let mut lookups = Vec::new();
    let mut at_once = 1;
    for topic in requested {
        let found = context.resolve_topic(&image, TopicKey::Name(&topic.name));
        if found.is_ok_and(|topic| image.has_tiering(&topic.name)) {
            at_once = PARTITIONS_AT_ONCE;
        }
        let id = found.map(|topic| topic.id);
        for requested in &topic.partitions {
            let place = (topic.name.clone(), requested.partition_index);
            let has_response = duplicates.get_mut(&place);
            let has_response = has_response.map(|has_result| std::mem::replace(has_result, true));
            if has_response != Some(true) {
                let number = lookups.len();
                lookups.push(async move {
                    let found = match has_response {
                        Some(_) => Err(ErrorCode::InvalidRequest),
                        None => Box::pin(find(context, id, requested, (isolation, deadline))).await,
                    };
                    let response = respond(context.version, requested.partition_index, found);
                    (number, &topic.name, response)
                });
            }
        }
    }
    // Run the lookups concurrently, so that a lookup that waits for tiered storage does not delay later lookups.
    let mut responses: Vec<_> = stream::iter(lookups)
        .buffer_unordered(at_once)
        .collect()
        .await;
    responses.sort_unstable_by_key(|(number, ..)| *number);
    // Each topic appears once in the response. A topic without any requested partitions is left out.
    let mut topics: Vec<ListOffsetsTopicResponse> = Vec::new();
    let mut places: BTreeMap<&Str, usize> = BTreeMap::new();
    for (_, name, response) in responses {
        let place = *places.entry(name).or_insert_with(|| {
            topics.push(ListOffsetsTopicResponse {
                name: name.clone(),
                partitions: Vec::new(),
            });
            topics.len() - 1
        });
        topics[place].partitions.push(response);
    }
    ListOffsetsResponse {
        topics,
        ..ListOffsetsResponse::default()
    }
}

/// An offset with the timestamp and leader epoch of its record, where they are known.
#[derive(Clone, Copy)]
struct Found {
    offset: Offset,
    timestamp: Option<Timestamp>,
    epoch: Option<LeaderEpoch>,
}

impl Found {
    const fn at(offset: Offset, epoch: Option<LeaderEpoch>) -> Self {
        Self {
            offset,
            timestamp: None,
            epoch,
        }
    }

    /// Looks up an offset's leader epoch in the local log. The epoch of an evicted record is unknown. An empty log has
    /// no epoch yet, so the result is the current leader epoch, because the next record will have that epoch.
    fn in_log(partition: &Partition, positions: Positions, offset: Offset) -> Self {
        let epoch = || partition.epoch_at(offset).unwrap_or(positions.leader_epoch);
        Self::at(offset, (offset >= positions.log_start).then(epoch))
    }
}

/// Returns the partitions that are requested more than once. Each maps to `false`; the caller sets that flag once it
/// has added the partition's result to the response.
fn duplicates(topics: &[ListOffsetsTopic]) -> BTreeMap<(Str, i32), bool> {
    let mut seen = BTreeSet::new();
    topics
        .iter()
        .flat_map(|topic| {
            let partitions = topic.partitions.iter();
            partitions.map(|partition| (topic.name.clone(), partition.partition_index))
        })
        .filter(|place| !seen.insert(place.clone()))
        .map(|place| (place, false))
        .collect_btree()
}

/// Whether the API version supports this special timestamp.
fn is_supported(timestamp: i64, version: i16) -> bool {
    match timestamp {
        LATEST | EARLIEST => true,
        MAX_TIMESTAMP => version >= 7,
        EARLIEST_LOCAL => version >= 8,
        LATEST_TIERED => version >= 9,
        EARLIEST_PENDING_UPLOAD => version >= 11,
        timestamp => timestamp >= 0,
    }
}

async fn find(
    context: &Context,
    topic: Result<TopicId, ErrorCode>,
    requested: &ListOffsetsPartition,
    (isolation, deadline): (Option<IsolationLevel>, Instant),
) -> Result<Option<Found>, ErrorCode> {
    let is_denied = topic == Err(ErrorCode::TopicAuthorizationFailed);
    if !is_denied && !is_supported(requested.timestamp, context.version) {
        return Err(ErrorCode::UnsupportedVersion);
    }
    if topic == Err(ErrorCode::UnknownTopicOrPartition) && context.may_lack_topics() {
        return Err(ErrorCode::NotLeaderOrFollower);
    }
    let topic = topic?;
    let isolation = isolation.ok_or(ErrorCode::InvalidRequest)?;
    let number = PartitionId::new(requested.partition_index);
    let held = context.node.partition(topic, number);
    let held = held.map_err(|error| of_partition(&error))?;
    look_up(
        &context.node.remote,
        &held,
        requested,
        (isolation, deadline),
        context.version,
    )
    .await
}

async fn look_up(
    remote: &Arc<Remote>,
    partition: &Arc<Partition>,
    requested: &ListOffsetsPartition,
    (isolation, deadline): (IsolationLevel, Instant),
    version: i16,
) -> Result<Option<Found>, ErrorCode> {
    let current = (requested.current_leader_epoch >= 0)
        .then(|| LeaderEpoch::new(requested.current_leader_epoch));
    let positions = partition
        .positions(current)
        .map_err(|error| of_partition(&error))?;
    let end = positions.end(isolation);
    let search = async |query| {
        let hit = remote.search(partition, query, end, deadline).await?;
        Ok(hit.map(|(offset, timestamp, epoch)| Found {
            offset,
            timestamp: Some(timestamp),
            epoch,
        }))
    };
    let found = match requested.timestamp {
        LATEST if positions.has_caught_up => Ok(Some(Found::at(end, Some(positions.leader_epoch)))),
        LATEST => Ok(None),
        EARLIEST => {
            let start = remote.await_start(partition, positions, deadline).await?;
            Ok(Some(Found::in_log(partition, positions, start)))
        }
        EARLIEST_LOCAL => Ok(Some(Found::in_log(
            partition,
            positions,
            positions.log_start.max(positions.start.unwrap_or_default()),
        ))),
        LATEST_TIERED | EARLIEST_PENDING_UPLOAD => {
            let found = tiered(remote, partition, positions, requested.timestamp, deadline).await?;
            return Ok(found.filter(|found| found.offset < end));
        }
        MAX_TIMESTAMP => search(TimeQuery::Greatest).await,
        timestamp => search(TimeQuery::AtOrAfter(Timestamp::from_millis(timestamp))).await,
    }?;
    if found.is_none() && !positions.has_caught_up {
        return Err(not_caught_up_error(version));
    }
    Ok(found)
}

/// The error of a new leader whose high watermark may still be behind the committed records.
const fn not_caught_up_error(version: i16) -> ErrorCode {
    match version {
        ..=4 => ErrorCode::LeaderNotAvailable,
        _ => ErrorCode::OffsetNotAvailable,
    }
}

/// Returns the last offset in the store, or the first offset that is not uploaded yet, depending on `requested`.
async fn tiered(
    remote: &Arc<Remote>,
    partition: &Arc<Partition>,
    positions: Positions,
    requested: i64,
    deadline: Instant,
) -> Result<Option<Found>, ErrorCode> {
    if partition.tiering().is_none() {
        return Ok(None);
    }
    // Wait for the manifest only if the partition's start offset is still unknown. Waiting in every case would stall
    // lookups in a new partition, which has no manifest yet.
    let manifest = match positions.start {
        Some(_) => partition.manifest(),
        None => Some(Box::pin(remote.await_manifest(partition, deadline)).await?),
    };
    let last = manifest.and_then(|manifest| manifest.entries().next_back().copied());
    Ok(match requested {
        LATEST_TIERED => last.map(|entry| Found::at(entry.end.plus(-1), Some(entry.last_epoch))),
        _ => {
            let pending = last.map_or(positions.log_start, |entry| {
                entry.end.max(positions.log_start)
            });
            Some(Found::in_log(partition, positions, pending))
        }
    })
}

fn respond(
    version: i16,
    index: i32,
    found: Result<Option<Found>, ErrorCode>,
) -> ListOffsetsPartitionResponse {
    let mut response = ListOffsetsPartitionResponse {
        partition_index: index,
        timestamp: -1,
        offset: -1,
        leader_epoch: -1,
        ..ListOffsetsPartitionResponse::default()
    };
    match found {
        Ok(None) => {}
        Ok(Some(found)) => {
            response.offset = found.offset.get();
            response.timestamp = found.timestamp.map_or(-1, Timestamp::as_millis);
            if version >= 4 {
                response.leader_epoch = found.epoch.map_or(-1, LeaderEpoch::get);
            }
        }
        Err(code) => response.error_code = code.code(),
    }
    response
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_special_timestamp_is_known_from_its_version_on() {
        let first = |timestamp| (1..=11).find(|version| is_supported(timestamp, *version));
        let firsts: Vec<_> = (-8..=0).rev().map(first).collect();
        let known = [1, 1, 1, 7, 8, 9, 11].map(Some);
        assert_eq!(firsts[..7], known);
        assert_eq!(firsts[7..], [None, None]);
    }

    #[test]
    fn a_partition_in_two_entries_for_the_same_topic_is_a_duplicate() {
        let topic = |name: &str, partitions: &[i32]| ListOffsetsTopic {
            name: name.into(),
            partitions: partitions
                .iter()
                .map(|index| ListOffsetsPartition {
                    partition_index: *index,
                    ..ListOffsetsPartition::default()
                })
                .collect(),
        };
        let requested = [topic("a", &[0, 1]), topic("b", &[1]), topic("a", &[2, 1])];
        let found = duplicates(&requested);
        assert_eq!(found.into_keys().collect::<Vec<_>>(), [("a".into(), 1)]);
    }
}
