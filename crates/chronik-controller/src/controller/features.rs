//! UpdateFeatures: which feature levels may be finalised.
//!
//! Every registered broker must support the level, including fenced brokers, which may return. The levels that define
//! the metadata format are never lowered, because an older release could not read the existing metadata.

use std::collections::BTreeMap;

use chronik_types::{CollectBTree, ErrorCode};

use super::ControllerSettings;
use crate::error::{ApiError, ItemResult};
use crate::image::MetadataImage;
use crate::record::{MetadataRecord, SupportedFeature};
use crate::request::{FeatureUpdate, UpdateFeatures, UpgradeType};

/// The features that define the metadata format.
const METADATA_FEATURES: &[&str] = &["metadata.version", "chronik.version"];

pub(super) fn update(
    settings: &ControllerSettings,
    image: &MetadataImage,
    request: &UpdateFeatures,
    records: &mut Vec<MetadataRecord>,
) -> ItemResult<()> {
    // If a feature is named twice, the last update counts, as in Kafka.
    let updates: BTreeMap<_, _> = request
        .updates
        .iter()
        .map(|u| (&u.feature, u))
        .collect_btree();
    let mut made = Vec::new();
    for update in updates.into_values() {
        let current = image.feature(&update.feature).unwrap_or_default();
        check(settings, image, update, current)?;
        if update.level != current && !request.validate_only {
            made.push(MetadataRecord::FeatureLevelSet {
                name: update.feature.clone(),
                level: update.level,
            });
        }
    }
    records.extend(made);
    Ok(())
}

/// Validates one update with Kafka's checks, in the same order and with the same messages.
fn check(
    settings: &ControllerSettings,
    image: &MetadataImage,
    update: &FeatureUpdate,
    current: i16,
) -> ItemResult<()> {
    let name = &update.feature;
    let level = update.level;
    let refuse = |why: String| {
        let message = format!(
            "The update failed for all features since the following feature had an error: {why}"
        );
        Err(ApiError::new(ErrorCode::InvalidUpdateVersion, message))
    };
    let invalid = |why: &str| {
        refuse(format!(
            "Invalid update version {level} for feature {name}. {why}"
        ))
    };
    let Some(upgrade_type) = update.upgrade_type else {
        return invalid("The controller does not support the given upgrade type.");
    };
    if level < 0 {
        return invalid("A feature version cannot be less than 0.");
    }
    let here = format!("Local controller {}", settings.node);
    let brokers = image
        .brokers()
        .map(|broker| (format!("Broker {}", broker.node), &broker.features));
    for (who, features) in std::iter::once((here, &settings.features)).chain(brokers) {
        if let Some(why) = unsupported(&who, features, name, level) {
            return invalid(&why);
        }
    }
    if !settings
        .features
        .iter()
        .any(|feature| feature.name == *name)
    {
        return invalid(&format!("Feature {name} not found."));
    }
    let is_upgrade = upgrade_type == UpgradeType::Upgrade;
    if level < current && is_upgrade {
        return invalid(
            "Can't downgrade the version of this feature without setting the upgrade type to either \
             safe or unsafe downgrade.",
        );
    }
    if level > current && !is_upgrade {
        return invalid("Can't downgrade to a newer version.");
    }
    if level < current && METADATA_FEATURES.contains(&name.as_str()) {
        let why = match upgrade_type {
            UpgradeType::UnsafeDowngrade => {
                "Unsafe metadata downgrade is not supported in this version."
            }
            UpgradeType::Upgrade | UpgradeType::SafeDowngrade => {
                "Refusing to perform the requested downgrade because it might delete metadata \
                 information."
            }
        };
        return refuse(format!(
            "Unsupported {name} downgrade from {current} to {level}. {why}"
        ));
    }
    Ok(())
}

fn unsupported(who: &str, features: &[SupportedFeature], name: &str, level: i16) -> Option<String> {
    let Some(feature) = features.iter().find(|feature| feature.name == name) else {
        return (level != 0).then(|| format!("{who} does not support this feature."));
    };
    let min = feature.min;
    let max = feature.max;
    (!(min..=max).contains(&level)).then(|| format!("{who} only supports versions {min}-{max}"))
}
