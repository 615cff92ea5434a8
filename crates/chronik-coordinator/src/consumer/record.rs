//! The records of a consumer group, in Kafka's formats.
//!
//! | type | key | value |
//! |---|---|---|
//! | 3 | group | the group epoch, and the hash of the subscribed topics |
//! | 5 | group, member | the member's subscription and settings |
//! | 6 | group | the epoch and time of the target assignment |
//! | 7 | group, member | the member's target assignment |
//! | 8 | group, member | the member's epoch and current assignment |
//! | 16 | group, regular expression | the topics that it matched |
//!
//! Out of scope: type 4, which only Kafka before 4.1 wrote.

use bytes::Bytes;
use chronik_protocol::generated::consumer_group_current_member_assignment_value::TopicPartitions;
use chronik_protocol::generated::consumer_group_member_metadata_value::{
    ClassicMemberMetadata, ClassicProtocol,
};
use chronik_protocol::generated::consumer_group_target_assignment_member_value::TopicPartition;
use chronik_protocol::generated::{
    ConsumerGroupCurrentMemberAssignmentKey as CurrentKey,
    ConsumerGroupCurrentMemberAssignmentValue as CurrentValue,
    ConsumerGroupMemberMetadataKey as MemberKey, ConsumerGroupMemberMetadataValue as MemberValue,
    ConsumerGroupMetadataKey as GroupKey, ConsumerGroupMetadataValue as GroupValue,
    ConsumerGroupRegularExpressionKey as PatternKey,
    ConsumerGroupRegularExpressionValue as PatternValue,
    ConsumerGroupTargetAssignmentMemberKey as TargetKey,
    ConsumerGroupTargetAssignmentMemberValue as TargetValue,
    ConsumerGroupTargetAssignmentMetadataKey as TargetEpochKey,
    ConsumerGroupTargetAssignmentMetadataValue as TargetEpochValue,
};
use chronik_protocol::{Decoder, EncodeError, Message, Str};
use chronik_types::{CollectBTree, Timestamp, TopicId};

use super::member::{ClassicMember, Current, Held, Member, topic_list};
use super::state::{Change, Matches};
use crate::assignor::{Partitions, by_topic, of_topic};
use crate::encoding::{Record, ReplayError, read_value, record};
use crate::group::request::{Client, Protocol, as_millis, millis, not_empty};
use crate::membership::state::{GroupEpoch, TargetEpoch};

/// Kafka's member states.
const STABLE: i8 = 0;
const UNREVOKED_PARTITIONS: i8 = 1;
const UNRELEASED_PARTITIONS: i8 = 2;

/// Decodes a record whose type has been read from `key`. Returns `None` if it is not a consumer group record.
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
                read_value(record_type, value)?.map(|value: TargetEpochValue| TargetEpoch {
                    epoch: value.assignment_epoch,
                    at: Timestamp::from_millis(value.assignment_timestamp),
                });
            (key.group_id, Change::TargetEpoch(value))
        }
        MemberKey::RECORD_TYPE => {
            let key = MemberKey::decode(key, 0)?;
            let value = read_value(record_type, value)?.map(|value| Box::new(read_member(value)));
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
        PatternKey::RECORD_TYPE => {
            let key = PatternKey::decode(key, 0)?;
            let value = read_value(record_type, value)?.map(|value: PatternValue| Matches {
                topics: topic_list(value.topics),
                metadata_version: value.version,
                at: Timestamp::from_millis(value.timestamp),
            });
            (
                key.group_id,
                Change::Extra(key.regular_expression.detached(), value),
            )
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
            let key = MemberKey {
                group_id,
                member_id: id.clone(),
            };
            record(
                MemberKey::RECORD_TYPE,
                &key,
                value.as_deref().map(write_member).as_ref(),
            )
        }
        Change::Current(id, value) => {
            let key = CurrentKey {
                group_id,
                member_id: id.clone(),
            };
            record(
                CurrentKey::RECORD_TYPE,
                &key,
                value.as_ref().map(write_current).as_ref(),
            )
        }
        Change::Target(id, value) => {
            let key = TargetKey {
                group_id,
                member_id: id.clone(),
            };
            record(
                TargetKey::RECORD_TYPE,
                &key,
                value.as_ref().map(write_target).as_ref(),
            )
        }
        Change::Extra(pattern, value) => {
            let key = PatternKey {
                group_id,
                regular_expression: pattern.clone(),
            };
            let value = value.as_ref().map(|value| PatternValue {
                topics: value.topics.to_vec(),
                version: value.metadata_version,
                timestamp: value.at.as_millis(),
            });
            record(PatternKey::RECORD_TYPE, &key, value.as_ref())
        }
    }
}

