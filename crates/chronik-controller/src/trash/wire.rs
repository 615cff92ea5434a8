//! The encoding of the trash's entries and requests. The record or request that holds them has their version.

use chronik_types::codec::{DecodeError, Reader, Writer};
use chronik_types::{LeaderEpoch, Offset, PartitionId, Timestamp, TopicId, TopicName};

use super::{
    AlterTrash, Author, Entry, HiddenRange, Item, KeptOffsets, KeptRecords, KeptTopic, Merge,
    OffsetsChange, Phase, Scope,
};

/// The variants in the order of their numbers.
const PHASES: [Phase; 6] = [
    Phase::Copying,
    Phase::Paused,
    Phase::Rejoining,
    Phase::CatchingUp,
    Phase::RejoiningAgain,
    Phase::Done,
];
const CHANGES: [OffsetsChange; 3] = [
    OffsetsChange::Reset,
    OffsetsChange::Deleted,
    OffsetsChange::GroupDeleted,
];

const fn unknown(kind: u8) -> DecodeError {
    let what = "part of the trash";
    DecodeError::UnknownKind { what, kind }
}

fn read_variant<T: Copy>(r: &mut Reader<'_>, all: &[T]) -> Result<T, DecodeError> {
    let number = r.u8()?;
    all.get(usize::from(number))
        .copied()
        .ok_or_else(|| unknown(number))
}

fn write_partition(w: &mut Writer, (topic, partition): &(TopicId, PartitionId)) {
    w.uuid(topic.get());
    w.i32(partition.get());
}

fn read_partition(r: &mut Reader<'_>) -> Result<(TopicId, PartitionId), DecodeError> {
    Ok((TopicId::new(r.uuid()?), PartitionId::new(r.i32()?)))
}

fn read_offset(r: &mut Reader<'_>) -> Result<Offset, DecodeError> {
    r.i64().map(Offset::new)
}

impl Author {
    pub(crate) fn write(&self, w: &mut Writer) {
        w.str(&self.user);
        w.i64(self.at.as_millis());
    }

    pub(crate) fn read(r: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(Self {
            user: r.str()?,
            at: Timestamp::from_millis(r.i64()?),
        })
    }
}

impl Entry {
    pub(crate) fn write(&self, w: &mut Writer) {
        w.uuid(self.id);
        self.author.write(w);
        match &self.item {
            Item::Topic(topic) => {
                w.u8(0);
                w.str(topic.name.as_str());
                w.option(topic.merge.as_ref(), |w, merge| merge.write(w));
            }
            Item::Records(records) => {
                w.u8(1);
                records.write(w);
            }
            Item::Offsets(offsets) => {
                w.u8(2);
                offsets.write(w);
            }
        }
    }

    pub(crate) fn read(r: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(Self {
            id: r.uuid()?,
            author: Author::read(r)?,
            item: match r.u8()? {
                0 => Item::Topic(KeptTopic {
                    name: TopicName::new(&r.str()?)
                        .map_err(|_| DecodeError::Invalid { what: "topic name" })?,
                    merge: r.option(Merge::read)?,
                }),
                1 => Item::Records(KeptRecords::read(r)?),
                2 => Item::Offsets(KeptOffsets::read(r)?),
                kind => return Err(unknown(kind)),
            },
        })
    }
}

impl Merge {
    fn write(&self, w: &mut Writer) {
        w.uuid(self.newer.get());
        w.u8(self.phase as u8);
        w.option(self.partitioner.as_deref(), Writer::str);
        for rounds in [&self.sources, &self.targets] {
            w.list(rounds.iter(), |w, round| {
                w.list(round.iter(), |w, offset| w.i64(offset.get()));
            });
        }
        w.list(self.lagging.iter(), |w, group| w.str(group));
    }

