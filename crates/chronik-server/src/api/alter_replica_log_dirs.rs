//! AlterReplicaLogDirs: v1-v2. Moves replicas to another data directory of this node (KIP-113).
//!
//! Behaviour: there is one, and what lies here is in it already; every other path is unknown. A partition
//! that only other nodes have is not remembered for later, as there is nothing to choose.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use chronik_protocol::Str;
use chronik_protocol::generated::alter_replica_log_dirs_request::AlterReplicaLogDirsRequest;
use chronik_protocol::generated::alter_replica_log_dirs_response::{
    AlterReplicaLogDirPartitionResult, AlterReplicaLogDirTopicResult, AlterReplicaLogDirsResponse,
};
use chronik_types::{ErrorCode, PartitionId};

use super::{Context, Handled, Handler};
use crate::replica::error_code::of_partition;
use crate::replica::partition::PartitionError;

pub(super) struct AlterReplicaLogDirs;

impl Handler for AlterReplicaLogDirs {
    type Request = AlterReplicaLogDirsRequest;
    const VERSIONS: RangeInclusive<i16> = 1..=2;

    async fn handle(
        context: Context,
        request: AlterReplicaLogDirsRequest,
    ) -> Handled<AlterReplicaLogDirsResponse> {
        let own = context.node.data_dir_text();
        let mut results: BTreeMap<Str, Vec<AlterReplicaLogDirPartitionResult>> = BTreeMap::new();
        for dir in request.dirs {
            let is_own = dir.path.as_str() == own;
            for topic in dir.topics {
                let partitions = topic.partitions.iter().map(|index| {
                    let code = match is_own {
                        true => find(&context, &topic.name, PartitionId::new(*index)),
                        false => ErrorCode::LogDirNotFound,
                    };
                    AlterReplicaLogDirPartitionResult {
                        partition_index: *index,
                        error_code: code.code(),
                    }
                });
                let partitions: Vec<_> = partitions.collect();
                results.entry(topic.name).or_default().extend(partitions);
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
        .into()
    }
}

/// Whether a replica lies here.
fn find(context: &Context, topic: &str, partition: PartitionId) -> ErrorCode {
    let image = context.node.image();
    let Some(topic) = image.topic(topic) else {
        return ErrorCode::UnknownTopicOrPartition;
    };
    match context.node.partition(topic.id, partition) {
        Ok(held) if held.log.is_offline() => ErrorCode::KafkaStorageError,
        Ok(_) => ErrorCode::None,
        Err(PartitionError::NotLeader(_)) => ErrorCode::ReplicaNotAvailable,
        Err(error) => of_partition(&error),
    }
}
