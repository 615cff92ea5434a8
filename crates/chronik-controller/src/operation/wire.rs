//! The wire format of operations and plans between a broker and the active controller. Fields are written in the order
//! of their declaration; an operation starts with its type number.

use chronik_types::codec::{DecodeError, Reader, Writer};
use chronik_types::{CollectBTree, NodeId, PartitionId, TopicId};

use super::{
    AdvanceMovesResult, Disk, Load, Move, NodeChange, Operate, Operation, Plan, Unplaced, Usage,
};
use crate::error::ApiError;

fn write_nodes(w: &mut Writer, nodes: &[NodeId]) {
    w.list(nodes.iter().copied(), Writer::node);
}

fn read_partition(r: &mut Reader<'_>) -> Result<PartitionId, DecodeError> {
    r.i32().map(PartitionId::new)
}

impl Operate {
    pub(crate) fn write(&self, w: &mut Writer) {
        self.operation.write(w);
        self.usage.write(w);
        w.bool(self.dry_run);
    }

    pub(crate) fn read(r: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(Self {
            operation: Operation::read(r)?,
            usage: Usage::read(r)?,
            dry_run: r.bool()?,
        })
    }
}

impl Operation {
    const fn number(&self) -> u8 {
        match self {
            Self::AddVoter(_) => 1,
            Self::RemoveVoter(_) => 2,
            Self::OfferVote(_) => 3,
            Self::Maintenance(..) => 4,
            Self::Drain(_) => 5,
            Self::Undrain(_) => 6,
            Self::RemoveNode(_) => 7,
            Self::ContinueDrains => 8,
            Self::SetReplicationFactor(_) => 9,
            Self::Reassign(_) => 10,
            Self::Rebalance { .. } => 11,
            Self::CancelMoves(_) => 12,
            Self::RemoveNodeAndShrink(_) => 13,
            Self::RecreatePartitions { .. } => 14,
            Self::GrowTopics => 15,
        }
    }

    fn write(&self, w: &mut Writer) {
        w.u8(self.number());
        match self {
            Self::AddVoter(node)
            | Self::RemoveVoter(node)
            | Self::OfferVote(node)
            | Self::Drain(node)
            | Self::Undrain(node)
            | Self::RemoveNode(node)
            | Self::RemoveNodeAndShrink(node) => w.node(*node),
            Self::RecreatePartitions { lost, topics } => {
                write_nodes(w, lost);
                w.list(topics.iter(), |w, name| w.str(name));
            }
            Self::Maintenance(node, on) => {
                w.node(*node);
                w.bool(*on);
            }
            Self::ContinueDrains | Self::GrowTopics => {}
            Self::SetReplicationFactor(topics) => w.list(topics.iter(), |w, (name, factor)| {
                w.str(name);
                w.i16(*factor);
            }),
            Self::Reassign(partitions) => w.list(partitions.iter(), |w, (name, id, replicas)| {
                w.str(name);
                w.i32(id.get());
                write_nodes(w, replicas);
            }),
            Self::Rebalance { dead } => write_nodes(w, dead),
            Self::CancelMoves(topics) => w.list(topics.iter(), |w, (name, partitions)| {
                w.str(name);
                w.list(partitions.iter(), |w, id| w.i32(id.get()));
            }),
        }
    }

    fn read(r: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(match r.u8()? {
            1 => Self::AddVoter(r.node()?),
            2 => Self::RemoveVoter(r.node()?),
            3 => Self::OfferVote(r.node()?),
            4 => Self::Maintenance(r.node()?, r.bool()?),
            5 => Self::Drain(r.node()?),
            6 => Self::Undrain(r.node()?),
            7 => Self::RemoveNode(r.node()?),
            8 => Self::ContinueDrains,
            15 => Self::GrowTopics,
            9 => Self::SetReplicationFactor(r.list(|r| Ok((r.str()?, r.i16()?)))?),
            10 => Self::Reassign(
                r.list(|r| Ok((r.str()?, read_partition(r)?, r.list(Reader::node)?)))?,
            ),
            11 => Self::Rebalance {
                dead: r.list(Reader::node)?,
            },
            12 => Self::CancelMoves(r.list(|r| Ok((r.str()?, r.list(read_partition)?)))?),
            13 => Self::RemoveNodeAndShrink(r.node()?),
            14 => Self::RecreatePartitions {
                lost: r.list(Reader::node)?,
                topics: r.list(Reader::str)?,
            },
            kind => {
                let what = "cluster operation";
                return Err(DecodeError::UnknownKind { what, kind });
            }
        })
    }
}

