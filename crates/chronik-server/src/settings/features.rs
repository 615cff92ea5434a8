//! Feature levels: what this node supports and what a new cluster is finalised at (Kafka 4.3).
//!
//! Clients choose their protocols by these: a level is listed only when what it stands for works.

use chronik_controller::{MetadataImage, SupportedFeature};
use chronik_types::ChronikVersion;

/// A feature with the levels supported.
pub(crate) struct Feature {
    pub(crate) name: &'static str,
    pub(crate) min: i16,
    pub(crate) max: i16,
}

/// `metadata.version` of Kafka 4.3-IV0, from 3.3-IV3; the others come with what they stand for.
pub(crate) const SUPPORTED: &[Feature] = &[
    Feature {
        name: ChronikVersion::NAME,
        min: ChronikVersion::Initial as i16,
        max: ChronikVersion::NEWEST as i16,
    },
    Feature {
        name: "metadata.version",
        min: 7,
        max: 30,
    },
];

/// The same, as a broker tells it.
pub(crate) fn supported() -> Vec<SupportedFeature> {
    let feature = |feature: &Feature| SupportedFeature {
        name: feature.name.to_owned(),
        min: feature.min,
        max: feature.max,
    };
    SUPPORTED.iter().map(feature).collect()
}

/// The levels of a new cluster: `chronik` for `chronik.version`, and the newest of every other feature.
pub(crate) fn initial_levels(chronik: ChronikVersion) -> Vec<(String, i16)> {
    let level = |feature: &Feature| match feature.name {
        ChronikVersion::NAME => (feature.name.to_owned(), chronik as i16),
        name => (name.to_owned(), feature.max),
    };
    SUPPORTED.iter().map(level).collect()
}

/// Whether this node works at the levels of a cluster, which registers no other.
pub(crate) fn suffice(image: &MetadataImage) -> bool {
    image.features().iter().all(|(name, level)| {
        let feature = SUPPORTED.iter().find(|feature| feature.name == name);
        feature.is_some_and(|feature| (feature.min..=feature.max).contains(level))
    })
}
