//! The records of the members of a share group, in Kafka's formats.
//!
//! | type | key | value |
//! |---|---|---|
//! | 10 | group, member | what the member has declared |
//! | 11 | group | the group epoch, and the hash of the subscribed topics |
//! | 12 | group | the epoch and time of the target assignment |
//! | 13 | group, member | the member's target assignment |
//! | 14 | group, member | the member's epoch and current assignment |
//!
//! Out of scope: type 15, which Kafka uses to track the state in its separate share coordinator.

use bytes::Bytes;
use chronik_protocol::generated::share_group_current_member_assignment_value::TopicPartitions;
use chronik_protocol::generated::share_group_target_assignment_member_value::TopicPartition;
use chronik_protocol::generated::{
    ShareGroupCurrentMemberAssignmentKey as CurrentKey,
    ShareGroupCurrentMemberAssignmentValue as CurrentValue,
    ShareGroupMemberMetadataKey as MemberKey, ShareGroupMemberMetadataValue as MemberValue,
    ShareGroupMetadataKey as GroupKey, ShareGroupMetadataValue as GroupValue,
    ShareGroupTargetAssignmentMemberKey as TargetKey,
    ShareGroupTargetAssignmentMemberValue as TargetValue,
    ShareGroupTargetAssignmentMetadataKey as TargetEpochKey,
    ShareGroupTargetAssignmentMetadataValue as TargetEpochValue,
};
use chronik_protocol::{Decoder, EncodeError, Message, Str};
use chronik_types::{CollectBTree, Timestamp, TopicId};

use crate::assignor::{Partitions, by_topic, of_topic};
use crate::consumer::Change;
use crate::consumer::member::{Current, Member, topic_list};
use crate::encoding::{Record, ReplayError, read_value, record};
use crate::group::request::Client;
use crate::membership::state::{GroupEpoch, TargetEpoch};

/// Decodes a record whose type has been read from `key`. Returns `None` unless the type is 10 to 14.
pub(crate) fn read(
    record_type: i16,
    key: &mut Decoder,
    value: Option<&Bytes>,
) -> Result<Option<(Str, Change)>, ReplayError> {
    Ok(Some(match record_type {
        GroupKey::RECORD_TYPE => {
            let key = GroupKey::decode(key, 0)?;
            let value = read_value(record_type, value)?.map(|value: GroupValue| GroupEpoch {
                epoch: value.epoch,
                inputs: value.metadata_hash,
            });
            (key.group_id, Change::GroupEpoch(value))
        }
        TargetEpochKey::RECORD_TYPE => {
            let key = TargetEpochKey::decode(key, 0)?;
            let value =
                read_value(record_type, value)?.map(|target: TargetEpochValue| TargetEpoch {
                    epoch: target.assignment_epoch,
                    at: Timestamp::from_millis(target.assignment_timestamp),
                });
            (key.group_id, Change::TargetEpoch(value))
        }
        MemberKey::RECORD_TYPE => {
            let key = MemberKey::decode(key, 0)?;
            let value = read_value(record_type, value)?.map(read_member);
            (key.group_id, Change::Member(key.member_id, value))
        }
        CurrentKey::RECORD_TYPE => {
            let key = CurrentKey::decode(key, 0)?;
            let value = read_value(record_type, value)?.map(read_current);
            (key.group_id, Change::Current(key.member_id, value))
        }
        TargetKey::RECORD_TYPE => {
            let key = TargetKey::decode(key, 0)?;
            let value = read_value(record_type, value)?.map(read_target);
            (key.group_id, Change::Target(key.member_id, value))
        }
        _ => return Ok(None),
    }))
}

pub(super) fn write(group: &Str, change: &Change) -> Result<Record, EncodeError> {
    let group_id = group.clone();
    match change {
        Change::GroupEpoch(value) => {
            let value = value.map(|value| GroupValue {
                epoch: value.epoch,
                metadata_hash: value.inputs,
            });
            record(
                GroupKey::RECORD_TYPE,
                &GroupKey { group_id },
                value.as_ref(),
            )
        }
        Change::TargetEpoch(value) => {
            let value = value.map(|value| TargetEpochValue {
                assignment_epoch: value.epoch,
                assignment_timestamp: value.at.as_millis(),
            });
            let key = TargetEpochKey { group_id };
            record(TargetEpochKey::RECORD_TYPE, &key, value.as_ref())
        }
        Change::Member(id, value) => {
            let member_id = id.clone();
            let value = value.as_ref().map(|member| MemberValue {
                rack_id: member.rack.clone(),
                client_id: member.client.id.clone(),
                client_host: member.client.host.clone(),
                subscribed_topic_names: member.topics.to_vec(),
            });
            let key = MemberKey {
                group_id,
                member_id,
            };
            record(MemberKey::RECORD_TYPE, &key, value.as_ref())
        }
        Change::Current(id, value) => {
            let member_id = id.clone();
            let key = CurrentKey {
                group_id,
                member_id,
            };
            let value = value.as_ref().map(write_current);
            record(CurrentKey::RECORD_TYPE, &key, value.as_ref())
        }
        Change::Target(id, value) => {
            let member_id = id.clone();
            let key = TargetKey {
                group_id,
                member_id,
            };
            let value = value.as_ref().map(write_target);
            record(TargetKey::RECORD_TYPE, &key, value.as_ref())
        }
        Change::Extra(..) => unreachable!("members of share groups subscribe only by name"),
    }
}

fn read_member(value: MemberValue) -> Box<Member> {
    Box::new(Member {
        rack: value.rack_id.as_ref().map(Str::detached),
        client: Client {
            id: value.client_id.detached(),
            host: value.client_host.detached(),
        },
        topics: topic_list(value.subscribed_topic_names),
        ..Member::default()
    })
}

fn read_current(value: CurrentValue) -> Current {
    let topics = value.assigned_partitions.iter();
    let partitions = topics.flat_map(|of| of_topic(TopicId::new(of.topic_id), &of.partitions));
    Current {
        epoch: value.member_epoch,
        previous_epoch: value.previous_member_epoch,
        assigned: partitions.map(|partition| (partition, 0)).collect_btree(),
        ..Current::default()
    }
}

fn write_current(current: &Current) -> CurrentValue {
    let topics = by_topic(current.assigned.keys()).into_iter();
    let topics = topics.map(|(topic, partitions)| TopicPartitions {
        topic_id: topic.get(),
        partitions,
    });
    CurrentValue {
        member_epoch: current.epoch,
        previous_member_epoch: current.previous_epoch,
        state: 0,
        assigned_partitions: topics.collect(),
    }
}

fn read_target(value: TargetValue) -> Partitions {
    let topics = value.topic_partitions.iter();
    let partitions = topics.flat_map(|of| of_topic(TopicId::new(of.topic_id), &of.partitions));
    partitions.collect_btree()
}

fn write_target(target: &Partitions) -> TargetValue {
    let topics = by_topic(target).into_iter();
    let topics = topics.map(|(topic, partitions)| TopicPartition {
        topic_id: topic.get(),
        partitions,
    });
    TargetValue {
        topic_partitions: topics.collect(),
    }
}
