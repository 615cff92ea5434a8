//! The record that stores a share group's state for one partition.
//!
//! The key and value have the format of a snapshot in Kafka's `__share_group_state` topic. The record type differs from
//! Kafka's, because Kafka's type number already has another meaning in `__consumer_offsets`. From level 9 of
//! `chronik.version` on, tagged field 10000 of the value holds the topic's partition count at the time when the group
//! began to read the topic.

use bytes::Bytes;
use chronik_protocol::generated::share_snapshot_value::StateBatch;
use chronik_protocol::generated::{ShareSnapshotKey, ShareSnapshotValue};
use chronik_protocol::{Decoder, EncodeError, Message, Str};
use chronik_types::{Offset, Timestamp, TopicId};

use super::Stored;
use crate::assignor::Partition;
use crate::encoding::{Record, ReplayError, SHARE_STATE_TYPE, read_value, record};
use crate::group::share_state::{ShareOwner, ShareSnapshot, StoredRange, StoredState};

/// Decodes a record whose type has been read from `key`.
pub(crate) fn read(
    key: &mut Decoder,
    value: Option<&Bytes>,
) -> Result<(Str, Partition, Option<Stored>), ReplayError> {
    let key = ShareSnapshotKey::decode(key, 0)?;
    let partition = Partition {
        topic: TopicId::new(key.topic_id),
        index: key.partition,
    };
    let value = read_value(SHARE_STATE_TYPE, value)?.map(|value: ShareSnapshotValue| {
        let ranges = value.state_batches.iter().map(|batch| StoredRange {
            first: batch.first_offset,
            last: batch.last_offset,
            state: StoredState::from_code(batch.delivery_state),
            count: batch.delivery_count,
        });
        let snapshot = ShareSnapshot {
            owner: ShareOwner {
                leader_epoch: value.leader_epoch,
                state_epoch: value.state_epoch,
                created_at: Timestamp::from_millis(value.create_timestamp),
            },
            sequence: value.snapshot_epoch,
            start: Offset::new(value.start_offset),
            ranges: ranges.collect(),
            failed: Vec::new(),
        };
        let written_at = Timestamp::from_millis(value.write_timestamp);
        Stored {
            snapshot,
            written_at,
            initial_partitions: Some(value.initial_partitions).filter(|count| *count >= 0),
            next_slot: 0,
        }
    });
    Ok((key.group_id, partition, value))
}

pub(super) fn write(
    group: &Str,
    partition: Partition,
    value: Option<&Stored>,
) -> Result<Record, EncodeError> {
    let key = ShareSnapshotKey {
        group_id: group.clone(),
        topic_id: partition.topic.get(),
        partition: partition.index,
    };
    let value = value.map(
        |Stored {
             snapshot,
             written_at,
             initial_partitions,
             ..
         }| {
            let batches = snapshot.ranges.iter().map(|range| StateBatch {
                first_offset: range.first,
                last_offset: range.last,
                delivery_state: range.state as i8,
                delivery_count: range.count,
            });
            ShareSnapshotValue {
                snapshot_epoch: snapshot.sequence,
                state_epoch: snapshot.owner.state_epoch,
                leader_epoch: snapshot.owner.leader_epoch,
                start_offset: snapshot.start.get(),
                delivery_complete_count: i32::try_from(snapshot.finished()).unwrap_or(i32::MAX),
                create_timestamp: snapshot.owner.created_at.as_millis(),
                write_timestamp: written_at.as_millis(),
                state_batches: batches.collect(),
                initial_partitions: initial_partitions.unwrap_or(-1),
            }
        },
    );
    record(SHARE_STATE_TYPE, &key, value.as_ref())
}
