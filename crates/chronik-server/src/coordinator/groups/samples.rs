//! Samples of the groups, which `chronik-findings` evaluates.

use std::collections::BTreeMap;
use std::sync::Arc;

use chronik_controller::MetadataImage;
use chronik_coordinator::{FailedJobs, GroupShard, GroupState, GroupSubscriptionView};
use chronik_findings::groups::{GroupSample, Member, PartitionSample, TopicSample, is_generated};
use chronik_findings::text::cut;
use chronik_protocol::Limits;
use chronik_protocol::decode_assignment;
use chronik_types::PartitionId;

use super::{GroupCoordinator, NAME_CHARS_MAX};

/// The cost of one group in the sampling budget. The budget is counted in offsets, and the samples of one group take as
/// much memory as the samples of this many offsets.
const GROUP_WEIGHT: usize = 16;

#[derive(Debug)]
struct Failed(Arc<FailedJobs>);

impl chronik_findings::groups::FailedJobs for Failed {
    fn count_from(&self, offset: i64) -> i64 {
        self.0.counts_from(offset).failed
    }
}

impl GroupCoordinator {
    /// Samples either the groups of a shard that have members, or the groups that have none. Sampling stops when
    /// `budget`, which is counted in offsets, is used up. Also returns the number of groups that were left out.
    pub(crate) async fn samples(
        &self,
        image: &MetadataImage,
        shard: PartitionId,
        have_members: bool,
        budget: &mut usize,
    ) -> (Vec<GroupSample>, usize) {
        let mut left = *budget;
        let read_state = move |shard: &GroupShard| {
            let mut readings = Vec::new();
            let mut left_out = 0;
            for (id, _, _) in shard.sizes().filter(|(id, _, members)| {
                (*members > 0) == have_members && (have_members || !is_generated(id))
            }) {
                let reading = left
                    .checked_sub(GROUP_WEIGHT)
                    .filter(|_| id.len() <= NAME_CHARS_MAX)
                    .and_then(|max| shard.reading(id, max));
                match reading.filter(|reading| reading.view.offsets_left_out == 0) {
                    Some(reading) => {
                        left -= GROUP_WEIGHT + reading.view.offsets.len();
                        readings.push(reading);
                    }
                    None => left_out += 1,
                }
            }
            (readings, left_out)
        };
        // A shard that is loading or unloading returns no samples. Its groups are sampled in the next round, either by
        // this node or by their new coordinator.
        let (readings, mut left_out) = self
            .runtime
            .read_state(shard, read_state)
            .await
            .unwrap_or_default();
        let retention_ms =
            i64::try_from(self.runtime.settings.offsets_retention.as_millis()).unwrap_or(i64::MAX);
        let mut samples = Vec::new();
        for sample in readings
            .into_iter()
            .map(|reading| sample(image, reading, retention_ms))
        {
            match budget.checked_sub(
                GROUP_WEIGHT
                    + sample
                        .topics
                        .iter()
                        .map(|topic| 1 + topic.partitions.len())
                        .sum::<usize>(),
            ) {
                Some(left) => {
                    *budget = left;
                    samples.push(sample);
                }
                None => left_out += 1,
            }
        }
        (samples, left_out)
    }
}

fn sample(
    image: &MetadataImage,
    reading: GroupSubscriptionView,
    offsets_retention_ms: i64,
) -> GroupSample {
    let GroupSubscriptionView {
        view,
        mut subscribed_topics,
        expires_at,
    } = reading;
    subscribed_topics.sort();
    let mut topics = BTreeMap::<String, BTreeMap<i32, PartitionSample>>::new();
    topics.extend(
        subscribed_topics
            .iter()
            .map(|name| (name.to_string(), BTreeMap::new())),
    );
    for (topic, partition, committed) in view.offsets {
        if committed.offset.get() >= 0
            && committed
                .topic_id
                .is_none_or(|id| image.topic_by_id(id).is_some())
        {
            let entry = topics
                .entry(topic)
                .or_default()
                .entry(partition.get())
                .or_default();
            entry.committed = Some(committed.offset.get());
            entry.committed_ms = committed.committed_at.as_millis();
        }
    }
    for offset in &view.share_offsets {
        let partitions = image
            .topic_by_id(offset.topic)
            .and_then(|topic| topics.get_mut(topic.name.as_str()));
        if let Some(sample) =
            partitions.and_then(|partitions| partitions.get_mut(&offset.partition.get()))
        {
            sample.failed_jobs = Some(Arc::new(Failed(Arc::clone(&offset.failed))));
        }
    }
    let mut is_stable = view.state == GroupState::Stable
        && matches!(
            view.protocol_type.as_deref(),
            Some("consumer" | "share" | "streams")
        );
    for (index, member) in view
        .members
        .iter()
        .enumerate()
        .filter(|(_, member)| !member.assignment.is_empty())
    {
        let assignment = decode_assignment(&member.assignment, Limits::default())
            .ok()
            .filter(|_| is_stable);
        is_stable = assignment.is_some();
        for assigned in assignment
            .into_iter()
            .flat_map(|assignment| assignment.assigned_partitions)
        {
            let partitions = topics.entry(assigned.topic.to_string()).or_default();
            for partition in assigned.partitions {
                partitions.entry(partition).or_default().member = Some(index);
            }
        }
    }
    let topics = topics.into_iter().filter_map(|(name, partitions)| {
        // A topic that is being imported is skipped, because its offsets belong to consumers that read another cluster.
        let topic = image
            .live_topic(&name)
            .filter(|topic| !image.is_importing(&topic.name))?;
        let existing = partitions
            .into_iter()
            .filter(|(index, _)| topic.partition(PartitionId::new(*index)).is_some());
        Some(TopicSample {
            id: topic.id.get(),
            is_subscribed: subscribed_topics
                .binary_search_by(|known| known.as_str().cmp(&name))
                .is_ok(),
            partitions: existing
                .map(|(partition, sample)| PartitionSample {
                    partition,
                    ..sample
                })
                .collect(),
            name,
        })
    });
    GroupSample {
        name: view.id.to_string(),
        members: view
            .members
            .iter()
            .map(|member| Member {
                client_id: cut(&member.client.id, 128),
                host: member.client.host.to_string(),
            })
            .collect(),
        is_stable,
        is_shared: view.group_type == "share",
        topics: topics.collect(),
        events: view
            .events
            .into_iter()
            .map(|event| (event.at.as_millis(), event.what))
            .collect(),
        expires_ms: expires_at.map(|at| at.as_millis()),
        offsets_retention_ms,
    }
}
