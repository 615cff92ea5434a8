//! A node's index of the objects that it has uploaded. A restore reads every object that the index names, or reports it
//! as missing.
//!
//! ```text
//! index      sampled i64, option base version, option catalog version,
//!            list of (partition of __consumer_offsets i32, version), list of partition
//! partition  topic id uuid, partition i32, option manifest version, option covered i64
//! ```
//! A node writes an index in each upload interval even if there are no new records, because the index also records up
//! to what time the backup is complete.

use chronik_types::codec::{DecodeError, Reader, Writer};
use chronik_types::{PartitionId, Timestamp};

use crate::object::{
    Object, PartitionKey, Version, read_partition_key, read_time, write_partition_key, write_time,
};

/// A partition that the node leads.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct IndexedPartition {
    /// The topic id and partition number.
    pub partition_key: PartitionKey,
    /// The partition's newest manifest, or `None` if it has never had a record.
    pub manifest: Option<Version>,
    /// The manifest has every record that was committed before this time. `None` stands for [`NodeIndex::sampled`].
    pub covered: Option<Timestamp>,
}

/// The newest objects that one node has uploaded.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct NodeIndex {
    /// When the node last read the high watermarks of all its partitions.
    pub sampled: Timestamp,
    /// If set, this index reuses the `groups` and `partitions` of that earlier index of the node, and its own two lists
    /// are empty.
    pub base: Option<Version>,
    /// The newest catalog, if the node is the controller.
    pub catalog: Option<Version>,
    /// The newest snapshot of each partition of `__consumer_offsets` that the node leads.
    pub groups: Vec<(PartitionId, Version)>,
    /// The partitions that the node leads, except those whose manifests it has not read yet.
    pub partitions: Vec<IndexedPartition>,
}

impl Object for NodeIndex {
    const KIND: u8 = 6;

    fn write(&self, w: &mut Writer) {
        write_time(w, self.sampled);
        w.option(self.base, Version::write);
        w.option(self.catalog, Version::write);
        w.list(self.groups.iter(), |w, (shard, version)| {
            w.i32(shard.get());
            Version::write(w, *version);
        });
        w.list(self.partitions.iter(), |w, partition| {
            write_partition_key(w, partition.partition_key);
            w.option(partition.manifest, Version::write);
            w.option(partition.covered, write_time);
        });
    }

    fn read(r: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(Self {
            sampled: read_time(r)?,
            base: r.option(Version::read)?,
            catalog: r.option(Version::read)?,
            groups: r.list(|r| Ok((PartitionId::new(r.i32()?), Version::read(r)?)))?,
            partitions: r.list(|r| {
                Ok(IndexedPartition {
                    partition_key: read_partition_key(r)?,
                    manifest: r.option(Version::read)?,
                    covered: r.option(read_time)?,
                })
            })?,
        })
    }
}
