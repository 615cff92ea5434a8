//! Feature levels: what this node supports and what a new cluster is finalised at (Kafka 4.3).
//!
//! Clients choose their protocols by these: a level is listed only when what it stands for works.

use chronik_controller::{MetadataImage, SupportedFeature};
use chronik_types::{ChronikVersion, GroupVersion, TransactionVersion};

/// A feature with the levels supported.
pub struct Feature {
    pub name: &'static str,
    pub min: i16,
    pub max: i16,
}

/// `metadata.version` of Kafka 4.3-IV0, from 3.3-IV3; the others come with what they stand for.
pub const SUPPORTED: &[Feature] = &[
    Feature {
        name: ChronikVersion::NAME,
        min: ChronikVersion::Initial as i16,
        max: ChronikVersion::NEWEST as i16,
    },
    Feature {
        name: GroupVersion::NAME,
        min: 0,
        max: GroupVersion::Consumer as i16,
    },
    Feature {
        name: "metadata.version",
        min: 7,
        max: 30,
    },
    Feature {
        name: TransactionVersion::NAME,
        min: 0,
        max: TransactionVersion::V2 as i16,
    },
];

/// The same, as a broker tells it.
pub fn supported() -> Vec<SupportedFeature> {
    let feature = |feature: &Feature| SupportedFeature {
        name: feature.name.to_owned(),
        min: feature.min,
        max: feature.max,
    };
    SUPPORTED.iter().map(feature).collect()
}

/// The levels of a new cluster: `chronik` for `chronik.version`, and the newest of every other feature
/// that this level allows.
pub fn initial_levels(chronik: ChronikVersion) -> Vec<(String, i16)> {
    let level = |feature: &Feature| match feature.name {
        ChronikVersion::NAME => Some((feature.name.to_owned(), chronik as i16)),
        TransactionVersion::NAME if chronik < ChronikVersion::Transactions => None,
        GroupVersion::NAME if chronik < GroupVersion::NEEDS => None,
        name => Some((name.to_owned(), feature.max)),
    };
    SUPPORTED.iter().filter_map(level).collect()
}

/// Whether this node works at the levels of a cluster, which registers no other.
pub fn suffice(image: &MetadataImage) -> bool {
    image.features().iter().all(|(name, level)| {
        let feature = SUPPORTED.iter().find(|feature| feature.name == name);
        feature.is_some_and(|feature| (feature.min..=feature.max).contains(level))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_cluster_formed_at_level_4_starts_with_a_transaction_version() {
        let level = |chronik| {
            let mut levels = initial_levels(chronik).into_iter();
            levels.find_map(|(name, level)| (name == TransactionVersion::NAME).then_some(level))
        };
        assert_eq!(level(ChronikVersion::Security), None);
        assert_eq!(level(ChronikVersion::NEWEST), Some(2));
    }
}
