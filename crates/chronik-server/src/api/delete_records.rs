//! DeleteRecords: v0-v2. Advances a partition's log start offset. The offset -1 means the high watermark.
//!
//! Behaviour: the records go into the trash, so the controller stores the new start offset and the logs keep them.
//! Otherwise success means that the records are deleted durably on this node and are gone from all live replicas,
//! even if the request is a retry. Retention deletes whole segments later. The deletion starts on all partitions at
//! once, so that a slow replica of one partition does not delay the other partitions. The request's timeout ends the
//! wait but not the deletion. For a tiered partition, the response also waits until the records are removed from the
//! manifest, and until every future leader is guaranteed to read that updated manifest.
//!
//! The request is refused for:
//! - An internal topic.
//! - A topic whose `cleanup.policy` has `compact` without `delete`. Only compaction may remove its records.
//! - A topic that is being imported. It must keep the same records as its source.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use chronik_controller::MetadataImage;
use chronik_controller::acl::AclOperation;
use chronik_controller::trash::{AlterTrash, Entry, Item, KeptRecords, Scope};
use chronik_io::task;
use chronik_protocol::Str;
use chronik_protocol::generated::delete_records_request::{
    DeleteRecordsRequest, DeleteRecordsTopic,
};
use chronik_protocol::generated::delete_records_response::{
    DeleteRecordsPartitionResult, DeleteRecordsResponse, DeleteRecordsTopicResult,
};
use chronik_settings::topic::is_compacted_only;
use chronik_types::{CollectBTree, ErrorCode, Instant, Offset, PartitionId, TopicId};

use super::access::TopicKey;
use super::{Access, Context, Handled, Handler};
use crate::metadata::change_log::names;
use crate::replica::error_code::of_partition;
use crate::replica::partition::Partition;
use crate::replica::replication::TopicIdPartition;
use crate::tables::Deletions;

const HIGH_WATERMARK: i64 = -1;
/// The minimum time allowed for syncing the deletion to this node's disk, even if the request's timeout is shorter. For
/// a partition with one replica, Kafka reports success even with a timeout of zero, and clients may rely on that
/// behaviour.
const OWN_SYNC_MIN: Duration = Duration::from_secs(5);
/// The same for storing a trim in the trash, in milliseconds.
const HIDE_MS_MIN: i32 = 5_000;

pub(super) struct DeleteRecords;

impl Handler for DeleteRecords {
    type Request = DeleteRecordsRequest;
    const VERSIONS: RangeInclusive<i16> = 0..=2;
    const ACCESS: Access<DeleteRecordsRequest> = Access::topics(AclOperation::Delete);

    async fn handle(
        context: Context,
        request: DeleteRecordsRequest,
    ) -> Handled<DeleteRecordsResponse> {
        let now = context.node.env.clock.now();
        let timeout = u64::try_from(request.timeout_ms).unwrap_or(0);
        let deadline = now + Duration::from_millis(timeout);
        let image = context.node.image();
        let requested = by_partition(request.topics).into_iter();
        let checked: Vec<_> = requested
            .map(|(place, offset)| (check(&context, &image, &place, offset), place))
            .collect();
        let mut deletions = Deletions::new();
        for (partition, start) in checked
            .iter()
            .filter_map(|(checked, _)| checked.as_ref().ok())
        {
            let (topic, number) = partition.key();
            deletions
                .entry(topic)
                .or_default()
                .get_or_insert_default()
                .insert(number, *start);
        }
        context
            .node
            .tables
            .catch_up(deletions, request.timeout_ms)
            .await;
        let trims = checked
            .iter()
            .filter_map(|(checked, _)| checked.as_ref().ok());
        let hidden = Box::pin(hide(&context, trims.collect(), request.timeout_ms)).await;
        let begun = checked.into_iter().map(|(checked, place)| {
            let begun = checked.and_then(|(partition, start)| {
                let is_hidden = hidden.get(&partition.key()).copied().transpose()?;
                begin(&context, partition, start, is_hidden.is_some())
            });
            (place, begun)
        });
        let begun: Vec<StartedDeletion> = begun.collect();
        let is_durable = synced(&context, &begun, deadline.max(now + OWN_SYNC_MIN)).await;
        // Recheck the free disk space. If the disk is full, this starts retention, which deletes the segments below the
        // new log start offsets.
        context.node.disk_space.refresh();
        let mut topics: Vec<DeleteRecordsTopicResult> = Vec::new();
        for ((name, partition_index), deletion) in begun {
            let deleted = match deletion {
                Ok(deletion) if is_durable => finish(&context, &deletion, deadline).await,
                Ok(_) => Err(ErrorCode::RequestTimedOut),
                Err(code) => Err(code),
            };
            let (low_watermark, code) = match deleted {
                Ok(low) => (low.get(), ErrorCode::None),
                Err(code) => (-1, code),
            };
            let result = DeleteRecordsPartitionResult {
                partition_index,
                low_watermark,
                error_code: code.code(),
            };
            match topics.last_mut() {
                Some(topic) if topic.name == name => topic.partitions.push(result),
                _ => topics.push(DeleteRecordsTopicResult {
                    name,
                    partitions: vec![result],
                }),
            }
        }
        DeleteRecordsResponse {
            topics,
            ..DeleteRecordsResponse::default()
        }
        .into()
    }
}

