//! Metadata images for the tests of this crate.

use chronik_controller::{MetadataEntry, MetadataImage, MetadataRecord};
use chronik_types::LogIndex;

/// Applies the records as one controller decision, preceded by the barrier entry that a decision requires.
pub(crate) fn apply(image: &mut MetadataImage, records: Vec<MetadataRecord>) {
    let barrier = image.applied().map_or(LogIndex::new(1), LogIndex::next);
    image.apply(barrier, &MetadataEntry::barrier());
    image.apply(barrier.next(), &MetadataEntry::decided(barrier, records));
}

/// Resolves `NAME=VALUE` pairs that are separated by spaces. The error is the first problem.
pub(crate) fn resolve(settings: &str) -> Result<crate::NodeConfig, String> {
    let pairs = settings
        .split_whitespace()
        .map(|pair| pair.split_once('=').expect("has a value"));
    let given = pairs.map(|(name, value)| (name.to_owned(), value.to_owned(), crate::Source::File));
    crate::NodeConfig::resolve(given).map_err(|problems| problems[0].to_string())
}
