//! Retention: checks every partition periodically, and deletes the segments that exceed the partition's time or size
//! limit. A similar periodic check expires producer ids.
//!
//! Out of scope: deciding which segments may be deleted, which the log does (`chronik-log`).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use chronik_controller::{MetadataImage, TopicImage};
use chronik_types::{NodeId, Offset, Timestamp};

use crate::broker::Broker;
use crate::broker::node_reports::Scope;
use crate::replica::partition::Partition;
use crate::replica::replication::TopicIdPartition;
use crate::resources::disk_space::filling_margin;

/// How often the disks are checked while expired segments are kept.
const ROOM_CHECK_INTERVAL: Duration = Duration::from_secs(2);
/// The longer pause after a deletion, whose space is freed gradually, and while every disk has much room.
const ROOM_CHECK_PAUSE: Duration = Duration::from_secs(10);

/// The longest delay before the first check. As in Kafka, the first check is delayed so that it does not compete with
/// more urgent work at start-up.
const FIRST_MAX: Duration = Duration::from_secs(30);

/// The pause after a pass that was triggered by a lack of disk space.
const SHORTAGE_PAUSE: Duration = Duration::from_millis(250);

/// The longest pause between two checks for evicted segments.
const EVICTED_PAUSE_MAX: Duration = Duration::from_secs(1);

/// The shortest pause between two checks for expired producers.
const EXPIRY_PAUSE_MIN: Duration = Duration::from_secs(1);

/// Expires idle producers periodically. The interval is the shortest of the retention check interval,
/// `producer.id.expiration.check.interval.ms`, and a quarter of `producer.id.expiration.ms`.
pub(crate) async fn expire_producers(node: &Broker) {
    let logs = node.replicas.logs();
    let interval = node.config.retention_check_interval;
    let interval = interval.min(node.config.producer_check_interval);
    let mut pause_max = interval.min(FIRST_MAX);
    loop {
        let expiration = Duration::from_millis(logs.maintenance().producer_expiration_ms);
        tokio::time::sleep((expiration / 4).min(pause_max).max(EXPIRY_PAUSE_MIN)).await;
        logs.expire_producers().await;
        pause_max = interval;
    }
}

/// Deletes the segments that are past their topics' retention, both periodically and when disk space is lacking.
pub(crate) async fn run(node: &Broker) {
    let interval = node.config.retention_check_interval;
    let mut ticks = tokio::time::interval(interval);
    ticks.reset_after(interval.min(FIRST_MAX));
    loop {
        let is_short = tokio::select! {
            biased;
            _ = ticks.tick() => false,
            () = node.disk_space.shortage() => true,
        };
        // If the wall clock is not trusted, use time zero so that no record expires by age. Retention by size still
        // applies.
        let now = node.env.clock.trusted_wall().unwrap_or_default();
        let (kept, others) = node
            .replicas
            .all()
            .into_iter()
            .partition(|partition| partition.is_kept());
        apply_all(node, kept, Timestamp::default()).await;
        apply_all(node, others, now).await;
        super::trash::hide_expired(node, now).await;
        if is_short {
            tokio::time::sleep(SHORTAGE_PAUSE).await;
        }
    }
}

/// Deletes the local segments of a tiered partition soon after the partition's leader has evicted them. This task sends
/// no request to the object store, so a hanging store does not delay it.
pub(crate) async fn free_evicted(node: Arc<Broker>) {
    let pause = (node.config.upload_interval / 4).min(EVICTED_PAUSE_MAX);
    let mut images = node.image.clone();
    let has_tier = |image: &Arc<MetadataImage>| {
        image
            .topics()
            .any(|topic| image.tiering_store(&topic.name).is_some())
    };
    while images.wait_for(has_tier).await.is_ok() {
        tokio::time::sleep(pause).await;
        let mut tiered = node.replicas.all();
        tiered.retain(|partition| partition.store().is_some());
        apply_all(&node, tiered, Timestamp::default()).await;
    }
}

