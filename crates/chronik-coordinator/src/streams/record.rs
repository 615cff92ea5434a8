//! The records of a Streams group, in Kafka's formats.
//!
//! | type | key | value |
//! |---|---|---|
//! | 17 | group | the group epoch, the hash of the tasks, and whether the topology is ready |
//! | 19 | group, member | what the member has declared |
//! | 20 | group | the epoch and time of the target assignment |
//! | 21 | group, member | the member's target assignment |
//! | 22 | group, member | the member's epoch and current assignment |
//! | 23 | group | the topology |

use std::sync::Arc;

use bytes::Bytes;
use chronik_protocol::generated::streams_group_current_member_assignment_value::TaskIds as HeldIds;
use chronik_protocol::generated::streams_group_target_assignment_member_value::TaskIds;
use chronik_protocol::generated::{
    StreamsGroupCurrentMemberAssignmentKey as CurrentKey,
    StreamsGroupCurrentMemberAssignmentValue as CurrentValue,
    StreamsGroupMemberMetadataKey as MemberKey, StreamsGroupMetadataKey as GroupKey,
    StreamsGroupMetadataValue as GroupValue, StreamsGroupTargetAssignmentMemberKey as TargetKey,
    StreamsGroupTargetAssignmentMemberValue as TargetValue,
    StreamsGroupTargetAssignmentMetadataKey as TargetEpochKey,
    StreamsGroupTargetAssignmentMetadataValue as TargetEpochValue,
    StreamsGroupTopologyKey as TopologyKey,
};
use chronik_protocol::{Decoder, EncodeError, Message, Str};
use chronik_types::Timestamp;

use super::state::{Change, Current, Held, Inputs, Role, Task, Tasks, Topology};
use crate::encoding::{Record, ReplayError, read_value, record};
use crate::membership::state::{GroupEpoch, TargetEpoch};

/// Kafka's member states.
const STABLE: i8 = 1;
const UNREVOKED_TASKS: i8 = 2;
const UNRELEASED_TASKS: i8 = 3;

