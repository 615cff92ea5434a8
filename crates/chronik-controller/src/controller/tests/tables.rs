//! The topic configurations of tables.

use chronik_types::ChronikVersion;

use super::imports::alter;
use super::registry::at_level;
use super::*;
use crate::table::{APPEND, MODE, RESUME, Takeover};

const ON: (&str, Option<&str>) = (MODE, Some(APPEND));

fn with_store(level: ChronikVersion) -> World {
    let mut world = at_level(level);
    world.controller = Controller::new(ControllerSettings {
        has_table_store: true,
        ..ControllerSettings::default()
    });
    world
}

#[test]
fn a_stored_value_of_resume_names_the_former_topic() {
    let world = &mut with_store(ChronikVersion::Baseline);
    let id = "AAAAAAAAAAAAAAAAAAAABw";
    for value in [id, "AAAAAAAAAAAAAAAAAAAABw;from-beginning"] {
        assert_eq!(
            alter(world, "t", false, &[ON, (RESUME, Some(value))]),
            Ok(())
        );
        let settings = world.image.table(world.image.topic("t").unwrap()).unwrap();
        let former = chronik_types::TopicId::new(id.parse().unwrap());
        assert_eq!(
            settings.takeover,
            Some(Takeover {
                former,
                copied: None
            })
        );
        assert_eq!(
            (settings.interval.as_secs(), settings.retention),
            (60, None)
        );
    }
}
