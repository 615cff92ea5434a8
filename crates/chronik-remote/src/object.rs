//! The keys of objects, and the envelope around their bodies.
//!
//! ```text
//! "CHRB" | kind u8 | format version u8 | body | CRC-32C u32 of the key and all bytes before
//! ```
//! The key is part of the checksum, so an object that is stored under the wrong key counts as corrupt.

use std::fmt;
use std::str::FromStr;

use bytes::Bytes;
use chronik_types::codec::{DecodeError, Reader, Writer};
use chronik_types::{NodeId, PartitionId, Timestamp, TopicId};
use crc_fast::{CrcAlgorithm, Digest};

const MAGIC: &[u8; 4] = b"CHRB";
const FORMAT: u8 = 1;
/// How many candidate headers [`find_sealed`] tries. Record data may look like a header too, and each attempt computes
/// a checksum.
const HEADERS_TRIED_MAX: usize = 8;

/// A partition of a topic.
pub type PartitionKey = (TopicId, PartitionId);

/// The body of an object.
pub trait Object: Sized {
    /// The byte in the envelope that identifies the type of the body.
    const KIND: u8;
    /// The newest format version of this type that can be read.
    const NEWEST_FORMAT: u8 = FORMAT;
    /// The lowest format version that can represent this object.
    fn format(&self) -> u8 {
        FORMAT
    }
    /// Appends the body.
    fn write(&self, w: &mut Writer);
    /// Reads what [`Self::write`] wrote.
    fn read(r: &mut Reader<'_>) -> Result<Self, DecodeError>;
}

pub(crate) fn checksum<'a>(parts: impl IntoIterator<Item = &'a [u8]>) -> u32 {
    let mut digest = Digest::new(CrcAlgorithm::Crc32Iscsi);
    parts.into_iter().for_each(|part| digest.update(part));
    u32::try_from(digest.finalize()).expect("a CRC-32 has 32 bits")
}

pub(crate) fn seal<T: Object>(key: &str, object: &T) -> Bytes {
    let mut w = Writer::default();
    w.bytes.extend(MAGIC);
    w.u8(T::KIND);
    w.u8(object.format());
    object.write(&mut w);
    w.u32(checksum([key.as_bytes(), &w.bytes]));
    w.bytes.into()
}

pub(crate) fn unseal<T: Object>(key: &str, bytes: &[u8]) -> Result<T, DecodeError> {
    let (sealed, crc) = bytes.split_last_chunk().ok_or(DecodeError::Truncated)?;
    if checksum([key.as_bytes(), sealed]) != u32::from_be_bytes(*crc) {
        return Err(DecodeError::Invalid { what: "checksum" });
    }
    let mut r = Reader::new(sealed);
    if r.take(MAGIC.len())? != MAGIC || r.u8()? != T::KIND {
        return Err(DecodeError::Invalid { what: "header" });
    }
    let version = r.u8()?;
    if !(FORMAT..=T::NEWEST_FORMAT).contains(&version) {
        return Err(DecodeError::UnsupportedVersion {
            what: "the object",
            version,
            newest: T::NEWEST_FORMAT,
        });
    }
    let object = T::read(&mut r)?;
    r.end().map(|()| object)
}

/// Finds the object at the end of `bytes`, and returns its position and body.
pub(crate) fn find_sealed<T: Object>(key: &str, bytes: &[u8]) -> Option<(usize, T)> {
    let header = [&MAGIC[..], &[T::KIND, FORMAT]].concat();
    let starts = bytes.windows(header.len()).enumerate().rev();
    let starts = starts.filter(|(_, window)| *window == header);
    starts
        .take(HEADERS_TRIED_MAX)
        .find_map(|(at, _)| Some((at, unseal(key, &bytes[at..]).ok()?)))
}

