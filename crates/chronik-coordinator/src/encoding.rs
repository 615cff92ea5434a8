//! The records that coordinators store, as Kafka 4.4 writes them.
//!
//! ```text
//! key:   i16 type, message
//! value: i16 version, message; a null value is a tombstone
//! ```

use std::fmt;

use bytes::Bytes;
use chronik_protocol::generated::{
    GroupMetadataKey, GroupMetadataValue, OffsetCommitKey, OffsetCommitValue,
};
use chronik_protocol::{DecodeError, Decoder, EncodeError, Encoder, Limits, Message};

/// A record to append. Its timestamp is the time of the call that made it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Record {
    /// The record's key, which compaction uses.
    pub key: Bytes,
    /// The record's value. `None` is a tombstone.
    pub value: Option<Bytes>,
}

/// Why a record cannot be read. The record has no effect, and the rest of the log can still be replayed.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ReplayError {
    /// There is no key.
    NoKey,
    /// The record type is unknown in this topic.
    UnknownType(i16),
    /// The value has an unknown version.
    UnknownVersion {
        /// The type of the record.
        record_type: i16,
        /// The version.
        version: i16,
    },
    /// The record has a transaction state that is never stored.
    UnknownTransactionState(i8),
    /// A share group's record has offset ranges that cannot be decoded.
    MalformedRanges,
    /// The bytes cannot be decoded as their record type.
    Malformed(DecodeError),
}

impl fmt::Display for ReplayError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NoKey => f.write_str("the record has no key"),
            Self::UnknownType(record_type) => write!(f, "unknown record type {record_type}"),
            Self::UnknownVersion {
                record_type,
                version,
            } => write!(
                f,
                "unknown value version {version} for record type {record_type}"
            ),
            Self::UnknownTransactionState(state) => write!(f, "unknown transaction state {state}"),
            Self::MalformedRanges => f.write_str("malformed offset ranges"),
            Self::Malformed(error) => write!(f, "malformed record: {error}"),
        }
    }
}

impl std::error::Error for ReplayError {}

impl From<DecodeError> for ReplayError {
    fn from(error: DecodeError) -> Self {
        Self::Malformed(error)
    }
}

/// The record type for a share group's state of one partition. This type is specific to Chronik.
pub(crate) const SHARE_STATE_TYPE: i16 = 10_000;
/// The record type for changes to that state.
pub(crate) const SHARE_CHANGES_TYPE: i16 = 10_001;
/// The record type for a page of a share group's failed jobs.
pub(crate) const SHARE_FAILED_JOBS_TYPE: i16 = 10_002;
/// The version in which offsets are written.
const OFFSET_VERSION: i16 = 4;
/// The version in which group metadata is written: the newest without tagged fields.
const GROUP_VERSION: i16 = 3;

pub(crate) fn read_value<M: Message>(
    record_type: i16,
    value: Option<&Bytes>,
) -> Result<Option<M>, ReplayError> {
    let Some(value) = value else {
        return Ok(None);
    };
    let mut d = Decoder::new(value.clone(), Limits::default());
    let version: i16 = d.read()?;
    if !M::VERSIONS.contains(&version) {
        return Err(ReplayError::UnknownVersion {
            record_type,
            version,
        });
    }
    Ok(Some(M::decode(&mut d, version)?))
}

/// The record of a committed offset.
pub(crate) fn offset(
    key: &OffsetCommitKey,
    value: &OffsetCommitValue,
) -> Result<Record, EncodeError> {
    // Use v1 if the offset has an expiry time, because only that version has a field for it.
    let version = match value.expire_timestamp {
        ..0 => OFFSET_VERSION,
        _ => 1,
    };
    Ok(Record {
        key: tagged(OffsetCommitKey::RECORD_TYPE, key, 0)?,
        value: Some(tagged(version, value, version)?),
    })
}

/// The tombstone of a committed offset.
pub(crate) fn offset_tombstone(key: &OffsetCommitKey) -> Result<Record, EncodeError> {
    Ok(Record {
        key: tagged(OffsetCommitKey::RECORD_TYPE, key, 0)?,
        value: None,
    })
}

/// The record of a group, or its tombstone.
pub(crate) fn group(
    key: &GroupMetadataKey,
    value: Option<&GroupMetadataValue>,
) -> Result<Record, EncodeError> {
    let value = value.map(|value| tagged(GROUP_VERSION, value, GROUP_VERSION));
    Ok(Record {
        key: tagged(GroupMetadataKey::RECORD_TYPE, key, 0)?,
        value: value.transpose()?,
    })
}

/// A record whose value has version 0, or its tombstone.
pub(crate) fn record(
    record_type: i16,
    key: &impl Message,
    value: Option<&impl Message>,
) -> Result<Record, EncodeError> {
    Ok(Record {
        key: tagged(record_type, key, 0)?,
        value: value.map(|value| tagged(0, value, 0)).transpose()?,
    })
}

/// Encodes a message, prefixed with its type or version.
pub(crate) fn tagged<M: Message>(
    tag: i16,
    message: &M,
    version: i16,
) -> Result<Bytes, EncodeError> {
    let mut e = Encoder::with_capacity(64);
    e.write(&tag)?;
    message.encode(&mut e, version)?;
    Ok(e.finish().into_bytes())
}