impl Usage {
    /// Appends the encoded disk usage to `w`.
    pub fn write(&self, w: &mut Writer) {
        w.list(self.disks.iter(), |w, (node, disk)| {
            w.node(*node);
            disk.write(w);
        });
        w.list(self.sizes.iter(), |w, ((topic, partition), bytes)| {
            w.uuid(topic.get());
            w.i32(partition.get());
            w.u64(*bytes);
        });
    }

    /// Decodes disk usage that was encoded by [`Self::write`].
    pub fn read(r: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let disks = r.list(|r| Ok((r.node()?, Disk::read(r)?)))?;
        let sizes = r.list(|r| Ok(((TopicId::new(r.uuid()?), read_partition(r)?), r.u64()?)))?;
        Ok(Self {
            disks: disks.into_iter().collect_btree(),
            sizes: sizes.into_iter().collect_btree(),
        })
    }
}

impl Disk {
    fn write(self, w: &mut Writer) {
        w.u64(self.total);
        w.u64(self.usable);
    }

    fn read(r: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(Self {
            total: r.u64()?,
            usable: r.u64()?,
        })
    }
}

impl Load {
    fn write(self, w: &mut Writer) {
        w.u32(self.replicas);
        w.u32(self.leaders);
        w.u64(self.bytes);
    }

    fn read(r: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(Self {
            replicas: r.u32()?,
            leaders: r.u32()?,
            bytes: r.u64()?,
        })
    }
}

impl Plan {
    pub(crate) fn write(&self, w: &mut Writer) {
        w.option(self.refusal.as_ref(), |w, error| error.write(w));
        w.list(self.moves.iter(), |w, step| {
            w.str(&step.topic);
            w.i32(step.partition.get());
            write_nodes(w, &step.from);
            write_nodes(w, &step.to);
            w.u64(step.bytes);
        });
        w.list(self.nodes.iter(), |w, change| {
            w.node(change.node);
            change.before.write(w);
            change.after.write(w);
            w.option(change.disk_after, |w, disk| disk.write(w));
        });
        w.list(self.unplaced.iter(), |w, unplaced| {
            w.str(&unplaced.topic);
            w.i32(unplaced.partition.get());
            w.str(&unplaced.reason);
        });
    }

    pub(crate) fn read(r: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(Self {
            refusal: r.option(ApiError::read)?,
            moves: r.list(|r| {
                Ok(Move {
                    topic: r.str()?,
                    partition: read_partition(r)?,
                    from: r.list(Reader::node)?,
                    to: r.list(Reader::node)?,
                    bytes: r.u64()?,
                })
            })?,
            nodes: r.list(|r| {
                Ok(NodeChange {
                    node: r.node()?,
                    before: Load::read(r)?,
                    after: Load::read(r)?,
                    disk_after: r.option(Disk::read)?,
                })
            })?,
            unplaced: r.list(|r| {
                Ok(Unplaced {
                    topic: r.str()?,
                    partition: read_partition(r)?,
                    reason: r.str()?,
                })
            })?,
        })
    }
}

impl AdvanceMovesResult {
    pub(crate) fn write(&self, w: &mut Writer) {
        w.u32(self.finished);
        write_nodes(w, &self.removed);
    }

    pub(crate) fn read(r: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(Self {
            finished: r.u32()?,
            removed: r.list(Reader::node)?,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_stored_operation_of_level_28_is_read() {
        assert_eq!(
            Operation::read(&mut Reader::new(&[15])),
            Ok(Operation::GrowTopics)
        );
    }
}
