//! Metadata images for the tests of this crate.

use chronik_controller::{MetadataEntry, MetadataImage, MetadataRecord};
use chronik_types::LogIndex;

/// Applies the records as one decision, after the barrier that a decision needs before it.
pub(crate) fn apply(image: &mut MetadataImage, records: Vec<MetadataRecord>) {
    let barrier = image.applied().map_or(LogIndex::new(1), LogIndex::next);
    image.apply(barrier, &MetadataEntry::barrier());
    image.apply(barrier.next(), &MetadataEntry::decided(barrier, records));
}
