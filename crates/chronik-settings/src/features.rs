//! Feature levels: the levels that this node supports, and the levels at which a new cluster is finalised (Kafka 4.4).
//!
//! Clients choose their protocols by these levels, so a level is listed only if Chronik implements its behaviour.

use chronik_controller::{MetadataImage, SupportedFeature};
use chronik_types::{ChronikVersion, GroupProtocol, TransactionVersion};

/// A feature and its range of supported levels.
pub struct Feature {
    pub name: &'static str,
    pub min: i16,
    pub max: i16,
}

const fn of_groups(protocol: GroupProtocol) -> Feature {
    Feature {
        name: protocol.feature(),
        min: 0,
        max: protocol.newest_level(),
    }
}

/// The supported features. `metadata.version` ranges from Kafka's 3.3-IV3 to 4.4-IV2, and has no effect in Chronik.
pub const SUPPORTED: &[Feature] = &[
    Feature {
        name: ChronikVersion::NAME,
        min: ChronikVersion::Baseline as i16,
        max: ChronikVersion::NEWEST as i16,
    },
    of_groups(GroupProtocol::Consumer),
    Feature {
        name: "metadata.version",
        min: 7,
        max: 33,
    },
    of_groups(GroupProtocol::Share),
    of_groups(GroupProtocol::Streams),
    Feature {
        name: TransactionVersion::NAME,
        min: 0,
        max: TransactionVersion::V2 as i16,
    },
];

/// Returns the supported features in the form in which a broker advertises them.
pub fn supported() -> Vec<SupportedFeature> {
    let feature = |feature: &Feature| SupportedFeature {
        name: feature.name.to_owned(),
        min: feature.min,
        max: feature.max,
    };
    SUPPORTED.iter().map(feature).collect()
}

/// Returns the feature levels of a new cluster. `chronik.version` is set to `chronik`, and every other feature to its
/// newest level.
pub fn initial_levels(chronik: ChronikVersion) -> Vec<(String, i16)> {
    let level = |feature: &Feature| match feature.name {
        ChronikVersion::NAME => (feature.name.to_owned(), chronik as i16),
        name => (name.to_owned(), feature.max),
    };
    SUPPORTED.iter().map(level).collect()
}

/// Whether this node supports all finalised feature levels of a cluster. The cluster registers only nodes that do.
pub fn supports_cluster_levels(image: &MetadataImage) -> bool {
    image.features().iter().all(|(name, level)| {
        let feature = SUPPORTED.iter().find(|feature| feature.name == name);
        // A registration raises a `chronik.version` below the minimum.
        let is_high_enough =
            |feature: &Feature| *level >= feature.min || name == ChronikVersion::NAME;
        feature.is_some_and(|feature| is_high_enough(feature) && *level <= feature.max)
    })
}
