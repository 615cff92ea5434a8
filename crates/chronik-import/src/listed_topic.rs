//! A topic as a backup has it.

use chronik_remote::CatalogTopic;
use chronik_types::Timestamp;

/// The newest state of a topic in a backup.
#[derive(Clone, Debug)]
pub struct ListedTopic {
    /// As the catalog has it.
    pub topic: CatalogTopic,
    /// Whether it has `chronik.remote.backup=false`.
    pub has_opted_out: bool,
    /// Of its stored batches.
    pub bytes: u64,
    /// From each partition's log start to its end.
    pub offsets: i64,
    /// The most that a partition has, with the newest.
    pub generations: usize,
    /// The earliest time that can be restored.
    pub earliest: Timestamp,
    /// It has every record that was committed before this time; 0 if that was never so.
    pub covered: Timestamp,
    /// Whether a manifest is missing or corrupt. Its partition is not counted.
    pub is_damaged: bool,
}