    fn read(r: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(Self {
            newer: TopicId::new(r.uuid()?),
            phase: read_variant(r, &PHASES)?,
            partitioner: r.option(Reader::str)?,
            sources: r.list(|r| r.list(read_offset))?,
            targets: r.list(|r| r.list(read_offset))?,
            lagging: r.list(Reader::str)?,
        })
    }
}

impl KeptRecords {
    fn write(&self, w: &mut Writer) {
        match self.scope {
            Scope::Topic(id) => {
                w.u8(0);
                w.uuid(id.get());
            }
            Scope::Node(node) => {
                w.u8(1);
                w.node(node);
            }
            Scope::Cluster => w.u8(2),
        }
        w.list(self.settings.iter(), |w, (name, value)| {
            w.str(name);
            w.option(value.as_deref(), Writer::str);
        });
        w.list(self.ranges.iter(), |w, (partition, range)| {
            write_partition(w, partition);
            w.i64(range.from.get());
            w.i64(range.to.get());
            w.i32(range.epoch.get());
        });
        w.bool(self.is_purged);
    }

    fn read(r: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let range = |r: &mut Reader<'_>| {
            let partition = read_partition(r)?;
            let range = HiddenRange {
                from: read_offset(r)?,
                to: read_offset(r)?,
                epoch: LeaderEpoch::new(r.i32()?),
            };
            Ok((partition, range))
        };
        Ok(Self {
            scope: match r.u8()? {
                0 => Scope::Topic(TopicId::new(r.uuid()?)),
                1 => Scope::Node(r.node()?),
                2 => Scope::Cluster,
                kind => return Err(unknown(kind)),
            },
            settings: r.list(|r| Ok((r.str()?, r.option(Reader::str)?)))?,
            ranges: r.list(range)?.into_iter().collect(),
            is_purged: r.bool()?,
        })
    }
}

impl KeptOffsets {
    fn write(&self, w: &mut Writer) {
        w.str(&self.group);
        w.bool(self.is_share_group);
        w.u8(self.change as u8);
        w.list(self.offsets.iter(), |w, (partition, (offset, metadata))| {
            write_partition(w, partition);
            w.i64(offset.get());
            w.str(metadata);
        });
    }

    fn read(r: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let offset = |r: &mut Reader<'_>| Ok((read_partition(r)?, (read_offset(r)?, r.str()?)));
        Ok(Self {
            group: r.str()?,
            is_share_group: r.bool()?,
            change: read_variant(r, &CHANGES)?,
            offsets: r.list(offset)?.into_iter().collect(),
        })
    }
}

impl AlterTrash {
    pub(crate) fn write(&self, w: &mut Writer) {
        match self {
            Self::Add(entries) => {
                w.u8(0);
                w.list(entries.iter(), |w, entry| entry.write(w));
            }
            Self::Undo(id, keeps_settings) => {
                w.u8(1);
                w.uuid(*id);
                w.bool(*keeps_settings);
            }
            Self::Purge(ids) => {
                w.u8(2);
                w.list(ids.iter().copied(), Writer::uuid);
            }
            Self::Release(id, partitions) => {
                w.u8(3);
                w.uuid(*id);
                w.list(partitions.iter(), write_partition);
            }
            Self::Advance(id, states) => {
                w.u8(4);
                w.uuid(id.get());
                states.0.write(w);
                w.option(states.1.as_ref(), |w, merge| merge.write(w));
            }
        }
    }

    pub(crate) fn read(r: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(match r.u8()? {
            0 => Self::Add(r.list(Entry::read)?),
            1 => Self::Undo(r.uuid()?, r.bool()?),
            2 => Self::Purge(r.list(Reader::uuid)?),
            3 => Self::Release(r.uuid()?, r.list(read_partition)?),
            4 => Self::Advance(
                TopicId::new(r.uuid()?),
                Box::new((Merge::read(r)?, r.option(Merge::read)?)),
            ),
            kind => return Err(unknown(kind)),
        })
    }
}
