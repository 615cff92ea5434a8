//! The topic configurations of the schema registry.

use chronik_types::ChronikVersion;

use super::*;
use crate::registry_topic::{OWNED, TOPIC};
use crate::schema_validation::{KEY_STRATEGY, PAYLOAD_VALIDATION, VALUE_VALIDATION};

pub(super) fn at_level(level: ChronikVersion) -> World {
    let mut world = World::with_brokers(&[1]);
    let record = MetadataRecord::FeatureLevelSet {
        name: ChronikVersion::NAME.to_owned(),
        level: level as i16,
    };
    let last = world.image.applied().unwrap();
    world.write(MetadataEntry::decided(last, vec![record]));
    world.create(vec![topic("t", 1, 1), topic(TOPIC, 1, 1)]);
    world
}

fn set(world: &mut World, topic: &str, name: &str, value: &str) -> Result<(), ErrorCode> {
    let resource = ConfigResource::Topic(TopicName::new(topic).unwrap());
    let config = [(name.to_owned(), Some(value.to_owned()))];
    alter_all(world, &resource, &config).map_err(|error| error.code)
}

#[test]
fn a_configuration_that_would_validate_nothing_is_refused() {
    let world = &mut at_level(ChronikVersion::Baseline);
    let invalid = Err(ErrorCode::InvalidConfig);
    assert_eq!(set(world, "t", KEY_STRATEGY, "my.Strategy"), invalid);
    assert_eq!(set(world, "t", PAYLOAD_VALIDATION, "true"), invalid);
    assert_eq!(set(world, "t", VALUE_VALIDATION, "true"), Ok(()));
    assert_eq!(set(world, "t", PAYLOAD_VALIDATION, "true"), Ok(()));
    assert_eq!(set(world, "t", VALUE_VALIDATION, "false"), invalid);
}

#[test]
fn the_first_ownership_outlasts_the_topic_and_a_snapshot() {
    let world = &mut at_level(ChronikVersion::Baseline);
    let min_isr = "min.insync.replicas";
    assert_eq!(set(world, TOPIC, min_isr, "1"), Ok(()));
    assert!(!world.image.has_had_registry_topic());
    assert_eq!(set(world, TOPIC, OWNED, "true"), Ok(()));
    let resource = ConfigResource::Topic(TopicName::new(TOPIC).unwrap());
    assert_eq!(world.image.config(&resource, min_isr), None);
    let refused = Err(ErrorCode::PolicyViolation);
    assert_eq!(set(world, TOPIC, min_isr, "1"), refused);

    assert_eq!(set(world, TOPIC, OWNED, "false"), Ok(()));
    world.delete(vec![TopicRef::Id(world.topic_id(TOPIC))]);
    assert!(set(world, "__cluster_metadata", OWNED, "false").is_err());
    let image = MetadataImage::decode(&world.image.encode()).unwrap();
    assert!(image.topic(TOPIC).is_none() && image.has_had_registry_topic());
}
