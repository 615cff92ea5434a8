//! Deletes the oldest records of topics with `chronik.disk.full.retention.ms` when a disk is nearly full.
//!
//! The trash and the records that tiered storage has give way earlier. The largest topic loses records first, so that a
//! runaway topic does not cost the others their history. Only leaders delete, so each leader also watches the disks of
//! its followers, and all arrive at the same plan.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap};
use std::sync::Arc;
use std::time::Duration;

use chronik_controller::MetadataImage;
use chronik_settings::topic::full_disk_retention_ms;
use chronik_types::{NodeId, Offset, PartitionId, Timestamp, TopicId};

use crate::broker::Broker;
use crate::broker::node_reports::Scope;
use crate::replica::replication::TopicIdPartition;
use crate::resources::disk_space::filling_margin;

const POLL: Duration = Duration::from_millis(500);
/// The pause while every disk has much room, and between two searches for topics with the setting.
const PAUSE: Duration = Duration::from_secs(2);
/// A disk is also nearly full if it would be full after this many polls.
const POLLS_AHEAD: u64 = 6;

/// A segment that may be deleted: its age, partition, end offset and size.
type Segment = (Timestamp, PartitionId, Offset, u64);

pub(crate) async fn run(node: Arc<Broker>) {
    let mut images = node.image.clone();
    let mut usable = BTreeMap::new();
    loop {
        let image = Arc::clone(&images.borrow_and_update());
        let mut topics = image.live_topics();
        if !topics.any(|topic| full_disk_retention_ms(&image, &node.config, topic).is_some()) {
            drop(topics);
            drop(image);
            tokio::time::sleep(PAUSE).await;
            if images.changed().await.is_err() {
                return;
            }
            continue;
        }
        drop(topics);
        node.disk_space.refresh();
        let reports = node.node_reports(&image, Scope::None, POLL).await;
        let mut pause = PAUSE;
        for (short, disk) in reports.into_values().flat_map(|report| report.usage.disks) {
            let used = usable
                .insert(short, disk.usable)
                .map_or(0, |before: u64| before.saturating_sub(disk.usable));
            let margin =
                (filling_margin(disk.total) / 2).max((used * POLLS_AHEAD).min(disk.total / 4));
            if used > 0 || disk.usable < disk.total / 2 {
                pause = POLL;
            }
            if disk.usable < margin {
                free(&node, &image, short, margin - disk.usable);
            }
        }
        tokio::time::sleep(pause).await;
    }
}

/// Deletes this leader's part of the segments that node `short` must lose to free `wanted` bytes.
fn free(node: &Broker, image: &MetadataImage, short: NodeId, mut wanted: u64) {
    let now = node
        .env
        .clock
        .trusted_wall()
        .unwrap_or_default()
        .as_millis();
    let mut topics = BTreeMap::<TopicId, (u64, Vec<Segment>)>::new();
    for topic in image.live_topics() {
        let Some(kept_ms) = full_disk_retention_ms(image, &node.config, topic) else {
            continue;
        };
        let (size, due) = topics.entry(topic.id).or_default();
        for (id, _) in topic
            .partitions()
            .filter(|(_, state)| state.replicas.contains(&short))
        {
            let Ok(partition) = node.replicas.get(topic.id, id) else {
                continue;
            };
            let start = partition.log_offsets().log_start;
            let committed = partition.high_watermark();
            let mut age = Timestamp::default();
            for (end, newest, bytes) in partition.segment_ages() {
                age = age.max(newest);
                if end <= start {
                    // This segment is about to be removed.
                    wanted = wanted.saturating_sub(bytes);
                    continue;
                }
                *size += bytes;
                if end <= committed && age.as_millis().saturating_add_unsigned(kept_ms) < now {
                    due.push((age, id, end, bytes));
                }
            }
        }
    }
    for ((topic, id), start) in plan(topics, wanted) {
        if let Ok(partition) = node.replicas.get(topic, id)
            && partition.led_since().is_some()
            && partition.delete_records(start) == Ok(true)
        {
            tracing::warn!(
                event = "records_gave_way",
                topic = %partition.topic,
                partition = %id,
                upto = %start,
                node = %short,
                "a disk is nearly full; deleted the oldest records, as chronik.disk.full.retention.ms allows"
            );
        }
    }
    node.disk_space.report_shortage();
}

/// Returns the new start offsets. Each step takes the oldest segment of the topic that is then the largest.
fn plan(
    topics: BTreeMap<TopicId, (u64, Vec<Segment>)>,
    mut wanted: u64,
) -> BTreeMap<TopicIdPartition, Offset> {
    let mut largest = BinaryHeap::new();
    for (topic, (size, mut due)) in topics {
        due.sort_unstable_by_key(|segment| Reverse(*segment));
        largest.push((size, topic, due));
    }
    let mut starts = BTreeMap::new();
    while wanted > 0
        && let Some((size, topic, mut due)) = largest.pop()
    {
        if let Some((_, partition, end, bytes)) = due.pop() {
            starts.insert((topic, partition), end);
            wanted = wanted.saturating_sub(bytes);
            largest.push((size - bytes, topic, due));
        }
    }
    starts
}

#[cfg(test)]
mod tests {
    use chronik_types::Uuid;

    use super::*;

    #[test]
    fn the_largest_topic_gives_way_first_and_only_as_far_as_needed() {
        let [quiet, runaway] = [1, 2].map(|byte| TopicId::new(Uuid::from_bytes([byte; 16])));
        let first = PartitionId::new(0);
        let segments = |count: i64, from_ms: i64| {
            let segment = |n| {
                (
                    Timestamp::from_millis(from_ms + n),
                    first,
                    Offset::new(n),
                    10,
                )
            };
            (
                count.unsigned_abs() * 10,
                (1..=count).map(segment).collect(),
            )
        };
        let topics = BTreeMap::from([(quiet, segments(3, 0)), (runaway, segments(9, 1_000))]);
        let starts = |wanted| {
            plan(topics.clone(), wanted)
                .into_iter()
                .map(|((id, _), at)| (id, at.get()))
                .collect::<Vec<_>>()
        };
        assert_eq!(starts(0), []);
        assert_eq!(starts(45), [(runaway, 5)]);
        assert_eq!(starts(80), [(quiet, 1), (runaway, 7)]);
    }
}
