//! DescribeLogDirs: v1-v5. Describes the data directory, its filesystem and the size of each partition.
//!
//! Behaviour: the usable bytes exclude the disk reserve, so 0 usable bytes means that Produce requests are refused.
//! Version notes: v3 adds a top-level error; v4 adds the total and usable bytes (KIP-827); v5 reports whether the
//! directory is cordoned. If the client sets a Chronik tagged field, the response also has each partition's compaction
//! progress and the next deletion that retention will make in the partition.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::Arc;

use chronik_controller::acl::AclOperation;
use chronik_protocol::generated::describe_log_dirs_request::DescribeLogDirsRequest;
use chronik_protocol::generated::describe_log_dirs_response::{
    DescribeLogDirsPartition, DescribeLogDirsResponse, DescribeLogDirsResult, DescribeLogDirsTopic,
    PartitionUpkeep,
};
use chronik_types::PartitionId;

use super::{Access, Context, Handled, Handler};
use crate::broker::Broker;
use crate::replica::partition::{CleanupStatus, Partition};

pub(super) struct DescribeLogDirs;

impl Handler for DescribeLogDirs {
    type Request = DescribeLogDirsRequest;
    const VERSIONS: RangeInclusive<i16> = 1..=5;
    const ACCESS: Access<DescribeLogDirsRequest> =
        Access::cluster(AclOperation::Describe, |_, _, error| {
            DescribeLogDirsResponse {
                error_code: error.code.code(),
                ..DescribeLogDirsResponse::default()
            }
        });

    async fn handle(
        context: Context,
        request: DescribeLogDirsRequest,
    ) -> Handled<DescribeLogDirsResponse> {
        let mut topics: BTreeMap<String, Vec<DescribeLogDirsPartition>> = BTreeMap::new();
        for partition in requested_partitions(&context.node, &request) {
            let described = DescribeLogDirsPartition {
                partition_index: partition.partition.get(),
                partition_size: bytes(partition.size_bytes()),
                offset_lag: 0,
                is_future_key: false,
                upkeep: request
                    .include_upkeep
                    .then(|| cleanup_of(partition.cleanup_status())),
            };
            let topic = partition.topic.to_string();
            topics.entry(topic).or_default().push(described);
            tokio::task::coop::consume_budget().await;
        }
        let disk = &context.node.disk_space;
        let space = disk.latest();
        let result = DescribeLogDirsResult {
            log_dir: context.node.data_dir_text().into(),
            topics: topics
                .into_iter()
                .map(|(name, partitions)| DescribeLogDirsTopic {
                    name: name.into(),
                    partitions,
                })
                .collect(),
            total_bytes: space.map_or(-1, |space| bytes(space.total)),
            usable_bytes: space.map_or(-1, |space| bytes(disk.usable(space))),
            ..DescribeLogDirsResult::default()
        };
        DescribeLogDirsResponse {
            results: vec![result],
            ..DescribeLogDirsResponse::default()
        }
        .into()
    }
}

/// Returns the requested partitions that this node hosts, without duplicates.
fn requested_partitions(node: &Broker, request: &DescribeLogDirsRequest) -> Vec<Arc<Partition>> {
    let Some(topics) = &request.topics else {
        return node.replicas.live();
    };
    let image = node.image();
    let mut held = BTreeMap::new();
    for requested in topics {
        let Some(topic) = image.live_topic(&requested.topic) else {
            continue;
        };
        for index in &requested.partitions {
            let found = node.replicas.get(topic.id, PartitionId::new(*index));
            held.extend(found.map(|partition| (partition.key(), partition)));
        }
    }
    held.into_values().collect()
}

fn bytes(bytes: u64) -> i64 {
    i64::try_from(bytes).unwrap_or(i64::MAX)
}

fn cleanup_of(status: CleanupStatus) -> PartitionUpkeep {
    let mut reported = PartitionUpkeep::default();
    if let Some(compaction) = status.compaction {
        reported.compacted_up_to = compaction.cleaned_offset.get();
        reported.clean_bytes = bytes(compaction.clean_bytes);
        reported.dirty_bytes = bytes(compaction.dirty_bytes);
        if let Some(run) = compaction.last_run {
            reported.last_compaction_ms = run.ended.as_millis();
        }
        reported.uncleanable = compaction.uncleanable.map(Into::into);
        if let Some(running) = compaction.running {
            reported.compaction_read_bytes = bytes(running.read_bytes);
            reported.compaction_total_bytes = bytes(running.total_bytes);
        }
    }
    if let Some(next) = status.next_deletion {
        reported.next_deletion_up_to = next.upto.get();
        reported.next_deletion_bytes = bytes(next.bytes);
        reported.next_deletion_ms = next.due.map_or(-1, |due| due.as_millis());
        reported.next_deletion_after_bytes = next.after_bytes.map_or(-1, bytes);
    }
    if let Some((remote_bytes, local_start)) = status.remote {
        reported.remote_bytes = bytes(remote_bytes);
        reported.local_start_offset = local_start.get();
    }
    reported
}