/// A partition as the client names it.
type NamedPartition = (Str, i32);

/// Returns the requested offset of each partition. If a partition is named twice, the last offset counts, as in Kafka.
fn by_partition(topics: Vec<DeleteRecordsTopic>) -> BTreeMap<NamedPartition, i64> {
    let partitions = topics.into_iter().flat_map(|topic| {
        let name = topic.name;
        let partitions = topic.partitions.into_iter();
        partitions
            .map(move |requested| ((name.clone(), requested.partition_index), requested.offset))
    });
    partitions.collect_btree()
}

/// A deletion that has taken effect on this node, but may not yet be durable or replicated.
struct Deletion {
    partition: Arc<Partition>,
    start: Offset,
    /// Whether the log start offset moved, that is, whether any records were deleted.
    has_moved: bool,
    /// Whether the records are only hidden, and stay in the trash.
    is_kept: bool,
}

/// A partition, together with either its deletion in progress or the error that prevented the deletion.
type StartedDeletion = (NamedPartition, Result<Deletion, ErrorCode>);

/// Returns the partition and its new log start offset, if the deletion is allowed.
fn check(
    context: &Context,
    image: &MetadataImage,
    (topic, number): &NamedPartition,
    offset: i64,
) -> Result<(Arc<Partition>, Offset), ErrorCode> {
    let node = &context.node;
    let topic = context.resolve_topic(image, TopicKey::Name(topic))?;
    if topic.name.is_internal() {
        return Err(ErrorCode::InvalidTopicException);
    }
    let partition = node
        .partition(topic.id, PartitionId::new(*number))
        .map_err(|error| of_partition(&error))?;
    let positions = partition
        .positions(None)
        .map_err(|error| of_partition(&error))?;
    if is_compacted_only(image, &node.config, &topic.name)
        || image.is_importing(&topic.name)
        || image.merge_of(topic.id).is_some()
    {
        return Err(ErrorCode::PolicyViolation);
    }
    let start = match offset {
        HIGH_WATERMARK => positions.high_watermark,
        offset if offset >= 0 && offset <= positions.high_watermark.get() => Offset::new(offset),
        _ => return Err(ErrorCode::OffsetOutOfRange),
    };
    Ok((partition, start))
}

/// Advances a partition's log start offset, without waiting for the disk or the followers.
fn begin(
    context: &Context,
    partition: Arc<Partition>,
    start: Offset,
    is_hidden: bool,
) -> Result<Deletion, ErrorCode> {
    partition.note_trim(start);
    // A repeated request must not delete what the first one has put into the trash.
    let hidden_end = partition.rules().trash.hidden_end;
    let is_kept = is_hidden || hidden_end.is_some_and(|(end, _)| start <= end);
    let has_moved = is_hidden || (!is_kept && partition.delete_records(start)?);
    if has_moved {
        let change = format!(
            "delete records of {} before offset {start}",
            partition.name()
        );
        context.audit_change(&change, Ok(()));
    }
    Ok(Deletion {
        partition,
        start,
        has_moved,
        is_kept,
    })
}