fn read_member(value: MemberValue) -> Member {
    let text = |text: Option<Str>| text.and_then(not_empty).map(|text| text.detached());
    // Treat classic metadata without protocols as absent, because that is what the decoder returns when the tagged
    // field is missing.
    let classic = value.classic_member_metadata;
    let classic = classic.filter(|classic| !classic.supported_protocols.is_empty());
    Member {
        instance: value.instance_id.as_ref().map(Str::detached),
        rack: text(value.rack_id),
        client: Client {
            id: value.client_id.detached(),
            host: value.client_host.detached(),
        },
        topics: topic_list(value.subscribed_topic_names),
        pattern: text(value.subscribed_topic_regex),
        rebalance_timeout: millis(value.rebalance_timeout_ms),
        assignor: text(value.server_assignor),
        classic: classic.map(|classic| ClassicMember {
            session_timeout: millis(classic.session_timeout_ms),
            protocols: classic
                .supported_protocols
                .iter()
                .map(|protocol| Protocol {
                    name: protocol.name.detached(),
                    metadata: Bytes::copy_from_slice(&protocol.metadata),
                })
                .collect(),
        }),
    }
}

fn write_member(member: &Member) -> MemberValue {
    let classic = member.classic.as_ref();
    MemberValue {
        instance_id: member.instance.clone(),
        rack_id: member.rack.clone(),
        client_id: member.client.id.clone(),
        client_host: member.client.host.clone(),
        subscribed_topic_names: member.topics.to_vec(),
        subscribed_topic_regex: Some(member.pattern.clone().unwrap_or_default()),
        rebalance_timeout_ms: as_millis(member.rebalance_timeout),
        server_assignor: member.assignor.clone(),
        classic_member_metadata: classic.map(|classic| ClassicMemberMetadata {
            session_timeout_ms: as_millis(classic.session_timeout),
            supported_protocols: classic
                .protocols
                .iter()
                .map(|protocol| ClassicProtocol {
                    name: protocol.name.clone(),
                    metadata: protocol.metadata.clone(),
                })
                .collect(),
        }),
    }
}

fn read_current(value: CurrentValue) -> Current {
    let held = |topics: &[TopicPartitions]| -> Held {
        let partitions = topics.iter().flat_map(|topic| {
            // Kafka before 4.3 did not store assignment epochs, so use the member epoch where they are missing.
            let epochs = topic.assignment_epochs.iter().flatten().copied();
            let epochs = epochs.chain(std::iter::repeat(value.member_epoch.max(0)));
            of_topic(TopicId::new(topic.topic_id), &topic.partitions).zip(epochs)
        });
        partitions.collect_btree()
    };
    let revoking = held(&value.partitions_pending_revocation);
    Current {
        epoch: value.member_epoch,
        previous_epoch: value.previous_member_epoch,
        is_waiting: value.state != STABLE && revoking.is_empty(),
        assigned: held(&value.assigned_partitions),
        revoking,
    }
}

fn write_current(current: &Current) -> CurrentValue {
    let topics = |held: &Held| -> Vec<TopicPartitions> {
        let mut epochs = held.values().copied();
        let topics = by_topic(held.keys()).into_iter();
        let topics = topics.map(|(topic, partitions)| TopicPartitions {
            topic_id: topic.get(),
            assignment_epochs: Some(epochs.by_ref().take(partitions.len()).collect()),
            partitions,
        });
        topics.collect()
    };
    CurrentValue {
        member_epoch: current.epoch,
        previous_member_epoch: current.previous_epoch,
        state: match (current.revoking.is_empty(), current.is_waiting) {
            (false, _) => UNREVOKED_PARTITIONS,
            (true, true) => UNRELEASED_PARTITIONS,
            (true, false) => STABLE,
        },
        assigned_partitions: topics(&current.assigned),
        partitions_pending_revocation: topics(&current.revoking),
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
