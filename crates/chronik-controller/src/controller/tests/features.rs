//! Feature levels.

use super::*;
use crate::record::SupportedFeature;
use crate::request::{FeatureUpdate, UpdateFeatures, UpgradeType};

fn supported(metadata_max: i16) -> Vec<SupportedFeature> {
    let feature = |name: &str, min, max| SupportedFeature {
        name: name.to_owned(),
        min,
        max,
    };
    vec![
        feature("kraft.version", 0, 1),
        feature("metadata.version", 7, metadata_max),
        feature("chronik.version", 1, 28),
        feature("transaction.version", 0, 2),
    ]
}

fn update(world: &mut World, updates: &[(&str, i16, Option<UpgradeType>)]) -> String {
    let one = |(feature, level, upgrade_type): &(&str, i16, Option<UpgradeType>)| FeatureUpdate {
        feature: (*feature).to_owned(),
        level: *level,
        upgrade_type: *upgrade_type,
    };
    let request = ControllerRequest::UpdateFeatures(UpdateFeatures {
        updates: updates.iter().map(one).collect(),
        validate_only: false,
    });
    match world.submit(request) {
        ControllerResponse::UpdateFeatures(Ok(())) => {
            let levels = world.image.features().iter();
            let levels: Vec<_> = levels
                .map(|(name, level)| format!("{name}={level}"))
                .collect();
            levels.join(" ")
        }
        ControllerResponse::UpdateFeatures(Err(error)) => error.to_string().replace(
            "The update failed for all features since the following feature had an error: ",
            "",
        ),
        other => panic!("{other:?}"),
    }
}

/// A cluster whose controller supports `metadata.version` up to 30, and whose broker 1 supports it up to
/// `metadata_max`.
fn with_a_broker_up_to(metadata_max: i16) -> World {
    let mut world = World::new();
    world.controller = Controller::new(ControllerSettings {
        node: node(3),
        features: supported(30),
        ..ControllerSettings::default()
    });
    world.features = supported(metadata_max);
    world.register(1, DirectoryState::Clean);
    world
}

fn register(world: &mut World, id: i32, features: Vec<SupportedFeature>) -> String {
    let dir = u8::try_from(id).expect("small");
    match world.register_with(id, dir, |request| request.features = features) {
        ControllerResponse::RegisterBroker(Ok(_)) => "registered".to_owned(),
        ControllerResponse::RegisterBroker(Err(error)) => error.to_string(),
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_broker_that_lacks_a_finalised_level_is_not_registered() {
    let up = Some(UpgradeType::Upgrade);
    let mut world = with_a_broker_up_to(30);
    let levels = [("metadata.version", 29, up), ("kraft.version", 1, up)];
    let finalised = update(&mut world, &levels);
    assert_eq!(finalised, "kraft.version=1 metadata.version=29");
    let before = world.image.clone();
    let out = [
        register(&mut world, 2, supported(28)),
        register(&mut world, 2, supported(29).split_off(1)),
        // A registered broker restarts with an older release.
        register(&mut world, 1, supported(28)),
    ];
    check(
        &out.join("\n"),
        expect![[r#"
        UNSUPPORTED_VERSION: Unable to register because the broker does not support finalized version 29 of metadata.version. The broker wants a version between 7 and 28, inclusive.
        UNSUPPORTED_VERSION: Unable to register because the broker does not support finalized version 1 of kraft.version. The broker wants a version between 0 and 0, inclusive.
        UNSUPPORTED_VERSION: Unable to register because the broker does not support finalized version 29 of metadata.version. The broker wants a version between 7 and 28, inclusive."#]],
    );
    assert_eq!(world.image, before);
    assert_eq!(register(&mut world, 2, supported(29)), "registered");
}

#[test]
fn feature_levels_rise_and_fall_as_in_kafka() {
    let up = Some(UpgradeType::Upgrade);
    let safe = Some(UpgradeType::SafeDowngrade);
    let mut world = with_a_broker_up_to(29);
    let out = [
        update(
            &mut world,
            &[("metadata.version", 29, up), ("kraft.version", 1, up)],
        ),
        update(&mut world, &[("metadata.version", 30, up)]),
        update(&mut world, &[("metadata.version", 31, up)]),
        update(&mut world, &[("metadata.version", 28, up)]),
        update(&mut world, &[("metadata.version", 28, safe)]),
        update(
            &mut world,
            &[("metadata.version", 28, Some(UpgradeType::UnsafeDowngrade))],
        ),
        update(&mut world, &[("metadata.version", -1, safe)]),
        update(&mut world, &[("metadata.version", 29, None)]),
        update(
            &mut world,
            &[("kraft.version", 0, safe), ("nonsense", 1, up)],
        ),
        update(&mut world, &[("kraft.version", 0, safe)]),
        update(&mut world, &[("nonsense", 0, safe)]),
        update(&mut world, &[("kraft.version", 1, safe)]),
    ];
    check(
        &out.join("\n"),
        expect![[r#"
        kraft.version=1 metadata.version=29
        INVALID_UPDATE_VERSION: Invalid update version 30 for feature metadata.version. Broker 1 only supports versions 7-29
        INVALID_UPDATE_VERSION: Invalid update version 31 for feature metadata.version. Local controller 3 only supports versions 7-30
        INVALID_UPDATE_VERSION: Invalid update version 28 for feature metadata.version. Can't downgrade the version of this feature without setting the upgrade type to either safe or unsafe downgrade.
        INVALID_UPDATE_VERSION: Unsupported metadata.version downgrade from 29 to 28. Refusing to perform the requested downgrade because it might delete metadata information.
        INVALID_UPDATE_VERSION: Unsupported metadata.version downgrade from 29 to 28. Unsafe metadata downgrade is not supported in this version.
        INVALID_UPDATE_VERSION: Invalid update version -1 for feature metadata.version. A feature version cannot be less than 0.
        INVALID_UPDATE_VERSION: Invalid update version 29 for feature metadata.version. The controller does not support the given upgrade type.
        INVALID_UPDATE_VERSION: Invalid update version 1 for feature nonsense. Local controller 3 does not support this feature.
        metadata.version=29
        INVALID_UPDATE_VERSION: Invalid update version 0 for feature nonsense. Feature nonsense not found.
        INVALID_UPDATE_VERSION: Invalid update version 1 for feature kraft.version. Can't downgrade to a newer version."#]],
    );
}

#[test]
fn a_registration_raises_older_metadata_to_the_baseline_and_no_further() {
    let mut world = with_a_broker_up_to(30);
    let old = update(
        &mut world,
        &[("chronik.version", 4, Some(UpgradeType::Upgrade))],
    );
    assert_eq!(old, "chronik.version=4");
    let mut features = supported(30);
    features[2].min = 27;
    assert_eq!(register(&mut world, 2, features), "registered");
    assert_eq!(world.image.feature("chronik.version"), Some(27));
}