/// A key prefix that holds the versions of one object.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Folder {
    /// The marks of a [`crate::Horizon`].
    Horizon,
    /// The versions of the [`crate::Catalog`].
    Catalog,
    /// The versions of a node's [`crate::NodeIndex`].
    Node(NodeId),
    /// The versions of the [`crate::Snapshot`] of one partition of `__consumer_offsets`.
    Groups(PartitionId),
    /// The versions of a partition's [`crate::Manifest`].
    Manifests(PartitionKey),
}

impl Folder {
    /// The prefix for the second copies of this folder's versions. Only folders that every restore depends on have
    /// second copies.
    pub(crate) fn of_copies(self) -> Option<String> {
        match self {
            Self::Catalog => Some("catalog-copy".to_owned()),
            Self::Node(node) => Some(format!("nodes-copy/{node}")),
            Self::Groups(shard) => Some(format!("groups-copy/{shard}")),
            Self::Horizon | Self::Manifests(_) => None,
        }
    }
}

impl fmt::Display for Folder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Horizon => f.write_str("horizon"),
            Self::Catalog => f.write_str("catalog"),
            Self::Node(node) => write!(f, "nodes/{node}"),
            Self::Groups(shard) => write!(f, "groups/{shard}"),
            Self::Manifests((topic, id)) => write!(f, "topics/{topic}/{id}/manifests"),
        }
    }
}

/// The name of an object in a [`Folder`], as `<epoch>-<sequence>-<time>-<suffix>`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Version {
    /// The writer's leader epoch; 0 for a catalog, a node's index and a mark.
    pub epoch: u32,
    /// One more than the sequence of the highest version that the writer knew.
    pub sequence: u64,
    /// When it was written, by the writer's clock.
    pub time: Timestamp,
    /// A random value, so that a delayed write never overwrites another object.
    pub suffix: u64,
}

impl Version {
    /// Returns a version that is higher than `previous`, unless `previous` has a later epoch.
    #[must_use]
    pub fn after(previous: Option<Self>, epoch: u32, time: Timestamp, suffix: u64) -> Self {
        Self {
            epoch,
            sequence: previous.map_or(0, |previous| previous.sequence.saturating_add(1)),
            time: time.max(Timestamp::default()),
            suffix,
        }
    }

    pub(crate) fn write(w: &mut Writer, version: Self) {
        w.u32(version.epoch);
        w.u64(version.sequence);
        write_time(w, version.time);
        w.u64(version.suffix);
    }

    pub(crate) fn read(r: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(Self {
            epoch: r.u32()?,
            sequence: r.u64()?,
            time: read_time(r)?,
            suffix: r.u64()?,
        })
    }
}

impl fmt::Display for Version {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let epoch = self.epoch;
        let sequence = self.sequence;
        let time = self.time.as_millis();
        write!(f, "{epoch:010}-{sequence:010}-{time}-{:016x}", self.suffix)
    }
}

impl FromStr for Version {
    type Err = ();

    fn from_str(name: &str) -> Result<Self, ()> {
        let mut parts = name.split('-');
        let mut part = || parts.next().ok_or(());
        let version = Self {
            epoch: part()?.parse().map_err(drop)?,
            sequence: part()?.parse().map_err(drop)?,
            time: Timestamp::from_millis(part()?.parse().map_err(drop)?),
            suffix: u64::from_str_radix(part()?, 16).map_err(drop)?,
        };
        (version.to_string() == name).then_some(version).ok_or(())
    }
}

pub(crate) fn write_time(w: &mut Writer, time: Timestamp) {
    w.i64(time.as_millis());
}

pub(crate) fn read_time(r: &mut Reader<'_>) -> Result<Timestamp, DecodeError> {
    r.i64().map(Timestamp::from_millis)
}

pub(crate) fn write_partition_key(w: &mut Writer, (topic, partition): PartitionKey) {
    w.uuid(topic.get());
    w.i32(partition.get());
}

pub(crate) fn read_partition_key(r: &mut Reader<'_>) -> Result<PartitionKey, DecodeError> {
    Ok((TopicId::new(r.uuid()?), PartitionId::new(r.i32()?)))
}
