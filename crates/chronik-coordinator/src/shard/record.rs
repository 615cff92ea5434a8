//! Reads a record of `__consumer_offsets`, in every version that Kafka 4.4 reads.
//!
//! Types 0 and 1 are offsets, and type 2 is a classic group. Types 3, 5 to 8 and 16 belong to a consumer group, 10 to
//! 14 and 10000 to 10002 to a share group, and 17 and 19 to 23 to a Streams group.

use bytes::Bytes;
use chronik_protocol::generated::{
    GroupMetadataKey, GroupMetadataValue, LegacyOffsetCommitKey, OffsetCommitKey, OffsetCommitValue,
};
use chronik_protocol::{Decoder, Limits, Message, Str};

use crate::assignor::Partition;
use crate::consumer::{self, Change};
use crate::encoding::{
    ReplayError, SHARE_CHANGES_TYPE, SHARE_FAILED_JOBS_TYPE, SHARE_STATE_TYPE, read_value,
};
use crate::{share, streams};

/// The highest record type that Kafka defines for any kind of group.
const NEWEST_TYPE: i16 = 23;

/// A decoded record of `__consumer_offsets`.
#[derive(Debug)]
pub(crate) enum GroupRecord {
    Offset(OffsetCommitKey, Option<OffsetCommitValue>),
    Group(GroupMetadataKey, Option<GroupMetadataValue>),
    /// The id of a consumer group, and the new value of one of its keys.
    Consumer(Str, Change),
    /// The id of a share group, and the new value of one of its membership keys.
    ShareMembers(Str, Change),
    ShareState(Str, Partition, Option<share::Stored>),
    SharePart(Str, Partition, share::Part),
    Streams(Str, streams::Change),
    /// A record of a type that only Kafka uses.
    Other,
}

pub(crate) fn read(key: Option<&Bytes>, value: Option<&Bytes>) -> Result<GroupRecord, ReplayError> {
    let mut d = Decoder::new(key.ok_or(ReplayError::NoKey)?.clone(), Limits::default());
    let record_type: i16 = d.read()?;
    match record_type {
        LegacyOffsetCommitKey::RECORD_TYPE => {
            let key = LegacyOffsetCommitKey::decode(&mut d, 0)?;
            let key = OffsetCommitKey {
                group: key.group,
                topic: key.topic,
                partition: key.partition,
            };
            Ok(GroupRecord::Offset(key, read_value(record_type, value)?))
        }
        OffsetCommitKey::RECORD_TYPE => {
            let key = OffsetCommitKey::decode(&mut d, 0)?;
            Ok(GroupRecord::Offset(key, read_value(record_type, value)?))
        }
        GroupMetadataKey::RECORD_TYPE => {
            let key = GroupMetadataKey::decode(&mut d, 0)?;
            Ok(GroupRecord::Group(key, read_value(record_type, value)?))
        }
        SHARE_STATE_TYPE => {
            let (group, partition, value) = share::read_record(&mut d, value)?;
            Ok(GroupRecord::ShareState(group, partition, value))
        }
        SHARE_CHANGES_TYPE | SHARE_FAILED_JOBS_TYPE => {
            let (group, partition, part) = share::Part::read(record_type, &mut d, value)?;
            Ok(GroupRecord::SharePart(group, partition, part))
        }
        3..=NEWEST_TYPE => Ok(
            if let Some((group, change)) = consumer::read_record(record_type, &mut d, value)? {
                GroupRecord::Consumer(group, change)
            } else if let Some((group, change)) =
                share::read_member_record(record_type, &mut d, value)?
            {
                GroupRecord::ShareMembers(group, change)
            } else if let Some((group, change)) = streams::read_record(record_type, &mut d, value)?
            {
                GroupRecord::Streams(group, change)
            } else {
                GroupRecord::Other
            },
        ),
        _ => Err(ReplayError::UnknownType(record_type)),
    }
}
