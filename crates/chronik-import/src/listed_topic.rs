//! The summary of a topic in a backup.

use chronik_remote::CatalogTopic;
use chronik_types::Timestamp;

/// The newest state of a topic in a backup.
#[derive(Clone, Debug)]
pub struct ListedTopic {
    /// The topic's entry in the catalog.
    pub topic: CatalogTopic,
    /// Whether the topic has `chronik.remote.backup=false`.
    pub has_opted_out: bool,
    /// The total size of the stored batches.
    pub bytes: u64,
    /// The number of offsets from log start to log end, summed over the partitions.
    pub offsets: i64,
    /// The largest number of generations in any partition, including the current generation.
    pub generations: usize,
    /// The earliest time that can be restored.
    pub earliest: Timestamp,
    /// The backup has every record that was committed before this time. 0 if the backup has never been complete.
    pub covered: Timestamp,
    /// Whether a manifest is missing or corrupt. That manifest's partition is left out of the totals.
    pub is_damaged: bool,
}