/// Decodes a record whose type has been read from `key`. Returns `None` if the type does not belong to a Streams group.
pub(crate) fn read(
    record_type: i16,
    key: &mut Decoder,
    value: Option<&Bytes>,
) -> Result<Option<(Str, Change)>, ReplayError> {
    // The value is copied because the state keeps slices of it, which would otherwise keep the whole read buffer in
    // memory.
    let value = value.map(|value| Bytes::copy_from_slice(value));
    let value = value.as_ref();
    Ok(Some(match record_type {
        GroupKey::RECORD_TYPE => {
            let key = GroupKey::decode(key, 0)?;
            let value = read_value(record_type, value)?.map(|value: GroupValue| GroupEpoch {
                epoch: value.epoch,
                inputs: Inputs {
                    hash: value.metadata_hash,
                    validated: Some(value.validated_topology_epoch).filter(|epoch| *epoch >= 0),
                },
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
        TopologyKey::RECORD_TYPE => {
            let key = TopologyKey::decode(key, 0)?;
            let value =
                read_value(record_type, value)?.map(|topology| Arc::new(Topology::new(topology)));
            (key.group_id, Change::Extra((), value))
        }
        MemberKey::RECORD_TYPE => {
            let key = MemberKey::decode(key, 0)?;
            let value = read_value(record_type, value)?.map(Box::new);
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
                metadata_hash: value.inputs.hash,
                validated_topology_epoch: value.inputs.validated.unwrap_or(-1),
                ..GroupValue::default()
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
        Change::Extra((), value) => {
            let value = value.as_ref().map(|topology| &topology.value);
            record(TopologyKey::RECORD_TYPE, &TopologyKey { group_id }, value)
        }
        Change::Member(id, value) => {
            let member_id = id.clone();
            let key = MemberKey {
                group_id,
                member_id,
            };
            record(MemberKey::RECORD_TYPE, &key, value.as_deref())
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
    }
}

/// Selects the tasks with the given role and groups them by subtopology. `tasks` must be sorted.
pub(super) fn by_subtopology<'a>(
    tasks: impl Iterator<Item = (&'a Task, Role)>,
    role: Role,
) -> Vec<(Str, Vec<i32>)> {
    let mut groups: Vec<(Str, Vec<i32>)> = Vec::new();
    for (task, _) in tasks.filter(|(_, other)| *other == role) {
        match groups.last_mut() {
            Some((id, partitions)) if *id == task.subtopology => partitions.push(task.partition),
            _ => groups.push((task.subtopology.clone(), vec![task.partition])),
        }
    }
    groups
}

/// The inverse of [`by_subtopology`], for one subtopology.
pub(super) fn of_subtopology(id: &Str, partitions: &[i32]) -> impl Iterator<Item = Task> {
    partitions.iter().map(|&partition| Task {
        subtopology: id.clone(),
        partition,
    })
}

fn read_current(value: CurrentValue) -> Current {
    let held = |active: &[HeldIds], standby: &[HeldIds], warm_up: &[HeldIds]| {
        let mut held = Held::new();
        for (lists, role) in [
            (warm_up, Role::Standby),
            (standby, Role::Standby),
            (active, Role::Active),
        ] {
            for ids in lists {
                let epochs = ids.assignment_epochs.iter().flatten().copied();
                let epochs = epochs.chain(std::iter::repeat(value.member_epoch.max(0)));
                let tasks = of_subtopology(&ids.subtopology_id, &ids.partitions);
                held.extend(tasks.zip(epochs.map(|epoch| (role, epoch))));
            }
        }
        held
    };
    let revoking = held(
        &value.active_tasks_pending_revocation,
        &value.standby_tasks_pending_revocation,
        &value.warmup_tasks_pending_revocation,
    );
    Current {
        epoch: value.member_epoch,
        previous_epoch: value.previous_member_epoch,
        is_waiting: value.state != STABLE && revoking.is_empty(),
        assigned: held(
            &value.active_tasks,
            &value.standby_tasks,
            &value.warmup_tasks,
        ),
        revoking,
    }
}

fn write_current(current: &Current) -> CurrentValue {
    let ids = |held: &Held, role: Role| -> Vec<HeldIds> {
        let mut epochs = held
            .values()
            .filter(|grant| grant.0 == role)
            .map(|grant| grant.1);
        let groups = by_subtopology(held.iter().map(|(task, grant)| (task, grant.0)), role);
        let groups = groups
            .into_iter()
            .map(|(subtopology_id, partitions)| HeldIds {
                subtopology_id,
                assignment_epochs: Some(epochs.by_ref().take(partitions.len()).collect()),
                partitions,
            });
        groups.collect()
    };
    CurrentValue {
        member_epoch: current.epoch,
        previous_member_epoch: current.previous_epoch,
        state: match (current.revoking.is_empty(), current.is_waiting) {
            (false, _) => UNREVOKED_TASKS,
            (true, true) => UNRELEASED_TASKS,
            (true, false) => STABLE,
        },
        active_tasks: ids(&current.assigned, Role::Active),
        standby_tasks: ids(&current.assigned, Role::Standby),
        active_tasks_pending_revocation: ids(&current.revoking, Role::Active),
        standby_tasks_pending_revocation: ids(&current.revoking, Role::Standby),
        ..CurrentValue::default()
    }
}

fn read_target(value: TargetValue) -> Tasks {
    let mut target = Tasks::new();
    for (lists, role) in [
        (&value.standby_tasks, Role::Standby),
        (&value.active_tasks, Role::Active),
    ] {
        let tasks = lists
            .iter()
            .flat_map(|ids| of_subtopology(&ids.subtopology_id, &ids.partitions));
        target.extend(tasks.map(|task| (task, role)));
    }
    target
}

fn write_target(target: &Tasks) -> TargetValue {
    let ids = |role: Role| -> Vec<TaskIds> {
        let groups = by_subtopology(target.iter().map(|(task, role)| (task, *role)), role);
        let groups = groups.into_iter();
        groups
            .map(|(subtopology_id, partitions)| TaskIds {
                subtopology_id,
                partitions,
            })
            .collect()
    };
    TargetValue {
        active_tasks: ids(Role::Active),
        standby_tasks: ids(Role::Standby),
        warmup_tasks: Vec::new(),
    }
}