/// After a jump of the clock or a recovery, deletes expired segments for a disk that is nearly full, the oldest first.
/// Only leaders delete, so each leader also watches the disks of its followers.
pub(crate) async fn make_room(node: Arc<Broker>) {
    loop {
        tokio::time::sleep(ROOM_CHECK_INTERVAL).await;
        let clock = &node.env.clock;
        let image = node.image();
        let is_kept = |topic: &TopicImage| image.kept_until(&topic.name) > Some(clock.wall());
        if clock.jump_ms().is_none() && !image.topics().any(is_kept) {
            continue;
        }
        node.disk_space.refresh();
        let reports = node
            .node_reports(&image, Scope::None, ROOM_CHECK_INTERVAL)
            .await;
        let mut is_near = false;
        let mut has_deleted = false;
        for (short, disk) in reports.into_values().flat_map(|report| report.usage.disks) {
            is_near |= disk.usable < disk.total / 2;
            let wanted = (filling_margin(disk.total) / 2).saturating_sub(disk.usable);
            if wanted > 0 {
                has_deleted |= delete_oldest(&node, &image, short, wanted).await;
            }
        }
        if has_deleted || !is_near {
            tokio::time::sleep(ROOM_CHECK_PAUSE).await;
        }
    }
}

/// Deletes this leader's part of the oldest expired segments that node `short` has, until that node has freed `wanted`
/// bytes. Returns whether any segment was due.
async fn delete_oldest(node: &Broker, image: &MetadataImage, short: NodeId, wanted: u64) -> bool {
    let is_on_node = |partition: &Arc<Partition>| {
        let (topic, id) = partition.key();
        let state = image
            .topic_by_id(topic)
            .and_then(|topic| topic.partition(id));
        state.is_some_and(|state| state.replicas.contains(&short))
    };
    let mut partitions = node.replicas.all();
    partitions.retain(is_on_node);
    // The segments of followed partitions count too, because their leaders delete them in the same way.
    let mut segments = Vec::new();
    for partition in &partitions {
        let expiries = partition.expiries().into_iter();
        segments.extend(expiries.map(|(due, end, bytes)| (due, partition.key(), end, bytes)));
    }
    segments.sort_unstable();
    // Many segments can be due at the same time, so each partition is limited by an offset.
    let now = node.env.clock.wall();
    let mut freed = 0;
    let mut limits = BTreeMap::new();
    for (due, key, end, bytes) in segments {
        if due >= now || freed >= wanted {
            break;
        }
        freed += bytes;
        limits.insert(key, end);
    }
    partitions.retain(|partition| limits.contains_key(&partition.key()));
    apply_limited(node, partitions, now, &limits).await;
    !limits.is_empty()
}

async fn apply_all(node: &Broker, partitions: Vec<Arc<Partition>>, now: Timestamp) {
    apply_limited(node, partitions, now, &BTreeMap::new()).await;
}

/// Applies retention. A partition with an offset in `limits` keeps its records from that offset on.
async fn apply_limited(
    node: &Broker,
    partitions: Vec<Arc<Partition>>,
    now: Timestamp,
    limits: &BTreeMap<TopicIdPartition, Offset>,
) {
    let limit = |partition: &Partition| limits.get(&partition.key()).copied();
    let mut waiting = Vec::new();
    for partition in partitions {
        if apply(&partition, now, limit(&partition)).await {
            waiting.push(partition);
        }
        tokio::task::coop::consume_budget().await;
    }
    // Some segments can be deleted only after a checkpoint, so run one checkpoint for all partitions in `waiting`.
    // Without this checkpoint, a partition that gets no more writes would keep its segments for ever.
    if !waiting.is_empty() && node.replicas.checkpoint(&waiting).await.is_ok() {
        for partition in waiting {
            apply(&partition, now, limit(&partition)).await;
        }
    }
}

/// Applies retention to a partition. Returns whether more can be deleted after a checkpoint.
async fn apply(partition: &Partition, now: Timestamp, limit: Option<Offset>) -> bool {
    let has_rolled = partition.roll_if_in_reserve().unwrap_or_else(|error| {
        tracing::warn!(
            event = "segment_not_closed",
            log = %partition.name(),
            %error,
            "cannot roll the active segment; retrying later"
        );
        false
    });
    match partition.apply_retention(now, limit).await {
        Ok(retained) => {
            if let Some(last) = retained.last {
                tracing::info!(
                    event = "retention",
                    topic = %partition.topic,
                    partition = %partition.partition,
                    freed = retained.freed,
                    reason = last.reason,
                    upto = %last.end,
                    newest_timestamp = last.newest.as_millis(),
                    "deleted old segments"
                );
            }
            retained.wants_checkpoint || has_rolled
        }
        Err(error) => {
            tracing::warn!(
                event = "retention_failed",
                topic = %partition.topic,
                partition = %partition.partition,
                %error,
                "cannot delete old segments"
            );
            false
        }
    }
}
