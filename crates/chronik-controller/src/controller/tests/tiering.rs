//! The topic configurations of tiered storage.

use chronik_types::ChronikVersion;

use super::imports::alter;
use super::registry::at_level;
use super::*;
use crate::tiering::{ENABLED, STORE};

const ON: (&str, Option<&str>) = (ENABLED, Some("true"));
const ID: &str = "AAAAAAAAAAAAAAAAAAAABw";
const INVALID: Result<(), ErrorCode> = Err(ErrorCode::InvalidConfig);

fn with_store(level: ChronikVersion) -> World {
    let mut world = at_level(level);
    world.controller = Controller::new(ControllerSettings {
        has_store: true,
        topic_defaults: [("log.retention.ms".to_owned(), "100".to_owned())].into(),
        ..ControllerSettings::default()
    });
    world
}

#[test]
fn tiering_needs_a_store_and_a_local_retention_within_the_total() {
    let without = &mut at_level(ChronikVersion::Baseline);
    assert_eq!(alter(without, "t", false, &[ON]), INVALID);
    let world = &mut with_store(ChronikVersion::Baseline);
    let local = |ms| ("local.retention.ms", Some(ms));
    assert_eq!(alter(world, "t", false, &[local("101")]), Ok(()));
    assert_eq!(alter(world, "t", false, &[ON]), INVALID);
    assert_eq!(alter(world, "t", false, &[ON, local("100")]), Ok(()));
}

#[test]
fn a_topic_keeps_its_store_until_its_remote_records_are_given_up() {
    let world = &mut with_store(ChronikVersion::Baseline);
    let name = TopicName::new("t").unwrap();
    assert_eq!(alter(world, "t", false, &[ON, (STORE, Some(ID))]), INVALID);
    assert_eq!(alter(world, "t", false, &[ON]), Ok(()));
    assert_eq!(alter(world, "t", false, &[(STORE, Some(ID))]), Ok(()));
    assert_eq!(alter(world, "t", true, &[]), INVALID);
    assert_eq!(alter(world, "t", false, &[(ENABLED, None)]), INVALID);
    assert_eq!(alter(world, "t", true, &[ON]), Ok(()));
    assert_eq!(alter(world, "t", false, &[(STORE, Some("other"))]), Ok(()));
    assert_eq!(world.image.tiering_store(&name), ID.parse().ok());
    assert!(world.image.tiering_store(&name).is_some());
    let delete = ("remote.log.delete.on.disable", Some("true"));
    assert_eq!(alter(world, "t", true, &[delete]), Ok(()));
    assert_eq!(world.image.tiering_store(&name), None);
}
