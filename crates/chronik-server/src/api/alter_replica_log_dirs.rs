//! AlterReplicaLogDirs: v1-v2. Moves replicas to another data directory of this node (KIP-113).
//!
//! Behaviour: a node has only one data directory, so no replica ever moves. A request for that directory succeeds, and
//! any other path gets LOG_DIR_NOT_FOUND. If this node does not host the partition, the node does not remember the
//! requested directory for a future replica, because there is no other directory to choose.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use chronik_controller::acl::AclOperation;
use chronik_protocol::Str;
use chronik_protocol::generated::alter_replica_log_dirs_request::AlterReplicaLogDirsRequest;
use chronik_protocol::generated::alter_replica_log_dirs_response::{
    AlterReplicaLogDirPartitionResult, AlterReplicaLogDirTopicResult, AlterReplicaLogDirsResponse,
};
use chronik_types::{ErrorCode, PartitionId};

use super::{Access, Context, Handled, Handler};
use crate::replica::error_code::of_partition;
use crate::replica::partition::PartitionError;

pub(super) struct AlterReplicaLogDirs;

impl Handler for AlterReplicaLogDirs {
    type Request = AlterReplicaLogDirsRequest;
    const VERSIONS: RangeInclusive<i16> = 1..=2;
    const ACCESS: Access<AlterReplicaLogDirsRequest> =
        Access::cluster(AclOperation::Alter, |_, request, error| {
            respond(request, |_, _, _| error.code)
        });

    async fn handle(
        context: Context,
        request: AlterReplicaLogDirsRequest,
    ) -> Handled<AlterReplicaLogDirsResponse> {
        let own = context.node.data_dir_text();
        let check = |path: &str, topic: &str, partition| {
            if path == own {
                find(&context, topic, partition)
            } else {
                ErrorCode::LogDirNotFound
            }
        };
        respond(&request, check).into()
    }
}

/// Builds the response. `check` returns the error code for a directory, topic and partition.
fn respond(
    request: &AlterReplicaLogDirsRequest,
    check: impl Fn(&str, &str, PartitionId) -> ErrorCode,
) -> AlterReplicaLogDirsResponse {
    let mut results: BTreeMap<Str, Vec<AlterReplicaLogDirPartitionResult>> = BTreeMap::new();
    for dir in &request.dirs {
        for topic in &dir.topics {
            let partitions = topic.partitions.iter().map(|index| {
                let code = check(&dir.path, &topic.name, PartitionId::new(*index));
                AlterReplicaLogDirPartitionResult {
                    partition_index: *index,
                    error_code: code.code(),
                }
            });
            let partitions: Vec<_> = partitions.collect();
            results
                .entry(topic.name.clone())
                .or_default()
                .extend(partitions);
        }
    }
    let topic = |(topic_name, partitions)| AlterReplicaLogDirTopicResult {
        topic_name,
        partitions,
    };
    AlterReplicaLogDirsResponse {
        results: results.into_iter().map(topic).collect(),
        ..AlterReplicaLogDirsResponse::default()
    }
}

/// Returns `ErrorCode::None` if this node hosts an online replica of the partition, and otherwise the reason.
fn find(context: &Context, topic: &str, partition: PartitionId) -> ErrorCode {
    let image = context.node.image();
    let Some(topic) = image.topic(topic) else {
        return ErrorCode::UnknownTopicOrPartition;
    };
    match context.node.partition(topic.id, partition) {
        Ok(held) if held.check_online().is_err() => ErrorCode::KafkaStorageError,
        Ok(_) => ErrorCode::None,
        Err(PartitionError::NotLeader(_)) => ErrorCode::ReplicaNotAvailable,
        Err(error) => of_partition(&error),
    }
}
