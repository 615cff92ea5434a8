//! The committed offsets of the groups in one partition of `__consumer_offsets`.
//!
//! ```text
//! snapshot  option previous version, list of group
//! group     name string, type string, list of position
//! position  topic id uuid, partition i32, offset i64, metadata string
//! ```
//! In format 2, there follows for each position a list of pages of failed jobs: name i64, size u32, bytes.
//!
//! The time in a snapshot's version is taken after the offsets were read.

use bytes::Bytes;
use chronik_types::Offset;
use chronik_types::codec::{DecodeError, Reader, Writer};

use crate::object::{Object, PartitionKey, Version, read_partition_key, write_partition_key};

/// A committed offset, or the start offset of a share group.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Position {
    /// The partition that is read.
    pub partition_key: PartitionKey,
    /// The next offset to read.
    pub offset: Offset,
    /// The metadata string that the consumer committed with the offset.
    pub metadata: String,
    /// A share group's failed jobs, as the coordinator stores them: the name and the content of each page.
    pub failed_jobs: Vec<(i64, Bytes)>,
}

/// The offsets of one group.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct GroupOffsets {
    /// The group's id.
    pub name: String,
    /// As in ListGroups: `classic`, `consumer`, `share` or `streams`.
    pub group_type: String,
    /// The group's offsets. There is at least one.
    pub positions: Vec<Position>,
}

/// A snapshot of the groups' offsets. It is written in each interval in which they have changed.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Snapshot {
    /// The version of the previous snapshot, so that a restore can detect that a snapshot it needs is missing.
    pub previous: Option<Version>,
    /// The groups, sorted by name.
    pub groups: Vec<GroupOffsets>,
}

impl Snapshot {
    fn positions(&self) -> impl Iterator<Item = &Position> {
        self.groups.iter().flat_map(|group| &group.positions)
    }
}

impl Object for Snapshot {
    const KIND: u8 = 5;
    const NEWEST_FORMAT: u8 = 2;

    fn format(&self) -> u8 {
        1 + u8::from(
            self.positions()
                .any(|position| !position.failed_jobs.is_empty()),
        )
    }

    fn write(&self, w: &mut Writer) {
        w.option(self.previous, Version::write);
        w.list(self.groups.iter(), |w, group| {
            w.str(&group.name);
            w.str(&group.group_type);
            w.list(group.positions.iter(), |w, position| {
                write_partition_key(w, position.partition_key);
                w.i64(position.offset.get());
                w.str(&position.metadata);
            });
        });
        if self.format() == 2 {
            for position in self.positions() {
                w.list(position.failed_jobs.iter(), |w, (name, page)| {
                    w.i64(*name);
                    w.sized(|w| w.bytes.extend_from_slice(page));
                });
            }
        }
    }

    fn read(r: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let position = |r: &mut Reader<'_>| {
            Ok(Position {
                partition_key: read_partition_key(r)?,
                offset: Offset::new(r.i64()?),
                metadata: r.str()?,
                failed_jobs: Vec::new(),
            })
        };
        let group = |r: &mut Reader<'_>| {
            Ok(GroupOffsets {
                name: r.str()?,
                group_type: r.str()?,
                positions: r.list(position)?,
            })
        };
        let previous = r.option(Version::read)?;
        let mut groups = r.list(group)?;
        if !r.is_empty() {
            for position in groups.iter_mut().flat_map(|group| &mut group.positions) {
                position.failed_jobs =
                    r.list(|r| Ok((r.i64()?, Bytes::copy_from_slice(r.sized()?.rest()))))?;
            }
        }
        Ok(Self { previous, groups })
    }
}