/// Moves the records of these trims into the trash, unless they are not worth keeping or there is no room. Returns the
/// result for each partition that it has tried.
async fn hide(
    context: &Context,
    trims: Vec<&(Arc<Partition>, Offset)>,
    timeout_ms: i32,
) -> BTreeMap<TopicIdPartition, Result<(), ErrorCode>> {
    let node = &context.node;
    let Some(author) = context.author() else {
        return BTreeMap::new();
    };
    let mut by_topic = BTreeMap::<TopicId, BTreeMap<_, _>>::new();
    for (partition, start) in trims {
        // Kafka Streams trims its repartition topics as it reads them.
        // A trim is also the way to give up corrupt records, which the trash would go on reporting.
        if !partition.topic.as_str().ends_with("-repartition")
            && partition
                .corrupt_ranges()
                .iter()
                .all(|corrupt| corrupt.from >= *start)
            && let Some(range) = partition.range_to_hide(*start)
        {
            let key = partition.key();
            by_topic.entry(key.0).or_default().insert(key, range);
        }
    }
    if by_topic.is_empty() || node.disk_space.is_full() {
        return BTreeMap::new();
    }
    let tried: Vec<_> = by_topic
        .values()
        .flat_map(BTreeMap::keys)
        .copied()
        .collect();
    let entries = by_topic.into_iter().map(|(topic, ranges)| Entry {
        id: node.env.rng.uuid(),
        author: author.clone(),
        item: Item::Records(KeptRecords {
            scope: Scope::Topic(topic),
            settings: Vec::new(),
            ranges,
            is_purged: false,
        }),
    });
    let timeout_ms = timeout_ms.max(HIDE_MS_MIN);
    let result = node
        .submit(AlterTrash::Add(entries.collect()), timeout_ms)
        .await;
    let result = result.flatten().map_err(|_| ErrorCode::RequestTimedOut);
    tried.into_iter().map(|key| (key, result)).collect_btree()
}

/// Syncs the deletions to this node's disk, including those that an earlier request started. Returns whether the sync
/// finished before the deadline. After the sync, logs one line for all partitions.
async fn synced(context: &Context, begun: &[StartedDeletion], deadline: Instant) -> bool {
    if begun.iter().all(|(_, deletion)| deletion.is_err()) {
        return true;
    }
    let (topics, partitions) = moved(begun);
    let node = &context.node;
    let peer = context.connection.peer;
    let replicas = Arc::clone(&node.replicas);
    let client = context.client_id.clone();
    // The sync task keeps the request's memory reservation. If the disk hangs, requests that have timed out therefore
    // still count against the memory budget.
    let memory = Arc::clone(&context.memory);
    let syncing = task::spawn_owner(&node.env.exit, "DeleteRecords sync", async move {
        replicas.logs().flush().await;
        if partitions > 0 {
            tracing::info!(
                event = "records_deleted",
                topics,
                partitions,
                client = client.as_deref(),
                %peer,
                "records deleted"
            );
        }
        drop(memory);
    });
    tokio::select! {
        biased;
        ended = syncing => ended.is_ok(),
        () = node.env.clock.sleep_until(deadline) => false,
    }
}

/// Returns the names of the topics that had records to delete, formatted for a log line, and the number of affected
/// partitions.
fn moved(begun: &[StartedDeletion]) -> (String, usize) {
    let mut topics = Vec::new();
    for ((topic, _), deletion) in begun {
        if deletion.as_ref().is_ok_and(|deletion| deletion.has_moved) {
            topics.push(topic.as_str());
        }
    }
    let partitions = topics.len();
    topics.dedup();
    (names(&topics), partitions)
}

/// Waits for the other replicas, and returns the partition's low watermark.
async fn finish(
    context: &Context,
    deletion: &Deletion,
    deadline: Instant,
) -> Result<Offset, ErrorCode> {
    if deletion.is_kept {
        return Ok(deletion.partition.known_start().unwrap_or(deletion.start));
    }
    tokio::select! {
        // Poll the deletion first, so that a finished deletion succeeds even if the deadline has passed.
        biased;
        deleted = deletion.partition.deleted_everywhere(deletion.start) => deleted,
        () = context.node.env.clock.sleep_until(deadline) => Err(ErrorCode::RequestTimedOut),
    }
}
