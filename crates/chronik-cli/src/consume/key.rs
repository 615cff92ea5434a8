//! The partitions in which `consume --key` looks for a key.

use std::collections::BTreeSet;

use chronik_client::partition_for_key;
use chronik_types::PartitionId;

/// Returns the partitions to which the default partitioners of the common clients send a key.
pub(super) fn partitions(key: &[u8], count: usize) -> Vec<PartitionId> {
    let count = i32::try_from(count).unwrap_or(i32::MAX).max(1);
    let of_librdkafka = (crc32fast::hash(key) % count.unsigned_abs()).cast_signed();
    // Sarama and kafka-go take the remainder of the signed FNV-1a hash, and then drop its sign.
    let fnv = key.iter().fold(0x811c_9dc5_u32, |hash, byte| {
        (hash ^ u32::from(*byte)).wrapping_mul(0x0100_0193)
    });
    let of_sarama = (fnv.cast_signed() % count).abs();
    let ids = [
        partition_for_key(key, count),
        PartitionId::new(of_librdkafka),
        PartitionId::new(of_sarama),
    ];
    BTreeSet::from(ids).into_iter().collect()
}
