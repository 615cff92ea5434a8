//! The back-off and order settings of a share group.

use chronik_types::ChronikVersion;

use super::imports::alter_resource;
use super::registry::at_level;
use super::*;
use crate::group_config::{BACKOFF, BACKOFF_MAX, BACKOFF_MODE, SHARE_ORDER};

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

#[test]
fn key_order_needs_level_27() {
    let set = |level, value| {
        let group = ConfigResource::Group("g".to_owned());
        alter_resource(
            &mut at_level(level),
            group,
            false,
            &[(SHARE_ORDER, Some(value))],
        )
    };
    assert_eq!(
        set(ChronikVersion::HealthReports, "key"),
        Err(ErrorCode::UnsupportedVersion)
    );
    assert_eq!(set(ChronikVersion::KeyOrder, "key"), Ok(()));
    assert_eq!(
        set(ChronikVersion::KeyOrder, "true"),
        Err(ErrorCode::InvalidConfig)
    );
}
