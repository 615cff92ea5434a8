//! OffsetForLeaderEpoch: v2-v4. Returns the end offset of a leader epoch, which clients use to detect log truncation
//! (KIP-320). The replica id is meant for brokers, and is ignored.
//!
//! Behaviour: for an imported topic, the returned end offset is never below the end of the imported records. The
//! client's epoch may come from the source cluster, and a lower end offset would make the client assume that the log
//! was truncated.

use std::ops::RangeInclusive;

use chronik_controller::acl::AclOperation;
use chronik_controller::topic_import::Imported;
use chronik_protocol::generated::offset_for_leader_epoch_request::{
    OffsetForLeaderEpochRequest, OffsetForLeaderPartition,
};
use chronik_protocol::generated::offset_for_leader_epoch_response::{
    EpochEndOffset, OffsetForLeaderEpochResponse, OffsetForLeaderTopicResult,
};
use chronik_types::{ErrorCode, LeaderEpoch, Offset, PartitionId, TopicId};

use super::access::TopicKey;
use super::{Access, Context, Handled, Handler};
use crate::replica::error_code::of_partition;

pub(super) struct OffsetForLeaderEpoch;

impl Handler for OffsetForLeaderEpoch {
    type Request = OffsetForLeaderEpochRequest;
    const VERSIONS: RangeInclusive<i16> = 2..=4;
    const ACCESS: Access<OffsetForLeaderEpochRequest> = Access::topics(AclOperation::Describe);

    async fn handle(
        context: Context,
        request: OffsetForLeaderEpochRequest,
    ) -> Handled<OffsetForLeaderEpochResponse> {
        let image = context.node.image();
        let topics = request.topics.into_iter().map(|topic| {
            let found = context.resolve_topic(&image, TopicKey::Name(&topic.topic));
            let imported = found.ok().and_then(|topic| image.imported(&topic.name));
            let id = found.map(|topic| topic.id);
            OffsetForLeaderTopicResult {
                partitions: topic
                    .partitions
                    .iter()
                    .map(|requested| {
                        respond(
                            requested,
                            look_up(&context, id, imported.as_ref(), requested),
                        )
                    })
                    .collect(),
                topic: topic.topic,
            }
        });
        OffsetForLeaderEpochResponse {
            topics: topics.collect(),
            ..OffsetForLeaderEpochResponse::default()
        }
        .into()
    }
}

/// Returns the largest epoch that is not above the requested one, and its end offset. The current epoch ends at the
/// high watermark.
fn look_up(
    context: &Context,
    topic: Result<TopicId, ErrorCode>,
    imported: Option<&Imported>,
    requested: &OffsetForLeaderPartition,
) -> Result<Option<(LeaderEpoch, Offset)>, ErrorCode> {
    let topic = topic?;
    let code = |error| of_partition(&error);
    let partition = context
        .node
        .partition(topic, PartitionId::new(requested.partition))
        .map_err(code)?;
    let current = (requested.current_leader_epoch >= 0)
        .then(|| LeaderEpoch::new(requested.current_leader_epoch));
    let positions = partition.positions(current).map_err(code)?;
    let epoch = LeaderEpoch::new(requested.leader_epoch);
    if epoch == positions.leader_epoch {
        return Ok(Some((epoch, positions.high_watermark)));
    }
    let found = partition.epoch_end(epoch);
    let floor =
        imported.map(|imported| imported.end(requested.partition, positions.high_watermark.get()));
    let floor =
        floor.filter(|floor| epoch.get() >= 0 && found.is_none_or(|(_, end)| end.get() < *floor));
    Ok(floor.map(|end| (epoch, Offset::new(end))).or(found))
}

fn respond(
    requested: &OffsetForLeaderPartition,
    found: Result<Option<(LeaderEpoch, Offset)>, ErrorCode>,
) -> EpochEndOffset {
    let mut response = EpochEndOffset {
        partition: requested.partition,
        leader_epoch: -1,
        end_offset: -1,
        ..EpochEndOffset::default()
    };
    match found {
        Ok(None) => {}
        Ok(Some((epoch, end))) => {
            response.leader_epoch = epoch.get();
            response.end_offset = end.get();
        }
        Err(code) => response.error_code = code.code(),
    }
    response
}
