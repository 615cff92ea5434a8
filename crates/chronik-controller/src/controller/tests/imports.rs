//! The topic configurations that begin and end an import.

use chronik_types::ChronikVersion;

use super::registry::at_level;
use super::*;
use crate::topic_import::{PROMOTED, Promotion, SOURCE};

fn importing(name: &str) -> CreatableTopic {
    CreatableTopic {
        configs: vec![(SOURCE.to_owned(), Some("c/t".to_owned()))],
        ..topic(name, 2, 1)
    }
}

pub(super) fn alter(
    world: &mut World,
    topic: &str,
    replace: bool,
    changes: &[(&str, Option<&str>)],
) -> Result<(), ErrorCode> {
    alter_resource(
        world,
        ConfigResource::Topic(TopicName::new(topic).unwrap()),
        replace,
        changes,
    )
}

pub(super) fn alter_resource(
    world: &mut World,
    resource: ConfigResource,
    replace: bool,
    changes: &[(&str, Option<&str>)],
) -> Result<(), ErrorCode> {
    let op = |(name, value): &(&str, Option<&str>)| {
        let set = |value: &str| AlterConfigOp::Set(Some(value.to_owned()));
        ((*name).to_owned(), value.map_or(AlterConfigOp::Delete, set))
    };
    let request = ControllerRequest::IncrementalAlterConfigs(IncrementalAlterConfigs {
        author: None,
        resources: vec![ConfigAlteration {
            resource,
            ops: changes.iter().map(op).collect(),
            replace,
        }],
        validate_only: false,
    });
    match world.submit(request) {
        ControllerResponse::IncrementalAlterConfigs(mut results) => {
            results.remove(0).1.map_err(|error| error.code)
        }
        other => panic!("{other:?}"),
    }
}

#[test]
fn an_import_needs_a_new_ordinary_topic() {
    let world = &mut at_level(ChronikVersion::Baseline);
    let internal = world.create(vec![importing("__consumer_offsets")]);
    assert!(internal.contains("cannot be imported"), "{internal}");
    let existing = alter(world, "t", false, &[(SOURCE, Some("c/t"))]);
    assert_eq!(existing, Err(ErrorCode::PolicyViolation));
}

#[test]
fn only_a_promotion_ends_an_import_and_it_cannot_be_undone() {
    let world = &mut at_level(ChronikVersion::Baseline);
    world.create(vec![importing("new")]);
    let name = TopicName::new("new").unwrap();
    let refused = Err(ErrorCode::PolicyViolation);
    for changes in [
        &[(SOURCE, None)][..],
        &[(SOURCE, Some("other"))],
        &[(PROMOTED, Some("1;5,0;c/t"))],
        &[(SOURCE, None), (PROMOTED, Some("1;5,0;other"))],
    ] {
        assert_eq!(alter(world, "new", false, changes), refused, "{changes:?}");
    }
    let retention = [("retention.ms", Some("1"))];
    assert_eq!(alter(world, "new", true, &retention), Ok(()));
    assert!(world.image.is_importing(&name));

    let promotion = [(SOURCE, None), (PROMOTED, Some("1;5,0;c/t"))];
    for _ in 0..2 {
        assert_eq!(alter(world, "new", false, &promotion), Ok(()));
    }
    assert!(!world.image.is_importing(&name));
    assert_eq!(alter(world, "new", true, &retention), Ok(()));
    let kept = world.image.config(&ConfigResource::Topic(name), PROMOTED);
    assert_eq!(kept, Some("1;5,0;c/t"));
    assert_eq!(
        alter(world, "new", false, &[(SOURCE, Some("c/t"))]),
        refused
    );
}

#[test]
fn a_stored_promotion_is_read_and_too_many_ends_are_left_out() {
    let stored = "1;12,0,4000000000;MkU3OEVBNTcwNTJENDM2Qg/Zp0Xf3aTQm2v8LrN1cYhJw";
    let mut promotion = Promotion::parse(stored).unwrap();
    assert_eq!(promotion.ends, Some(vec![12, 0, 4_000_000_000]));
    assert_eq!(promotion.encode(), stored);
    promotion.ends = Some(vec![4_000_000_000; 3_000]);
    let shortened = Promotion::parse(&promotion.encode()).unwrap();
    assert_eq!((shortened.ends, shortened.source), (None, promotion.source));
    assert_eq!(Promotion::parse("2;1;c/t"), None);
}

#[test]
fn a_recovered_topic_whose_ends_are_not_recorded_uses_the_greatest() {
    let world = &mut at_level(ChronikVersion::SafeDefaults);
    for (name, promoted, expected) in [("few", "1;5,0;c/t", 0), ("many", "1;;c/t", 5)] {
        world.create(vec![importing(name)]);
        let promotion = [
            (SOURCE, None),
            (PROMOTED, Some(promoted)),
            (crate::topic_import::RECOVERED, Some("1000;5")),
        ];
        assert_eq!(alter(world, name, false, &promotion), Ok(()));
        assert_eq!(
            alter(world, name, false, &[("retention.ms", Some("1"))]),
            Ok(())
        );
        let end = world
            .image
            .recovered_end(&TopicName::new(name).unwrap(), PartitionId::new(1));
        assert_eq!(end, Some(chronik_types::Offset::new(expected)));
    }
}

#[test]
fn a_topic_begins_above_the_epochs_of_a_deleted_one_among_the_last_thousand() {
    let world = &mut at_level(ChronikVersion::SafeDefaults);
    let names: Vec<_> = (0..1_000).map(|number| format!("other-{number}")).collect();
    let first_epoch = |world: &mut World, created: CreatableTopic| {
        let name = created.name.clone();
        world.create(vec![created]);
        let epoch = world
            .image
            .topic(&name)
            .unwrap()
            .partitions()
            .next()
            .unwrap()
            .1
            .leader_epoch
            .get();
        world.delete(vec![TopicRef::Name(name)]);
        epoch
    };
    let epochs = [(); 3].map(|()| first_epoch(world, topic("orders", 1, 1)));
    assert_eq!(epochs, [0, 1, 2]);
    world.create(names.iter().map(|name| topic(name, 1, 1)).collect());
    world.delete(names.iter().cloned().map(TopicRef::Name).collect());
    assert_eq!(first_epoch(world, topic("other-999", 1, 1)), 1);
    assert_eq!(first_epoch(world, topic("orders", 1, 1)), 0);
}
