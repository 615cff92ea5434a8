//! The back-off settings of a share group.

use chronik_types::ChronikVersion;

use super::imports::alter_resource;
use super::registry::at_level;
use super::*;
use crate::group_config::{BACKOFF, BACKOFF_MAX, BACKOFF_MODE};

#[test]
fn a_backoff_needs_level_17_and_stays_within_the_brokers_limit() {
    let set = |level, name, value| {
        alter_resource(
            &mut at_level(level),
            ConfigResource::Group("g".to_owned()),
            false,
            &[(name, Some(value))],
        )
    };
    for (name, valid, invalid) in [
        (BACKOFF_MODE, "fixed", "on"),
        (BACKOFF, "60000", "60001"),
        (BACKOFF_MAX, "60000", "60001"),
    ] {
        assert_eq!(
            set(ChronikVersion::DiskFaults, name, valid),
            Err(ErrorCode::UnsupportedVersion)
        );
        assert_eq!(set(ChronikVersion::Safeguards, name, valid), Ok(()));
        assert_eq!(
            set(ChronikVersion::Safeguards, name, invalid),
            Err(ErrorCode::InvalidConfig)
        );
    }
}
