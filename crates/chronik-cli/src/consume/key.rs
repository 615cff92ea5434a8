//! The partitions in which `consume --key` looks for a key.

use std::collections::BTreeSet;

use chronik_copy::Partitioner;
use chronik_types::PartitionId;

/// Returns the partitions to which the default partitioners of the common clients send a key.
pub(super) fn partitions(key: &[u8], count: usize) -> Vec<PartitionId> {
    let ids = Partitioner::ALL.map(|partitioner| partitioner.partition(key, count));
    BTreeSet::from(ids).into_iter().collect()
}
