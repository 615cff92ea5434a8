//! The back-off and order settings of a share group.

use chronik_config::name::{
    SHARE_ORDER, SHARE_RELEASE_BACKOFF_MAX_MS, SHARE_RELEASE_BACKOFF_MODE, SHARE_RELEASE_BACKOFF_MS,
};
use chronik_types::ChronikVersion;

use super::imports::alter_resource;
use super::registry::at_level;
use super::*;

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
        (SHARE_RELEASE_BACKOFF_MODE, "fixed", "on"),
        (SHARE_RELEASE_BACKOFF_MS, "60000", "60001"),
        (SHARE_RELEASE_BACKOFF_MAX_MS, "60000", "60001"),
        (SHARE_ORDER, "key", "true"),
    ] {
        assert_eq!(set(name, valid), Ok(()));
        assert_eq!(set(name, invalid), Err(ErrorCode::InvalidConfig));
    }
}
