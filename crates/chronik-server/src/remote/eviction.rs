//! Verifies that records due for eviction are in the store, and then advances the start of the local log. Out of scope:
//! when and how far to evict (`chronik-remote`: `eviction`), and freeing the segments (`tasks/retention.rs`).

pub(super) mod pressure;

use std::collections::BTreeSet;
use std::sync::Arc;

use chronik_remote::{
    ArchiveError, Entry, EvictionCheck, EvictionView, Finding, Findings, PartitionKey,
    PartitionView, StoreIds, TieringState,
};
use chronik_types::{AnyError, NodeId};
use futures_util::future::{join_all, try_join_all};
use futures_util::{StreamExt, stream};

use super::context::Context;
use super::jobs::hedged;
use super::led::{LedPartition, Machines};

/// The most concurrent requests for one partition.
const REQUESTS_AT_ONCE: usize = 8;
/// A log below this size is never evicted early, even if the disk is full. The freed space would not justify writing a
/// manifest.
const PRESSURE_BYTES_MIN: u64 = 1 << 20;

/// The information about the store that all eviction checks of one tick share.
struct Store {
    ids: StoreIds,
    /// The nodes that have written to the store.
    nodes: BTreeSet<NodeId>,
}

pub(super) fn log_failure(error: &str) {
    tracing::warn!(event = "remote_eviction_failed", %error, "cannot evict the records of tiered topics; retrying");
}

fn replicas(context: &Context, (topic, id): PartitionKey) -> Vec<NodeId> {
    let image = context.node.image();
    let state = image
        .topic_by_id(topic)
        .and_then(|topic| topic.partition(id));
    state
        .map(|state| state.replicas.clone())
        .unwrap_or_default()
}

/// The eviction check that a partition needs now, if any.
pub(super) fn next_check(
    context: &Context,
    led: &LedPartition,
    machines: &mut Machines,
    view: &PartitionView,
) -> Option<EvictionCheck> {
    if view.tiering != TieringState::Active {
        machines.eviction.on_untiered();
        return None;
    }
    let filling = context.remote.backup_state.lock().filling.clone();
    let is_short_of_space = view.log.bytes >= PRESSURE_BYTES_MIN
        && !filling.is_empty()
        && replicas(context, led.partition_key())
            .iter()
            .any(|node| filling.contains(node));
    // Without a trusted wall clock, time zero is passed, so that no record is evicted because of its age.
    let evictable = led
        .partition
        .evictable(view.trusted_wall.unwrap_or_default(), is_short_of_space);
    let due_end = evictable
        .unwrap_or(view.log.start)
        .min(view.last_stable_offset);
    let view = EvictionView {
        now: view.now,
        log_start: view.log.start,
        high_watermark: view.high_watermark,
        due_end,
        due_bytes: led.partition.bytes_within(view.log.start..due_end),
        is_short_of_space,
        pending_trim: view.pending_trim,
    };
    machines.eviction.next_check(&mut machines.upload, &view)
}

/// Runs the eviction checks concurrently. Each partition evicts as soon as its own chunks are verified.
pub(super) async fn run(context: &Context, checks: Vec<(Arc<LedPartition>, EvictionCheck)>) {
    let archive = &context.archive;
    let listed = async {
        let ids = hedged(|| archive.store_ids());
        let nodes = hedged(|| archive.nodes());
        let (ids, nodes) = tokio::try_join!(biased; ids, nodes)?;
        Ok::<_, ArchiveError>(Store { ids, nodes })
    };
    let confirmed = Box::pin(context.node.confirm_metadata());
    let (store, is_confirmed) = tokio::join!(biased; context.requests.run(listed), confirmed);
    let store = store.map_err(AnyError::from);
    let evictions = checks
        .iter()
        .map(|(led, check)| evict(context, led, check, &store, is_confirmed));
    join_all(evictions.collect::<Vec<_>>()).await;
}

async fn evict(
    context: &Context,
    led: &LedPartition,
    check: &EvictionCheck,
    store: &Result<Store, AnyError>,
    is_confirmed: bool,
) {
    let chunks = match store {
        Ok(store) => Box::pin(find_chunks(context, led, check, store))
            .await
            .map_err(|error| error.to_string()),
        Err(error) => Err(error.to_string()),
    };
    let machines = &mut *led.lock();
    let is_leading = is_confirmed && led.positions().is_some() && led.partition.store().is_some();
    let findings = Findings { is_leading, chunks };
    let upload = &mut machines.upload;
    if let Some(evict) = machines
        .eviction
        .on_checked(upload, context.now(), check, findings)
    {
        led.partition.evict(evict.start, evict.end);
    }
}

/// Verifies the chunks of an eviction. Records may be evicted only if they are in intact chunks, in a store that every
/// replica uses.
async fn find_chunks(
    context: &Context,
    led: &LedPartition,
    check: &EvictionCheck,
    store: &Store,
) -> Result<Vec<Finding>, AnyError> {
    led.partition
        .store()
        .map_or(Ok(()), |id| store.ids.check(id))?;
    if !check.needs_chunks() {
        return Ok(Vec::new());
    }
    let archive = &context.archive;
    let partition_key = led.partition_key();
    if let Some(node) = replicas(context, partition_key)
        .iter()
        .find(|node| !store.nodes.contains(node))
    {
        return Ok(vec![Finding::Unknown(format!(
            "its replica on node {node} has written nothing to this store; give all nodes the same chronik.remote.url"
        ))]);
    }
    let pages = check.pages();
    let reads: Vec<_> = pages
        .iter()
        .map(|page| archive.page(partition_key, page))
        .collect();
    let chunks = match context.requests.run(try_join_all(reads)).await {
        Ok(pages) => check.chunks(pages),
        Err(error) => return Ok(vec![Finding::Unknown(error.to_string())]),
    };
    let checks: Vec<_> = chunks
        .into_iter()
        .map(|chunk| verify(context, partition_key, chunk))
        .collect();
    Ok(stream::iter(checks)
        .buffered(REQUESTS_AT_ONCE)
        .collect()
        .await)
}

/// Verifies a chunk with the checksum that the store keeps. If that does not confirm the chunk, the chunk is downloaded
/// and verified. The download counts towards the memory limit for uploads.
async fn verify(context: &Context, partition_key: PartitionKey, chunk: Entry) -> Finding {
    let archive = &context.archive;
    if context
        .requests
        .run(archive.has_intact_chunk(partition_key, &chunk))
        .await
    {
        return Finding::Present(chunk);
    }
    let slot = context.chunks.enter(context.weight(chunk.bytes)).await;
    match slot.hold(archive.verify_chunk(partition_key, &chunk)).await {
        Ok(()) => Finding::Present(chunk),
        Err(error) if error.is_damage() => Finding::Missing(chunk),
        Err(error) => Finding::Unknown(error.to_string()),
    }
}
