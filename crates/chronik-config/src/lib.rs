//! Every setting of a node, a topic, a group and a client metrics subscription, defined once.
//!
//! Flags, variables, validation, DescribeConfigs and `docs/configurations.md` all derive from the rows in `rows/`. Code
//! names a setting through [`name`], and reads its value through [`key`]. Out of scope: the values that are set.

mod endpoint;
mod kafka;
mod kind;
mod prefixes;
mod rows;
mod setting;
mod spelling;
mod tables;
mod typed;
mod voters;

pub use endpoint::{Endpoint, InvalidEndpoint, parse_endpoints};
pub use kafka::broker_effect;
pub use kind::{ConfigType, Kind, check_secret, invalid_value, list};
pub use prefixes::prefixed;
pub use rows::{key, name};
pub use setting::{Effect, Hazard, Listing, Setting, UpdateMode};
pub use spelling::{plain_value, quota_value, stored_value, without_unit};
pub use tables::{
    BROKER_CONFIGS, CLIENT_METRICS_CONFIGS, GROUP_CONFIGS, SETTINGS, TOPIC_CONFIGS, broker_config,
    client_metrics_config, group_config, is_listed_only_when_set, subjects, topic_config,
};
pub use typed::{Key, Value};
pub use voters::{ANY_NODE, Listed, Voter, parse_voters};
