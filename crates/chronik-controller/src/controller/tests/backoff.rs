//! The back-off and order settings of a share group.

use chronik_types::ChronikVersion;

use super::imports::alter_resource;
use super::registry::at_level;
use super::*;
use crate::group_config::{BACKOFF, BACKOFF_MAX, BACKOFF_MODE, SHARE_ORDER};

#[test]
fn a_backoff_stays_within_the_brokers_limit_and_an_order_is_known() {
    let set = |name, value| {
        let group = ConfigResource::Group("g".to_owned());
        alter_resource(
            &mut at_level(ChronikVersion::Baseline),
            group,
            false,
            &[(name, Some(value))],
        )
    };
    for (name, valid, invalid) in [
        (BACKOFF_MODE, "fixed", "on"),
        (BACKOFF, "60000", "60001"),
        (BACKOFF_MAX, "60000", "60001"),
        (SHARE_ORDER, "key", "true"),
    ] {
        assert_eq!(set(name, valid), Ok(()));
        assert_eq!(set(name, invalid), Err(ErrorCode::InvalidConfig));
    }
}
