//! The values of settings on a node: its own configuration, and what applies to a broker, a topic or a group.
//!
//! Out of scope: the settings themselves (`chronik-config`), and reading the environment or files.

mod access;
pub mod advertised;
pub mod authorization;
pub mod broker;
mod connection_limits;
mod console;
mod entry_points;
pub mod features;
mod first_admin;
mod group_settings;
mod groups;
pub mod in_force;
pub mod internal_topics;
pub mod loggers;
mod names;
mod node_config;
pub mod oidc;
mod placeholders;
mod protections;
pub mod quotas;
mod reader;
#[cfg(test)]
mod reference;
mod restrictions;
pub mod safest;
mod session_timing;
mod setting;
mod shared_security;
pub mod startup_topics;
#[cfg(test)]
mod testing;
mod tls;
pub mod topic;
mod transactions;
mod unenforced;
mod weaknesses;

pub use access::{HttpClient, HttpLogin};
pub use chronik_config::{
    ANY_NODE, Endpoint, InvalidEndpoint, Kind, SETTINGS, Setting, Voter, parse_endpoints,
    plain_value, quota_value, without_unit,
};
pub use connection_limits::{ConnectionLimits, SharedLimits};
pub use console::ExternalRegistry;
pub use entry_points::EntryPoint;
pub use first_admin::MissingAdmin;
pub use group_settings::GroupSettingsLookup;
pub use groups::GroupProtocolConfig;
pub use names::{
    RENAMED, Scope, broker_setting_effect, is_kept_by_cluster, nearest, without_effect,
};
pub use node_config::listeners::parse_protocol_map;
pub use node_config::{GroupConfig, NodeConfig, sasl};
pub use restrictions::{check_dynamic_restriction, check_unknown_restriction};
pub use session_timing::SessionTiming;
pub use setting::{InvalidSetting, Source};
pub use shared_security::SharedSetting;
pub use tls::{HTTP_LISTENER, INTERNAL_LISTENER, InternalTls, REGISTRY_LISTENER};
pub use transactions::TransactionConfig;
pub use weaknesses::Weakness;
